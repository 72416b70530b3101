"""
Find out whether a holder retries a lock that was not scanned, in a cycle with its own waiters.

Two jobs that call TryLock on each other's locks are deadlocked, but a scan of one lock sees only
the other job's attempts. If just that lock's key were deleted, both jobs would run.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection
from itertools import islice

from lockdoctor.core.inference.watch_events import KeyPut, WatchProgress
from lockdoctor.core.locks.grouping import QueueId, queue_of_key
from lockdoctor.core.locks.leases import LeaseId, LeaseSample
from lockdoctor.core.locks.locks import LockId, LockKey
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.rules.wait_graph import FIFO_RECIPES, can_deadlock
from lockdoctor.core.write_policy.request import Caller
from lockdoctor.errors import AccessDeniedError
from lockdoctor.remediation.context import RemediationContext, read_queue
from lockdoctor.scan.keys.lock_chain import MAX_LOCKS

MAX_SESSIONS = 100
"""How many of the sessions that queued for a lock are looked up."""

MAX_REVISIONS = 2000
"""How far back a queue's events are read. etcd loads every write in that span to find them."""

TIMEOUT_S = 3.0


class RetryCycles:
    """Follows a lock's waiters to the locks that they hold. It reads each such lock once."""

    def __init__(self, context: RemediationContext, caller: Caller) -> None:
        self._context = context
        self._caller = caller
        self._queued: dict[tuple[QueueId, LeaseId], set[LeaseId]] = {}

    async def includes(self, report: LockReport) -> bool:
        """Return whether a lock's waiters hold locks that lead back to its own holder."""
        lock = report.lock
        if not can_deadlock(lock):
            return False
        holder = lock.keys[0].lease_id
        pending = {key.lease_id for key in lock.waiters}.union(report.activity.tried)
        if self._caller is Caller.TREAT:  # a check does not watch, so it has seen no attempt
            pending |= await self._list_queued_behind((QueueId(lock.name, lock.recipe), holder))
        pending.discard(holder)
        seen, room = set(pending), MAX_LOCKS
        while pending and room:
            places = (await self._list_places(pending, lock.name))[:room]
            room -= len(places)
            queued = await asyncio.gather(*map(self._list_queued_behind, places))
            pending = set[LeaseId]().union(*queued) - seen
            if holder in pending:
                return True
            seen |= pending
        return False

    async def _list_places(
        self, sessions: Collection[LeaseId], besides: bytes
    ) -> list[tuple[QueueId, LeaseId]]:
        """Return the other mutex queues in which these sessions have a key."""
        context, places = self._context, []
        asked = islice(sorted(sessions), MAX_SESSIONS)
        async for sample in context.cluster.read_leases(asked, with_keys=True):
            for name in (sample.attached_keys or ()) if isinstance(sample, LeaseSample) else ():
                queue = queue_of_key(LockKey(name, 0, 0, 0, sample.lease_id), context.recipes)
                if queue.recipe in FIFO_RECIPES and queue.name != besides:
                    places.append((queue, sample.lease_id))
        return places

    async def _list_queued_behind(self, place: tuple[QueueId, LeaseId]) -> set[LeaseId]:
        """Return the sessions that recently queued for a lock; none unless this one holds it."""
        if place not in self._queued:
            sessions = self._queued[place] = set()
            # Whatever was read until then still counts.
            with contextlib.suppress(AccessDeniedError, asyncio.TimeoutError):
                await asyncio.wait_for(self._read_queued(*place, sessions), TIMEOUT_S)
        return self._queued[place]

    async def _read_queued(self, queue: QueueId, holder: LeaseId, sessions: set[LeaseId]) -> None:
        context = self._context
        now, locks = await read_queue(context, LockId(queue.name, queue.recipe))
        lock = next((lock for lock in locks if lock.name == queue.name), None)
        if lock is None or not can_deadlock(lock) or lock.keys[0].lease_id != holder:
            return
        sessions.update(key.lease_id for key in lock.waiters)
        since = max(lock.keys[0].create_revision + 1, now.revision - MAX_REVISIONS)
        prefix = context.recipes.definition_of(queue.recipe).queue_prefix(queue.name)
        async with contextlib.aclosing(context.cluster.watch(prefix, since)) as events:
            async for event in events:
                if isinstance(event, KeyPut):
                    sessions.add(event.key.lease_id)
                is_new = isinstance(event, KeyPut) and event.key.mod_revision >= now.revision
                if is_new or isinstance(event, WatchProgress):
                    return
