"""
Decide which earlier findings have ended, and which of those are fixed.

A leaked hold also ends when it is revoked or its process is restarted, but the same code will then
leak again. So a finding counts as fixed only after later holds have been released. Until then, each
run passes it on to the next as a pending finding.
"""

import enum
import math
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import cached_property

from msgspec.structs import asdict, replace

from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.evidence.sessions import SessionLeak
from lockdoctor.core.inference.queue_activity import WatchedEnd
from lockdoctor.core.inference.sample_schedule import is_overdue
from lockdoctor.core.locks.durations import HOUR_S
from lockdoctor.core.locks.grouping import queue_of_key
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Hold, LockId, LockKey
from lockdoctor.core.model.hold_lengths import PastHold, family_of
from lockdoctor.core.model.prior_runs import PriorFinding, ResolvedFinding
from lockdoctor.core.model.verdict import STUCK_VERDICTS, Verdict, VerdictKind
from lockdoctor.core.report.findings import LockReport, expand_locks

FOLLOWED_FOR_S = 86_400.0
"""How long an ended finding stays pending, waiting for releases that show it is fixed."""

MIN_STORED_RELEASES = 2
"""
How many releases earlier runs must have stored for a finding to count as fixed.

One is not enough, because a deploy also looks like a release.
"""


MAX_MISSING_S = HOUR_S
"""How long a finding stays open when runs no longer report it and cannot tell why."""


class Fate(enum.Enum):
    """What has become of a finding that a run no longer reports, in the live page's words."""

    ENDED = "resolved"
    CLEARED = "no longer reported"
    """The hold goes on, but it is healthy, or has long had no finding."""
    NOT_GROWING = "no longer growing"
    """Most of the group's sessions or locks are still there."""
    MOSTLY_GONE = "mostly gone"


class Remains:
    """Decides whether a finding has ended. Reports, notifications and the live page all use it."""

    def __init__(self, keys: Iterable[LockKey]) -> None:
        self._keys = keys

    def judge(
        self,
        holds: Collection[Hold] = (),
        members: tuple[int, int] | None = None,
        lock: LockReport | None = None,
        missing_s: float = 0.0,
    ) -> Fate | None:
        """
        Return the fate of a finding that is missing from a run; None if it is too early to say.

        Args:
            holds: The hold that causes it, or those of its cycle. A change of verdict ends none.
            members: For a group of sessions or locks, how many are left, and how many there were.
            lock: The run's report on the finding's lock.
            missing_s: How long it has been missing.
        """
        if members is not None:
            left, total = members
            if 2 * left > total:
                return Fate.NOT_GROWING
            # If some are left, wait for one more run, because they may be about to expire.
            return Fate.ENDED if not left else Fate.MOSTLY_GONE if missing_s else None
        if not holds or any(hold not in self.by_hold for hold in holds):
            return Fate.ENDED
        is_healthy = lock is not None and lock.verdict.kind is VerdictKind.HEALTHY
        return Fate.CLEARED if is_healthy or missing_s >= MAX_MISSING_S else None

    @cached_property
    def by_hold(self) -> dict[Hold, LockKey]:
        """The keys that exist at the end of the run."""
        return {key.hold: key for key in self._keys}


