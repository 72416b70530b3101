"""The result of one run: its verdicts, and what it could not read."""

from collections import Counter, defaultdict
from collections.abc import Mapping
from functools import cached_property
from typing import NamedTuple

from msgspec import Struct

from lockdoctor.core.evidence.cluster_changes import ClusterChange, OwnershipPeriod
from lockdoctor.core.evidence.coverage import CoverageGap, Part
from lockdoctor.core.evidence.keys import SessionsAlike
from lockdoctor.core.evidence.process_data import (
    MIN_KEYLESS_LEASES,
    CounterChanges,
    LocalProcess,
    ProcessId,
    ProcessReport,
    SessionCreator,
    SessionState,
)
from lockdoctor.core.locks.alarms import ClusterAlarm
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Hold, LockId, LockKey
from lockdoctor.core.model.hold_lengths import PastHold
from lockdoctor.core.model.prior_runs import (
    BlockedHold,
    KeylessCount,
    PriorFinding,
    ResolvedFinding,
)
from lockdoctor.core.model.recent_runs import SeenHolder, SessionFacts
from lockdoctor.core.model.verdict import Severity, UndeterminedReason, Verdict, VerdictKind
from lockdoctor.core.report.blocking_tree import BlockedLock
from lockdoctor.core.report.cluster_map import Instance
from lockdoctor.core.report.code_list import CodeList
from lockdoctor.core.report.findings import (
    CachedLocks,
    Finding,
    LockReport,
    SessionReport,
    SessionWaits,
    count_covered_locks,
    expand_in_order,
    sort_findings,
)
from lockdoctor.core.report.notes import (
    EmptyPrefix,
    Note,
    SamplesReused,
    SimilarPrefix,
    UnleasedLockNames,
)
from lockdoctor.core.report.unknown_keys import (
    UnclassifiedKey,
    UnknownGroup,
    count_leased_keys,
    group_unknown_keys,
    is_unknown_kind,
    rank_leased_keys,
    select_unknown_rows,
)
from lockdoctor.core.report.user_flags import NO_USER_FLAGS, UserFlags


class ClusterInfo(Struct, frozen=True, kw_only=True):
    """The scanned cluster, as it was at the end of the run."""

    cluster_id: int
    version: str
    endpoint: str
    """The endpoint of the member that served the reads."""
    raft_term: int
    revision: int
    leader_changes: int
    """How many times the raft term was seen to increase during the run."""
    members: frozenset[int] = frozenset()
    """The IDs of all members; empty if they could not be read."""
    alarms: tuple[ClusterAlarm, ...] | None = None
    """The cluster's active alarms, worst first; None if they could not be read."""


class UndeterminedGroup(NamedTuple):
    """The locks that are undetermined for the same reason."""

    reason: UndeterminedReason
    verdicts: tuple[Verdict, ...]
    equivalent_count: int = 0
    """How many more locks are equivalent to those in `verdicts`."""


