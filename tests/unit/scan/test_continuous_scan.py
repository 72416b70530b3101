"""Tests for the continuous scan against the fake cluster and clock."""

import gc
import sys
from collections.abc import AsyncIterator, Callable, Sequence
from functools import partial
from itertools import pairwise

import pytest
from msgspec.structs import replace

from lockdoctor.core.analysis.live_events import EventKind, LiveState, LockEvent
from lockdoctor.core.evidence.coverage import CoverageGapReason
from lockdoctor.core.evidence.keys import SessionsIdle
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.leases import LeaseId, LeaseSample
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.errors import ClusterError, ClusterUnreachableError, WrongClusterError
from lockdoctor.scan.continuous_scan import REREAD_S, RUN_DURATION_S, scan_continuously
from tests.support.eventually import run
from tests.support.fakes.cluster import START, FakeClock, FakeCluster
from tests.support.scan.continuous_scans import REQUEST, observed, the_lock
from tests.support.scan.scans import leak, lock

NAME = b"/l/orders"

SESSIONS = 5
MAX_SAMPLES = 16
"""Samples kept in memory per session, for the current and the previous run together."""


def events(live_states: Sequence[LiveState]) -> list[LockEvent]:
    """Return the events of all live states, in order."""
    return [event for live_state in live_states for event in live_state.events]


def test_first_live_state_shows_lock_within_a_second() -> None:
    first = observed(leak, 2.0)[0]

    assert first.at - START < 1.0
    assert the_lock(first).lock.name == NAME


def test_hold_acquired_during_scan_has_exact_age_and_leaks_at_max_hold() -> None:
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
def test_hold_and_wait_times_span_multiple_runs() -> None:
    over_s = 3.5 * RUN_DURATION_S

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


def test_each_lock_event_is_emitted_once_with_its_duration() -> None:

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

    lock_events = events(observed(jobs, 40.0))

    assert [event.kind for event in lock_events] == [
        EventKind.WAITING,
        EventKind.WAITING,
        EventKind.GAVE_UP,
        EventKind.RELEASED,
        EventKind.HANDED_OVER,
        EventKind.EXPIRED,
        EventKind.TAKEN,
        EventKind.RELEASED,  # by Close, which revokes the lease
    ]
    assert [event.number for event in lock_events] == list(range(1, 9))
    assert lock_events[2].waited_s == pytest.approx(3.0, abs=0.1)
    assert lock_events[3].held_s == pytest.approx(12.0, abs=0.1)
    assert lock_events[4].waited_s == pytest.approx(7.0, abs=0.1)
    assert lock_events[7].held_s == pytest.approx(5.0, abs=0.1)


@pytest.mark.parametrize(
    ("value", "kinds"), [(b"worker-1", ["taken", "released"]), (b"192.0.2.7:80", [])]
)
def test_value_decides_whether_a_key_has_lock_events(value: bytes, kinds: list[str]) -> None:
    def setup(cluster: FakeCluster) -> None:
        lease_id = cluster.session(10)
        name = b"/l/door-lock/%d" % lease_id
        cluster.at(START + 5, partial(cluster.put, name, value, lease_id))
        cluster.at(START + 20, partial(cluster.delete, name))

    states = observed(setup, 40.0)

    assert [event.kind.value for state in states for event in state.events] == kinds


def test_run_boundaries_preserve_events_and_verdicts() -> None:
    """This takes seconds because it needs complete runs; no faster test covers a boundary."""

    def churn(cluster: FakeCluster) -> None:
        leak(cluster, b"/l/leaked")
        session = cluster.session(60)
        for at in range(5, int(2.5 * RUN_DURATION_S), 10):
            cluster.at(START + at, partial(lock, cluster, NAME, session))
            cluster.at(START + at + 4.0, partial(cluster.delete, NAME + b"/%x" % session))

    live_states = observed(
        churn, 2.5 * RUN_DURATION_S, request=replace(REQUEST, max_charted_holders=0)
    )
    lock_events = events(live_states)
    verdict_kinds = [
        lock_report.verdict.kind
        for live_state in live_states
        if live_state.report and live_state.at > START + 110.0
        for lock_report in live_state.report.all_locks
        if lock_report.lock.name == b"/l/leaked"
    ]

    assert [event.kind for event in lock_events] == 75 * [EventKind.TAKEN, EventKind.RELEASED]
    assert set(verdict_kinds) == {VerdictKind.LEAKED_LOCK}
    assert live_states[-1].health.restarts == 0
    assert live_states[-1].health.lookups < 250


