"""A lasting watch, against a simulated cluster in which time costs nothing."""

from __future__ import annotations

import asyncio
import gc
import sys
from collections.abc import Callable, Sequence
from functools import partial
from itertools import pairwise

import pytest
from msgspec.structs import replace

from lockdoctor.analysis.findings import LockReport
from lockdoctor.analysis.live_events import EventKind, LiveState, LockEvent
from lockdoctor.errors import ClusterError, ClusterUnreachableError, WrongClusterError
from lockdoctor.evidence.keys import SessionsIdle
from lockdoctor.interfaces import StopRequest
from lockdoctor.locks.leases import LeaseId, LeaseSample
from lockdoctor.locks.locks import Kind
from lockdoctor.locks.policy import Limits, Policy
from lockdoctor.model.verdict import VerdictKind
from lockdoctor.scan.continuous_scan import RUN_S, scan_continuously
from lockdoctor.scan.request import ScanRequest
from tests.support.eventually import run
from tests.support.fakes.cluster import START, FakeClock, FakeCluster
from tests.unit.scan.test_single_scan import leak, lock

REQUEST = ScanRequest(
    prefixes=(b"/l/",),
    policy=Policy(overrides=Limits(max_hold_s=100.0)),
    window_s=60.0,
    sessions=True,
)
NAME = b"/l/orders"

SESSIONS = 5
MAX_SAMPLES = 16
"""Of each session in memory: those of the present run, and what it knows of the run before."""


def observed(
    setting: Callable[[FakeCluster], object],
    for_s: float,
    away: tuple[float, float] = (0.0, 0.0),
    error: ClusterError | WrongClusterError | None = None,
    request: ScanRequest = REQUEST,
) -> list[LiveState]:
    """Watch a cluster in which the setting has been laid out, for some time."""

    async def go_away(clock: FakeClock, cluster: FakeCluster) -> None:
        await clock.sleep(away[0])
        cluster.unreachable = error or ClusterUnreachableError("no endpoint answers")
        await clock.sleep(away[1] - away[0])
        cluster.unreachable = None

    async def story() -> list[LiveState]:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        setting(cluster)
        stop = StopRequest()
        cluster.at(START + for_s, stop.end_watch)
        network = asyncio.ensure_future(go_away(clock, cluster))
        live_states = [
            live_state async for live_state in scan_continuously(cluster, clock, request, stop)
        ]
        await network
        return live_states

    return run(story())


def events(live_states: Sequence[LiveState]) -> list[LockEvent]:
    """All events, in their order."""
    return [event for live_state in live_states for event in live_state.events]


def the_lock(live_state: LiveState) -> LockReport:
    """The only lock of a picture."""
    assert live_state.report is not None
    (found,) = live_state.report.all_locks
    return found


def test_the_first_picture_comes_within_a_second() -> None:
    """It has the lock before anything is proven."""
    first = observed(leak, 2.0)[0]

    assert first.at - START < 1.0
    assert the_lock(first).lock.name == NAME


def test_a_hold_that_began_meanwhile_is_a_leak_at_its_limit() -> None:
    """Its start is exact, in this run and in the next ones."""
    live_states = observed(lambda cluster: cluster.at(START + 10.0, partial(leak, cluster)), 400.0)
    kinds = [
        (live_state.at - START, the_lock(live_state).verdict.kind)
        for live_state in live_states
        if live_state.report and live_state.report.all_locks
    ]
    leaked_at = next(at for at, kind in kinds if kind is VerdictKind.LEAKED_LOCK)
    last = live_states[-1]
    age = the_lock(last).age

    assert 110.0 <= leaked_at < 113.0
    assert {kind for at, kind in kinds if at > leaked_at} == {VerdictKind.LEAKED_LOCK}
    assert age is not None
    assert age.at_least_s == pytest.approx(last.at - START - 10.0, abs=2.5)
    assert age.at_most_s == pytest.approx(last.at - START - 10.0, abs=2.5)


@pytest.mark.slow
def test_times_count_from_the_first_run_of_the_watch() -> None:
    """A job of many runs, and a client that waited for it all the time."""
    over_s = 3.5 * RUN_S

    def job(cluster: FakeCluster) -> None:
        first, second, third = (cluster.session(10) for _ in range(3))
        key = lock(cluster, NAME, first)
        cluster.at(START + 20.0, lambda: lock(cluster, NAME, second))
        cluster.at(START + 40.0, lambda: lock(cluster, NAME, third))
        cluster.at(START + over_s - 9.0, lambda: cluster.delete(NAME + b"/%x" % third))
        cluster.at(START + over_s, lambda: cluster.delete(key))

    times = {
        event.kind: event.held_s or event.waited_s
        for event in events(observed(job, over_s + 5.0))
        if event.kind is not EventKind.WAITING
    }

    assert times == {
        EventKind.GAVE_UP: pytest.approx(over_s - 49.0, abs=1.0),
        EventKind.RELEASED: pytest.approx(over_s, abs=1.0),
        EventKind.HANDED_OVER: pytest.approx(over_s - 20.0, abs=1.0),
    }


