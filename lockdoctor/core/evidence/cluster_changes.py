"""
Changes of leaders and registrations, and what happened to etcd at the same time.

Runs store ownership periods and disruptions, and each report derives the changes from them.
Times are POSIX seconds.
"""

import enum
import math
import re
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, zip_longest

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.evidence.fact import Fact
from lockdoctor.core.formatting import brief_name, count, format_time_range, safe
from lockdoctor.core.locks.locks import Hold, LockKey

REPORTED_FOR_S = 86_400.0
"""How long a change stays in reports, so that a scan in the morning shows overnight changes."""

SIMULTANEOUS_WITHIN_S = 20.0
"""
Registrations that end within this time of each other count as one event. Even if their clients stop
at the same moment, leases with a TTL of 60s can expire this far apart.
"""

AFTERMATH_S = 120.0
"""A change that happens within this time after a disruption may have been caused by it."""

MAX_INSTANCES = 3
"""The maximum number of instances that one sentence names."""


class OwnershipPeriod(Struct, frozen=True, kw_only=True):
    """The period during which one key was a leader or a registration."""

    key: bytes
    create_revision: int
    lock_name: bytes
    is_leader: bool
    instance: str
    """The product and the name of its instance; empty if no product was recognized."""
    role: str
    owner: str
    first_at: float
    last_at: float
    """When the key was last seen."""
    ended_at: float | None = None
    """When the key was first found to be gone."""

    @property
    def hold(self) -> Hold:
        """The key and create revision that identify this period."""
        return Hold(self.key, self.create_revision)


def merge_ownerships(*period_lists: Iterable[OwnershipPeriod]) -> dict[Hold, OwnershipPeriod]:
    """Merge what several runs saw into one period per key, with the tightest bounds."""
    by_hold: dict[Hold, OwnershipPeriod] = {}
    for period in chain(*period_lists):
        other = by_hold.get(period.hold, period)
        earlier, later = sorted((other, period), key=lambda candidate: candidate.first_at)
        # A rebuilt cluster reuses revisions, so a key can reappear with the same create revision.
        # That is a new period, and it replaces the old one, as in `apply_restore`.
        if earlier.ended_at is not None and later.first_at > earlier.ended_at:
            by_hold[period.hold] = later
            continue
        by_hold[period.hold] = replace(
            period,
            first_at=min(period.first_at, other.first_at),
            last_at=max(period.last_at, other.last_at),
            ended_at=min(filter(None, (period.ended_at, other.ended_at)), default=None),
        )
    return by_hold


class ClusterChange(Fact, frozen=True, kw_only=True):
    """Something that happened after `after_at`, and no later than `by_at`."""

    after_at: float
    by_at: float
    now_at: float = 0.0
    """The time of the report. A time on a different day is shown with its date."""

    @property
    def identity(self) -> bytes:
        """An identifier that stays the same in later reports, even if they add details."""
        return b"%d" % self.by_at

    @property
    def _when(self) -> str:
        return format_time_range(self.after_at, self.by_at, self.now_at)


class DisruptionKind(enum.Enum):
    """What happened to etcd, in order of precedence."""

    RESTORE = "restore"
    OUTAGE = "outage"
    NEW_TERM = "new-term"


class Disruption(ClusterChange, frozen=True, kw_only=True, tag="etcd-break"):
    """A restore, an outage or a new raft term."""

    kind: DisruptionKind
    from_revision: int = 0
    to_revision: int = 0
    effects: int = 0
    """The number of changes that this disruption may explain. The report lists them after it."""

    def sentence(self) -> str:
        text = f"etcd restarted or elected a new leader {self._when}."
        if self.kind is DisruptionKind.OUTAGE:
            text = f"etcd was unreachable {self._when}."
        elif self.kind is DisruptionKind.RESTORE:
            back = f"from revision {self.from_revision:,} to {self.to_revision:,}"
            back = back if self.to_revision < self.from_revision else "to an earlier raft term"
            text = f"etcd went back {back} {self._when}, probably a restore."
        which = "change" if self.effects == 1 else count(self.effects, "change")
        return f"{text} This may explain the next {which}." if self.effects else text


