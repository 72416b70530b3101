"""Evidence on leases: kept alive or not, expired, missing, or not sampled."""

from lockdoctor.core.evidence.coverage import reason_text
from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.formatting import at_most, count, duration, format_future_time, lower_bound
from lockdoctor.core.locks.leases import NoSampleReason


class Renewed(Evidence, frozen=True, tag="renewed"):
    """The samples prove that a client keeps the lease alive."""

    renewals: int
    """The minimum number of renewals that explain the samples."""
    watched_s: float
    """The time from the first sample to the last."""
    at_most_every_s: float | None
    """An upper bound on the mean time between renewals; None if fewer than two are proven."""
    has_stopped: bool = False

    def sentence(self) -> str:
        resets, verb = f"{self.renewals:,}+ TTL resets", "was" if self.has_stopped else "is"
        return f"The lease {verb} kept alive: {resets} in {duration(self.watched_s)}."


class NotRenewed(Evidence, frozen=True, tag="not-renewed"):
    """The lease is not being kept alive: its TTL is counting down."""

    unrenewed_for_s: float
    """A lower bound on the time without a renewal, as of the last sample."""
    remaining_s: float
    """An upper bound on the remaining TTL at the last sample."""
    granted_s: int
    ends_at: float
    """The latest time at which the lease expires unless it is renewed, in POSIX seconds."""

    def sentence(self) -> str:
        when = format_future_time(self.ends_at, self.ends_at - self.remaining_s)
        return (
            f"No keepalive for {lower_bound(self.unrenewed_for_s)}"
            f" (TTL {duration(self.granted_s)}). The"
            f" lease expires by {when} unless it is renewed."
        )


class LeaseEnded(Evidence, frozen=True, tag="lease-ended"):
    """The lease is gone: it expired or was revoked during the scan."""

    def sentence(self) -> str:
        return "The lease expired or was revoked during the scan."


class Expired(Evidence, frozen=True, tag="expired"):
    """Leases have expired, but etcd has not revoked them."""

    leases: int
    for_s: float
    """A lower bound on how long the most overdue lease had been expired at its last sample."""

    def sentence(self) -> str:
        if self.leases == 1:
            return f"The lease expired {lower_bound(self.for_s)} ago, but etcd has not revoked it."
        return (
            f"{count(self.leases, 'lease')} expired, one of them"
            f" {lower_bound(self.for_s)} ago, but etcd"
            " has not revoked them."
        )


class ListedNotFound(Evidence, frozen=True, tag="listed-but-gone"):
    """etcd lists leases that TimeToLive cannot find."""

    leases: int
    for_s: float
    """How long a lease was still listed after TimeToLive had failed to find it."""

    def sentence(self) -> str:
        return (
            f"etcd lists {count(self.leases, 'lease')} that TimeToLive cannot find, and still did"
            f" {lower_bound(self.for_s)} later."
        )


class KeyWithoutLease(Evidence, frozen=True, tag="lost-its-lease"):
    """A key is attached to a lease that TimeToLive cannot find."""

    for_s: float
    """How long the key still existed after TimeToLive had failed to find the lease."""

    def sentence(self) -> str:
        return (
            f"The key outlived its lease by {lower_bound(self.for_s)}."
            " This happens only if etcd's data"
            " is corrupt."
        )


class LateRenewal(Evidence, frozen=True, tag="late-renewal"):
    """A renewal came when little of the TTL remained."""

    remaining_at_most_s: float
    granted_s: int

    def sentence(self) -> str:
        return (
            f"A keepalive came with at most {at_most(self.remaining_at_most_s)} of"
            f" {duration(self.granted_s)} left."
        )


class LongTtl(Evidence, frozen=True, tag="long-ttl"):
    """The TTL exceeds max_ttl. If the holder crashes, the lock stays held for up to that long."""

    granted_s: int
    limit_s: float

    def clause(self) -> str:
        return f"the TTL is {duration(self.granted_s)} (max_ttl: {duration(self.limit_s)})"

    def sentence(self) -> str:
        consequence = "If the holder crashes, the lock stays held for up to that long."
        return f"T{self.clause()[1:]}. {consequence}"


