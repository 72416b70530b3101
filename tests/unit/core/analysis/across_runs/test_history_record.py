"""The record that a run stores in the history for later runs."""

from datetime import date

from msgspec.structs import replace

from lockdoctor.core.analysis.across_runs.history_record import build_run_record
from lockdoctor.core.analysis.analyze import analyze
from lockdoctor.core.analysis.scan_data import ScanData, SessionData
from lockdoctor.core.evidence.process_data import CreatorSite, Frame
from lockdoctor.core.evidence.processes import CreatorPlace
from lockdoctor.core.inference.watch_events import KeyDeleted, KeyPut, WatchEvent
from lockdoctor.core.locks.grouping import group_into_locks
from lockdoctor.core.locks.leases import LeadershipProbe, LeaseId, LeaseSample
from lockdoctor.core.locks.locks import Kind, LockId, Recipe
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy
from lockdoctor.core.locks.progress_page import Progress
from lockdoctor.core.model.cached_verdicts import CacheUpdate
from lockdoctor.core.model.prior_runs import RevisionTime
from lockdoctor.core.model.verdict import Accepted, Severity, VerdictKind
from tests.support.factories.processes import a_process
from tests.support.factories.reports import a_key, a_lock_report
from tests.support.factories.scans import HOLDER, LEASE_SAMPLES, a_snapshot, scan_data_of
from tests.support.simulated_lease import LEASE

IDLE = LeaseId(0x99)
WAITER = a_key(lock=b"/l/q", lease_id=77, create_revision=20)


def data(**changes: object) -> ScanData:
    """Return scan data with a renewed lock and a renewed keyless lease."""
    idle = [replace(sample, lease_id=IDLE, attached_keys=()) for sample in LEASE_SAMPLES]
    sessions = SessionData(
        first_listed_at={LEASE: 0.0, IDLE: 0.0},
        at_start=frozenset({IDLE}),
        listed=(LEASE, IDLE),
        keyless=frozenset({IDLE}),
    )
    scan_data = replace(
        scan_data_of([HOLDER]),
        samples={LEASE: LEASE_SAMPLES, IDLE: idle},
        sessions=sessions,
        probes=(LeadershipProbe(44.5, 2, 7),),
    )
    return replace(scan_data, **changes)


def test_record_has_run_metadata_revision_times_and_samples() -> None:
    scan_data = data()

    record = build_run_record(scan_data, analyze(scan_data), "scan", "limits")

    assert (record.command, record.judged_by) == ("scan", "limits")
    assert (record.started_at, record.ended_at) == (0.0, 45.0)
    assert (record.cluster_id, record.raft_term, record.prefixes) == (1, 2, (b"/l/",))
    assert record.probes == scan_data.probes
    assert record.revision_times == tuple(
        RevisionTime(asked_at=at, answered_at=at, revision=revision)
        for at, revision in ((0.0, 100), (45.0, 1000))
    )
    assert list(record.samples) == [LEASE, IDLE]
    assert list(record.samples[LEASE]) == LEASE_SAMPLES


def test_record_has_the_severity_and_findings() -> None:
    scan_data = replace(scan_data_of([HOLDER, WAITER]), samples={LEASE: LEASE_SAMPLES})

    record = build_run_record(scan_data, analyze(scan_data), "scan", "limits")

    assert record.severity is Severity.WARNING
    (finding,) = record.findings
    assert finding.kind is VerdictKind.SUSPECTED_LEAK
    assert finding.hold == HOLDER.hold


def test_record_has_the_call_sites_that_leaked_sessions() -> None:
    frame = Frame("acme/locks.Take", "take.go:40")
    places = (
        CreatorSite(frame=frame, sessions=9, added=None, ended=4),
        CreatorSite(frame=None, sessions=3, added=None, ended=3),
        CreatorSite(frame=frame._replace(place="take.go:50"), sessions=2, added=None, ended=0),
    )
    processes = (
        a_process(name="orders", creators=places, profiles=1),
        a_process(name="jobs", profiles=1),
        a_process(name="old Go"),
    )
    scan_data = data()

    record = build_run_record(
        scan_data, replace(analyze(scan_data), processes=processes), "scan", "limits"
    )

    leaking = CreatorPlace("acme/locks.Take", "take.go:40", 4)
    assert record.creators == {"orders": [leaking], "jobs": []}