def test_every_event_comes_once_with_what_it_proves() -> None:
    """A job is done; the next one's client dies; a waiter has given up before."""

    def jobs(cluster: FakeCluster) -> None:
        first, second, third = (cluster.session(10) for _ in range(3))
        key = lock(cluster, NAME, first)
        cluster.at(START + 5.0, lambda: lock(cluster, NAME, second))
        cluster.at(START + 6.0, lambda: lock(cluster, NAME, third))
        cluster.at(START + 9.0, lambda: cluster.delete(NAME + b"/%x" % third))
        cluster.at(START + 12.0, lambda: cluster.delete(key))
        cluster.at(START + 14.0, lambda: cluster.stop_renewing(second))
        cluster.at(START + 30.0, lambda: lock(cluster, NAME, first))
        cluster.at(START + 35.0, lambda: cluster.revoke(first))

    seen = events(observed(jobs, 40.0))

    assert [event.kind for event in seen] == [
        EventKind.WAITING,
        EventKind.WAITING,
        EventKind.GAVE_UP,
        EventKind.RELEASED,
        EventKind.HANDED_OVER,
        EventKind.EXPIRED,
        EventKind.TAKEN,
        EventKind.REVOKED,
    ]
    assert [event.number for event in seen] == list(range(1, 9))
    assert seen[2].waited_s == pytest.approx(3.0, abs=0.1)
    assert seen[3].held_s == pytest.approx(12.0, abs=0.1)
    assert seen[4].waited_s == pytest.approx(7.0, abs=0.1)
    assert seen[7].held_s == pytest.approx(5.0, abs=0.1)


def test_runs_follow_each_other_without_a_seam() -> None:
    """
    No event is lost or told twice, no verdict changes, and the look-ups stay few.

    It takes seconds, since a seam needs whole runs: no cheaper test has one.
    """

    def churn(cluster: FakeCluster) -> None:
        leak(cluster, b"/l/leaked")
        session = cluster.session(60)
        for at in range(5, int(2.5 * RUN_S), 10):
            cluster.at(START + at, partial(lock, cluster, NAME, session))
            cluster.at(START + at + 4.0, partial(cluster.delete, NAME + b"/%x" % session))

    live_states = observed(churn, 2.5 * RUN_S, request=replace(REQUEST, charted_holders=0))
    seen = events(live_states)
    judged = [
        each.verdict.kind
        for live_state in live_states
        if live_state.report and live_state.at > START + 110.0
        for each in live_state.report.all_locks
        if each.lock.name == b"/l/leaked"
    ]

    assert [event.kind for event in seen] == 75 * [EventKind.TAKEN, EventKind.RELEASED]
    assert set(judged) == {VerdictKind.LEAKED_LOCK}
    assert live_states[-1].health.restarts == 0
    assert live_states[-1].health.lookups < 250


@pytest.mark.slow
def test_no_finding_names_a_session_that_is_about_to_be_closed() -> None:
    """A worker closes each session soon after its unlock, beside a client that never does."""
    healthy: set[LeaseId] = set()

    def work(cluster: FakeCluster) -> None:
        session = cluster.session(3)
        healthy.add(session)
        key = lock(cluster, NAME, session)
        cluster.at(cluster.now + 2.5, partial(cluster.delete, key))
        cluster.at(cluster.now + 3.0, partial(cluster.revoke, session))
        cluster.at(cluster.now + 3.3, partial(work, cluster))

    def request(cluster: FakeCluster) -> None:
        session = cluster.session(3)
        key = lock(cluster, b"/l/requested", session)
        cluster.at(cluster.now + 0.1, partial(cluster.delete, key))

    def both(cluster: FakeCluster) -> None:
        work(cluster)
        for at in range(5, 100, 10):
            cluster.at(START + at, partial(request, cluster))

    named = [
        set(verdict.leases)
        for live_state in observed(both, 1.2 * RUN_S)
        if live_state.report
        for verdict in live_state.report.session_verdicts
    ]

    assert len(named[-1]) == 10
    assert not any(leases & healthy for leases in named)
    assert all(before <= now for before, now in pairwise(named)), "a run forgot leaked sessions"


@pytest.mark.slow
def test_a_pooled_session_is_idle_since_its_last_lock() -> None:
    """It takes a lock every minute, and none after some time."""
    last_at = 230.0

    def pooled(cluster: FakeCluster) -> None:
        session = cluster.session(60)
        for at in (50.0, 110.0, 170.0, last_at):
            cluster.at(START + at - 20.0, partial(lock, cluster, NAME, session))
            cluster.at(START + at, partial(cluster.delete, NAME + b"/%x" % session))

    limited = replace(REQUEST, policy=Policy(overrides=Limits(max_idle_session_s=100.0)))
    idle = [
        (live_state.at - START, evidence.longest_at_least_s)
        for live_state in observed(pooled, 3.0 * RUN_S, request=limited)
        if live_state.report
        for verdict in live_state.report.session_verdicts
        for evidence in verdict.evidence
        if isinstance(evidence, SessionsIdle)
    ]

    assert idle
    assert all(idle_s <= at - last_at for at, idle_s in idle)


