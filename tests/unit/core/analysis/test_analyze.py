"""Tests of `analyze`, which turns scan data into a report."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.analysis.across_runs.history_record import build_run_record
from lockdoctor.core.analysis.analyze import analyze
from lockdoctor.core.analysis.scan_data import ScanData, SessionData
from lockdoctor.core.evidence.coverage import CoverageGapReason, Part
from lockdoctor.core.evidence.keys import ByDesign, Rewritten
from lockdoctor.core.evidence.queue import EndingDetail, HoldEnded
from lockdoctor.core.inference.leadership import Leadership
from lockdoctor.core.inference.watch_events import (
    KeyDeleted,
    KeyPut,
    WatchEvent,
    WatchGap,
    WatchProgress,
)
from lockdoctor.core.locks.leases import NO_LEASE, LeadershipProbe, LeaseId, LeaseSample
from lockdoctor.core.locks.locks import Hold, Kind, LockId, LockKey, Recipe
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy
from lockdoctor.core.model.cached_verdicts import CachedVerdict, CacheUpdate
from lockdoctor.core.model.prior_runs import NO_PRIOR_RUNS, KeySightings, PriorFinding
from lockdoctor.core.model.verdict import Confidence, Severity, VerdictKind
from tests.support.factories.reports import a_key
from tests.support.factories.scans import HOLDER, LEASE_SAMPLES, scan_data_of
from tests.support.simulated_lease import LEASE

WAITER = a_key(lock=b"/l/q", lease_id=77, create_revision=20)


def test_held_lock_with_waiter_is_suspected_leak() -> None:
    report = analyze(scan_data_of([HOLDER, WAITER]))

    assert [finding.kind for finding in report.findings] == [VerdictKind.SUSPECTED_LEAK]
    assert report.severity is Severity.WARNING
    assert report.renewals == 2
    (lock,) = report.all_locks
    assert lock.age is not None
    assert lock.age.at_least_s == 45.0


def test_hold_that_reaches_max_hold_is_leaked() -> None:
    data = scan_data_of([HOLDER], policy=Policy(overrides=Limits(max_hold_s=45.0)))

    assert [finding.kind for finding in analyze(data).findings] == [VerdictKind.LEAKED_LOCK]


def test_lock_reacquired_during_the_scan_is_healthy() -> None:
    """The same key with a new create revision is a different hold."""
    reacquired = a_key(lock=b"/l/q", lease_id=LEASE, create_revision=500)
    deleted = KeyDeleted(seen_at=20.0, key=HOLDER.key, revision=400)
    report = analyze(
        scan_data_of([HOLDER], [reacquired], deleted, KeyPut(seen_at=21.0, key=reacquired))
    )

    assert report.findings == ()
    assert report.all_locks[0].verdict.kind is VerdictKind.HEALTHY
    assert report.all_locks[0].activity.hand_overs == 1


def test_waiter_promoted_during_the_scan_is_not_a_finding() -> None:
    """Time spent waiting does not count as time held."""
    waiter = a_key(lock=b"/l/q", lease_id=77, create_revision=20)
    deleted = KeyDeleted(seen_at=20.0, key=HOLDER.key, revision=400)
    report = analyze(scan_data_of([HOLDER, waiter], [waiter], deleted))

    assert report.findings == ()


def test_lock_released_during_the_scan_is_reported_as_healthy() -> None:
    deleted = KeyDeleted(seen_at=20.0, key=HOLDER.key, revision=400)
    report = analyze(scan_data_of([HOLDER], [], deleted))

    assert [lock.verdict.kind for lock in report.all_locks] == [VerdictKind.HEALTHY]


def test_max_wait_does_not_apply_to_a_lock_gone_by_the_end_of_the_scan() -> None:
    """The waiter left too, so its wait time is unknown."""
    waiter = a_key(lock=b"/l/q", lease_id=LeaseId(3), create_revision=90)
    short = Policy(overrides=Limits(max_wait_s=5.0))
    (lock,) = analyze(scan_data_of([HOLDER, waiter], [], policy=short)).all_locks

    assert [verdict.kind for verdict in lock.verdicts] == [VerdictKind.HEALTHY]
    assert lock.verdict.evidence == (HoldEnded(EndingDetail.UNKNOWN),)


def test_lock_held_only_between_key_reads_is_reported_as_healthy() -> None:
    events = (
        KeyPut(seen_at=5.0, key=HOLDER),
        KeyDeleted(seen_at=8.0, key=HOLDER.key, revision=300),
    )
    (lock,) = analyze(scan_data_of([], [], *events)).all_locks

    assert (lock.lock.name, lock.verdict.kind) == (b"/l/q", VerdictKind.HEALTHY)
    assert lock.activity.releases == 1


def test_lock_acquired_after_the_last_key_read_is_reported_only_if_released() -> None:
    acquired = KeyPut(seen_at=44.9, key=HOLDER)
    released = KeyDeleted(seen_at=45.0, key=HOLDER.key, revision=400)

    assert analyze(scan_data_of([], [], acquired)).all_locks == ()
    (lock,) = analyze(scan_data_of([], [], acquired, released)).all_locks
    assert lock.activity.releases == 1


def test_waiters_that_gave_up_are_counted() -> None:
    events: list[WatchEvent] = []
    for number in (1, 2):
        attempt = a_key(lock=b"/l/q", lease_id=80 + number, create_revision=200 + number)
        events.append(KeyPut(seen_at=5.0 * number, key=attempt))
        deleted = KeyDeleted(seen_at=5.0 * number + 3, key=attempt.key, revision=300 + number)
        events += [deleted, WatchProgress(seen_at=40.0, revision=310)]
    report = analyze(scan_data_of([HOLDER], None, *events))

    assert report.all_locks[0].activity.gave_up == 2
    assert report.findings[0].confidence is Confidence.POSSIBLE


def test_missing_final_key_read_gives_zero_age_and_a_coverage_gap() -> None:
    data = scan_data_of([HOLDER])
    data = replace(data, prefixes=(replace(data.prefixes[0], last=None),), interrupted="lost")
    report = analyze(data)

    assert report.all_locks[0].age is not None
    assert report.all_locks[0].age.at_least_s == 0.0
    assert any(gap.what == Part.KEYS_AT_END for gap in report.coverage_gaps)


def test_watch_gap_is_reported_as_a_coverage_gap() -> None:
    report = analyze(scan_data_of([HOLDER], None, WatchGap(seen_at=1.0, why="compacted")))

    assert [gap.why for gap in report.coverage_gaps] == ["compacted"]


def test_unread_leases_are_counted_in_one_coverage_gap() -> None:
    data = replace(
        scan_data_of([HOLDER]), samples={}, unread={LEASE: "denied", LeaseId(3): "denied"}
    )
    report = analyze(data)

    assert [(gap.what, gap.count) for gap in report.coverage_gaps] == [(Part.LEASES, 2)]
    assert report.all_locks[0].verdict.kind is VerdictKind.UNDETERMINED


@pytest.mark.parametrize("value", [b"x", b""])
def test_keys_without_leases_are_not_eternal_locks(value: bytes) -> None:
    """A few such keys are listed as undetermined. Many are treated as data and only counted."""
    keys = [a_key(b"/l/%d" % n, value=value, lease_id=NO_LEASE) for n in range(11)]
    few = analyze(scan_data_of(keys[:2]))
    many = analyze(scan_data_of(keys))

    assert [lock.verdict.kind for lock in few.all_locks] == [VerdictKind.UNDETERMINED] * 2
    assert (few.findings, many.findings, many.all_locks) == ((), (), ())
    assert [(gap.what, gap.count) for gap in many.coverage_gaps] == [(Part.KEYS_WITHOUT_LEASE, 11)]


def test_plain_keys_ending_in_lease_like_numbers_are_data() -> None:
    hexadecimal = [a_key(b"/l/seen/%016x" % n, lease_id=NO_LEASE) for n in range(6)]
    decimal = [a_key(b"/l/locks/%d" % n, value=b"{}", lease_id=NO_LEASE) for n in range(1, 7)]
    report = analyze(scan_data_of([*hexadecimal, *decimal]))

    assert (report.all_locks, report.findings) == ((), ())
    assert [(gap.what, gap.count) for gap in report.coverage_gaps] == [
        (Part.KEYS_WITHOUT_LEASE, 12)
    ]


def test_deleted_plain_key_is_not_a_released_lock() -> None:
    assert analyze(scan_data_of([a_key(b"/l/x", lease_id=NO_LEASE)], [])).all_locks == ()


def a_patroni_cluster(*, leader_lease: int = NO_LEASE) -> list[LockKey]:
    """Return Patroni's keys: the leader key, one live member and the cluster state."""
    member = b'{"conn_url": "postgres://b", "api_url": "http://b"}'
    names = (b"config", b"failover", b"history", b"initialize", b"status", b"sync")
    return [
        *(a_key(b"/l/pg/" + name, value=b"{}", lease_id=NO_LEASE) for name in names),
        a_key(b"/l/pg/leader", value=b"node-a", lease_id=leader_lease),
        a_key(b"/l/pg/members/node-b", value=member, lease_id=LEASE),
    ]


