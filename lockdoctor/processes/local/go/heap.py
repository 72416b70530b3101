"""
Reads from Go's allocator whether the object at an address is in use, in a running process.

Go divides its heap into arenas of 64 MiB, and those into spans of whole pages. A span has slots of
one size. When the collector sweeps a span, the bits of the objects that it marked become the
span's allocation bits, and `freeindex` returns to 0. The allocator then hands out the unmarked
slots in order, and advances only `freeindex`. Source: mspan.isFree in runtime/mbitmap.go, and
sweepLocked.sweep in runtime/mgcsweep.go.

The Green Tea collector (the default since Go 1.26) marks small objects in bits at the end of their
span. Its sweep copies those to the allocation bits, so only the number of slots differs.
"""

from collections.abc import Iterable
from enum import Enum, auto
from typing import NamedTuple, Self

from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.local.go.program import GoProgram
from lockdoctor.processes.local.memory import ProcessMemory
from lockdoctor.processes.local.words import WORD_BYTES

PAGE_BYTES = 1 << 13
ARENA_BYTES = 1 << 26

_ARENA_BASE_OFFSET = 1 << 47
"""Added to an address to get its arena's number, since amd64 also has negative addresses."""

_OS_PAGE_BYTES = 1 << 12
_SPAN_DEAD, _SPAN_IN_USE, _SPAN_OF_STACKS = range(3)
"""The values of mSpanState."""

# A span's sweepgen, minus the heap's. Source: the comment on mspan.sweepgen in runtime/mheap.go.
_SWEPT, _NOT_SWEPT = {0, 3}, {-2, 1}

_MAX_SLOTS = PAGE_BYTES // WORD_BYTES
_MAX_READS = 5
"""How often to read a span that the process keeps changing."""

_MAX_WORDS_BEFORE_INDEX = 64
"""How far before mheap.arenas the search for mheap.allspans starts."""


class SlotState(Enum):
    """What the allocator knows about the slot that contains an address."""

    SURVIVOR = auto()
    """Its object survived the last collection that swept the span."""
    NEW = auto()
    """Its object was allocated since the last collection."""
    UNSWEPT = auto()
    """Its object was new at the last collection, and the span does not yet say if it survived."""
    FREE = auto()
    STACK = auto()
    """The address is in a goroutine's stack, or in a former one."""
    OUTSIDE = auto()
    """The address is not in the heap."""
    UNKNOWN = auto()
    """Its span kept changing."""


class Slot(NamedTuple):
    """The place of one object in the heap."""

    state: SlotState
    start: int = 0
    size_bytes: int = 0
    """0 unless the slot is in a span."""
    has_pointers: bool = True
    """False in a span for objects without pointers, such as strings."""

    @property
    def is_in_use(self) -> bool:
        """Whether the slot is known to have an object."""
        return self.state in (SlotState.SURVIVOR, SlotState.NEW, SlotState.UNSWEPT)


class _Span(NamedTuple):
    """The fields of a runtime.mspan that GoProgram.span selects."""

    start: int
    page_count: int
    free_index: int
    slot_count: int
    allocation_bits_address: int
    sweep_generation: int
    used_count: int
    span_class: int
    state: int
    slot_bytes: int

    def has_released(self, address: int) -> bool:
        """Whether this mspan, which last had the address's page, is now free or has other pages."""
        is_span = self.start and not self.start % PAGE_BYTES  # not zeros from a wrong pointer
        has_page = 0 <= address - self.start < self.page_count * PAGE_BYTES
        return bool(is_span) and (self.state == _SPAN_DEAD or not has_page)

    @property
    def has_slots(self) -> bool:
        return (
            self.state == _SPAN_IN_USE
            and self.free_index <= self.slot_count <= _MAX_SLOTS
            and 0 < self.slot_count * self.slot_bytes <= self.page_count * PAGE_BYTES
            and not self.start % PAGE_BYTES
            and bool(self.start)
        )


class _Slots(NamedTuple):
    """A consistent view of a span's slots."""

    span: _Span
    survivors: int
    """One bit for each slot."""
    allocated: SlotState
    """The state of the other slots before `free_index`."""


