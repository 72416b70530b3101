"""
Finds the chains of pointers from goroutines to held mutexes, and who else has their links.

A concurrency.Mutex has no mark of its own, and can move with a stack. But it points to a Session,
and its key is a string, whose text is an object in the heap. So a mutex is known by those.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import cache
from typing import NamedTuple

from lockdoctor.core.evidence.goroutines import End
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.processes.local.go.heap import ARENA_BYTES
from lockdoctor.processes.local.go.key_texts import KeyTexts
from lockdoctor.processes.local.go.process import GoProcess, Goroutine, Stack
from lockdoctor.processes.local.go.search import WordSearch, is_pointer
from lockdoctor.processes.local.go.sessions import are_options
from lockdoctor.processes.local.words import WORD_BYTES, WordFinder

MAX_WRAPPERS = 2
"""How many objects may lie between a frame and a Mutex: a store's handle, and its back end's."""

_MAX_WRAPPER_BYTES = 512
"""A larger object is a table of many things."""

_MAX_MUTEX_BYTES = 64
"""The slot of a Mutex, and the largest of a Session."""

_MUTEX_WORDS = 5
"""A Mutex starts with its Session, and the pointer and length of its prefix and of its key."""

_MAX_POINTERS = 200
"""An object with more pointers to it is a server, and nobody's handle."""

_MAX_DEFERRED_CALLS = 100


class Chain(NamedTuple):
    """The way from one pointer to a mutex's key, or to the Session of a lease."""

    target: bytes | LeaseId
    end: End
    wrappers: tuple[int, ...] = ()
    is_in_heap: bool = False
    """Whether it passes any object of the heap, even if that is only the Mutex."""


class Referrers(NamedTuple):
    """What points to one object."""

    objects: set[int]
    """Their addresses, or 0 for a global variable."""
    stacks: list[Stack]


def read_words(stack: Stack) -> list[int]:
    """Return a stack's words, and enough zeros to look for a Mutex at any of them."""
    return [*memoryview(stack.data).cast("Q"), *[0] * _MUTEX_WORDS]


