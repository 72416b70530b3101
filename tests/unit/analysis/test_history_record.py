"""What a run keeps for later runs."""

from __future__ import annotations

from datetime import date

from msgspec.structs import replace

from lockdoctor.analysis.analyze import analyze
from lockdoctor.analysis.history_record import run_record
from lockdoctor.analysis.scan_data import ScanData, SessionData
from lockdoctor.evidence.process_data import Frame, OpenerSite
from lockdoctor.evidence.processes import OpenerPlace
from lockdoctor.inference.queue_activity import KeyDeleted, KeyPut, WatchEvent
from lockdoctor.locks.leases import LeadershipProbe, LeaseId, LeaseSample
from lockdoctor.locks.locks import Kind, LockId, Recipe
from lockdoctor.locks.policy import Limits, PageSample, Policy, Rule
from lockdoctor.locks.recipes.grouping import locks
from lockdoctor.model.prior_runs import RevisionTime
from lockdoctor.model.run_record import CacheUpdate
from lockdoctor.model.verdict import Accepted, Severity, VerdictKind
from tests.support.factories.processes import a_process
from tests.support.factories.reports import a_key, a_lock_report
from tests.support.factories.scans import HOLDER, READINGS, a_snapshot, scan_data_of
from tests.support.simulated_lease import LEASE

IDLE = LeaseId(0x99)
WAITER = a_key(lock=b"/l/q", lease_id=77, create_revision=20)


def data(**changes: object) -> ScanData:
    """A lock whose holder is renewed, and a renewed lease without keys."""
    idle = [replace(each, lease_id=IDLE, attached_keys=()) for each in READINGS]
    sessions = SessionData(
        first_listed_at={LEASE: 0.0, IDLE: 0.0},
        at_start=frozenset({IDLE}),
        listed=(LEASE, IDLE),
        keyless=frozenset({IDLE}),
    )
    gathered = replace(
        scan_data_of([HOLDER]),
        samples={LEASE: READINGS, IDLE: idle},
        sessions=sessions,
        probes=(LeadershipProbe(44.5, 2, 7),),
    )
    return replace(gathered, **changes)


def test_a_run_keeps_what_it_was_and_what_it_read() -> None:
    """Its words, its times, one mark for each reading of the keys, and each lease's readings."""
    gathered = data()

    kept = run_record(gathered, analyze(gathered), "scan", "limits")

    assert (kept.command, kept.judged_by) == ("scan", "limits")
    assert (kept.started_at, kept.ended_at) == (0.0, 45.0)
    assert (kept.cluster_id, kept.raft_term, kept.prefixes) == (1, 2, (b"/l/",))
    assert kept.probes == gathered.probes
    assert kept.marks == tuple(
        RevisionTime(asked_at=at, answered_at=at, revision=revision)
        for at, revision in ((0.0, 100), (45.0, 1000))
    )
    assert list(kept.samples) == [LEASE, IDLE]
    assert list(kept.samples[LEASE]) == READINGS


def test_a_run_keeps_what_it_found() -> None:
    """The worst severity, and each finding with its hold."""
    gathered = replace(scan_data_of([HOLDER, WAITER]), samples={LEASE: READINGS})

    kept = run_record(gathered, analyze(gathered), "scan", "limits")

    assert kept.severity is Severity.WARNING
    (finding,) = kept.findings
    assert finding.kind is VerdictKind.SUSPECTED_LEAK
    assert finding.hold == HOLDER.hold


def test_a_run_keeps_the_code_that_left_sessions_open() -> None:
    """Of each process whose profile shows who opened them."""
    frame = Frame("acme/locks.Take", "take.go:40")
    places = (
        OpenerSite(frame=frame, sessions=9, added=None, ended=4),
        OpenerSite(frame=None, sessions=3, added=None, ended=3),
        OpenerSite(frame=frame._replace(place="take.go:50"), sessions=2, added=None, ended=0),
    )
    processes = (
        a_process(name="orders", openers=places, profiles=1),
        a_process(name="jobs", profiles=1),
        a_process(name="old Go"),
    )
    gathered = data()

    kept = run_record(gathered, replace(analyze(gathered), processes=processes), "scan", "limits")

    leaking = OpenerPlace("acme/locks.Take", "take.go:40", 4)
    assert kept.openers == {"orders": [leaking], "jobs": []}


