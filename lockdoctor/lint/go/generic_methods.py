"""Hides the type parameters of methods (Go 1.27), which tree-sitter-go 0.25 cannot parse."""

import re

_BEFORE_PARAMETERS = re.compile(rb"\nfunc ?\([^()]*\) ?[\w\x80-\xff]+(?=\[)")
"""Only a method starts a line. The literal `func(id string) Set[T]` looks the same."""
_BRACKET = re.compile(rb"[][]")
_MAX_PARAMETERS_BYTES = 2_000
"""Limits the search for the closing bracket, which half-typed code can lack."""


def blank_type_parameters(source: bytes) -> bytes:
    """Replace each method's type parameters with spaces, so that no line or column moves."""
    blanked = bytearray(source)
    for method in _BEFORE_PARAMETERS.finditer(source):
        start = method.end()
        end = _skip_brackets(source, start)
        blanked[start:end] = re.sub(rb"[^\n]", b" ", source[start:end])
    return bytes(blanked)


def _skip_brackets(source: bytes, start: int) -> int:
    """Return the offset after the bracket that closes the one at `start`; `start` if none does."""
    depth = 0
    for bracket in _BRACKET.finditer(source, start, start + _MAX_PARAMETERS_BYTES):
        depth += 1 if bracket[0] == b"[" else -1
        if not depth:
            return bracket.end()
    return start
