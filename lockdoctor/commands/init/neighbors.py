"""Offer to apply an answer about one lock to its neighbors, such as the locks of other tenants."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from lockdoctor.commands.init.families import can_be_pattern
from lockdoctor.commands.init.job_limit import MIN_LIMIT_S
from lockdoctor.commands.init.pattern_reach import find_overridden_table
from lockdoctor.commands.init.tables import LockTable
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.name_pattern import WILDCARD, compile_name_pattern
from lockdoctor.core.locks.policy import Limits, Policy, Scope
from lockdoctor.core.locks.recipes.hand_made import is_named_like_lock
from lockdoctor.core.model.history_rows import StoredSightings
from lockdoctor.core.model.hold_lengths import HoldRecord, family_pattern
from lockdoctor.core.report.report import Report


def measure_longest_holds(
    report: Report, records: Iterable[HoldRecord], sightings: Iterable[StoredSightings]
) -> dict[bytes, float]:
    """Return each lock that the scan or the history has seen, with its longest hold, at least."""
    holds = [(lock.held_s, lock.lock.name) for lock in report.all_locks]
    holds += ((hold.at_least_s, hold.lock.name) for record in records for hold in record.holds)
    for seen in sightings:
        if seen.held_first_answered_at is not None:
            holds.append((seen.last_asked_at - seen.held_first_answered_at, seen.lock_name))
    return {name: held_s for held_s, name in sorted(holds)}


def extend_to_neighbors(
    table: LockTable, longest_s: Mapping[bytes, float], policy: Policy
) -> LockTable | None:
    """
    Return the table with the narrowest pattern that reaches a like lock and overrides no table.

    Args:
        longest_s: The longest hold of each lock that the scan or the history has seen.
    """
    name = table.family.subject
    if table.family.scope is not Scope.NAME or not can_be_pattern(name):
        return None
    if table.limits.get("kind") is Kind.REGISTRATION:
        return None  # it would silence the real locks next door
    if table.limits.get("kind") is Kind.LOCK:
        # With that kind, `revoke --yes` would delete the waiters and registrations next door.
        if not is_named_like_lock(name):
            return None
        table = replace(table, limits=Limits(max_hold_s=table.limits["max_hold_s"]))
    long_s = min(longest_s[name], MIN_LIMIT_S) / 2
    for pattern in _list_patterns(name):
        wider = replace(table, family=replace(table.family, subject=pattern, scope=Scope.PATTERN))
        neighbors = {
            other: longest_s[other]
            for other in filter(compile_name_pattern(pattern).fullmatch, longest_s)
            if other != name and not _is_held_by_design(other, policy)
        }
        # A job among brief locks shares only its directory with them.
        is_alike = any(held_s >= long_s for held_s in neighbors.values())
        if is_alike and not find_overridden_table(wider.rule, name, policy):
            return replace(wider, neighbors=neighbors)
    return None


def _list_patterns(name: bytes) -> Iterator[bytes]:
    yield family_pattern(name)
    stem = name.rstrip(b"/")
    directory = stem.rpartition(b"/")[0]
    if directory:  # locks at the top level have nothing in common
        yield directory + b"/" + WILDCARD + name.removeprefix(stem)


def _is_held_by_design(name: bytes, policy: Policy) -> bool:
    return policy.specific_kind_of(name) not in {None, Kind.LOCK}
