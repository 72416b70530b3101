"""From everything that a run gathered to its report."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from lockdoctor.analysis.analyze import _with_loss, analyze
from lockdoctor.analysis.history_record import run_record
from lockdoctor.analysis.scan_data import ScanData, SessionData
from lockdoctor.evidence.coverage import CoverageGapReason, Part
from lockdoctor.evidence.keys import ByDesign, Rewritten
from lockdoctor.evidence.queue import HandedOver, LossSeenBefore
from lockdoctor.inference.deadlines import Leadership
from lockdoctor.inference.queue_activity import (
    KeyDeleted,
    KeyPut,
    WatchEvent,
    WatchGap,
    WatchProgress,
)
from lockdoctor.locks.leases import NO_LEASE, LeadershipProbe, LeaseId, LeaseSample
from lockdoctor.locks.locks import Kind, LockId, LockKey, Recipe
from lockdoctor.locks.policy import Limits, Policy, Rule
from lockdoctor.model.prior_runs import NO_PRIOR_RUNS, PriorHold, PriorLoss
from lockdoctor.model.run_record import CachedVerdict, CacheUpdate
from lockdoctor.model.verdict import Advice, Confidence, Severity, Verdict, VerdictKind
from tests.support.factories.reports import a_key, a_lock_report, a_verdict
from tests.support.factories.scans import HOLDER, READINGS, scan_data_of
from tests.support.simulated_lease import LEASE

WAITER = a_key(lock=b"/l/q", lease_id=77, create_revision=20)


def test_a_leaked_lock_that_keeps_others_out_is_asked_about() -> None:
    """One finding, WARNING, held for the time watched."""
    report = analyze(scan_data_of([HOLDER, WAITER]))

    assert [finding.kind for finding in report.findings] == [VerdictKind.SUSPECTED_LEAK]
    assert report.severity is Severity.WARNING
    assert report.renewals == 2
    (lock,) = report.all_locks
    assert lock.age is not None
    assert lock.age.at_least_s == 45.0


def test_the_limit_turns_the_suspicion_into_a_leak() -> None:
    """Once it is said how long a hold may last, a hold watched for longer is leaked."""
    data = scan_data_of([HOLDER], policy=Policy(overrides=Limits(max_hold_s=45.0)))

    assert [finding.kind for finding in analyze(data).findings] == [VerdictKind.LEAKED_LOCK]


def test_a_hold_that_began_meanwhile_is_not_accused() -> None:
    """The same key with another create revision is another hold: the lock was handed over."""
    again = a_key(lock=b"/l/q", lease_id=LEASE, create_revision=500)
    gone = KeyDeleted(seen_at=20.0, key=HOLDER.key, revision=400)
    report = analyze(scan_data_of([HOLDER], [again], gone, KeyPut(seen_at=21.0, key=again)))

    assert report.findings == ()
    assert report.all_locks[0].verdict.kind is VerdictKind.HEALTHY
    assert report.all_locks[0].activity.hand_overs == 1


def test_a_waiter_that_moved_up_is_not_accused() -> None:
    """Whoever got the lock while we watched has not held it long, however long it waited."""
    waiter = a_key(lock=b"/l/q", lease_id=77, create_revision=20)
    gone = KeyDeleted(seen_at=20.0, key=HOLDER.key, revision=400)
    report = analyze(scan_data_of([HOLDER, waiter], [waiter], gone))

    assert report.findings == ()


def test_a_lock_that_is_gone_at_the_end_is_still_reported() -> None:
    """What was there at the beginning is never dropped from the report."""
    gone = KeyDeleted(seen_at=20.0, key=HOLDER.key, revision=400)
    report = analyze(scan_data_of([HOLDER], [], gone))

    assert [lock.verdict.kind for lock in report.all_locks] == [VerdictKind.HEALTHY]


def test_nobody_waits_for_a_lock_that_is_gone_at_the_end() -> None:
    """Its waiter has left, too: how long it waited was not seen."""
    waiter = a_key(lock=b"/l/q", lease_id=LeaseId(3), create_revision=90)
    short = Policy(overrides=Limits(max_wait_s=5.0))
    (lock,) = analyze(scan_data_of([HOLDER, waiter], [], policy=short)).all_locks

    assert [verdict.kind for verdict in lock.verdicts] == [VerdictKind.HEALTHY]
    assert lock.verdict.evidence == (HandedOver(1, watched_s=45.0),)


def test_a_lock_that_stood_only_in_between_is_reported() -> None:
    """A worker whose lock was free at both readings is healthy, not missing."""
    events = (
        KeyPut(seen_at=5.0, key=HOLDER),
        KeyDeleted(seen_at=8.0, key=HOLDER.key, revision=300),
    )
    (lock,) = analyze(scan_data_of([], [], *events)).all_locks

    assert (lock.lock.name, lock.verdict.kind) == (b"/l/q", VerdictKind.HEALTHY)
    assert lock.activity.releases == 1


def test_a_lock_taken_after_the_last_reading_is_not_called_released() -> None:
    """It was only seen to be taken; one that was seen to leave was released."""
    taken = KeyPut(seen_at=44.9, key=HOLDER)
    left = KeyDeleted(seen_at=45.0, key=HOLDER.key, revision=400)

    assert analyze(scan_data_of([], [], taken)).all_locks == ()
    (lock,) = analyze(scan_data_of([], [], taken, left)).all_locks
    assert lock.activity.releases == 1


def test_attempts_that_gave_up_were_kept_out() -> None:
    """Attempts seen to come and go are evidence, and their sessions are known."""
    events: list[WatchEvent] = []
    for number in (1, 2):
        attempt = a_key(lock=b"/l/q", lease_id=80 + number, create_revision=200 + number)
        events.append(KeyPut(seen_at=5.0 * number, key=attempt))
        gone = KeyDeleted(seen_at=5.0 * number + 3, key=attempt.key, revision=300 + number)
        events += [gone, WatchProgress(seen_at=40.0, revision=310)]
    report = analyze(scan_data_of([HOLDER], None, *events))

    assert report.all_locks[0].activity.gave_up == 2
    assert report.findings[0].confidence is Confidence.POSSIBLE


def test_a_run_without_a_second_reading_of_the_keys_accuses_nobody() -> None:
    """Without the keys at the end nothing is known to have stood, and the report says so."""
    data = scan_data_of([HOLDER])
    data = replace(data, prefixes=(replace(data.prefixes[0], last=None),), interrupted="lost")
    report = analyze(data)

    assert report.all_locks[0].age is not None
    assert report.all_locks[0].age.at_least_s == 0.0
    assert any(coverage_gaps.what == Part.KEYS_AT_END for coverage_gaps in report.coverage_gaps)


def test_a_gap_in_the_watch_is_reported() -> None:
    """What the watch missed is among what was not seen."""
    report = analyze(scan_data_of([HOLDER], None, WatchGap(seen_at=1.0, why="compacted")))

    assert [coverage_gaps.why for coverage_gaps in report.coverage_gaps] == ["compacted"]


def test_leases_that_were_not_read_are_counted() -> None:
    """Look-ups that brought nothing are counted by their reason."""
    data = replace(
        scan_data_of([HOLDER]), samples={}, unread={LEASE: "denied", LeaseId(3): "denied"}
    )
    report = analyze(data)

    assert [
        (coverage_gaps.what, coverage_gaps.count) for coverage_gaps in report.coverage_gaps
    ] == [(Part.LEASES, 2)]
    assert report.all_locks[0].verdict.kind is VerdictKind.UNDETERMINED


@pytest.mark.parametrize("value", [b"x", b""])
def test_data_among_the_keys_is_not_called_eternal_locks(value: bytes) -> None:
    """A few keys without leases are shown as unknown; many are data and counted; none accused."""
    data = [a_key(b"/l/%d" % n, value=value, lease_id=NO_LEASE) for n in range(11)]
    compact_samples = analyze(scan_data_of(data[:2]))
    many = analyze(scan_data_of(data))

    assert [lock.verdict.kind for lock in compact_samples.all_locks] == [
        VerdictKind.UNDETERMINED
    ] * 2
    assert (compact_samples.findings, many.findings, many.all_locks) == ((), (), ())
    assert [(coverage_gaps.what, coverage_gaps.count) for coverage_gaps in many.coverage_gaps] == [
        (Part.KEYS_WITHOUT_LEASE, 11)
    ]


def test_numbers_that_only_look_like_leases_are_data() -> None:
    """Many keys that end in digits make no queue: no layout proves that they are locks."""
    hexadecimal = [a_key(b"/l/seen/%016x" % n, lease_id=NO_LEASE) for n in range(6)]
    decimal = [a_key(b"/l/locks/%d" % n, value=b"{}", lease_id=NO_LEASE) for n in range(1, 7)]
    report = analyze(scan_data_of([*hexadecimal, *decimal]))

    assert (report.all_locks, report.findings) == ((), ())
    assert [
        (coverage_gaps.what, coverage_gaps.count) for coverage_gaps in report.coverage_gaps
    ] == [(Part.KEYS_WITHOUT_LEASE, 12)]


def test_a_plain_key_that_is_deleted_was_no_lock_that_was_released() -> None:
    """Data come and go."""
    assert analyze(scan_data_of([a_key(b"/l/x", lease_id=NO_LEASE)], [])).all_locks == ()


def a_patroni_cluster(*, leader_lease: int = NO_LEASE) -> list[LockKey]:
    """A leader's key, one member that is alive, and the cluster's state, as Patroni keeps them."""
    member = b'{"conn_url": "postgres://b", "api_url": "http://b"}'
    names = (b"config", b"failover", b"history", b"initialize", b"status", b"sync")
    return [
        *(a_key(b"/l/pg/" + name, value=b"{}", lease_id=NO_LEASE) for name in names),
        a_key(b"/l/pg/leader", value=b"node-a", lease_id=leader_lease),
        a_key(b"/l/pg/members/node-b", value=member, lease_id=LEASE),
    ]


def test_patronis_leader_without_a_lease_is_the_finding_and_its_state_is_data() -> None:
    """The leader may be gone, with its member's key: any member tells that it is Patroni."""
    report = analyze(scan_data_of(a_patroni_cluster()))
    (finding,) = report.findings

    assert (finding.kind, finding.key) == (VerdictKind.ETERNAL_LOCK, b"/l/pg/leader")
    assert (finding.severity, finding.confidence) == (Severity.CRITICAL, Confidence.PROVEN)
    assert {lock.lock.name for lock in report.all_locks} == {
        b"/l/pg/leader",
        b"/l/pg/members/node-b",
    }
    (coverage_gaps,) = report.coverage_gaps
    assert (coverage_gaps.what, coverage_gaps.count) == (Part.KEYS_WITHOUT_LEASE, 6)
    assert (
        coverage_gaps.why is CoverageGapReason.DATA_BESIDE_LOCKS
    )  # --kind lock would change nothing


