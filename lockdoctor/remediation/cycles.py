"""
Find the cycle of waits or retries that a lock is in, even through locks that were not scanned.

Two jobs that call TryLock on each other's locks are deadlocked, but a scan of one lock sees only
the other job's attempts. If just that lock's key were deleted, both jobs would run. And a scan
reports standing waits only after 30s.
"""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import Collection, Mapping
from functools import cached_property
from itertools import batched
from typing import NamedTuple

from lockdoctor.core.inference.watch_events import KeyPut, WatchProgress
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.grouping import QueueId, queue_of, queue_of_key
from lockdoctor.core.locks.leases import LeaseId, LeaseSample
from lockdoctor.core.locks.locks import LockId, LockKey
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.strong_components import find_strong_components
from lockdoctor.core.rules.wait_graph import FIFO_RECIPES, can_deadlock
from lockdoctor.core.write_policy.request import Caller, Request
from lockdoctor.errors import AccessDeniedError
from lockdoctor.remediation.context import RemediationContext, read_queue

MAX_CONCURRENT_QUEUES = 100
"""How many queues are read at once."""

MAX_REVISIONS = 2000
"""How far back a queue's events are read. etcd loads every write in that span to find them."""

TIMEOUT_S = 3.0

_Place = tuple[QueueId, LeaseId]
"""A queue, and a session that has a key in it."""


class _Queue(NamedTuple):
    """A lock's holder, and the sessions that have queued behind it."""

    holder: LockKey
    sessions: set[LeaseId]


class Cycle(NamedTuple):
    """What the search from one lock has found."""

    holders: Mapping[bytes, LockKey] = {}
    """The holder of each lock in the cycle, by name; empty if none was found."""
    is_incomplete: bool = False
    """Whether the search met a session whose keys this etcd user may not list."""


class CycleFinder:
    """Follows a lock's waiters to the locks that they hold. It reads each such lock once."""

    def __init__(self, context: RemediationContext, report: Report, request: Request) -> None:
        self._context = context
        self._report = report
        self._request = request
        self._earlier = report.session_waits.queued
        self._queues: dict[_Place, _Queue] = {}
        self._visited: set[_Place] = set()

    async def find(self, report: LockReport) -> Cycle:
        """Return the cycle that this lock is in."""
        lock = report.lock
        if not can_deadlock(lock):
            return Cycle()
        holder = lock.keys[0]
        queues = {lock.name: _Queue(holder, await self._list_first_sessions(report))}
        pending = queues[lock.name].sessions - {holder.lease_id}
        seen, is_incomplete = {holder.lease_id, *pending}, False
        while pending:
            places, has_unlisted = await self._list_places(pending, lock.name)
            is_incomplete |= has_unlisted
            for batch in batched(places, MAX_CONCURRENT_QUEUES, strict=False):
                await asyncio.gather(*map(self._visit, batch))
            found = {
                place[0].name: self._queues[place] for place in places if place in self._queues
            }
            queues |= found
            pending = set[LeaseId]().union(*(queue.sessions for queue in found.values())) - seen
            seen |= pending
        return Cycle(_select_cycle(queues, lock.name), is_incomplete)

    async def _list_first_sessions(self, report: LockReport) -> set[LeaseId]:
        """Return the sessions that count as having queued for the lock to be freed."""
        lock, request = report.lock, self._request
        sessions = {key.lease_id for key in lock.waiters}.union(report.activity.tried)
        if request.caller is Caller.TREAT:  # a check does not watch, so it has seen no attempt
            await self._visit(place := (queue_of(lock), lock.keys[0].lease_id))
            return sessions.union(self._queues[place].sessions if place in self._queues else ())
        # An attempt from long ago must not refuse a script its leak. It counts if a person is
        # asked, if healthy locks are selected too, or if it decides only how a session is ended.
        is_ended = request.is_named and request.action is Action.REVOKE
        if request.caller is Caller.PROMPT or request.whole_prefix or is_ended:
            sessions.update(self._earlier.get(lock.name, ()))
        return sessions

    @cached_property
    def _held(self) -> Mapping[LeaseId, list[QueueId]]:
        """The scanned locks that each session blocks, even with a key outside their queue."""
        queues = defaultdict(list)
        for report in self._report.lock_groups:
            if report.is_blocking and can_deadlock(report.lock):
                queues[report.lock.keys[0].lease_id].append(queue_of(report.lock))
        return queues

    async def _list_places(
        self, sessions: Collection[LeaseId], besides: bytes
    ) -> tuple[list[_Place], bool]:
        """Return these sessions' other mutex queues, and whether etcd hid the keys of any."""
        context, places, has_unlisted = self._context, [], False
        asked = sorted(sessions)
        async for sample in context.cluster.read_leases(asked, with_keys=True):
            names = sample.attached_keys if isinstance(sample, LeaseSample) else ()
            has_unlisted |= names is None
            for name in names or ():
                key = LockKey(name, 0, 0, 0, sample.lease_id)
                places.append((queue_of_key(key, context.recipes), sample.lease_id))
        # A role that may not list a lease's keys still sees those in the scanned queues.
        places += [(queue, session) for session in asked for queue in self._held[session]]
        mutexes = (place for place in places if place[0].recipe in FIFO_RECIPES)
        return [place for place in dict.fromkeys(mutexes) if place[0].name != besides], has_unlisted

    async def _visit(self, place: _Place) -> None:
        """Read which sessions recently queued for a lock, if this session holds it."""
        if place not in self._visited:
            self._visited.add(place)
            # Whatever was read until then still counts.
            with contextlib.suppress(AccessDeniedError, TimeoutError):
                await asyncio.wait_for(self._read_queue(*place), TIMEOUT_S)

    async def _read_queue(self, queue: QueueId, holder: LeaseId) -> None:
        context = self._context
        now, locks = await read_queue(context, LockId(queue.name, queue.recipe))
        lock = next((lock for lock in locks if lock.name == queue.name), None)
        if lock is None or not can_deadlock(lock) or lock.keys[0].lease_id != holder:
            return
        sessions = {key.lease_id for key in lock.waiters}.union(self._earlier.get(queue.name, ()))
        self._queues[queue, holder] = _Queue(lock.keys[0], sessions)
        prefix = context.recipes.definition_of(queue.recipe).queue_prefix(queue.name)
        # The replay takes a second, and a prompt should agree with the scan that suggested it.
        if self._request.caller is Caller.PROMPT and prefix.startswith(self._report.prefixes):
            return
        since = max(lock.keys[0].create_revision + 1, now.revision - MAX_REVISIONS)
        async with contextlib.aclosing(context.cluster.watch(prefix, since)) as events:
            async for event in events:
                if isinstance(event, KeyPut):
                    sessions.add(event.key.lease_id)
                is_new = isinstance(event, KeyPut) and event.key.mod_revision >= now.revision
                if is_new or isinstance(event, WatchProgress):
                    return


def _select_cycle(queues: Mapping[bytes, _Queue], name: bytes) -> dict[bytes, LockKey]:
    """Return the locks that the sessions in a cycle with this lock's holder hold and wait for."""
    ahead = defaultdict(list)
    for holder, sessions in queues.values():
        for session in sessions - {holder.lease_id}:
            ahead[session].append(holder.lease_id)
    components = map(set, find_strong_components(ahead))
    members = next((it for it in components if queues[name].holder.lease_id in it), set())
    return {
        other: holder
        for other, (holder, sessions) in queues.items()
        if holder.lease_id in members and not members.isdisjoint(sessions - {holder.lease_id})
    }
