"""
Says what goroutines are doing, from a read at each end of a run.

Only function names, files, lines, counts and times leave this module.
"""

import re
import time
from collections import defaultdict
from collections.abc import Container, Iterator, Mapping
from itertools import takewhile
from typing import NamedTuple, Self

from msgspec.structs import replace

from lockdoctor.core.evidence.goroutines import Worker
from lockdoctor.core.evidence.waits import CHILD_PROCESS, SLEEP, name_wait
from lockdoctor.processes.local.go.process import GoProcess, Goroutine, Stack
from lockdoctor.processes.pprof.goroutines import CLIENT_PACKAGE

MAX_BACKDATING_S = 120.0
"""
How much too long Go's own figure for a wait can be.

The collection that first finds a goroutine waiting dates the wait from the collection before it,
and Go collects at least every two minutes. Source: markroot in runtime/mgcmark.go.
"""

MAX_FRAMES = 12
"""The most calls kept of a stack."""

MAX_STARTED = 200
"""The most stacks to unwind of the goroutines that one holder started."""

_MAX_CASES = 16
"""The most cases of a `select` to search for a timer."""

_MUTEX_LOCK = re.compile(CLIENT_PACKAGE + r"/concurrency\.\(\*Mutex\)\.Lock$")


class Census(NamedTuple):
    """A process's goroutines at one time, without their stacks."""

    started_at: float
    """A time.monotonic() value, like `ended_at`."""
    by_id: Mapping[int, Goroutine]
    ended_at: float

    @classmethod
    def take(cls, process: GoProcess) -> Self:
        started_at = time.monotonic()
        return cls(started_at, {g.id: g for g in process.list_goroutines()}, time.monotonic())


class WorkerReader:
    """Compares goroutines with a first read. A run without a window has only one, which is both."""

    def __init__(
        self, process: GoProcess, first: Census, last: Census, watchers: Container[int]
    ) -> None:
        """`watchers` has the addresses of the goroutines that wait for a Session.Done."""
        self._process, self._first, self._last, self._watchers = process, first, last, watchers
        self._shares_clock = process.memory.shares_clock()
        self._children: dict[int, list[Goroutine]] = defaultdict(list)
        for goroutine in last.by_id.values():
            self._children[goroutine.parent_id].append(goroutine)

    def read(self, stack: Stack) -> Worker:
        """Return a goroutine that may have a lock, with its timer and the goroutines it started."""
        worker = self._describe(stack)
        worker = replace(worker, timer_s=self._read_timer_s(stack.goroutine, worker.wait))
        if worker.has_run:
            return worker
        # Whether the holder may be hung depends on the child that ran last.
        children = sorted(self._list_started(worker.id), key=self._measure_wait_s)
        stacks = filter(None, map(self._process.read_stack, children[:MAX_STARTED]))
        started = (self._describe(child) for child in stacks if self._is_application(child))
        return replace(worker, started=tuple(started), has_more_started=len(children) > MAX_STARTED)

    def _is_application(self, stack: Stack) -> bool:
        # A running goroutine shows only its first function.
        calls = [frame.call for frame in stack.frames or ()]
        known = calls or filter(None, [self._process.describe_function(stack.goroutine.start_pc)])
        return any(call.is_application for call in known)

    def _describe(self, stack: Stack) -> Worker:
        goroutine, program = stack.goroutine, self._process.program
        calls = [frame.call for frame in stack.frames or ()]
        own = program.select_own_frames(calls)
        frames = (frame for call in calls for frame in call.frames)
        wait = name_wait(frame.function for frame in takewhile(lambda f: f not in own[:1], frames))
        return Worker(
            id=goroutine.id,
            stack=own[:MAX_FRAMES],
            is_new=goroutine.id not in self._first.by_id,
            has_run=stack.frames is None or self._has_run(goroutine),
            run_count=goroutine.run_count,
            waited_s=self._measure_wait_s(goroutine) if calls else 0.0,
            # A goroutine that was woken, and has yet to run, still has the frames of its wait.
            wait=wait if goroutine.is_blocked or wait == CHILD_PROCESS else "",
            is_in_lock=any(_MUTEX_LOCK.search(call.function) for call in calls),
            awaits_done=goroutine.address in self._watchers,
            is_dependency=program.is_dependency(calls),
        )

    def _list_started(self, parent_id: int) -> Iterator[Goroutine]:
        """Yield the goroutines that one has started, directly or not."""
        pending, seen = [parent_id], {parent_id}
        while pending:
            for child in self._children.get(pending.pop(), ()):
                if child.id not in seen:
                    seen.add(child.id)
                    pending.append(child.id)
                    yield child

    def _has_run(self, now: Goroutine) -> bool:
        if (then := self._first.by_id.get(now.id)) is None:
            return True
        # The count wraps at 256, so it can be the same again. The collector can move a stack.
        is_woken = then.waiting_since_ns not in (0, now.waiting_since_ns)
        return is_woken or (then.run_count, then.pc) != (now.run_count, now.pc)

    def _measure_wait_s(self, goroutine: Goroutine) -> float:
        """Return a lower bound on the time for which a goroutine has not run."""
        if self._has_run(goroutine) or not goroutine.is_blocked:
            return 0.0
        since_at = self._first.ended_at
        if goroutine.waiting_since_ns and self._shares_clock:
            since_at = min(since_at, goroutine.waiting_since_ns / 1e9 + MAX_BACKDATING_S)
        return max(0.0, self._last.started_at - since_at)

    def _read_timer_s(self, goroutine: Goroutine, wait: str) -> float | None:
        """Return the time until a Sleep, a Timer or a Ticker wakes a goroutine."""
        memory, program = self._process.memory, self._process.program
        own_timer, case = program.goroutine_waits.read(memory, goroutine.address)
        timers = [own_timer] if wait == SLEEP else []
        while program.channel_timer and case and len(timers) < _MAX_CASES:
            channel, case = program.waited_channel.read(memory, case)
            timers.append(memory.read_word(channel + program.channel_timer))
        due_ns = [memory.read_word(timer + program.timer_due) for timer in timers if timer]
        is_still = self._process.read_goroutine(goroutine.address).position == goroutine.position
        if not (any(due_ns) and goroutine.is_blocked and is_still and self._shares_clock):
            return None
        return max(0.0, min(filter(None, due_ns)) / 1e9 - time.monotonic())
