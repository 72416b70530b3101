"""Snapshot etcd before and after a command, and sample the leases of whatever it left behind."""

import asyncio
import logging
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from posixpath import dirname

from msgspec import Struct

from lockdoctor.commands.guard.leftovers import (
    TTL_ROUNDING_S,
    GuardReport,
    Leftover,
    LeftoverKind,
    ReplayGap,
    Snapshot,
    build_leftover,
    find_leftover_keys,
    find_leftover_sessions,
    find_new_leases,
    leftover_sort_key,
)
from lockdoctor.core.evidence.coverage import CoverageGapReason
from lockdoctor.core.inference.leadership import TERM_CONFIRM_DELAY_S, Leadership
from lockdoctor.core.inference.ttl_resets import Traces
from lockdoctor.core.inference.watch_events import (
    KeyDeleted,
    KeyPut,
    WatchGap,
    WatchProgress,
)
from lockdoctor.core.interfaces import Clock, Cluster, Progress, ScanProgress
from lockdoctor.core.locks.grouping import group_into_locks, queue_of_key
from lockdoctor.core.locks.leases import FailedSample, LeadershipProbe, LeaseId, LeaseSample, Sample
from lockdoctor.core.locks.locks import Hold, Kind, LockKey, Recipe
from lockdoctor.core.locks.policy import Policy
from lockdoctor.errors import (
    AccessDeniedError,
    ClusterTimeoutError,
    ClusterUnreachableError,
    WrongClusterError,
)
from lockdoctor.etcd.watch import MIN_REPLAY_RATE
from lockdoctor.processes.correlate import find_creators
from lockdoctor.processes.source_types import ProcessData, ProcessSource

log = logging.getLogger("lockdoctor.sampler")

FIRST_PAUSE_S = 0.1
"""The first pause between two snapshots. It doubles each time."""
MAX_PAUSE_S = 0.5
"""The longest pause between two snapshots, so that a lease is seen before it expires."""

MAX_REPLAY_STALL_S = 60.0
"""The replay is given up if it reaches no new revision for this long after the watch's own wait."""

NEVER_REVOKING_RECIPES = frozenset({Recipe.PYTHON_ETCD3, Recipe.SINGLE_KEY})
"""
Recipes whose clients release a lock by deleting its key, and leave the lease to expire.

Source: release() in python-etcd3's locks.py, and in etcd3gw's lock.py.
"""


class GuardRequest(Struct, frozen=True):
    """The prefixes to guard, and how long to sample the leftovers."""

    prefixes: tuple[bytes, ...]
    policy: Policy
    window_s: float
    """The upper limit on how long leftovers are sampled."""
    etcd_directory: Path | None = None
    """The files of --start-etcd. No other client uses it, so every new lease is the command's."""


class _MutexHolds:
    """The keys of Go mutexes that a replay has seen come and go."""

    def __init__(self, policy: Policy) -> None:
        self._policy = policy
        self._queues: dict[bytes, dict[bytes, LockKey]] = defaultdict(dict)
        """The existing keys in each directory, oldest first."""
        self._ended: dict[LeaseId, list[tuple[int, LockKey | None]]] = defaultdict(list)
        """For each lease, the revision of each deletion, with the key unless it was a waiter's."""

    def add(self, event: KeyPut | KeyDeleted) -> None:
        if isinstance(event, KeyPut):
            if queue_of_key(event.key, self._policy.recipes).recipe is Recipe.GO_MUTEX:
                self._queues[dirname(event.key.key)][event.key.key] = event.key
        elif event.key in (queue := self._queues.get(dirname(event.key), {})):
            is_holder, key = next(iter(queue)) == event.key, queue.pop(event.key)
            self._ended[key.lease_id].append((event.revision, key if is_holder else None))

    def find_outlasting(self, after: Snapshot) -> Iterator[Leftover]:
        """
        Yield the last holds of each ended session, if it acquired and released a lock meanwhile.

        Such a lock was leaked on a shared session, or is an outer lock that was duly unlocked.
        """
        alive = after.leases | after.used_leases
        # The replay stops at the first event of its last revision, which may have deleted more.
        for left in [key for queue in self._queues.values() for key in queue.values()]:
            if left.lease_id not in alive:
                self.add(KeyDeleted(seen_at=0.0, key=left.key, revision=after.revision))
        for lease, ended in self._ended.items():
            last = max(revision for revision, _ in ended)
            acquired = (key.create_revision for revision, key in ended if key and revision < last)
            newest = 0 if lease in alive else max(acquired, default=0)
            for revision, key in ended:
                if key and revision == last and key.create_revision < newest:
                    (lock,) = group_into_locks([key], b"", self._policy)
                    if lock.kind is Kind.LOCK and (leftover := build_leftover(lock, key, None)):
                        yield leftover