def test_keys_that_were_read_once_have_one_mark() -> None:
    """Whether the second reading failed or none was due."""
    (prefix,) = scan_data_of([HOLDER]).prefixes
    for last in (None, prefix.first):
        gathered = data(prefixes=(replace(prefix, last=last),))

        kept = run_record(gathered, analyze(gathered), "scan", "limits")

        assert [mark.revision for mark in kept.marks] == [a_snapshot().revision]
        (hold,) = kept.holds
        assert (hold.hold, hold.last_asked_at, hold.held_first_answered_at) == (
            HOLDER.hold,
            0.0,
            0.0,
        )


def test_sessions_are_kept_where_they_could_be_counted() -> None:
    """With the list of leases: the number, the list, and the renewed ones without keys."""
    gathered = data()
    uncounted = data(sessions=SessionData(is_counted=False))

    kept = run_record(gathered, analyze(gathered), "scan", "limits")
    unknown = run_record(uncounted, analyze(uncounted), "scan", "limits")

    assert kept.listed is not None
    assert (kept.sessions, kept.listed.sessions) == (1, (IDLE,))
    assert tuple(kept.listed.lease_ids) == (LEASE, IDLE)
    assert (unknown.sessions, unknown.listed) == (None, None)


def test_a_run_keeps_each_key_with_its_lease_and_its_lock() -> None:
    """Of both readings, over all prefixes; one that could not be read again hides no other."""
    waiter = a_key(lock=b"/l/q", lease_id=77, create_revision=20)
    elsewhere = a_key(lock=b"/m/r", lease_id=9, create_revision=5)
    (prefix,) = scan_data_of([HOLDER, waiter]).prefixes
    other = replace(
        prefix,
        prefix=b"/m/",
        first=a_snapshot(elsewhere),
        last=a_snapshot(elsewhere, at=45.0),
        first_locks=locks([elsewhere], b"/m/", Policy()),
    )
    gathered = data(prefixes=(replace(prefix, last=None), other))

    kept = run_record(gathered, analyze(gathered), "scan", "limits")

    assert [(each.hold, each.lease_id, each.lock) for each in kept.holds] == [
        (HOLDER.hold, LEASE, LockId(b"/l/q", Recipe.GO_MUTEX)),
        (waiter.hold, 77, LockId(b"/l/q", Recipe.GO_MUTEX)),
        (elsewhere.hold, 9, LockId(b"/m/r", Recipe.GO_MUTEX)),
    ]


def test_a_key_of_another_kind_that_blocks_a_queue_is_kept_once() -> None:
    """It is a lock or a registration of its own, and listed there."""
    outside = a_key(b"/l/q/config", lease_id=5, create_revision=1)
    gathered = scan_data_of([outside, HOLDER])

    kept = run_record(gathered, analyze(gathered), "scan", "limits")

    assert sorted(each.hold for each in kept.holds) == [HOLDER.hold, outside.hold]


def test_a_hold_is_kept_since_the_first_reading_in_which_it_held() -> None:
    """A holder of both readings holds since the first; a waiter that moved up, since the last."""
    waiter = a_key(lock=b"/l/q", lease_id=77, create_revision=20)
    for first, last, since in (
        ([HOLDER], [HOLDER], 0.0),
        ([HOLDER, waiter], [waiter], 45.0),
        ([HOLDER, waiter], [HOLDER, waiter], None),
    ):
        gathered = scan_data_of(first, last)
        kept = run_record(gathered, analyze(gathered), "scan", "limits")
        found = {each.hold: each for each in kept.holds}[last[-1].hold]

        assert (found.first_answered_at, found.held_first_answered_at) == (0.0, since)


def test_a_reading_at_the_very_start_is_the_runs_own() -> None:
    """An earlier one is an earlier run's, which has stored it."""
    first = READINGS[0]
    assert isinstance(first, LeaseSample)
    samples = {**data().samples, LEASE: [replace(first, asked_at=-1.0), *READINGS]}
    gathered = data(started_at=first.asked_at, samples=samples)

    kept = run_record(gathered, analyze(gathered), "scan", "limits")

    assert list(kept.samples[LEASE]) == READINGS


