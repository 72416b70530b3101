"""Run the guarded command, and forward signals to it."""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from types import FrameType
from typing import final

from lockdoctor.errors import ConfigError
from lockdoctor.runtime.signals import DeferredSignals, record_signal

SIGNAL_EXIT_BASE = 128
"""A command killed by signal N gets this value plus N as its exit status, as in a shell."""


def require_command(command: Sequence[str]) -> None:
    """
    Verify that the command exists, before anything is started.

    Raises:
        ConfigError: No command was given, or it is not in PATH.
    """
    if not command:
        raise ConfigError("No command given. Add it after two dashes, like `-- go test ./...`")
    if shutil.which(command[0]) is None:
        hint = " For a shell command, use: -- sh -c 'LINE'" if " " in command[0] else ""
        if command[0].endswith("/"):
            hint = f" For a key prefix, use --prefix {command[0]}"
        raise ConfigError(f"Cannot run {command[0]!r}: not found in PATH.{hint}")


def run_command(
    command: Sequence[str],
    environ: Mapping[str, str],
    meanwhile: Callable[[Callable[[], bool]], None],
    *,
    keeps_stdout: bool,
) -> tuple[int, bool]:
    """
    Run the command, and return its exit status and whether lockdoctor was interrupted.

    The command runs in its own session, so that a signal reaches it and its children exactly once:
    forwarded from here, and not also from the terminal.

    Args:
        meanwhile: Called once the command has started, with a function that returns whether it has
            exited. It must leave the signal handlers alone.
        keeps_stdout: Whether it inherits stdout. Otherwise its output goes to stderr.

    Raises:
        ConfigError: The command could not be started.
    """
    sys.stdout.flush()
    with _SignalForwarder() as forwarder:
        try:
            process = subprocess.Popen(
                command,
                env=environ,
                stdout=None if keeps_stdout else sys.stderr.fileno(),
                start_new_session=True,
            )
        except OSError as error:
            raise ConfigError(f"Cannot run {command[0]!r}: {error.strerror}.") from error
        forwarder.attach(process.pid)
        try:
            meanwhile(lambda: process.poll() is not None)
        finally:
            status = _wait(process)
    if status < 0:  # killed by a signal
        status = SIGNAL_EXIT_BASE - status
    return status, forwarder.received


def _wait(process: subprocess.Popen[bytes]) -> int:
    """Wait for a process to exit, without ever blocking signal handlers for long."""
    # Python runs handlers in the main thread, between bytecodes. A signal that arrives just before
    # waitpid(), or at one of gRPC's threads, does not interrupt that call, and would be handled
    # only after the command has exited. With a timeout, Popen polls every 50ms instead.
    while True:
        with contextlib.suppress(subprocess.TimeoutExpired):
            return process.wait(timeout=1)


@final
class _SignalForwarder(DeferredSignals):
    """Forwards lockdoctor's signals to the command's process group."""

    def __init__(self) -> None:
        super().__init__(signal.SIGTSTP)
        self._group: int | None = None
        self._pending: list[int] = []

    def attach(self, group: int) -> None:
        """Start forwarding to a process group, beginning with any signals that came earlier."""
        self._group = group
        for signal_number in self._pending:
            self._send(signal_number)

    def handle_signal(self, signal_number: int, _frame: FrameType | None) -> None:
        """Forward a signal, or queue it until the command has started."""
        if signal_number == signal.SIGTSTP:
            self._send(signal.SIGSTOP)
            os.kill(os.getpid(), signal.SIGSTOP)  # blocks until the shell resumes us
            self._send(signal.SIGCONT)
            return
        if self.received:
            signal_number = signal.SIGKILL  # the command survived the first signal
        else:
            record_signal(signal.Signals(signal_number))
        self.received = True
        if self._group is None:
            self._pending.append(signal_number)
        else:
            self._send(signal_number)

    def _send(self, signal_number: int) -> None:
        if self._group is not None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self._group, signal_number)
