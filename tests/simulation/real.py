"""
Clients of known truth on real etcds, while lockdoctor checks and plans again and again.

Go's concurrency package, python-etcd3 and a service that registers itself work beside clients that
leak. Each finding must be about one that leaks, each planned target, too, and each leak must be
told. `make audit-real` runs it; a plain table is what comes of it.
"""

from __future__ import annotations

import argparse
import contextlib
import io
import itertools
import json
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import lockdoctor.etcd.protos  # noqa: F401  # makes etcd3 load on today's protobuf
from lockdoctor.cli.main import main as run
from tests.integration.etcd_matrix import LINES, NotHereError, say, version_of
from tests.support.etcd.servers import EtcdServer
from tests.support.go_programs import BuildError, NoGoError, build
from tests.support.lock_clients import GoClient, Locker, python_lock

import etcd3  # isort: skip

TTL_S = 3
LIMIT_S = 20
PREFIX = "/audit/"
LEAKED = PREFIX + "leaked"
CRASHED = PREFIX + "crashed"
REQUESTED = PREFIX + "requested"
SETTLES_S = LIMIT_S + 15
"""A leak of this age is to be told: its limit has passed, and more than two checks have run."""


@dataclass
class Outcome:
    """What was said and planned on one etcd, and what of it was wrong."""

    version: str
    checks: int = 0
    findings: int = 0
    false: list[str] = field(default_factory=list)
    planned: int = 0
    wrong: list[str] = field(default_factory=list)
    told: int = 0
    missed: list[str] = field(default_factory=list)

    @property
    def is_right(self) -> bool:
        """Return whether all that was said and planned is true, and each leak was told."""
        return bool(self.told) and not (self.false or self.wrong or self.missed)

    def __str__(self) -> str:
        """Write a row of the table."""
        return (
            f"| {self.version} | {self.checks} | {self.findings} | {len(self.false)} |"
            f" {self.planned} | {len(self.wrong)} | {self.told} of {self.told + len(self.missed)} |"
        )


HEAD = (
    "| etcd | checks | findings | false | planned targets | wrong | leaks reported |",
    "| --- | --- | --- | --- | --- | --- | --- |",
)


class Registration:
    """A service's own entry, of a value that does not say what it is, renewed until the end."""

    def __init__(self, address: str, key: str, value: str) -> None:
        """Register, and renew from a thread."""
        host, port = address.split(":")
        self._client: Any = etcd3.client(host=host, port=int(port), timeout=10)
        self._lease: Any = self._client.lease(TTL_S)
        self._client.put(key, value, lease=self._lease)
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._renew, daemon=True)
        self._thread.start()

    def _renew(self) -> None:
        while not self._ended.wait(TTL_S / 3):
            self._lease.refresh()

    def __enter__(self) -> Registration:  # noqa: PYI034  # typing_extensions is no dependency
        """It is there already."""
        return self

    def __exit__(self, *_: object) -> None:
        """Stop renewing."""
        self._ended.set()
        self._thread.join()


class World:
    """The clients, and what each of their leases is."""

    def __init__(self, server: EtcdServer, go: Path, clients: contextlib.ExitStack) -> None:
        """Start all but those that crash now and then."""
        self.server = server
        self._go = GoClient(go, server.address)
        self._clients = clients
        job = PREFIX + "job"
        for worker in range(5):
            self._start("work", f"{job}-{worker}", hold="6s", pause="6s")
        self._start("work", job, hold="1s", pause="500ms", session_per_lock=True, n=3)
        self._start("pool", n=3)
        self._start("elect", PREFIX + "leader", n=2)
        for number, value in enumerate(("", "7f0c1e58-3d0c-4b0e-8d5e-1f6c1c0a9b77", "10.0.0.7:80")):
            entry = Registration(server.address, f"{PREFIX}workers/w{number}", value)
            clients.enter_context(entry)
        self.leak = self._start("leak", LEAKED)
        self.leaked_at = time.monotonic()
        self.leak.wait_for("locked")
        self._start("wait", LEAKED)
        self.requests = self._start("requests", REQUESTED, rate=1, timeout="500ms", hold="100ms")

    def _start(self, command: str, name: str = "", **flags: object) -> Locker:
        return self._clients.enter_context(self._go.start(command, name, ttl=TTL_S, **flags))

    @contextlib.contextmanager
    def crash(self) -> Iterator[None]:
        """Let a holder take a lock, and kill it while it holds."""
        with self._go.start("work", CRASHED, ttl=TTL_S, hold="60s") as holder:
            holder.wait_for("locked")
            yield
            holder.kill()

    @property
    def leaked_leases(self) -> set[str]:
        """Return the leases that nobody will close."""
        events = [*self.leak.events, *self.requests.events]
        return {event["lease"] for event in events if event.get("lease")}

    def is_true(self, finding: dict[str, Any]) -> bool:
        """Return whether a finding is about a client that leaks, or crashed, and fits it."""
        verdict, lock = finding["verdict"], finding["lock"]
        if verdict in {"leaked-lock", "suspected-leak", "blocked-queue"}:
            return lock == LEAKED
        if verdict == "lost-lock":
            return lock == CRASHED
        if verdict in {"leaked-session", "session-pile-up"}:
            return set(finding["leases"]) <= self.leaked_leases
        return False


