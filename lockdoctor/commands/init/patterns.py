"""
Decide how far a [[lock]] pattern may reach: to similar locks, but never over another table.

A lock has no keys while it is free, so the scan cannot tell: /locks/* also matches a monthly job
that only the file knows. The tables themselves are compared instead.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import chain, repeat

from msgspec.structs import replace

from lockdoctor.commands.init.family import Family, SeenLock, can_be_pattern
from lockdoctor.commands.init.grouping import select_holds
from lockdoctor.core.analysis.short_holds import similar_keys_prefix_of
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


def find_table_in_the_way(answer: Family, policy: Policy) -> ConfigTable | None:
    """Return a table that an answer would override. A limit does nothing to a declared leader."""
    tables = (
        table
        for table in policy.tables
        if table.scope is not Scope.NAME or table.limits.get("kind", Kind.LOCK) is Kind.LOCK
    )
    return find_overridden_table(answer, replace(policy, tables=tuple(tables)))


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


def select_matches(pattern: bytes, names: Iterable[bytes], policy: Policy) -> tuple[bytes, ...]:
    """Return the names that a pattern matches, except declared leaders and registrations."""
    matched = filter(compile_name_pattern(pattern).fullmatch, names)
    return tuple(name for name in matched if policy.specific_kind_of(name) in {None, Kind.LOCK})


def list_wider_patterns(
    answer: Family, seen: Mapping[bytes, SeenLock], policy: Policy
) -> Iterator[Family]:
    """
    Yield an answer with each safe pattern that reaches similar locks, narrowest first.

    A scan compares a lock with its family, or else with the keys that have the same directory and
    recipe. So /funds/fy27/audio gives /funds/fy*/audio, and then /funds/fy27/*.
    """
    name, limits, is_one = answer.subject, answer.table, answer.scope is Scope.NAME
    if limits.get("kind") is Kind.REGISTRATION:
        return  # it would silence the real locks next door
    if not (can_be_pattern(name) if is_one else answer.has_leaked):
        return
    # Checks find keys such as /lock/a by their names. With a kind, `revoke --yes` could delete the
    # waiters and registrations next door, so a pattern gets one only if checks would skip its keys.
    if limits.get("kind") is Kind.LOCK and is_named_like_lock(name):
        limits = Limits(max_hold_s=limits["max_hold_s"])
    declares_locks = limits.get("kind") is Kind.LOCK

    patterns, stem = [family_pattern(name)] if is_one else [], name.rstrip(b"/")
    # At the top level, a pattern would match the locks of every team, and need all keys read.
    if (directory := similar_keys_prefix_of(stem)).strip(b"/"):
        patterns.append(directory + WILDCARD + name.removeprefix(stem))
    own, reached = seen[min(answer.names)], set(answer.names)
    # A job among brief locks shares only its directory with them. But how long a leak lasted says
    # nothing about that lock's healthy holds.
    alike_s = min(own.longest_s, BLOCKING_WARNS_AFTER_S) / 2
    for pattern in patterns:
        matched = select_matches(pattern, seen, policy)
        wider = replace(
            answer, subject=pattern, scope=Scope.PATTERN, table=limits, also_matches=matched
        )
        has_similar = any(
            seen[other].recipe is own.recipe
            and (answer.has_leaked or seen[other].longest_s >= alike_s)
            and (seen[other].acts_like_lock or not declares_locks)
            for other in set(matched) - reached
        )
        # The bug that leaked /orders/17 will leak /orders/18 next, which no run has seen yet.
        is_next_leak = answer.has_leaked and pattern == family_pattern(name) != name
        is_wanted = has_similar or (is_next_leak and not declares_locks)
        if is_wanted and not find_table_in_the_way(wider, policy):
            yield wider
            if not answer.has_leaked:
                return
            reached.update(matched)
