"""Evidence on sessions without keys."""

from __future__ import annotations

from lockdoctor.evidence import Evidence
from lockdoctor.wording import at_least, at_most, count, duration, moment


class SessionsGrew(Evidence, frozen=True, tag="sessions-grew"):
    """More renewed leases without keys came than ended; those that came are new."""

    before: int
    """Those there now that are not among the new ones, and those that ended ..."""
    after: int
    """... and all that are there now."""
    watched_s: float
    steps: int
    """
    The number of runs, or parts of the window, in which more came than ended: one might be a
    start-up.
    """
    new: int
    """No earlier list of leases had them, with or without keys."""
    ended: int
    over_runs: bool
    """They came from run to run; false where they came while one run watched."""

    def sentence(self) -> str:
        text = f"{_grew_clause(self)}. They are renewed, and no earlier list had them."
        if self.over_runs:
            return f"{text} {count(self.steps, 'run')} found more new leases than ended ones."
        if self.steps == 1:
            return f"{text} All were granted within a short part of that time."
        return f"{text} They were granted in {self.steps} separate parts of that time."

    def clause(self) -> str:
        return _grew_clause(self)


class SessionsAlike(Evidence, frozen=True, tag="sessions-alike"):
    """Sessions without keys of one granting member, one TTL and one renewal rhythm."""

    sessions: int
    member: str | None
    """The member's ID in hexadecimal; None where it is not certain."""
    member_bits: str | None
    """The member's bits in the leases' IDs; None where no present member gives such IDs."""
    granted_ttl_s: int
    every_at_most_s: float | None
    """The maximum time between their renewals, in seconds; None where no renewal is proven."""
    granted_after_at: float | None
    """They were granted at this moment of the member's clock or later: POSIX seconds."""

    def sentence(self) -> str:
        return f"{sessions_alike(self)}."


class AbandonedSessions(Evidence, frozen=True, tag="from-given-up-attempts"):
    """Sessions of attempts that gave up, which are still renewed."""

    sessions: int

    def sentence(self) -> str:
        if self.sessions == 1:
            return "1 attempt gave up during this run. Its session is still renewed."
        attempts = count(self.sessions, "attempt")
        return f"{attempts} gave up during this run. Their sessions are still renewed."


class ReplacedSessions(Evidence, frozen=True, tag="from-rewritten-keys"):
    """Renewed sessions whose key was written again with another lease."""

    sessions: int

    def sentence(self) -> str:
        if self.sessions == 1:
            return "1 key was written again with a new lease. Its old lease is still renewed."
        keys = f"Keys were written again with new leases {self.sessions:,} times"
        return f"{keys}. The old leases are still renewed."


class SessionsIdle(Evidence, frozen=True, tag="sessions-idle"):
    """Sessions that were never seen with a key."""

    sessions: int
    longest_at_least_s: float
    """The time for which the longest-watched one was watched, in seconds."""
    limit_s: float

    def sentence(self) -> str:
        longest, limit = at_least(self.longest_at_least_s), duration(self.limit_s)
        if self.sessions == 1:
            return (
                f"1 session was never read with a key for at least {longest}. The limit is {limit}."
            )
        sessions = count(self.sessions, "session")
        text = f"{sessions} were never read with a key for over {limit}"
        return f"{text}, the longest for at least {longest}."

    def clause(self) -> str:
        return f"{count(self.sessions, 'lease')} without a key for over {duration(self.limit_s)}"


def _grew_clause(evidence: SessionsGrew) -> str:
    ended = f", {evidence.ended:,} ended" if evidence.ended else ""
    new = count(evidence.new, "new lease")
    return f"{new} without keys in {duration(evidence.watched_s)}{ended}"


def sessions_alike(evidence: SessionsAlike) -> str:
    """Return the number of sessions, and what they have in common."""
    every_s = evidence.every_at_most_s
    rate = "" if every_s is None else f", renewed every {at_most(every_s)} or less"
    ttl = duration(evidence.granted_ttl_s)
    text = f"{count(evidence.sessions, 'session')} with a TTL of {ttl}{rate}"
    if evidence.member_bits is None:
        return f"{text}: their IDs are from the client, or from a member that was removed"
    who = f"member {evidence.member}" if evidence.member else f"a member …{evidence.member_bits}"
    if evidence.granted_after_at is None:
        return f"{text}: granted by {who}"
    since = moment(evidence.granted_after_at)
    return f"{text}: granted by {who} at {since} or later (from the lease IDs)"
