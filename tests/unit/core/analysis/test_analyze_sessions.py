"""The rest of a report: run metadata, sessions, resolved findings and sort order."""

import math
from collections.abc import Sequence
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.analysis.analyze import analyze
from lockdoctor.core.analysis.scan_data import ScanData, SessionData
from lockdoctor.core.evidence.coverage import CoverageGap, CoverageGapReason, Part
from lockdoctor.core.evidence.holds import SeenInEarlierRuns
from lockdoctor.core.evidence.keys import (
    AbandonedSessions,
    ReplacedSessions,
    SessionsAlike,
    SessionsGrew,
    SessionsIdle,
)
from lockdoctor.core.evidence.process_data import SessionCreator
from lockdoctor.core.inference.lease_origin import CYCLE_MS, LeaseOrigin
from lockdoctor.core.inference.sample_schedule import needed_window_s
from lockdoctor.core.inference.watch_events import KeyDeleted, KeyPut, WatchEvent, WatchGap
from lockdoctor.core.locks.leases import LeaseId, LeaseNotFound, LeaseSample, Sample
from lockdoctor.core.locks.locks import LockId, Recipe
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.prior_runs import (
    NO_PRIOR_RUNS,
    KeylessCount,
    LeaseListDiff,
    PriorFinding,
)
from lockdoctor.core.model.verdict import Severity, VerdictKind, WatchLonger
from lockdoctor.core.report.findings import LockReport
from tests.support.factories.reports import a_key, a_lease_sample, a_lock, a_lock_report, a_verdict
from tests.support.factories.scans import HOLDER, LEASE_SAMPLES, scan_data_of
from tests.support.simulated_lease import LEASE

BITS = 0x7FE2
MEMBER = 0xCDF8_1819_4E3A_0000 | BITS
"""A member ID. etcd puts its low 16 bits into the ID of each lease that the member grants."""


def granted(at: float, number: int = 0) -> LeaseId:
    """Return the ID that MEMBER would give a lease granted at `at` or later."""
    return LeaseId(BITS << 48 | int(at * 1000) % CYCLE_MS << 8 | number)


NOW = 1_790_000_000.0


def with_sessions(
    *rows: tuple[LeaseId, Sequence[Sample]], data: ScanData | None = None, **sessions: Any
) -> ScanData:
    """Return scan data with these leases added as keyless sessions."""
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
    """
    Return a renewed lease with three samples.

    `keys`, `then` and `last` are each sample's attached keys, or None if not requested.
    """
    attached_keys = (keys, then, last)
    return lease, [
        replace(sample, lease_id=lease, attached_keys=attached)
        for sample, attached in zip(LEASE_SAMPLES, attached_keys, strict=True)
        if isinstance(sample, LeaseSample)
    ]


def test_report_carries_the_run_metadata() -> None:
    data = replace(
        scan_data_of([HOLDER]), started_at=3.0, interrupted="Ctrl-C", lookups=7, window_s=61.0
    )
    report = analyze(replace(data, loaded_prior_runs=replace(NO_PRIOR_RUNS, runs=4)))

    assert (report.started_at, report.watched_s, report.window_s) == (3.0, 42.0, 61.0)
    assert (report.lookups, report.interrupted) == (7, "Ctrl-C")
    assert (report.past_runs, analyze(replace(data, loaded_prior_runs=None)).past_runs) == (4, None)
    assert report.prefixes == (b"/l/",)


def test_unread_lease_is_a_failed_coverage_gap_with_its_reason() -> None:
    data = replace(scan_data_of([HOLDER]), unread={LEASE: "denied"})

    assert analyze(data).coverage_gaps == (
        CoverageGap(what=Part.LEASES, count=1, why="denied", is_failure=True),
    )


