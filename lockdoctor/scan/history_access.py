"""Load earlier runs from the history for a scan, and store the scan in it."""

import contextlib
import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from datetime import UTC, datetime

from msgspec.structs import replace

from lockdoctor.core.analysis.accepted_findings import apply_acceptances
from lockdoctor.core.analysis.across_runs.history_record import (
    build_run_record,
    list_reported_holds,
)
from lockdoctor.core.analysis.across_runs.intervals import (
    advance_open_findings,
    advance_prior_runs,
    backdate_holds,
    merge_prior_runs,
)
from lockdoctor.core.analysis.across_runs.recurring import add_ended_holds
from lockdoctor.core.analysis.follow_up import (
    adds_options,
    collect_run_facts,
    find_log_continuous_since,
    restore_samples,
    shows_more,
)
from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.analysis.shared_sessions import list_shown_sharing
from lockdoctor.core.evidence.coverage import CoverageGap, Part
from lockdoctor.core.evidence.holds import MovesByExpiry
from lockdoctor.core.inference.watch_events import KeyPut
from lockdoctor.core.interfaces import History, MemberStatus
from lockdoctor.core.locks.leases import LeaseId, Sample
from lockdoctor.core.locks.locks import Hold, KeySnapshot, LockKey
from lockdoctor.core.model.cached_verdicts import StoredCache
from lockdoctor.core.model.prior_runs import NO_PRIOR_RUNS, HistoryQuery, KeySightings, PriorRuns
from lockdoctor.core.model.run_record import RunRecord
from lockdoctor.core.model.verdict import FLAGGING_VERDICTS
from lockdoctor.core.report.notes import HistoryNotPruned, HistoryReplaced
from lockdoctor.core.report.report import Report
from lockdoctor.errors import HistoryError
from lockdoctor.scan.known_processes import list_found_holders
from lockdoctor.scan.request import ScanMode, ScanRequest

SHARED_ADDRESS = (
    "Two etcds with one cluster ID take turns at this address. Give each its own --history."
)


