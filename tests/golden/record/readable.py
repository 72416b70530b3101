"""Format JSON, HTML and SQLite files so that their diffs are readable."""

import json
import re
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

WIDTH = 100
"""JSON values that fit in this many columns stay on one line."""
MAX_TEXT = 500
"""Longer JSON strings are manual pages, and are cut to their first line."""


def readable(text: str) -> str:
    """Pretty-print JSON, put each HTML element on its own line, and leave other text as is."""
    if text.lower().startswith("<!doctype html>"):
        without_style = re.sub(r"(?s)(<(style|script)>).*?(</\2>)", r"\1\3", text)
        return re.sub(r"(?<='sha256-)[^']+", "...", without_style).replace("><", ">\n<")
    try:
        return _json(json.loads(text))
    except ValueError:
        return text


def content(file: Path) -> str:
    """Return the text of a file, or every row of a SQLite database."""
    if file.suffix != ".sqlite3":
        return readable(file.read_text(encoding="utf-8"))
    with closing(sqlite3.connect(file)) as database:
        names = database.execute("SELECT name FROM sqlite_master WHERE type = 'table' ORDER BY 1")
        return "\n".join(line for (name,) in names.fetchall() for line in _rows(database, name))


def _json(value: Any, indent: str = "") -> str:
    if isinstance(value, str) and len(value) > MAX_TEXT:
        value = f"{value.splitlines()[0]} ..."
    line = json.dumps(value, ensure_ascii=False)
    if not value or not isinstance(value, (dict, list)) or len(indent + line) <= WIDTH:
        return line
    deeper = f"{indent} "
    if isinstance(value, list):
        items = [_json(element, deeper) for element in value]
        begin, end = "[]"
    else:
        items = [f"{json.dumps(name)}: {_json(element, deeper)}" for name, element in value.items()]
        begin, end = "{}"
    inside = ",\n".join(f"{deeper}{item}" for item in items)
    return f"{begin}\n{inside}\n{indent}{end}"


def _rows(database: sqlite3.Connection, table: str) -> list[str]:
    rows = database.execute(f"SELECT * FROM {table}")  # noqa: S608  # a name of its own
    columns = [column[0] for column in rows.description]
    return [
        f"{table}: " + " ".join(f"{n}={v!r}" for n, v in zip(columns, row, strict=True))
        for row in rows
    ]
