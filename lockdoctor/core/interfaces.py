"""The protocols through which a run uses the cluster, the history, the clock and the display."""

import asyncio
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Awaitable,
    Callable,
    Collection,
    Iterable,
    Sequence,
)
from typing import NamedTuple, Protocol, runtime_checkable

from msgspec import Struct

from lockdoctor.core.evidence.coverage import Stage
from lockdoctor.core.locks.alarms import ClusterAlarm
from lockdoctor.core.locks.leases import FailedSample, LeaseId, Sample
from lockdoctor.core.locks.locks import Hold, KeySnapshot, LockKey
lazy from lockdoctor.core.analysis.live_events import LockEvent
lazy from lockdoctor.core.inference.watch_events import WatchEvent
lazy from lockdoctor.core.locks.actions import WriteResult
lazy from lockdoctor.core.locks.plain_keys import MayMatter
lazy from lockdoctor.core.locks.progress_page import PageSample
lazy from lockdoctor.core.model.cached_verdicts import StoredCache
lazy from lockdoctor.core.model.hold_lengths import PastHold
lazy from lockdoctor.core.model.prior_runs import HistoryQuery, PriorRuns
lazy from lockdoctor.core.model.run_record import RunRecord
lazy from lockdoctor.core.report.report import Report


class MemberStatus(Struct, frozen=True, kw_only=True):
    """The connected member's response to a status request."""

    asked_at: float
    answered_at: float
    endpoint: str
    cluster_id: int
    member_id: int
    leader_id: int | None
    """0 if the member has no leader; None if this user may not read it."""
    raft_term: int
    revision: int
    version: str
    """The etcd version; empty if this user may not read it."""
    alarms: tuple[ClusterAlarm, ...] | None
    """The cluster's alarms, worst first; None if this user may not read them."""
    raft_index: int | None = None
    """The member's raft log index, which a restore resets; None if this user may not read it."""


class LeaseList(Struct, frozen=True, kw_only=True):
    """All leases of the cluster, as one member lists them. A lagging member's list can be stale."""

    asked_at: float
    answered_at: float
    lease_ids: frozenset[LeaseId]


class Cluster(Protocol):
    """
    Read access to an etcd cluster. No method writes.

    Every method may raise ClusterUnreachableError, ClusterTimeoutError or AccessDeniedError, each
    with a message for the person on call.
    """

    @property
    def notes(self) -> Sequence[str]:
        """Notes for the user on how the cluster was read, one sentence each."""

    async def status(self) -> MemberStatus:
        """Read the status of the connected member, including its ID and its leader's."""

    async def keys(self, prefix: bytes, may_matter: MayMatter | None = None) -> KeySnapshot:
        """
        Read every key with this prefix, in pages at one revision.

        Args:
            prefix: b"" reads all keys.
            may_matter: Decides from a key's name whether a key without a lease could be more than
                plain data. If given, most plain keys are only counted. None returns every key.
        """

    async def count_keys(self, prefix: bytes, *, outside: bool = False, revision: int = 0) -> int:
        """
        Count the keys with this prefix, or all other keys if `outside` is set.

        Raises:
            RevisionCompactedError: `revision` is given, and has been compacted.
        """

    async def read_revision(self, prefix: bytes) -> KeySnapshot:
        """
        Read the cluster's current revision and raft term, linearizably and without any keys.

        Args:
            prefix: Any prefix that this user may read.
        """

    async def oldest_keys(
        self, prefix: bytes, revision: int, limit: int = 1, *, keys_only: bool = False
    ) -> KeySnapshot | None:
        """
        Read the oldest keys with this prefix, as they were at an old revision, or now if it is 0.

        Args:
            keys_only: Leave out the values. etcd 3.7 then leaves out the leases too.

        Returns:
            At most `limit` keys, the oldest first; None if that revision has been compacted.
        """

    async def leases(self) -> LeaseList:
        """
        Return every lease of the cluster.

        Raises:
            AccessDeniedError: The role may not list leases.
        """

    async def members(self) -> frozenset[int]:
        """Return the IDs of all members of the cluster."""

    async def client_urls(self) -> tuple[str, ...]:
        """Return the URLs that the members advertise to clients."""

    def watch(self, prefix: bytes, from_revision: int) -> AsyncGenerator[WatchEvent]:
        """
        Yield the changes to a prefix's keys in revision order, until closed.

        After a disconnect, the watch resumes from the last revision seen. If a compaction makes
        that impossible, it yields a WatchGap and continues. With a login through etcd's gRPC proxy,
        it yields only a WatchGap, and ends.
        """

    async def replay_history(self) -> set[tuple[LeaseId, Hold]] | None:
        """
        Return every key that the cluster has ever had, each with every lease that it was on.

        Returns:
            None if the history is compacted, large or slow, or may not be read. This never raises.
        """

    def read_leases(
        self, lease_ids: Iterable[LeaseId], *, with_keys: bool
    ) -> AsyncIterator[Sample | FailedSample]:
        """
        Sample many leases at a limited rate, and yield the results in any order.

        Args:
            with_keys: Also request the attached keys. If the role may not read them, the sample's
                `attached_keys` is None.
        """

    async def close(self) -> None:
        """Close the connection."""


class History(Protocol):
    """
    The store of earlier runs.

    Every method may raise HistoryError, with a message for the person on call.
    """

    notes: list[str]
    """Notes for the user on how the history was used, one sentence each."""

    def load_prior_runs(self, query: HistoryQuery) -> PriorRuns:
        """Return what is stored about these keys and leases, with times on this run's clock."""

    def load_cached_verdicts(self, query: HistoryQuery) -> StoredCache:
        """Return the cached verdicts of these keys, and the leases that have keys elsewhere."""
        ...

    def load_freed(self, cluster_id: int, addresses: Collection[str]) -> frozenset[Hold]:
        """Return the holds that lockdoctor has force-released lately, even during this run."""
        ...

    def record(self, run: RunRecord) -> Sequence[PastHold]:
        """Store one run, and return the holds that ended during it or since the previous run."""

    def prune(self) -> None:
        """Delete runs that are too old or exceed the size limit."""

    def close(self) -> None:
        """Close the file or the connection."""


