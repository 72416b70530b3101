"""Suggest a fix for a line that is not valid TOML."""

from __future__ import annotations

import json
import re

MAX_FIXED_LINE_LENGTH = 500
"""No fix is suggested for a longer line: it is not a typo, and should not be echoed."""

_AT_LINE = re.compile(r"\(at line (\d+), column \d+\)")
"""Matches the line number in a tomllib error. An error at the end of the document has none."""

_HEADER = re.compile(r"(\[+)\s*([\w.-]+)\s*(\]*)")

_ENTRY = re.compile(r"([\w-]+)\s*(?:=|:(?=\s))\s*(.+)")

_QUOTES = "\"'` \u00ab\u00bb\u2018\u2019\u201a\u201c\u201d\u201e"
"""Spaces and quotes, including the curly ones that word processors and chat apps substitute."""

_BARE = re.compile(r"\d{4}-\d\d-\d\d|\d+|true|false")
"""Matches values that TOML writes without quotes: dates, integers and booleans."""

_SECRET = re.compile(r"password(?!_file)|token(?!_file)|user|secret|[@?]")
"""A line that matches may contain a secret, so its value is not echoed."""


def suggest_fix(text: str, error: str) -> tuple[int, str] | None:
    """
    Return the number of an invalid TOML line, and what its author probably meant.

    Args:
        text: The whole file.
        error: tomllib's error message.

    Returns:
        None if there is no obvious fix.
    """
    lines = text.rstrip().split("\n")
    position = _AT_LINE.search(error)
    number = min(int(position[1]), len(lines)) if position else len(lines)
    line = lines[number - 1].partition(" #")[0].strip()
    fixed = _fix_line(line.rstrip(",; ")) if len(line) <= MAX_FIXED_LINE_LENGTH else None
    return (number, fixed) if fixed not in (None, line) else None


def _fix_line(line: str) -> str | None:
    """Rewrite a table header or a key-value pair as valid TOML; None if the line is neither."""
    if header := _HEADER.fullmatch(line):
        depth = min(max(len(header[1]), len(header[3])), 2)
        return f"{depth * '['}{header[2]}{depth * ']'}"
    entry = _ENTRY.fullmatch(line)
    if entry is None:
        return None
    key, raw = entry[1], entry[2]
    if _SECRET.search(line):
        return f'{key} = "..."'
    if not raw.startswith("["):
        return f"{key} = {_fix_value(raw)}"
    items = [item for item in re.split(r"[,\s]+", raw.strip("[] ")) if item.strip(_QUOTES)]
    return f"{key} = [{', '.join(map(_fix_value, items))}]"


def _fix_value(raw: str) -> str:
    """Return a loosely written value as a TOML literal."""
    text = raw.strip(_QUOTES)
    return text.lower() if _BARE.fullmatch(text.lower()) else json.dumps(text, ensure_ascii=False)
