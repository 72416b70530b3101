"""Follow the findings of a continuous scan from one report to the next."""

from collections.abc import Hashable, Iterator
from typing import NamedTuple

from lockdoctor.core.analysis.across_runs.history_record import list_ended_holds
from lockdoctor.core.analysis.across_runs.recurring import find_causing_hold
from lockdoctor.core.analysis.across_runs.resolved import Fate, Remains, select_live_leases
from lockdoctor.core.analysis.live_events import EndedFinding
from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.model.prior_runs import PriorFinding
from lockdoctor.core.model.verdict import SESSION_LEAKS, VerdictKind
from lockdoctor.core.report.findings import expand_locks
from lockdoctor.core.report.report import Report

SETTLE_S = 60.0
"""
How long a finding must be missing to be over, unless its hold or its sessions are gone.

That is time for the next waiter to queue, and for the leases of a stopped process to expire.
"""

PROVE_AGAIN_S = 240.0
"""How much longer a restarted scan gets, since it has to watch some faults happen again."""

SAVE_INTERVAL_S = 60.0
"""The minimum average time between early saves. Each one adds a run to the history."""

SAVE_COST_FACTOR = 200
"""The average time between early saves is also at least this many times what a save takes."""

SAVE_BURST_S = 3 * SAVE_INTERVAL_S
"""How far findings may get ahead of that average, so that an incident's first few never wait."""


class _OpenFinding(NamedTuple):
    finding: PriorFinding
    holds: list[Hold]
    """The hold that causes it, or those of its cycle or pile-up."""
    seen_at: float

    @property
    def identity(self) -> Hashable:
        """The same for all findings on one hold, and for all session leaks."""
        kind, lock, hold = self.finding.kind, self.finding.lock, self.finding.hold
        return (
            SESSION_LEAKS if kind in SESSION_LEAKS else hold or (kind, lock or self.finding.leases)
        )

    @property
    def subjects(self) -> tuple[Hashable, ...]:
        """What it is about. It goes on in any finding that shares one of these."""
        if self.finding.lock:
            return self.identity, (self.finding.kind, self.finding.lock)
        return self.identity, *self.finding.leases, *self.holds


class LiveFindings:
    """
    Notices when findings open and end, and decides when to save a run before it is over.

    A command that is pasted from the live view learns a hold's age only from the history. Without
    an early save, a hold that the view calls leaked would look new to that command for minutes.
    """

    def __init__(self) -> None:
        self._open: list[_OpenFinding] | None = None
        """The findings that were shown and have not ended; None before the first report."""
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
        # Of several findings on one hold, the worst comes last.
        current = {one.identity: one for one in _list_findings(report)}.values()
        if self._open is None:
            self._open = [*{one.identity: one for one in _recall_findings(data)}.values()]
        before, now = ({*one.subjects for one in these} for these in (self._open, current))
        missing = [one for one in self._open if now.isdisjoint(one.subjects)]
        endings = list(_find_endings(missing, data, report, cutoff_at)) if missing else []
        ended = list(filter(None, endings))
        self._has_unsaved_finding |= bool(ended) or any(
            one.identity not in before for one in current
        )
        self._open = [
            *current,
            *(one for one, end in zip(missing, endings, strict=True) if not end),
        ]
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


def _list_findings(report: Report) -> Iterator[_OpenFinding]:
    """Yield the findings that can end. A lost lock had already ended when it was reported."""
    for found in reversed(report.located_findings):
        (verdict, lock), hold = found, find_causing_hold(found)
        leases, holds = () if lock else verdict.leases, [hold] if hold else []
        if found.cycle and found.is_cycle:
            holds += (member.lock.keys[0].hold for member in report.cycles[found.cycle.first_lock])
        elif verdict.kind is VerdictKind.LOCK_PILE_UP and (piled_up := set(leases)):
            holds += (key.hold for key in report.keys if key.lease_id in piled_up)
        finding = PriorFinding(
            kind=verdict.kind, lock=verdict.lock, hold=hold, leases=leases, since_at=0.0, runs=1
        )
        if verdict.kind is not VerdictKind.LOST_LOCK:
            yield _OpenFinding(finding, holds, report.ended_at)


def _recall_findings(data: ScanData) -> Iterator[_OpenFinding]:
    """Yield what was open before a restart or a reload."""
    for one in data.prior_runs.last_findings:
        if one.kind is not VerdictKind.LOST_LOCK:
            yield _OpenFinding(one, [one.hold] if one.hold else [], data.ended_at + PROVE_AGAIN_S)


def _find_endings(
    missing: list[_OpenFinding], data: ScanData, report: Report, cutoff_at: float
) -> Iterator[EndedFinding | None]:
    """Yield the ending of each finding that the report lacks, or None if it is still open."""
    names = {one.finding.lock for one in missing}
    locks = {group.lock.id: group for group in report.lock_groups if group.lock.id in names}
    watched = {past.hold: past for past in list_ended_holds(data, locks.values())}
    remains = Remains(report.keys)
    is_partial = any(gap.is_failure for gap in report.coverage_gaps)
    for finding, holds, seen_at in missing:
        missing_s, members = report.ended_at - seen_at, None
        if finding.kind in SESSION_LEAKS or finding.kind is VerdictKind.LOCK_PILE_UP:
            members = len(select_live_leases(finding, data)), len(finding.leases)
        lock = locks.get(finding.lock) if finding.lock else None
        fate = remains.judge(holds, members, lock, missing_s)
        is_settled = missing_s >= SETTLE_S and not is_partial
        if past := watched.get(finding.hold) if finding.hold else None:
            is_known = past.ending is not Ending.UNKNOWN or past.ended_at <= cutoff_at
            yield EndedFinding(finding, past.ended_at, past) if is_known else None
        # Without a watched end, the key was another lock's, or it was deleted during an outage.
        elif fate and (((holds or members) and fate is Fate.ENDED) or is_settled):
            yield EndedFinding(finding, report.ended_at, None, fate)
        else:
            yield None
