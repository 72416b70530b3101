"""Follow the findings of a continuous scan from one report to the next."""

from collections.abc import Iterator

from lockdoctor.core.analysis.across_runs.history_record import list_ended_holds
from lockdoctor.core.analysis.across_runs.recurring import identify_finding
from lockdoctor.core.analysis.across_runs.resolved import RemainingKeys, have_leases_ended
from lockdoctor.core.analysis.live_events import EndedFinding
from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.model.prior_runs import PriorFinding
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import expand_locks
from lockdoctor.core.report.report import Report

SAVE_INTERVAL_S = 60.0
"""The minimum average time between early saves. Each one adds a run to the history."""

SAVE_COST_FACTOR = 200
"""The average time between early saves is also at least this many times what a save takes."""

SAVE_BURST_S = 3 * SAVE_INTERVAL_S
"""How far findings may get ahead of that average, so that an incident's first few never wait."""


class LiveFindings:
    """
    Notices when findings open and end, and decides when to save a run before it is over.

    A command that is pasted from the live view learns a hold's age only from the history. Without
    an early save, a hold that the view calls leaked would look new to that command for minutes.
    """

    def __init__(self) -> None:
        self._open: dict[Hold | VerdictKind, PriorFinding] = {}
        """The findings that were shown and have not ended, by their hold or else by their kind."""
        self._suspects: set[Hold] = set()
        self._ended: list[EndedFinding] = []
        self._has_unsaved_finding = self._has_unsaved_suspect = False
        self._next_save_at = 0.0

    def observe(self, data: ScanData, report: Report, cutoff_at: float) -> None:
        """
        Compare a report's findings with those of the earlier reports.

        Args:
            cutoff_at: A hold that ended after this time stays open until a sample shows how.
        """
        current = {finding.hold or finding.kind: finding for finding in _list_findings(report)}
        gone = [finding for key, finding in self._open.items() if key not in current]
        ended = list(_select_ended(gone, data, report, cutoff_at))
        self._has_unsaved_finding |= bool(ended or current.keys() - self._open.keys())
        self._open |= current
        for finding, *_ in ended:
            del self._open[finding.hold or finding.kind]
        self._ended += ended
        # A suspect that is too young to be a finding has commands too.
        groups = (g for g in report.lock_groups if g.verdict.kind is VerdictKind.SUSPECTED_LEAK)
        suspects = {lock.holder.hold for lock in expand_locks(groups) if lock.holder}
        self._has_unsaved_suspect |= not suspects <= self._suspects
        self._suspects = suspects

    def take_ended(self) -> tuple[EndedFinding, ...]:
        """Return the findings that have ended since the previous call."""
        ended, self._ended = tuple(self._ended), []
        return ended

    def is_save_due(self, now: float) -> bool:
        """Return whether the history lacks a change, and the rate of saves allows another."""
        if self._has_unsaved_finding:
            return now >= self._next_save_at - SAVE_BURST_S
        # Suspects do not get the burst. Long healthy jobs would use it up before a finding came.
        return self._has_unsaved_suspect and now >= self._next_save_at

    def note_save(self, began_at: float, ended_at: float, *, is_saved: bool) -> None:
        """Count an early save toward their rate. If it failed, it stays due."""
        interval_s = max(SAVE_INTERVAL_S, SAVE_COST_FACTOR * (ended_at - began_at))
        self._next_save_at = max(self._next_save_at, began_at) + interval_s
        if is_saved:
            self._has_unsaved_finding = self._has_unsaved_suspect = False


def _list_findings(report: Report) -> Iterator[PriorFinding]:
    """Yield the findings that can end: those on a hold, and those on leases without a lock."""
    for verdict, lock in reversed(report.located_findings):  # a hold's worst finding comes last
        seen = identify_finding(verdict, lock)
        # A lost lock is about a hold that had already ended when it was reported.
        if (seen.hold if lock else seen.leases) and seen.kind is not VerdictKind.LOST_LOCK:
            yield PriorFinding(
                kind=seen.kind,
                lock=seen.lock,
                hold=seen.hold,
                leases=seen.leases,
                since_at=report.ended_at,
                runs=1,
            )


def _select_ended(
    findings: list[PriorFinding], data: ScanData, report: Report, cutoff_at: float
) -> Iterator[EndedFinding]:
    """Yield the findings whose hold or leases have ended. A change of verdict ends none."""
    locks = {finding.lock for finding in findings}
    groups = (group for group in report.lock_groups if group.lock.id in locks)
    watched = {past.hold: past for past in list_ended_holds(data, groups)} if findings else {}
    remaining = RemainingKeys(report.keys)
    for finding in findings:
        past = watched.get(finding.hold) if finding.hold else None
        if past is not None:
            if past.ending is not Ending.UNKNOWN or past.ended_at <= cutoff_at:
                yield EndedFinding(finding, past.ended_at, past)
        # Without a watched end, the key was a waiter's, or it was deleted during an outage.
        elif (
            remaining.has_ended(finding.hold) if finding.hold else have_leases_ended(finding, data)
        ):
            yield EndedFinding(finding, data.ended_at, None)
