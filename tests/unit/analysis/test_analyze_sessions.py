"""A report besides its locks: the run itself, sessions, and findings that ended."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.analysis.analyze import analyze
from lockdoctor.analysis.findings import LockReport
from lockdoctor.analysis.scan_data import ScanData, SessionData
from lockdoctor.evidence.coverage import CoverageGap, Part
from lockdoctor.evidence.holds import SeenInEarlierRuns
from lockdoctor.evidence.keys import (
    AbandonedSessions,
    ReplacedSessions,
    SessionsAlike,
    SessionsGrew,
    SessionsIdle,
)
from lockdoctor.evidence.process_data import SessionOpener
from lockdoctor.inference.lookup_schedule import needed_window_s
from lockdoctor.inference.queue_activity import KeyDeleted, KeyPut, WatchEvent
from lockdoctor.inference.sessions import CYCLE_MS, LeaseOrigin
from lockdoctor.locks.leases import LeaseId, LeaseNotFound, LeaseSample, Sample
from lockdoctor.locks.locks import LockId, Recipe
from lockdoctor.locks.policy import Limits, Policy
from lockdoctor.model.prior_runs import NO_PRIOR_RUNS, Listing, PriorFinding
from lockdoctor.model.verdict import Severity, VerdictKind, WatchLonger
from tests.support.factories.reports import a_key, a_lock, a_lock_report, a_verdict, an_observation
from tests.support.factories.scans import HOLDER, READINGS, scan_data_of
from tests.support.simulated_lease import LEASE

BITS = 0x7FE2
MEMBER = 0xCDF8_1819_4E3A_0000 | BITS
"""A member whose lowest bits are in the leases that it grants."""


def granted(at: float, number: int = 0) -> LeaseId:
    """A lease as the member numbers it, granted at this moment or later."""
    return LeaseId(BITS << 48 | int(at * 1000) % CYCLE_MS << 8 | number)


NOW = 1_790_000_000.0


def with_sessions(
    *rows: tuple[LeaseId, Sequence[Sample]], data: ScanData | None = None, **sessions: Any
) -> ScanData:
    """The scan of the factory with these leases, on which the last look-up found no keys."""
    data = data or scan_data_of([HOLDER])
    listed = SessionData(
        **{
            "first_listed_at": {lease: 0.0 for lease, _ in rows},
            "at_start": frozenset(lease for lease, _ in rows),
            "listed": (LEASE, *(lease for lease, _ in rows)),
            "keyless": frozenset(lease for lease, _ in rows),
            **sessions,
        }
    )
    return replace(data, samples={**data.samples, **dict(rows)}, sessions=listed)


def idle(
    lease: LeaseId,
    keys: tuple[bytes, ...] | None = (),
    then: tuple[bytes, ...] | None = (),
    last: tuple[bytes, ...] = (),
) -> tuple[LeaseId, list[Sample]]:
    """A lease that is renewed; each look-up can have found keys, or not have asked for them."""
    found = (keys, then, last)
    return lease, [
        replace(each, lease_id=lease, attached_keys=attached)
        for each, attached in zip(READINGS, found, strict=True)
        if isinstance(each, LeaseSample)
    ]


def test_a_report_has_the_run_as_it_was() -> None:
    """Its times, its look-ups, why it ended early, and how many earlier runs it used."""
    data = replace(
        scan_data_of([HOLDER]), started_at=3.0, interrupted="Ctrl-C", lookups=7, window_s=61.0
    )
    report = analyze(replace(data, past=replace(NO_PRIOR_RUNS, runs=4)))

    assert (report.started_at, report.watched_s, report.window_s) == (3.0, 42.0, 61.0)
    assert (report.lookups, report.interrupted) == (7, "Ctrl-C")
    assert (report.past_runs, analyze(replace(data, past=None)).past_runs) == (4, None)
    assert report.prefixes == (b"/l/",)


def test_a_lease_that_was_not_read_is_a_failure_with_its_reason() -> None:
    """A check cannot rule out findings there."""
    data = replace(scan_data_of([HOLDER]), unread={LEASE: "denied"})

    assert analyze(data).coverage_gaps == (
        CoverageGap(what=Part.LEASES, count=1, why="denied", is_failure=True),
    )


def test_an_idle_session_is_grouped_by_the_member_that_granted_it() -> None:
    """Its ID names the member and the earliest time; a lease that is gone is left out."""
    data = replace(scan_data_of([HOLDER]), ended_at=NOW)
    data = replace(data, cluster=replace(data.cluster, members=frozenset({MEMBER})))
    lease, other, gone = granted(NOW - 100), granted(NOW - 90, 1), granted(NOW - 80, 2)
    ended = LeaseNotFound(lease_id=gone, asked_at=44.0, answered_at=44.0, raft_term=2)
    rows = idle(lease), idle(other), (gone, [*idle(gone)[1], ended])
    report = analyze(with_sessions(*rows, data=data))

    assert [each.trace.lease_id for each in report.sessions] == [lease, other]
    assert [each.origin for each in report.sessions] == [
        LeaseOrigin(member_bits=BITS, member_id=MEMBER, not_before_at=NOW - 100),
        LeaseOrigin(member_bits=BITS, member_id=MEMBER, not_before_at=NOW - 90),
    ]
    (group,) = report.session_groups
    assert (group.sessions, group.member, group.granted_ttl_s) == (2, f"{MEMBER:x}", 60)
    assert group.granted_after_at == NOW - 100


def test_a_lease_is_a_session_if_its_last_look_up_found_no_keys() -> None:
    """One with keys, and one that was never read, are passed over; the next one is judged."""
    with_key = idle(LeaseId(3), last=(b"/x",))
    gone = LeaseNotFound(lease_id=LeaseId(4), asked_at=9.0, answered_at=9.0, raft_term=2)
    report = analyze(with_sessions(with_key, (LeaseId(4), [gone]), idle(LeaseId(5))))

    assert [each.trace.lease_id for each in report.sessions] == [5]


def test_a_session_that_was_read_once_needs_a_window_for_one_renewal() -> None:
    """Whoever scans again watches for long enough."""
    lease, (first, *_) = idle(LeaseId(5))
    (session,) = analyze(with_sessions((lease, [first]))).sessions

    assert isinstance(first, LeaseSample)
    assert session.verdict.remedy == WatchLonger(math.ceil(needed_window_s(first, 1)))


IDLE_LIMIT = Policy(overrides=Limits(max_idle_session_s=42.0))


def idle_for(data: ScanData, policy: Policy = IDLE_LIMIT) -> list[float]:
    """For how long the leaked sessions of a scan with an idle limit were without keys."""
    report = analyze(replace(data, policy=policy))
    return [
        each.longest_at_least_s
        for verdict in report.session_verdicts
        for each in verdict.evidence
        if isinstance(each, SessionsIdle)
    ]


def test_a_session_is_idle_since_the_first_look_up_without_keys() -> None:
    """From its answer to the last question; a key at the first one makes it a session at work."""
    lease = LeaseId(5)
    data = with_sessions(idle(lease))
    since = {lease: -100.0}

    assert idle_for(data) == [pytest.approx(43.0 - 0.01 - 0.11)]
    at_work = with_sessions(idle(lease, keys=(b"/x",)))
    assert idle_for(at_work, Policy(overrides=Limits(max_idle_session_s=0.5))) == []
    assert idle_for(replace(data, past=replace(NO_PRIOR_RUNS, keyless_since=since))) == [
        pytest.approx(142.99)
    ]
    others = {LeaseId(6): -100.0}
    assert idle_for(replace(data, past=replace(NO_PRIOR_RUNS, keyless_since=others))) == [
        pytest.approx(42.88)
    ]
    assert idle_for(replace(data, started_at=44.0)) == []  # only earlier runs read it


def test_leaked_sessions_have_their_origin_and_for_how_long_they_were_found() -> None:
    """The groups of the leases that the verdict names, and the same finding of the last run."""
    lease = LeaseId(5)
    before = PriorFinding(
        kind=VerdictKind.LEAKED_SESSION, lock=None, leases=(lease,), since_at=-55.0, runs=2
    )
    data = with_sessions(idle(lease), idle(LeaseId(6), keys=(b"/x",)))
    data = replace(data, policy=IDLE_LIMIT, past=replace(NO_PRIOR_RUNS, findings=(before,)))
    (verdict,) = analyze(data).session_verdicts

    assert verdict.leases == (lease,)
    of_sessions, _, group, duration = verdict.evidence
    assert isinstance(of_sessions, SessionsIdle)
    assert isinstance(group, SessionsAlike)
    assert (group.sessions, group.granted_ttl_s) == (1, 60)
    assert duration == SeenInEarlierRuns(runs=3, for_s=100.0, since_at=-55.0)


def test_sessions_and_leases_that_etcd_does_not_end_are_judged_beside_each_other() -> None:
    """A lease that is late to end hides no leak of sessions."""
    late = LeaseId(7)
    overdue = [
        an_observation(
            at=at, remaining_ttl_s=-int(at), lease_id=late, raft_term=2, attached_keys=()
        )
        for at in (10.0, 40.0)
    ]
    data = with_sessions(idle(LeaseId(5)), (late, list[Sample](overdue)))
    verdicts = analyze(replace(data, policy=IDLE_LIMIT)).session_verdicts

    assert [(each.kind, each.leases) for each in verdicts] == [
        (VerdictKind.LEAKED_SESSION, (5,)),
        (VerdictKind.OVERDUE, (7,)),
    ]


def test_new_sessions_that_gave_up_are_a_leak_since_the_start_of_the_run() -> None:
    """They came in several parts of the window, and each attempt was seen to leave the queue."""
    leases = [LeaseId(n) for n in (0x51, 0x52, 0x53)]
    events: list[WatchEvent] = []
    for at, lease in zip((10.0, 20.0, 35.0), leases, strict=True):
        key = a_key(lock=b"/l/q", lease_id=lease, create_revision=200 + lease)
        events.append(KeyPut(seen_at=at - 5, key=key))
        events.append(KeyDeleted(seen_at=at, key=key.key, revision=500 + lease))
    data = with_sessions(
        *map(idle, leases),
        data=scan_data_of([HOLDER], None, *events),
        at_start=frozenset(),
        first_listed_at=dict(zip(leases, (1.0, 20.0, 40.0), strict=True)),
    )
    report = analyze(data)
    (verdict,) = report.session_verdicts

    assert (verdict.kind, verdict.leases) == (VerdictKind.LEAKED_SESSION, tuple(leases))
    assert verdict.evidence[:2] == (
        SessionsGrew(before=0, after=3, watched_s=45.0, steps=3, new=3, ended=0, over_runs=False),
        AbandonedSessions(sessions=3),
    )
    assert [(each.is_new, each.gave_up) for each in report.sessions] == [(True, True)] * 3

    unlisted = replace(data, sessions=replace(data.sessions, first_listed_at={}))
    (at_once,) = analyze(unlisted).session_verdicts  # since the start, as far as is known
    grew = at_once.evidence[0]
    assert isinstance(grew, SessionsGrew)
    assert grew.steps == 1


def test_a_session_whose_key_got_another_lease_is_left_open_if_it_is_renewed_on() -> None:
    """By a renewal after that write."""
    lease, key = LeaseId(5), a_key(b"/l/beat", lease_id=5)
    found = []
    for at in (20.0, 42.5):
        again = KeyPut(seen_at=at, key=replace(key, lease_id=LEASE, version=2))
        data = scan_data_of([key], [again.key], again)
        found.append(
            [v.evidence[0] for v in analyze(with_sessions(idle(lease), data=data)).session_verdicts]
        )

    assert found == [[ReplacedSessions(1)], []]


def test_three_sessions_of_ended_openers_are_a_leak() -> None:
    """The processes tell which goroutine opened them."""
    leases = [LeaseId(n) for n in (1, 2, 3)]
    openers = {lease: SessionOpener("p", lease, True, ()) for lease in leases}
    data = replace(with_sessions(*map(idle, leases)), openers=openers)

    assert [each.leases for each in analyze(data).session_verdicts] == [tuple(leases)]


def test_sessions_that_grew_from_run_to_run_are_found_by_the_past() -> None:
    """The lists of earlier runs tell which of the renewed leases are new."""
    leases = [LeaseId(n) for n in (1, 2, 3)]
    listings = tuple(
        Listing(at=-300.0 * back, new=new, ended=0, is_comparable=True)
        for back, new in (
            (3, frozenset[LeaseId]()),
            (2, frozenset(leases[:1])),
            (1, frozenset(leases[1:2])),
            (0, frozenset(leases[2:])),
        )
    )
    data, past = with_sessions(*map(idle, leases)), replace(NO_PRIOR_RUNS, listings=listings)
    (verdict,) = analyze(replace(data, past=past)).session_verdicts

    assert verdict.leases == tuple(leases)
    assert analyze(data).session_verdicts == ()

    looked_once = with_sessions(*(idle(lease, keys=None, then=None) for lease in leases))
    looked_once = replace(looked_once, started_at=40.0, past=past)
    known = replace(past, keyless_since=dict.fromkeys(leases, -100.0))
    assert analyze(looked_once).session_verdicts == ()  # they might be closed at once
    assert analyze(replace(looked_once, past=known)).session_verdicts[0].leases == tuple(leases)


def test_a_session_read_between_its_unlock_and_its_close_is_no_growth() -> None:
    """All of its renewals were proven while it held a lock, in this run or in earlier ones."""
    leases = [LeaseId(n) for n in range(1, 5)]
    came = dict(zip(leases, (1.0, 20.0, 40.0, 15.0), strict=True))
    renewed_once_since = idle(leases[2], keys=(b"/l/q/3",))
    closing = idle(leases[3], keys=(b"/l/q/4",), then=None)
    rows = [*map(idle, leases[:2]), renewed_once_since, closing]
    data = with_sessions(*rows, at_start=frozenset(), first_listed_at=came)
    (verdict,) = analyze(data).session_verdicts

    assert verdict.leases == tuple(leases[:3])


def ended(finding: PriorFinding, data: ScanData) -> bool:
    """Whether the finding of the last run has ended in this one."""
    past = replace(NO_PRIOR_RUNS, findings=(finding,))
    return analyze(replace(data, past=past)).gone == (finding,)


def test_the_finding_on_a_hold_has_ended_if_the_hold_is_gone() -> None:
    """Another hold of the same key is another one; without a hold it is not known to have ended."""
    lock = LockId(b"/l/q", Recipe.GO_MUTEX)
    finding = PriorFinding(
        kind=VerdictKind.BLOCKED_QUEUE, lock=lock, hold=HOLDER.hold, since_at=0.0, runs=1
    )
    again = replace(HOLDER, create_revision=500)
    healthy = Policy(overrides=Limits(max_hold_s=1000.0))
    stays = scan_data_of([HOLDER], policy=healthy)

    assert not ended(finding, stays)
    assert ended(finding, scan_data_of([HOLDER], [again], policy=healthy))
    assert ended(finding, scan_data_of([HOLDER], [], policy=healthy))
    assert not ended(replace(finding, hold=None), scan_data_of([HOLDER], [], policy=healthy))


def test_the_finding_on_sessions_has_ended_if_all_of_their_leases_are_gone() -> None:
    """By the list of leases, or a look-up; without a list nothing is known to have ended."""
    finding = PriorFinding(
        kind=VerdictKind.LEAKED_SESSION,
        lock=None,
        leases=(LeaseId(5), LeaseId(6)),
        since_at=0.0,
        runs=1,
    )
    gone = LeaseNotFound(lease_id=LeaseId(5), asked_at=44.0, answered_at=44.0, raft_term=2)

    assert ended(finding, scan_data_of([HOLDER]))
    assert not ended(finding, with_sessions(idle(LeaseId(5))))
    assert ended(finding, with_sessions((LeaseId(5), [*idle(LeaseId(5))[1], gone])))
    assert not ended(finding, with_sessions(listed=(LeaseId(6),)))
    assert not ended(finding, with_sessions(is_counted=False))
    assert not ended(replace(finding, leases=()), scan_data_of([HOLDER]))


@given(
    st.lists(
        st.tuples(
            st.sampled_from(VerdictKind), st.sampled_from(Severity), st.booleans(), st.binary()
        ),
        max_size=8,
    )
)
def test_the_worst_comes_first_and_then_what_blocks(
    rows: list[tuple[VerdictKind, Severity, bool, bytes]],
) -> None:
    """By severity, findings with waiters before others, then by kind and by name."""
    reports = []
    for kind, severity, waits, name in rows:
        lock = a_lock(b"/l/" + name, waiters=int(waits))
        reports.append(a_lock_report(lock, a_verdict(kind, lock=lock, severity=severity)))

    def place(report: LockReport) -> tuple[int, bool, int, bytes]:
        verdict = report.verdict
        kinds = list(VerdictKind)
        alone = verdict.severity > Severity.OK and not report.lock.waiters
        return -verdict.severity, alone, kinds.index(verdict.kind), report.lock.name

    assert [place(each) for each in sorted(reports, key=place)] == sorted(map(place, reports))
