"""The previous holds of a family of similarly named locks: their lengths, and how they ended."""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence, ValuesView
from functools import cached_property
lazy from statistics import median

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.evidence.holds import ReportedBefore, UsualLength
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.locks.durations import DAY_S, HOUR_S
from lockdoctor.core.locks.locks import Hold, LockId

MAX_WATCH_JITTER_S = 1.0
"""The assumed maximum difference between the delivery delays of two events on one watch."""

MAX_BOUNDS_GAP_S = HOUR_S
"""
A hold's length counts as unknown if its lower and upper bounds are further apart than this.

Bounds that wide reflect the time between runs, and say little about the hold.
"""

MAX_HEALTHY_HOLD_S = 3 * HOUR_S
"""
A hold of this length or more never counts as healthy, even if it was released.

A leaked lock is often released by accident days later, when its session next locks and unlocks it.
A leader also releases its lock at each deploy. Jobs that really take this long need a max_hold.
"""

MIN_HEALTHY_HOLDS = 3
"""
How many healthy holds are needed before their length is treated as normal for the lock.

One or two could be leaks that were ended by a deploy or a manual revoke.
"""

USUAL_MAX_FACTOR = 2
"""A hold without waiters is normal up to this multiple of the third-longest healthy hold."""

MAX_SHORT_HOLD_S = 5.0
"""A hold counts as short if a watch timed it at less than this, and saw it released."""

MIN_SHORT_HOLDS = 3
"""How many short holds are needed to conclude that a lock is normally held only briefly."""

MUCH_LONGER_AFTER_S = 15.0
"""A lock that normally has short holds becomes suspect once a hold is proven older than this."""

RECURRENCE_WINDOW_S = 7 * DAY_S
"""How far back the reported holds of a family are counted."""

MIN_HOLDS = 20
"""How many released holds are needed before a report quotes their lengths."""

KEPT_LATEST = 10
"""How many of a family's latest unreported holds are kept for each `Ending`."""

KEPT_REPORTED = 50
"""How many of a family's latest reported holds are kept."""

KEPT_HOURS = 5
"""The history keeps this many of a family's latest releases that are at least an hour apart."""

_ID_PATTERN = re.compile(
    rb"""
    [0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}  # a UUID
    | (?<![0-9a-z\#])[0-9a-f]{8,}(?![0-9a-z\#])  # eight hexadecimal digits or more, as a word
    | [0-9]+                                     # a number, also within a word
    """,
    re.IGNORECASE | re.VERBOSE,
)


def family_of(lock: LockId) -> LockId:
    """
    Return a lock's family: its ID with each UUID, hex string or number replaced by `#`.

    Services acquire one lock per order, user or file (`/orders/17`, `/orders/18`). Few of those are
    held twice, so only the family shows how long such a lock is usually held.
    """
    return lock._replace(name=_ID_PATTERN.sub(b"#", lock.name))


def family_pattern(name: bytes) -> bytes:
    """Return the family of a lock's name as users read and write it: /tenants/*/billing."""
    return _ID_PATTERN.sub(b"*", name)


