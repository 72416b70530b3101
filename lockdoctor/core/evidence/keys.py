"""Evidence on keys (their kind, and what shares their lease) and on leases without keys."""

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.formatting import (
    brief_name,
    count,
    duration,
    format_datetime,
    lower_bound,
    safe,
    times,
)


class NoLease(Evidence, frozen=True, tag="no-lease"):
    """The key has no lease, so etcd never deletes it by itself."""

    in_lock_shape: bool
    """False if neither its recipe nor the policy identifies it as a lock's key."""

    def sentence(self) -> str:
        text = "The key has no lease, so it never expires."
        return text if self.in_lock_shape else f"{text} It may be data rather than a lock."


class ForeignHolder(Evidence, frozen=True, tag="foreign-holder"):
    """The queue is blocked by an unrelated key that happens to be under the lock's name."""

    key: bytes

    def sentence(self) -> str:
        return (
            f"{brief_name(self.key)} blocks the queue but is not part"
            " of it: Go's Mutex waits for every"
            " older key under the lock's name."
        )


class OtherLeaseNamed(Evidence, frozen=True, tag="names-other-lease"):
    """The key's name ends in the ID of a lease other than its own, because it was rewritten."""

    named: str
    """The lease ID in the key's name, in hex."""

    def sentence(self) -> str:
        return (
            f"The key is named after lease {self.named}, but was moved to another lease. Revoking"
            f" {self.named} does not release the lock."
        )


class OtherKeys(Evidence, frozen=True, tag="other-keys"):
    """The lease also has keys that do not belong to the lock."""

    count: int
    keys: tuple[bytes, ...]
    """The first few of those keys."""

    def sentence(self) -> str:
        shown = ", ".join(map(brief_name, self.keys))
        more = self.count - len(self.keys)
        rest = f" and {more:,} more" if more > 0 else ""
        keys = count(self.count, "key")
        return f"A revoke also deletes {keys} outside the lock: {shown}{rest}."


class ByDesign(Evidence, frozen=True, tag="by-design"):
    """The process keeps the key for as long as it runs, which is normal for this kind of key."""

    key_kind: str
    """`election` or `registration`."""

    def sentence(self) -> str:
        return f"By design, the key of this {self.key_kind} lasts as long as its process."


class Rewritten(Evidence, frozen=True, tag="rewritten"):
    """The client keeps the key alive by rewriting it on a fresh lease."""

    times: int
    watched_s: float

    def sentence(self) -> str:
        return (
            f"The client keeps the key alive by rewriting it on a new lease: at least"
            f" {times(self.times)} in {duration(self.watched_s)}."
        )


class LeasesLeftBehind(Evidence, frozen=True, tag="leases-left-behind"):
    """Each write of the key uses a new lease, and the previous leases are left to expire."""

    times: int
    """
    The number of new leases during the scan; 0 if the lease changed only since an earlier run.
    """
    watched_s: float
    granted_s: int
    leases: int
    """The number of keyless leases with this TTL that are not kept alive."""

    def sentence(self) -> str:
        ttl = duration(self.granted_s)
        if not self.times:
            return f"The client rewrites the key on new {ttl} leases, leaving {self.leases:,}."
        return (
            f"The client rewrote the key {times(self.times)} in {duration(self.watched_s)},"
            f" each time on a new {ttl} lease, leaving {self.leases:,}."
        )


class NoLeader(Evidence, frozen=True, tag="no-leader"):
    """An election has live candidates, but no leader key."""

    candidates: int
    loss: str
    """The consequence of having no leader, in the recipe's words."""

    def sentence(self) -> str:
        candidates = count(self.candidates, "live candidate")
        return f"The leader key is missing: {candidates}, no leader. {safe(self.loss)}".rstrip()


class UnknownRecipe(Evidence, frozen=True, tag="unknown-shape"):
    """Neither the key's recipe nor the policy identifies it as a lock's key."""

    def sentence(self) -> str:
        return "No recipe matches this key, so it may not be a lock."