type ReadProgressPage = Callable[[str], Awaitable[PageSample]]
"""Fetches the URL on which a holder reports its progress. It may raise ProcessReadError."""


type ReadExpiryState = Callable[[MemberStatus], Awaitable[str | None]]
"""Returns a token that changes whenever any lease in the cluster expires; None if unavailable."""


class SamplingProgress(NamedTuple):
    """A run's progress in taking the first sample of every lease."""

    sampled: int = 0
    total: int = 0
    remaining_s: float = 0.0
    """The estimated time to sample the remaining leases at the current rate."""


class StopRequest:
    """
    Lets a signal, a timeout, an error or the user end a run early with the results so far.

    `request` interrupts the run. `end_sampling` only ends the sampling window early, and the run
    still counts as complete.
    """

    def __init__(self) -> None:
        self.reason: str | None = None
        """The reason for the interruption; None until `request` is called."""
        self.stage = Stage.CONNECT
        """The run's current step, so that the report can say where it ended."""
        self.measure_sampling: Callable[[], SamplingProgress] = SamplingProgress
        """Returns the sampling progress, for a timeout's message. The run's sampler sets it."""
        self._stop_requested = asyncio.Event()
        self._sampling_ended = asyncio.Event()

    def request(self, reason: str) -> None:
        """Ask the run to stop. If several callers do, the first reason is kept."""
        self.reason = self.reason or reason
        self._stop_requested.set()
        self._sampling_ended.set()

    def end_sampling(self) -> None:
        """End sampling as if the window had elapsed. The rest of the run continues normally."""
        self._sampling_ended.set()

    @property
    def should_end_sampling(self) -> bool:
        """Whether sampling should end now, after either `request` or `end_sampling`."""
        return self._sampling_ended.is_set()

    async def wait_sampling_end(self) -> None:
        """Wait until either `request` or `end_sampling` is called."""
        await self._sampling_ended.wait()

    async def wait_requested(self) -> None:
        await self._stop_requested.wait()


class Clock(Protocol):
    """The only source of time, so that tests can replace it."""

    def now(self) -> float:
        """
        Return seconds since the Unix epoch.

        The clock never steps back, and it keeps counting while the machine is suspended.
        """

    async def sleep(self, seconds: float) -> None:
        """Wait without blocking other tasks."""


class ScanProgress(Struct, frozen=True, kw_only=True):
    """The progress of a scan."""

    elapsed_s: float
    total_s: float
    """The estimated duration of the whole scan."""


class Progress(Protocol):
    """A receiver of progress updates, such as a progress bar."""

    def update(self, progress: ScanProgress) -> None:
        """Show the scan's progress. This is called a few times per second."""


@runtime_checkable
class ReportViewer(Progress, Protocol):
    """A receiver of progress updates that also shows interim reports."""

    def show(self, report: Report, events: Sequence[LockEvent]) -> None:
        """Show the report so far and, in a continuous scan, the events since the last call."""


MAX_KEYS_PER_WRITE = 40
"""
The maximum number of keys in one guarded write.

etcd allows 128 comparisons per transaction, and each key needs 3.

Source: --max-txn-ops, and checkTxnRequest in etcd's server/etcdserver/api/v3rpc/key.go.
"""


class KeyWriter(Protocol):
    """
    Write access to an etcd cluster. No other interface writes.

    Each write is sent once and never retried; its WriteResult holds the outcome. A guarded write
    changes all of its keys or none, and only if each still has the create revision, modification
    revision and lease that were read. It takes at most MAX_KEYS_PER_WRITE keys.

    Every method may raise ClusterUnreachableError, ClusterTimeoutError or AccessDeniedError, each
    with a message for the person on call. A write raises only if etcd certainly did not apply it.
    """

    async def key(self, key: bytes, revision: int | None = None) -> LockKey | None:
        """
        Read one key linearizably, with its whole value, as it is now or was at an old revision.

        Returns:
            None if the key does not exist, or that revision has been compacted.
        """

    async def may_delete(self, key: bytes) -> bool:
        """Return False if etcd says that this user may not delete a key. It changes nothing."""

    async def delete(self, keys: Sequence[LockKey]) -> WriteResult:
        """Delete keys in a guarded write. Their leases, and any other keys on them, remain."""

    async def move(self, keys: Sequence[LockKey], to: LeaseId) -> WriteResult:
        """
        Move keys to another lease in a guarded write. NO_LEASE detaches them from any lease.

        The keys keep their values, their create revisions and their places in a queue.
        """

    async def create(self, keys: Sequence[LockKey], lease_id: LeaseId) -> WriteResult:
        """Create keys with their values on a lease, only if none of them exists."""

    async def grant(self, ttl_s: int, lease_id: LeaseId | None = None) -> LeaseId:
        """
        Grant a lease that nobody keeps alive. etcd may raise the TTL to its minimum.

        Without `lease_id`, etcd chooses the ID. If no response arrives, this raises an error as for
        any other failure. etcd may have granted the lease anyway, in which case it just expires.
        """

    async def revoke(self, lease_id: LeaseId) -> WriteResult:
        """
        Revoke a lease, which deletes every key attached to it at that moment.

        Unlike the other writes, a revoke cannot be made conditional: etcd has no guard for it.
        """
