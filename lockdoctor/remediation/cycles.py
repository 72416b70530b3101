"""
Read the waits that may form a cycle with a lock, even through locks that were not scanned.

Two jobs that call TryLock on each other's locks are deadlocked, but a scan of one lock sees only
the other job's attempts. If just that lock's key were deleted, both jobs would run. And a scan
reports standing waits only after 30s.
"""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from functools import cached_property
from itertools import batched

from lockdoctor.core.evidence.queue import MIN_WAIT_AGE_S
from lockdoctor.core.inference.watch_events import KeyPut, WatchProgress
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.grouping import QueueId, queue_of, queue_of_key
from lockdoctor.core.locks.leases import FailedSample, LeaseId, LeaseSample, NoSampleReason
from lockdoctor.core.locks.locks import Lock, LockId, LockKey
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.core.rules.renewal_evidence import expires_slowly
from lockdoctor.core.rules.wait_graph import FIFO_RECIPES, Queue, can_deadlock, find_cycles
from lockdoctor.core.write_policy.facts import CycleFound, CycleSearch
from lockdoctor.core.write_policy.reasons import CycleUnchecked, UncheckedCause
from lockdoctor.core.write_policy.request import Caller, Request
from lockdoctor.errors import AccessDeniedError
from lockdoctor.remediation.context import RemediationContext, read_leases, read_queue

MAX_REVISIONS = 2000
"""How far back a queue's events are read. etcd loads every write in that span to find them."""

MAX_CONCURRENT_QUEUES = 100
"""How many queues are read at once. etcd serves all their watches from one load of that span."""

TIMEOUT_S = 60.0
"""The time limit of one lock's search, which has no limit on the number of waiters."""


