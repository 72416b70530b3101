"""Parses Go with tree-sitter-go 0.25, after hiding the syntax that is newer than that grammar."""

import re
from functools import cache

lazy import tree_sitter_go  # an extra
lazy from tree_sitter import Language, Node, Parser

_BEFORE_TYPE_PARAMETERS = re.compile(rb"\nfunc ?\([^()]*\) ?[\w\x80-\xff]+(?=\[)")
"""Only a method starts a line. The literal `func(id string) Set[T]` looks the same."""

_NEW = re.compile(rb"new(?<![\w.]new)(?=\()(?!\([A-Za-z][\w.]*\)|\(\w+ \*\w)")
"""Leaves out the usual `new(T)`, and `new(c *Config)`, which declares a function of that name."""

_STAND_INS_FOR_NEW = (b"new", b"  &", b"neW")
"""
The grammar takes only a type after `new`, so the first of these that parses replaces the word.

The rules follow a value through `&(value)`. The last is for arguments with a comma.
"""

_BRACKET_OR_TEXT = re.compile(
    rb"""[][()]|"(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*'|`[^`]*`|//.*|/\*(?s:.*?)\*/"""
)
_MAX_BRACKETED_BYTES = 20_000
"""Limits the search for a closing bracket, which half-typed code can lack."""


def parse_go(source: bytes) -> Node:
    """Parse Go source and return the root node. Invalid or unknown syntax becomes ERROR nodes."""
    # Go needs no newline after a file's last type declaration, but the grammar does.
    return _parse(hide_new_syntax(source) + b"\n")


def hide_new_syntax(source: bytes) -> bytes:
    """Hide `new(value)` (Go 1.26) and methods' type parameters (1.27). No line or column moves."""
    hidden = bytearray(source)
    for method in _BEFORE_TYPE_PARAMETERS.finditer(source):
        start, end = method.end(), _skip_brackets(source, method.end())
        hidden[start:end] = re.sub(rb"[^\n]", b" ", source[start:end])
    for word in reversed(list(_NEW.finditer(source))):  # an inner call before the outer one
        arguments = bytes(hidden[word.end() : _skip_brackets(source, word.end())])
        fitting = (
            stand_in
            for stand_in in _STAND_INS_FOR_NEW
            if not _parse(b"var _ = %b%b\n" % (stand_in, arguments)).has_error
        )
        hidden[word.start() : word.end()] = next(fitting, word[0])
    return bytes(hidden)


def _skip_brackets(source: bytes, start: int) -> int:
    """Return the offset after the bracket that closes the one at `start`; `start` if none does."""
    depth = 0
    for token in _BRACKET_OR_TEXT.finditer(source, start, start + _MAX_BRACKETED_BYTES):
        depth += (token[0] in b"[(") - (token[0] in b"])")
        if not depth:
            return token.end()
    return start


def _parse(source: bytes) -> Node:
    return _load_parser().parse(source).root_node


@cache
def _load_parser() -> Parser:
    return Parser(Language(tree_sitter_go.language()))
