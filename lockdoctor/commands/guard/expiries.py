"""
Find the locks that expire while the guarded command runs.

`go test ./...` runs each package as a process. If one leaks a lock and the others outlast its TTL,
the snapshot after the command no longer shows that lock.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, suppress

from msgspec.structs import replace

from lockdoctor.commands.guard.compare import GuardRequest, Writes
from lockdoctor.commands.guard.leftovers import (
    GuardReport,
    Leftover,
    LeftoverKind,
    ReplayGap,
    Snapshot,
    build_leftover,
    leftover_sort_key,
)
from lockdoctor.core.inference.hold_end import MAX_EVENT_DELAY_S, has_expired
from lockdoctor.core.inference.leadership import Leadership
from lockdoctor.core.inference.ttl_resets import build_trace
from lockdoctor.core.inference.watch_events import KeyPut
from lockdoctor.core.interfaces import Clock, Cluster, StopRequest
from lockdoctor.core.locks.grouping import group_into_locks
from lockdoctor.core.locks.leases import FailedSample, LeaseId, Sample
from lockdoctor.core.locks.locks import Hold, KeySnapshot, Kind, LockKey
from lockdoctor.errors import LockdoctorError, WrongClusterError
from lockdoctor.scan.keys.key_watcher import KeyWatcher
from lockdoctor.scan.leases.next_holders import may_have_expired

log = logging.getLogger("lockdoctor.sampler")

ROUND_S = 0.25
"""The time between two looks at the keys, and between two samples of a lease near its deadline."""

POLL_S = 0.05
"""The time between two checks whether the command has exited, or the watch has caught up."""

MAX_SILENCE_S = 3.0
"""
A watch reports progress about once a second. After this long without any, a lock may be missed.

A watch resumes by itself and replays what it missed, but a lease cannot be sampled afterward.
"""

RETRY_S = 2.0
"""The pause before connecting again after a failure."""

MAX_KEPT_EVENTS = 1000
"""A watcher's events are dropped beyond this many, so that a long command takes no more memory."""

type Connect = Callable[[], AbstractAsyncContextManager[Cluster]]


