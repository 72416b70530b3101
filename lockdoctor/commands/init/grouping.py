"""Join the scanned locks with their history, and group them into families."""

from collections import Counter, defaultdict
from collections.abc import Container, Iterable, Mapping, Sequence
from itertools import pairwise

from lockdoctor.commands.init.family import Family, can_be_pattern, is_long
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.locks.durations import MINUTE_S
from lockdoctor.core.locks.grouping import QueueId, build_released_lock
from lockdoctor.core.locks.locks import Basis, Hold, Kind, Lock, LockId
from lockdoctor.core.locks.name_pattern import WILDCARD
from lockdoctor.core.locks.plain_keys import is_plain
from lockdoctor.core.locks.policy import LockSettings, Policy, Scope, is_under_prefix
from lockdoctor.core.model.history_rows import StoredRun, StoredSightings
from lockdoctor.core.model.hold_lengths import (
    RECURRENCE_WINDOW_S,
    HoldRecord,
    PastHold,
    family_of,
    family_pattern,
    order_by_end,
)
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report

MAX_RUN_GAP_S = 30 * MINUTE_S
"""A longer pause between two runs does not count as history: it can hide a long job."""


def find_families(
    report: Report,
    records: Mapping[LockId, HoldRecord],
    runs: Sequence[StoredRun],
    policy: Policy,
    answered: bytes | None = None,
) -> list[Family]:
    """
    Return the families under the scanned prefixes, in the order of their names.

    Args:
        policy: That of lockdoctor.toml alone, without the flags.
        answered: The lock that the flags are about. It is a family of its own.
    """
    current = {lock.lock.name: lock for lock in report.all_locks}
    past = {lock.name: lock for record in records.values() for lock in record.locks}
    ids = past | {name: lock.lock.id for name, lock in current.items()}
    freed = _find_freed_locks(records.values(), policy, report.ended_at)
    # The locks of a family have the same tables, since it is configured as a whole or not at all.
    groups: dict[tuple[bytes, bytes, bytes | None, int], list[bytes]] = defaultdict(list)
    plain: set[bytes] = set()
    for name in filter(None, ids):
        prefix = next((prefix for prefix in report.prefixes if is_under_prefix(name, prefix)), None)
        if prefix is None:
            continue
        seen, settings = current.get(name), policy.settings_for(name)
        lock = seen.lock if seen else build_released_lock(QueueId(*ids[name]), policy)
        # A key that is free now has no lease to show that it is more than data.
        is_named = (name == prefix and not is_plain(lock)) or (name == answered and not seen)
        is_named_key = lock.kind is Kind.UNKNOWN and is_named
        is_freed_key = name in freed and freed[name].kind is Kind.UNKNOWN
        # --kind has hidden what the scan would make of it.
        has_flag = name == answered and lock.basis is Basis.POLICY
        # `show KEY --kind lock` suggests `init KEY --kind lock`, whose answers must save that kind.
        is_named_lock = name == prefix and (lock.kind, lock.basis) == (Kind.LOCK, Basis.POLICY)
        is_one_key = lock.holder is not None and lock.holder.key == name
        is_flagged_key = (has_flag or is_named_lock) and is_one_key and not policy.kind_of(name)
        if is_named_key or is_freed_key or is_flagged_key or lock.basis.is_hint:
            plain.add(name)
        if lock.kind is Kind.LOCK or name in plain or has_flag or settings.declaring_tables:
            only = name if name == answered or _may_need_own_table(seen, prefix, settings) else None
            groups[prefix, _find_pattern(name, prefix, settings), only, id(settings)].append(name)

    followed_s = {prefix: measure_history_s(runs, prefix) for prefix in report.prefixes}
    # A lock with a table of its own still shows that its siblings' names vary.
    sizes = Counter(pattern for (_, pattern, *_), names in groups.items() for _ in names)
    families = []
    for (prefix, pattern, only, _), names in groups.items():
        settings = policy.settings_for(names[0])
        scopes = {table.prefix: table.scope for table in settings.lock_tables}
        is_alone = only or WILDCARD in names[0] or Scope.NAME in scopes.values()
        is_pattern = (sizes[pattern] > 1 or pattern in scopes) and not is_alone
        known = filter(None, map(records.get, {family_of(ids[name]) for name in names}))
        with_siblings = [hold for record in known for hold in record.holds]
        holds = select_holds(with_siblings, set(names))
        scanned = [current[name] for name in names if name in current]
        held = (lock for lock in scanned if lock.lock.holder)
        age_s = report.ended_at - HoldRecord(holds).since_at if holds else 0.0
        family = Family(
            subject=pattern if is_pattern else names[0],
            scope=Scope.PATTERN if is_pattern else Scope.NAME,
            names=frozenset(names),
            held=tuple(sorted(held, key=lambda lock: (-lock.held_s, lock.lock.name))),
            holds=holds,
            freed=tuple(freed[name] for name in sorted(names) if name in freed),
            has_long_siblings=len(with_siblings) > len(holds),
            released_in_scan=sum(lock.activity.releases for lock in scanned),
            history_s=min(age_s, followed_s[prefix]),
            is_singled_out=only is not None,
            is_plain_key=plain.issuperset(names),
            tables=settings.tables,
            settings=settings.limits,
        )
        families.append(family)
    return sorted(families, key=lambda family: family.subject)


