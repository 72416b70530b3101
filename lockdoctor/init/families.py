"""Join the scanned locks with their history, in groups that one [[lock]] table can cover."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple

from msgspec import Struct

from lockdoctor.analysis.findings import LockReport
from lockdoctor.analysis.report import Report
from lockdoctor.locks.durations import MINUTE_S
from lockdoctor.locks.locks import Kind, LockId
from lockdoctor.locks.name_pattern import WILDCARD
from lockdoctor.locks.policy import Limits, Policy, Scope, is_under_prefix
from lockdoctor.locks.recipes.grouping import QueueId, build_released_lock
from lockdoctor.model.history_rows import StoredRun
from lockdoctor.model.hold_lengths import HoldRecord, family_of, family_pattern

MAX_RUN_GAP_S = 30 * MINUTE_S
"""A longer pause between two runs does not count as history: it can hide a long job."""


class Family(Struct, frozen=True, kw_only=True):
    """One lock, or several whose names differ only in IDs, and what is known of their holds."""

    subject: bytes
    """The name or pattern that its [[lock]] table would have."""
    scope: Scope = Scope.NAME
    names: frozenset[bytes] = frozenset()
    """The names that the scan or the history has seen."""
    held: tuple[LockReport, ...] = ()
    """Its locks that are held now, longest first."""
    record: HoldRecord | None = None
    """None if no hold is known to have ended."""
    released_in_scan: int = 0
    history_s: float = 0.0
    """For how long runs have followed it."""
    settings: Limits | None = None
    """What lockdoctor.toml already says about its holds; None if that does not settle them."""
    has_table: bool = False
    """Whether `settings` come from a [[lock]] table, rather than from a [[prefix]]."""
    is_named: bool = False
    """It is one lock, and the user gave its name as the prefix."""
    exceeds_limit: bool = False
    """It is one lock that is over a limit which it only inherits, and may need its own table."""

    @property
    def suspect(self) -> LockReport | None:
        """The oldest of its locks that the scan suspects of a leak."""
        return next((lock for lock in self.held if lock.leak), None)

    @property
    def other_finding(self) -> LockReport | None:
        """A lock with a finding that is not about its age, such as a deadlock."""
        return next((lock for lock in self.held if lock.has_finding and not lock.leak), None)

    @property
    def held_s(self) -> float:
        """The proven age of its oldest current hold; 0 if none is held."""
        return self.held[0].held_s if self.held else 0.0

    @property
    def released(self) -> int:
        """How many of its holds were seen released."""
        return max(self.record.released if self.record else 0, self.released_in_scan)


def find_families(
    report: Report, records: Mapping[LockId, HoldRecord], runs: Sequence[StoredRun], policy: Policy
) -> list[Family]:
    """
    Return the families under the scanned prefixes, in the order of their names.

    Args:
        records: The cluster's record of holds, by family.
        runs: The cluster's stored runs.
        policy: That of lockdoctor.toml alone, without the flags.
    """
    current = {lock.lock.name: lock for lock in report.all_locks}
    past = {lock.name: lock for record in records.values() for lock in record.locks}
    ids = past | {name: lock.lock.id for name, lock in current.items()}
    groups: dict[_Group, list[bytes]] = defaultdict(list)
    for name in ids:
        prefix = next((prefix for prefix in report.prefixes if is_under_prefix(name, prefix)), None)
        if not name or prefix is None:
            continue
        group = _find_group(name, prefix, current.get(name), policy)
        lock = current[name].lock if name in current else None
        kind = (lock or build_released_lock(QueueId(*ids[name]), policy)).kind
        if kind is Kind.LOCK or group.has_table:
            groups[group].append(name)
    followed_s = {prefix: measure_history_s(runs, prefix) for prefix in report.prefixes}
    families = []
    for group, names in groups.items():
        known = filter(None, (records.get(family_of(ids[name])) for name in names))
        record = max(known, key=lambda record: record.released, default=None)
        scanned = [current[name] for name in names if name in current]
        held = (lock for lock in scanned if lock.lock.holder)
        age_s = report.ended_at - record.since_at if record else 0.0
        families.append(
            Family(
                subject=group.pattern if names[1:] else names[0],
                scope=Scope.PATTERN if names[1:] else Scope.NAME,
                names=frozenset(names),
                held=tuple(sorted(held, key=lambda lock: -lock.held_s)),
                record=record,
                released_in_scan=sum(lock.activity.releases for lock in scanned),
                history_s=min(age_s, followed_s[group.prefix]),
                settings=policy.settings_for(names[0]).limits if group.settings_id else None,
                has_table=group.has_table,
                is_named=len(names) == 1 and _is_named(names[0], group.prefix),
                exceeds_limit=group.exceeds_limit,
            )
        )
    return sorted(families, key=lambda family: family.subject)


class _Group(NamedTuple):
    """What the locks of one row share. A row is configured as a whole, or not at all."""

    prefix: bytes
    pattern: bytes
    settings_id: int = 0
    has_table: bool = False
    exceeds_limit: bool = False


def _find_group(name: bytes, prefix: bytes, lock: LockReport | None, policy: Policy) -> _Group:
    settings = policy.settings_for(name)
    if not _is_decisive(settings.limits):
        return _Group(prefix, _pattern_of(name, prefix))
    tables = [rule for rule in settings.lock_rules if _is_decisive(rule.limits)]
    # A leader under a prefix of jobs needs its own table, and so may a lock that the user names.
    may_differ = lock and lock.leak and (lock.may_be_leader or _is_named(name, prefix))
    if may_differ and not any(rule.scope is Scope.NAME for rule in tables):
        return _Group(prefix, name, exceeds_limit=True)
    return _Group(prefix, _pattern_of(name, prefix), id(settings), has_table=bool(tables))


def _is_named(name: bytes, prefix: bytes) -> bool:
    return prefix.rstrip(b"/") == name.rstrip(b"/")


def _pattern_of(name: bytes, prefix: bytes) -> bytes:
    """
    Return the pattern of a name's family, or the name itself if no pattern can express it.

    An ID within the prefix stays as it is, so that the table affects no lock outside the prefix.
    """
    if WILDCARD in name or not name.decode("utf-8", "surrogateescape").isprintable():
        return name
    return name[: len(prefix)] + family_pattern(name[len(prefix) :])


def _is_decisive(limits: Limits) -> bool:
    has_limit = not {"max_hold_s", "critical_hold_s"}.isdisjoint(limits)
    return has_limit or limits.get("kind", Kind.LOCK) is not Kind.LOCK


def measure_history_s(runs: Iterable[StoredRun], prefix: bytes) -> float:
    """Return for how long runs over a prefix followed each other closely."""
    spans = sorted(_spans_covering(runs, prefix))
    gaps_s = (later[0] - earlier[0] for earlier, later in pairwise(spans))
    last_s = spans[-1][1] - spans[-1][0] if spans else 0.0
    return sum(gap_s for gap_s in gaps_s if gap_s <= MAX_RUN_GAP_S) + last_s


def _spans_covering(runs: Iterable[StoredRun], prefix: bytes) -> Iterator[tuple[float, float]]:
    # A run over a narrower prefix counts too. The locks outside it have a younger record.
    for run in runs:
        if any(prefix.startswith(other) or other.startswith(prefix) for other in run.prefixes):
            yield run.started_at, run.ended_at
