"""Attributing leases to processes, from real profiles of each Go version."""

import re

import pytest

from lockdoctor.core.evidence.processes import KeptAliveBy, ProcessSessions, UnattributedSessions
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.process_details import process_lines
from lockdoctor.processes.correlate import add_process_evidence
from lockdoctor.processes.pprof.pprof_parser import parse_dump
from lockdoctor.processes.source_types import ProcessData, ProcessSnapshot
from tests.support.factories.processes import session_evidence
from tests.support.factories.report_examples import a_healthy_lock, leaked_sessions
from tests.support.factories.reports import a_report, a_session, a_verdict
from tests.support.processes.recordings import Recording, recordings

HIDE_THE_ID = {"go1.17", "go1.18", "go1.19", "go1.20", "go1.21"}
SHOW_THE_ID = {
    *("go1.22-etcd-3.5", "go1.25-etcd-3.5", "go1.26-etcd-3.5", "go1.26-etcd-3.6"),
    *("go1.27-etcd-3.5", "go1.27-etcd-3.7"),
}
ALL = recordings()
HIDING = [recording for recording in ALL if recording.build not in SHOW_THE_ID]
SHOWING = [recording for recording in ALL if recording.build in SHOW_THE_ID]
OTHER_LEASES = tuple(LeaseId(0x7A00_0000_0000_0000 + n) for n in range(8))
"""Leases that belong to another process."""


def snapshots(*raws: bytes) -> ProcessData:
    """Return a snapshot per profile, as polled at the end of a run."""
    seen = [
        ProcessSnapshot(name=f"p{n}", source=f"p{n}", seen_at=55.0, counts=parse_dump(raw))
        for n, raw in enumerate(raws)
    ]
    return ProcessData(processes=tuple(seen))


def leaking(*keyless: LeaseId) -> Report:
    """Return a report with a session leak of these leases."""
    leaks = leaked_sessions()
    verdict = a_verdict(leaks.kind, leases=keyless, evidence=leaks.evidence)
    return a_report(sessions=tuple(map(a_session, keyless)), session_verdicts=(verdict,))


def test_every_go_version_has_a_recording() -> None:
    assert {recording.build.partition("-")[0] for recording in HIDING} == HIDE_THE_ID
    assert {recording.build for recording in SHOWING} == SHOW_THE_ID


@pytest.mark.parametrize("recording", ALL, ids=lambda recording: recording.build)
def test_counts_are_the_same_for_every_go_version(recording: Recording) -> None:
    counts = parse_dump(recording.raw)

    assert (counts.sessions, counts.keepalives, counts.clients) == (10, 11, 1)
    assert (counts.lock_waiters, counts.keepalives_without_session, counts.is_whole) == (1, 1, True)
    assert counts.oldest_keepalive_s == 0  # "minutes" in a goroutine label is not an age


@pytest.mark.parametrize("recording", HIDING, ids=lambda recording: recording.build)
def test_hidden_ids_fall_back_to_comparing_counts(recording: Recording) -> None:
    """Go 1.17 to 1.21 print other values in place of the lease ID."""
    counts = parse_dump(recording.raw)
    assert (counts.named_keepalives, counts.argument_values & recording.leases) == (0, frozenset())

    report = add_process_evidence(
        leaking(*recording.keyless), ProcessData(), snapshots(recording.raw)
    )
    assert (
        session_evidence(report, UnattributedSessions)
        == session_evidence(report, KeptAliveBy)
        == []
    )
    (live,) = session_evidence(report, ProcessSessions)
    assert isinstance(live, ProcessSessions)
    assert (live.sessions, live.kept, live.agreement) == (10, None, "as-many")
    (process,) = report.processes
    assert (process.keyless_kept, process.locks_held) == (None, None)
    assert "0 of 11 keepalives show their lease ID" in next(process_lines(process))


@pytest.mark.parametrize("recording", HIDING, ids=lambda recording: recording.build)
def test_hidden_ids_leave_no_lease_unattributed(recording: Recording) -> None:
    report = add_process_evidence(
        leaking(*recording.keyless, *OTHER_LEASES), ProcessData(), snapshots(recording.raw)
    )

    assert session_evidence(report, UnattributedSessions) == []


@pytest.mark.parametrize("recording", SHOWING, ids=lambda recording: recording.build)
def test_visible_ids_attribute_every_lease(recording: Recording) -> None:
    counts = parse_dump(recording.raw)
    assert (counts.named_keepalives, counts.argument_values & recording.leases) == (
        11,
        recording.leases,
    )

    report = add_process_evidence(
        leaking(*recording.keyless, *OTHER_LEASES), ProcessData(), snapshots(recording.raw)
    )
    (live,) = session_evidence(report, ProcessSessions)
    assert isinstance(live, ProcessSessions)
    assert (live.kept, live.keyless_leases) == (len(recording.keyless), len(recording.keyless) + 8)
    assert session_evidence(report, UnattributedSessions) == [
        UnattributedSessions(leases=8, processes=1)
    ]

    held = a_report(a_healthy_lock(lease_id=recording.holder))
    (process,) = add_process_evidence(held, ProcessData(), snapshots(recording.raw)).processes
    assert process.locks_held == 1


@pytest.mark.parametrize("hidden", [1, 5, 11])
@pytest.mark.parametrize("recording", SHOWING, ids=lambda recording: recording.build)
def test_partly_hidden_ids_attribute_only_visible_leases(recording: Recording, hidden: int) -> None:
    shown = re.compile(rb"(keepAliveCtxCloser\(.*, 0x[0-9a-f]{14,16})(, )")
    raw = shown.sub(rb"\1?\2", recording.raw, count=hidden)
    counts = parse_dump(raw)
    assert counts.named_keepalives == 11 - hidden

    report = add_process_evidence(
        leaking(*recording.keyless, *OTHER_LEASES), ProcessData(), snapshots(raw)
    )
    assert session_evidence(report, UnattributedSessions) == []
    (live,) = session_evidence(report, ProcessSessions)
    assert isinstance(live, ProcessSessions)
    assert live.kept is None
    kept = len(counts.argument_values & set(recording.keyless))
    of = len(recording.keyless) + 8
    expected = [KeptAliveBy(process="p0", kept=kept, of=of, saved=False)] if kept else []
    assert session_evidence(report, KeptAliveBy) == expected


def test_one_process_with_hidden_ids_leaves_no_lease_unattributed() -> None:
    report = add_process_evidence(
        leaking(*SHOWING[0].keyless, *OTHER_LEASES),
        ProcessData(),
        snapshots(SHOWING[0].raw, HIDING[0].raw),
    )

    assert session_evidence(report, UnattributedSessions) == []