class QueueCut(Evidence, frozen=True, tag="queue-cut"):
    """The scanned prefix might not cover all keys of this lock's queue."""

    def sentence(self) -> str:
        return "The prefix may cover only part of this lock's queue, so the holder is unknown."


class Keyless(Evidence, frozen=True, tag="keyless"):
    """The lease has no keys attached."""

    def sentence(self) -> str:
        return "The lease has no keys."


class SessionsGrew(Evidence, frozen=True, tag="sessions-grew"):
    """More keyless, kept-alive leases were granted than ended."""

    before: int
    """The count before the growth: the current leases that are not new, plus those that ended."""
    after: int
    """The current count."""
    watched_s: float
    steps: int
    """
    The number of runs, or phases of one run, in which more leases appeared than ended.

    Growth in only one of them might be a service starting up.
    """
    new: int
    """The number of leases that no earlier lease list contained, with or without keys."""
    ended: int
    over_runs: bool
    """True if the new leases appeared across several runs, False if during a single run."""

    def sentence(self) -> str:
        text = f"{self.clause()}. The new ones are kept alive"
        if self.over_runs:
            return f"{text}, and {count(self.steps, 'run')} saw their number grow."
        if self.steps == 1:
            return f"{text}, and were granted in one burst."
        return f"{text}, and were granted over time, not in one burst."

    def clause(self) -> str:
        ended = f", {self.ended:,} closed" if self.ended else ""
        return f"{count(self.new, 'new keyless lease')} in {duration(self.watched_s)}{ended}"


class SessionsAlike(Evidence, frozen=True, tag="sessions-alike"):
    """A group of keyless sessions with the same granting member, TTL and renewal frequency."""

    sessions: int
    member: str | None
    """The member's ID in hex; None if it is not certain."""
    member_bits: str | None
    """The bits of the member ID that appear in the lease IDs; None if no current member matches."""
    granted_ttl_s: int
    every_at_most_s: float | None
    """An upper bound on the time between renewals; None unless it is proven for every session."""
    granted_after_at: float | None
    """
    The earliest time at which the leases were granted, in POSIX seconds by the member's clock.
    """

    def sentence(self) -> str:
        return f"{describe_similar_sessions(self)}."


class AbandonedSessions(Evidence, frozen=True, tag="from-given-up-attempts"):
    """Sessions that gave up waiting for a lock, but are still kept alive."""

    sessions: int

    def sentence(self) -> str:
        return f"{count(self.sessions, 'waiter')} gave up without closing the session."


class ReplacedSessions(Evidence, frozen=True, tag="from-rewritten-keys"):
    """Sessions that are still kept alive, although their key was rewritten on another lease."""

    sessions: int

    def sentence(self) -> str:
        return f"Rewriting keys on new leases left {count(self.sessions, 'old lease')} kept alive."


class SessionsIdle(Evidence, frozen=True, tag="sessions-idle"):
    """Sessions that were never seen with a key."""

    sessions: int
    longest_at_least_s: float
    """The longest time for which one of them was seen without keys."""
    limit_s: float

    def sentence(self) -> str:
        return (
            f"{self.clause()} (max_idle_session), the longest for"
            f" {lower_bound(self.longest_at_least_s)}."
        )

    def clause(self) -> str:
        return f"{count(self.sessions, 'lease')} keyless for over {duration(self.limit_s)}"


def describe_similar_sessions(evidence: SessionsAlike) -> str:
    """Describe a group of sessions: their number, TTL and origin."""
    text = f"{count(evidence.sessions, 'session')} with TTL {duration(evidence.granted_ttl_s)}"
    if evidence.member_bits is None:
        return f"{text}, with IDs chosen by the client or by a removed member"
    who = f"member {evidence.member}" if evidence.member else f"member …{evidence.member_bits}"
    if evidence.granted_after_at is None:
        return f"{text}, granted by {who}"
    return f"{text}, granted by {who} after {format_datetime(evidence.granted_after_at)}"