class ExpiryWatch:
    """
    Watches the guarded keys, and samples the leases of new ones to see which of them expire.

    A failure is never raised, because a suite may stop, compact or reconfigure its etcd on purpose.
    """

    def __init__(
        self, connect: Connect, clock: Clock, request: GuardRequest, before: Snapshot
    ) -> None:
        self.writes = Writes()
        """The writes that were seen while the command ran, except in its first and last moments."""
        self._connect = connect
        self._clock = clock
        self._request = request
        self._before = before
        self._keys: dict[bytes, KeySnapshot] = {}
        """The current keys of each prefix. A new connection resumes its watches from these."""
        self._new_keys: dict[Hold, LockKey] = {}
        """The leased keys that were created during the command, and still exist."""
        self._samples: dict[LeaseId, list[Sample]] = {}
        self._expiring: dict[Hold, Leftover] = {}
        """The new holders whose lease was near its deadline in the last round."""
        self._deleted_at: dict[Hold, float] = {}
        """When each of those was deleted."""
        self._expired: dict[Hold, Leftover] = {}
        self._heard_at = clock.now()
        self._is_command_running = True
        self._is_starting = True
        """Whether the `watching` block has neither finished a round nor failed yet."""
        self._has_gap = False
        self._is_unavailable = False
        """Whether the connection allows no watch, so that connecting again would not help."""

    async def watch_command(self, has_exited: Callable[[], bool]) -> None:
        """Watch until the command has exited."""
        async with self.watching():
            while not has_exited():
                await self._clock.sleep(POLL_S)
        self._is_command_running = False

    @asynccontextmanager
    async def watching(self) -> AsyncIterator[None]:
        """Watch on a connection of its own for the duration of the block."""
        self._is_starting = not self._is_unavailable
        task = asyncio.ensure_future(self._watch_with_retries())
        try:
            yield
        finally:
            task.cancel()
            with suppress(asyncio.CancelledError):
                await task

    async def add_expired(self, report: GuardReport) -> GuardReport:
        """Return the report with the expired locks and keys that are not among its leftovers."""
        left = {leftover.identity for leftover in report.leftovers}
        # A new key that is not a leftover is gone, so wait until the watch has seen how it ended.
        give_up_at = self._clock.now() + MAX_SILENCE_S
        while self._is_starting or self._expiring.keys() - left:
            if self._clock.now() > give_up_at:
                self._note_gap("the watch did not catch up")
                break
            await self._clock.sleep(POLL_S)
        expired = [holder for hold, holder in self._expired.items() if hold not in left]
        locks = (holder for holder in expired if holder.kind is LeftoverKind.LOCK)
        unknown_keys = {holder.name for holder in expired if holder.kind is LeftoverKind.KEY}
        return replace(
            report,
            expired=tuple(sorted(locks, key=leftover_sort_key)),
            expired_unknown_keys=tuple(sorted(unknown_keys)),
            may_have_missed_expiries=self._has_gap,
            # A short command can end before its watch has failed, but the replay then has.
            has_no_watch=self._is_unavailable or report.replay_gap is ReplayGap.NO_WATCH,
        )

    async def _watch_with_retries(self) -> None:
        while not self._is_unavailable:
            try:
                async with self._connect() as cluster:
                    await self._watch_until_gap(cluster)
                self._note_gap("the watch missed events")
            except LockdoctorError as error:
                self._note_gap(str(error))
            # The keys must be read again, and nobody saw how those that are gone by then ended.
            self._keys, self._expiring, self._deleted_at = {}, {}, {}
            self._is_starting = False
            await self._clock.sleep(RETRY_S)

    async def _watch_until_gap(self, cluster: Cluster) -> None:
        status = await cluster.status()
        if status.cluster_id != self._before.cluster_id or status.revision < self._before.revision:
            raise WrongClusterError.for_replaced_data()
        if status.raft_term != self._before.raft_term:
            self._note_gap("etcd restarted, or elected a new leader")
        may_matter, stop = self._request.policy.may_matter, StopRequest()
        async with AsyncExitStack() as stack:
            watchers = {}
            for prefix in self._request.prefixes:
                keys = self._keys.get(prefix) or await cluster.keys(prefix, may_matter)
                watcher = KeyWatcher(cluster, prefix, keys, may_matter, self._note_deleted, stop)
                stack.push_async_callback(watcher.close)
                watchers[prefix] = watcher
            self._note_silence(self._clock.now())
            while not (stop.reason or any(watcher.has_gap for watcher in watchers.values())):
                self._read_watchers(watchers, stop)
                await self._sample_and_decide(cluster)
                self._is_starting = False
                await self._clock.sleep(ROUND_S)
            self._is_unavailable = any(watcher.is_unavailable for watcher in watchers.values())

    def _note_deleted(self, key: LockKey) -> None:
        if key.hold in self._expiring:
            self._deleted_at.setdefault(key.hold, self._clock.now())

    def _read_watchers(self, watchers: dict[bytes, KeyWatcher], stop: StopRequest) -> None:
        """Take the current keys and the command's writes from the watchers."""
        heard_at = []
        for prefix, watcher in watchers.items():
            read_revision = self._keys.get(prefix, self._before).revision
            self._keys[prefix] = watcher.snapshot(self._clock.now())
            events = watcher.events
            for event in events if self._is_command_running else ():
                if isinstance(event, KeyPut) and event.revision > read_revision:
                    self.writes.add(event, self._request.policy)
            heard_at.append(events[-1].seen_at if events else self._heard_at)
            if len(events) > MAX_KEPT_EVENTS:
                watcher.hand_over(self._keys[prefix], self._note_deleted, stop)
        self._note_silence(min(heard_at))
        self._new_keys = {
            key.hold: key
            for snapshot in self._keys.values()
            for key in snapshot.keys
            if key.has_lease and key.create_revision > self._before.revision
            if self._is_command_running or key.hold in self._new_keys
        }

    async def _sample_and_decide(self, cluster: Cluster) -> None:
        """Sample the leases that are new or near their deadline, and decide how holds ended."""
        deleted_at, now = dict(self._deleted_at), self._clock.now()
        leases = {key.lease_id for key in self._new_keys.values()}
        due = {
            lease for lease in leases if may_have_expired(self._samples.get(lease, [])[-1:], now)
        }
        near_deadline = due & self._samples.keys()
        # python-etcd3 sends no keepalives, and releases a lock by deleting its key. Only a sample
        # after the deletion tells a release just before the deadline from an expiry.
        due |= {self._expiring[hold].lease_id for hold in deleted_at}
        async for sample in cluster.read_leases(due, with_keys=True):
            if isinstance(sample, FailedSample):
                self._note_gap(f"lease {sample.lease_id:x} could not be sampled")
            else:
                self._samples.setdefault(sample.lease_id, []).append(sample)
        for hold, gone_at in deleted_at.items():
            del self._deleted_at[hold]
            self._decide_end(self._expiring.pop(hold), gone_at)
        # A holder that was deleted while the samples were in flight is decided in the next round.
        undecided = {hold: self._expiring[hold] for hold in self._deleted_at}
        self._expiring = dict(self._find_holders(near_deadline)) | undecided
        self._samples = {lease: self._samples[lease] for lease in leases & self._samples.keys()}

    def _find_holders(self, leases: set[LeaseId]) -> Iterator[tuple[Hold, Leftover]]:
        """
        Yield the new holders on these leases, as leftovers. Waiters and registrations are not.

        A key of unknown kind may be a holder: npm's etcd3 locks with a plain key, like `/ship/2`.
        """
        for prefix, snapshot in self._keys.items() if leases else ():
            for lock in group_into_locks(snapshot.keys, prefix, self._request.policy):
                for key in lock.contenders:
                    if key.lease_id in leases and key.hold in self._new_keys:
                        leftover = build_leftover(lock, key, None)
                        is_unknown = lock.kind is Kind.UNKNOWN
                        if leftover and (leftover.kind is LeftoverKind.LOCK or is_unknown):
                            yield key.hold, leftover

    def _decide_end(self, holder: Leftover, gone_at: float) -> None:
        """Record a deleted holder if its lease expired."""
        samples = self._samples.get(holder.lease_id, [])
        trace = build_trace(holder.lease_id, samples, Leadership.from_samples(samples, ()))
        if not (holder.key and trace.last and has_expired(trace, gone_at)):
            return
        if trace.last.attached_keys is not None and holder.key.key not in trace.last.attached_keys:
            return  # the key was deleted earlier, and the watch reported that late
        if gone_at - trace.last.asked_at > MAX_EVENT_DELAY_S:
            # The client may have revoked its lease in time, while this process was stalled.
            self._note_gap(f"the last sample of lease {holder.lease_id:x} is too old")
            return
        self._expired[holder.key.hold] = replace(holder, trace=trace, has_expired=True)

    def _note_silence(self, heard_at: float) -> None:
        """Record when every watch was last heard from, and a gap if that took too long."""
        if self._clock.now() - self._heard_at > MAX_SILENCE_S:
            self._note_gap("the watch was silent")
        self._heard_at = max(self._heard_at, heard_at)

    def _note_gap(self, reason: str) -> None:
        if not self._has_gap:
            log.debug("expiries may be missed: %s", reason)
        self._has_gap = True
