"""
Find the tables of a config file that a new [[lock]] pattern would override.

A lock has no keys while it is free, so the scan cannot tell: /locks/* also matches a monthly job
that only the file knows. The tables themselves are compared instead.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from lockdoctor.core.locks.name_pattern import WILDCARD, compile_name_pattern
from lockdoctor.core.locks.policy import Policy, Rule, Scope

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
