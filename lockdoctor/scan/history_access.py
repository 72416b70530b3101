"""Read the history for a scan, and add the scan to it; a failure is reported."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterator, Mapping, Sequence
from datetime import datetime, timezone

from msgspec.structs import replace

from lockdoctor.analysis.accepted_findings import accept
from lockdoctor.analysis.history_record import run_record
from lockdoctor.analysis.notes import HistoryNotPruned
from lockdoctor.analysis.report import Report
from lockdoctor.analysis.scan_data import ScanData, merge_prior_runs, prior_runs_after, with_earlier
from lockdoctor.errors import HistoryError
from lockdoctor.evidence.coverage import CoverageGap, Part
from lockdoctor.interfaces import History, MemberStatus
from lockdoctor.locks.leases import LeaseId, Sample
from lockdoctor.locks.locks import Hold, KeySnapshot, LockKey
from lockdoctor.model.prior_runs import NO_PRIOR_RUNS, HistoryQuery, PriorHold, PriorRuns
from lockdoctor.model.run_record import RunRecord, StoredCache
from lockdoctor.scan.request import ScanRequest


class RunHistory:
    """
    The history, as one scan uses it.

    A history that fails never prevents the report, which lists the failure.
    """

    def __init__(
        self, history: History | None, request: ScanRequest, before: PriorRuns | None = None
    ) -> None:
        """
        Read nothing yet; None neither reads nor stores anything.

        Args:
            before: What the runs before of a lasting watch saw. The history may not have stored it.
        """
        self.past = before
        """What earlier runs saw, without their readings; None where it was not read."""
        self._history = history
        self._request = request
        self._unstored: Mapping[Hold, PriorHold] = {}
        self._failures: list[CoverageGap] = []

    @property
    def failures(self) -> tuple[CoverageGap, ...]:
        """Return why the history failed, which stops no lasting watch."""
        return tuple(replace(each, is_failure=False) for each in self._failures)

    def load_prior_runs(
        self,
        status: MemberStatus,
        snapshots: Collection[KeySnapshot],
        lease_ids: Collection[LeaseId],
        others: Collection[LeaseId],
    ) -> Mapping[LeaseId, Sequence[Sample]]:
        """
        Read what earlier runs saw of the keys, their leases, and other leases.

        Args:
            lease_ids: More leases whose readings are wanted.
            others: The other leases of the cluster.

        Returns:
            The readings of earlier runs. Only the caller keeps them.
        """
        if self._history is None:
            return {}
        keys = [key for snapshot in snapshots for key in snapshot.keys]
        wanted = {key.lease_id for key in keys if key.has_lease}.union(lease_ids)
        query = replace(
            self._query(status, snapshots, keys), lease_ids=tuple(wanted), others=others
        )
        before = self.past or NO_PRIOR_RUNS
        self._unstored = before.holds
        try:
            past = self._history.load_prior_runs(query)
        except HistoryError as failed:
            self._note_failure(Part.HISTORY, failed)
            return {}
        self.past = merge_prior_runs(replace(past, samples={}), before)
        return past.samples

    def load_cached_verdicts(
        self, status: MemberStatus, snapshots: Collection[KeySnapshot]
    ) -> StoredCache:
        """Read which locks are settled; none if the history fails, which recall() reports."""
        if self._history is None:
            return StoredCache()
        keys = [key for snapshot in snapshots for key in snapshot.keys]
        with contextlib.suppress(HistoryError):
            return self._history.load_cached_verdicts(self._query(status, snapshots, keys))
        return StoredCache()

    def _query(
        self, status: MemberStatus, snapshots: Collection[KeySnapshot], keys: Sequence[LockKey]
    ) -> HistoryQuery:
        """Return the query; the status can lag, and a watch has its keys from the run before."""
        return HistoryQuery(
            cluster_id=status.cluster_id,
            revision=max([status.revision, *(each.revision for each in snapshots)]),
            raft_term=max(status.raft_term, *(each.raft_term for each in snapshots), 0),
            prefixes=self._request.prefixes,
            judged_by=self._request.judged_by,
            keys=keys,
        )

    def prior_runs_after(self, data: ScanData, report: Report) -> PriorRuns:
        """Return what the next run of a lasting watch needs to know."""
        return prior_runs_after(self._run(data, report), self.past or NO_PRIOR_RUNS)

    def record(self, data: ScanData, report: Report) -> Report:
        """Store the run, and return the report with any failure."""
        if self._history is None:
            return report
        notes: list[HistoryNotPruned] = []
        if self.past is not None and self._request.prefixes:  # else no keys were read
            try:
                self._history.record(self._run(data, report))
            except HistoryError as failed:
                self._note_failure(Part.OWN_RUN, failed)
            else:
                notes = _pruned(self._history)
        return replace(
            report,
            coverage_gaps=(*report.coverage_gaps, *self._coverage_gap(report)),
            notes=(*report.notes, *self._history.notes, *notes),
        )

    def _run(self, data: ScanData, report: Report) -> RunRecord:
        request = self._request
        today = datetime.fromtimestamp(report.started_at, timezone.utc).date()
        report = accept(report, request.acceptances, today)
        record = run_record(data, report, request.mode.value, request.judged_by)
        record = replace(record, endpoint=request.cluster or record.endpoint)
        return with_earlier(record, self._unstored)

    def _coverage_gap(self, report: Report) -> Iterator[CoverageGap]:
        """
        Yield the failures.

        An unread history is harmless if the run judged everything by its own readings.
        """
        for coverage_gaps in self._failures:
            is_harmless = coverage_gaps.what is Part.HISTORY and not report.undetermined_groups
            yield replace(coverage_gaps, is_failure=not is_harmless)

    def _note_failure(self, what: Part, failed: HistoryError) -> None:
        self._failures.append(CoverageGap(what=what, count=None, why=str(failed), is_failure=True))


def _pruned(history: History) -> list[HistoryNotPruned]:
    """
    Prune the history; return a failure as a note.

    The run is stored already, and the next run prunes what is left.
    """
    try:
        history.prune()
    except HistoryError as failed:
        return [HistoryNotPruned(str(failed))]
    return []