class CycleFinder:
    """Follows a lock's waiters to the locks that they hold. It reads each such lock once."""

    def __init__(self, context: RemediationContext, report: Report, request: Request) -> None:
        self._context = context
        self._report = report
        self._request = request
        self._earlier = report.session_waits.queued
        self._locks: dict[QueueId, Lock | None] = {}
        self._denied: set[QueueId] = set()
        self._attempts: dict[bytes, set[LeaseId]] = {}

    async def find(self, reports: Iterable[LockReport]) -> CycleSearch:
        """Return the cycle that any of one session's holds is in, or why that is not known."""
        results = [await self._search(report) for report in reports if can_deadlock(report.lock)]
        if found := [result for result in results if isinstance(result, CycleFound)]:
            holders = {**cycle.holders for cycle in found}
            return CycleFound(holders, {*cycle.waits for cycle in found})
        return next(filter(None, results), None)

    async def _search(self, report: LockReport) -> CycleSearch:
        lock, unchecked = report.lock, None
        queues: dict[bytes, Queue] = {}
        try:
            async with asyncio.timeout(TIMEOUT_S):
                first = Queue(lock, await self._list_first_sessions(report))
                # A waiter's hidden keys matter only if the holder may be waiting too. So a role
                # for one prefix still frees a leak whose waiters are registered elsewhere.
                if await self._follow(first, queues) and await self._may_wait(report):
                    unchecked = CycleUnchecked(UncheckedCause.KEYS_HIDDEN)
        except TimeoutError:
            unchecked = CycleUnchecked(UncheckedCause.TIMED_OUT)
        return _select_cycle(queues.values(), lock) or unchecked

    async def _may_wait(self, report: LockReport) -> bool:
        """Return whether a holder was seen waiting, or has keys that this etcd user cannot see."""
        return report.has_waited or (await self._read_locks({report.lock.keys[0].lease_id}))[1]

    async def _list_first_sessions(self, report: LockReport) -> set[LeaseId]:
        """Return the sessions that count as having queued for the lock to be freed."""
        lock, request = report.lock, self._request
        recent = {key.lease_id for key in lock.waiters}.union(report.activity.tried)
        if request.caller is Caller.TREAT:  # a check does not watch, so it has seen no attempt
            return recent.union((await self._read_queue(lock)).sessions)
        earlier = set(self._earlier.get(lock.name, ())) - recent
        # An attempt from long ago must not refuse a script its leak. It counts if a person is
        # asked, if healthy locks are selected too, or if it decides only how a session is ended.
        is_named_lease = request.action is None and lock.keys[0].lease_id in request.leases
        is_ended = is_named_lease or (request.is_named and request.action is Action.REVOKE)
        if request.caller is Caller.PROMPT or request.whole_prefix or is_ended:
            return recent | earlier
        # The scan may have been shorter than the pause between two attempts. So watch for longer
        # if old attempts form a cycle, or if no keepalive was due, which ends a scan at once.
        queues: dict[bytes, Queue] = {}
        await self._follow(Queue(lock, earlier), queues)
        trace, scan = report.holder_trace, self._report
        if _select_cycle(queues.values(), lock) or (trace and expires_slowly(trace.samples[-1])):
            until_at = scan.started_at + min(scan.window_s, MIN_WAIT_AGE_S)
            return recent | await self._watch_attempts(lock, scan.cluster.revision, until_at)
        return recent

    async def _follow(self, first: Queue, queues: dict[bytes, Queue]) -> bool:
        """
        Add a queue to `queues`, then those of the locks that its sessions hold, and so on.

        Returns:
            Whether any of those sessions has keys that this etcd user cannot see.
        """
        queues[first.lock.name] = first
        seen, is_hidden = {first.lock.keys[0].lease_id}, False
        pending = set(first.sessions) - seen
        while pending:
            seen |= pending
            locks, has_hidden_keys = await self._read_locks(pending)
            is_hidden |= has_hidden_keys
            held = [
                lock
                for lock in locks
                if lock.keys[0].lease_id in pending and lock.name not in queues
            ]
            for batch in batched(held, MAX_CONCURRENT_QUEUES, strict=False):
                found = await asyncio.gather(*map(self._read_queue, batch))
                queues |= {queue.lock.name: queue for queue in found}
            pending = {session for lock in held for session in queues[lock.name].sessions} - seen
        return is_hidden

    @cached_property
    def _blocked(self) -> Mapping[LeaseId, list[QueueId]]:
        """The scanned locks that each session blocks, even with a key outside their queue."""
        queues = defaultdict(list)
        for report in self._report.lock_groups:
            if report.is_blocking and can_deadlock(report.lock):
                queues[report.lock.keys[0].lease_id].append(queue_of(report.lock))
        return queues

    async def _read_locks(self, sessions: Collection[LeaseId]) -> tuple[list[Lock], bool]:
        """Return the mutexes that these sessions hold or wait for, and whether any is hidden."""
        context, is_hidden = self._context, False
        # A role that may not list a lease's keys still sees those in the scanned queues.
        queues = [queue for session in sessions for queue in self._blocked.get(session, ())]
        for sample in (await read_leases(context.cluster, sessions)).values():
            match sample:
                case FailedSample(reason=NoSampleReason.DENIED) | LeaseSample(attached_keys=None):
                    is_hidden = True
                case FailedSample():
                    raise TimeoutError
                case LeaseSample(attached_keys=tuple(names)):
                    keys = (LockKey(name, 0, 0, 0, sample.lease_id) for name in names)
                    queues += (queue_of_key(key, context.recipes) for key in keys)
        mutexes = dict.fromkeys(queue for queue in queues if queue.recipe in FIFO_RECIPES)
        unread = (queue for queue in mutexes if queue not in self._locks)
        for batch in batched(unread, MAX_CONCURRENT_QUEUES, strict=False):
            await asyncio.gather(*map(self._read_lock, batch))
        locks = list(filter(None, map(self._locks.get, mutexes)))
        return locks, is_hidden or not self._denied.isdisjoint(mutexes)

    async def _read_lock(self, queue: QueueId) -> None:
        try:
            _, locks = await read_queue(self._context, LockId(queue.name, queue.recipe))
        except AccessDeniedError:  # etcd 3.4 lists a lease's keys even if they may not be read
            self._denied.add(queue)
            locks = ()
        named = (lock for lock in locks if lock.name == queue.name and can_deadlock(lock))
        self._locks[queue] = next(named, None)

    async def _read_queue(self, lock: Lock) -> Queue:
        """Return a lock with the sessions that wait for it, or have recently tried to."""
        # Even a scanned lock is replayed: a report lists only the attempts behind a stuck hold, and
        # a follow-up has not watched at all.
        if lock.name not in self._attempts:
            self._attempts[lock.name] = await self._watch_attempts(lock)
        past = (*self._earlier.get(lock.name, ()), *self._attempts[lock.name])
        return Queue(lock, {key.lease_id for key in lock.waiters}.union(past))

    async def _watch_attempts(
        self, lock: Lock, from_revision: int = 0, until_at: float = 0.0
    ) -> set[LeaseId]:
        """Return the sessions that queue behind a holder from a revision, until now or later."""
        cluster, sessions = self._context.cluster, set()
        prefix = self._context.recipes.definition_of(lock.recipe).queue_prefix(lock.name)
        now = (await cluster.read_revision(prefix)).revision
        since = max(from_revision, lock.keys[0].create_revision + 1, now - MAX_REVISIONS)
        async with contextlib.aclosing(cluster.watch(prefix, since)) as events:
            async for event in events:
                if isinstance(event, KeyPut):
                    sessions.add(event.key.lease_id)
                is_new = isinstance(event, KeyPut) and event.key.mod_revision >= now
                has_caught_up = is_new or isinstance(event, WatchProgress)
                if has_caught_up and self._context.clock.now() >= until_at:
                    break
        return sessions


def _select_cycle(queues: Iterable[Queue], lock: Lock) -> CycleFound | None:
    """Return the cycle of several sessions that a lock is in."""
    # A holder's own key in its queue is a rewrite or a self-deadlock, which the lease's keys show.
    others = (
        Queue(queue.lock, set(queue.sessions) - {queue.lock.keys[0].lease_id}) for queue in queues
    )
    for cycle in find_cycles(others):
        if lock.id in cycle.locks:
            holders = {wait.lock.name: wait.lock.keys[0] for wait in cycle.waits}
            return CycleFound(holders, {(wait.waiter, wait.lock.name) for wait in cycle.waits})
    return None
