"""Parses Go with tree-sitter-go 0.25, after hiding the syntax that is newer than that grammar."""

import re
from functools import cache

lazy import tree_sitter_go  # an extra
lazy from tree_sitter import Language, Node, Parser

_BEFORE_TYPE_PARAMETERS = re.compile(rb"\nfunc ?\([^()]*\) ?[\w\x80-\xff]+(?=\[)")
"""Only a method starts a line. The literal `func(id string) Set[T]` looks the same."""

_TAKES_TYPE = re.compile(rb"(?<![\w.])(?:new|make)(?=\((?!\w+ \*\w))")
"""
The grammar takes only a type after these words, even if the program has its own `make`.

Leaves out `new(c *Config)`, which declares a function, and would pass for a product.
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
    for call in reversed(list(_TAKES_TYPE.finditer(source))):  # an inner one before the outer
        arguments = bytes(hidden[call.end() : _skip_brackets(source, call.end())])
        hidden[call.start() : call.end()] = _choose_stand_in(call[0], arguments)
    return bytes(hidden)


def _choose_stand_in(word: bytes, arguments: bytes) -> bytes:
    """Return text as long as a word, with which its call parses. If possible, that is the word."""
    # The rules follow a value through `&(value)`. Arguments with a comma need an ordinary name.
    for stand_in in (word, b"&".rjust(len(word)), word.swapcase()):
        if not _parse(b"var _ = %b%b\n" % (stand_in, arguments)).has_error:
            return stand_in
    return word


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