class LeaderEnded(ClusterChange, frozen=True, kw_only=True, tag="leader-ended"):
    """A leader's key is gone."""

    before: OwnershipPeriod
    next: OwnershipPeriod | None
    """The next leader that a run saw."""

    @property
    def identity(self) -> bytes:
        return b"%d %b %d" % (self.next is None, *self.before.hold)

    def sentence(self) -> str:
        lock, before = brief_name(self.before.lock_name), safe(self.before.owner)
        if self.next is None:
            return f"{lock} lost its leader {before} {self._when}."
        if self.next.owner == self.before.owner:
            return f"{lock}: {before} lost the leadership {self._when}, and regained it."
        return (
            f"{lock}: {before} lost the leadership {self._when}; {safe(self.next.owner)} took over."
        )


class RegistrationsEnded(ClusterChange, frozen=True, kw_only=True, tag="registrations-ended"):
    """Registrations that ended at about the same time, or between the same two runs."""

    ended: tuple[OwnershipPeriod, ...]
    left: int
    """How many registrations the affected services have now."""
    new: int
    """How many of the current registrations appeared around the time of this change, or later."""

    @property
    def identity(self) -> bytes:
        return b"%b %d" % self.ended[0].hold

    @property
    def is_routine(self) -> bool:
        """Whether the ended registrations were replaced, or just one ended and others remain."""
        return self.new >= len(self.ended) or (len(self.ended) == 1 and self.left > 0)

    def sentence(self) -> str:
        first, ended_count = self.ended[0], len(self.ended)
        groups = Counter(map(_service, self.ended)).most_common()
        is_brief = ended_count > 1 and self.by_at - self.after_at <= AFTERMATH_S
        ended = f"disappeared {'together ' if is_brief else ''}{self._when}"
        parts = [
            f"{format_roles(role_count, role)} of {safe(service)}"
            for (service, role), role_count in groups[:MAX_INSTANCES]
        ]
        if len(groups) > MAX_INSTANCES:
            parts.append(f"{sum(role_count for _, role_count in groups[MAX_INSTANCES:]):,} more")
        if len(groups) > 1:
            text = f"{count(ended_count, 'registration')} {ended}: {', '.join(parts)}"
        else:
            owner = f" ({safe(first.owner)})" if ended_count == 1 else ""
            text = f"{parts[0]}{owner} {ended}"
        new = f" ({self.new:,} new)" if self.new else ""
        return f"{text}. Registered now: {self.left:,}{new}."


def apply_restore(
    ownerships: Iterable[OwnershipPeriod], restore: Disruption, keys: Iterable[LockKey]
) -> tuple[OwnershipPeriod, ...]:
    """
    Adjust ownership periods for a restore.

    A period ends if its key was created after the restored revision. A period that had already
    ended is dropped if the restore brought its key back.
    """
    present = {key.hold for key in keys}
    return tuple(
        replace(period, ended_at=restore.by_at)
        if period.ended_at is None and period.create_revision > restore.to_revision
        else period
        for period in ownerships
        if period.ended_at is None or period.hold not in present
    )


def format_roles(number: int, role: str) -> str:
    """Format a count of keys by their role: 3 workers, 2 entries."""
    return count(number, safe(role), re.sub(r"(?<![aeiou])ys$", "ies", f"{safe(role)}s"))


def _service(period: OwnershipPeriod) -> tuple[str, str]:
    """Return a registration's service (its instance, or else its directory) and its role."""
    service = period.instance or brief_name(period.key.rpartition(b"/")[0] + b"/")
    return service, period.role