@pytest.mark.slow
def test_a_session_takes_as_much_memory_after_hours_as_after_minutes() -> None:
    """Its readings do not pile up, and each run frees what the run before has gathered."""

    async def story() -> int:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        for _ in range(SESSIONS):
            session = cluster.session(3)
            cluster.at(START + 10.0, partial(cluster.delete, lock(cluster, NAME, session)))
        stop, before = StopRequest(), _number_of_readings()
        cluster.at(START + 2.5 * RUN_S, stop.end_watch)
        async for live_state in scan_continuously(cluster, clock, REQUEST, stop):
            if live_state.at > START + 2.4 * RUN_S:
                return _number_of_readings() - before
        return 0

    assert 0 < run(story()) <= SESSIONS * MAX_SAMPLES


def _number_of_readings() -> int:
    gc.collect()
    return sys.getrefcount(LeaseSample)  # each reading refers to its class


def test_a_gap_in_the_watch_reads_everything_anew() -> None:
    """After a compaction the picture is right again, and says that events were missed."""

    def compacted(cluster: FakeCluster) -> None:
        key = cluster.put(NAME, lease_id=cluster.session(60)).key

        def missed() -> None:
            cluster.delete(key)
            cluster.compact()

        cluster.at(START + 20.0, missed)

    live_states = observed(compacted, 60.0)

    assert [event.kind for event in events(live_states)] == [EventKind.GAP]
    assert live_states[-1].report
    assert not live_states[-1].report.all_locks


def test_a_new_leader_is_an_event() -> None:
    """The rises that it causes are no renewals."""

    def elected(cluster: FakeCluster) -> None:
        lock(cluster, NAME, cluster.grant(60))
        cluster.at(START + 20.0, cluster.change_leader)

    live_states = observed(elected, 50.0)

    assert [event.kind for event in events(live_states)] == [EventKind.LEADER_CHANGED]
    assert live_states[-1].report
    assert live_states[-1].report.renewals == 0


@pytest.mark.parametrize(
    ("error", "back_at", "min_age_s"),
    [
        (ClusterUnreachableError("away"), 200.0, 395.0),
        (ClusterUnreachableError("away for an hour"), 3600.0, 3795.0),
        (WrongClusterError("another one answered"), 200.0, 190.0),
    ],
)
def test_it_survives_that_etcd_is_away(
    error: ClusterError | WrongClusterError, back_at: float, min_age_s: float
) -> None:
    """
    The pictures say so and keep the last report; the age goes on once etcd is back.

    Where another cluster answered meanwhile, nothing that was seen before counts.
    """
    live_states = observed(leak, back_at + 200.0, away=(30.0, back_at), error=error)
    errors = [live_state for live_state in live_states if live_state.health.error]
    age = the_lock(live_states[-1]).age

    assert errors[0].at - START < 33.0
    assert errors[-1].at - START < back_at + 12.0
    assert errors[-1].health.lag_s > back_at - 40.0
    assert errors[-1].report
    assert live_states[-1].health.error is None
    assert live_states[-1].health.restarts == 1
    assert age is not None
    assert min_age_s < age.at_least_s < min_age_s + 8.0


def test_the_last_report_stays_while_etcd_is_away() -> None:
    """Not the keys that the run has read when it began."""

    def released(cluster: FakeCluster) -> None:
        key = cluster.put(NAME, lease_id=cluster.session(60)).key
        cluster.at(START + 15.0, lambda: cluster.delete(key))

    live_states = observed(released, 90.0, away=(30.0, 80.0))
    away = [each.report for each in live_states if each.health.error and each.report]

    assert away
    assert not any(lock.lock.holder for report in away for lock in report.all_locks)


def renewed_at_half_of_the_ttl(cluster: FakeCluster) -> None:
    """Register as NVIDIA Dynamo's workers do."""
    lease_id = cluster.session(10, renewed_every_s=5.0)
    cluster.put(b"/l/worker", b"10.0.0.1:80", lease_id=lease_id)


def written_anew(cluster: FakeCluster) -> None:
    """Register as a Kubernetes API server does: with a new lease of 15 s every 10 s."""
    cluster.put(b"/l/master", b"10.0.0.1:80", lease_id=cluster.grant(15))
    cluster.at(cluster.now + 10.0, lambda: written_anew(cluster))


@pytest.mark.slow
@pytest.mark.parametrize("register", [renewed_at_half_of_the_ttl, written_anew])
def test_a_client_with_another_rhythm_is_not_said_to_end(
    register: Callable[[FakeCluster], None],
) -> None:
    """Once it has shown its rhythm it is healthy, in all runs of the watch."""
    limits = Policy(overrides=Limits(kind=Kind.REGISTRATION))
    live_states = observed(register, 2.5 * RUN_S, request=replace(REQUEST, policy=limits))
    later = [each for each in live_states if each.at > START + 30.0]

    assert {the_lock(each).verdict.kind for each in later} == {VerdictKind.HEALTHY}
