"""Runs a program on a terminal, where it acts otherwise than in a pipe."""

from __future__ import annotations

import fcntl
import os
import pty
import select
import shutil
import struct
import subprocess
import termios
import time
from typing import final

import pytest

POLL_S = 0.1
END = b"\0end\0"


def program(name: str) -> str:
    """Return the path of a program; without it the test is skipped, in CI it fails."""
    found = shutil.which(name)
    if found is None:
        (pytest.fail if os.environ.get("CI") else pytest.skip)(f"{name} is not in PATH")
    return found


def on_terminal(
    command: list[str],
    typed: dict[bytes, bytes] | None = None,
    *,
    environ: dict[str, str] | None = None,
    within_s: float = 60,
) -> str:
    """
    Return what a program prints on a terminal.

    Args:
        command: The program and its arguments.
        typed: What to type, by the output to wait for, in this order.
        environ: Variables, in addition to those of the tests.
        within_s: Maximum time for all of it.
    """
    ours, its = pty.openpty()
    until = time.monotonic() + within_s
    steps = list((typed or {}).items())
    printed, seen = b"", 0
    with subprocess.Popen(
        command,
        stdin=its,
        stdout=its,
        stderr=its,
        start_new_session=True,
        env=os.environ | {"TERM": "xterm"} | (environ or {}),
    ) as running:
        os.close(its)
        while select.select([ours], [], [], max(0, until - time.monotonic()))[0]:
            try:
                part = os.read(ours, 65536)
            except OSError:  # Linux reports the end like this
                break
            printed += part
            while steps and steps[0][0] in printed[seen:]:
                seen = len(printed)
                os.write(ours, steps.pop(0)[1])
        else:
            running.kill()
            pytest.fail(f"{command[0]} was still running after {within_s} s: {printed!r}")
    os.close(ours)
    return printed.decode()


@final
class InFront:
    """A program that has a terminal for itself, as one that a user starts in a shell."""

    def __init__(
        self,
        command: list[str],
        *,
        columns: int = 100,
        rows: int = 30,
        environ: dict[str, str] | None = None,
    ) -> None:
        """Start it on a terminal of that size, with these variables besides those of the tests."""
        self._ours, self._its = pty.openpty()
        self.resize(columns, rows)
        self.before = termios.tcgetattr(self._its)
        self.printed = b""
        name = os.ttyname(self._its)  # a new session gets the terminal that it opens first
        self.process = subprocess.Popen(
            ["sh", "-c", f'exec "$0" "$@" <{name} >{name} 2>&1', *command],
            start_new_session=True,
            env=os.environ | {"TERM": "xterm"} | (environ or {}),
        )

    def wait_for(self, text: str, *, within_s: float = 60) -> None:
        """Read until a text is printed, and forget what was printed up to its end."""
        until = time.monotonic() + within_s
        while text.encode() not in self.printed:
            ready = select.select([self._ours], [], [], max(0, until - time.monotonic()))[0]
            assert ready, f"no {text!r} within {within_s} s: {self.printed!r}"
            self.printed += os.read(self._ours, 65536)
        self.printed = self.printed.partition(text.encode())[2]

    def read_for(self, seconds: float) -> bytes:
        """Return what is printed for some time, and forget it."""
        until = time.monotonic() + seconds
        printed = b""
        while select.select([self._ours], [], [], max(0, until - time.monotonic()))[0]:
            printed += os.read(self._ours, 65536)
        return printed

    def read_to_end(self, *, within_s: float) -> str:
        """Return what is printed until the program ends."""
        until = time.monotonic() + within_s
        while self.process.poll() is None:
            self.printed += self.read_for(POLL_S)
            assert time.monotonic() < until, f"not ended within {within_s} s: {self.printed!r}"
        os.write(self._its, END)  # the last output can be late, but it keeps its order
        while END not in self.printed:
            self.printed += os.read(self._ours, 65536)
        return self.printed.partition(END)[0].decode()

    def type(self, typed: bytes) -> None:
        """Press keys."""
        os.write(self._ours, typed)

    def resize(self, columns: int, rows: int) -> None:
        """Change the size of the terminal, of which the kernel sends a signal."""
        fcntl.ioctl(self._ours, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))

    def ended(self, within_s: float = 20) -> int:
        """Return the exit status; the terminal must be as it was before."""
        status = self.process.wait(within_s)
        assert termios.tcgetattr(self._its) == self.before
        return status

    def close(self) -> None:
        """Close the window of the terminal."""
        for number in (self._its, self._ours):
            os.close(number)
        self._ours = self._its = -1

    def __enter__(self) -> InFront:
        """Give it over; it runs already."""
        return self

    def __exit__(self, *_: object) -> None:
        """End it hard, where that has not been done."""
        self.process.kill()
        self.process.wait()
        if self._ours >= 0:
            self.close()
