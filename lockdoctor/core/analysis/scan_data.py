"""The input of the analysis: everything that one run read from etcd and from the history."""

import math
from bisect import bisect_left
from collections.abc import Container, Iterator, Mapping, Sequence
from functools import cached_property, partial
from itertools import chain, pairwise
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.analysis.unleased_locks import recognize_unleased
from lockdoctor.core.evidence.cluster_changes import Disruption, DisruptionKind
from lockdoctor.core.evidence.coverage import CoverageGap
from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.process_data import ProcessId, SessionCreator
from lockdoctor.core.inference.earlier_waiters import EarlierWaiters
from lockdoctor.core.inference.leadership import Leadership
from lockdoctor.core.inference.sample_schedule import is_overdue
from lockdoctor.core.inference.ttl_resets import RenewalTrace, Traces
from lockdoctor.core.inference.watch_events import WatchEvent
from lockdoctor.core.locks.configured_kinds import NO_SURROUNDINGS, Surroundings
from lockdoctor.core.locks.durations import MINUTE_S
from lockdoctor.core.locks.grouping import group_into_locks
from lockdoctor.core.locks.hand_made import list_holds
from lockdoctor.core.locks.leases import LeadershipProbe, LeaseId, NoSampleReason, Sample
from lockdoctor.core.locks.locks import Hold, KeySnapshot, Kind, Lock, LockId, LockKey
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.locks.progress_page import PageSample, Progress
from lockdoctor.core.model.cached_verdicts import CacheUpdate
from lockdoctor.core.model.prior_runs import NO_PRIOR_RUNS, KeylessCount, PriorRuns
from lockdoctor.core.model.recent_runs import REUSED_FOR_S, HoldFacts, SeenHolder
from lockdoctor.core.report.report import ClusterInfo
from lockdoctor.core.rules.holder_waits import TimedQueue


class PrefixData(Struct, frozen=True, kw_only=True):
    """The key snapshots and watch events of one prefix."""

    prefix: bytes
    first: KeySnapshot
    last: KeySnapshot | None
    """The keys at the end of the run; None if they could not be read again."""
    events: tuple[WatchEvent, ...]
    first_locks: list[Lock]
    """The keys of the first snapshot, grouped into locks."""
    last_locks: list[Lock] | None = None
    """The keys of the last snapshot, grouped into locks; None if that has not been done yet."""
    outside: Surroundings = NO_SURROUNDINGS

    @property
    def latest(self) -> KeySnapshot:
        """The most recent snapshot: the last one, or the first if there is no other."""
        return self.last or self.first


class ProgressSample(NamedTuple):
    """One read of the progress keys, which a holder writes to while it is working."""

    asked_at: float
    mod_revision: int
    """The highest modification revision among the keys."""


class SessionData(Struct, frozen=True, kw_only=True):
    """What the run learned from etcd's list of all leases."""

    first_listed_at: Mapping[LeaseId, float] = {}
    """When each lease first appeared in a list."""
    at_start: frozenset[LeaseId] = frozenset()
    """The possibly keyless leases in the first list, plus any that were explicitly requested."""
    was_listed: bool = True
    """Whether the leases were listed, so that the keyless ones can be counted."""
    listed: Sequence[LeaseId] = ()
    """All leases in the first list."""
    keyless: frozenset[LeaseId] = frozenset()
    """The leases that were tracked because a sample found no keys attached."""
    still_listed: Mapping[LeaseId, float] = {}
    """For each lease that a sample found gone, the last time that etcd still listed it."""
    in_use: frozenset[LeaseId] = frozenset()
    """The leases that have keys, but had none under the prefixes when the run began."""
    first_count: KeylessCount | None = None
    """The number of keyless leases in the first list; None until all its leases are sampled."""
    last_listed_at: float | None = None
    """When the leases were last listed. The report's count of keyless leases is as of this time."""