class GoHeap:
    """The heap of a Go process on amd64. It goes on allocating and collecting while it is read."""

    def __init__(
        self, memory: ProcessMemory, program: GoProgram, arena_index: int, generation_at: int
    ) -> None:
        """Use the array of arena pointers, and mheap.sweepgen, at addresses that `find` locates."""
        self._memory, self._program = memory, program
        self._arena_index, self._generation_at = arena_index, generation_at
        self._pages: dict[int, _Slots | SlotState] = {}

    @classmethod
    def find(
        cls,
        memory: ProcessMemory,
        program: GoProgram,
        variables: Iterable[tuple[int, bytes]],
        known_object: int,
    ) -> Self:
        """
        Locate the global mheap without symbols, from the address of an object in the heap.

        mheap has no type descriptor. Its `arenas` points to the start of a page, and leads to a
        span with the known object. Before that come `sweepgen` and the slice `allspans`.

        Args:
            variables: The pieces of memory with the global variables.

        Raises:
            ProcessReadError: No variable leads to the object, as with a wrong layout.
        """
        for address, chunk in variables:
            for index, word in enumerate(memoryview(chunk).cast("Q")):
                if word % _OS_PAGE_BYTES or word < ARENA_BYTES:
                    continue
                span = _read_span(memory, program, _find_span(memory, program, word, known_object))
                if span.has_slots and not span.has_released(known_object):
                    at = address + index * WORD_BYTES
                    return cls(memory, program, word, _find_generation(memory, program, at))
        raise ProcessReadError("its heap does not have the usual layout")

    def read_generation(self) -> int:
        """Return mheap.sweepgen, which starts at 0 and grows by 2 with each collection."""
        return self._memory.read_word(self._generation_at) & 0xFFFF_FFFF

    def refresh(self) -> None:
        """Read spans anew from now on. Until this is called, each is read only once."""
        self._pages.clear()

    def read_slot(self, address: int) -> Slot:
        """Return the slot that contains an address, which may be any number."""
        if (slots := self._pages.get(page := address // PAGE_BYTES)) is None:
            slots = self._pages[page] = self._read_slots(address)
        if isinstance(slots, SlotState):
            return Slot(slots)
        span = slots.span
        index = (address - span.start) // span.slot_bytes
        if index >= span.slot_count:  # the unused end of the span
            return Slot(SlotState.FREE)
        if slots.survivors >> index & 1:
            state = SlotState.SURVIVOR
        else:
            state = slots.allocated if index < span.free_index else SlotState.FREE
        start = span.start + index * span.slot_bytes
        return Slot(state, start, span.slot_bytes, has_pointers=not span.span_class & 1)

    def _read_slots(self, address: int) -> _Slots | SlotState:
        """Return the slots of an address's span, or the state of its whole page."""
        memory, program = self._memory, self._program
        if not (span_address := _find_span(memory, program, self._arena_index, address)):
            return SlotState.OUTSIDE
        for _ in range(_MAX_READS):
            span = _read_span(memory, program, span_address)
            if span.has_released(address):
                return SlotState.FREE
            if not span.has_slots:
                return SlotState.STACK if span.state == _SPAN_OF_STACKS else SlotState.UNKNOWN
            data = memory.read(span.allocation_bits_address, (span.slot_count + 7) // 8)
            bits = int.from_bytes(data, "little") & (1 << span.slot_count) - 1
            lag = span.sweep_generation - self.read_generation()
            # A sweep or an allocation changes several fields, and the thread can be paused between
            # them. So no sweep may be under way, and the fields must agree with each other, and
            # not change while the bits are read.
            if (
                lag in _SWEPT | _NOT_SWEPT
                and span.used_count == span.free_index + (bits >> span.free_index).bit_count()
                and span == _read_span(memory, program, span_address)
            ):
                return _Slots(span, bits, SlotState.NEW if lag in _SWEPT else SlotState.UNSWEPT)
        return SlotState.UNKNOWN


def _find_span(memory: ProcessMemory, program: GoProgram, arena_index: int, address: int) -> int:
    """Return the address of the mspan that last had this page, like runtime.spanOf; 0 if none."""
    if address >= _ARENA_BASE_OFFSET:
        return 0
    number = (address + _ARENA_BASE_OFFSET) // ARENA_BYTES
    arena = memory.read_word(arena_index + number * WORD_BYTES)
    page = address % ARENA_BYTES // PAGE_BYTES
    return arena and memory.read_word(arena + program.arena_spans + page * WORD_BYTES)


def _read_span(memory: ProcessMemory, program: GoProgram, address: int) -> _Span:
    return _Span._make(program.span.read(memory, address))


def _find_generation(memory: ProcessMemory, program: GoProgram, arenas_at: int) -> int:
    """Return the address of mheap.sweepgen, which is the field before the slice `allspans`."""
    for distance in range(3, _MAX_WORDS_BEFORE_INDEX):
        at = arenas_at - distance * WORD_BYTES
        array, length, capacity = memory.read_words(at, 3 * WORD_BYTES)
        if array and not array % _OS_PAGE_BYTES and 0 < length <= capacity < ARENA_BYTES:
            span = _read_span(memory, program, memory.read_word(array))
            if span.start and not span.start % PAGE_BYTES:
                return at - WORD_BYTES
    raise ProcessReadError("its heap does not have the usual layout")
