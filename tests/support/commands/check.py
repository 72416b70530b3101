"""Running `lockdoctor check`, as cron does and within the test's own process."""

from __future__ import annotations

import asyncio
import subprocess
import time
from dataclasses import dataclass
from typing import Any

import grpc.aio

from tests.support.commands.scan import PROGRAM, run_here
from tests.support.etcd.writer import Writer

MAX_CHECK_S = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Checked:
    """What one check left behind."""

    status: int
    stdout: str
    stderr: str

    @property
    def line(self) -> str:
        """The status line."""
        return self.stdout.partition("\n")[0]


@dataclass(frozen=True, kw_only=True)
class Checker:
    """One line of a crontab: a prefix of a cluster, with a history."""

    endpoint: str
    prefix: bytes
    history: Any  # a file, or the address of a database

    def by_cron(self, *flags: str) -> Checked:
        """Check in a process of its own."""
        return finished(self.started(*flags))

    def started(self, *flags: str) -> subprocess.Popen[str]:
        """Start a check in a process of its own."""
        words = [*PROGRAM, *self._words(*flags)]
        return subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def here(self, *flags: str) -> Checked:
        """Check within this process, which saves the start of another."""
        return Checked(**run_here(self._words(*flags)))

    def _words(self, *flags: str) -> list[str]:
        where = ("--endpoints", self.endpoint, "--prefix-hex", self.prefix.hex())
        return ["check", *where, "--history", str(self.history), *flags]


def finished(running: subprocess.Popen[str]) -> Checked:
    """Wait for a check."""
    try:
        stdout, stderr = running.communicate(timeout=MAX_CHECK_S)
    finally:
        running.kill()
    return Checked(status=running.returncode, stdout=stdout, stderr=stderr)


def alarming(checked: Checked) -> Checked | None:
    """Give a check back where it is not OK."""
    return checked if checked.status else None


def hold_without_renewal(address: str, prefix: bytes, ttl_s: int) -> float:
    """Take a lock as a process does that then crashes; say when its lease runs out."""

    async def take() -> float:
        async with grpc.aio.insecure_channel(address) as channel:
            writer = Writer(channel)
            lease_id = await writer.grant(ttl_s)
            granted_at = time.monotonic()
            await writer.put(prefix + b"crashed/%x" % lease_id, lease_id=lease_id)
            return granted_at + ttl_s

    return asyncio.run(take())
