"""How `guard` finds the leftovers of a command, using a fake cluster and clock."""

import asyncio
import uuid
from collections.abc import AsyncIterator, Callable
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from lockdoctor.commands.guard.baseline import apply_baseline, parse_baseline
from lockdoctor.commands.guard.compare import (
    MAX_REPLAY_STALL_S,
    GuardRequest,
    Writes,
    find_leftovers,
    take_snapshot,
)
from lockdoctor.commands.guard.leftovers import GuardReport, LeftoverKind, ReplayGap
from lockdoctor.core.inference.watch_events import WatchEvent, WatchProgress
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.policy import Policy
from lockdoctor.errors import AccessDeniedError, ClusterUnreachableError, WrongClusterError
from lockdoctor.etcd.watch import MIN_REPLAY_RATE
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
            prefixes=(b"/a/",),
            policy=Policy(),
            window_s=60,
            etcd_directory=Path() if is_alone else None,
        )
        snapshot = await take_snapshot(cluster, request)
        command(cluster)
        return await find_leftovers(cluster, clock, request, snapshot, Writes(), None)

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


def leak_session(cluster: FakeCluster) -> None:
    """Write data, then unlock without closing the session."""
    cluster.put(b"/a/data")
    cluster.delete(f"/a/x/{acquire(cluster, is_renewed=True):x}".encode())


def leak_session_with_slow_replay(*delays_s: float) -> Callable[[FakeCluster], None]:
    """Return a command that leaks a session, whose first events each take this long to arrive."""

    def command(cluster: FakeCluster) -> None:
        watch = cluster.watch

        async def watch_slowly(prefix: bytes, revision: int) -> AsyncIterator[WatchEvent]:
            delays = iter(delays_s)
            async for event in watch(prefix, revision):
                await cluster.clock.sleep(next(delays, 0))
                yield replace(event, seen_at=cluster.clock.now())

        leak_session(cluster)
        cluster.watch = watch_slowly  # type: ignore[assignment,method-assign]

    return command


def test_slow_replay_that_keeps_advancing_finds_the_session() -> None:
    report = run_guard(leak_session_with_slow_replay(*[MAX_REPLAY_STALL_S - 1] * 3))

    assert [leftover.kind for leftover in report.leftovers] == [SESSION]
    assert (report.replay_gap, report.may_have_missed_sessions) == (None, False)


@pytest.mark.parametrize(("arrived", "has_written"), [((), None), ((0,), True)])
def test_stalled_replay_leaves_the_writes_unknown(
    arrived: tuple[float, ...], *, has_written: bool | None
) -> None:
    report = run_guard(leak_session_with_slow_replay(*arrived, MAX_REPLAY_STALL_S + 1))

    assert (report.leftovers, report.has_written) == ((), has_written)
    assert (report.replay_gap, report.may_have_missed_sessions) == (ReplayGap.UNFINISHED, True)


@pytest.mark.parametrize(("silent_s", "gap"), [(63, None), (123, ReplayGap.UNFINISHED)])
def test_wait_for_other_clients_writes_is_no_stall(silent_s: float, gap: ReplayGap | None) -> None:
    """The watch waits 62s for them, before its first event and again after its last."""

    def command(cluster: FakeCluster) -> None:
        leak_session_with_slow_replay(silent_s, 0, 0, silent_s)(cluster)
        cluster._revision += 62 * MIN_REPLAY_RATE

    report = run_guard(command)

    assert report.replay_gap is gap
    assert [leftover.kind for leftover in report.leftovers] == ([] if gap else [SESSION])


def test_progress_that_never_reaches_the_end_of_the_command_is_a_stall() -> None:
    def command(cluster: FakeCluster) -> None:
        async def watch_lagging_member(_: bytes, revision: int) -> AsyncIterator[WatchEvent]:
            while True:
                await cluster.clock.sleep(1)
                yield WatchProgress(seen_at=cluster.clock.now(), revision=revision - 1)

        leak_session(cluster)
        cluster.watch = watch_lagging_member  # type: ignore[assignment,method-assign]

    assert run_guard(command).replay_gap is ReplayGap.UNFINISHED


def test_failed_replay_still_lists_the_locks_but_a_denied_one_raises() -> None:
    def leak_lock(error: Exception, cluster: FakeCluster) -> None:
        acquire(cluster)
        cluster.watch = Mock(side_effect=error)  # type: ignore[method-assign]

    report = run_guard(partial(leak_lock, ClusterUnreachableError("No answer.")))

    assert ([left.kind for left in report.leftovers], report.has_written) == ([LOCK], None)
    assert report.replay_gap is ReplayGap.UNFINISHED
    with pytest.raises(AccessDeniedError):
        run_guard(partial(leak_lock, AccessDeniedError("Denied.")))


@pytest.mark.parametrize("is_alone", [True, False])
def test_compaction_can_hide_a_session_only_on_a_shared_etcd(*, is_alone: bool) -> None:
    report = run_guard(lambda c: (leak_session(c), c.compact()), is_alone=is_alone)

    assert (report.has_written, report.replay_gap) == (None, ReplayGap.COMPACTED)
    assert (bool(report.leftovers), report.may_have_missed_sessions) == (is_alone, not is_alone)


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
