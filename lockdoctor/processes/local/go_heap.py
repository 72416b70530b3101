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

from enum import Enum, auto
from typing import NamedTuple, Self

from lockdoctor.processes.local.go_layouts import RuntimeLayout
from lockdoctor.processes.local.memory import ProcessMemory
from lockdoctor.processes.local.words import WORD_BYTES

PAGE_BYTES = 1 << 13
ARENA_BYTES = 1 << 26

_ARENA_BASE_OFFSET = 1 << 47
"""Added to an address to get its arena's number, since amd64 also has negative addresses."""

_OS_PAGE_BYTES = 1 << 12
_SPAN_DEAD, _SPAN_IN_USE = 0, 1
"""Values of mSpanState. The third is for goroutine stacks."""

_MAX_SLOTS = PAGE_BYTES // WORD_BYTES
_MAX_READS = 5
"""How often to read a span that the process keeps changing."""


class SlotState(Enum):
    """What the allocator knows about the slot that contains an address."""

    SURVIVOR = auto()
    """Its object survived the last collection that swept the span."""
    NEW = auto()
    """Its object was allocated since then."""
    FREE = auto()
    UNKNOWN = auto()
    """The address is on a stack or outside the heap, or its span kept changing."""


class Slot(NamedTuple):
    """The place of one object in the heap."""

    state: SlotState
    size_bytes: int = 0
    """0 unless the slot is in a span."""
    has_pointers: bool = True
    """False in a span for objects without pointers, such as strings."""

    @property
    def is_in_use(self) -> bool:
        """Whether the slot is known to have an object."""
        return self.state in (SlotState.SURVIVOR, SlotState.NEW)


class _Span(NamedTuple):
    """The fields of a runtime.mspan that RuntimeLayout.span selects."""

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

    def has_slot_at(self, address: int) -> bool:
        used_bytes = self.slot_count * self.slot_bytes
        return (
            self.state == _SPAN_IN_USE
            and self.free_index <= self.slot_count <= _MAX_SLOTS
            and 0 <= address - self.start < used_bytes <= self.page_count * PAGE_BYTES
        )


class GoHeap:
    """The heap of a Go process on amd64. It goes on allocating and collecting while it is read."""

    def __init__(self, memory: ProcessMemory, layout: RuntimeLayout, arena_index: int) -> None:
        """Use the array of arena pointers at the address `arena_index`, which `find` locates."""
        self._memory, self._layout, self._arena_index = memory, layout, arena_index

    @classmethod
    def find(cls, memory: ProcessMemory, layout: RuntimeLayout, known_object: int) -> Self | None:
        """
        Locate the heap without symbols, from the address of an object in it.

        The runtime maps its index of arenas (mheap.arenas) and each heapArena on their own, outside
        the heap, so both start at a page. That leaves one word in each page that can be the index's
        entry for the known object. The right one leads to a span that contains the object.

        Returns:
            None if no word does, as with a wrong layout.
        """
        entry_offset = _get_arena_number(known_object) * WORD_BYTES
        regions = [region for region in memory.list_regions() if known_object not in region]
        for address, chunk in memory.chunks(regions):
            for offset in range(entry_offset % _OS_PAGE_BYTES, len(chunk), _OS_PAGE_BYTES):
                arena = int.from_bytes(chunk[offset : offset + WORD_BYTES], "little")
                if arena and not arena % _OS_PAGE_BYTES:
                    heap = cls(memory, layout, address + offset - entry_offset)
                    if heap.read_slot(known_object).size_bytes:
                        return heap
        return None

    def read_slot(self, address: int) -> Slot:
        """Return the slot that contains an address, which may be any number."""
        span_address = self._find_span(address)
        for _ in range(_MAX_READS):
            span = self._read_span(span_address)
            if span.has_released(address):
                return Slot(SlotState.FREE)
            if not span.has_slot_at(address):
                break
            bits = self._read_allocation_bits(span)
            # A sweep or an allocation changes several fields, and the thread can be paused between
            # them. So the fields must agree with each other, and not change while bits are read.
            used_count = span.free_index + (bits >> span.free_index).bit_count()
            if used_count != span.used_count or span != self._read_span(span_address):
                continue
            index = (address - span.start) // span.slot_bytes
            if bits >> index & 1:
                state = SlotState.SURVIVOR
            else:
                state = SlotState.NEW if index < span.free_index else SlotState.FREE
            return Slot(state, span.slot_bytes, has_pointers=not span.span_class & 1)
        return Slot(SlotState.UNKNOWN)

    def _find_span(self, address: int) -> int:
        """Return the address of the mspan that last had this page, like runtime.spanOf."""
        arena = self._memory.read_word(self._arena_index + _get_arena_number(address) * WORD_BYTES)
        page = address % ARENA_BYTES // PAGE_BYTES
        return self._memory.read_word(arena + self._layout.arena_spans + page * WORD_BYTES)

    def _read_span(self, address: int) -> _Span:
        fields = self._layout.span
        return _Span._make(fields.unpack(self._memory.read(address, fields.size)))

    def _read_allocation_bits(self, span: _Span) -> int:
        data = self._memory.read(span.allocation_bits_address, (span.slot_count + 7) // 8)
        return int.from_bytes(data, "little") & (1 << span.slot_count) - 1


def _get_arena_number(address: int) -> int:
    return (address + _ARENA_BASE_OFFSET) // ARENA_BYTES
