"""The evidence that process profiles and etcd's counters add to a report."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.evidence.coverage import CoverageGap, Part, ProcessPart
from lockdoctor.core.evidence.processes import (
    CountComparison,
    KeptAliveBy,
    ProcessSessions,
    ServerCounted,
    UnattributedSessions,
)
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.report import Report
from lockdoctor.processes.correlate import add_process_evidence
from lockdoctor.processes.source_types import ProcessData, ProcessSnapshot
from tests.support.factories.processes import counters, goroutine_counts, session_evidence
from tests.support.factories.report_examples import a_healthy_lock, a_leak, leaked_sessions
from tests.support.factories.reports import HOLDER, a_report, a_session

NO_DATA = ProcessData()
NO_WORDS: frozenset[LeaseId] = frozenset()


def process(
    sessions: int = 0, *, at: float | None = 55.0, name: str = "orders-7f", **fields: Any
) -> ProcessSnapshot:
    """Return a process with `sessions` live sessions, by default none of them waiting."""
    counts = {
        "sessions": sessions,
        "keepalives": sessions,
        "lock_waiters": 0,
        "argument_values": NO_WORDS,
    }
    shows_ids = bool(fields.get("argument_values"))
    counts["named_keepalives"] = fields.get("keepalives", sessions) if shows_ids else 0
    return ProcessSnapshot(
        name=name, source=name, seen_at=at, counts=goroutine_counts(**{**counts, **fields})
    )


def leaking(renewed: int, undecided: int = 0, **fields: Any) -> Report:
    """Return a report with a session leak and the given numbers of keyless leases."""
    renewed_ones = [a_session(n) for n in range(1, renewed + 1)]
    young = [a_session(10_000 + n, VerdictKind.UNDETERMINED) for n in range(undecided)]
    return a_report(
        sessions=(*renewed_ones, *young), session_verdicts=(leaked_sessions(),), **fields
    )


def agreement(sessions: int, renewed: int, undecided: int = 0, **fields: Any) -> CountComparison:
    """Return how a process's session count compares with etcd's keyless leases."""
    data = ProcessData(processes=(process(sessions, **fields),))
    (summary,) = add_process_evidence(leaking(renewed, undecided), NO_DATA, data).processes
    assert summary.agreement is not None
    return summary.agreement


@pytest.mark.parametrize(
    ("sessions", "renewed", "undecided", "expected"),
    [
        (97, 100, 0, CountComparison.AS_MANY),
        (95, 100, 0, CountComparison.AS_MANY),
        (94, 100, 0, CountComparison.FEWER),
        (105, 100, 0, CountComparison.AS_MANY),
        (106, 100, 0, CountComparison.MORE),
        (126, 100, 21, CountComparison.AS_MANY),
        (127, 100, 21, CountComparison.MORE),
        (3, 0, 0, CountComparison.AS_MANY),
        (4, 0, 0, CountComparison.MORE),
        (1, 4, 0, CountComparison.AS_MANY),
        (0, 4, 0, CountComparison.FEWER),
    ],
)
def test_counts_agree_within_five_percent_or_three(
    sessions: int, renewed: int, undecided: int, expected: CountComparison
) -> None:
    """Undetermined leases may or may not belong to the process."""
    assert agreement(sessions, renewed, undecided) is expected


def test_waiting_sessions_are_not_counted_as_keyless() -> None:
    assert agreement(140, 100, lock_waiters=30, candidates=10) is CountComparison.AS_MANY


def test_growth_since_lease_listing_is_not_a_mismatch() -> None:
    before = ProcessData(processes=(process(100, at=10.0),))
    after = ProcessData(processes=(process(320, at=54.0),))
    (summary,) = add_process_evidence(leaking(300), before, after).processes

    assert (summary.sessions_before, summary.watched_s) == (100, 44.0)
    assert summary.agreement is CountComparison.AS_MANY


def test_lease_ids_in_profile_are_counted_and_pointers_ignored() -> None:
    words = frozenset(map(LeaseId, [*range(1, 98), 0xC000123456, -7]))
    report = add_process_evidence(
        leaking(100), NO_DATA, ProcessData(processes=(process(97, argument_values=words),))
    )

    (evidence,) = session_evidence(report, ProcessSessions)
    assert (evidence.process, evidence.sessions, evidence.kept, evidence.keyless_leases) == (
        "orders-7f",
        97,
        97,
        100,
    )
    assert report.processes[0].keyless_kept == 97
    assert session_evidence(report, KeptAliveBy) == []


def test_lock_verdict_names_process_that_keeps_its_lease_alive() -> None:
    holds = process(1, argument_values=frozenset({HOLDER}))
    other = process(1, name="b", argument_values=frozenset({LeaseId(5)}))
    report = add_process_evidence(
        a_report(a_leak(), a_healthy_lock(lease_id=5)),
        NO_DATA,
        ProcessData(processes=(holds, other)),
    )

    leak, healthy = report.all_locks
    assert leak.verdict.evidence[-1] == KeptAliveBy(process="orders-7f", kept=1, of=1, saved=False)
    assert healthy.verdict.evidence[-1] == KeptAliveBy(process="b", kept=1, of=1, saved=False)
    assert [summary.locks_held for summary in report.processes] == [1, 1]


def test_profile_without_ids_or_truncated_compares_counts_only() -> None:
    cut = process(97, name="cut", argument_values=frozenset({LeaseId(1)}), is_whole=False)
    report = add_process_evidence(leaking(100), NO_DATA, ProcessData(processes=(process(97), cut)))

    assert [summary.keyless_kept for summary in report.processes] == [None, None]
    assert [
        (evidence.kept, evidence.agreement)
        for evidence in session_evidence(report, ProcessSessions)
    ] == [
        (None, "as-many"),
        (None, "as-many"),
    ]


SOME = frozenset(map(LeaseId, range(1, 21)))


@pytest.mark.parametrize(
    "unsure",
    [
        {},
        {"argument_values": frozenset({LeaseId(0xC000100660)}), "named_keepalives": 0},
        {"argument_values": SOME, "named_keepalives": 20},
        {"argument_values": SOME, "is_whole": False},
        {"argument_values": SOME, "at": None},
    ],
    ids=["no arguments", "pointers alone", "some IDs", "cut off", "saved earlier"],
)
def test_incomplete_profile_leaves_no_lease_unattributed(unsure: dict[str, Any]) -> None:
    """The process may keep leases alive that its profile does not show."""
    sure = process(40, name="sure", argument_values=frozenset(map(LeaseId, range(1, 41))))
    for data in ((process(40, **unsure),), (process(40, **unsure), sure)):
        report = add_process_evidence(leaking(100), NO_DATA, ProcessData(processes=data))
        assert session_evidence(report, UnattributedSessions) == []

    early = ProcessData(processes=(process(40, argument_values=SOME, at=10.0),))
    assert (
        session_evidence(add_process_evidence(leaking(100), early, NO_DATA), UnattributedSessions)
        == []
    )


def test_partial_ids_still_attribute_those_leases() -> None:
    mixed = process(100, argument_values=SOME, named_keepalives=20)
    verdict = replace(leaked_sessions(), leases=tuple(SOME))
    report = a_report(sessions=tuple(map(a_session, range(1, 101))), session_verdicts=(verdict,))
    report = add_process_evidence(report, NO_DATA, ProcessData(processes=(mixed,)))

    (live,) = session_evidence(report, ProcessSessions)
    assert (live.kept, live.agreement) == (None, "as-many")
    assert session_evidence(report, KeptAliveBy) == [
        KeptAliveBy(process="orders-7f", kept=20, of=20, saved=False)
    ]


def test_leases_missing_from_all_complete_profiles_are_unattributed() -> None:

    def unattributed(first: range, second: range) -> list[int]:
        data = ProcessData(
            processes=(
                process(999, argument_values=frozenset(map(LeaseId, first))),
                process(999, name="b", argument_values=frozenset(map(LeaseId, second))),
            )
        )
        gaps = session_evidence(
            add_process_evidence(leaking(100), NO_DATA, data), UnattributedSessions
        )
        return [evidence.leases for evidence in gaps]

    assert unattributed(range(1, 51), range(41, 91)) == [10]
    assert unattributed(range(1, 51), range(41, 98)) == []


@pytest.mark.parametrize(
    "fields",
    [
        {"coverage_gaps": (CoverageGap(what=Part.LEASE_LIST, count=None, why="denied"),)},
        {"interrupted": "Ctrl-C"},
    ],
)
def test_incomplete_lease_list_disables_comparison(fields: dict[str, Any]) -> None:
    report = add_process_evidence(
        leaking(4, **fields), NO_DATA, ProcessData(processes=(process(400),))
    )

    (summary,) = report.processes
    assert (summary.agreement, summary.keyless_kept, summary.counts.sessions) == (None, None, 400)
    assert session_evidence(report, ProcessSessions) == []


def test_single_snapshot_is_kept_and_recovered_failure_dropped() -> None:
    failed = CoverageGap(what=ProcessPart("a"), count=None, why="refused")
    other = CoverageGap(what=ProcessPart("b"), count=None, why="refused")
    before = ProcessData(processes=(process(3, name="b", at=1.0),), coverage_gaps=(failed,))
    after = ProcessData(processes=(process(5, name="a"),), coverage_gaps=(other,))
    report = add_process_evidence(leaking(4), before, after)

    assert [(p.name, p.counts.sessions) for p in report.processes] == [("a", 5), ("b", 3)]
    assert [(p.sessions_before, p.watched_s) for p in report.processes] == [(None, 0.0)] * 2
    assert report.coverage_gaps == (other,)


def test_counter_deltas_are_added_to_session_leak() -> None:
    after = counters(55.0, granted=112)
    report = add_process_evidence(
        leaking(4), ProcessData(counters=(counters(10.0),)), ProcessData(counters=(after,))
    )

    (evidence,) = session_evidence(report, ServerCounted)
    assert (evidence.granted, evidence.revoked, evidence.expired, evidence.watched_s) == (
        12,
        0,
        0,
        45.0,
    )
    assert report.server_counters is not None


def test_counters_too_close_or_across_restart_add_no_evidence() -> None:
    first = ProcessData(counters=(counters(10.0),))
    at_once = add_process_evidence(leaking(4), first, ProcessData(counters=(counters(10.9),)))
    restarted = add_process_evidence(
        leaking(4), first, ProcessData(counters=(counters(55.0, started_at=9.0),))
    )

    assert at_once.server_counters is None
    assert restarted.server_counters is not None
    assert (
        session_evidence(at_once, ServerCounted) == session_evidence(restarted, ServerCounted) == []
    )


COUNT = st.integers(0, 200)


@given(sessions=COUNT, keepalives=COUNT, waiting=COUNT, renewed=COUNT, undecided=COUNT)
def test_process_evidence_never_changes_verdicts(
    sessions: int, keepalives: int, waiting: int, renewed: int, undecided: int
) -> None:
    report = leaking(renewed, undecided)
    data = ProcessData(
        processes=(process(sessions, keepalives=keepalives, lock_waiters=waiting),),
        counters=(counters(55.0, granted=100 + sessions),),
    )
    enriched = add_process_evidence(report, ProcessData(counters=(counters(10.0),)), data)

    assert [(f.kind, f.severity, f.confidence) for f in enriched.findings] == [
        (f.kind, f.severity, f.confidence) for f in report.findings
    ]
    elsewhere = sum(
        evidence.leases for evidence in session_evidence(enriched, UnattributedSessions)
    )
    assert elsewhere <= max(0, renewed - sessions)