@pytest.mark.parametrize("is_led", [True, False])
def test_what_a_product_keeps_beside_its_locks_is_data_whatever_is_stated(
    is_led: bool,  # noqa: FBT001
) -> None:
    """A kind that is stated for a whole prefix makes no lock of Patroni's or Vitess's data."""
    patroni = [key for key in a_patroni_cluster() if is_led or key.key != b"/l/pg/leader"]
    lease = LeaseId(77)
    vitess = [
        a_key(b"/l/vt/keyspaces/main/Keyspace", value=b"\x0a", lease_id=NO_LEASE),
        a_key(b"/l/vt/keyspaces/main/locks/%d" % lease, value=b"{}", lease_id=lease),
    ]
    stated = Policy(overrides=Limits(kind=Kind.LOCK))
    report = analyze(scan_data_of([*patroni, *vitess], policy=stated))

    judged = {lock.lock.name for lock in report.all_locks} - {b"/l/pg/leader"}
    assert judged == {b"/l/pg/members/node-b", b"/l/vt/keyspaces/main"}


def test_a_check_finds_no_mere_possibility_that_the_waits_made_of_a_likely_leak() -> None:
    """Whose session waits for another lock is but possibly a leak: the other lock is told."""
    waiting = [a_key(lock=b"/l/q", lease_id=n, create_revision=20 + n) for n in (5, 6)]
    behind = a_key(lock=b"/l/x", lease_id=LEASE, create_revision=30)
    keys = [HOLDER, *waiting, a_key(lock=b"/l/x", lease_id=9, create_revision=9), behind]
    held = PriorHold(first_answered_at=-400.0, last_asked_at=-1.0, held_first_answered_at=-400.0)
    past = replace(NO_PRIOR_RUNS, holds={HOLDER.hold: held})
    found = {}
    for suspects in (True, False):
        data = scan_data_of(keys, policy=Policy(is_alerting=not suspects))
        report = analyze(replace(data, past=past))
        (lock,) = (each for each in report.all_locks if each.lock.name == b"/l/q")
        found[suspects] = lock.verdict

    assert {verdict.kind for verdict in found.values()} == {VerdictKind.SUSPECTED_LEAK}
    assert {verdict.confidence for verdict in found.values()} == {Confidence.POSSIBLE}
    assert (found[True].severity, found[False].severity) == (Severity.WARNING, Severity.OK)


