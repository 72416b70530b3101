"""Find the line that defines a key or table in a TOML document, which tomllib does not report."""

import functools
import re
import tomllib
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any

type TomlPath = Sequence[str | int]
"""Table keys and array indices, outermost first."""

_LEXEME = re.compile(
    r'''"""(?:\\.|[^\\])*?"{3,5}'''
    r"""|'''.*?'{3,5}"""
    r"""|"(?:\\.|[^"\\])*"|'[^']*'"""
    r"|#[^\n]*"
    r"|[\[\]{}=\n]",
    re.DOTALL,
)
"""Strings and comments, which may contain anything, and the punctuation outside them."""


def find_line(text: str, path: TomlPath) -> int:
    """
    Return the line, counted from 1, of the statement that defines a path in valid TOML.

    For a path inside an inline table or array, that is the line of the enclosing key.
    """
    lines = _index_lines(text)
    ancestors = (tuple(path[:length]) for length in range(len(path), 0, -1))
    return next((lines[part] for part in ancestors if part in lines), 1)


@functools.lru_cache(maxsize=1)
def _index_lines(text: str) -> dict[TomlPath, int]:
    """Map the path of every table and key to the line that first defines it."""
    lines: dict[TomlPath, int] = {}
    array_lengths: Counter[TomlPath] = Counter()
    table: tuple[str | int, ...] = ()
    for line, head in _statements(text):
        if head.startswith("["):
            table = ()
            *outer, last = _key_parts(head.strip("[]"))
            for key in outer:
                table += (key,)
                if table in array_lengths:  # a header extends the last element of an array
                    table += (array_lengths[table] - 1,)
            table += (last,)
            if head.startswith("[["):
                array_lengths[table] += 1
                table += (array_lengths[table] - 1,)
            path = table
        else:
            path = table + _key_parts(head)
        # A dotted key or header also defines its parents, unless an earlier line did.
        while path and path not in lines:
            lines[path], path = line, path[:-1]
    return lines


def _statements(text: str) -> Iterator[tuple[int, str]]:
    """Yield the line of each statement, with its table header or the key before its `=`."""
    line, start, depth, is_in_value = 1, 0, 0, False
    for match in _LEXEME.finditer(text):
        lexeme = match[0]
        line += lexeme.count("\n")
        depth += (lexeme in "[{") - (lexeme in "]}")
        if depth:
            continue
        if lexeme == "\n":
            start, is_in_value = match.end(), False
        elif lexeme in "=]" and not is_in_value:
            is_in_value = True
            yield line, text[start : match.end()].strip().removesuffix("=")


@functools.lru_cache(maxsize=256)
def _key_parts(key: str) -> tuple[str, ...]:
    """Split a key that may be dotted or quoted."""
    parts = []
    # Let tomllib handle the quoting: `a."b.c" = 0` parses to nested single-key tables.
    nested: Any = tomllib.loads(f"{key} = 0")
    while nested:
        ((part, nested),) = nested.items()
        parts.append(part)
    return tuple(parts)
