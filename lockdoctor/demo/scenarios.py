"""The clients of the demo: a service that leaks its lock, a healthy worker and an election."""

from __future__ import annotations

import contextlib
import math
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from types import MappingProxyType
from typing import Any, TypeAlias, final

import grpc

from lockdoctor.etcd.protos import rpc
from lockdoctor.locks.leases import LeaseId

import etcd3  # isort: skip  # loads on a current protobuf only after etcd.protos

# Clients like those of Go's concurrency package, on python-etcd3's client.


KEEP_ALIVE_LOOP_S = 0.5
"""
Period of a client's keepalive loop, as in Go.

Source: retryConnWait, the period of sendKeepAliveLoop in etcd's client/v3/lease.go.
"""

POLL_S = 0.2
"""Seconds between a waiter's checks; Go's clients watch the key before theirs."""

RPC_TIMEOUT_S = 5
MAX_AT_ONCE = 16
"""Maximum threads of one client: its keepalive loop, its workers and waiters."""


@final
class LockClient:
    """
    A process that uses locks: its connection, its sessions and its work.

    Every session is renewed once per third of its TTL, on a grid of 0.5 s, as in Go's client. The
    renewal stops when the session is closed or orphaned, or when the client ends.
    """

    def __init__(self, address: str) -> None:
        """
        Start the keepalive loop, without any session yet.

        Args:
            address: Host and port of an etcd without TLS.
        """
        host, port = address.rsplit(":", 1)
        self.etcd: Any = etcd3.client(host=host, port=int(port), timeout=RPC_TIMEOUT_S)
        self.sessions: set[Session] = set()
        self._closing = threading.Event()
        self._threads = ThreadPoolExecutor(MAX_AT_ONCE)
        self.run(self._keep_alive)

    def session(self, ttl_s: int) -> Session:
        """Open a session on its own lease."""
        lease = self.etcd.lease(ttl_s)
        session = Session(self, lease.id, ttl_s)
        self.sessions.add(session)
        return session

    def run(self, work: Callable[[], None]) -> None:
        """Run work in a thread; an error, such as a missing etcd, only ends it."""
        self._threads.submit(work)

    def pause(self, seconds: float) -> bool:
        """Wait for some seconds; return False at once when the client is closed."""
        return not self._closing.wait(seconds)

    def close(self) -> None:
        """Stop like a killed process: keepalives stop, and no lease is revoked."""
        self._closing.set()
        # The threads first: a call on a closed channel would raise.
        self._threads.shutdown(cancel_futures=True)
        self.etcd.close()

    def _keep_alive(self) -> None:
        while self.pause(KEEP_ALIVE_LOOP_S):
            now = time.monotonic()
            due = [session for session in list(self.sessions) if session.renew_at <= now]
            if due:
                with contextlib.suppress(grpc.RpcError):  # the next period retries a failed renewal
                    self._renew(due)

    def _renew(self, due: list[Session]) -> None:
        """Renew leases in one stream; etcd answers in order, with TTL 0 for an ended one."""
        requests = [rpc.LeaseKeepAliveRequest(ID=session.lease_id) for session in due]
        answers = self.etcd.leasestub.LeaseKeepAlive(iter(requests), timeout=RPC_TIMEOUT_S)
        for answer, session in zip(answers, due, strict=False):
            session.renew_at = time.monotonic() + answer.TTL / 3
            if answer.TTL == 0:
                session.orphan()


@final
class Session:
    """
    A lease that its client renews.

    Source: session.go in etcd's client/v3/concurrency.
    """

    def __init__(self, client: LockClient, lease_id: LeaseId, ttl_s: int) -> None:
        self.client = client
        self.lease_id = lease_id
        self.renew_at = time.monotonic() + ttl_s / 3

    def orphan(self) -> None:
        """Stop its renewals; etcd ends the lease when its TTL expires."""
        self.client.sessions.discard(self)

    def close(self) -> None:
        """Stop its renewals, and revoke the lease now."""
        self.orphan()
        self.client.etcd.revoke_lease(self.lease_id)