def test_patroni_leader_without_a_lease_is_eternal_and_its_state_is_data() -> None:
    """Any member key identifies Patroni, even if the leader's own member key is gone."""
    report = analyze(scan_data_of(a_patroni_cluster()))
    (finding,) = report.findings

    assert (finding.kind, finding.key) == (VerdictKind.ETERNAL_LOCK, b"/l/pg/leader")
    assert (finding.severity, finding.confidence) == (Severity.CRITICAL, Confidence.PROVEN)
    assert {lock.lock.name for lock in report.all_locks} == {
        b"/l/pg/leader",
        b"/l/pg/members/node-b",
    }
    (gap,) = report.coverage_gaps
    assert (gap.what, gap.count) == (Part.KEYS_WITHOUT_LEASE, 6)
    assert gap.why is CoverageGapReason.DATA_BESIDE_LOCKS  # --kind lock would change nothing


@pytest.mark.parametrize("is_led", [True, False])
def test_kind_lock_does_not_turn_patroni_or_vitess_data_into_locks(
    is_led: bool,  # noqa: FBT001
) -> None:
    patroni = [key for key in a_patroni_cluster() if is_led or key.key != b"/l/pg/leader"]
    lease = LeaseId(77)
    vitess = [
        a_key(b"/l/vt/keyspaces/main/Keyspace", value=b"\x0a", lease_id=NO_LEASE),
        a_key(b"/l/vt/keyspaces/main/locks/%d" % lease, value=b"{}", lease_id=lease),
    ]
    configured = Policy(overrides=Limits(kind=Kind.LOCK))
    report = analyze(scan_data_of([*patroni, *vitess], policy=configured))

    names = {lock.lock.name for lock in report.all_locks} - {b"/l/pg/leader"}
    assert names == {b"/l/pg/members/node-b", b"/l/vt/keyspaces/main"}


