"""
Says what the holder of each Go mutex is doing, from two reads of its process's goroutines.

Only function names, files, lines and times leave this module.
"""

import re
import time
from collections import defaultdict
from collections.abc import Collection, Container, Iterator, Mapping, Sequence
from typing import NamedTuple

from lockdoctor.core.evidence.holder_state import (
    MIN_HANG_S,
    MIN_SHOWN_WAIT_S,
    HeldMutex,
    HolderFact,
    HolderState,
)
from lockdoctor.core.evidence.process_data import Frame
from lockdoctor.processes.local.go.process import GoProcess, Goroutine
from lockdoctor.processes.local.go.references import References, Target
from lockdoctor.processes.pprof.goroutines import CLIENT_PACKAGE

MAX_BACKDATING_S = 120.0
"""
How much too long Go's own figure for a wait can be.

The collection that first finds a goroutine waiting dates the wait from the collection before it,
and Go collects at least every two minutes. Source: markroot in runtime/mgcmark.go.
"""

MAX_FRAMES = 12
"""The most calls kept of a stack."""

_MUTEX_LOCK = re.compile(CLIENT_PACKAGE + r"/concurrency\.\(\*Mutex\)\.Lock$")


class Worker(NamedTuple):
    """A goroutine that runs the application's code, in one read."""

    goroutine: Goroutine
    targets: frozenset[Target] = frozenset()
    """The keys and Sessions that it refers to; none if it did not hold still."""
    stack: tuple[Frame, ...] = ()
    """Its calls in the program's own code, if it has targets."""
    is_in_lock: bool = False


class Workers(NamedTuple):
    """One read of a process's goroutines."""

    started_at: float
    """A time.monotonic() value, like `ended_at`."""
    ended_at: float
    keys: frozenset[bytes]
    """The keys that the read looked for."""
    by_id: Mapping[int, Worker]
    shares_clock: bool
    """Whether the process's own times can be compared with these."""


def read_workers(process: GoProcess, mutexes: Collection[HeldMutex]) -> Workers:
    """Read the goroutines that run the application's code, and which mutexes each refers to."""
    started_at, keys = time.monotonic(), frozenset(mutex.key for mutex in mutexes)
    references = References(process, keys, (mutex.lease_id for mutex in mutexes))
    workers = {}
    for stack in filter(None, map(process.read_stack, process.list_goroutines())):
        goroutine = stack.goroutine
        # A running goroutine shows only its first function.
        calls = [frame.call for frame in stack.frames or ()]
        known = calls or filter(None, [process.describe_start(goroutine)])
        if not any(call.is_application for call in known):
            continue
        workers[goroutine.id] = Worker(goroutine)
        if targets := references.find(stack):
            frames = process.program.select_own_frames(calls)[:MAX_FRAMES]
            is_in_lock = any(_MUTEX_LOCK.search(call.function) for call in calls)
            workers[goroutine.id] = Worker(goroutine, targets, frames, is_in_lock)
    return Workers(started_at, time.monotonic(), keys, workers, process.memory.shares_clock())


class HolderFinder:
    """Compares two reads of a process. A run without a window has only one, which is both."""

    def __init__(self, first: Workers, last: Workers) -> None:
        self._first, self._last = first, last
        self._by_target: dict[Target, list[Worker]] = defaultdict(list)
        self._children: dict[int, list[Worker]] = defaultdict(list)
        for worker in last.by_id.values():
            self._children[worker.goroutine.parent_id].append(worker)
            # A request that only passes by can refer to a lock at one moment.
            earlier = first.by_id.get(worker.goroutine.id)
            for target in worker.targets & earlier.targets if earlier else ():
                self._by_target[target].append(worker)

    def describe(
        self, mutex: HeldMutex, *, is_shared: bool, watchers: Container[int]
    ) -> HolderState | None:
        """
        Return what the goroutines that have a mutex are doing; None if none is known to have it.

        Args:
            is_shared: Whether its session serves other work, so that having it says nothing.
            watchers: The addresses of the goroutines that wait for its Session.Done.
        """
        targets: Sequence[Target] = [mutex.key] if is_shared else [mutex.key, mutex.lease_id]
        workers = [worker for target in targets for worker in self._by_target.get(target, ())]
        for worker in workers:
            for seen in (worker, self._first.by_id[worker.goroutine.id]):
                if seen.is_in_lock:
                    return HolderState(fact=HolderFact.WAITS_FOR_LOCK, stack=seen.stack)
        if running := next(filter(self._has_run, workers), None):
            return HolderState(fact=HolderFact.RAN, stack=running.stack)
        # A lock helper's goroutine waits for the session to end, while its caller does the work.
        workers = [worker for worker in workers if worker.goroutine.address not in watchers]
        if not workers:
            return None
        stack, waited_s = workers[0].stack, min(map(self._measure_wait_s, workers))
        if waited_s < MIN_SHOWN_WAIT_S:
            # A follow-up command looks too briefly to see a job run.
            return HolderState(fact=HolderFact.RAN if mutex.has_run_recently else None, stack=stack)
        # Its children may do the work, as with an errgroup. Or they only send heartbeats.
        children_s = min(map(self._measure_wait_s, self._list_started(workers)), default=waited_s)
        has_running_children = children_s < min(waited_s, MIN_HANG_S)
        return HolderState(
            fact=HolderFact.WAITING,
            stack=stack,
            waited_s=waited_s if has_running_children else min(waited_s, children_s),
            has_running_children=has_running_children,
        )

    def _list_started(self, workers: Sequence[Worker]) -> Iterator[Worker]:
        """Yield the goroutines that these have started, directly or not."""
        pending, seen = list(workers), {worker.goroutine.id for worker in workers}
        while pending:
            for child in self._children.get(pending.pop().goroutine.id, ()):
                if child.goroutine.id not in seen:
                    seen.add(child.goroutine.id)
                    pending.append(child)
                    yield child

    def _has_run(self, worker: Worker) -> bool:
        now, earlier = worker.goroutine, self._first.by_id.get(worker.goroutine.id)
        if earlier is None:
            return True
        then = earlier.goroutine
        # The count wraps at 256, so it can be the same again. The collector can move a stack.
        is_woken = then.waiting_since_ns not in (0, now.waiting_since_ns)
        return is_woken or (then.run_count, then.pc) != (now.run_count, now.pc)

    def _measure_wait_s(self, worker: Worker) -> float:
        """Return a lower bound on the time for which a goroutine has not run."""
        goroutine, last = worker.goroutine, self._last
        if self._has_run(worker) or not goroutine.is_blocked:
            return 0.0
        since_at = self._first.ended_at
        if goroutine.waiting_since_ns and last.shares_clock:
            since_at = min(since_at, goroutine.waiting_since_ns / 1e9 + MAX_BACKDATING_S)
        return max(0.0, last.started_at - since_at)
