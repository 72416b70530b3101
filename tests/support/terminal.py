"""Runs programs on a pseudo-terminal, where they behave differently than in a pipe."""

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
    """Return a program's path. If it is missing, skip the test, or fail it in CI."""
    executable = shutil.which(name)
    if executable is None:
        (pytest.fail if os.environ.get("CI") else pytest.skip)(f"{name} is not in PATH")
    return executable


def on_terminal(
    command: list[str],
    typed: dict[bytes, bytes] | None = None,
    *,
    environ: dict[str, str] | None = None,
    within_s: float = 60,
) -> str:
    """
    Run a program on a terminal, and return its output.

    Args:
        command: The program and its arguments.
        typed: Maps each prompt to wait for to the input to type, in order.
        environ: Additional environment variables.
        within_s: Timeout for the whole run.
    """
    master_fd, slave_fd = pty.openpty()
    deadline = time.monotonic() + within_s
    steps = list((typed or {}).items())
    printed, seen = b"", 0
    with subprocess.Popen(
        command,
        stdin=slave_fd,
        stdout=slave_fd,
        stderr=slave_fd,
        start_new_session=True,
        env=os.environ | {"TERM": "xterm"} | (environ or {}),
    ) as process:
        os.close(slave_fd)
        while select.select([master_fd], [], [], max(0, deadline - time.monotonic()))[0]:
            try:
                chunk = os.read(master_fd, 65536)
            except OSError:  # Linux reports the end like this
                break
            printed += chunk
            while steps and steps[0][0] in printed[seen:]:
                seen = len(printed)
                os.write(master_fd, steps.pop(0)[1])
        else:
            process.kill()
            pytest.fail(f"{command[0]} was still running after {within_s} s: {printed!r}")
    os.close(master_fd)
    return printed.decode()


@final
class ForegroundProcess:
    """A foreground process with its own terminal, as if started from a shell."""

    def __init__(
        self,
        command: list[str],
        *,
        columns: int = 100,
        rows: int = 30,
        environ: dict[str, str] | None = None,
    ) -> None:
        """Start the command on a terminal of this size, with additional environment variables."""
        self._master_fd, self._slave_fd = pty.openpty()
        self.resize(columns, rows)
        self.before = termios.tcgetattr(self._slave_fd)
        self.printed = b""
        name = os.ttyname(self._slave_fd)  # a new session gets the terminal that it opens first
        self.process = subprocess.Popen(
            ["sh", "-c", f'exec "$0" "$@" <{name} >{name} 2>&1', *command],
            start_new_session=True,
            env=os.environ | {"TERM": "xterm"} | (environ or {}),
        )

    def wait_for(self, text: str, *, within_s: float = 60) -> None:
        """Read until `text` appears, and discard the output up to its end."""
        until = time.monotonic() + within_s
        while text.encode() not in self.printed:
            ready = select.select([self._master_fd], [], [], max(0, until - time.monotonic()))[0]
            assert ready, f"no {text!r} within {within_s} s: {self.printed!r}"
            self.printed += os.read(self._master_fd, 65536)
        self.printed = self.printed.partition(text.encode())[2]

    def read_for(self, seconds: float) -> bytes:
        """Read for a fixed time, and return the output without buffering it."""
        until = time.monotonic() + seconds
        printed = b""
        while select.select([self._master_fd], [], [], max(0, until - time.monotonic()))[0]:
            printed += os.read(self._master_fd, 65536)
        return printed

    def read_to_end(self, *, within_s: float) -> str:
        """Return the output up to the program's exit."""
        until = time.monotonic() + within_s
        while self.process.poll() is None:
            self.printed += self.read_for(POLL_S)
            assert time.monotonic() < until, f"not ended within {within_s} s: {self.printed!r}"
        os.write(self._slave_fd, END)  # the last output can be late, but it keeps its order
        while END not in self.printed:
            self.printed += os.read(self._master_fd, 65536)
        return self.printed.partition(END)[0].decode()

    def type(self, typed: bytes) -> None:
        """Press keys."""
        os.write(self._master_fd, typed)

    def resize(self, columns: int, rows: int) -> None:
        """Resize the terminal, which makes the kernel send SIGWINCH."""
        fcntl.ioctl(self._master_fd, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))

    def ended(self, within_s: float = 20) -> int:
        """Wait for the exit status, and assert that the terminal settings were restored."""
        status = self.process.wait(within_s)
        assert termios.tcgetattr(self._slave_fd) == self.before
        return status

    def close(self) -> None:
        """Close the terminal, like closing its window."""
        for fd in (self._slave_fd, self._master_fd):
            os.close(fd)
        self._master_fd = self._slave_fd = -1

    def __enter__(self) -> ForegroundProcess:
        """Return the process, which is already running."""
        return self

    def __exit__(self, *_: object) -> None:
        """Kill the process if it is still running, and close the terminal."""
        self.process.kill()
        self.process.wait()
        if self._master_fd >= 0:
            self.close()