def test_suspected_leak_whose_holder_waits_is_ok_when_alerting() -> None:
    """The holder waits for another lock, so the leak is only possible and does not alert."""
    waiting = [a_key(lock=b"/l/q", lease_id=n, create_revision=20 + n) for n in (5, 6)]
    behind = a_key(lock=b"/l/x", lease_id=LEASE, create_revision=30)
    keys = [HOLDER, *waiting, a_key(lock=b"/l/x", lease_id=9, create_revision=9), behind]
    held = KeySightings(first_answered_at=-400.0, last_asked_at=-1.0, held_first_answered_at=-400.0)
    prior_runs = replace(NO_PRIOR_RUNS, holds={HOLDER.hold: held})
    verdicts = {}
    for suspects in (True, False):
        data = scan_data_of(keys, policy=Policy(is_alerting=not suspects))
        report = analyze(replace(data, loaded_prior_runs=prior_runs))
        (lock,) = (
            lock_report for lock_report in report.all_locks if lock_report.lock.name == b"/l/q"
        )
        verdicts[suspects] = lock.verdict

    assert {verdict.kind for verdict in verdicts.values()} == {VerdictKind.SUSPECTED_LEAK}
    assert {verdict.confidence for verdict in verdicts.values()} == {Confidence.POSSIBLE}
    assert (verdicts[True].severity, verdicts[False].severity) == (Severity.WARNING, Severity.OK)


def test_ignored_keys_are_counted_but_not_analyzed() -> None:
    policy = Policy(tables=(ConfigTable(b"/l/", Limits(kind=Kind.IGNORE)),))
    report = analyze(scan_data_of([HOLDER], policy=policy))

    assert report.all_locks == ()
    assert [gap.count for gap in report.coverage_gaps] == [1]


def test_ttl_increase_across_a_leader_change_is_not_a_renewal() -> None:
    late = [
        *LEASE_SAMPLES[:1],
        *(replace(r, raft_term=3) for r in LEASE_SAMPLES[1:2] if isinstance(r, LeaseSample)),
    ]
    data = replace(
        scan_data_of([HOLDER]),
        samples={LEASE: late},
        leadership=Leadership.from_samples(late, [LeadershipProbe(44.5, 3, 8)]),
    )
    report = analyze(data)

    assert report.findings == ()
    assert report.renewals == 0


def test_registration_rewritten_with_a_new_lease_is_healthy() -> None:
    """Kubernetes never renews the lease. It rewrites the key with a new one."""
    entry = a_key(b"/l/masterleases/x", lease_id=5, value=b"k8s\x00", version=4)
    report = analyze(scan_data_of([entry], [replace(entry, lease_id=LeaseId(6), version=6)]))
    (lock,) = report.all_locks

    assert lock.verdict.kind is VerdictKind.HEALTHY
    assert lock.verdict.evidence == (ByDesign("registration"), Rewritten(2, 45.0))


