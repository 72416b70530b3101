"""
Runs `check` and `revoke --dry-run` repeatedly against real etcd with known clients.

Healthy clients (Go's concurrency package, python-etcd3 and service registrations) run beside
leaking ones. Every finding and planned target must belong to a leaking client, and every leak must
be reported. `make audit-real` runs this and prints a table.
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
from tests.support.lock_clients import GoClient, LockClientProcess, python_lock

import etcd3  # isort: skip

TTL_S = 3
LIMIT_S = 20
PREFIX = "/audit/"
LEAKED = PREFIX + "leaked"
CRASHED = PREFIX + "crashed"
REQUESTED = PREFIX + "requested"
SETTLES_S = LIMIT_S + 15
"""Age by which a leak must be reported: past its limit, with time for over two checks."""


@dataclass
class Outcome:
    """The findings, plans and errors on one etcd version."""

    version: str
    checks: int = 0
    findings: int = 0
    false: list[str] = field(default_factory=list)
    planned: int = 0
    wrong: list[str] = field(default_factory=list)
    reported: int = 0
    missed: list[str] = field(default_factory=list)

    @property
    def is_right(self) -> bool:
        """Return whether all findings and targets were correct and the leak was never missed."""
        return bool(self.reported) and not (self.false or self.wrong or self.missed)

    def __str__(self) -> str:
        """Format the outcome as a table row."""
        return (
            f"| {self.version} | {self.checks} | {self.findings} | {len(self.false)} |"
            f" {self.planned} | {len(self.wrong)} |"
            f" {self.reported} of {self.reported + len(self.missed)} |"
        )


TABLE_HEADER = (
    "| etcd | checks | findings | false | planned targets | wrong | leaks reported |",
    "| --- | --- | --- | --- | --- | --- | --- |",
)


class Registration:
    """A service registration with an ambiguous value, kept alive until the context exits."""

    def __init__(self, address: str, key: str, value: str) -> None:
        """Write the key and start a keepalive thread."""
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
        """Return the registration, which is already running."""
        return self

    def __exit__(self, *_: object) -> None:
        """Stop the keepalives."""
        self._ended.set()
        self._thread.join()


class World:
    """The running clients, and which of their leases are leaked."""

    def __init__(self, server: EtcdServer, go: Path, clients: contextlib.ExitStack) -> None:
        """Start all clients except the ones that `crash` starts."""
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

    def _start(self, command: str, name: str = "", **flags: object) -> LockClientProcess:
        return self._clients.enter_context(self._go.start(command, name, ttl=TTL_S, **flags))

    @contextlib.contextmanager
    def crash(self) -> Iterator[None]:
        """Start a holder, and kill it on exit while it still holds its lock."""
        with self._go.start("work", CRASHED, ttl=TTL_S, hold="60s") as holder:
            holder.wait_for("locked")
            yield
            holder.kill()

    @property
    def leaked_leases(self) -> set[str]:
        """Return the leases that will never be closed."""
        events = [*self.leak.events, *self.requests.events]
        return {event["lease"] for event in events if event.get("lease")}

    def is_true(self, finding: dict[str, Any]) -> bool:
        """Return whether a finding correctly describes a leaking or crashed client."""
        verdict, lock = finding["verdict"], finding["lock"]
        if verdict in {"leaked-lock", "suspected-leak", "blocked-queue"}:
            return lock == LEAKED
        if verdict == "lost-lock":
            return lock == CRASHED
        if verdict in {"leaked-session", "session-pile-up"}:
            return set(finding["leases"]) <= self.leaked_leases
        return False


def run_json(*args: str) -> Any:
    """Run lockdoctor in this process, and return its parsed JSON output."""
    out = io.StringIO()
    with contextlib.redirect_stdout(out), contextlib.redirect_stderr(io.StringIO()):
        run(args)
    return json.loads(out.getvalue())


def audit_if_available(line: str, minutes: float, directory: Path) -> Outcome | None:
    """Audit one etcd release line, or return None if it cannot be found or built."""
    try:
        return audit(line, minutes, directory)
    except (NotHereError, NoGoError, BuildError) as error:
        say(f"etcd {line} is left out: {error}")
        return None


def audit(line: str, minutes: float, directory: Path) -> Outcome:
    """Check one etcd release line repeatedly, and compare the output with the truth."""
    binary = LINES[line](line)
    outcome = Outcome(version_of(binary))
    with EtcdServer(directory / line, binary=binary) as server, contextlib.ExitStack() as clients:
        world = World(server, build("lockclient"), clients)
        flags = ["--endpoints", server.endpoint, "--prefix", PREFIX, "--format", "json"]
        flags += ["--history", str(directory / f"{line}.sqlite3"), "--max-hold", f"{LIMIT_S}s"]
        until = time.monotonic() + minutes * 60
        for number in itertools.count():
            if time.monotonic() >= until:
                return outcome
            crash = world.crash() if number % 7 == 3 else contextlib.nullcontext()  # now and then
            name = f"audit-{line}-{number}"
            with crash, python_lock(server.address, name, ttl=TTL_S) as python:
                python.wait_for("locked")
                _check(world, run_json("check", *flags), outcome)
            if number % 10 == 9:  # a plan takes longer than a check
                _plan(world, run_json("revoke", "--dry-run", *flags), outcome)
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
            outcome.reported += 1
        else:
            outcome.missed.append(document["check"]["summary"])


def _plan(world: World, document: Any, outcome: Outcome) -> None:
    for target in document["plan"]["targets"]:
        outcome.planned += 1
        if target["lease"] not in world.leaked_leases:
            outcome.wrong.append(json.dumps(target)[:400])


def main() -> int:
    """Audit each release line. Return 1 if anything was false, wrongly planned or missed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=10.0, help="for each etcd")
    parser.add_argument("--lines", nargs="*", default=["3.4", "3.5", "3.6"])
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        results = [
            audit_if_available(line, options.minutes, Path(directory)) for line in options.lines
        ]
    outcomes = [result for result in results if result is not None]
    say(*TABLE_HEADER, *outcomes)
    for outcome in outcomes:
        for category in ("false", "wrong", "missed"):
            for problem in getattr(outcome, category)[:10]:
                say(f"{outcome.version}, {category}: {problem}")
    return 0 if outcomes and all(outcome.is_right for outcome in outcomes) else 1


if __name__ == "__main__":
    sys.exit(main())
