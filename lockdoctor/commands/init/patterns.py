"""
Decide how far a [[lock]] pattern may reach: to similar locks, but never over another table.

A lock has no keys while it is free, so the scan cannot tell: /locks/* also matches a monthly job
that only the file knows. The tables themselves are compared instead.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from lockdoctor.commands.init.families import Family, can_be_pattern, select_holds
from lockdoctor.commands.init.tables import LockTable
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.name_pattern import WILDCARD, compile_name_pattern
from lockdoctor.core.locks.policy import Limits, Policy, Rule, Scope
from lockdoctor.core.locks.recipes.hand_made import is_named_like_lock
from lockdoctor.core.model.hold_lengths import family_pattern
from lockdoctor.core.rules.outlier_rules import BLOCKING_WARNS_AFTER_S

_FILLER = b"\x00\xff"
"""What a * stands for in an example. No table is expected to name it."""

_Segment = list[bytes]
"""The fixed parts of a path segment. Any text may lie between two of them."""


def find_overridden_table(new: Rule, member: bytes, policy: Policy) -> Rule | None:
    """
    Return a table of other locks for which a new pattern would change the kind or the limit.

    Args:
        member: One of the locks that the pattern is for. Their own tables are meant to lose.
    """
    if new.scope is not Scope.PATTERN:
        return None
    own = policy.settings_for(member).rules
    extended = replace(policy, rules=(*policy.rules, new))
    matches = compile_name_pattern(new.prefix).fullmatch
    for rule in policy.rules:
        if rule in own or not rule.concerns_holds:
            continue
        for name in filter(matches, _list_common_names(new.prefix, rule)):
            before, after = policy.settings_for(name), extended.thresholds_for(name)
            old = before.thresholds.kind, before.thresholds.configured_limit_s
            if rule in before.rules and old != (after.kind, after.configured_limit_s):
                return rule
    return None


def _list_common_names(pattern: bytes, rule: Rule) -> Iterator[bytes]:
    """Yield names of a table. If the pattern matches any of its names, it matches one of these."""
    ours = [segment.split(WILDCARD) for segment in pattern.split(b"/")]
    segments = rule.prefix.split(b"/")
    forms = [[s.split(WILDCARD) if rule.scope is Scope.PATTERN else [s] for s in segments]]
    if rule.scope is Scope.PREFIX:
        *whole, last = forms[0]
        deeper = [[b"", b""]] * (len(ours) - len(segments))
        # The lock /jobs counts as under /jobs/.
        forms = [[*whole, [*last, b""], *deeper], *([whole] if last == [b""] else [])]
    for theirs in forms:
        if len(theirs) == len(ours):
            common = list(map(_find_common_segment, ours, theirs))
            if None not in common:
                yield b"/".join(segment or b"" for segment in common)


def _find_common_segment(first: _Segment, second: _Segment) -> bytes | None:
    """Return the most general text that may match both; None if there is none."""
    if len(first) == 1 or len(second) == 1:
        return min(first, second, key=len)[0]
    short_head, head = sorted((first[0], second[0]), key=len)
    short_tail, tail = sorted((first[-1], second[-1]), key=len)
    if not (head.startswith(short_head) and tail.endswith(short_tail)):
        return None
    return _FILLER.join((head, *first[1:-1], *second[1:-1], tail))


def split_by_name(family: Family) -> Iterator[Family]:
    """Yield each lock that a question about the family is about. Other names may never recur."""
    names = {hold.lock.name for hold in family.long_holds}
    names.update(lock.lock.name for lock in family.held if lock.leak or lock.is_undetermined)
    names.update(lock.lock.name for lock in family.deadlocked)
    for name in sorted(names & family.names):
        own = frozenset({name})
        held = tuple(lock for lock in family.held if lock.lock.name == name)
        record = select_holds(family.record.holds if family.record else (), own)
        yield replace(family, subject=name, scope=Scope.NAME, names=own, held=held, record=record)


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
    long_s = min(longest_s[name], BLOCKING_WARNS_AFTER_S) / 2
    for pattern in _list_patterns(name):
        wider = replace(table, family=replace(table.family, subject=pattern, scope=Scope.PATTERN))
        neighbors = {
            other: longest_s[other]
            for other in filter(compile_name_pattern(pattern).fullmatch, longest_s)
            if other != name and policy.specific_kind_of(other) in {None, Kind.LOCK}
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
