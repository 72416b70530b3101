"""The demo's workloads: a service that leaks its lock, a healthy worker and an election."""

import contextlib
from collections.abc import Callable, Iterator
from functools import partial
from typing import final

import grpc

from lockdoctor.commands.demo.clients import LockClient, Mutex

PREFIX = b"/my-lock/"
"""The scanned prefix, and also the name of the lock that leaks."""

TTL_S = 10
"""
The TTL of every session. It is short so that a scan sees two keepalives in about 8s.

The Go client's default is 60s.
"""

JOB_S = 0.05
LONG_JOB_S = 0.8
IDLE_S = 0.2
REQUEST_INTERVAL_S = 0.5
REQUEST_TIMEOUT_S = 2.5

type Starter = Callable[[LockClient, bytes], None]
"""Starts a client's work on the lock with the given name."""


@final
class LeakyService:
    """A service whose request handler never unlocks and never closes its session."""

    def __init__(self, address: str, lock: bytes) -> None:
        """Connect to etcd at `address` (host:port), without serving requests yet."""
        self._address = address
        self._lock = lock
        self._client = LockClient(address)

    def leak_lock(self) -> None:
        """Handle the first request, which acquires the lock and never releases it."""
        _leaky_handler(self._client, self._lock)

    def serve_requests(self) -> None:
        """Handle further requests. Each one waits, times out and leaks its session."""
        self._client.run(partial(_serve, self._client, self._lock, _leaky_handler))

    def pile_up(self) -> None:
        """Serve requests, and return once the first few have timed out."""
        self.serve_requests()
        self._client.pause(REQUEST_TIMEOUT_S + 4 * REQUEST_INTERVAL_S)

    def restart_fixed(self) -> None:
        """Replace the process with one whose handler unlocks and closes its session."""
        self._client.close()
        leaked, self._client = self._client.sessions, LockClient(self._address)
        for session in leaked:  # they would expire within the TTL; the demo does not wait
            with contextlib.suppress(grpc.RpcError):  # already revoked
                self._client.etcd.revoke_lease(session.lease_id)
        self._client.run(partial(_serve, self._client, self._lock, _fixed_handler))

    def close(self) -> None:
        self._client.close()


def _serve(client: LockClient, name: bytes, handler: Starter) -> None:
    """Simulate incoming requests: start `handler` at a fixed interval until the client closes."""
    while True:
        client.run(partial(handler, client, name))
        if not client.pause(REQUEST_INTERVAL_S):
            return


def _leaky_handler(client: LockClient, name: bytes) -> None:
    Mutex(client.open_session(TTL_S), name).lock(REQUEST_TIMEOUT_S)


def _fixed_handler(client: LockClient, name: bytes) -> None:
    session = client.open_session(TTL_S)
    mutex = Mutex(session, name)
    if mutex.lock(REQUEST_TIMEOUT_S):
        client.pause(JOB_S)
        mutex.unlock()
    session.close()


def start_worker(client: LockClient, name: bytes) -> None:
    """Start a healthy worker that repeatedly locks, works and unlocks, all in one session."""
    client.run(partial(_run_jobs, client, Mutex(client.open_session(TTL_S), name)))


def start_election(client: LockClient, name: bytes) -> None:
    """Start an election with a leader and one waiting candidate, each in its own session."""
    for candidate in (b"node-a", b"node-b"):
        Mutex(client.open_session(TTL_S), name, candidate).enqueue()


@contextlib.contextmanager
def run_workloads(address: str, prefix: bytes = PREFIX) -> Iterator[LeakyService]:
    """
    Start the healthy workloads and the leaky service, and yield it once it has leaked its lock.

    Args:
        address: The host:port of the etcd server.
    """
    with (
        contextlib.closing(LockClient(address)) as worker,
        contextlib.closing(LockClient(address)) as candidates,
        contextlib.closing(LeakyService(address, prefix)) as service,
    ):
        start_worker(worker, prefix + b"invoices")
        start_election(candidates, prefix + b"leader")
        service.leak_lock()
        yield service


def _run_jobs(client: LockClient, mutex: Mutex) -> None:
    while mutex.lock() and client.pause(LONG_JOB_S):
        mutex.unlock()
        client.pause(IDLE_S)
