"""Reads what a Go process shows around each held mutex, and no more than its fact needs."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.core.evidence.goroutines import End, MutexRead, Path
from lockdoctor.core.evidence.holder_state import HeldMutex, HolderState
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.rules.go_holders import describe_holder, list_claims, may_have_dropped_mutex
from lockdoctor.processes.local.go.key_texts import KeyTexts, find_keys_with_text
from lockdoctor.processes.local.go.paths import (
    MAX_WRAPPERS,
    Chain,
    ChainFinder,
    Referrers,
    climb_to_stacks,
    find_referrers,
    list_roots,
    read_words,
)
from lockdoctor.processes.local.go.process import Stack
from lockdoctor.processes.local.go.sessions import SessionReader
from lockdoctor.processes.local.go.workers import Census, WorkerReader

MIN_BYTES_PER_WALK = 1 << 16
"""
Following one goroutine's pointers takes about as long as searching back through this much memory.

So a large heap is walked from its stacks, and a crowd of goroutines is narrowed down first. Both
give the same facts. `python -m tests.benchmarks.go_heap` measures them.
"""


class _Found(NamedTuple):
    path: Path
    wrappers: tuple[int, ...]
    """Their addresses, which stay in this package."""


class HolderReader:
    """The last read of one process's holders, after its sessions were judged."""

    def __init__(self, sessions: SessionReader, first: Census | None) -> None:
        self._process, self._sessions, self._first = sessions.process, sessions, first
        self._found: dict[bytes | LeaseId, list[_Found]] = defaultdict(list)

    def read(self, mutexes: Collection[HeldMutex]) -> Iterator[tuple[bytes, HolderState]]:
        """Yield each mutex's state as soon as it is known, since time may run out."""
        sessions = self._sessions
        own = [m for m in mutexes if m.lease_id in sessions.goroutines and m.is_in_question]
        if not own:
            return
        self._last = Census.take(self._process)
        reads = list(map(self._start, own))
        for search in (list, self._add_paths, self._add_privacy, self._add_texts):
            states = [(read, describe_holder(read)) for read in (search(reads) if reads else ())]
            yield from ((read.mutex.key, state) for read, state in states if state)
            reads = [read for read, state in states if not state]

    def _start(self, mutex: HeldMutex) -> MutexRead:
        sessions = self._sessions
        maker = self._last.by_id.get(maker_id := sessions.goroutines[mutex.lease_id].parent_id)
        return MutexRead(
            mutex=mutex,
            maker_id=maker_id,
            is_maker_alive=maker is not None,
            is_maker_on_cpu=maker is not None and not maker.is_at_rest,
            is_collected=mutex.lease_id in sessions.collected,
            is_watched=mutex.lease_id in sessions.watched,
        )

    def _add_paths(self, reads: Sequence[MutexRead]) -> list[MutexRead]:
        process, last = self._process, self._last
        texts = KeyTexts(read.mutex.key for read in reads)
        leases, makers = {read.mutex.lease_id for read in reads}, {read.maker_id for read in reads}
        goroutines = list(last.by_id.values())
        if len(goroutines) * MIN_BYTES_PER_WALK > process.memory.measure_heap_bytes():
            ids = makers | climb_to_stacks(process, {slot.start for _, slot in texts.find(process)})
            goroutines = [g for g in goroutines if g.id in ids or not g.is_at_rest]
        watchers = {*self._sessions.list_watchers(lease) for lease in leases}
        workers = WorkerReader(process, self._first or last, last, watchers)
        finder = ChainFinder(process, texts, leases)
        for stack in filter(None, map(process.read_stack, goroutines)):
            if chains := set(
                self._list_chains(finder, stack, is_maker=stack.goroutine.id in makers)
            ):
                worker = workers.read(stack)
                for chain, is_deferred in chains if worker.stack or not stack.frames else ():
                    is_on_stack = chain.end is End.MUTEX and not chain.is_in_heap
                    is_private = None if chain.wrappers and stack.frames else True
                    count = len(chain.wrappers)
                    path = Path(worker, chain.end, count, is_deferred, is_on_stack, is_private)
                    self._found[chain.target].append(_Found(path, chain.wrappers))
        return [replace(r, paths=tuple(path for path, _ in self._list_found(r))) for r in reads]

    def _list_chains(
        self, finder: ChainFinder, stack: Stack, *, is_maker: bool
    ) -> Iterator[tuple[Chain, bool]]:
        """Yield a goroutine's chains that can be a claim, and whether each is deferred."""
        words = read_words(stack)
        for index, is_deferred in list_roots(self._process, stack, words):
            may_go_far = is_deferred or is_maker or stack.frames is None
            for chain in finder.find(words, index, MAX_WRAPPERS if may_go_far else -1):
                if chain.end is not End.SESSION or is_maker or stack.frames is None:
                    yield chain, is_deferred

    def _list_found(self, read: MutexRead) -> list[_Found]:
        return self._found[read.mutex.key] + self._found[read.mutex.lease_id]

    def _add_privacy(self, reads: Sequence[MutexRead]) -> list[MutexRead]:
        claimed = (read for read in reads if any(not p.is_private for p in list_claims(read)))
        wrappers = {*found.wrappers for read in claimed for found in self._list_found(read)}
        referrers = find_referrers(self._process, wrappers)

        def complete(found: _Found) -> Path:
            is_private = found.path.is_private or all(
                wrapper in referrers and self._is_private(wrapper, referrers[wrapper], found)
                for wrapper in found.wrappers
            )
            return found.path._replace(is_private=is_private)

        return [replace(r, paths=tuple(map(complete, self._list_found(r)))) for r in reads]

    def _is_private(self, wrapper: int, referrers: Referrers, found: _Found) -> bool:
        process = self._process
        # A closure starts with its function. Others have it only to call it, as with a `cancel`.
        is_closure = process.describe_function(process.memory.read_word(wrapper)) is not None
        if not (is_closure or referrers.objects.issubset(found.wrappers)):
            return False
        others = (stack for stack in referrers.stacks if stack.goroutine.id != found.path.worker.id)
        return not any(self._has_pointer(stack, wrapper) for stack in others)

    def _has_pointer(self, stack: Stack, pointer: int) -> bool:
        calls, words = [frame.call for frame in stack.frames or ()], read_words(stack)
        # One on the CPU has a path of its own, and a library's keeper only works for its caller.
        if not calls or self._process.program.is_dependency(calls):
            return False
        return any(words[index] == pointer for index, _ in list_roots(self._process, stack, words))

    def _add_texts(self, reads: Sequence[MutexRead]) -> list[MutexRead]:
        reads = list(filter(may_have_dropped_mutex, reads))
        mutexes = [read.mutex for read in reads]
        keys = find_keys_with_text(self._process, mutexes) if mutexes else ()
        return [replace(read, has_text=read.mutex.key in keys) for read in reads]