def test_idle_sessions_are_grouped_by_granting_member() -> None:
    """A lease ID encodes the granting member and the earliest possible grant time."""
    data = replace(scan_data_of([HOLDER]), ended_at=NOW)
    data = replace(data, cluster=replace(data.cluster, members=frozenset({MEMBER})))
    lease, other, gone = granted(NOW - 100), granted(NOW - 90, 1), granted(NOW - 80, 2)
    ended = LeaseNotFound(lease_id=gone, asked_at=44.0, answered_at=44.0, raft_term=2)
    rows = idle(lease), idle(other), (gone, [*idle(gone)[1], ended])
    report = analyze(with_sessions(*rows, data=data))

    assert [session.trace.lease_id for session in report.sessions] == [lease, other]
    assert [session.origin for session in report.sessions] == [
        LeaseOrigin(member_bits=BITS, member_id=MEMBER, not_before_at=NOW - 100),
        LeaseOrigin(member_bits=BITS, member_id=MEMBER, not_before_at=NOW - 90),
    ]
    (group,) = report.session_groups
    assert (group.sessions, group.member, group.granted_ttl_s) == (2, f"{MEMBER:x}", 60)
    assert group.granted_after_at == NOW - 100


def test_lease_is_a_session_only_if_its_last_sample_has_no_keys() -> None:
    with_key = idle(LeaseId(3), last=(b"/x",))
    gone = LeaseNotFound(lease_id=LeaseId(4), asked_at=9.0, answered_at=9.0, raft_term=2)
    report = analyze(with_sessions(with_key, (LeaseId(4), [gone]), idle(LeaseId(5))))

    assert [session.trace.lease_id for session in report.sessions] == [5]


def test_session_sampled_once_suggests_a_window_for_one_renewal() -> None:
    lease, (first, *_) = idle(LeaseId(5))
    (session,) = analyze(with_sessions((lease, [first]))).sessions

    assert isinstance(first, LeaseSample)
    assert session.verdict.remedy == WatchLonger(math.ceil(needed_window_s(first, 1)))


IDLE_LIMIT = Policy(overrides=Limits(max_idle_session_s=42.0))


def idle_for(data: ScanData, policy: Policy = IDLE_LIMIT) -> list[float]:
    """Return the idle times in the evidence of the session verdicts under `policy`."""
    report = analyze(replace(data, policy=policy))
    return [
        evidence.longest_at_least_s
        for verdict in report.session_verdicts
        for evidence in verdict.evidence
        if isinstance(evidence, SessionsIdle)
    ]


def test_idle_time_counts_from_the_first_keyless_sample() -> None:
    """A session that had a key at the first sample is in use, not idle."""
    lease = LeaseId(5)
    data = with_sessions(idle(lease))
    since = {lease: -100.0}

    assert idle_for(data) == [pytest.approx(43.0 - 0.01 - 0.11)]
    in_use = with_sessions(idle(lease, keys=(b"/x",)))
    assert idle_for(in_use, Policy(overrides=Limits(max_idle_session_s=0.5))) == []
    assert idle_for(
        replace(data, loaded_prior_runs=replace(NO_PRIOR_RUNS, keyless_since=since))
    ) == [pytest.approx(142.99)]
    others = {LeaseId(6): -100.0}
    assert idle_for(
        replace(data, loaded_prior_runs=replace(NO_PRIOR_RUNS, keyless_since=others))
    ) == [pytest.approx(42.88)]
    assert idle_for(replace(data, started_at=44.0)) == []  # only earlier runs read it


def test_leaked_session_evidence_includes_origin_and_prior_runs() -> None:
    lease = LeaseId(5)
    before = PriorFinding(
        kind=VerdictKind.LEAKED_SESSION, lock=None, leases=(lease,), since_at=-55.0, runs=2
    )
    data = with_sessions(idle(lease), idle(LeaseId(6), keys=(b"/x",)))
    data = replace(
        data, policy=IDLE_LIMIT, loaded_prior_runs=replace(NO_PRIOR_RUNS, findings=(before,))
    )
    (verdict,) = analyze(data).session_verdicts

    assert verdict.leases == (lease,)
    idle_evidence, _, group, duration = verdict.evidence
    assert isinstance(idle_evidence, SessionsIdle)
    assert isinstance(group, SessionsAlike)
    assert (group.sessions, group.granted_ttl_s) == (1, 60)
    assert duration == SeenInEarlierRuns(runs=3, for_s=100.0, since_at=-55.0)


