"""
Decide how far a [[lock]] pattern may reach: to similar locks, but never over another table.

A lock has no keys while it is free, so the scan cannot tell: /locks/* also matches a monthly job
that only the file knows. The tables themselves are compared instead.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import chain, repeat

from msgspec.structs import replace

from lockdoctor.commands.init.family import Family, can_be_pattern
from lockdoctor.commands.init.grouping import select_holds
from lockdoctor.core.locks.hand_made import is_named_like_lock
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.name_pattern import WILDCARD, compile_name_pattern
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy, Scope
from lockdoctor.core.model.hold_lengths import family_pattern
from lockdoctor.core.rules.outlier_rules import BLOCKING_WARNS_AFTER_S

_FILLER = b"\x00\xff"
"""What a * stands for in an example. No table is expected to name it."""


def find_overridden_table(family: Family, policy: Policy) -> ConfigTable | None:
    """Return a table of other locks whose kind or limit the family's new table would change."""
    if family.scope is not Scope.PATTERN:
        return None
    own = policy.settings_for(min(family.names)).tables  # these are meant to lose
    extended = replace(policy, tables=(*policy.tables, family.new_table))
    for table in policy.tables:
        if table.concerns_holds and table not in own:
            name = _build_example(family.subject, table)
            before, after = policy.settings_for(name), extended.thresholds_for(name)
            old = before.thresholds.kind, before.thresholds.configured_limit_s
            if table in before.tables and old != (after.kind, after.configured_limit_s):
                return table
    return None


def _build_example(pattern: bytes, table: ConfigTable) -> bytes:
    """Return the most general name that a pattern and a table both match, if any name does."""
    # Each path segment is a list of fixed parts. Any text may lie between two of them.
    ours = [segment.split(WILDCARD) for segment in pattern.split(b"/")]
    theirs = [
        segment.split(WILDCARD) if table.scope is Scope.PATTERN else [segment]
        for segment in table.prefix.split(b"/")
    ]
    if table.scope is Scope.PREFIX:  # anything may follow, in this segment and in deeper ones
        theirs[-1].append(b"")
    return b"/".join(map(_merge_segments, ours, chain(theirs, repeat([b"", b""]))))


def _merge_segments(first: list[bytes], second: list[bytes]) -> bytes:
    if len(first) == 1 or len(second) == 1:
        return min(first, second, key=len)[0]
    head, tail = max(first[0], second[0], key=len), max(first[-1], second[-1], key=len)
    return _FILLER.join((head, *first[1:-1], *second[1:-1], tail))


def split_by_name(family: Family) -> Iterator[Family]:
    """Yield each lock that a question about the family is about. Other names may never recur."""
    names = {hold.lock.name for hold in family.long_holds}
    names.update(lock.lock.name for lock in family.held if lock.leak or lock.is_undetermined)
    names.update(lock.lock.name for lock in family.deadlocked)
    names.update(lock.name for lock in family.freed)
    for name in sorted(names & family.names):
        one = replace(family, subject=name, scope=Scope.NAME, names=frozenset({name}))
        held = tuple(lock for lock in family.held if lock.lock.name == name)
        freed = tuple(lock for lock in family.freed if lock.name == name)
        holds = select_holds(family.holds, {name})
        yield replace(one, held=held, freed=freed, holds=holds, also_matches=())


def widen(family: Family, longest_s: Mapping[bytes, float], policy: Policy) -> Family | None:
    """
    Return an answer about one lock, with the narrowest safe pattern that reaches a like one.

    Args:
        longest_s: The longest hold of each lock that the scan or the history has seen.
    """
    name, kind = family.subject, family.table.get("kind")
    if family.scope is not Scope.NAME or not can_be_pattern(name):
        return None
    if kind is Kind.REGISTRATION:
        return None  # it would silence the real locks next door
    if kind is Kind.LOCK:
        # With that kind, `revoke --yes` would delete the waiters and registrations next door.
        if not is_named_like_lock(name):
            return None
        family = replace(family, table=Limits(max_hold_s=family.table["max_hold_s"]))
    patterns, stem = [family_pattern(name)], name.rstrip(b"/")
    if directory := stem.rpartition(b"/")[0]:  # locks at the top level have nothing in common
        patterns.append(directory + b"/" + WILDCARD + name.removeprefix(stem))
    # A job among brief locks shares only its directory with them.
    alike_s = min(longest_s[name], BLOCKING_WARNS_AFTER_S) / 2
    for pattern in patterns:
        others = tuple(
            other
            for other in filter(compile_name_pattern(pattern).fullmatch, longest_s)
            if other != name and policy.specific_kind_of(other) in {None, Kind.LOCK}
        )
        wider = replace(family, subject=pattern, scope=Scope.PATTERN, also_matches=others)
        # How long a leak lasted says nothing about that lock's healthy holds.
        is_alike = any(family.freed or longest_s[other] >= alike_s for other in others)
        # The bug that leaked /orders/17 will leak /orders/18 next, which no run has seen yet.
        is_next_leak = family.freed and pattern == family_pattern(name) != name
        if (is_alike or is_next_leak) and not find_overridden_table(wider, policy):
            return wider
    return None
