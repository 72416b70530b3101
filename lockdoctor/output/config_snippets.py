"""
TOML snippets that a report offers for lockdoctor.toml.

Each is a [[lock]] table, which matches one exact name. A [[prefix]] would also match
/jobs/orders-archive for /jobs/orders, hide the limits of an enclosing [[prefix]], and change
what a scan without arguments reads.
"""

from __future__ import annotations

import json

from lockdoctor.locks.durations import format_duration
from lockdoctor.locks.locks import Kind, Lock

MAX_HOLD_PLACEHOLDER = "<longest job>"
"""Not a valid duration, on purpose: a guessed limit would turn a long job into a confirmed leak."""


def leader_snippet(lock: Lock) -> tuple[str, ...]:
    """Return the lines that declare a lock to be a leader election."""
    return _lock_table(lock.name, "kind", Kind.ELECTION.value)


def max_hold_snippet(lock: Lock, max_hold_s: float | None = None) -> tuple[str, ...]:
    """Return the lines that set a lock's max_hold, or a placeholder for the user to fill in."""
    value = MAX_HOLD_PLACEHOLDER if max_hold_s is None else format_duration(max_hold_s)
    return _lock_table(lock.name, "max_hold", value)


def never_suspect_snippet(lock: Lock) -> tuple[str, ...]:
    """Return the lines that stop `check` and `serve` from warning about a lock without waiters."""
    return _lock_table(lock.name, "suspect_after", "off")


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
