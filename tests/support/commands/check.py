"""Run `lockdoctor check` as a subprocess or in the test process."""

import asyncio
import subprocess
import time
from dataclasses import dataclass, replace
from typing import Any

import grpc.aio

from tests.support.commands.scan import PROGRAM, run_in_process
from tests.support.etcd.writer import Writer

MAX_CHECK_S = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Checked:
    """The exit status and the output of a check."""

    status: int
    stdout: str
    stderr: str

    @property
    def line(self) -> str:
        """The status line."""
        return self.stdout.partition("\n")[0]


@dataclass(frozen=True, kw_only=True)
class Checker:
    """Runs checks of one prefix with one history, like a crontab entry."""

    endpoint: str
    prefix: bytes
    history: Any  # a file, or the address of a database

    def by_cron(self, *flags: str) -> Checked:
        """Run a check in a subprocess, as cron does."""
        return finish_check(self.started(*flags))

    def started(self, *flags: str) -> subprocess.Popen[str]:
        """Start a check in a subprocess."""
        args = [*PROGRAM, *self.list_args(*flags)]
        return subprocess.Popen(args, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def here(self, *flags: str) -> Checked:
        """Run a check in this process, which avoids the startup cost."""
        return Checked(**run_in_process(self.list_args(*flags)))

    def start_history(self, *flags: str) -> None:
        """Store a run of another prefix, because a check with an empty history may be UNKNOWN."""
        assert replace(self, prefix=b"/no-locks/").here("--no-sessions", *flags).status == 0

    def list_args(self, *flags: str) -> list[str]:
        """Return the arguments of a check."""
        target_flags = ("--endpoints", self.endpoint, "--prefix-hex", self.prefix.hex())
        return ["check", *target_flags, "--history", str(self.history), *flags]


def finish_check(running: subprocess.Popen[str]) -> Checked:
    """Wait for a check subprocess, and return its result."""
    try:
        stdout, stderr = running.communicate(timeout=MAX_CHECK_S)
    finally:
        running.kill()
    return Checked(status=running.returncode, stdout=stdout, stderr=stderr)


def unless_ok(checked: Checked) -> Checked | None:
    """Return the check if its status is not OK, and otherwise None."""
    return checked if checked.status else None


def hold_without_renewal(address: str, prefix: bytes, ttl_s: int) -> float:
    """Acquire a lock and never renew it, like a crashed client. Return its monotonic expiry."""

    async def take() -> float:
        async with grpc.aio.insecure_channel(address) as channel:
            writer = Writer(channel)
            lease_id = await writer.grant(ttl_s)
            granted_at = time.monotonic()
            await writer.put(prefix + b"crashed/%x" % lease_id, lease_id=lease_id)
            return granted_at + ttl_s

    return asyncio.run(take())