class RunHistory:
    """
    One scan's access to the history.

    A history failure never prevents the report; it is listed there as a coverage gap.
    """

    def __init__(
        self,
        history: History | None,
        request: ScanRequest,
        earlier_intervals: PriorRuns | None = None,
    ) -> None:
        """
        Prepare access without reading anything yet.

        Args:
            history: If None, nothing is loaded or stored.
            earlier_intervals: What the previous intervals of a continuous scan saw. It is passed in
                memory, because storing it may have failed.
        """
        self.prior_runs = earlier_intervals
        """What earlier runs saw, without their samples; None if it has not been loaded."""
        self.expiries_before: str | None = None
        self.expiries_after: str | None = None
        """The etcd leader's count of expired leases, before and after the keys were read."""
        self.continuous_since = math.inf
        """
        The time since which the raft log has only grown. No snapshot was restored after this time.
        """
        self._raft_index: int | None = None
        self._history = history
        self._request = request
        self._carried_holds: Mapping[Hold, KeySightings] = {}
        """Holds that previous intervals saw. Their times are merged into the stored run."""
        self._failures: list[CoverageGap] = []

    @property
    def is_follow_up(self) -> bool:
        """Whether the run may reuse evidence from recent runs. False until those are loaded."""
        request, prior_runs = self._request, self.prior_runs
        if not (request.may_follow_up and prior_runs and (prior_runs.holds or prior_runs.recent)):
            return False
        return (
            request.mode is not ScanMode.SCAN
            or adds_options(request.options, request.prefixes, prior_runs.recent)
            or shows_more(request.views, request.prefixes, prior_runs.recent)
        )

    @property
    def failures(self) -> tuple[CoverageGap, ...]:
        """The history's errors, as coverage gaps that do not make a continuous scan fail."""
        return tuple(replace(gap, is_failure=False) for gap in self._failures)

    def load_prior_runs(
        self,
        status: MemberStatus,
        snapshots: Collection[KeySnapshot],
        lease_ids: Collection[LeaseId],
        others: Collection[LeaseId],
    ) -> Mapping[LeaseId, Sequence[Sample]]:
        """
        Load what earlier runs saw of the keys and leases into `prior_runs`.

        Args:
            lease_ids: Leases whose samples are wanted, besides those of the keys.
            others: The cluster's remaining leases. They only tell the history which still exist.

        Returns:
            The samples of earlier runs. This object does not keep them.
        """
        if self._history is None:
            return {}
        keys = [key for snapshot in snapshots for key in snapshot.keys]
        wanted = {key.lease_id for key in keys if key.has_lease}.union(lease_ids)
        query = replace(
            self._build_query(status, snapshots, keys),
            lease_ids=tuple(wanted),
            other_lease_ids=others,
            wants_recent=not self._request.policy.is_alerting,
        )
        # In a continuous scan, `prior_runs` already contains what the previous intervals saw. Save
        # their holds separately, so that this run stores each hold with the time it was first seen.
        earlier_intervals = self.prior_runs or NO_PRIOR_RUNS
        self._carried_holds = earlier_intervals.holds
        try:
            stored = self._history.load_prior_runs(query)
        except HistoryError as error:
            self._note_failure(Part.HISTORY, error)
            return {}
        if stored.is_address_shared:
            self._note_failure(Part.HISTORY, HistoryError(SHARED_ADDRESS))
        self.prior_runs = merge_prior_runs(replace(stored, samples={}), earlier_intervals)
        self._raft_index = status.raft_index
        continuous_since = find_log_continuous_since(status.raft_index, stored.recent)
        # The cluster may have been restored, which resets every TTL. Compared with older samples,
        # those resets would look like keepalives, so discard the samples.
        if continuous_since is None:
            return {}
        self.continuous_since = continuous_since
        if self.is_follow_up:
            return restore_samples(stored.samples, stored.recent)
        return stored.samples

    def load_cached_verdicts(
        self, status: MemberStatus, snapshots: Collection[KeySnapshot]
    ) -> StoredCache:
        """Load the cached verdicts, or an empty cache on error (`load_prior_runs` reports it)."""
        if self._history is None:
            return StoredCache()
        keys = [key for snapshot in snapshots for key in snapshot.keys]
        with contextlib.suppress(HistoryError):
            return self._history.load_cached_verdicts(self._build_query(status, snapshots, keys))
        return StoredCache()

    def load_freed(self, cluster_id: int) -> frozenset[Hold] | None:
        """Load the holds that lockdoctor has force-released; None without a usable history."""
        # A database that is down can take seconds to fail, so a run does not ask it again.
        if self._history is None or self._failures:
            return None
        try:
            return self._history.load_freed(cluster_id, self._request.addresses)
        except HistoryError as error:
            self._note_failure(Part.HISTORY, error)
            return None

    def _build_query(
        self, status: MemberStatus, snapshots: Collection[KeySnapshot], keys: Sequence[LockKey]
    ) -> HistoryQuery:
        """Build the query that tells the history which cluster, revision and keys this run sees."""
        # The status can lag behind the keys. In a continuous scan it can also be newer, because the
        # keys come from the previous interval. So take the highest revision and term.
        return HistoryQuery(
            cluster_id=status.cluster_id,
            addresses=self._request.addresses,
            revision=max([status.revision, *(snapshot.revision for snapshot in snapshots)]),
            raft_term=max(status.raft_term, *(snapshot.raft_term for snapshot in snapshots), 0),
            prefixes=self._request.prefixes,
            judged_by=self._request.judged_by,
            is_monitor=self._request.is_monitor,
            uses_verdict_cache=self._request.uses_verdict_cache,
            keys=keys,
        )

    def note_flagged(self, report: Report) -> None:
        """Remember what an interim report flagged, escalated or follows, for later reports."""
        prior_runs = self.prior_runs or NO_PRIOR_RUNS
        holders = (
            lock.lock.holder
            for lock in report.lock_groups
            if any(found.severity and found.kind in FLAGGING_VERDICTS for found in lock.verdicts)
            if not isinstance(lock.verdict.reason, MovesByExpiry)  # see `identify_finding`
            # Remember holds without keepalives too. Otherwise such a hold would stop being a
            # finding in the last minute of its TTL.
            if self._request.policy.is_alerting or lock.slow_expiry
        )
        flagged = prior_runs.flagged.union(holder.hold for holder in holders if holder)
        reported = prior_runs.reported | list_reported_holds(report)
        escalated = (lock for lock in report.lock_groups if lock.critical_for)
        critical_for = {lock.lock.keys[0].hold: lock.critical_for for lock in escalated}
        noted = replace(prior_runs, flagged=flagged, reported=reported, critical_for=critical_for)
        noted = replace(noted, pending=advance_open_findings(prior_runs.pending, report.pending))
        if noted != prior_runs:
            self.prior_runs = noted

    def prior_runs_after(self, data: ScanData, report: Report) -> PriorRuns:
        """Return what the next interval of a continuous scan needs to know about this one."""
        prior_runs = self.prior_runs or NO_PRIOR_RUNS
        # The next interval's reports also cover this interval. So keep the marks of all holds that
        # this interval saw, including the holds that have ended.
        keys = [key for prefix in data.prefixes for key in prefix.first.keys]
        events = (event for prefix in data.prefixes for event in prefix.events)
        keys += (event.key for event in events if isinstance(event, KeyPut))
        holds = {key.hold for key in keys} if prior_runs.flagged or prior_runs.reported else set()
        prior_runs = replace(
            prior_runs, flagged=prior_runs.flagged & holds, reported=prior_runs.reported & holds
        )
        return advance_prior_runs(self._build_record(data, report), prior_runs)

    def record(self, data: ScanData, report: Report, stored: Report | None = None) -> Report:
        """
        Store the run and prune the history. Return the report with any history errors added.

        Args:
            stored: The report before any findings from a process's memory, which are never stored.
        """
        if self._history is None:
            return report
        notes: list[HistoryNotPruned] = []
        # Without `prior_runs`, the history was never loaded. Without prefixes, no keys were read.
        if self.prior_runs is not None and self._request.prefixes:
            try:
                ended = self._history.record(self._build_record(data, report, stored))
            except HistoryError as error:
                self._note_failure(Part.OWN_RUN, error)
            else:
                report = add_ended_holds(report, ended)
                notes = _prune(self._history)
        return replace(
            report,
            coverage_gaps=(*report.coverage_gaps, *self._report_failures(report)),
            notes=(*report.notes, *map(HistoryReplaced, self._history.notes), *notes),
        )

    def record_early(self, data: ScanData, report: Report) -> bool:
        """Store a run that is still in progress; False on an error, which `record` will report."""
        if self._history is not None and self.prior_runs is not None and self._request.prefixes:
            record = self._build_record(data, report)
            # A new finding has just opened. The start of the run may predate even its hold.
            findings = [found._replace(at=found.at or data.ended_at) for found in record.findings]
            try:
                self._history.record(replace(record, findings=findings))
            except HistoryError:
                return False
        return True

    def _build_record(
        self, data: ScanData, shown: Report, stored: Report | None = None
    ) -> RunRecord:
        """Build the record to store, with accepted findings applied."""
        request = self._request
        today = datetime.fromtimestamp(shown.started_at, UTC).date()
        report = apply_acceptances(stored or shown, request.acceptances, today)
        record = build_run_record(data, report, request.mode.value, request.judged_by)
        # The history labels a cluster with its name in lockdoctor.toml, or else with its endpoint.
        record = replace(
            record,
            endpoint=request.cluster_name or record.endpoint,
            addresses=request.addresses,
            shared=tuple(list_shown_sharing(shown.lock_groups)),  # from --source
            expiries_before=self.expiries_before,
            expiries_after=self.expiries_after,
        )
        if not (request.is_snapshot or request.policy.is_alerting):
            facts = collect_run_facts(data, report, request.options)
            facts = replace(facts, views=request.views, raft_index=self._raft_index)
            record = replace(record, facts=facts)
        # Store when each process exited. If its lease gets a keepalive after that time, a later run
        # knows that another process has taken the lease over.
        exited = {
            holder.hold: (lease_id, holder)
            for lease_id, holder in data.current_holders.items()
            if holder.exited_at is not None and holder.exited_at >= data.started_at
        }
        # One lease can have several holds, and there is no telling which of them will last.
        found = {holder.hold: (lease_id, holder) for lease_id, holder in list_found_holders(report)}
        record = replace(record, holders=tuple((exited | found).values()))
        if request.mode is ScanMode.SCAN:
            record = replace(record, limit_flags=request.policy.overrides)
        # If a previous interval of a continuous scan saw a hold, store that earlier first-seen
        # time.
        return backdate_holds(record, self._carried_holds)

    def _report_failures(self, report: Report) -> Iterator[CoverageGap]:
        """
        Yield the history's errors as coverage gaps.

        Failing to read the history is harmless if this run's own samples were enough for every
        verdict.
        """
        sessions = (session.verdict.undetermined_reason for session in report.sessions)
        is_undecided = bool(self._failures and (report.undetermined_groups or any(sessions)))
        for gap in self._failures:
            # `Part.HISTORY` is a failure to load; a failure to store this run is never harmless.
            is_harmless = gap.what is Part.HISTORY and not is_undecided
            yield replace(gap, is_failure=not is_harmless)

    def _note_failure(self, part: Part, error: HistoryError) -> None:
        self._failures.append(CoverageGap(what=part, count=None, why=str(error), is_failure=True))


def _prune(history: History) -> list[HistoryNotPruned]:
    """
    Prune the history, and return a note if that fails.

    A note is enough: the run is already stored, and the next run prunes what is left.
    """
    try:
        history.prune()
    except HistoryError as error:
        return [HistoryNotPruned(str(error))]
    return []