class PastHold(Struct, frozen=True, kw_only=True):
    """One hold that has ended."""

    lock: LockId
    hold: Hold
    ending: Ending
    ended_at: float
    """When a run found that the key was gone."""
    at_least_s: float
    at_most_s: float | None
    """An upper bound on the length; None if the hold may have begun before the history did."""
    watch_revision: int = 0
    """The revision at which a watch saw the key deleted; 0 if no watch saw that."""
    was_reported: bool = False
    """Whether the hold reached the point at which `check` warns, as seen by any command."""
    count: int = 1
    """How many holds this entry represents: itself, plus later holds that were dropped."""

    @property
    def longest_s(self) -> float:
        """The upper bound on the hold's length, or the lower bound if there is no upper one."""
        return self.at_least_s if self.at_most_s is None else self.at_most_s

    @property
    def is_measured(self) -> bool:
        """Whether both bounds are known, and close enough together to give a useful length."""
        return self.at_most_s is not None and self.at_most_s - self.at_least_s <= MAX_BOUNDS_GAP_S

    @property
    def length_bounds_s(self) -> tuple[float, float]:
        """The minimum and maximum length to show in reports; equal if a watch timed the hold."""
        if self.watch_revision and self.longest_s - self.at_least_s <= 2.001 * MAX_WATCH_JITTER_S:
            timed_s = max(self.at_least_s, self.longest_s - MAX_WATCH_JITTER_S)
            return timed_s, timed_s
        return self.at_least_s, self.longest_s

    @property
    def is_healthy(self) -> bool:
        """Whether the hold looks like a normal job: released, not too long, and never reported."""
        # A reported hold may have been a leak, even if it seems to have been released. A restart
        # looks the same as Close, and `etcdctl del` looks the same as Unlock.
        is_short = self.at_most_s is not None and self.at_most_s < MAX_HEALTHY_HOLD_S
        return self.ending is Ending.RELEASED and is_short and not self.was_reported

    @property
    def is_short_hold(self) -> bool:
        """Whether this was a short hold: a watch saw it begin and be released within seconds."""
        if not self.watch_revision or self.at_most_s is None:
            return False
        return self.ending is Ending.RELEASED and self.length_bounds_s[1] < MAX_SHORT_HOLD_S

    @property
    def was_stuck(self) -> bool:
        """Whether the hold was probably stuck: it was reported, or force-released."""
        return self.was_reported or self.ending is Ending.FORCE_RELEASED

    @property
    def resets_short_holds(self) -> bool:
        """
        Whether this hold shows that longer holds are normal, which resets the count of short holds.

        A hold that was reported or force-released was probably stuck, so it does not count.
        """
        return not self.was_stuck and self.length_bounds_s[0] >= MAX_SHORT_HOLD_S


class HoldBounds(Struct, frozen=True, kw_only=True):
    """The number of holds in a set of previous holds, and bounds on their lengths."""

    holds: int
    shortest_s: float
    longest_s: float