def find_cluster_changes(
    ownerships: Sequence[OwnershipPeriod],
    disruptions: Iterable[Disruption],
    now: float,
    max_age_s: float = REPORTED_FOR_S,
) -> tuple[ClusterChange, ...]:
    """Return the recent changes in order, each disruption before the changes it may explain."""
    unsorted = [*_find_leader_changes(ownerships), *_find_registration_changes(ownerships)]
    others = sorted(
        (change for change in unsorted if now - change.by_at <= max_age_s),
        key=lambda change: change.by_at,
    )
    incidents: list[list[ClusterChange]] = []
    for cause in _deduplicate(change for change in disruptions if now - change.by_at <= max_age_s):
        effects = [change for change in others if _is_effect(change, cause)]
        others = [change for change in others if not _is_effect(change, cause)]
        if effects or cause.kind is not DisruptionKind.NEW_TERM:  # etcd's elections are routine
            incidents.append([replace(cause, effects=len(effects)), *effects])
    incidents += ([change] for change in others)
    incidents.sort(key=lambda incident: incident[0].by_at)
    return tuple(replace(change, now_at=now) for incident in incidents for change in incident)


def _is_effect(change: ClusterChange, cause: Disruption) -> bool:
    """Return whether a change happened during a disruption, or soon enough after it."""
    return change.by_at > cause.after_at and change.after_at <= cause.by_at + AFTERMATH_S


def _deduplicate(disruptions: Iterable[Disruption]) -> list[Disruption]:
    """
    Return each disruption once.

    Several runs can record the same disruption, and a restore is also recorded as an outage.
    """
    distinct: list[Disruption] = []
    # If disruptions overlap, keep the one whose kind takes precedence. Among those of the same
    # kind, keep the one with the narrowest time range.
    for disruption in sorted(
        disruptions,
        key=lambda candidate: (
            list(DisruptionKind).index(candidate.kind),
            candidate.by_at - candidate.after_at,
        ),
    ):
        if not any(
            disruption.after_at < other.by_at and other.after_at < disruption.by_at
            for other in distinct
        ):
            distinct.append(disruption)
    return distinct


def _find_leader_changes(ownerships: Iterable[OwnershipPeriod]) -> Iterator[ClusterChange]:
    """Yield a change for each leader whose period has ended, with its successor if one was seen."""
    by_lock: dict[bytes, list[OwnershipPeriod]] = defaultdict(list)
    for period in ownerships:
        if period.is_leader:
            by_lock[period.lock_name].append(period)
    for periods in by_lock.values():
        periods.sort(key=lambda period: (period.ended_at or math.inf, period.create_revision))
        for period, successor in zip_longest(periods, periods[1:]):
            if period.ended_at is not None:
                after_at = min(period.last_at, period.ended_at)
                yield LeaderEnded(
                    after_at=after_at, by_at=period.ended_at, before=period, next=successor
                )


def _find_registration_changes(ownerships: Iterable[OwnershipPeriod]) -> Iterator[ClusterChange]:
    """Yield a change for each group of registrations that ended at about the same time."""
    start_times_by_service: dict[tuple[str, str], list[float]] = defaultdict(list)
    groups: list[list[tuple[float, OwnershipPeriod]]] = []
    registrations = (period for period in ownerships if not period.is_leader)
    for period in sorted(
        registrations, key=lambda period: (period.ended_at or period.first_at, period.key)
    ):
        if period.ended_at is None:
            start_times_by_service[_service(period)].append(period.first_at)
        elif groups and period.ended_at - groups[-1][0][0] <= SIMULTANEOUS_WITHIN_S:
            groups[-1].append((period.ended_at, period))
        else:
            groups.append([(period.ended_at, period)])
    for group in groups:
        ended = tuple(period for _, period in group)
        after_at = min(min(at, period.last_at) for at, period in group)
        # Count registrations from shortly before the change as new too, because a rolling
        # deployment starts the new process before it stops the old one.
        new_at = max(after_at - AFTERMATH_S, min(period.first_at for period in ended))
        current_start_times = [
            start_times_by_service[service] for service in set(map(_service, ended))
        ]
        yield RegistrationsEnded(
            after_at=after_at,
            by_at=group[-1][0],
            ended=ended,
            left=sum(map(len, current_start_times)),
            new=sum(
                len(start_times) - bisect_right(start_times, new_at)
                for start_times in current_start_times
            ),
        )