class Report(Struct, frozen=True, kw_only=True, dict=True):
    """The verdicts of one run, and what could not be read."""

    started_at: float
    """A Unix timestamp."""
    watched_s: float
    """The duration of the run, from its first response to its last."""
    window_s: float
    """The longest that the run was allowed to sample."""
    lookups: int
    """The number of TimeToLive requests."""
    interrupted: str | None
    """Why the run ended early; None if it did not."""
    cluster: ClusterInfo
    prefixes: tuple[bytes, ...]
    lock_groups: tuple[LockReport, ...]
    """One report per group of equivalent locks: worst first, then by name."""
    sessions: tuple[SessionReport, ...]
    session_verdicts: tuple[Verdict, ...]
    """The verdicts on the keyless leases as a whole, such as a session leak."""
    coverage_gaps: tuple[CoverageGap, ...]
    group_verdicts: tuple[Verdict, ...] = ()
    """Verdicts on groups of keys: lock pile-ups and duplicate registrations."""
    session_groups: tuple[SessionsAlike, ...] = ()
    """The keyless leases that are kept alive, grouped by origin; largest group first."""
    blocking: tuple[BlockedLock, ...] = ()
    """The blocking tree, flattened: each root, then the locks that are blocked behind it."""
    session_waits: SessionWaits = SessionWaits()
    cached: tuple[CachedLocks, ...] = ()
    """The locks that were skipped because their verdicts cannot have changed."""
    instances: tuple[Instance, ...] = ()
    """The cluster map; empty unless the whole cluster was scanned, and always empty for `check`."""
    ownerships: tuple[OwnershipPeriod, ...] = ()
    changes: tuple[ClusterChange, ...] = ()
    """The leader changes, ended registrations and disruptions of the last day, oldest first."""
    past_runs: int | None = None
    """How many earlier runs over the same prefixes were used; None without a history."""
    is_history_empty: bool = False
    """Whether the run has a history, and found no run of any cluster or prefix in it."""
    is_address_reused: bool = False
    """Whether an earlier run reached another cluster ID at this address."""
    resolved: tuple[ResolvedFinding, ...] = ()
    """The findings of earlier runs that this run is the first to see as ended or fixed."""
    freed: tuple[PastHold, ...] = ()
    """The holds that lockdoctor freed since the previous run, even if that did not report them."""
    unknown_short_holds: tuple[PastHold, ...] = ()
    """The latest short holds of some keys of unknown kind, to be stored in the history."""
    ended_holds: Mapping[Hold, PastHold] = {}
    """The holds that this run found to have ended, plus the reported holds from the history."""
    keys: tuple[LockKey, ...] = ()
    """Every key in the last snapshots, including those of cached and ignored locks."""
    first_holds: frozenset[Hold] | None = None
    """The keys that held their locks when `revoke` first read them; None for other commands."""
    pending: tuple[PriorFinding, ...] = ()
    """What the next run needs to know besides the findings; see `PriorRuns.pending`."""
    blocked_holds: Mapping[Hold, BlockedHold] = {}
    """The holds that are blocked behind a stuck lock, or were in an earlier run."""
    processes: tuple[ProcessReport, ...] = ()
    """The processes whose goroutines were read."""
    local_processes: tuple[LocalProcess, ...] | None = None
    """The processes on this host that were inspected; None without --pid or --local."""
    creators: Mapping[LeaseId, SessionCreator] = {}
    """The goroutine that created each lease's session, as far as profiles show."""
    lock_code: Mapping[LockId, CodeList] = {}
    """The places in --source for each lock that has any."""
    session_code: CodeList = CodeList()
    """The places in --source for the keyless leases."""
    source_root: str = ""
    """The directory of --source; empty without that flag."""
    seen_holders: Mapping[LeaseId, SeenHolder] = {}
    """The process that an earlier run identified as keeping each holder's lease alive."""
    seen_processes: Mapping[LeaseId, set[ProcessId]] = {}
    """The processes that recent runs found to keep each lease alive, including waiters' leases."""
    exited_leases: frozenset[LeaseId] = frozenset()
    """The leases whose process is proven to have exited. Each trace knows, but is slow to build."""
    session_facts: SessionFacts | None = None
    """What this run observed about the keyless leases, stored for follow-up runs."""
    previous_keyless_count: KeylessCount | None = None
    """An earlier count to compare the number of `sessions` with."""
    lease_count: int | None = None
    """The number of leases in the cluster; None if they were not listed."""
    server_counters: CounterChanges | None = None
    """How etcd's own metrics changed during the run; None if they could not be compared."""
    user_flags: UserFlags = NO_USER_FLAGS
    """The user's flags, which suggested commands repeat."""
    notes: tuple[Note, ...] = ()
    """Remarks about the run that are not findings."""

    @cached_property
    def all_locks(self) -> tuple[LockReport, ...]:
        """Expand `lock_groups` to one report per lock. Costly: only for output that lists all."""
        return tuple(report.for_lock(lock) for lock, report in expand_in_order(self.lock_groups))

    @cached_property
    def dropped_sessions(self) -> Mapping[int, frozenset[LeaseId]]:
        """The keyless leases whose Session each PID has dropped, most first."""
        dropped = {
            session.trace.lease_id
            for session in self.sessions
            if session.session_state is SessionState.DROPPED
        }
        processes = (process for process in self.local_processes or () if not process.is_proxy)
        by_pid = [(process.pid, process.leases & dropped) for process in processes]
        return {pid: own for pid, own in sorted(by_pid, key=lambda pair: -len(pair[1])) if own}

    @property
    def leaked_sessions(self) -> Mapping[int, frozenset[LeaseId]]:
        """The `dropped_sessions` of the PIDs that have at least three."""
        by_pid = self.dropped_sessions.items()
        return {pid: leases for pid, leases in by_pid if len(leases) >= MIN_KEYLESS_LEASES}

    @cached_property
    def recognized_groups(self) -> tuple[LockReport, ...]:
        """The `lock_groups` whose kind is known. Keys of unknown kind may not be locks at all."""
        return tuple(lock for lock in self.lock_groups if not is_unknown_kind(lock))

    @cached_property
    def possible_locks(self) -> tuple[LockReport, ...]:
        """The leased keys of unknown kind, if no lock was found. The user may have meant these."""
        if self.lock_count or self.instances:
            return ()
        held = (lock for lock in self.lock_groups if not lock.is_released)
        return tuple(lock for lock in held if lock.lock.holder and lock.lock.holder.has_lease)

    @cached_property
    def unknown_rows(self) -> tuple[LockReport, ...]:
        """A few keys of unknown kind that may be locks; empty if `possible_locks` is shown."""
        return () if self.possible_locks else select_unknown_rows(self.lock_groups)

    @property
    def listed_groups(self) -> tuple[LockReport, ...]:
        """The groups that get a row in a table of locks."""
        return self.recognized_groups or self.possible_locks

    @cached_property
    def flagged_locks(self) -> tuple[LockReport, ...]:
        """The locks that have a finding, worst first. Each report covers just one lock."""
        return tuple(lock for lock in self.lock_groups if lock.has_finding)

    @cached_property
    def cycles(self) -> Mapping[bytes, list[LockReport]]:
        """The locks of each cycle of waits, by `CyclePart.first_lock`. `show` may have only one."""
        cycles = defaultdict(list)
        for lock in self.lock_groups:
            if lock.cycle:
                cycles[lock.cycle.first_lock].append(lock)
        return cycles

    @cached_property
    def evidence_types(self) -> frozenset[type]:
        """The types of all evidence on locks. Output need not search each lock for any other."""
        verdicts = (verdict for lock in self.lock_groups for verdict in lock.verdicts)
        return frozenset(type(fact) for verdict in verdicts for fact in verdict.evidence)

    @property
    def ended_at(self) -> float:
        """The time of the run's last response, as a Unix timestamp."""
        return self.started_at + self.watched_s

    def held_since(self, lock: LockReport) -> float | None:
        """Return the latest time at which a lock's hold can have begun; None if under 1s old."""
        return self.ended_at - lock.held_s if lock.held_s >= 1 else None

    @cached_property
    def located_findings(self) -> tuple[Finding, ...]:
        """All findings with their locks: the most harmful first; see `sort_findings`."""
        return tuple(finding for finding in self._ranked_findings if finding.verdict.is_finding)

    @cached_property
    def key_findings(self) -> tuple[Finding, ...]:
        """The findings on the scanned keys, excluding cluster-wide ones on keyless leases."""
        return tuple(
            finding for finding in self.located_findings if finding.lock or finding.verdict.key
        )

    @cached_property
    def findings(self) -> tuple[Verdict, ...]:
        """The verdicts of all findings, in the order of `located_findings`."""
        return tuple(finding.verdict for finding in self.located_findings)

    @property
    def accepted(self) -> tuple[Finding, ...]:
        """The findings that the operator has accepted in the config file."""
        return tuple(finding for finding in self._ranked_findings if finding.verdict.accepted)

    @cached_property
    def _ranked_findings(self) -> list[Finding]:
        """The verdicts that may be findings, accepted or not, most urgent first."""
        # This skips the many OK locks before their verdicts are wrapped and sorted.
        flagged = [(lock.lock.id, lock) for lock in self.lock_groups if lock.verdict.severity]
        # Every lock in a deadlock carries the same verdict, which names only the first lock. List
        # the verdict once, under that lock. If the report does not include the first lock, as can
        # happen with `show`, list the verdict under another lock of the deadlock.
        listed_on = {lock_id: lock_id for lock_id, _ in flagged}
        candidates = [
            Finding(verdict, lock)
            for lock_id, lock in flagged
            for verdict in lock.verdicts
            if verdict.severity
            if not verdict.lock or listed_on.setdefault(verdict.lock, lock_id) == lock_id
        ]
        candidates += [
            Finding(verdict, None) for verdict in self.session_verdicts + self.group_verdicts
        ]
        return sort_findings(candidates)

    @property
    def has_session_list(self) -> bool:
        """Whether the run could list the keyless leases."""
        list_parts = {Part.LEASE_LIST, Part.KEYLESS_LEASES}
        return not any(gap.what in list_parts for gap in self.coverage_gaps)

    @property
    def reused(self) -> SamplesReused | None:
        """The note on samples reused from earlier runs; None if no samples were reused."""
        return next((note for note in self.notes if isinstance(note, SamplesReused)), None)

    @property
    def sampled_since(self) -> float:
        """When the TTL histories begin: at the start of this run, or of the run that it reuses."""
        return self.reused.since_at if self.reused else self.started_at

    @property
    def similar_prefixes(self) -> tuple[SimilarPrefix, ...]:
        """The notes on prefixes that are probably mistyped."""
        return tuple(note for note in self.notes if isinstance(note, SimilarPrefix))

    @property
    def unleased_names(self) -> UnleasedLockNames | None:
        """The note on unleased keys that are named like locks. An OK does not cover them."""
        return next((note for note in self.notes if isinstance(note, UnleasedLockNames)), None)

    @property
    def empty_prefixes(self) -> tuple[bytes, ...]:
        """The prefixes under which no run has seen a key."""
        return tuple(note.prefix for note in self.notes if isinstance(note, EmptyPrefix))

    @property
    def is_all_undetermined(self) -> bool:
        """
        Whether there are locks, and none of them could be classified.

        This is False if any lock is undetermined only because its hold is not yet proven to be over
        its limit. That is not a failure of the scan.
        """
        if not 0 < self.lock_count == self.undetermined_count:
            return False
        reasons = {group.reason for group in self.undetermined_groups}
        return UndeterminedReason.LIMIT_NOT_PASSED not in reasons

    @cached_property
    def lock_count(self) -> int:
        """The number of recognized locks, including those with a cached verdict."""
        return count_covered_locks(self.recognized_groups) + sum(
            group.lock_count for group in self.cached
        )

    @cached_property
    def undetermined_count(self) -> int:
        """The number of undetermined locks, including those with a cached verdict."""
        cached = (
            group.lock_count for group in self.cached if group.verdict is VerdictKind.UNDETERMINED
        )
        return count_covered_locks(self.undetermined) + sum(cached)

    @cached_property
    def recognized_locks(self) -> tuple[LockReport, ...]:
        """One report per lock whose kind is known."""
        return tuple(lock for lock in self.all_locks if not is_unknown_kind(lock))

    @cached_property
    def unknown_groups(self) -> tuple[UnknownGroup, ...]:
        """The keys of unknown kind, grouped by lease or directory; largest group first."""
        return group_unknown_keys(self.lock_groups)

    @cached_property
    def unclassified(self) -> Counter[bytes]:
        """The number of unclassified leased keys per directory. An OK does not cover them."""
        return count_leased_keys(self.lock_groups)

    @cached_property
    def unclassified_keys(self) -> list[list[UnclassifiedKey]]:
        """
        The unclassified leased keys by directory, with the likeliest locks first.

        This is empty if the table already shows these keys as `possible_locks`.
        """
        return [] if self.possible_locks else rank_leased_keys(self.lock_groups)

    @cached_property
    def undetermined(self) -> tuple[LockReport, ...]:
        """The `recognized_groups` for which the evidence was insufficient."""
        return tuple(lock for lock in self.recognized_groups if lock.is_undetermined)

    @cached_property
    def undetermined_groups(self) -> tuple[UndeterminedGroup, ...]:
        """
        The undetermined locks' verdicts, grouped by reason.

        Keyless leases are left out. A single keyless lease is never a finding, and a busy cluster
        always has some that are too new to have shown a keepalive.
        """
        verdicts: dict[UndeterminedReason, list[Verdict]] = defaultdict(list)
        equivalent_counts: Counter[UndeterminedReason] = Counter()
        for lock in self.undetermined:
            for verdict in lock.verdicts:
                if reason := verdict.undetermined_reason:
                    verdicts[reason].append(verdict)
                    if lock.equivalents:
                        equivalent_counts[reason] += len(lock.equivalents)
        return tuple(
            UndeterminedGroup(reason, tuple(group), equivalent_counts[reason])
            for reason, group in verdicts.items()
        )

    @property
    def severity(self) -> Severity:
        """The worst severity of any finding; CRITICAL if etcd has an active alarm."""
        if self.cluster.alarms:
            return Severity.CRITICAL
        return max((finding.severity for finding in self.findings), default=Severity.OK)

    @cached_property
    def renewals(self) -> int:
        """The total number of proven keepalives, counting each lease once."""
        by_lease = {
            key.lease_id: trace.renewals
            for report in self.lock_groups
            for key in report.lock.keys
            if (trace := report.traces.get(key.lease_id)) and trace.renewals
        }
        # Equivalent locks have no traces of their own. Assume that each had as many keepalives as
        # the holder of the lock that represents the group.
        for report in self.lock_groups:
            if report.equivalents and (trace := report.holder_trace) and trace.renewals:
                by_lease |= {
                    lock.holder.lease_id: trace.renewals
                    for lock in report.equivalents
                    if lock.holder
                }
        by_lease |= {session.trace.lease_id: session.trace.renewals for session in self.sessions}
        return sum(by_lease.values())
