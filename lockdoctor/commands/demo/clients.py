"""Lock clients that behave like Go's concurrency package, built on python-etcd3."""

import contextlib
import math
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, final

import grpc

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.etcd.protos import rpc

import etcd3  # isort: skip  # loads on a current protobuf only after etcd.protos

KEEP_ALIVE_LOOP_S = 0.5
"""
The period of a client's keepalive loop, the same as in the Go client.

Source: retryConnWait, the period of sendKeepAliveLoop in etcd's client/v3/lease.go.
"""

WAITER_POLL_INTERVAL_S = 0.2
"""How often a waiter checks whether it holds the lock. The Go client uses a watch instead."""

RPC_TIMEOUT_S = 5

MAX_THREADS = 16
"""The size of a client's thread pool, which runs its keepalive loop, workers and waiters."""


@final
class LockClient:
    """
    Simulates a process that uses etcd locks, with one connection and any number of sessions.

    As in the Go client, each session gets a keepalive every third of its TTL, from a loop that runs
    every 0.5s. Keepalives stop when the session is closed or orphaned, or the client is closed.
    """

    def __init__(self, address: str) -> None:
        """
        Connect to etcd, and start the keepalive loop.

        Args:
            address: The host:port of an etcd server without TLS.
        """
        host, port = address.rsplit(":", 1)
        self.etcd: Any = etcd3.client(host=host, port=int(port), timeout=RPC_TIMEOUT_S)
        self.sessions: set[Session] = set()
        self._closing = threading.Event()
        self._threads = ThreadPoolExecutor(MAX_THREADS)
        self.run(self._keep_alive)

    def open_session(self, ttl_s: int) -> Session:
        """Grant a new lease, and return a session that keeps it alive."""
        lease = self.etcd.lease(ttl_s)
        session = Session(self, lease.id, ttl_s)
        self.sessions.add(session)
        return session

    def run(self, work: Callable[[], None]) -> None:
        """Run `work` in a background thread. Any exception ends it silently."""
        self._threads.submit(work)

    def pause(self, seconds: float) -> bool:
        """Sleep and return True, or return False as soon as the client is closed."""
        return not self._closing.wait(seconds)

    def close(self) -> None:
        """Stop like a killed process: keepalives stop, and no lease is revoked."""
        self._closing.set()
        # Stop the threads first, because a call on a closed channel would raise.
        self._threads.shutdown(cancel_futures=True)
        self.etcd.close()

    def _keep_alive(self) -> None:
        while self.pause(KEEP_ALIVE_LOOP_S):
            now = time.monotonic()
            due = [session for session in list(self.sessions) if session.renew_at <= now]
            if due:
                with contextlib.suppress(grpc.RpcError):  # the next iteration retries
                    self._renew(due)

    def _renew(self, due: list[Session]) -> None:
        """Send keepalives on one stream. etcd responds in order, with TTL 0 if a lease is gone."""
        requests = [rpc.LeaseKeepAliveRequest(ID=session.lease_id) for session in due]
        responses = self.etcd.leasestub.LeaseKeepAlive(iter(requests), timeout=RPC_TIMEOUT_S)
        for response, session in zip(responses, due, strict=False):
            session.renew_at = time.monotonic() + response.TTL / 3
            if response.TTL == 0:
                session.orphan()


@final
class Session:
    """
    A lease that its client keeps alive, like Go's concurrency.Session.

    Source: session.go in etcd's client/v3/concurrency.
    """

    def __init__(self, client: LockClient, lease_id: LeaseId, ttl_s: int) -> None:
        self.client = client
        self.lease_id = lease_id
        self.renew_at = time.monotonic() + ttl_s / 3

    def orphan(self) -> None:
        """Stop sending keepalives, and leave the lease to expire."""
        self.client.sessions.discard(self)

    def close(self) -> None:
        """Stop sending keepalives, and revoke the lease."""
        self.orphan()
        self.client.etcd.revoke_lease(self.lease_id)


@final
class Mutex:
    """
    A lock or an election, like Go's concurrency.Mutex and concurrency.Election.

    Each session writes the key `<name>/<lease ID in hex>`, and the oldest key holds the lock.

    Source: mutex.go and election.go in etcd's client/v3/concurrency.
    """

    def __init__(self, session: Session, name: bytes, candidate: bytes = b"") -> None:
        """
        Prepare the session's key for the lock `name`, without writing to etcd.

        Args:
            candidate: The value to campaign with in an election; empty for a mutex.
        """
        self.key = b"%s/%x" % (name, session.lease_id)
        self._name = name
        self._candidate = candidate
        self._session = session
        self._client = session.client
        self._etcd = session.client.etcd

    def enqueue(self) -> None:
        """Join the queue by creating the key. If the key already exists, it keeps its place."""
        conditions = self._etcd.transactions
        self._etcd.transaction(
            compare=[conditions.create(self.key) == 0],
            success=[conditions.put(self.key, self._candidate, self._session.lease_id)],
            failure=[],
        )

    def is_held(self) -> bool:
        queue = self._etcd.get_prefix(self._name + b"/", sort_order="ascend", sort_target="create")
        return any(key.key == self.key for _, key in list(queue)[:1])

    def lock(self, timeout_s: float = math.inf) -> bool:
        """
        Join the queue, and wait until the lock is acquired.

        Returns:
            False if the timeout expired or the client was closed. The key is then deleted, but the
                session stays open.
        """
        self.enqueue()
        give_up_at = time.monotonic() + timeout_s
        while not self.is_held():
            if time.monotonic() >= give_up_at or not self._client.pause(WAITER_POLL_INTERVAL_S):
                self.unlock()
                return False
        return True

    def unlock(self) -> None:
        """Delete the key. The session stays open."""
        self._etcd.delete(self.key)