def test_ignored_keys_are_counted() -> None:
    """What the policy ignores is not judged, and said."""
    policy = Policy(rules=(Rule(b"/l/", Limits(kind=Kind.IGNORE)),))
    report = analyze(scan_data_of([HOLDER], policy=policy))

    assert report.all_locks == ()
    assert [coverage_gaps.count for coverage_gaps in report.coverage_gaps] == [1]


def test_a_leader_change_is_no_renewal() -> None:
    """Rises across a change of the leader leave the lock undetermined."""
    late = [
        *READINGS[:1],
        *(replace(r, raft_term=3) for r in READINGS[1:2] if isinstance(r, LeaseSample)),
    ]
    data = replace(
        scan_data_of([HOLDER]),
        samples={LEASE: late},
        leadership=Leadership.of(late, [LeadershipProbe(44.5, 3, 8)]),
    )
    report = analyze(data)

    assert report.findings == ()
    assert report.renewals == 0


def test_a_registration_written_anew_onto_fresh_leases_is_healthy() -> None:
    """Kubernetes renews no lease: it writes its entry again, and that is what keeps it alive."""
    entry = a_key(b"/l/masterleases/x", lease_id=5, value=b"k8s\x00", version=4)
    report = analyze(scan_data_of([entry], [replace(entry, lease_id=LeaseId(6), version=6)]))
    (lock,) = report.all_locks

    assert lock.verdict.kind is VerdictKind.HEALTHY
    assert lock.verdict.evidence == (ByDesign("registration"), Rewritten(2, 45.0))