class FindingResolver:
    """Compares the findings and pending findings of the previous run with what this run saw."""

    def __init__(
        self, reports: Sequence[LockReport], other_verdicts: Sequence[Verdict], data: ScanData
    ) -> None:
        """
        Sort the previous run's findings into `resolved` and `pending`.

        Args:
            other_verdicts: This run's verdicts that are not about one lock.
        """
        self.resolved: list[ResolvedFinding] = []
        """The findings that this run is the first to see as ended, or as fixed."""
        self.pending: list[PriorFinding] = []
        """The findings that are gone, but not known to be fixed."""
        self._reports, self._data = reports, data
        self._remains = Remains(data.current_keys)
        self._other_findings = [verdict for verdict in other_verdicts if verdict.is_finding]
        prior_runs = data.prior_runs
        earlier = [
            *(found for found in prior_runs.findings if found.kind is not VerdictKind.LOST_LOCK),
            *(found for found in prior_runs.pending if found.kind in STUCK_VERDICTS),
        ]
        for finding in earlier:
            if finding.lock is None:
                members = len(select_live_leases(finding, data)), len(finding.leases)
                is_over = finding.leases and self._remains.judge(members=members) is Fate.ENDED
                if is_over and not self._other_findings:
                    self.resolved.append(ResolvedFinding(**asdict(finding)))
            # If the lock has a new finding, that replaces the old one.
            elif finding.hold is not None and finding.lock not in self._locks_with_findings:
                self._resolve(finding, finding.lock, finding.hold)

    def find_freed_holds(self) -> Iterator[PastHold]:
        """Yield the holds freed since the previous run, unless they may have leaked again."""
        prior_runs = self._data.prior_runs
        if not prior_runs.forced or prior_runs.compared_at is None:
            return
        prefixes = tuple(scanned.prefix for scanned in self._data.prefixes)
        for record in prior_runs.records.values():
            yield from (
                past
                for past in record.holds
                if past.ending is Ending.FORCE_RELEASED and past.ended_at > prior_runs.compared_at
                if past.hold.key.startswith(prefixes)
                if past.hold not in self._remains.by_hold  # a quarantined key may still be there
                # A key freed with --kind lock gets no finding here, even if it leaks again.
                if past.lock.name not in self._unproven_names
            )

    def _resolve(self, finding: PriorFinding, lock: LockId, hold: Hold) -> None:
        """Add a finding on a lock to `resolved`, to `pending`, to both or to neither."""
        now, can_be_fixed = self._data.ended_at, finding.kind in STUCK_VERDICTS
        if self._remains.judge([hold]) is not Fate.ENDED:
            # The key still exists, but keep tracking the finding in two cases:
            # - The hold is expiring, so it is about to end.
            # - The key has no lease and has blocked a mutex, so it will also block the next caller.
            is_eternal = finding.kind is VerdictKind.ETERNAL_LOCK
            if is_eternal or (can_be_fixed and lock in self._expiring_locks):
                self.pending.append(finding)
            return
        own = next((past for past in self._past_holds(lock) if past.hold == hold), None)
        seen = self._count_seen_releases(lock, hold)
        stored = self._count_stored_releases(finding, own, lock, hold)
        is_released = seen > 0 or stored >= MIN_STORED_RELEASES
        is_fixed = can_be_fixed and is_released and not self._may_have_recurred(lock)
        ended = replace(finding, ended_at=finding.ended_at or now)
        if is_fixed or finding.ended_at is None:
            forced_at = own.ended_at if own and own.ending is Ending.FORCE_RELEASED else None
            self.resolved.append(
                ResolvedFinding(
                    **asdict(ended),
                    is_fixed=is_fixed,
                    releases=seen + stored,
                    force_released_at=forced_at,
                )
            )
        if can_be_fixed and not is_fixed and now - (finding.ended_at or now) < FOLLOWED_FOR_S:
            self.pending.append(ended)

    def _count_seen_releases(self, lock: LockId, hold: Hold) -> int:
        """Count the releases that this run saw in a lock's family after a hold had ended."""
        ends = self._ends_by_family.get(family_of(lock), ())
        end_revision = next((end.revision for end in ends if end.key.hold == hold), 0)
        return sum(
            end.is_released and end.revision > end_revision
            for end in ends
            if end.key.create_revision > hold.create_revision
        )

    def _count_stored_releases(
        self, finding: PriorFinding, own: PastHold | None, lock: LockId, hold: Hold
    ) -> int:
        """
        Count the stored releases in the lock's family that came after `hold` ended.

        Args:
            own: The history's record of `hold` itself, if there is one.
        """
        # Count a release only if it definitely came after the reported hold ended:
        # - A watched release of the same lock always counts, because a lock has one holder at a
        #   time.
        # - A watched release of another lock counts if it came after the hold's recorded end.
        # - A release that no watch saw has only the time of the run that found its key gone. It
        #   counts if an earlier run had already found the reported hold gone.
        missed_at = finding.ended_at or math.inf
        ended_at = min(own.ended_at, missed_at) if own else missed_at
        return sum(
            past.count
            for past in self._past_holds(lock)
            if past.ending is Ending.RELEASED and past.hold.create_revision > hold.create_revision
            if not past.was_reported  # a restart that ends another leak looks like a release
            if past.ended_at < self._data.started_at
            if (past.lock == lock and past.watch_revision)
            or (ended_at if past.watch_revision else missed_at) < past.ended_at
        )

    def _may_have_recurred(self, lock: LockId) -> bool:
        """Return whether the lock's family has a finding or an unproven hold, or leaks sessions."""
        family = family_of(lock)
        # Compare the fixed start of the name first, to skip the regular expression for most names.
        stem = family.name.partition(b"#")[0]
        return any(
            name.startswith(stem) and family_of(lock._replace(name=name)) == family
            for name in self._unproven_names
        )

    @cached_property
    def _unproven_names(self) -> set[bytes]:
        """The names of locks that have a finding, are not proven healthy, or leak sessions."""
        reports = (
            report
            for report in self._reports
            if report.has_finding
            or not (report.is_released or report.verdict.kind is VerdictKind.HEALTHY)
        )
        skipped = self._data.cached.skipped if self._data.cached else ()
        facts = (fact for verdict in self._other_findings for fact in verdict.evidence)
        return {
            *(lock.name for lock in expand_locks(reports)),
            *(
                queue_of_key(key, self._data.policy.recipes).name
                for key, cached in skipped
                if cached.verdict is not VerdictKind.HEALTHY
            ),
            *(name for fact in facts if isinstance(fact, SessionLeak) for name in fact.locks),
        }

    def _past_holds(self, lock: LockId) -> Iterator[PastHold]:
        record = self._data.prior_runs.records.get(lock)
        return iter(record.holds if record else ())

    @cached_property
    def _ends_by_family(self) -> dict[LockId, list[WatchedEnd]]:
        ends: dict[LockId, list[WatchedEnd]] = defaultdict(list)
        for report in self._reports:
            if report.activity.ended:
                ends[family_of(report.lock.id)] += report.activity.ended
        return ends

    @cached_property
    def _locks_with_findings(self) -> set[LockId]:
        return {report.lock.id for report in self._reports if report.has_finding}

    @cached_property
    def _expiring_locks(self) -> set[LockId]:
        reports = self._reports
        return {lock.lock.id for lock in reports if lock.verdict.kind is VerdictKind.EXPIRING}