@dataclass
class Writes:
    """What was written under the guarded prefixes while the command ran."""

    gap: ReplayGap | None = None
    """Why some writes may be missing here."""
    has_written: bool = False
    """Whether any key was seen to be written."""
    leases: dict[LeaseId, LockKey] = field(default_factory=dict)
    """The leases of all keys that were written, each with its last key."""
    never_revoked: set[LeaseId] = field(default_factory=set)
    """The leases of clients that release a lock without revoking its lease. These are not leaks."""

    def add(self, event: KeyPut | KeyDeleted, policy: Policy) -> None:
        """Record one write."""
        self.has_written = True
        if isinstance(event, KeyPut) and event.key.has_lease:
            self.leases[event.key.lease_id] = event.key
            recipe = queue_of_key(event.key, policy.recipes).recipe
            if recipe in NEVER_REVOKING_RECIPES and event.key.value:
                self.never_revoked.add(event.key.lease_id)


async def take_snapshot(cluster: Cluster, request: GuardRequest) -> Snapshot:
    """Read the locks under the guarded prefixes, and the cluster's lease list if permitted."""
    status = await cluster.status()
    try:
        lease_ids = (await cluster.leases()).lease_ids
    except AccessDeniedError:
        lease_ids = None
    keys_by_prefix = [(prefix, await cluster.keys(prefix)) for prefix in request.prefixes]
    return Snapshot(
        cluster_id=status.cluster_id,
        revision=max(status.revision, *(keys.revision for _, keys in keys_by_prefix)),
        raft_term=status.raft_term,
        locks=tuple(
            lock
            for prefix, keys in keys_by_prefix
            for lock in group_into_locks(keys.keys, prefix, request.policy)
        ),
        leases=lease_ids or frozenset(),
        may_list_leases=lease_ids is not None,
    )


async def find_leftovers(
    cluster: Cluster,
    clock: Clock,
    request: GuardRequest,
    before: Snapshot,
    writes: Writes,
    progress: Progress | None,
    sources: Sequence[ProcessSource] = (),
) -> GuardReport:
    """
    Find the keys and sessions that a command left behind, compared with `before`.

    Returns immediately if nothing is left. Otherwise it samples until live clients have had time to
    send a keepalive, which shows whether the client is still running.

    Args:
        writes: What was seen while the command ran, which a later compaction cannot hide. The
            replay adds to it.
        sources: The processes that may have created the sessions. They are read once, at the end.
    """
    after = await _retake_snapshot(cluster, request, before)
    replay = _Replay(cluster, clock, request, writes)
    await replay.run(before, after)
    sampler = _LeaseSampler(cluster, clock, before, after)
    new_leases = find_new_leases(before, after, writes.leases) - writes.never_revoked
    # Take the first sample of the new leases, and of old leases that now have a key.
    await sampler.sample(new_leases | (after.used_leases - before.used_leases))
    # On a shared etcd, a new lease is the command's only if a guarded key was written with it.
    own_leases = new_leases if request.etcd_directory else new_leases & writes.leases.keys()
    unattributed = {session.lease_id for session in sampler.sessions(new_leases - own_leases)}
    is_doubted = bool(writes.gap) or await _is_grpc_proxy(cluster)
    # If writes may be missing, any of them may be the command's, and gets the same time to close.
    followed = own_leases | unattributed if is_doubted else own_leases
    started_at, wait_s = clock.now(), FIRST_PAUSE_S
    abandoned: dict[Hold | LeaseId, Leftover] = {}
    while maybe_alive := _set_aside_abandoned(sampler.leftovers(followed), abandoned):
        period_s = max(leftover.keepalive_period_s for leftover in maybe_alive)
        ends_at = started_at + min(request.window_s, period_s + TTL_ROUNDING_S)
        now = clock.now()
        if now >= ends_at:
            await sampler.confirm_raft_term()
            break
        if progress:
            progress.update(ScanProgress(elapsed_s=now - started_at, total_s=ends_at - started_at))
        await clock.sleep(min(wait_s, ends_at - now))
        wait_s = min(2 * wait_s, MAX_PAUSE_S)
        await sampler.resample(await _retake_snapshot(cluster, request, before), followed)
    processes = ProcessData.merge([await source.poll(is_last=True) for source in sources])
    found = abandoned | {leftover.identity: leftover for leftover in sampler.leftovers(followed)}
    leftovers = [
        leftover
        for leftover in found.values()
        if leftover.kind is not LeftoverKind.SESSION or leftover.lease_id in own_leases
    ]
    unattributed_count = len(found) - len(leftovers) if is_doubted else len(unattributed)
    # A user who may not list the leases finds a session only through the replay.
    may_have_missed = is_doubted and bool(unattributed_count or not after.may_list_leases)
    gap = writes.gap or (ReplayGap.PROXIED if may_have_missed else None)
    outlasting = replay.holds.find_outlasting(after)
    return GuardReport(
        prefixes=request.prefixes,
        leftovers=tuple(sorted(leftovers, key=leftover_sort_key)),
        watched_s=clock.now() - started_at,
        # A gap may hide writes, so "none" becomes "unknown".
        has_written=None if gap and not writes.has_written else writes.has_written,
        replay_gap=gap,
        may_have_missed_sessions=may_have_missed,
        maybe_closed=() if writes.gap else tuple(sorted(outlasting, key=leftover_sort_key)),
        unattributed_count=unattributed_count,
        creators=find_creators(processes),
        last_keys=writes.leases,
        coverage_gaps=processes.coverage_gaps,
    )