class SlowByDesign(Evidence, frozen=True, tag="slow-by-design"):
    """Clients of this recipe renew their lease only every few hours, or never."""

    granted_s: int
    ends_at: float | None
    """The latest time at which the lease expires, in POSIX seconds; None if its clients renew."""

    def sentence(self) -> str:
        ttl = duration(self.granted_s)
        if self.ends_at is None:
            return f"These clients renew their lease (TTL {ttl}) only every few hours."
        when = format_future_time(self.ends_at, self.ends_at - self.granted_s)
        return f"These clients never renew. The {ttl} lease expires by {when}."


class Quarantined(Evidence, frozen=True, tag="quarantined"):
    """lockdoctor quarantined the holder's key, by moving it to a lease that is left to expire."""

    remaining_s: float
    """An upper bound on the time until that lease expires, as of the last sample."""

    def sentence(self) -> str:
        return f"It is quarantined, and stays held for up to {at_most(self.remaining_s)} more."


class Unobservable(Evidence, frozen=True, tag="unobservable"):
    """The scan ended before the lease's next renewal was due."""

    needed_s: float
    """The scan window that would have been long enough to see a renewal."""
    granted_s: int
    unrenewed_for_s: float
    """A lower bound on the time since the grant or the last renewal, as of the last sample."""
    shows_within_s: float
    """How soon after the last sample a Go client's next renewal would be visible."""

    @property
    def is_overdue(self) -> bool:
        """Whether a Go client would have renewed already. A slower client still may."""
        return self.shows_within_s <= 0

    def sentence(self) -> str:
        if self.is_overdue:
            return (
                f"A client that renews every third of the TTL ({duration(self.granted_s)}) would"
                " have sent a keepalive by now, so the lease may be expiring."
            )
        return (
            f"No keepalive was due yet (TTL {duration(self.granted_s)}). A client that renews every"
            f" third of the TTL shows one within {at_most(self.shows_within_s)} of the last sample."
        )


class ReadFailed(Evidence, frozen=True, tag="unread"):
    """The lease could not be sampled."""

    reason: NoSampleReason | str
    """The reason. If it is a string, it is an error message, which may quote a server."""

    def sentence(self) -> str:
        return f"The lease could not be sampled: {reason_text(self.reason).rstrip('.')}."


class ResetByLeaders(Evidence, frozen=True, tag="reset-by-leaders"):
    """Leader changes keep resetting the lease, and no renewal was seen for longer than its TTL."""

    leader_changes: int
    """A lower bound, from the raft terms of the lease's samples."""
    over_s: float
    """The time from the first of these samples to the last."""
    unrenewed_for_s: float
    """The longest time without a renewal that any sample proves."""
    granted_s: int

    def sentence(self) -> str:
        changes = count(self.leader_changes, "leader change")
        return (
            f"No keepalive in {duration(self.over_s)}, but etcd had at least {changes}."
            f" Each resets the TTL to {duration(self.granted_s)}."
        )


class LeaderChanged(Evidence, frozen=True, tag="leader-changed"):
    """The raft term changed, so a TTL increase might be due to a new leader, not a keepalive."""

    discarded: int
    """The number of TTL increases that were therefore not counted as renewals."""

    def sentence(self) -> str:
        return (
            f"{_not_counted(self.discarded)}: the raft term changed, and a new etcd leader resets"
            " every TTL."
        )


class TermUnconfirmed(Evidence, frozen=True, tag="term-unconfirmed"):
    """No later response confirmed that etcd kept its leader while the TTL increased."""

    discarded: int
    """The number of TTL increases that were therefore not counted as renewals."""

    def sentence(self) -> str:
        return f"{_not_counted(self.discarded)}: etcd's leader may have changed since."


def _not_counted(discarded: int) -> str:
    return f"Ignored {count(discarded, 'TTL reset')}"