def test_read_lock_keeps_its_age_when_an_earlier_reader_leaves() -> None:
    """Readers share the lock, so the second one has held it all along."""
    first, second = (
        a_key(b"/l/rw/read/%d" % (10**18 + n), lease_id=n, create_revision=n) for n in (3, LEASE)
    )
    deleted = KeyDeleted(seen_at=20.0, key=first.key, revision=400)
    (lock,) = analyze(scan_data_of([first, second], [second], deleted)).all_locks

    assert lock.verdict.confidence is Confidence.POSSIBLE
    assert lock.age is not None
    assert lock.age.at_least_s == 45.0


def test_run_record_merges_both_key_reads_into_one_row_per_hold() -> None:
    leaving, staying, coming = (
        a_key(lock=b"/l/q", lease_id=LEASE + place, create_revision=10 + place)
        for place in range(3)
    )
    data = scan_data_of([leaving, staying], [staying, coming])

    times = {
        row.hold: (row.first_answered_at, row.last_asked_at, row.held_first_answered_at)
        for row in build_run_record(data, analyze(data), "scan", "limits").holds
    }

    assert times == {
        leaving.hold: (0.0, 0.0, 0.0),
        staying.hold: (0.0, 45.0, 45.0),
        coming.hold: (45.0, 45.0, None),
    }


def losses(data: ScanData, *names: bytes) -> dict[bytes, tuple[VerdictKind, ...]]:
    """Return each lock's verdict kinds, given that prior runs saw the named locks lost 3 times."""
    prior_losses = tuple(
        PriorFinding(
            kind=VerdictKind.LOST_LOCK,
            lock=LockId(name, Recipe.GO_MUTEX),
            hold=Hold(name + b"/1", number),
            since_at=-700.0 * number,
            runs=1,
        )
        for name in names
        for number in (1, 2, 3)
    )
    data = replace(data, loaded_prior_runs=replace(NO_PRIOR_RUNS, losses=prior_losses))
    reports = analyze(data).all_locks
    assert all((report.prefix, report.traces) == (b"/l/", data.traces) for report in reports)
    return {
        report.lock.name: tuple(verdict.kind for verdict in report.verdicts) for report in reports
    }


def test_alerting_run_reports_prior_losses_under_its_prefixes() -> None:
    check = Policy(is_alerting=True)
    lost = VerdictKind.LOST_LOCK

    assert losses(scan_data_of([HOLDER], policy=check), b"/l/q", b"/l/free", b"/m/x") == {
        b"/l/q": (lost, VerdictKind.SUSPECTED_LEAK),
        b"/l/free": (lost,),
    }
    assert losses(scan_data_of([HOLDER]), b"/l/free") == {b"/l/q": (VerdictKind.SUSPECTED_LEAK,)}
    registered = Policy(is_alerting=True, overrides=Limits(kind=Kind.REGISTRATION))
    assert losses(scan_data_of([HOLDER], policy=registered), b"/l/q", b"/l/free") == {
        b"/l/q": (VerdictKind.HEALTHY,)
    }


def test_cached_verdicts_are_summarized_by_prefix() -> None:
    state = CachedVerdict(
        kind=Kind.ELECTION,
        verdict=VerdictKind.UNDETERMINED,
        held_since=-55.0,
        not_before=-75.0,
        valid_until=900.0,
        expires_by=10.0,
        raft_term=2,
    )
    cached = [(a_key(lock=name, lease_id=9), state) for name in (b"/l/a", b"/l/b", b"/m/c")]
    sessions = SessionData(listed=(LEASE, LeaseId(9)))
    data = replace(
        scan_data_of([HOLDER]), cached=CacheUpdate(turn=1, skipped=cached), sessions=sessions
    )
    report = analyze(data)

    (summary,) = report.cached
    assert (summary.prefix, summary.lock_count, summary.oldest.name) == (b"/l/", 2, b"/l/a")
    assert (summary.oldest_s, summary.longest_s) == (100.0, 120.0)
    assert summary.verdict is VerdictKind.HEALTHY  # its lease was renewed, under the same term
    assert report.lease_count == 2
    unlisted = analyze(scan_data_of([HOLDER]))
    assert (unlisted.cached, unlisted.lease_count) == ((), 0)
    assert analyze(replace(data, sessions=SessionData(was_listed=False))).lease_count is None