def test_a_reader_that_outlasts_the_one_before_it_is_no_new_hold() -> None:
    """Readers hold together: who moves to the front when another leaves has held all along."""
    first, second = (
        a_key(b"/l/rw/read/%d" % (10**18 + n), lease_id=n, create_revision=n) for n in (3, LEASE)
    )
    gone = KeyDeleted(seen_at=20.0, key=first.key, revision=400)
    (lock,) = analyze(scan_data_of([first, second], [second], gone)).all_locks

    assert lock.verdict.confidence is Confidence.POSSIBLE
    assert lock.age is not None
    assert lock.age.at_least_s == 45.0


def test_what_is_kept_of_those_who_come_and_go() -> None:
    """The two readings of the keys are put together: each contender once, since when, till when."""
    leaving, staying, coming = (
        a_key(lock=b"/l/q", lease_id=LEASE + place, create_revision=10 + place)
        for place in range(3)
    )
    data = scan_data_of([leaving, staying], [staying, coming])

    kept = {
        seen.hold: (seen.first_answered_at, seen.last_asked_at, seen.held_first_answered_at)
        for seen in run_record(data, analyze(data), "scan", "limits").holds
    }

    assert kept == {
        leaving.hold: (0.0, 0.0, 0.0),
        staying.hold: (0.0, 45.0, 45.0),
        coming.hold: (45.0, 45.0, None),
    }