def select_live_leases(finding: PriorFinding, data: ScanData) -> set[LeaseId]:
    """Return the leases of a finding that are not known to be gone or overdue."""
    sessions, leases = data.sessions, set(finding.leases)
    if finding.kind is VerdictKind.LOCK_PILE_UP:  # a lease can outlive its lock
        cached = (key for key, _ in (data.cached.skipped if data.cached else ()))
        return leases.intersection(key.lease_id for key in (*data.current_keys, *cached))
    if not sessions.was_listed:
        return leases
    # A lease that was in none of the run's lists is gone. The others need a sample.
    listed = leases - leases.difference(sessions.listed, sessions.first_listed_at, sessions.keyless)
    # These findings are about leases that are already dead but still listed, so they end only
    # when the leases leave the list.
    if finding.kind in {VerdictKind.OVERDUE, VerdictKind.GHOST_LEASE}:
        return listed
    return {lease_id for lease_id in listed if not _is_dead(lease_id, data)}


def _is_dead(lease_id: LeaseId, data: ScanData) -> bool:
    trace = data.traces.get(lease_id)
    if trace is None:
        return False
    if trace.is_gone or trace.has_client_exited:
        return True
    # `is_overdue` is a heuristic, and with few samples it may misjudge a client that always
    # renews late. So also require that the lease has gone without a keepalive for longer than
    # this client is known to take between keepalives.
    return is_overdue(trace) and trace.unrenewed_for_s > (trace.renewed_within_s or 0.0)
