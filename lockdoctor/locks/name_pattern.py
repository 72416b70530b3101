"""Patterns of lock names, such as /tenants/*/billing."""

from __future__ import annotations

import re

WILDCARD = b"*"
"""Stands for any characters except a slash, as in a shell."""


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
