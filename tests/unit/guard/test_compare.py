"""What a command leaves behind, on a simulated cluster whose clock takes no time."""

from __future__ import annotations

import asyncio
import uuid
from collections.abc import Callable

import pytest

from lockdoctor.errors import WrongClusterError
from lockdoctor.guard.compare import GuardRequest, find_leftovers, take_snapshot
from lockdoctor.guard.leftovers import GuardReport, LeftoverKind
from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.policy import Policy
from lockdoctor.output.progress import NullProgress
from tests.support.fakes.cluster import FakeClock, FakeCluster

LOCK, SESSION = LeftoverKind.LOCK, LeftoverKind.SESSION
TTL_S = 60


def guarded(
    command: Callable[[FakeCluster], object],
    *,
    before: Callable[[FakeCluster], object] = lambda _: None,
    is_alone: bool = False,
) -> GuardReport:
    """Return what a command leaves below /a/."""

    async def run() -> GuardReport:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        before(cluster)
        request = GuardRequest(prefixes=(b"/a/",), policy=Policy(), window_s=60, is_alone=is_alone)
        live_state = await take_snapshot(cluster, request)
        command(cluster)
        return await find_leftovers(cluster, clock, request, live_state, NullProgress())

    return asyncio.run(run())


def locked(cluster: FakeCluster, name: str = "/a/x", *, is_renewed: bool = False) -> LeaseId:
    """Take a lock as Go does, and return its lease."""
    lease = cluster.session(TTL_S) if is_renewed else cluster.grant(TTL_S)
    cluster.put(f"{name}/{lease:x}".encode(), lease_id=lease)
    return lease


def test_a_clean_command_takes_no_time() -> None:
    """It took a lock, released it, closed its session, and left data."""

    def clean(cluster: FakeCluster) -> None:
        lease = locked(cluster)
        cluster.delete(f"/a/x/{lease:x}".encode())
        cluster.revoke(lease)
        cluster.put(b"/a/data", b"1")

    report = guarded(clean)

    assert (report.leftovers, report.has_written, report.unattributed) == ((), True, 0)
    assert report.watched_s < 1


@pytest.mark.parametrize("is_renewed", [True, False])
def test_a_lock_is_left(*, is_renewed: bool) -> None:
    """A third of the TTL shows whether its client still runs."""
    report = guarded(lambda cluster: locked(cluster, is_renewed=is_renewed))

    (left,) = report.leftovers
    assert (left.kind, left.name, left.is_renewed) == (LOCK, b"/a/x", is_renewed)
    assert TTL_S / 3 <= report.watched_s < TTL_S / 3 + 5


def test_what_was_there_before_does_not_count() -> None:
    """Neither a lock that is held on, nor its session."""
    report = guarded(lambda _: None, before=lambda c: locked(c, is_renewed=True))

    assert (report.leftovers, report.has_written) == ((), False)


def test_a_lock_taken_again_counts() -> None:
    """The same key on the same lease, with another create revision."""
    leases: list[LeaseId] = []

    def again(cluster: FakeCluster) -> None:
        key = f"/a/x/{leases[0]:x}".encode()
        cluster.delete(key)
        cluster.put(key, lease_id=leases[0])

    report = guarded(again, before=lambda c: leases.append(locked(c, is_renewed=True)))

    assert [left.kind for left in report.leftovers] == [LOCK]


def test_a_session_that_had_a_key_counts() -> None:
    """The mission's own leak: the attempt gave up, and its session was not closed."""

    def give_up(cluster: FakeCluster) -> None:
        lease = locked(cluster, is_renewed=True)
        cluster.delete(f"/a/x/{lease:x}".encode())

    (left,) = guarded(give_up).leftovers

    assert (left.kind, left.is_renewed) == (SESSION, True)


@pytest.mark.parametrize("is_alone", [True, False])
def test_another_session_counts_where_no_other_client_is(*, is_alone: bool) -> None:
    """On a shared etcd it might be another client's."""
    report = guarded(lambda c: c.session(TTL_S), is_alone=is_alone)

    assert (len(report.leftovers), report.unattributed) == ((1, 0) if is_alone else (0, 1))


def test_what_closes_soon_is_not_left() -> None:
    """A service that the suite has stopped may take a moment."""

    def closing(cluster: FakeCluster) -> None:
        lease = locked(cluster, is_renewed=True)
        cluster.at(cluster.now + 3, lambda: cluster.revoke(lease))

    report = guarded(closing)

    assert report.leftovers == ()
    assert report.watched_s < TTL_S / 3


def test_another_cluster_is_no_result() -> None:
    """A suite that restarts etcd with empty data has not cleaned up."""

    def replace(cluster: FakeCluster) -> None:
        cluster.cluster_id += 1

    with pytest.raises(WrongClusterError):
        guarded(replace)


def test_a_lease_that_expires_meanwhile_was_left() -> None:
    """The longest TTL decides how long it is watched, and others are shorter."""

    def crash(cluster: FakeCluster) -> None:
        cluster.put(b"/a/x/1", lease_id=cluster.grant(5, 1))
        locked(cluster, "/a/y", is_renewed=True)

    assert [left.is_renewed for left in guarded(crash).leftovers] == [False, True]


def test_a_lease_that_a_library_never_revokes_does_not_count() -> None:
    """python-etcd3 releases a lock by deleting its key alone."""

    def release(cluster: FakeCluster) -> None:
        value = uuid.uuid1().bytes
        cluster.put(b"/a/x", value, cluster.grant(TTL_S))
        cluster.delete(b"/a/x")

    assert guarded(release, is_alone=True).leftovers == ()


def test_a_busy_shared_etcd_is_not_looked_up_again_and_again() -> None:
    """One look-up for each new session of another client, and some for the leftover."""
    clusters: list[FakeCluster] = []

    def command(cluster: FakeCluster) -> None:
        clusters.append(cluster)
        locked(cluster, is_renewed=True)
        for _ in range(1000):
            cluster.grant(600)

    assert guarded(command).unattributed == 1000
    assert clusters[0].lookups < 1100