def printed(*words: str) -> Any:
    """Run lockdoctor in this process, and return its document."""
    out = io.StringIO()
    with contextlib.redirect_stdout(out), contextlib.redirect_stderr(io.StringIO()):
        run(words)
    return json.loads(out.getvalue())


def watched_if_here(line: str, minutes: float, folder: Path) -> Outcome | None:
    """Watch one etcd; None where it cannot be found or built."""
    try:
        return watched(line, minutes, folder)
    except (NotHereError, NoGoError, BuildError) as error:
        say(f"etcd {line} is left out: {error}")
        return None


def watched(line: str, minutes: float, folder: Path) -> Outcome:
    """Check one etcd again and again, and hold what is said against the truth."""
    binary = LINES[line](line)
    outcome = Outcome(version_of(binary))
    with EtcdServer(folder / line, binary=binary) as server, contextlib.ExitStack() as clients:
        world = World(server, build("lockclient"), clients)
        where = ["--endpoints", server.endpoint, "--prefix", PREFIX, "--format", "json"]
        where += ["--history", str(folder / f"{line}.sqlite3"), "--max-hold", f"{LIMIT_S}s"]
        until = time.monotonic() + minutes * 60
        for number in itertools.count():
            if time.monotonic() >= until:
                return outcome
            crash = world.crash() if number % 7 == 3 else contextlib.nullcontext()  # now and then
            name = f"audit-{line}-{number}"
            with crash, python_lock(server.address, name, ttl=TTL_S) as python:
                python.wait_for("locked")
                _check(world, printed("check", *where), outcome)
            if number % 10 == 9:  # a plan takes longer than a check
                _plan(world, printed("revoke", "--dry-run", *where), outcome)
            time.sleep(1.0)
    return outcome


def _check(world: World, document: Any, outcome: Outcome) -> None:
    outcome.checks += 1
    verdicts = set()
    for finding in document["findings"]:
        outcome.findings += 1
        verdicts.add(finding["verdict"])
        if not world.is_true(finding):
            outcome.false.append(json.dumps(finding)[:400])
    if time.monotonic() - world.leaked_at > SETTLES_S:
        if "leaked-lock" in verdicts:
            outcome.told += 1
        else:
            outcome.missed.append(document["check"]["summary"])


def _plan(world: World, document: Any, outcome: Outcome) -> None:
    for target in document["plan"]["targets"]:
        outcome.planned += 1
        if target["lease"] not in world.leaked_leases:
            outcome.wrong.append(json.dumps(target)[:400])


def main() -> int:
    """Audit each line; 1 where anything was false, wrong or missed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=10.0, help="for each etcd")
    parser.add_argument("--lines", nargs="*", default=["3.4", "3.5", "3.6"])
    given = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        found = [watched_if_here(line, given.minutes, Path(folder)) for line in given.lines]
    outcomes = [each for each in found if each is not None]
    say(*HEAD, *outcomes)
    for outcome in outcomes:
        for what in ("false", "wrong", "missed"):
            for each in getattr(outcome, what)[:10]:
                say(f"{outcome.version}, {what}: {each}")
    return 0 if outcomes and all(outcome.is_right for outcome in outcomes) else 1


if __name__ == "__main__":
    sys.exit(main())