def test_a_hold_that_was_seen_to_begin_is_kept_since_then() -> None:
    """Its key may have stood before; a hold that no watch saw begin has its first reading."""
    waiter = a_key(lock=b"/l/q", lease_id=77, create_revision=20)
    left = KeyDeleted(seen_at=20.0, key=HOLDER.key, revision=400)
    taken = a_key(lock=b"/l/r", lease_id=78, create_revision=500)
    queued = a_key(lock=b"/l/q", lease_id=79, create_revision=600)
    came = [KeyPut(seen_at=30.0, key=taken), KeyPut(seen_at=35.0, key=queued)]
    gathered = scan_data_of([HOLDER, waiter], [waiter, taken, queued], left, *came)
    kept = {each.hold: each for each in run_record(gathered, analyze(gathered), "scan", "x").holds}

    assert {
        hold: (each.first_answered_at, each.held_first_answered_at, each.mod_revision)
        for hold, each in kept.items()
    } == {
        HOLDER.hold: (0.0, 0.0, 10),
        waiter.hold: (0.0, 20.0, 20),
        taken.hold: (30.0, 30.0, 500),
        queued.hold: (35.0, None, 600),
    }


def test_a_run_keeps_the_holds_that_it_watched_from_beginning_to_end() -> None:
    """Those of locks alone: how long an election lasts is no measure."""
    events: list[WatchEvent] = []
    for name in (b"/l/q", b"/l/leader"):
        key = a_key(lock=name, lease_id=5, create_revision=200)
        events.append(KeyPut(seen_at=5.0, key=key))
        events.append(KeyDeleted(seen_at=8.0, key=key.key, revision=300))
    policy = Policy(rules=(Rule(b"/l/leader", Limits(kind=Kind.ELECTION)),))
    gathered = scan_data_of([], [], *events, policy=policy)
    report = analyze(gathered)
    kept = run_record(gathered, report, "scan", "limits").whole_holds

    assert {lock.name: whole.longest_s for lock, whole in kept.items()} == {b"/l/q": 3.0}


def test_a_run_keeps_since_when_others_wanted_a_lock() -> None:
    """Also where it read a waiter only once, as a check does."""
    waiter = a_key(lock=b"/l/q", lease_id=77, create_revision=20)
    alone = a_key(lock=b"/l/r", lease_id=78, create_revision=30)
    watched = scan_data_of([HOLDER, waiter, alone])
    once = replace(watched.prefixes[0], last=watched.prefixes[0].first)
    looked = replace(watched, prefixes=(once,))
    found = [run_record(each, analyze(each), "x", "x").kept_out for each in (watched, looked)]

    assert found == [{HOLDER.hold: 0.0}, {HOLDER.hold: 45.0}]


def test_a_run_keeps_what_the_next_check_needs() -> None:
    """Its endpoint, the pages, the leases in use elsewhere, and the locks that are settled now."""
    page = PageSample(
        url="u", page="p", content="c", error_status=None, asked_at=1.0, answered_at=2.0
    )
    sessions = replace(data().sessions, in_use=frozenset({IDLE}))
    gathered = data(
        pages={"u": page},
        sessions=sessions,
        policy=Policy(is_alerting=True),
        cached=CacheUpdate(turn=3, dropped=(b"/l/x",)),
    )
    kept = run_record(gathered, analyze(gathered), "check", "limits")

    assert (kept.endpoint, list(kept.pages)) == ("e", [page])
    assert kept.listed is not None
    assert (kept.listed.in_use, kept.listed.not_in_use) == ((IDLE,), (LEASE,))
    assert kept.cached is not None
    assert (kept.cached.turn, kept.cached.dropped) == (3, (b"/l/x",))
    assert list(kept.cached.added) == [HOLDER.key]


def test_an_accepted_finding_is_kept_as_one() -> None:
    """A later run counts on how long it lasts, and does not report it."""
    gathered = scan_data_of([HOLDER, WAITER])
    report = analyze(gathered)
    (lock,) = report.all_locks
    accepted = a_lock_report(
        lock.lock, replace(lock.verdict, accepted=Accepted(date(2027, 1, 1), "why"))
    )
    kept = run_record(gathered, replace(report, lock_groups=(lock, accepted)), "scan", "limits")

    assert [each.is_accepted for each in kept.findings] == [False, True]
