"""Tests for a single scan against the fake cluster and clock."""

from collections.abc import Callable
from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.evidence.coverage import Part
from lockdoctor.core.locks.leases import LeaseId, NoSampleReason
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.verdict import Confidence, Severity, VerdictKind, WatchLonger
from lockdoctor.core.report.report import Report
from lockdoctor.errors import (
    AccessDeniedError,
    ClusterError,
    ClusterUnreachableError,
    WrongClusterError,
)
from tests.support.effort import examples
from tests.support.fakes.cluster import START, FakeCluster
from tests.support.scan.scans import REQUEST, cluster_now, leak, lock, scanned, with_limit


def verdicts_by_lock(report: Report) -> dict[bytes, VerdictKind]:
    """Map each lock's name to its primary verdict."""
    return {lock_report.lock.name: lock_report.verdict.kind for lock_report in report.all_locks}


def test_leak_with_default_ttl_is_suspected_after_two_ttl_resets() -> None:
    report = scanned(leak)

    assert verdicts_by_lock(report) == {b"/l/orders": VerdictKind.SUSPECTED_LEAK}
    assert report.severity is Severity.WARNING
    assert report.watched_s - 3 < report.lookups <= report.watched_s + 1
    assert 40.0 < report.watched_s < 46.0
    assert report.interrupted is None


def test_leak_with_10s_ttl_is_suspected_within_12s() -> None:
    report = scanned(lambda cluster: leak(cluster, ttl_s=10))

    assert verdicts_by_lock(report) == {b"/l/orders": VerdictKind.SUSPECTED_LEAK}
    assert report.watched_s < 12.0


def test_scan_waits_for_max_hold_that_fits_in_window() -> None:
    """With --max-hold 30s, one renewal and 30s of sampling prove the leak."""
    report = scanned(leak, replace(with_limit(30.0), max_charted_holders=0))

    assert verdicts_by_lock(report) == {b"/l/orders": VerdictKind.LEAKED_LOCK}
    assert report.lookups == 2
    assert 30.0 < report.watched_s < 34.0


def test_ttl_too_long_for_window_is_undetermined_immediately() -> None:
    report = scanned(lambda cluster: leak(cluster, ttl_s=600))

    assert verdicts_by_lock(report) == {b"/l/orders": VerdictKind.UNDETERMINED}
    assert report.watched_s < 2.0
    assert isinstance(report.all_locks[0].verdict.remedy, WatchLonger)


def test_zero_window_samples_once_and_leaves_holder_undetermined() -> None:
    report = scanned(leak, replace(REQUEST, window_s=0.0))

    assert verdicts_by_lock(report) == {b"/l/orders": VerdictKind.UNDETERMINED}
    assert report.lookups == 1
    assert report.coverage_gaps == ()


def test_crashed_holder_is_expiring() -> None:

    def crash(cluster: FakeCluster) -> None:
        cluster.stop_renewing(leak(cluster, ttl_s=30))

    report = scanned(crash)

    assert verdicts_by_lock(report) == {b"/l/orders": VerdictKind.EXPIRING}
    assert report.all_locks[0].verdict.confidence is Confidence.PROVEN
    assert report.renewals == 0


def test_worker_that_releases_its_lock_is_healthy() -> None:

    def work(cluster: FakeCluster) -> None:
        lease_id = cluster.session(60)
        key = lock(cluster, b"/l/job", lease_id)
        for n in range(1, 100):
            cluster.at(START + n, lambda: cluster.delete(key))
            cluster.at(START + n + 0.4, lambda: lock(cluster, b"/l/job", lease_id))

    report = scanned(work)

    assert report.findings == ()
    assert verdicts_by_lock(report) == {b"/l/job": VerdictKind.HEALTHY}


def test_each_waiter_but_the_first_three_is_sampled_once_per_ttl() -> None:

    def queue(cluster: FakeCluster) -> None:
        leak(cluster, ttl_s=12)
        for _ in range(20):
            leak(cluster, ttl_s=12)

    report = scanned(queue, replace(REQUEST, max_charted_holders=0))

    assert report.lookups == 3 + 20 + 3 + 17  # the others again, just before they could expire


def test_leader_change_is_not_counted_as_renewal() -> None:
    """A new leader resets every TTL, and the raft term in responses can lag behind the reset."""

    def elect(cluster: FakeCluster) -> None:
        cluster.grant(60, 7)
        lock(cluster, b"/l/dead", LeaseId(7))
        leak(cluster, b"/l/alive")
        cluster.at(START + 20.0, lambda: cluster.change_leader(term_lag_s=0.5))

    report = scanned(elect, replace(REQUEST, window_s=120.0))
    dead = next(
        lock_report for lock_report in report.all_locks if lock_report.lock.name == b"/l/dead"
    )

    assert dead.holder_trace is not None
    assert dead.holder_trace.renewals == 0
    assert verdicts_by_lock(report)[b"/l/alive"] is VerdictKind.SUSPECTED_LEAK
    assert report.cluster.leader_changes == 1