def test_overdue_lease_does_not_hide_a_session_leak() -> None:
    late = LeaseId(7)
    overdue = [
        a_lease_sample(
            at=at, remaining_ttl_s=-int(at), lease_id=late, raft_term=2, attached_keys=()
        )
        for at in (10.0, 40.0)
    ]
    data = with_sessions(idle(LeaseId(5)), (late, list[Sample](overdue)))
    verdicts = analyze(replace(data, policy=IDLE_LIMIT)).session_verdicts

    assert [(verdict.kind, verdict.leases) for verdict in verdicts] == [
        (VerdictKind.LEAKED_SESSION, (5,)),
        (VerdictKind.OVERDUE, (7,)),
    ]


@pytest.mark.parametrize("has_gap", [False, True])
def test_session_is_left_open_only_if_the_watch_could_have_seen_its_reuse(*, has_gap: bool) -> None:
    key = a_key(lock=b"/l/q", lease_id=LeaseId(0x51), create_revision=300)
    events: list[WatchEvent] = [
        KeyPut(seen_at=1.0, key=key),
        KeyDeleted(seen_at=2.0, key=key.key, revision=301),
        *[WatchGap(seen_at=45.0, why=CoverageGapReason.WATCH_FELL_BEHIND)] * has_gap,
    ]

    data = scan_data_of([HOLDER], None, *events)

    report = analyze(with_sessions(idle(key.lease_id), data=data, at_start=frozenset()))

    assert len(report.session_verdicts) == (0 if has_gap else 1)


def test_new_sessions_whose_waiters_gave_up_are_leaked() -> None:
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
        first_count=KeylessCount(0.0, 0),
    )
    report = analyze(data)
    (verdict,) = report.session_verdicts

    assert (verdict.kind, verdict.leases) == (VerdictKind.LEAKED_SESSION, tuple(leases))
    assert verdict.evidence[:2] == (
        SessionsGrew(before=0, after=3, watched_s=45.0, steps=3, new=3, ended=0, over_runs=False),
        AbandonedSessions(sessions=3),
    )
    assert [(session.is_new, session.gave_up) for session in report.sessions] == [(True, True)] * 3

    unlisted = replace(data, sessions=replace(data.sessions, first_listed_at={}))
    (at_once,) = analyze(unlisted).session_verdicts  # since the start, as far as is known
    grew = at_once.evidence[0]
    assert isinstance(grew, SessionsGrew)
    assert grew.steps == 1


def test_replaced_lease_is_leaked_only_if_renewed_after_the_rewrite() -> None:
    lease, key = LeaseId(5), a_key(b"/l/beat", lease_id=5)
    evidence = []
    for at in (20.0, 42.5):
        rewrite = KeyPut(seen_at=at, key=replace(key, lease_id=LEASE, version=2))
        data = scan_data_of([], [rewrite.key], KeyPut(seen_at=1.0, key=key), rewrite)
        report = analyze(with_sessions(idle(lease), data=data, at_start=frozenset()))
        evidence.append([verdict.evidence[0] for verdict in report.session_verdicts])

    assert evidence == [[ReplacedSessions(1)], []]


def test_three_sessions_whose_creating_goroutines_exited_are_leaked() -> None:
    leases = [LeaseId(n) for n in (1, 2, 3)]
    creators = {lease: SessionCreator("p", lease, True, ()) for lease in leases}
    data = replace(with_sessions(*map(idle, leases)), creators=creators)

    assert [verdict.leases for verdict in analyze(data).session_verdicts] == [tuple(leases)]


def test_session_growth_across_prior_runs_is_a_leak() -> None:
    leases = [LeaseId(n) for n in (1, 2, 3)]
    listings = tuple(
        LeaseListDiff(at=-300.0 * back, new=new, ended=0, is_comparable=True)
        for back, new in (
            (3, frozenset[LeaseId]()),
            (2, frozenset(leases[:1])),
            (1, frozenset(leases[1:2])),
            (0, frozenset(leases[2:])),
        )
    )
    data, prior_runs = with_sessions(*map(idle, leases)), replace(NO_PRIOR_RUNS, listings=listings)
    (verdict,) = analyze(replace(data, loaded_prior_runs=prior_runs)).session_verdicts

    assert verdict.leases == tuple(leases)
    assert analyze(data).session_verdicts == ()

    sampled_once = with_sessions(*(idle(lease, keys=None, then=None) for lease in leases))
    sampled_once = replace(sampled_once, started_at=40.0, loaded_prior_runs=prior_runs)
    known = replace(prior_runs, keyless_since=dict.fromkeys(leases, -100.0))
    assert analyze(sampled_once).session_verdicts == ()  # they may be about to close
    assert analyze(replace(sampled_once, loaded_prior_runs=known)).session_verdicts[
        0
    ].leases == tuple(leases)


