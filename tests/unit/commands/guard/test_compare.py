"""How `guard` finds the leftovers of a command, using a fake cluster and clock."""

from __future__ import annotations

import asyncio
import uuid
from collections.abc import Callable

import pytest

from lockdoctor.commands.guard.baseline import apply_baseline, parse_baseline
from lockdoctor.commands.guard.compare import GuardRequest, find_leftovers, take_snapshot
from lockdoctor.commands.guard.leftovers import GuardReport, LeftoverKind
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.policy import Policy
from lockdoctor.errors import WrongClusterError
from tests.support.fakes.cluster import FakeClock, FakeCluster

LOCK, SESSION = LeftoverKind.LOCK, LeftoverKind.SESSION
TTL_S = 60


def run_guard(
    command: Callable[[FakeCluster], object],
    *,
    before: Callable[[FakeCluster], object] = lambda _: None,
    is_alone: bool = False,
) -> GuardReport:
    """Run a command under `guard` for the prefix /a/ and return the report."""

    async def run() -> GuardReport:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        before(cluster)
        request = GuardRequest(
            prefixes=(b"/a/",), policy=Policy(), window_s=60, is_exclusive=is_alone
        )
        snapshot = await take_snapshot(cluster, request)
        command(cluster)
        return await find_leftovers(cluster, clock, request, snapshot, None)

    return asyncio.run(run())


def acquire(cluster: FakeCluster, name: str = "/a/x", *, is_renewed: bool = False) -> LeaseId:
    """Acquire a lock as the Go client does and return its lease."""
    lease = cluster.session(TTL_S) if is_renewed else cluster.grant(TTL_S)
    cluster.put(f"{name}/{lease:x}".encode(), lease_id=lease)
    return lease


def test_clean_command_has_no_leftovers_and_no_wait() -> None:

    def clean(cluster: FakeCluster) -> None:
        lease = acquire(cluster)
        cluster.delete(f"/a/x/{lease:x}".encode())
        cluster.revoke(lease)
        cluster.put(b"/a/data", b"1")

    report = run_guard(clean)

    assert (report.leftovers, report.has_written, report.unattributed_count) == ((), True, 0)
    assert report.watched_s < 1


@pytest.mark.parametrize("is_renewed", [True, False])
def test_unreleased_lock_is_leftover_with_renewal_state(*, is_renewed: bool) -> None:
    """Sampling for a third of the TTL shows whether the lease is kept alive."""
    report = run_guard(lambda cluster: acquire(cluster, is_renewed=is_renewed))

    (leftover,) = report.leftovers
    assert (leftover.kind, leftover.name, leftover.is_renewed) == (LOCK, b"/a/x", is_renewed)
    assert TTL_S / 3 <= report.watched_s < TTL_S / 3 + 5


def test_preexisting_lock_and_session_are_ignored() -> None:
    report = run_guard(lambda _: None, before=lambda c: acquire(c, is_renewed=True))

    assert (report.leftovers, report.has_written) == ((), False)


def test_reacquired_lock_is_leftover() -> None:
    """The key and lease are unchanged, but the create revision is new."""
    leases: list[LeaseId] = []

    def again(cluster: FakeCluster) -> None:
        key = f"/a/x/{leases[0]:x}".encode()
        cluster.delete(key)
        cluster.put(key, lease_id=leases[0])

    report = run_guard(again, before=lambda c: leases.append(acquire(c, is_renewed=True)))

    assert [leftover.kind for leftover in report.leftovers] == [LOCK]


def test_unclosed_session_that_had_key_is_leftover() -> None:
    """This is the typical leak: a waiter gives up and never closes its session."""

    def give_up(cluster: FakeCluster) -> None:
        lease = acquire(cluster, is_renewed=True)
        cluster.delete(f"/a/x/{lease:x}".encode())

    (leftover,) = run_guard(give_up).leftovers

    assert (leftover.kind, leftover.is_renewed) == (SESSION, True)


