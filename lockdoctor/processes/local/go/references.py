"""
Finds the mutexes that a goroutine refers to, and those that nothing refers to, in a Go process.

A concurrency.Mutex has no mark of its own, and can move with a stack. But its key is a string,
whose text is an object in the heap. So a mutex is known by that text.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import cache
from itertools import pairwise

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.local.go.heap import ARENA_BYTES, SlotState
from lockdoctor.processes.local.go.process import GoProcess, Stack
from lockdoctor.processes.local.go.sessions import SWAPPED, are_options
from lockdoctor.processes.local.words import WORD_BYTES, find_all

MAX_HOPS = 2
"""
How many objects may lie between a frame and a key: a helper's handle, and its Mutex.

A third is often the server, which every busy goroutine refers to.
"""

_MAX_OBJECT_BYTES = 1024
"""How much of an object is followed. A larger one is a table of many things."""

_MAX_DEFERRED_CALLS = 100

_COMMON_END_BYTES = 9
"""The slash and the upper half of a lease ID in hex, which one member's leases share."""

type Target = bytes | LeaseId
"""A mutex's key, or the lease of a Session."""


class KeyTexts:
    """Recognizes the texts of some keys. Under a namespace, a Mutex has only the end of its key."""

    def __init__(self, keys: Iterable[bytes]) -> None:
        self.by_end: dict[bytes, list[bytes]] = defaultdict(list)
        """The keys by their slash and lease ID."""
        for key in keys:
            self.by_end[key[key.rfind(b"/") :]].append(key)
        longest = max(len(key) for keys in self.by_end.values() for key in keys)
        self.lengths = range(min(map(len, self.by_end)) + 1, longest + 1)

    def match(self, text: bytes) -> list[bytes]:
        """Return the key that is this text, or else those that end with it."""
        keys = self.by_end.get(text[text.rfind(b"/") :], ()) if len(text) in self.lengths else ()
        return [text] if text in keys else [key for key in keys if key.endswith(text)]


class References:
    """Follows the live pointers of goroutines. Each object is read once, so it serves one read."""

    def __init__(
        self, process: GoProcess, keys: Iterable[bytes], leases: Iterable[LeaseId]
    ) -> None:
        self._process, self._texts = process, KeyTexts(keys)
        self._leases = {lease % (1 << 64): lease for lease in leases}
        self._follow = cache(self._follow_pointer)
        self._recognize = cache(self._recognize_pair)
        process.heap.refresh()

    def find(self, stack: Stack) -> frozenset[Target]:
        """Return the keys and the Sessions that the application's frames of a stack lead to."""
        pairs = list(self._list_roots(stack))
        found = (self._follow(pointer, MAX_HOPS) for pointer, _ in pairs)
        return self._recognize_all(pairs).union(*found)

    def _list_roots(self, stack: Stack) -> Iterator[tuple[int, int]]:
        """
        Yield each live pointer with the next word, which is the length if it is a string's.

        A dead slot may still point to a lock that its function leaked long ago, so only the
        compiler's pointer maps count.
        """
        words, program = [*memoryview(stack.data).cast("Q"), 0], self._process.program
        slots, objects = list[int](), list[range]()
        for call, return_address, sp in stack.frames or ():
            pointers = program.find_pointers(return_address)
            objects += (range(sp + part.start, sp + part.stop) for part in pointers.objects)
            if call.is_application:
                slots += (sp + offset for offset in pointers.slots)

        def read_pairs(addresses: Iterable[int]) -> list[tuple[int, int]]:
            indexes = ((address - stack.start) // WORD_BYTES for address in addresses)
            return [(words[n], words[n + 1]) for n in indexes if 0 <= n < len(words) - 1]

        pending = read_pairs(slots) + [(closure, 0) for closure in self._list_deferred(stack)]
        while pending:
            yield (pair := pending.pop())
            if part := next((part for part in objects if pair[0] in part), None):
                objects.remove(part)
                pending += read_pairs(part[::WORD_BYTES])

    def _list_deferred(self, stack: Stack) -> Iterator[int]:
        """Yield the closures of the deferred calls that have no slot, such as those of a loop."""
        process, record = self._process, stack.goroutine.deferred_call
        for _ in range(_MAX_DEFERRED_CALLS):
            if not record:
                return
            closure, record = process.program.deferred_call.read(process.memory, record)
            yield closure

    def _follow_pointer(self, pointer: int, hops: int) -> frozenset[Target]:
        """Return what an object has, and what it leads to with the remaining hops."""
        if pointer < ARENA_BYTES:
            return frozenset()
        slot = self._process.heap.read_slot(pointer)
        if not (slot.is_in_use and slot.has_pointers):
            return frozenset()
        words = self._process.memory.read_words(slot.start, min(slot.size_bytes, _MAX_OBJECT_BYTES))
        further = (
            self._follow(word, hops - 1) for word in words if hops > 1 and word > ARENA_BYTES
        )
        return self._recognize_all(pairwise(words)).union(*further)

    def _recognize_all(self, pairs: Iterable[tuple[int, int]]) -> frozenset[Target]:
        lengths, leases = self._texts.lengths, self._leases
        return frozenset(
            target
            for pointer, following in pairs
            if pointer > ARENA_BYTES and (following in lengths or following in leases)
            for target in self._recognize(pointer, following)
        )

    def _recognize_pair(self, pointer: int, following: int) -> Sequence[Target]:
        """Return the keys if two words are a string, or the lease if they are in a Session."""
        process = self._process
        if not process.heap.read_slot(pointer).is_in_use:
            return ()
        if lease := self._leases.get(following):
            return [lease] if are_options(process, pointer, lease) else ()
        return self._texts.match(process.memory.read(pointer, following))


def find_keys_without_text(process: GoProcess, keys: Collection[bytes]) -> set[bytes]:
    """
    Return the keys whose text is in no object, so that no Mutex can unlock them.

    Raises:
        ProcessReadError: Not all memory could be searched.
    """
    memory, heap, texts, missing = process.memory, process.heap, KeyTexts(keys), set(keys)
    starts = {end[:_COMMON_END_BYTES] for end in texts.by_end}
    end_lengths = set(map(len, texts.by_end))
    memory.skipped.clear()
    for address, chunk in memory.chunks():
        process.check_time()
        heap.refresh()
        # An object can straddle two chunks.
        data = chunk + memory.read(address + len(chunk), max(end_lengths))
        for offset in (at for start in starts for at in find_all(data, start)):
            for end in (offset + length for length in end_lengths):
                if data[offset:end] not in texts.by_end:
                    continue
                slot = heap.read_slot(address + offset)
                if slot.state is SlotState.UNKNOWN:
                    missing.difference_update(texts.by_end[data[offset:end]])
                elif slot.is_in_use and (size := address + end - slot.start) in texts.lengths:
                    missing.difference_update(texts.match(memory.read(slot.start, size)))
        if not missing:
            break
    if missing and memory.skipped:
        raise ProcessReadError(SWAPPED)
    return missing
