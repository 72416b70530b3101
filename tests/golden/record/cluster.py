"""The fake cluster that commands are recorded against, with one example of each common state."""

import itertools
from collections.abc import Callable
from functools import partial

from lockdoctor.core.locks.leases import LeaseId
from tests.support.fakes.cluster import START, FakeClock, FakeCluster

AGE_S = 900.0
"""How long the cluster has been running when the first command starts."""

FIRST_LEASE = 1 << 48 | int((START - 86_400) * 1000) % (1 << 40) << 8
"""The first lease ID that etcd member 1 grants if it started a day ago. See lease_origin."""

WORK = b"/my-lock/"
HOSTILE = WORK + b"\x1b[31mred\n<b>\xff|`$(id)`\"'"
"""A lock name with characters that are special to terminals, HTML, tables and shells."""


def a_cluster(clock: FakeClock) -> FakeCluster:
    """Build the cluster. Its simulated clients keep running while commands read it."""
    cluster = FakeCluster(clock)
    cluster.new_ids = itertools.count(FIRST_LEASE)
    cluster.latency_s = 0.0  # so that no timestamp depends on event loop iterations
    _leaked_lock(cluster)
    _healthy_lock(cluster)
    _deadlock(cluster)
    _keys_without_lease(cluster)
    _keys_held_by_design(cluster)
    _keys_of_unknown_kind(cluster)
    queue_up(cluster, HOSTILE)
    cluster.at(cluster.now + AGE_S - 20, partial(_crashed_holder, cluster))
    clock.advance(AGE_S)
    return cluster


def queue_up(cluster: FakeCluster, lock: bytes, lease_id: int = 0, value: bytes = b"") -> LeaseId:
    """Queue for a Go mutex and return the lease ID. Opens a session unless one is given."""
    session = LeaseId(lease_id or cluster.session(60))
    cluster.put(b"%s/%x" % (lock, session), value, session)
    return session


def repeat(cluster: FakeCluster, every_s: float, act: Callable[[], object]) -> None:
    """Run an action now and then periodically."""
    act()
    cluster.at(cluster.now + every_s, lambda: repeat(cluster, every_s, act))


def _leaked_lock(cluster: FakeCluster) -> None:
    """Leak a lock. Two workers wait, and requests give up, some without closing their session."""
    orders = WORK + b"orders"
    queue_up(cluster, orders)
    cluster.at(cluster.now + 60, partial(queue_up, cluster, orders))
    cluster.at(cluster.now + 61, partial(queue_up, cluster, orders))

    def request() -> None:
        session = queue_up(cluster, orders, cluster.session(15))
        leaves_it_open = cluster.revision % 8 == 0
        end = partial(cluster.delete, b"%s/%x" % (orders, session))
        cluster.at(cluster.now + 3, end if leaves_it_open else partial(cluster.revoke, session))

    repeat(cluster, 20.0, request)


def _healthy_lock(cluster: FakeCluster) -> None:
    """Hand a lock over every 10 seconds, between two workers."""
    workers = [queue_up(cluster, WORK + b"invoices") for _ in range(2)]

    def hand_over() -> None:
        cluster.delete(b"%sinvoices/%x" % (WORK, workers[0]))
        queue_up(cluster, WORK + b"invoices", workers[0])
        workers.reverse()

    repeat(cluster, 10.0, hand_over)


def _deadlock(cluster: FakeCluster) -> None:
    """Make two sessions wait for each other's lock."""
    first, second = (queue_up(cluster, WORK + lock) for lock in (b"stock", b"price"))
    queue_up(cluster, WORK + b"price", first)
    queue_up(cluster, WORK + b"stock", second)


def _crashed_holder(cluster: FakeCluster) -> None:
    """Hold a lock without renewing the lease; another client waits."""
    cluster.stop_renewing(queue_up(cluster, WORK + b"mail"))
    queue_up(cluster, WORK + b"mail")


def _keys_without_lease(cluster: FakeCluster) -> None:
    """Write a lock key without a lease, a waiter behind it, and plain data."""
    cluster.put(WORK + b"backup/694d71ddacfda227")
    queue_up(cluster, WORK + b"backup")
    cluster.put(WORK + b"settings", b'{"workers": 4}')


def _keys_held_by_design(cluster: FakeCluster) -> None:
    """Run an election with two candidates, and register two services."""
    for candidate in (b"api-1", b"api-2"):
        queue_up(cluster, b"/leader/api", value=candidate)
    for address in (b"10.0.3.7:8080", b"10.0.3.8:8080"):
        session = cluster.session(10)
        cluster.put(b"/services/orders/%d" % session, address, session)


def _keys_of_unknown_kind(cluster: FakeCluster) -> None:
    """Write leased keys that may or may not be locks. One has no leading slash."""
    cluster.put(b"/app/primary", b"10.0.3.7", cluster.session(30))
    cluster.put(b"jobs/export", b"", cluster.session(30))