@pytest.mark.slow
def test_session_closed_soon_after_unlock_is_not_reported_with_leaked_ones() -> None:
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
        for live_state in observed(both, 1.2 * RUN_DURATION_S)
        if live_state.report
        for verdict in live_state.report.session_verdicts
    ]

    assert len(named[-1]) == 10
    assert not any(leases & healthy for leases in named)
    assert all(before <= now for before, now in pairwise(named)), "a run forgot leaked sessions"


@pytest.mark.slow
def test_pooled_session_idle_time_counts_from_its_last_lock() -> None:
    last_at = 230.0

    def pooled(cluster: FakeCluster) -> None:
        session = cluster.session(60)
        for at in (50.0, 110.0, 170.0, last_at):
            cluster.at(START + at - 20.0, partial(lock, cluster, NAME, session))
            cluster.at(START + at, partial(cluster.delete, NAME + b"/%x" % session))

    limited = replace(REQUEST, policy=Policy(overrides=Limits(max_idle_session_s=100.0)))
    idle = [
        (live_state.at - START, evidence.longest_at_least_s)
        for live_state in observed(pooled, 3.0 * RUN_DURATION_S, request=limited)
        if live_state.report
        for verdict in live_state.report.session_verdicts
        for evidence in verdict.evidence
        if isinstance(evidence, SessionsIdle)
    ]

    assert idle
    assert all(idle_s <= at - last_at for at, idle_s in idle)


@pytest.mark.slow
def test_samples_per_session_stay_bounded_across_runs() -> None:

    async def scenario() -> int:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        for _ in range(SESSIONS):
            session = cluster.session(3)
            cluster.at(START + 10.0, partial(cluster.delete, lock(cluster, NAME, session)))
        stop, before = StopRequest(), _count_live_samples()
        cluster.at(START + 2.5 * RUN_DURATION_S, stop.end_sampling)
        async for live_state in scan_continuously(cluster, clock, REQUEST, stop):
            if live_state.at > START + 2.4 * RUN_DURATION_S:
                return _count_live_samples() - before
        return 0

    assert 0 < run(scenario()) <= SESSIONS * MAX_SAMPLES


def _count_live_samples() -> int:
    gc.collect()
    return sys.getrefcount(LeaseSample)  # Each instance holds a reference to its class.


def test_compaction_emits_gap_event_and_rereads_keys() -> None:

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


def test_leader_change_is_an_event_and_not_a_renewal() -> None:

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
def test_outage_is_reported_and_scan_recovers(
    error: ClusterError | WrongClusterError, back_at: float, min_age_s: float
) -> None:
    """The hold's age continues after an outage, but restarts if another cluster answered."""
    live_states = observed(leak, back_at + 200.0, away=(30.0, back_at), error=error)
    errors = [live_state for live_state in live_states if live_state.health.error]
    age = the_lock(live_states[-1]).age

    assert errors[0].at - START < 33.0
    assert errors[-1].at - START < back_at + 12.0
    assert errors[-1].health.last_success_at == pytest.approx(START + 30.0, abs=2.0)
    assert errors[-1].report
    assert live_states[-1].health.error is None
    assert live_states[-1].health.restarts == 1
    assert age is not None
    assert min_age_s < age.at_least_s < min_age_s + 8.0


def test_hold_that_began_in_the_run_that_an_outage_ends_keeps_its_age() -> None:
    def acquire(cluster: FakeCluster) -> None:
        cluster.at(START + 10.0, partial(leak, cluster))

    age = the_lock(observed(acquire, 70.0, away=(36.0, 56.0))[-1]).age

    assert age is not None
    assert age.at_least_s == pytest.approx(60.0, abs=1.0)


