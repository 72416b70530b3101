"""Patterns of lock names, such as /tenants/*/billing."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Sequence

WILDCARD = b"*"
"""Stands for any characters except a slash, as in a shell."""

MAX_PLAIN_PATTERNS = 50
"""Trying this many patterns on a name costs about as much as looking it up in an index."""


def compile_name_pattern(pattern: bytes) -> re.Pattern[bytes]:
    """Return the regular expression whose `fullmatch` accepts the names of a pattern."""
    first, *rest = map(re.escape, pattern.split(WILDCARD))
    # Names are untrusted. The earliest match of each inner part is always the best one, so a
    # lookahead and a backreference forbid backtracking (Python 3.10 has no atomic groups).
    inner = (
        b"(?=(?P<g%d>[^/]*?%b))(?P=g%d)" % (index, part, index)
        for index, part in enumerate(rest[:-1])
    )
    return re.compile(b"".join([first, *inner, *(b"[^/]*" + part for part in rest[-1:])]))


class PatternSet:
    """Finds the patterns that match a name, without trying each of thousands."""

    def __init__(self, patterns: Sequence[bytes]) -> None:
        self._compiled = list(map(compile_name_pattern, patterns))
        # A name can match a pattern only if it contains that pattern's rarest fixed part.
        counts = Counter(part for pattern in patterns for part in pattern.split(WILDCARD))
        self._by_part: dict[bytes, list[int]] = defaultdict(list)
        for index, pattern in enumerate(patterns):
            rarest = min(pattern.split(WILDCARD), key=lambda part: (not part, counts[part]))
            self._by_part[rarest].append(index)
        self._sizes = set(map(len, self._by_part))

    def find(self, name: bytes) -> list[int]:
        """Return the positions of the patterns that match, in ascending order."""
        candidates: Sequence[int] = range(len(self._compiled))
        if len(candidates) > MAX_PLAIN_PATTERNS:
            parts = {
                name[at : at + size] for size in self._sizes for at in range(len(name) - size + 1)
            }
            candidates = sorted(index for part in parts for index in self._by_part.get(part, ()))
        return [index for index in candidates if self._compiled[index].fullmatch(name)]
