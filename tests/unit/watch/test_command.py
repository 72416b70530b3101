"""The terminal of `lockdoctor watch`; tests/e2e/scenarios/test_watch.py runs the whole command."""

from __future__ import annotations

import os
import pty
import termios
from pathlib import Path

import pytest

from lockdoctor.watch.tui import ENTER, LEAVE, Terminal


def read_until(terminal: int, end: str) -> str:
    """Read what was written, which can come in parts."""
    printed = ""
    while not printed.endswith(end):
        printed += os.read(terminal, 65536).decode()
    return printed


def test_a_crash_restores_the_terminal() -> None:
    """The traceback is on the first screen, with a cursor, and the shell shows what is typed."""
    ours, its = pty.openpty()
    name = os.ttyname(its)
    before = termios.tcgetattr(its)
    with Path(name).open() as typed, Path(name).open("w") as out:
        terminal = Terminal(typed, out)
        with pytest.raises(ZeroDivisionError), terminal.taken():
            raise ZeroDivisionError

        assert termios.tcgetattr(its) == before
    assert read_until(ours, LEAVE).startswith(ENTER)
    os.close(ours)
    os.close(its)


def test_only_what_has_changed_is_written() -> None:
    """A line that stays can be marked with the mouse; keys arrive without Enter."""
    ours, its = pty.openpty()
    name = os.ttyname(its)
    with Path(name).open() as typed, Path(name).open("w") as out:
        terminal = Terminal(typed, out)
        with terminal.taken():
            terminal.show(["one", "two", "three"])
            read_until(ours, "three")
            terminal.show(["one", "2", "three"])

            assert read_until(ours, "K2") == "\x1b[2;1H\x1b[K2"
            os.write(ours, b"\x1b[A")
            assert terminal.typed() == b"\x1b[A"
    os.close(ours)
    os.close(its)