@final
class Mutex:
    """
    One session's part in a lock: the key `<name>/<lease ID in hex>`.

    The oldest key holds the lock.

    Source: mutex.go and election.go in etcd's client/v3/concurrency.
    """

    def __init__(self, session: Session, name: bytes, candidate: bytes = b"") -> None:
        """
        Set the lock's name without writing to etcd.

        Args:
            candidate: The candidate of an election; empty for a mutex.
        """
        self.key = b"%s/%x" % (name, session.lease_id)
        self._name = name
        self._candidate = candidate
        self._session = session
        self._client = session.client
        self._etcd = session.client.etcd

    def queue_up(self) -> None:
        """Write the key, unless it exists: the first write sets the place in the queue."""
        conditions = self._etcd.transactions
        self._etcd.transaction(
            compare=[conditions.create(self.key) == 0],
            success=[conditions.put(self.key, self._candidate, self._session.lease_id)],
            failure=[],
        )

    def is_held(self) -> bool:
        """Return whether this session holds the lock."""
        queue = self._etcd.get_prefix(self._name + b"/", sort_order="ascend", sort_target="create")
        return any(key.key == self.key for _, key in list(queue)[:1])

    def lock(self, timeout_s: float = math.inf) -> bool:
        """
        Write the key, and wait for the lock.

        Returns:
            False after the timeout; the key is deleted, and the session continues.
        """
        self.queue_up()
        until = time.monotonic() + timeout_s
        while not self.is_held():
            if time.monotonic() >= until or not self._client.pause(POLL_S):
                self.unlock()
                return False
        return True

    def unlock(self) -> None:
        """Delete the key; the session continues."""
        self._etcd.delete(self.key)


# The incident


PREFIX = b"/my-lock/"
"""The scanned prefix, and also the name of the lock that leaks."""

TTL_S = 10
"""Short, so that a scan sees two keepalives in about 8s. Go's default is 60s."""

JOB_S = 0.05
BREAK_S = 1.0
LONG_JOB_S = 0.8
SHORT_BREAK_S = 0.2
REQUEST_INTERVAL_S = 0.5
REQUEST_TIMEOUT_S = 2.5

Starter: TypeAlias = Callable[[LockClient, bytes], None]
"""Starts a client's work on the lock with the given name."""


@final
class Service:
    """A service whose request handler never unlocks and never closes its session."""

    def __init__(self, address: str, lock: bytes) -> None:
        """Connect to etcd at `address` (host:port), without serving requests yet."""
        self._address = address
        self._lock = lock
        self._client = LockClient(address)

    def leak_lock(self) -> None:
        """Handle the first request, which acquires the lock and keeps it."""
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
        """Stop the service."""
        self._client.close()


def _serve(client: LockClient, name: bytes, handler: Starter) -> None:
    while True:
        client.run(partial(handler, client, name))
        if not client.pause(REQUEST_INTERVAL_S):
            return


def _leaky_handler(client: LockClient, name: bytes) -> None:
    Mutex(client.session(TTL_S), name).lock(REQUEST_TIMEOUT_S)


def _fixed_handler(client: LockClient, name: bytes) -> None:
    session = client.session(TTL_S)
    mutex = Mutex(session, name)
    if mutex.lock(REQUEST_TIMEOUT_S):
        client.pause(JOB_S)
        mutex.unlock()
    session.close()


def work_in_turns(
    client: LockClient, name: bytes, job_s: float = JOB_S, break_s: float = BREAK_S
) -> None:
    """Lock, work and unlock repeatedly in one long session."""
    client.run(partial(_work, client, Mutex(client.session(TTL_S), name), job_s, break_s))


def elect(client: LockClient, name: bytes) -> None:
    """Lead, with another candidate waiting, each in its own session."""
    for candidate in (b"node-a", b"node-b"):
        Mutex(client.session(TTL_S), name, candidate).queue_up()


HEALTHY: Mapping[bytes, Starter] = MappingProxyType(
    {
        b"invoices": partial(work_in_turns, job_s=LONG_JOB_S, break_s=SHORT_BREAK_S),
        b"leader": elect,
    }
)
"""The healthy locks, by their names under the prefix."""


@contextlib.contextmanager
def running(
    address: str,
    prefix: bytes = PREFIX,
    healthy: Mapping[bytes, Starter] = HEALTHY,
    *,
    with_requests: bool = True,
) -> Iterator[Service]:
    """
    Start the healthy clients and the service, and yield once the service has leaked its lock.

    Args:
        address: Host and port of etcd.
        with_requests: Whether further requests arrive from the start.
    """
    with contextlib.ExitStack() as clients:
        for name, start in healthy.items():
            start(clients.enter_context(contextlib.closing(LockClient(address))), prefix + name)
        service = clients.enter_context(contextlib.closing(Service(address, prefix)))
        service.leak_lock()
        if with_requests:
            service.serve_requests()
        yield service


def _work(client: LockClient, mutex: Mutex, job_s: float, break_s: float) -> None:
    while mutex.lock() and client.pause(job_s):
        mutex.unlock()
        client.pause(break_s)
