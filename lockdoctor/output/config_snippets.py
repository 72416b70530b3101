"""
TOML snippets that a report offers for lockdoctor.toml.

Each is a [[lock]] table, which matches one exact name. A [[prefix]] would also match
/jobs/orders-archive for /jobs/orders, hide the limits of an enclosing [[prefix]], and change
what a scan without arguments reads.
"""

from __future__ import annotations

import json

from lockdoctor.locks.locks import Kind, Lock


def leader_snippet(lock: Lock) -> tuple[str, ...]:
    """Return the lines that declare a lock to be a leader election."""
    return _lock_table(lock.name, "kind", Kind.ELECTION.value)


def _lock_table(name: bytes, key: str, value: str) -> tuple[str, ...]:
    return "[[lock]]", _name_line(name), f'{key} = "{value}"'


def _name_line(name: bytes) -> str:
    """Return the TOML line for a lock's name, in hex if it has unprintable characters."""
    text = name.decode("utf-8", "surrogateescape")
    if not text.isprintable():
        return f'name_hex = "{name.hex()}"'
    # A JSON string of printable characters is also valid TOML. "|" is escaped because Nagios output
    # cannot contain it.
    return "name = " + json.dumps(text, ensure_ascii=False).replace("|", r"\u007c")