async def _is_grpc_proxy(cluster: Cluster) -> bool:
    """
    Return whether the endpoint is etcd's gRPC proxy, which can cut a replay short without a sign.

    After the first 1,000 revisions, it takes the replay for current, and merges it with any other
    watch of the same prefix. Source: coalesce in etcd's server/proxy/grpcproxy/watch_broadcasts.go.
    """
    try:
        return not await cluster.members()
    except AccessDeniedError:  # the proxy answers this itself, to anyone
        return False


def _set_aside_abandoned(
    leftovers: Iterable[Leftover], abandoned: dict[Hold | LeaseId, Leftover]
) -> list[Leftover]:
    """
    Return the leftovers whose client may still be running, and add the rest to `abandoned`.

    Remembering an abandoned leftover means that it is reported even if its lease expires before the
    last snapshot.
    """
    abandoned |= {
        leftover.identity: leftover for leftover in leftovers if leftover.is_renewed is False
    }
    return [leftover for leftover in leftovers if leftover.is_renewed is not False]


class _LeaseSampler:
    """Samples the leases that appeared during the command, and derives the current leftovers."""

    def __init__(self, cluster: Cluster, clock: Clock, before: Snapshot, after: Snapshot) -> None:
        self._cluster = cluster
        self._clock = clock
        self._before = before
        self._after = self._latest = after
        self._samples: dict[LeaseId, tuple[Sample, ...]] = {}
        self._probes: list[LeadershipProbe] = []

    async def resample(self, latest: Snapshot, own_leases: set[LeaseId]) -> None:
        """Store a newer snapshot, and resample live leases that have keys or are the command's."""
        self._latest = latest
        alive = {
            lease_id
            for lease_id, samples in self._samples.items()
            if isinstance(samples[-1], LeaseSample)
        }
        await self.sample(alive & (own_leases | latest.used_leases))

    async def confirm_raft_term(self) -> None:
        """Read the raft term again: a TTL reset counts as a keepalive only within one term."""
        await self._clock.sleep(TERM_CONFIRM_DELAY_S)
        status = await self._cluster.status()
        self._probes.append(LeadershipProbe(status.asked_at, status.raft_term, status.leader_id))

    def leftovers(self, own_leases: set[LeaseId]) -> list[Leftover]:
        """Return the new keys that still exist, and those of `own_leases` that are keyless."""
        keys = find_leftover_keys(self._before, self._after, self._latest, self._traces())
        return [*keys, *self.sessions(own_leases)]

    def sessions(self, leases: set[LeaseId]) -> Iterator[Leftover]:
        """Return a session leftover for each of these leases that still exists and has no keys."""
        return find_leftover_sessions(leases, self._latest, self._traces())

    def _traces(self) -> Traces:
        samples = (sample for lease_samples in self._samples.values() for sample in lease_samples)
        return Traces(self._samples, Leadership.from_samples(samples, self._probes))

    async def sample(self, leases: set[LeaseId]) -> None:
        """Sample each lease once, dropping failed requests."""
        async for sample in self._cluster.read_leases(leases, with_keys=True):
            if not isinstance(sample, FailedSample):
                previous = self._samples.get(sample.lease_id, ())
                self._samples[sample.lease_id] = (*previous, sample)