@examples(40)
@given(
    ttl_s=st.integers(2, 20),
    changes=st.lists(st.tuples(st.floats(0.0, 60.0), st.floats(0.0, 0.9)), max_size=4),
    latency_s=st.floats(1e-4, 0.1),
)
def test_crashed_holder_shows_no_renewal_across_any_leader_changes(
    ttl_s: int, changes: list[tuple[float, float]], latency_s: float
) -> None:

    def crash(cluster: FakeCluster) -> None:
        cluster.latency_s = latency_s
        cluster.grant(ttl_s, 7)
        lock(cluster, b"/l/dead", LeaseId(7))
        for moment, lag_s in changes:
            cluster.at(START + moment, partial(cluster.change_leader, term_lag_s=lag_s))

    assert scanned(crash).renewals == 0


@examples(40)
@given(ttl_s=st.integers(2, 70), phase_s=st.floats(0.0, 20.0), latency_s=st.floats(1e-4, 0.1))
def test_leak_with_waiter_is_suspected_for_any_ttl_phase_and_latency(
    ttl_s: int, phase_s: float, latency_s: float
) -> None:

    def leaked(cluster: FakeCluster) -> None:
        cluster.latency_s = latency_s
        lease_id = cluster.grant(ttl_s)
        lock(cluster, b"/l/orders", lease_id)
        cluster.keep_alive(lease_id)
        first = min(phase_s, lease_period(ttl_s))
        cluster.at(START + first, lambda: cluster.keep_alive(lease_id))
        cluster.at(START + first, lambda: cluster.renew_every(lease_id, lease_period(ttl_s)))
        leak(cluster)  # it waits

    assert verdicts_by_lock(scanned(leaked)) == {b"/l/orders": VerdictKind.SUSPECTED_LEAK}


