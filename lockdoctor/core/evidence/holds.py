"""Evidence on a hold: its age, its progress, and how it compares with previous holds."""

import enum

import humanize
from msgspec import Struct

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.formatting import (
    WHOLE_MINUTES_FROM_S,
    at_least,
    at_most,
    brief_name,
    count,
    duration,
    format_datetime,
    format_hold_time,
    lower_bound,
    safe,
)

ABANDONED_WAITER = "an abandoned waiter: a request that timed out but was never canceled"


class KeptOut(Evidence, frozen=True, tag="kept-out"):
    """How long this hold has blocked other clients, whether they waited or gave up."""

    at_least_s: float

    def sentence(self) -> str:
        return f"This holder has blocked others for {lower_bound(self.at_least_s)}."


class WarnsAfter(Evidence, frozen=True, tag="warns-after"):
    """A lock that may be leaked is not yet old enough for `check` and `serve` to warn about it."""

    after_s: float
    """The age of the hold at which `check` and `serve` will warn."""

    def sentence(self) -> str:
        return f"This becomes a warning once the lock has been held for {duration(self.after_s)}."


class ReleasedAfter(Evidence, frozen=True, tag="released-after"):
    """Previous holds of this lock's family lasted about as long, and were released."""

    longest_s: float
    """The proven length of the third-longest healthy hold."""

    def sentence(self) -> str:
        return f"It has been released after 3 holds of {lower_bound(self.longest_s)} before."


class UsualLength(Evidence, frozen=True, tag="usual-length"):
    """Bounds on the median length of the family's latest healthy holds."""

    at_least_s: float
    at_most_s: float
    """Equal to `at_least_s` if a watch timed those holds."""
    has_other_locks: bool = False
    """Whether the history has holds of other locks of the family, which may be other jobs."""

    @property
    def text(self) -> str:
        """The length as precisely as it is known: 0.2s, at most 10m, 35m to 45m."""
        if self.at_least_s == self.at_most_s:
            return duration(max(self.at_most_s, 0.1))
        least_s, most_s = self.at_least_s, self.at_most_s
        if most_s >= WHOLE_MINUTES_FROM_S:  # bounds from checks, which run minutes apart
            least_s, most_s = least_s // 60 * 60, -(-most_s // 60) * 60
        if least_s < 1:
            return f"at most {at_most(most_s)}"
        return f"{at_least(least_s)} to {at_most(most_s)}"

    def sentence(self) -> str:
        subject = "Similar locks are" if self.has_other_locks else "It is usually"
        return f"{subject} held for {self.text}."


class ReportedBefore(Evidence, frozen=True, tag="reported-before"):
    """Previous holds of this lock, or of its family, were reported as findings and have ended."""

    times: int
    """The number of holds that were reported or force-released, including the current one."""
    within_s: float
    is_exact: bool
    """False if the history has dropped some of those holds."""
    shortest_s: float
    """The proven length of the shortest earlier hold."""
    longest_s: float
    family: bytes = b""
    """The family's name pattern if some of the holds were of other locks; otherwise empty."""

    @property
    def _is_lower_bound(self) -> bool:
        # `times` leaves out the family's other open holds. After one leak has ended, two open ones
        # cannot both be the "2nd time".
        return bool(self.family) or not self.is_exact

    def clause(self) -> str:
        nth = (
            f"{self.times}+ times"
            if self._is_lower_bound
            else f"{humanize.ordinal(self.times)} time"
        )
        where = f" for {brief_name(self.family)}" if self.family else ""
        return f"{nth} in {duration(self.within_s)}{where}"

    def describe_earlier(self) -> str:
        """Return the sentence on how long the earlier holds lasted."""
        lengths = format_hold_time(self.longest_s)
        if (shortest := format_hold_time(self.shortest_s)) != lengths:
            lengths = f"{shortest.removesuffix('+')} to {lengths}"
        return f"The earlier {'ones' if self.times > 2 else 'one'} ended after {lengths}."  # noqa: PLR2004

    def sentence(self) -> str:
        opening = "This has happened" if self._is_lower_bound else "This is the"
        return f"{opening} {self.clause()}. {self.describe_earlier()}"


class FreedBefore(Evidence, frozen=True, tag="freed-before"):
    """lockdoctor has force-released the lock before, and it is held again."""

    freed_at: float
    """POSIX seconds."""
    is_same_session: bool = False
    """
    Whether the same session holds the lock again, judging by the key's name.

    This can be known only for Go's keys, whose names contain the lease ID.
    """
    was_waiting: bool = False
    """Whether the holder is known to have been in the queue when the lock was force-released."""

    def sentence(self) -> str:
        freed = f"lockdoctor force-released it at {format_datetime(self.freed_at)}"
        if self.is_same_session:
            return f"{freed}, and the same session holds it again: its Unlock may be failing."
        if self.was_waiting:
            return f"{freed}. This holder was already waiting, and may be {ABANDONED_WAITER}."
        # No run sees a waiter that joins while `revoke` is at its prompt, so it may still be one.
        return f"{freed}, and it is held again. It may keep leaking until the code is fixed."


