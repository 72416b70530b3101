"""Decode terminal input into key presses."""

import enum
import re
from collections.abc import Iterator


class Key(enum.Enum):
    """An action that a key triggers."""

    UP = enum.auto()
    DOWN = enum.auto()
    PAGE_UP = enum.auto()
    PAGE_DOWN = enum.auto()
    FIRST = enum.auto()
    LAST = enum.auto()
    OPEN = enum.auto()
    BACK = enum.auto()
    ERASE = enum.auto()
    FILTER = enum.auto()
    HELP = enum.auto()
    PAUSE = enum.auto()
    SORT = enum.auto()
    REVOKE = enum.auto()
    QUIT = enum.auto()


_SEQUENCE = re.compile(r"\x1b[\[O][0-9;?]*[ -/]*[@-~]|\x1b|[^\x1b]")
"""Matches one escape sequence or one character. Source: ECMA-48, 5.4."""

_CONTROL_KEYS = {
    **dict.fromkeys(("\x1b[A", "\x1bOA"), Key.UP),
    **dict.fromkeys(("\x1b[B", "\x1bOB"), Key.DOWN),
    "\x1b[5~": Key.PAGE_UP,
    "\x1b[6~": Key.PAGE_DOWN,
    **dict.fromkeys(("\x1b[H", "\x1bOH", "\x1b[1~"), Key.FIRST),
    **dict.fromkeys(("\x1b[F", "\x1bOF", "\x1b[4~"), Key.LAST),
    **dict.fromkeys(("\r", "\n", "\x1b[C", "\x1bOC"), Key.OPEN),
    **dict.fromkeys(("\x1b", "\x1b[D", "\x1bOD"), Key.BACK),
    **dict.fromkeys(("\x7f", "\x08"), Key.ERASE),
}


def parse_keys(typed: bytes) -> Iterator[Key | str]:
    """Split terminal input into control keys and printable characters; drop anything else."""
    for sequence in _SEQUENCE.findall(typed.decode(errors="ignore")):
        if sequence in _CONTROL_KEYS:
            yield _CONTROL_KEYS[sequence]
        elif sequence.isprintable():
            yield sequence