class ScanData(Struct, frozen=True, kw_only=True, dict=True):
    """Everything that one run read, and the policy to analyze it with."""

    started_at: float
    ended_at: float
    window_s: float
    lookups: int
    interrupted: str | None
    policy: Policy
    is_monitor: bool = False
    """Whether the run is one of `check`, `serve` or `watch`."""
    cluster: ClusterInfo
    loaded_prior_runs: PriorRuns | None
    """What earlier runs saw; None without a history. Their samples are also in `samples`."""
    probes: tuple[LeadershipProbe, ...] = ()
    """The raft term and leader, as reported by responses during this run."""
    revision_snapshots: Sequence[KeySnapshot] = ()
    """Reads of the cluster's revision without any keys, oldest first."""
    prefixes: tuple[PrefixData, ...]
    samples: Mapping[LeaseId, Sequence[Sample]]
    unread: Mapping[LeaseId, NoSampleReason | str]
    leadership: Leadership
    sessions: SessionData
    coverage_gaps: tuple[CoverageGap, ...]
    leases_used_at: Mapping[LeaseId, float] = {}
    """When each lease last got a key under any prefix. Only `revoke --sessions` watches that."""
    blocking_keys: Sequence[LockKey] = ()
    """Plain keys that once blocked a mutex and still exist, but are omitted from the snapshots."""
    progress: Mapping[bytes, ProgressSample] = {}
    """The samples of the configured progress keys, by their prefix."""
    progress_pages: Mapping[str, PageSample] = {}
    """The responses of the configured progress URLs, by URL."""
    last_progress: Mapping[str, Progress] = {}
    """The state of each of those, by its URL's digest or its prefix in hex."""
    creators: Mapping[LeaseId, SessionCreator] = {}
    """The goroutine that created each lease's session, for the processes that were profiled."""
    seen_holders: Mapping[LeaseId, SeenHolder] = {}
    """The process last identified as the holder, for each lease of a hold in the first read."""
    seen_processes: Mapping[LeaseId, set[ProcessId]] = {}
    """The processes that recent runs found to keep each lease alive, including waiters' leases."""
    alive_at: Mapping[LeaseId, float] = {}
    """When the process that keeps each lease alive was last seen running."""
    exited_at: Mapping[LeaseId, float] = {}
    """For each lease whose process has exited, when a run first noticed the exit."""
    cached: CacheUpdate | None = None
    """The locks that were skipped because their verdict is cached; None if no cache is in use."""
    previous_holds: Mapping[LockId, Evidence] = {}
    """For locks that block waiters now: their previous holds in etcd's old revisions."""
    earlier_waiters: Mapping[Hold, EarlierWaiters] = {}
    """The waiters that gave up behind each hold before the run, as far as old revisions show."""
    awaited_readers: Mapping[Hold, bytes] = {}
    """For each writer of go-etcd-lock that waits for readers, the oldest reader's key."""
    outside_queues: Sequence[TimedQueue] = ()
    """The locks outside the prefixes for which the sessions of scanned holders are queued."""
    waiting_holds: frozenset[Hold] = frozenset()
    """The holds that were blocked behind another lock earlier in this run."""
    previous_leaders: Mapping[LockId, LockKey] = {}
    """For some elections, the key of a previous leader in etcd's old revisions."""

    @property
    def disruptions(self) -> tuple[Disruption, ...]:
        """The disruptions that earlier runs recorded, plus each new raft term seen in this run."""
        probes = (
            LeadershipProbe(snapshot.asked_at, snapshot.raft_term)
            for snapshot in self.revision_snapshots
        )
        # Each probe is cut down to (asked_at, raft_term).
        terms_by_time = sorted({probe[:2] for probe in (*self.probes, *probes)})
        # The term changed at some time between two consecutive probes: after one, and by the next.
        new_terms = (
            Disruption(kind=DisruptionKind.NEW_TERM, after_at=after_at, by_at=by_at)
            for (after_at, previous_term), (by_at, term) in pairwise(terms_by_time)
            if term > previous_term
        )
        return (*self.prior_runs.disruptions, *new_terms)

    @cached_property
    def traces(self) -> Traces:
        """The renewal trace of each lease: what its samples prove about keepalives."""
        # A check takes one sample per lease, which is too few to analyze the timing of keepalives.
        is_check = self.policy.is_alerting and not self.window_s
        return Traces(
            self.samples,
            self.leadership,
            is_densely_sampled=not is_check,
            # A scan of the default length is read as one picture, and shows each TTL as sampled.
            as_of=self.ended_at if self.window_s > MINUTE_S else -math.inf,
            has_client_exited=self._is_exit_proven if self.exited_at else None,
        )

    @cached_property
    def recent_facts(self) -> dict[Hold, HoldFacts]:
        """The latest facts on each hold, from the recent runs that ended before this one began."""
        recent = [run for run in self.prior_runs.recent if run.ended_at <= self.started_at]
        return {
            seen.hold: seen.age_by(self.started_at - run.ended_at)
            for run in reversed(recent)
            for seen in run.facts.holds
        }

    @cached_property
    def current_holders(self) -> dict[LeaseId, SeenHolder]:
        """The `seen_holders` with a hold that has outlasted the run, unless it was taken over."""
        keys = (
            key
            for prefix in self.prefixes
            for key in prefix.latest.keys
            if key.create_revision <= prefix.first.revision
        )
        return {
            key.lease_id: holder
            for key in (keys if self.seen_holders else ())
            if (holder := self.seen_holders.get(key.lease_id))
            if holder.exited_at is None or key.lease_id in self.exited_leases
        }

    def _is_exit_proven(self, trace: RenewalTrace) -> bool:
        """Return whether a lease's process has exited, and no other process is keeping it alive."""
        exited_at = self.exited_at.get(trace.lease_id)
        # Another process can take a lease over, as Go's concurrency.WithLease does.
        if exited_at is None or trace.may_be_renewed_since(exited_at):
            return False
        # A keepalive that came after the process was last seen running is ambiguous. It could be
        # that process's final keepalive, or come from a process that took the lease over. If there
        # may have been one, wait until the lease is overdue or gone.
        alive_at = self.alive_at.get(trace.lease_id, exited_at)
        return not trace.may_be_renewed_since(alive_at) or trace.is_gone or is_overdue(trace)

    def without_exits(self, leases: Container[LeaseId]) -> ScanData:
        """Return a copy of the data that ignores any recorded process exits for these leases."""
        exited_at = {lease: at for lease, at in self.exited_at.items() if lease not in leases}
        return replace(self, exited_at=exited_at)

    @cached_property
    def exited_leases(self) -> frozenset[LeaseId]:
        """The sampled leases whose process has exited, with no keepalive since then."""
        traces = map(self.traces.get, self.exited_at)
        return frozenset(trace.lease_id for trace in traces if trace and trace.has_client_exited)

    @cached_property
    def locks(self) -> dict[bytes, tuple[list[Lock], list[Lock]]]:
        """
        Each prefix's locks in its first and last snapshots.

        If the keys were read only once, both are the same list object.
        """
        recognize = partial(recognize_unleased, policy=self.policy, once_leased=self.once_leased)
        locks = {}
        for prefix in self.prefixes:
            first, last = self._group_locks(prefix)
            recognized = recognize(first)
            locks[prefix.prefix] = recognized, recognized if last is first else recognize(last)
        return locks

    @cached_property
    def once_leased(self) -> frozenset[Hold]:
        """The keys that have no lease now, although this or an earlier run saw them with one."""
        unleased = [key for data in self.prefixes for key in data.latest.keys if not key.lease_id]
        if not unleased:
            return frozenset()
        leased = {key.key for data in self.prefixes for key in data.first.keys if key.lease_id}
        known = self.prior_runs.once_leased
        return frozenset(key.hold for key in unleased if key.key in leased or key.hold in known)

    @property
    def current_keys(self) -> Iterator[LockKey]:
        """The keys that are known to exist at the end of the run, except those of cached locks."""
        return chain(*(prefix.latest.keys for prefix in self.prefixes), self.blocking_keys)

    @property
    def first_holds(self) -> frozenset[Hold]:
        """The keys that held their locks in the first snapshots, except for ignored ones."""
        locks = (lock for prefix in self.prefixes for lock in prefix.first_locks)
        return list_holds(lock for lock in locks if lock.kind is not Kind.IGNORE)

    def _group_locks(self, prefix_data: PrefixData) -> tuple[list[Lock], list[Lock]]:
        """Return a prefix's locks in its first and last snapshot, grouping the last if needed."""
        # The keys were read only once. Callers detect this by comparing the two lists with `is`.
        if prefix_data.last is None or prefix_data.last is prefix_data.first:
            return prefix_data.first_locks, prefix_data.first_locks
        if prefix_data.last_locks is not None:
            return prefix_data.first_locks, prefix_data.last_locks
        if prefix_data.last.keys == prefix_data.first.keys:  # saves 2% of a scan in `make bench`
            return prefix_data.first_locks, list(prefix_data.first_locks)
        return prefix_data.first_locks, group_into_locks(
            prefix_data.last.keys, prefix_data.prefix, self.policy, prefix_data.outside
        )

    @property
    def watched_s(self) -> float:
        """The duration of the run, from its first response to its last."""
        return self.ended_at - self.started_at

    @cached_property
    def followed_since(self) -> float:
        """When the runs that a follow-up reuses first read the keys; infinity for other runs."""
        is_follow_up = self.window_s and self.prior_runs.follow_up.holds
        reads = self.prior_runs.latest_revision_times if is_follow_up else ()
        times = (read.answered_at for read in reads)
        return min((at for at in times if at >= self.started_at - REUSED_FOR_S), default=math.inf)

    @property
    def prior_runs(self) -> PriorRuns:
        """What earlier runs saw; empty if there is no history."""
        return self.loaded_prior_runs or NO_PRIOR_RUNS

    @cached_property
    def stalled_s(self) -> dict[bytes, float]:
        """
        For each progress prefix, a lower bound on the time since its last write.

        A holder writes under its configured progress prefix while it works. etcd stores no
        timestamps, but the write must have happened before any read that showed it, and before any
        response that had its revision or a later one.
        """
        responses = [(data.first.revision, data.first.answered_at) for data in self.prefixes]
        responses += [
            (prior.revision, prior.answered_at) for prior in self.prior_runs.revision_times
        ]
        stalled_s = {}
        for prefix, sample in self.progress.items():
            after_write = [at for revision, at in responses if revision >= sample.mod_revision]
            since_at = min([self._find_unchanged_since(prefix.hex()), *after_write])
            stalled_s[prefix] = max(0.0, sample.asked_at - since_at)
        return stalled_s

    def measure_page_stall_s(self, page: PageSample) -> float:
        """
        Return how long a progress page has been unchanged; infinity on an HTTP error.

        The progress page is the one at a lock's `progress_url`. Its content changes while the
        holder is working. The result is 0 unless earlier reads got the same content.
        """
        if page.error_status is not None:
            return math.inf
        return max(0.0, page.asked_at - self._find_unchanged_since(page.url_digest))

    def _find_unchanged_since(self, source: str) -> float:
        last = self.last_progress[source]
        stored = {} if last.has_changed else self.prior_runs.progress_unchanged_since
        return min(last.since_at, stored.get((source, last.content), math.inf))

    def find_last_time_before(self, revision: int) -> float:
        """Return the last time at which the cluster is known not to have reached a revision."""
        snapshots = self.revision_snapshots
        index = bisect_left(snapshots, revision, key=lambda snapshot: snapshot.revision)
        return snapshots[index - 1].asked_at if index else -math.inf

    def get_own_samples(self, lease_id: LeaseId) -> list[Sample]:
        """Return the samples of a lease that this run took, without those of earlier runs."""
        return [
            sample
            for sample in self.samples.get(lease_id, ())
            if sample.asked_at >= self.started_at
        ]