def test_lock_that_is_acquired_again_during_an_outage_starts_a_new_age() -> None:
    def acquire_twice(cluster: FakeCluster) -> None:
        session = cluster.session(60)
        cluster.at(START + 10.0, partial(lock, cluster, NAME, session))
        cluster.at(START + 40.0, partial(cluster.delete, NAME + b"/%x" % session))
        cluster.at(START + 55.0, partial(lock, cluster, NAME, session))

    age = the_lock(observed(acquire_twice, 70.0, away=(36.0, 56.0))[-1]).age

    assert age is not None
    assert age.at_least_s <= 15.0


def test_failing_lease_requests_are_an_error_although_keys_can_be_read() -> None:
    async def time_out(*_: object, **__: object) -> AsyncIterator[LeaseSample]:
        raise ClusterError("TimeToLive timed out")
        yield

    def fail_lease_requests(cluster: FakeCluster) -> None:
        leak(cluster)
        cluster.at(START + 30.0, lambda: setattr(cluster, "read_leases", time_out))
        cluster.at(START + 90.0, lambda: delattr(cluster, "read_leases"))

    live_states = observed(fail_lease_requests, 120.0)
    errors = {state.health.error for state in live_states if 45.0 < state.at - START < 90.0}

    assert errors == {"TimeToLive timed out"}
    assert live_states[-1].health.error is None


def test_outage_keeps_latest_report_rather_than_initial_keys() -> None:

    def released(cluster: FakeCluster) -> None:
        key = cluster.put(NAME, lease_id=cluster.session(60)).key
        cluster.at(START + 15.0, lambda: cluster.delete(key))

    live_states = observed(released, 90.0, away=(30.0, 80.0))
    away = [state.report for state in live_states if state.health.error and state.report]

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
def test_registration_with_unusual_keepalive_pattern_stays_healthy(
    register: Callable[[FakeCluster], None],
) -> None:
    limits = Policy(overrides=Limits(kind=Kind.REGISTRATION))
    live_states = observed(register, 2.5 * RUN_DURATION_S, request=replace(REQUEST, policy=limits))
    later = [state for state in live_states if state.at > START + 30.0]

    assert {the_lock(state).verdict.kind for state in later} == {VerdictKind.HEALTHY}


def test_one_key_of_a_hand_made_queue_gets_its_place_in_each_interval(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("lockdoctor.scan.continuous_scan.RUN_DURATION_S", 60.0)
    older, key = (b"/lock/stock/%db1deb4d3b7d4bad9bdd2b0d7b3dcb6d" % number for number in (9, 1))

    def queue(cluster: FakeCluster) -> None:
        for name in (older, key):
            cluster.put(name, b"", cluster.session(15))
        cluster.at(START + 175, lambda: cluster.delete(older))

    leaked = {
        state.report.ended_at - START: the_lock(state).verdict.kind is VerdictKind.LEAKED_LOCK
        for state in observed(queue, 310, request=replace(REQUEST, prefixes=(key,)))
        if state.report
    }

    assert {is_leaked for at, is_leaked in leaked.items() if at < 275} == {False}  # limit: 100s
    assert {is_leaked for at, is_leaked in leaked.items() if at > 295} == {True}


def test_unrenewed_leak_stays_a_finding_in_its_last_minute() -> None:
    def setup(cluster: FakeCluster) -> None:
        lease = cluster.grant(170)
        cluster.put(b"%s/%x" % (NAME, lease), b"", lease)

    assert the_lock(observed(setup, 130.0)[-1]).verdict.kind is VerdictKind.LEAKED_LOCK


def test_scan_that_may_not_watch_rereads_the_keys_and_says_what_it_lacks() -> None:
    def leak_behind_a_proxy(cluster: FakeCluster) -> None:
        cluster.is_grpc_proxy = cluster.has_login = True
        cluster.at(START + 15.0, partial(leak, cluster))

    live_states = observed(leak_behind_a_proxy, 160.0)

    assert the_lock(live_states[-1]).verdict.kind is VerdictKind.LEAKED_LOCK
    assert max(b.at - a.at for a, b in pairwise(live_states)) < REREAD_S + 2
    assert EventKind.GAP not in {event.kind for event in events(live_states)}
    for live_state in live_states:
        assert live_state.report is not None
        (gap,) = live_state.report.coverage_gaps
        assert gap.why is CoverageGapReason.LOGIN_THROUGH_PROXY