def test_single_key_read_records_one_revision_time() -> None:
    (prefix,) = scan_data_of([HOLDER]).prefixes
    for last in (None, prefix.first):
        scan_data = data(prefixes=(replace(prefix, last=last),))

        record = build_run_record(scan_data, analyze(scan_data), "scan", "limits")

        assert [revision_time.revision for revision_time in record.revision_times] == [
            a_snapshot().revision
        ]
        (hold,) = record.holds
        assert (hold.hold, hold.last_asked_at, hold.held_first_answered_at) == (
            HOLDER.hold,
            0.0,
            0.0,
        )


def test_sessions_are_recorded_only_if_leases_were_listed() -> None:
    scan_data = data()
    uncounted = data(sessions=SessionData(was_listed=False))

    record = build_run_record(scan_data, analyze(scan_data), "scan", "limits")
    unknown = build_run_record(uncounted, analyze(uncounted), "scan", "limits")

    assert record.listed is not None
    assert (record.sessions, record.listed.sessions) == (1, (IDLE,))
    assert tuple(record.listed.lease_ids) == (LEASE, IDLE)
    assert (unknown.sessions, unknown.listed) == (None, None)


def test_record_has_each_key_with_its_lease_and_lock_across_prefixes() -> None:
    waiter = a_key(lock=b"/l/q", lease_id=77, create_revision=20)
    elsewhere = a_key(lock=b"/m/r", lease_id=9, create_revision=5)
    (prefix,) = scan_data_of([HOLDER, waiter]).prefixes
    other = replace(
        prefix,
        prefix=b"/m/",
        first=a_snapshot(elsewhere),
        last=a_snapshot(elsewhere, at=45.0),
        first_locks=group_into_locks([elsewhere], b"/m/", Policy()),
    )
    scan_data = data(prefixes=(replace(prefix, last=None), other))

    record = build_run_record(scan_data, analyze(scan_data), "scan", "limits")

    assert [(row.hold, row.lease_id, row.lock) for row in record.holds] == [
        (HOLDER.hold, LEASE, LockId(b"/l/q", Recipe.GO_MUTEX)),
        (waiter.hold, 77, LockId(b"/l/q", Recipe.GO_MUTEX)),
        (elsewhere.hold, 9, LockId(b"/m/r", Recipe.GO_MUTEX)),
    ]


def test_foreign_key_that_blocks_a_queue_is_recorded_once() -> None:
    outside = a_key(b"/l/q/config", lease_id=5, create_revision=1)
    scan_data = scan_data_of([outside, HOLDER])

    record = build_run_record(scan_data, analyze(scan_data), "scan", "limits")

    assert sorted(row.hold for row in record.holds) == [HOLDER.hold, outside.hold]


def test_hold_is_recorded_from_the_first_key_read_in_which_it_held() -> None:
    waiter = a_key(lock=b"/l/q", lease_id=77, create_revision=20)
    for first, last, since in (
        ([HOLDER], [HOLDER], 0.0),
        ([HOLDER, waiter], [waiter], 45.0),
        ([HOLDER, waiter], [HOLDER, waiter], None),
    ):
        scan_data = scan_data_of(first, last)
        record = build_run_record(scan_data, analyze(scan_data), "scan", "limits")
        row = {seen.hold: seen for seen in record.holds}[last[-1].hold]

        assert (row.first_answered_at, row.held_first_answered_at) == (0.0, since)


def test_samples_from_before_the_run_are_not_recorded_again() -> None:
    first = LEASE_SAMPLES[0]
    assert isinstance(first, LeaseSample)
    samples = {**data().samples, LEASE: [replace(first, asked_at=-1.0), *LEASE_SAMPLES]}
    scan_data = data(started_at=first.asked_at, samples=samples)

    record = build_run_record(scan_data, analyze(scan_data), "scan", "limits")

    assert list(record.samples[LEASE]) == LEASE_SAMPLES