def list_roots(process: GoProcess, stack: Stack, words: list[int]) -> Iterator[tuple[int, bool]]:
    """
    Yield the index in `words` of each live pointer, and whether a deferred call has it.

    A dead slot may still point to a lock that its function leaked long ago, so only the compiler's
    pointer maps count. On the CPU there is no map, and every word counts.
    """
    if stack.frames is None:
        yield from ((index, False) for index, word in enumerate(words) if word > ARENA_BYTES)
        return
    pending: list[tuple[int, bool]] = []
    objects: list[range] = []
    for call, return_address, sp in stack.frames:
        pointers, base = process.program.find_pointers(return_address), sp - stack.start
        objects += (range(sp + part.start, sp + part.stop) for part in pointers.objects)
        if call.is_application:
            bits = pointers.deferred and stack.data[base + pointers.deferred_bits]
            deferred = [at for n, at in enumerate(pointers.deferred) if bits and bits >> n & 1]
            pending += (((base + at) // WORD_BYTES, at in deferred) for at in pointers.slots)
    for closure in _list_deferred(process, stack.goroutine):
        pending.append((len(words), True))
        words += (closure, *[0] * _MUTEX_WORDS)
    pending.sort(key=lambda root: root[1])  # each variable is followed once, so those go first
    while pending:
        index, is_deferred = pending.pop()
        if not 0 <= index <= len(words) - _MUTEX_WORDS:
            continue
        yield index, is_deferred
        if part := next((part for part in objects if words[index] in part), None):
            objects.remove(part)
            pending += (
                ((at - stack.start) // WORD_BYTES, is_deferred) for at in part[::WORD_BYTES]
            )


def _list_deferred(process: GoProcess, goroutine: Goroutine) -> Iterator[int]:
    """Yield the closures of the deferred calls that have no slot, such as those of a loop."""
    record = goroutine.deferred_call
    for _ in range(_MAX_DEFERRED_CALLS):
        if not record:
            return
        closure, record = process.program.deferred_call.read(process.memory, record)
        yield closure


class ChainFinder:
    """Follows pointers to some keys and Sessions. It reads each object only once."""

    def __init__(self, process: GoProcess, texts: KeyTexts, leases: Iterable[LeaseId]) -> None:
        self._process, self._texts = process, texts
        self._leases = {lease % (1 << 64): lease for lease in leases}
        self._follow = cache(self._follow_pointer)
        self._match = cache(self._match_text)
        process.heap.refresh()

    def find(self, words: Sequence[int], index: int, room: int) -> Sequence[Chain]:
        """Return the chains from one word of a stack or an object, through `room` more wrappers."""
        pointer, following, length, text, text_length = words[index : index + _MUTEX_WORDS]
        if pointer < ARENA_BYTES:
            return ()
        if keys := following in self._texts.lengths and self._match(pointer, following):
            return [Chain(key, End.TEXT) for key in keys]
        chains = self._follow(pointer, room)
        is_session = chains and chains[0].end is End.SESSION and not chains[0].is_in_heap
        if is_session and length and self._process.memory.read(following + length - 1, 1) == b"/":
            return [Chain(key, End.MUTEX) for key in self._match(text, text_length)]
        return chains

    def _match_text(self, pointer: int, length: int) -> list[bytes]:
        is_text = length in self._texts.lengths and self._process.heap.read_slot(pointer).is_in_use
        return self._texts.match(self._process.memory.read(pointer, length)) if is_text else []

    def _follow_pointer(self, pointer: int, room: int) -> Sequence[Chain]:
        process, slot = self._process, self._process.heap.read_slot(pointer)
        is_small = slot.size_bytes <= (_MAX_WRAPPER_BYTES if room > 0 else _MAX_MUTEX_BYTES)
        # A pointer into an object is one to a field, such as a service's sync.Mutex.
        if not (slot.is_in_use and slot.has_pointers and is_small and pointer == slot.start):
            return ()
        words = [*process.memory.read_words(pointer, slot.size_bytes), *[0] * _MUTEX_WORDS]
        if (lease := self._leases.get(words[2])) and are_options(process, words[1], lease):
            return [Chain(lease, End.SESSION)]
        if room < 0:
            return ()
        first = self.find(words, 0, -1)
        if first and first[0].end is End.MUTEX and slot.size_bytes <= _MAX_MUTEX_BYTES:
            return [chain._replace(is_in_heap=True) for chain in first]
        return [
            Chain(chain.target, chain.end, (pointer, *chain.wrappers), is_in_heap=True)
            for index in range(slot.size_bytes // WORD_BYTES if room else 0)
            for chain in self.find(words, index, room - 1)
        ]


def find_referrers(
    process: GoProcess, addresses: Collection[int], *, may_miss: bool = False
) -> dict[int, Referrers]:
    """Return what points to each object, even from a dead slot. A server has no entry."""
    found = {address: Referrers(set(), []) for address in addresses}
    if not found:
        return found
    finder, counts = WordFinder(addresses, are_pointers=True), Counter[int]()
    search = WordSearch(process, finder)
    for at, pointer, slot in search.find_in_memory():
        counts[pointer] += 1
        if counts[pointer] > _MAX_POINTERS:
            finder.discard(pointer)
            del found[pointer]
        elif is_pointer(process, at, slot):
            found[pointer].objects.add(slot.start)
    for stack in search.list_stacks(only_matches=may_miss):
        for pointer in {pointer for _, pointer in finder.find(stack.data)}:
            found[pointer].stacks.append(stack)
    return found


def climb_to_stacks(process: GoProcess, texts: Collection[int]) -> set[int]:
    """Return the IDs of the goroutines that may have a chain to some texts, by searching back."""
    level, reached, ids = set(texts), set[int](), set[int]()
    for _ in range(MAX_WRAPPERS + 2):  # the texts, their Mutexes, and the wrappers
        reached |= level
        found = find_referrers(process, level, may_miss=True).values()
        ids.update(stack.goroutine.id for referrers in found for stack in referrers.stacks)
        level = {
            address
            for referrers in found
            for address in referrers.objects
            if 0 < process.heap.read_slot(address).size_bytes <= _MAX_WRAPPER_BYTES
        }
    deferring = (goroutine for goroutine in process.goroutines if goroutine.deferred_call)
    return ids | {g.id for g in deferring if not reached.isdisjoint(_list_deferred(process, g))}
