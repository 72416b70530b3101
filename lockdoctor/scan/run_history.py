"""Read the history for a scan, and add the scan to it; a failure is reported."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from datetime import datetime, timezone
from itertools import chain
from random import Random

from msgspec.structs import replace

from lockdoctor.errors import ClusterError, HistoryError
from lockdoctor.evidence.inference.deadlines import is_late
from lockdoctor.evidence.past import NO_PAST, Past, PastHold, RecallQuery
from lockdoctor.evidence.run_record import RunRecord, SettledLock, SettledRecord, StoredSettled
from lockdoctor.evidence.unseen import Part, Unseen
from lockdoctor.locks.leases import FailedReading, LeaseId, Reading
from lockdoctor.locks.locks import Hold, KeySnapshot, LockKey
from lockdoctor.ports import Cluster, History, LeaseList, MemberStatus
from lockdoctor.scan.request import ScanRequest
from lockdoctor.verdicts.accepted_findings import accept
from lockdoctor.verdicts.notes import HistoryNotPruned
from lockdoctor.verdicts.record_run import run_record
from lockdoctor.verdicts.report import Report
from lockdoctor.verdicts.scan_facts import ScanFacts, joined_past, past_after, with_earlier
from lockdoctor.verdicts.settled import is_due, left_out, sample


class RunHistory:
    """
    The history, as one scan uses it.

    A history that fails never prevents the report, which lists the failure.
    """

    def __init__(
        self, history: History | None, request: ScanRequest, before: Past | None = None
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
        self._unstored: Mapping[Hold, PastHold] = {}
        self._failures: list[Unseen] = []

    @property
    def failures(self) -> tuple[Unseen, ...]:
        """Return why the history failed, which stops no lasting watch."""
        return tuple(replace(each, is_failure=False) for each in self._failures)

    def recall(
        self,
        status: MemberStatus,
        snapshots: Collection[KeySnapshot],
        lease_ids: Collection[LeaseId],
        others: Collection[LeaseId],
    ) -> Mapping[LeaseId, Sequence[Reading]]:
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
        before = self.past or NO_PAST
        self._unstored = before.holds
        try:
            past = self._history.recall(query)
        except HistoryError as failed:
            self._note_failure(Part.HISTORY, failed)
            return {}
        self.past = joined_past(replace(past, readings={}), before)
        return past.readings

    def recall_settled(
        self, status: MemberStatus, snapshots: Collection[KeySnapshot]
    ) -> StoredSettled:
        """Read which locks are settled; none if the history fails, which recall() reports."""
        if self._history is None:
            return StoredSettled()
        keys = [key for snapshot in snapshots for key in snapshot.keys]
        with contextlib.suppress(HistoryError):
            return self._history.recall_settled(self._query(status, snapshots, keys))
        return StoredSettled()

    def _query(
        self, status: MemberStatus, snapshots: Collection[KeySnapshot], keys: Sequence[LockKey]
    ) -> RecallQuery:
        """Return the query; the status can lag, and a watch has its keys from the run before."""
        return RecallQuery(
            cluster_id=status.cluster_id,
            revision=max([status.revision, *(each.revision for each in snapshots)]),
            raft_term=max(status.raft_term, *(each.raft_term for each in snapshots), 0),
            prefixes=self._request.prefixes,
            judged_by=self._request.judged_by,
            keys=keys,
        )

    def past_after(self, facts: ScanFacts, report: Report) -> Past:
        """Return what the next run of a lasting watch needs to know."""
        return past_after(self._run(facts, report), self.past or NO_PAST)

    def record(self, facts: ScanFacts, report: Report) -> Report:
        """Store the run, and return the report with any failure."""
        if self._history is None:
            return report
        notes: list[HistoryNotPruned] = []
        if self.past is not None and self._request.prefixes:  # else no keys were read
            try:
                self._history.record(self._run(facts, report))
            except HistoryError as failed:
                self._note_failure(Part.OWN_RUN, failed)
            else:
                notes = _pruned(self._history)
        return replace(
            report,
            unseen=(*report.unseen, *self._unseen(report)),
            notes=(*report.notes, *self._history.notes, *notes),
        )

    def _run(self, facts: ScanFacts, report: Report) -> RunRecord:
        request = self._request
        today = datetime.fromtimestamp(report.started_at, timezone.utc).date()
        report = accept(report, request.acceptances, today)
        record = run_record(facts, report, request.command, request.judged_by)
        record = replace(record, endpoint=request.cluster or record.endpoint)
        return with_earlier(record, self._unstored)

    def _unseen(self, report: Report) -> Iterator[Unseen]:
        """
        Yield the failures.

        An unread history is harmless if the run judged everything by its own readings.
        """
        for unseen in self._failures:
            is_harmless = unseen.what is Part.HISTORY and not report.unjudged_groups
            yield replace(unseen, is_failure=not is_harmless)

    def _note_failure(self, what: Part, failed: HistoryError) -> None:
        self._failures.append(Unseen(what=what, count=None, why=str(failed), is_failure=True))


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


# Leave out of a check the locks whose verdicts cannot have changed.


class SettledFilter:
    """The settled locks of one check: those stored, and those that it leaves out."""

    def __init__(self, cluster: Cluster, request: ScanRequest, history: RunHistory) -> None:
        """Leave out nothing yet."""
        self.lookups = 0
        self.leases: frozenset[LeaseId] = frozenset()
        """The leases that need no look-up: of settled locks, and of keys outside the prefixes."""
        self.listed: LeaseList | None = None
        """The leases of the cluster, where the run examines those without keys, too."""
        self._cluster = cluster
        self._request = request
        self._history = history
        self._stored = StoredSettled()
        self._kept: Sequence[SettledLock] = ()

    async def leave_out(
        self, status: MemberStatus, snapshots: Sequence[KeySnapshot]
    ) -> list[KeySnapshot]:
        """
        Return the readings of the keys without those of settled locks.

        If a lease still exists although it has expired, all locks are examined.
        """
        if self._request.sessions:
            with contextlib.suppress(ClusterError):  # the next request for the list reports it
                self.listed = await self._cluster.leases()
        self._stored = stored = self._history.recall_settled(status, snapshots)
        now = min(snapshot.asked_at for snapshot in snapshots)
        keys = [key for snapshot in snapshots for key in snapshot.keys]
        lease_ids = self.listed.lease_ids if self.listed else None
        kept = left_out(stored, keys, lease_ids, self._request.policy, now)
        if await self._has_expired(sample(kept, status.raft_term, now, Random(now))):  # noqa: S311 - no secret
            return list(snapshots)
        self._kept = kept
        elsewhere = (lease for lease in stored.in_use if not is_due(lease, stored.turn))
        self.leases = frozenset(chain((key.lease_id for key, _ in kept), elsewhere))
        names = {key.key for key, _ in kept}
        return [_without(snapshot, names) for snapshot in snapshots] if names else list(snapshots)

    def record(self) -> SettledRecord:
        """Return what the history is to store, without the locks that the run examined."""
        kept = {key.key for key, _ in self._kept}
        examined = (key.key for key, _ in self._stored.locks if key.key not in kept)
        return SettledRecord(
            turn=self._stored.turn,
            kept=self._kept,
            dropped=(*self._stored.gone, *examined),
        )

    async def _has_expired(self, lease_ids: Iterable[LeaseId]) -> bool:
        """Look up a sample; return whether etcd has not ended one of these leases in time."""
        chosen = list(lease_ids)
        if not chosen:
            return False
        self.lookups += len(chosen)
        try:
            answers = [each async for each in self._cluster.read_leases(chosen, with_keys=False)]
        except ClusterError:
            return True
        return any(isinstance(each, FailedReading) or is_late(each) for each in answers)


def _without(snapshot: KeySnapshot, names: set[bytes]) -> KeySnapshot:
    keys = tuple(key for key in snapshot.keys if key.key not in names)
    left = snapshot.left_out + len(snapshot.keys) - len(keys)
    return replace(snapshot, keys=keys, left_out=left)