async def _retake_snapshot(cluster: Cluster, request: GuardRequest, before: Snapshot) -> Snapshot:
    """Take another snapshot, and check that the cluster was not replaced or restored."""
    snapshot = await take_snapshot(cluster, request)
    if snapshot.cluster_id != before.cluster_id or snapshot.revision < before.revision:
        raise WrongClusterError.for_replaced_data()
    return snapshot


class _Replay:
    """Replays the changes between two snapshots with a watch, to see keys that came and went."""

    def __init__(
        self, cluster: Cluster, clock: Clock, request: GuardRequest, writes: Writes
    ) -> None:
        self._cluster = cluster
        self._clock = clock
        self._request = request
        self._writes = writes
        self.holds = _MutexHolds(request.policy)
        self._give_up_at = clock.now() + MAX_REPLAY_STALL_S
        """When the replay counts as stalled, unless it reaches a new revision first."""

    async def run(self, before: Snapshot, after: Snapshot) -> None:
        """Add the changes to the writes, and note a gap if some could not be replayed."""
        if after.revision <= before.revision:
            return
        replay = asyncio.ensure_future(self._replay_prefixes(before.revision, after.revision))
        stall = asyncio.ensure_future(self._wait_for_stall())
        try:
            await asyncio.wait({replay, stall}, return_when=asyncio.FIRST_COMPLETED)
            if not replay.done():
                log.debug("the replay stalled before revision %d", after.revision)
                self._writes.gap = ReplayGap.UNFINISHED
        finally:
            stall.cancel()
            replay.cancel()
            with suppress(asyncio.CancelledError):
                await replay

    async def _wait_for_stall(self) -> None:
        while (left_s := self._give_up_at - self._clock.now()) > 0:
            await self._clock.sleep(left_s)

    async def _replay_prefixes(self, first_revision: int, last_revision: int) -> None:
        try:
            for prefix in self._request.prefixes:
                await self._replay_prefix(prefix, first_revision, last_revision)
        except (ClusterTimeoutError, ClusterUnreachableError) as error:
            # The events can clog a slow link so that the watch fails, although small requests work.
            log.debug("the replay failed: %s", error)
            self._writes.gap = ReplayGap.UNFINISHED

    async def _replay_prefix(self, prefix: bytes, revision: int, last_revision: int) -> None:
        """Add a prefix's events after `revision`, until its watch has reached `last_revision`."""
        status = await self._cluster.status()
        # etcd also replays other clients' writes, in silence. The watch allows time for that before
        # it reports progress, such as 62s for 620,000 revisions, which is no stall.
        allowed_s = MAX_REPLAY_STALL_S + (status.revision - revision) / MIN_REPLAY_RATE
        self._give_up_at = status.answered_at + allowed_s
        events = self._cluster.watch(prefix, revision + 1)
        async with aclosing(events):
            async for event in events:
                if isinstance(event, WatchGap):
                    is_unavailable = event.why is CoverageGapReason.LOGIN_THROUGH_PROXY
                    self._writes.gap = ReplayGap.NO_WATCH if is_unavailable else ReplayGap.COMPACTED
                    continue
                if not isinstance(event, WatchProgress):
                    self._writes.add(event, self._request.policy)
                    self.holds.add(event)
                if event.revision > revision:
                    revision, self._give_up_at = event.revision, event.seen_at + allowed_s
                if revision >= last_revision:
                    break