class HoldRecord(Struct, frozen=True, dict=True):
    """The previous holds of one lock family. `select_kept_holds` limits how many are kept."""

    holds: tuple[PastHold, ...]
    """The holds, oldest first; never empty."""

    @cached_property
    def locks(self) -> frozenset[LockId]:
        """The locks that these holds belong to."""
        return frozenset(past.lock for past in self.holds)

    @property
    def since_at(self) -> float:
        """How far back the record goes, as a Unix timestamp."""
        return min(past.ended_at - past.at_least_s for past in self.holds)

    @property
    def last_ended_at(self) -> float:
        """When a run last found that a hold had ended, in any way."""
        return self.holds[-1].ended_at

    @cached_property
    def released(self) -> int:
        """The number of holds that a client released."""
        return sum(past.count for past in self._with_ending(Ending.RELEASED))

    @property
    def hours(self) -> int:
        """The number of releases that are at least an hour apart from each other."""
        return len(_select_hourly(self._with_ending(Ending.RELEASED)))

    @cached_property
    def longest_s(self) -> float:
        """An upper bound on the length of the holds that were released, or may have been."""
        holds = self._with_ending(Ending.RELEASED, Ending.UNKNOWN)
        return max((past.longest_s for past in holds), default=0.0)

    @cached_property
    def healthy_lengths_s(self) -> tuple[float, ...]:
        """The proven lengths of the healthy holds, longest first."""
        lengths_s = (past.at_least_s for past in self.holds if past.is_healthy)
        return tuple(sorted(lengths_s, reverse=True))

    @property
    def usual_max_s(self) -> float:
        """The age up to which a hold without waiters is normal; 0 with too few healthy holds."""
        has_enough = len(self.healthy_lengths_s) >= MIN_HEALTHY_HOLDS
        return (
            USUAL_MAX_FACTOR * self.healthy_lengths_s[MIN_HEALTHY_HOLDS - 1] if has_enough else 0.0
        )

    @cached_property
    def usual(self) -> UsualLength | None:
        """Bounds on the median length of the latest healthy holds; None if too few were timed."""
        # Use only the latest holds. Of the older ones, the history keeps mainly each week's
        # shortest and longest, which would distort the median.
        latest = [past for past in self.holds if past.is_healthy][-KEPT_LATEST:]
        if len(latest) < MIN_HEALTHY_HOLDS:
            return None
        least_s, greatest_s = zip(*(past.length_bounds_s for past in latest), strict=True)
        usual = UsualLength(median(least_s), median(greatest_s))
        # If only one check saw a hold, its lower bound is 0s, and its upper bound is the time from
        # the previous check to the next. Those bounds reflect the cron schedule, and say nothing
        # about the lock.
        return usual if usual.at_least_s >= 1 or usual.at_least_s == usual.at_most_s else None

    @cached_property
    def reported(self) -> tuple[PastHold, ...]:
        """The holds that were reported, oldest first."""
        return tuple(past for past in self.holds if past.was_reported)

    @cached_property
    def has_short_hold(self) -> bool:
        """Whether any of these holds was a short hold."""
        return any(past.is_short_hold for past in self.holds)

    def count_recurrences(self, lock: LockId, held_s: float, now: float) -> ReportedBefore | None:
        """
        Count the family's recent holds that were stuck, including a lock's current hold.

        A hold that was force-released before any check warned counts too. Otherwise a mail could
        say "2nd time" beside "5 similar locks were force-released".

        Args:
            held_s: The proven age of the current hold.

        Returns:
            None if no reported hold preceded this one. Locks that leak at once are no recurrence.
        """
        since_at = now - RECURRENCE_WINDOW_S
        stuck = [past for past in self.holds if past.was_stuck]
        earlier = [past for past in stuck if past.ended_at >= since_at]
        reported = (past for past in earlier if past.was_reported)
        if all(_holds_overlap([past.lock, lock], now - held_s, past.ended_at) for past in reported):
            return None
        is_one_lock = all(past.lock == lock for past in earlier)
        has_dropped = any(past.count > 1 for past in stuck)
        kept_since_at = self.reported[-KEPT_REPORTED:][0].ended_at
        # Other dropped holds are left out, because they may have been within the current limit.
        counts = (past.count if past.ending is Ending.FORCE_RELEASED else 1 for past in earlier)
        return ReportedBefore(
            times=1 + sum(counts),
            within_s=RECURRENCE_WINDOW_S,
            is_exact=not has_dropped or kept_since_at < since_at,
            shortest_s=min(past.at_least_s for past in earlier),
            longest_s=max(past.at_least_s for past in earlier),
            family=b"" if is_one_lock else family_pattern(lock.name),
        )

    def measure(self, ending: Ending) -> HoldBounds | None:
        """Return bounds on the measured holds with the given ending; None if there are none."""
        measured = [past for past in self._with_ending(ending) if past.is_measured]
        if not measured:
            return None
        return HoldBounds(
            holds=sum(past.count for past in measured),
            shortest_s=min(past.at_least_s for past in measured),
            longest_s=max(past.longest_s for past in measured),
        )

    def _with_ending(self, *endings: Ending) -> list[PastHold]:
        return [past for past in self.holds if past.ending in endings]


def _holds_overlap(locks: Sequence[LockId], last_began_at: float, first_ended_at: float) -> bool:
    """Return whether several holds existed at the same time. `locks` has the lock of each."""
    # Two holds of the same lock never overlap, even if their times suggest it: `ended_at` is when
    # a run found the key gone, which can be after the next hold began.
    return len(set(locks)) == len(locks) and last_began_at < first_ended_at


