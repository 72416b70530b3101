"""
Hides the Python and Java syntax that confuses tree-sitter's grammars. No offset moves.

The grammars also lack `lazy import`, `import module` and more, but lose only the unknown word.
"""

import re

_MAX_NESTING = 4

_ITEM = rb"[^][(){}]"
"""Matches one character, or a pair of brackets with all that is in it."""
for _ in range(_MAX_NESTING):
    _ITEM = rb"(?:[^][(){}]|[\[({]%b*+[\])}])" % _ITEM

_UNPACKING = re.compile(rb"([\[({]\s*)(\*\*?)(?=(?:(?!,)%b){1,200}?\sfor\s)" % _ITEM)
_RECORD_PATTERN = re.compile(rb"\b(?:instanceof|case) +[\w.]+(?:<[^()]{0,80}>)?(?=\()%b" % _ITEM)
"""The type is on the keyword's line, since a comment above a call can end in "case" too."""


def hide_unpacking(python: bytes) -> bytes:
    """Blank the stars in `[*(a, b) for a in rows]` (Python 3.15), which parses as a comparison."""
    return _UNPACKING.sub(lambda match: match[1] + b" " * len(match[2]), python)


def hide_qualified_patterns(java: bytes) -> bytes:
    """Turn the record pattern `Job.Count(int n)` (Java 21) into `Job_Count(int n)`."""
    return _RECORD_PATTERN.sub(lambda match: match[0].replace(b".", b"_"), java)