class FarBeyondPast(Evidence, frozen=True, tag="far-beyond-past"):
    """The hold has lasted many times longer than any previous hold that was released."""

    released: int
    """The number of previous holds."""
    longest_s: float
    """An upper bound on the longest of the previous holds."""

    def sentence(self) -> str:
        return f"The last {count(self.released, 'hold')} lasted {at_most(self.longest_s)} at most."


class MovesByExpiry(Evidence, frozen=True, tag="moves-by-expiry"):
    """The queue moves only because leases expire: no holder was kept alive."""

    holds: int
    watched_s: float

    def sentence(self) -> str:
        return (
            f"{count(self.holds, 'holder')} in {duration(self.watched_s)} had no keepalive. Each"
            " blocked the queue until its lease expired."
        )


class HoldInRevisions(Struct, frozen=True):
    """Bounds on the length of one previous hold, from the old revisions that were read."""

    writes: int
    """A lower bound, in revisions."""
    for_s: float
    """A lower bound, in seconds; 0 if nothing is proven."""
    writes_at_most: int
    """An upper bound, in revisions."""
    at_most_s: float | None
    """An upper bound, in seconds; None if no revisions with known times enclose the hold."""


class EarlierHolds(Evidence, frozen=True, tag="earlier-holds"):
    """Previous holds, from old revisions. Lengths without a unit are in revisions."""

    met: int
    """The number of previous holds that were seen. There may have been more."""
    alike: int
    """How many of the last five holds spanned at least as many revisions as the current hold."""
    latest: tuple[HoldInRevisions, ...]
    """The most recent holds that were seen, newest first."""
    longest_at_most: int
    """An upper bound on every previous hold in the searched range, whether seen or not."""
    this_at_least: int
    """A lower bound on the current hold so far."""
    writes: int
    """How many revisions the search went back from the start of the current hold."""
    longest_at_most_s: float | None
    """`longest_at_most` in seconds; None if no revisions with known times enclose all the holds."""
    this_at_least_s: float
    since_at: float | None
    """The search went back at least to this time; None if that is unknown."""

    @property
    def longest_at_least_s(self) -> float:
        """The proven length of the longest of the `latest` holds."""
        return max((hold.for_s for hold in self.latest), default=0.0)

    def sentence(self) -> str:
        return f"Previous holds: {describe_previous_holds(self)}."


class UnreadReason(enum.Enum):
    """Why a lock's previous holds could not be read."""

    COMPACTED = "compacted"
    """etcd has compacted the revisions from before the hold."""
    SLOW = "slow"
    """Each read would keep etcd busy for too long."""
    NO_TIME = "no-time"
    """The run's time budget for reading old revisions ran out."""


class PastUnread(Evidence, frozen=True, tag="past-unread"):
    """The lock's previous holds could not be read."""

    why: UnreadReason | str
    """The reason. If it is a string, it is an error message from etcd."""

    def sentence(self) -> str:
        return f"Previous holds: {describe_previous_holds(self)}."


MIN_COMPARABLE_HOLDS = 3
"""
The minimum number of comparable previous holds that a report mentions.

A previous hold is comparable if it spanned at least as many revisions as the current one.
"""

MIN_MEANINGFUL_REVISIONS = 20
"""Fewer revisions than this say nothing about elapsed time."""

CLEAR_RATIO = 3
"""
The minimum ratio at which a hold counts as longer than others when measured in revisions. Writes
come in bursts, so a smaller difference says little about elapsed time.
"""

UNREAD_REASONS = {
    UnreadReason.COMPACTED: "etcd has been compacted",
    UnreadReason.SLOW: "reading old revisions would slow etcd down",
    UnreadReason.NO_TIME: "the time for reading old revisions ran out",
}