def select_kept_holds(holds: Iterable[PastHold]) -> list[PastHold]:
    """
    Return the subset of a family's holds that the history must keep, oldest first.

    These are the latest holds, and the shortest and longest of each week. Because the extremes are
    kept per week, the record stays accurate after the history deletes its oldest runs. Each dropped
    hold is added to the `count` of an earlier hold that is kept.
    """
    record = HoldRecord(tuple(sorted(holds, key=order_by_end)))
    by_kind: dict[object, list[PastHold]] = defaultdict(list)
    by_week: dict[object, list[PastHold]] = defaultdict(list)
    for past in record.holds:
        by_kind[past.ending, past.was_reported].append(past)
        week = past.ended_at // (7 * DAY_S)
        by_week[past.ending, past.was_reported, past.is_measured, week].append(past)
    released = [past for past in record.holds if past.ending is Ending.RELEASED]
    kept = [*record.reported[-KEPT_REPORTED:], *_select_hourly(released)[:KEPT_HOURS]]
    if record.has_short_hold:
        # Only a watch can time a short hold, so the many untimed holds from checks would soon
        # displace them. Keep the latest short holds, and the last longer hold that resets their
        # count.
        kept += select_short_holds(record.holds)[-MIN_SHORT_HOLDS:]
        kept += [past for past in record.holds if past.resets_short_holds][-1:]
    for alike in by_kind.values():
        kept += alike[-KEPT_LATEST:]
    for alike in by_week.values():
        by_length = sorted(alike, key=lambda past: past.at_least_s)
        kept += [alike[0], by_length[0], max(alike, key=lambda past: past.longest_s)]
        kept += [past for past in by_length if past.is_healthy][-MIN_HEALTHY_HOLDS:]
    counts = dict.fromkeys((past.hold for past in kept), 0)
    for alike in by_week.values():
        counted_in = alike[0].hold
        for past in alike:
            counted_in = past.hold if past.hold in counts else counted_in
            counts[counted_in] += past.count
    return [replace(past, count=counts[past.hold]) for past in record.holds if past.hold in counts]


def select_short_holds(holds: Iterable[PastHold]) -> list[PastHold]:
    """Return the short holds since the last longer hold. `holds` must be sorted oldest first."""
    short_holds: list[PastHold] = []
    for past in holds:
        if past.is_short_hold:
            short_holds.append(past)
        elif past.resets_short_holds:
            short_holds.clear()
    return short_holds


def order_by_end(past: PastHold) -> tuple[float, int]:
    """Return a sort key that orders holds by the time at which they ended."""
    return past.ended_at, past.hold.create_revision


def _select_hourly(holds: list[PastHold]) -> list[PastHold]:
    """
    Return a subset of holds that ended at least an hour apart, newest first.

    `holds` must be sorted oldest first.
    """
    hourly: list[PastHold] = []
    for past in holds:
        if not hourly or past.ended_at >= hourly[-1].ended_at + HOUR_S:
            hourly.append(past)
    return hourly[::-1]


class HoldRecords(Mapping[LockId, HoldRecord]):
    """Maps a lock to its family's HoldRecord, even if the lock itself was never seen before."""

    def __init__(self, families: Mapping[LockId, HoldRecord]) -> None:
        self._families = families

    def __getitem__(self, lock: LockId) -> HoldRecord:
        """Return the record of a lock's family."""
        # Without any records, skip the regular expression in family_of().
        if not self._families:
            raise KeyError(lock)
        return self._families[family_of(lock)]

    def __iter__(self) -> Iterator[LockId]:
        """Iterate over the families, each as a lock with `#` in its name."""
        return iter(self._families)

    def values(self) -> ValuesView[HoldRecord]:
        """Return the records, without looking each one up by a lock's name."""
        return self._families.values()

    def __len__(self) -> int:
        """Return the number of families."""
        return len(self._families)