@pytest.mark.parametrize("is_alone", [True, False])
def test_keyless_session_is_leftover_only_when_alone(*, is_alone: bool) -> None:
    """On a shared etcd it could belong to another client."""
    report = run_guard(lambda c: c.session(TTL_S), is_alone=is_alone)

    assert (len(report.leftovers), report.unattributed_count) == ((1, 0) if is_alone else (0, 1))


def test_lease_revoked_shortly_after_exit_is_not_leftover() -> None:
    """A service that the test suite stopped may take a moment to shut down."""

    def closing(cluster: FakeCluster) -> None:
        lease = acquire(cluster, is_renewed=True)
        cluster.at(cluster.now + 3, lambda: cluster.revoke(lease))

    report = run_guard(closing)

    assert report.leftovers == ()
    assert report.watched_s < TTL_S / 3


def test_changed_cluster_id_raises() -> None:
    """Restarting etcd with empty data must not count as cleaning up."""

    def replace(cluster: FakeCluster) -> None:
        cluster.cluster_id += 1

    with pytest.raises(WrongClusterError):
        run_guard(replace)


def test_lock_that_expires_during_sampling_is_still_leftover() -> None:
    """The longest TTL sets the sampling time, so shorter leases can expire meanwhile."""

    def crash(cluster: FakeCluster) -> None:
        cluster.put(b"/a/x/1", lease_id=cluster.grant(5, 1))
        acquire(cluster, "/a/y", is_renewed=True)

    assert [leftover.is_renewed for leftover in run_guard(crash).leftovers] == [False, True]


def test_unrevoked_python_etcd3_lease_is_ignored() -> None:
    """The python-etcd3 library releases a lock by deleting its key and never revokes the lease."""

    def release(cluster: FakeCluster) -> None:
        value = uuid.uuid1().bytes
        cluster.put(b"/a/x", value, cluster.grant(TTL_S))
        cluster.delete(b"/a/x")

    assert run_guard(release, is_alone=True).leftovers == ()


def test_unrelated_leases_are_looked_up_about_once() -> None:
    clusters: list[FakeCluster] = []

    def command(cluster: FakeCluster) -> None:
        clusters.append(cluster)
        acquire(cluster, is_renewed=True)
        for _ in range(1000):
            cluster.grant(600)

    assert run_guard(command).unattributed_count == 1000
    assert clusters[0].lookups < 1100


def leave_keys(*keys: bytes) -> Callable[[FakeCluster], object]:
    return lambda cluster: [cluster.put(key, b"w1", lease_id=cluster.grant(TTL_S)) for key in keys]


@pytest.mark.parametrize("key", [b"/a/lock/job", b"/a/leader_lock"])
@pytest.mark.parametrize("line", ["1 key {}", "1 lock {}", "1 key /a/*", "1 lock /a/*"])
def test_baseline_accepts_a_key_with_a_locks_name_as_either_kind(key: bytes, line: str) -> None:
    """Releases differ in which names they take for a lock's."""
    leftovers = run_guard(leave_keys(key)).leftovers

    assert len(leftovers) == 1
    assert apply_baseline(leftovers, parse_baseline(line.format(key.decode()))) == ([], ())


def test_baseline_keeps_mutexes_and_registrations_apart() -> None:
    mutex = run_guard(lambda cluster: acquire(cluster, "/a/lock")).leftovers
    registration = run_guard(leave_keys(b"/a/web-1")).leftovers

    assert len(apply_baseline(mutex, parse_baseline("1 key /a/*"))[0]) == 1
    assert len(apply_baseline(registration, parse_baseline("1 lock /a/*"))[0]) == 1


def test_key_with_a_locks_name_leaves_a_mutex_its_baseline_entry() -> None:
    report = run_guard(lambda cluster: (leave_keys(b"/a/lock/job")(cluster), acquire(cluster)))

    assert apply_baseline(report.leftovers, parse_baseline("1 lock /a/*\n1 key /a/*")) == ([], ())
    assert len(apply_baseline(report.leftovers, parse_baseline("1 lock /a/*"))[0]) == 1
