"""Tests for the number of lease lookups per scan. Lookups that include keys cost the most."""

import asyncio
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.scan.leases.lease_sampler import LeaseSampler
from lockdoctor.scan.request import ScanMode
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock, FakeCluster
from tests.support.scan.lookup_counts import SCAN, counted, take

LIMITED = Policy(overrides=Limits(max_hold_s=300.0))
CHECK = replace(SCAN, policy=LIMITED, window_s=0.0, mode=ScanMode.CHECK)
MANY = 30


def many_locks(cluster: FakeCluster) -> None:
    """Hold many locks, each on a session of its own."""
    for number in range(MANY):
        take(cluster, b"%d" % number)


def one_session(cluster: FakeCluster) -> None:
    """Hold many locks on one session."""
    session = cluster.session(60)
    for number in range(MANY):
        take(cluster, b"%d" % number, session)


def one_queue(cluster: FakeCluster) -> None:
    """Queue many waiters for one lock."""
    for _ in range(1 + MANY):
        take(cluster, b"orders")


def test_check_with_history_needs_one_lookup_per_lease(tmp_path: Path) -> None:
    first, second = counted(many_locks, CHECK, CHECK, history=tmp_path / "history")

    assert (first.lookups, second.lookups) == (MANY, MANY)
    assert second.kinds == {VerdictKind.LEAKED_LOCK}


def test_scan_without_history_needs_three_lookups_per_lease() -> None:
    (only,) = counted(many_locks, SCAN)

    assert only.lookups == 3 * MANY
    assert only.kinds == {VerdictKind.SUSPECTED_LEAK}


def test_lease_with_many_locks_is_looked_up_once(tmp_path: Path) -> None:
    first, second = counted(one_session, CHECK, CHECK, history=tmp_path / "history")

    assert (first.lookups, second.lookups) == (1, 1)
    assert len(second.report.all_locks) == MANY
    assert second.kinds == {VerdictKind.LEAKED_LOCK}


def test_keys_are_requested_once_per_holder_and_never_for_waiters(tmp_path: Path) -> None:
    first, second = counted(one_queue, CHECK, CHECK, history=tmp_path / "history")
    (watched,) = counted(many_locks, SCAN)

    assert (first.lookups, first.with_keys) == (1 + MANY, 1)
    assert (second.lookups, second.with_keys) == (1 + MANY, 1)
    assert (watched.lookups, watched.with_keys) == (3 * MANY, MANY)


def test_session_lookups_always_request_keys() -> None:
    """A lease that turns out to have keys is dropped after its first lookup."""

    def busy(cluster: FakeCluster) -> None:
        cluster.session(60)
        for number in range(MANY):  # of another application, outside the prefix
            cluster.put(b"/elsewhere/%d" % number, lease_id=cluster.session(60))

    (only,) = counted(busy, replace(SCAN, decides_all_sessions=True))

    assert len(only.report.sessions) == 1
    assert only.lookups == only.with_keys == 2 + MANY


def test_waiter_that_leaves_during_lookup_is_looked_up_again() -> None:
    """The first lookup did not request keys, which does not mean that they are hidden."""

    async def scenario() -> LeaseSampler:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        lease = take(cluster, b"orders")
        (waiter,) = (await cluster.keys(b"/l/")).keys
        cluster.latency_s = 1.0
        sampler = LeaseSampler(cluster, clock, StopRequest(), until=clock.now() + 60.0)
        sampler.track(waiter, 0)
        watch = asyncio.create_task(sampler.run(partial(asyncio.sleep, 0)))
        await clock.sleep(0.5)
        cluster.delete(waiter.key)
        sampler.track_session(lease, just_lost_key=True)
        await watch
        return sampler

    sampler = run(scenario())

    assert sampler.unread == {}
    assert len(sampler.keyless) == 1


def test_ttl_history_costs_at_most_twenty_requests_a_second():
    (charted,) = counted(many_locks, replace(SCAN, max_charted_holders=20))
    samples = sorted(len(lock.holder_trace.samples) for lock in charted.report.all_locks)

    assert samples[: MANY - 20] == [3] * (MANY - 20)
    assert min(samples[MANY - 20 :]) > 38
    assert charted.lookups - 3 * MANY <= 20 * charted.report.watched_s