def _find_freed_locks(
    records: Iterable[HoldRecord], policy: Policy, now: float
) -> dict[bytes, Lock]:
    """Return the locks and unrecognized keys that were force-released in the last week, by name."""
    ids = {
        hold.lock
        for record in records
        for hold in record.holds
        if hold.ending is Ending.FORCE_RELEASED and now - hold.ended_at < RECURRENCE_WINDOW_S
    }
    locks = (build_released_lock(QueueId(*lock_id), policy) for lock_id in ids)
    return {lock.name: lock for lock in locks if lock.kind in {Kind.LOCK, Kind.UNKNOWN}}


def _may_need_own_table(lock: LockReport | None, prefix: bytes, settings: LockSettings) -> bool:
    """Return whether a lock over its limit may need a table of its own, as a leader among jobs."""
    if not (lock and lock.leak) or settings.thresholds.configured_limit_s is None:
        return False
    is_named = prefix.rstrip(b"/") == lock.lock.name.rstrip(b"/")
    has_table = any(table.scope is Scope.NAME and table.concerns_holds for table in settings.tables)
    return is_named or (lock.may_be_leader and not has_table)


def _find_pattern(name: bytes, prefix: bytes, settings: LockSettings) -> bytes:
    """Return a name with * for its IDs. Those in the prefix stay, to affect no lock outside it."""
    fixed = max(len(prefix), len(settings.prefix_table.prefix) if settings.prefix_table else 0)
    return name[:fixed] + family_pattern(name[fixed:]) if can_be_pattern(name) else name


def select_holds(holds: Iterable[PastHold], names: Container[bytes]) -> tuple[PastHold, ...]:
    """Return the holds of these locks, and the brief ones of their siblings, oldest first."""
    # A sibling's long holds are no part of the question, so they must not shape the answer.
    own = (hold for hold in holds if hold.lock.name in names or not is_long(hold))
    return tuple(sorted(own, key=order_by_end))


def measure_history_s(runs: Iterable[StoredRun], prefix: bytes) -> float:
    """Return for how long runs over a prefix followed each other closely."""
    # A run over a narrower prefix counts too. The locks outside it have a younger record.
    spans = sorted(
        (run.started_at, run.ended_at)
        for run in runs
        if any(prefix.startswith(other) or other.startswith(prefix) for other in run.prefixes)
    )
    gaps_s = (later[0] - earlier[0] for earlier, later in pairwise(spans))
    last_s = spans[-1][1] - spans[-1][0] if spans else 0.0
    return sum(gap_s for gap_s in gaps_s if gap_s <= MAX_RUN_GAP_S) + last_s


def find_seen_locks(
    report: Report, records: Iterable[HoldRecord], sightings: Iterable[StoredSightings]
) -> dict[bytes, float]:
    """Return each lock or leased key in the scan or the history, with its longest hold."""
    holds = [(lock.held_s, lock.lock.name) for lock in report.all_locks]
    holds += ((hold.at_least_s, hold.lock.name) for record in records for hold in record.holds)
    for seen in sightings:
        if (since := _find_held_since(seen)) is not None:
            holds.append((seen.last_asked_at - since, seen.lock_name))
    return {name: held_s for held_s, name in sorted(holds)}


def measure_holds(report: Report, sightings: Iterable[StoredSightings]) -> dict[Hold, float]:
    """Return a lower bound on the age of each seen hold, provided that its key still exists."""
    starts = ((seen.hold, _find_held_since(seen)) for seen in sightings)
    ages_s = {hold: report.ended_at - since for hold, since in starts if since is not None}
    held = (lock for lock in report.all_locks if lock.lock.holder)
    return ages_s | {lock.lock.keys[0].hold: lock.held_s for lock in held}


def _find_held_since(seen: StoredSightings) -> float | None:
    # A later key of a possible queue is stored as a waiter, but may be a lock of its own.
    is_one_key = seen.hold.key == seen.lock_name
    return seen.first_answered_at if is_one_key else seen.held_first_answered_at
