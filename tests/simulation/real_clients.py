"""Healthy and leaking clients on a real etcd: Go's concurrency package, and registrations."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import lockdoctor.etcd.protos  # noqa: F401  # makes etcd3 load on today's protobuf
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import GoClient, LockClientProcess

import etcd3  # isort: skip

TTL_S = 3
LIMIT_S = 20
PREFIX = "/audit/"
LEAKED = PREFIX + "leaked"
CRASHED = PREFIX + "crashed"
REQUESTED = PREFIX + "requested"
SETTLES_S = LIMIT_S + 15
"""Age by which a leak must be reported: past its limit, with time for over two checks."""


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
