"""Patterns of lock names, such as /tenants/*/billing."""

import re
from collections import Counter, defaultdict
from collections.abc import Sequence

WILDCARD = b"*"
"""Matches any run of characters except a slash, as in a shell."""

MAX_PLAIN_PATTERNS = 50
"""With at most this many patterns, trying each one is about as fast as using the index."""


def compile_name_pattern(pattern: bytes) -> re.Pattern[bytes]:
    """Compile a pattern to a regular expression, for use with `fullmatch`."""
    first, *rest = map(re.escape, pattern.split(WILDCARD))
    # Names are untrusted input, so avoid catastrophic backtracking. The earliest match of each
    # inner part is always the best one, so each part can be matched atomically.
    inner = (b"(?>[^/]*?%b)" % part for part in rest[:-1])
    return re.compile(b"".join([first, *inner, *(b"[^/]*" + part for part in rest[-1:])]))


class PatternSet:
    """An index that finds the patterns that match a name, without trying thousands of them."""

    def __init__(self, patterns: Sequence[bytes]) -> None:
        self._compiled = list(map(compile_name_pattern, patterns))
        # Index each pattern by its rarest literal part. A name must contain that part to match.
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