def test_session_sampled_between_unlock_and_close_is_not_growth() -> None:
    """All of that session's proven renewals happened while it held a lock."""
    leases = [LeaseId(n) for n in range(1, 5)]
    listed_at = dict(zip(leases, (1.0, 20.0, 40.0, 15.0), strict=True))
    renewed_once_since = idle(leases[2], keys=(b"/l/q/3",))
    closing = idle(leases[3], keys=(b"/l/q/4",), then=None)
    rows = [*map(idle, leases[:2]), renewed_once_since, closing]
    data = with_sessions(*rows, at_start=frozenset(), first_listed_at=listed_at)
    (verdict,) = analyze(data).session_verdicts

    assert verdict.leases == tuple(leases[:3])


def ended(finding: PriorFinding, data: ScanData) -> bool:
    """Return whether a finding of the previous run is resolved in this one."""
    prior_runs = replace(NO_PRIOR_RUNS, findings=(finding,))
    return bool(analyze(replace(data, loaded_prior_runs=prior_runs)).resolved)


def test_lock_finding_resolves_when_its_hold_is_gone() -> None:
    lock = LockId(b"/l/q", Recipe.GO_MUTEX)
    finding = PriorFinding(
        kind=VerdictKind.BLOCKED_QUEUE, lock=lock, hold=HOLDER.hold, since_at=0.0, runs=1
    )
    reacquired = replace(HOLDER, create_revision=500)
    healthy = Policy(overrides=Limits(max_hold_s=1000.0))
    stays = scan_data_of([HOLDER], policy=healthy)

    assert not ended(finding, stays)
    assert ended(finding, scan_data_of([HOLDER], [reacquired], policy=healthy))
    assert ended(finding, scan_data_of([HOLDER], [], policy=healthy))
    assert not ended(replace(finding, hold=None), scan_data_of([HOLDER], [], policy=healthy))


def test_session_finding_resolves_when_all_its_leases_are_gone() -> None:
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
    assert not ended(finding, with_sessions(was_listed=False))
    assert not ended(replace(finding, leases=()), scan_data_of([HOLDER]))


@pytest.mark.parametrize("kind", [VerdictKind.OVERDUE, VerdictKind.GHOST_LEASE])
def test_finding_on_dead_leases_resolves_only_once_etcd_stops_listing_them(
    kind: VerdictKind,
) -> None:
    finding = PriorFinding(kind=kind, lock=None, leases=(LeaseId(5),), since_at=0.0, runs=1)
    gone = LeaseNotFound(lease_id=LeaseId(5), asked_at=44.0, answered_at=44.0, raft_term=2)

    assert not ended(finding, with_sessions((LeaseId(5), [gone])))
    assert ended(finding, with_sessions())


def test_leased_key_that_blocks_an_unknown_queue_is_counted_once() -> None:
    leased = a_key(b"/l/q/owner", lease_id=LEASE, create_revision=5, value=b"web-1")
    behind = a_key(b"/l/q/694da2b1945dbde8", lease_id=0)

    assert analyze(scan_data_of([behind, leased])).unclassified == {b"/l/q/": 1}


@given(
    st.lists(
        st.tuples(
            st.sampled_from(VerdictKind), st.sampled_from(Severity), st.booleans(), st.binary()
        ),
        max_size=8,
    )
)
def test_locks_sort_by_severity_waiters_kind_and_name(
    rows: list[tuple[VerdictKind, Severity, bool, bytes]],
) -> None:
    reports = []
    for kind, severity, waits, name in rows:
        lock = a_lock(b"/l/" + name, waiters=int(waits))
        reports.append(a_lock_report(lock, a_verdict(kind, lock=lock, severity=severity)))

    def place(report: LockReport) -> tuple[int, bool, int, bytes]:
        verdict = report.verdict
        kinds = list(VerdictKind)
        alone = verdict.severity > Severity.OK and not report.lock.waiters
        return -verdict.severity, alone, kinds.index(verdict.kind), report.lock.name

    assert [place(report) for report in sorted(reports, key=place)] == sorted(map(place, reports))