def test_hold_seen_starting_is_recorded_from_its_watch_event() -> None:
    waiter = a_key(lock=b"/l/q", lease_id=77, create_revision=20)
    left = KeyDeleted(seen_at=20.0, key=HOLDER.key, revision=400)
    acquired = a_key(lock=b"/l/r", lease_id=78, create_revision=500)
    queued = a_key(lock=b"/l/q", lease_id=79, create_revision=600)
    puts = [KeyPut(seen_at=30.0, key=acquired), KeyPut(seen_at=35.0, key=queued)]
    scan_data = scan_data_of([HOLDER, waiter], [waiter, acquired, queued], left, *puts)
    rows = {
        row.hold: row for row in build_run_record(scan_data, analyze(scan_data), "scan", "x").holds
    }

    assert {
        hold: (row.first_answered_at, row.held_first_answered_at, row.mod_revision)
        for hold, row in rows.items()
    } == {
        HOLDER.hold: (0.0, 0.0, 10),
        waiter.hold: (0.0, 20.0, 20),
        acquired.hold: (30.0, 30.0, 500),
        queued.hold: (35.0, None, 600),
    }


def test_ended_holds_are_recorded_for_locks_but_not_registrations() -> None:
    events: list[WatchEvent] = []
    for name in (b"/l/q", b"/l/member"):
        key = a_key(lock=name, lease_id=5, create_revision=200)
        events.append(KeyPut(seen_at=5.0, key=key))
        events.append(KeyDeleted(seen_at=8.0, key=key.key, revision=300))
    policy = Policy(tables=(ConfigTable(b"/l/member", Limits(kind=Kind.REGISTRATION)),))
    scan_data = scan_data_of([], [], *events, policy=policy)
    report = analyze(scan_data)
    (past,) = build_run_record(scan_data, report, "scan", "limits").ended

    assert (past.lock.name, past.at_least_s, past.at_most_s) == (b"/l/q", 2.0, 4.0)


def test_record_has_the_time_since_which_a_hold_blocks_waiters() -> None:
    waiter = a_key(lock=b"/l/q", lease_id=77, create_revision=20)
    alone = a_key(lock=b"/l/r", lease_id=78, create_revision=30)
    watched = scan_data_of([HOLDER, waiter, alone])
    once = replace(watched.prefixes[0], last=watched.prefixes[0].first)
    checked = replace(watched, prefixes=(once,))
    blocking_since = [
        build_run_record(scan_data, analyze(scan_data), "x", "x").blocking_since
        for scan_data in (watched, checked)
    ]

    assert blocking_since == [{HOLDER.hold: 0.0}, {HOLDER.hold: 45.0}]


def test_check_record_has_endpoint_pages_leases_in_use_and_cached_verdicts() -> None:
    progress = {"p": Progress("c", 2.0)}
    sessions = replace(data().sessions, in_use=frozenset({IDLE}))
    scan_data = data(
        last_progress=progress,
        sessions=sessions,
        policy=Policy(is_alerting=True),
        cached=CacheUpdate(turn=3, dropped=(b"/l/x",)),
    )
    record = build_run_record(scan_data, analyze(scan_data), "check", "limits")

    assert (record.endpoint, record.progress) == ("e", progress)
    assert record.listed is not None
    assert (record.listed.in_use, record.listed.not_in_use) == ((IDLE,), (LEASE,))
    assert record.cached is not None
    assert (record.cached.turn, record.cached.dropped) == (3, (b"/l/x",))
    assert list(record.cached.added) == [HOLDER.key]


def test_accepted_finding_is_recorded_as_accepted() -> None:
    scan_data = scan_data_of([HOLDER, WAITER])
    report = analyze(scan_data)
    (lock,) = report.all_locks
    accepted = a_lock_report(
        lock.lock, replace(lock.verdict, accepted=Accepted(date(2027, 1, 1), "why"))
    )
    record = build_run_record(
        scan_data, replace(report, lock_groups=(lock, accepted)), "scan", "limits"
    )

    assert [finding.is_accepted for finding in record.findings] == [False, True]