def describe_previous_holds(evidence: EarlierHolds | PastUnread) -> str:
    """Describe a lock's previous holds, as the value of a "previous holds:" label."""
    if isinstance(evidence, PastUnread):
        why = evidence.why
        return (
            "unknown, because"
            f" {UNREAD_REASONS[why] if isinstance(why, UnreadReason) else safe(why)}"
        )
    if not evidence.met:
        return "none found"
    last = f"the last {evidence.met:,}" if evidence.met > 1 else "the last one"
    longest_s = evidence.longest_at_most_s
    if longest_s is not None and longest_s < evidence.this_at_least_s:
        return f"{last} lasted {at_most(longest_s)} max"
    if evidence.longest_at_least_s >= max(evidence.this_at_least_s, 1.0):
        return f"one lasted {lower_bound(evidence.longest_at_least_s)}"
    if (
        evidence.alike >= MIN_COMPARABLE_HOLDS
        and evidence.this_at_least >= MIN_MEANINGFUL_REVISIONS
    ):
        return f"{evidence.alike} spanned at least as many revisions as this one"
    if evidence.this_at_least >= CLEAR_RATIO * max(
        evidence.longest_at_most, MIN_MEANINGFUL_REVISIONS
    ):
        return (
            f"{last} spanned {count(evidence.longest_at_most, 'revision')} max, this one"
            f" {evidence.this_at_least:,}+"
        )
    return f"{evidence.met:,} found, of unknown duration"


class Held(Evidence, frozen=True, tag="held"):
    """Bounds on how long the current hold has lasted."""

    at_least_s: float
    at_most_s: float | None

    def sentence(self) -> str:
        if self.at_least_s > 0:
            bound = "" if self.at_most_s is None else f" ({at_most(self.at_most_s)} max)"
            return f"Held {lower_bound(self.at_least_s)}{bound}."
        if self.at_most_s is None:
            return "Seen only once, so the age of the hold is unknown."
        return f"Held for at most {at_most(self.at_most_s)}."


class ClaimedAge(Evidence, frozen=True, tag="claimed-age"):
    """The hold's age according to the timestamp that the client wrote, by the client's clock."""

    claimed_s: float

    def sentence(self) -> str:
        if self.claimed_s < 0:
            return f"Acquired {duration(-self.claimed_s)} in the future, by the client's own clock."
        return f"Acquired {duration(self.claimed_s)} ago, by the client's own clock."


class WithinLimit(Evidence, frozen=True, tag="within-limit"):
    """The hold is proven to be shorter than the configured limit."""

    limit_s: float

    def sentence(self) -> str:
        return f"The hold is within the configured limit of {duration(self.limit_s)}."


class LimitSource(Evidence, frozen=True, tag="limit-source"):
    """Where the hold limit comes from, and the limit that it took precedence over."""

    setting: str
    """`--max-hold`, `--critical-hold`, `[[lock]]` or `[[prefix]]`."""
    overridden: str | None = None
    """
    The setting that was overridden, if any.

    This is set if a flag and a table disagree, or if a less specific table has a longer limit.
    """
    overridden_s: float | None = None

    def sentence(self) -> str:
        if self.overridden_s is None:
            return f"The limit is from {self.setting}."
        limit = duration(self.overridden_s)
        return f"Here {self.setting} overrides the {limit} from {self.overridden}."


class ProgressStopped(Evidence, frozen=True, tag="progress-stopped"):
    """The holder has stalled: no key under its progress prefix was written for too long."""

    prefix: bytes
    """The lock's `progress` setting."""
    for_s: float
    """A lower bound on the time without a write."""
    limit_s: float

    def sentence(self) -> str:
        return (
            f"No key under {brief_name(self.prefix)} was written for {lower_bound(self.for_s)}"
            f" (max_stall is {duration(self.limit_s)}), apart from any that are deleted by now."
        )


class PageUnchanged(Evidence, frozen=True, tag="page-unchanged"):
    """The holder's progress page had the same content every time it was fetched."""

    url: str
    """The URL, without user, password or query."""
    for_s: float
    """A lower bound on how long it was unchanged during the hold."""
    limit_s: float

    def sentence(self) -> str:
        return (
            f"The progress page {safe(self.url)} has not changed for {lower_bound(self.for_s)}"
            f" (max_stall is {duration(self.limit_s)})."
        )


class PageFailed(Evidence, frozen=True, tag="page-failed"):
    """The holder's progress page returned an HTTP error."""

    url: str
    """The URL, without user, password or query."""
    status: int
    read_at: float

    def sentence(self) -> str:
        return (
            f"The progress page {safe(self.url)} returned HTTP {self.status} at"
            f" {format_datetime(self.read_at)}."
        )


class SeenInEarlierRuns(Evidence, frozen=True, tag="standing"):
    """The runs before this one reported the same finding."""

    runs: int
    """The number of consecutive runs with the finding, including this one."""
    for_s: float
    """The time since the first of these runs."""
    since_at: float
    """When the first of these runs began, in POSIX seconds."""

    def sentence(self) -> str:
        return f"Reported by {self.runs} runs in a row, since {format_datetime(self.since_at)}."