def lease_period(ttl_s: int) -> float:
    """Return the Go client's keepalive interval: TTL/3, rounded up to its 500ms loop."""
    return -(-ttl_s * 2 // 3) / 2


def test_sessions_left_open_after_giving_up_are_a_session_leak() -> None:

    def requests(cluster: FakeCluster) -> None:
        leak(cluster, ttl_s=10)

        def attempt() -> None:
            lease_id = leak(cluster, ttl_s=10)
            key = b"/l/orders/%x" % lease_id
            cluster.at(cluster_now(cluster) + 0.8, lambda: cluster.delete(key))

        for n in range(60):
            cluster.at(START + n * 0.5, attempt)

    report = scanned(requests)
    finding_kinds = [finding.kind for finding in report.findings]

    assert VerdictKind.LEAKED_SESSION in finding_kinds
    assert VerdictKind.SUSPECTED_LEAK in finding_kinds
    assert report.all_locks[0].activity.gave_up > 3
    assert all(session.gave_up for session in report.sessions if session.is_new)


def test_stable_pool_of_keyless_sessions_is_idle() -> None:
    request = replace(REQUEST, decides_all_sessions=True)
    report = scanned(lambda cluster: [cluster.session(10) for _ in range(30)], request)

    assert report.findings == ()
    assert {session.verdict.kind for session in report.sessions} == {VerdictKind.IDLE_SESSION}


def test_disabling_sessions_skips_keyless_leases_and_reports_gap() -> None:
    report = scanned(
        lambda cluster: (leak(cluster), cluster.session(60)),
        replace(REQUEST, scans_sessions=False, max_charted_holders=0),
    )

    assert report.lookups == 3
    assert [gap.what for gap in report.coverage_gaps] == [Part.KEYLESS_LEASES]


def test_denied_lease_list_still_analyzes_locks_and_reports_gap() -> None:

    def denied(cluster: FakeCluster) -> None:
        leak(cluster)
        cluster.lease_list_denied = True

    report = scanned(denied)

    assert verdicts_by_lock(report) == {b"/l/orders": VerdictKind.SUSPECTED_LEAK}
    assert [gap.what for gap in report.coverage_gaps] == [Part.LEASE_LIST]


def test_denied_lease_leaves_lock_undetermined_and_reports_gap() -> None:

    def denied(cluster: FakeCluster) -> None:
        cluster.denied_leases.add(leak(cluster))

    report = scanned(denied)

    assert verdicts_by_lock(report) == {b"/l/orders": VerdictKind.UNDETERMINED}
    assert [(gap.what, gap.count, gap.why) for gap in report.coverage_gaps] == [
        (Part.LEASES, 1, NoSampleReason.DENIED)
    ]


def test_compaction_during_scan_is_reported_and_scan_continues() -> None:

    def compacted(cluster: FakeCluster) -> None:
        leak(cluster)
        for n in range(20):
            cluster.at(START + 10.01, partial(cluster.put, b"/l/x%d" % n, b"y"))
        cluster.at(START + 10.01, cluster.compact)

    report = scanned(compacted)

    assert verdicts_by_lock(report)[b"/l/orders"] is VerdictKind.SUSPECTED_LEAK
    assert "compacted" in " ".join(str(gap.why) for gap in report.coverage_gaps)


def test_outage_during_scan_gives_partial_report_without_findings() -> None:

    def lost(cluster: FakeCluster) -> None:
        leak(cluster)
        cluster.at(
            START + 10.0, lambda: setattr(cluster, "unreachable", ClusterUnreachableError("gone"))
        )

    report = scanned(lost)

    assert report.interrupted == "gone"
    assert report.findings == ()
    assert [lock_report.lock.name for lock_report in report.all_locks] == [b"/l/orders"]


@pytest.mark.parametrize("failure", [ClusterUnreachableError("down"), AccessDeniedError("no")])
def test_failure_of_first_read_raises(failure: ClusterError) -> None:

    def down(cluster: FakeCluster) -> None:
        cluster.unreachable = failure

    with pytest.raises(type(failure), match=str(failure)):
        scanned(down)


def test_stop_request_gives_partial_report() -> None:
    report = scanned(leak, stop_at=10.0)

    assert report.interrupted == "ended by SIGINT"
    assert report.watched_s < 13.0
    assert verdicts_by_lock(report) == {b"/l/orders": VerdictKind.UNDETERMINED}


def test_empty_prefix_finishes_immediately() -> None:
    report = scanned(lambda _: None)

    assert report.all_locks == ()
    assert report.watched_s < 1.0


def test_session_over_max_idle_session_is_leaked() -> None:
    limits = Policy(overrides=Limits(max_idle_session_s=20.0))
    report = scanned(
        lambda cluster: [cluster.session(10) for _ in range(2)], replace(REQUEST, policy=limits)
    )

    assert [finding.kind for finding in report.findings] == [VerdictKind.LEAKED_SESSION]
    assert 20.0 < report.watched_s < 23.0


def test_session_pile_up_is_found_when_no_lock_is_held() -> None:

    def requests(cluster: FakeCluster) -> None:
        cluster.session(60)
        for n in range(240):
            cluster.at(START + n * 0.25, lambda: cluster.session(60))

    report = scanned(requests)

    assert VerdictKind.SESSION_PILE_UP in [finding.kind for finding in report.findings]
    assert report.watched_s < 50.0


@pytest.mark.parametrize("denied", [True, False])
def test_scan_succeeds_with_or_without_member_list(denied: bool) -> None:  # noqa: FBT001

    def setup(cluster: FakeCluster) -> None:
        cluster.member_list_denied = denied
        cluster.session(10)

    report = scanned(setup, replace(REQUEST, decides_all_sessions=True))

    assert report.cluster.members == (frozenset() if denied else {1, 2, 3})
    assert [group.sessions for group in report.session_groups] == [1]
    assert report.interrupted is None


def test_cluster_notes_appear_in_report() -> None:
    report = scanned(lambda cluster: cluster.notes.append("It took another way."))
    assert "It took another way." in report.notes


def restore_older_revision(cluster: FakeCluster) -> None:
    """Restore an older state."""
    cluster._revision = 1


def recreate_cluster(cluster: FakeCluster) -> None:
    """Take the same lock at the same revisions, with another lease."""
    (key,) = cluster._keys.values()
    cluster._keys[key.key] = replace(key, lease_id=cluster.session(60))


@pytest.mark.parametrize("replacing", [restore_older_revision, recreate_cluster])
def test_data_replaced_during_scan_raises_wrong_cluster(
    replacing: Callable[[FakeCluster], object],
) -> None:
    """A restored or recreated cluster can keep its ID, but earlier samples no longer apply."""

    def replaced(cluster: FakeCluster) -> None:
        leak(cluster)
        cluster.at(START + 5.0, lambda: replacing(cluster))

    with pytest.raises(WrongClusterError, match="data was replaced during the run"):
        scanned(replaced)