def losses(data: ScanData, *names: bytes) -> dict[bytes, tuple[VerdictKind, ...]]:
    """The verdicts of a check on each lock, where an earlier run saw these locks lost."""
    past = tuple(
        PriorLoss(lock=LockId(name, Recipe.GO_MUTEX), key=name + b"/1", run_at=-100.0)
        for name in names
    )
    data = replace(data, past=replace(NO_PRIOR_RUNS, losses=past))
    found = analyze(data).all_locks
    assert all((each.prefix, each.traces) == (b"/l/", data.traces) for each in found)
    return {each.lock.name: tuple(verdict.kind for verdict in each.verdicts) for each in found}


def test_a_check_reports_the_losses_that_an_earlier_run_saw() -> None:
    """Below its own prefixes: first on a lock that is fine, and on one that is free."""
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


def test_a_loss_of_an_earlier_run_says_which_key_and_how_long_ago() -> None:
    """It is likely at most: what happened since is not known. A loss of this run replaces it."""
    loss = PriorLoss(lock=LockId(b"/l/q", Recipe.GO_MUTEX), key=b"/l/q/1", run_at=-100.0)
    report = a_lock_report(None, a_verdict(VerdictKind.HEALTHY))
    verdict = _with_loss(report, loss, 45.0).verdict

    assert verdict == Verdict(
        kind=VerdictKind.LOST_LOCK,
        severity=Severity.WARNING,
        confidence=Confidence.LIKELY,
        lock=report.lock.id,
        key=b"/l/q/1",
        leases=(),
        evidence=(LossSeenBefore(run_at=-100.0, ago_s=145.0),),
        remedy=Advice.STOP_OLD_HOLDER,
    )
    seen = a_lock_report(None, a_verdict(VerdictKind.LOST_LOCK))
    assert _with_loss(seen, loss, 45.0) is seen


def test_the_settled_locks_of_a_check_are_summed_up_by_prefix() -> None:
    """Those that it did not examine; the leases are counted where there was a list."""
    state = CachedVerdict(
        kind=Kind.ELECTION,
        verdict=VerdictKind.UNDETERMINED,
        held_since=-55.0,
        not_before=-75.0,
        until=900.0,
        ends_by=10.0,
        raft_term=2,
    )
    kept = [(a_key(lock=name, lease_id=9), state) for name in (b"/l/a", b"/l/b", b"/m/c")]
    sessions = SessionData(listed=(LEASE, LeaseId(9)))
    data = replace(scan_data_of([HOLDER]), cached=CacheUpdate(turn=1, kept=kept), sessions=sessions)
    report = analyze(data)

    (found,) = report.cached
    assert (found.prefix, found.number, found.oldest.name) == (b"/l/", 2, b"/l/a")
    assert (found.oldest_s, found.longest_s) == (100.0, 120.0)
    assert found.verdict is VerdictKind.HEALTHY  # its lease was renewed, under the same term
    assert report.leases == 2
    unlisted = analyze(scan_data_of([HOLDER]))
    assert (unlisted.cached, unlisted.leases) == ((), 0)
    assert analyze(replace(data, sessions=SessionData(is_counted=False))).leases is None
