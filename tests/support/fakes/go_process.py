"""A synthetic Go process on amd64: its heap, and the objects of an etcd client in it."""

import struct
import time
from collections import defaultdict

from lockdoctor.processes.local.go_heap import ARENA_BYTES, PAGE_BYTES, SlotState
from lockdoctor.processes.local.go_layouts import RUNTIME_LAYOUTS
from lockdoctor.processes.local.memory import ProcessMemory

HEAP = 0xC0_0000_0000
GLOBALS = 0x100_0000
"""A mapping of the executable."""

_RUNTIME = 0x7F00_0000_0000
_ARENA_INDEX, _ARENAS, _SPANS = _RUNTIME, _RUNTIME + (1 << 30), _RUNTIME + (1 << 31)
_OS_PAGE = 4096

SPAN_FIELDS_1_21 = {
    "startAddr": (24, 8),
    "npages": (32, 8),
    "freeindex": (48, 8),
    "nelems": (56, 8),
    "allocBits": (72, 8),
    "sweepgen": (96, 4),
    "allocCount": (104, 2),
    "spanclass": (106, 1),
    "state": (107, 1),
    "elemsize": (112, 8),
}
SPAN_FIELDS_1_22 = {
    "startAddr": (24, 8),
    "npages": (32, 8),
    "freeindex": (48, 2),
    "nelems": (50, 2),
    "allocBits": (64, 8),
    "sweepgen": (88, 4),
    "allocCount": (96, 2),
    "spanclass": (98, 1),
    "state": (99, 1),
    "elemsize": (104, 8),
}
"""The offset and size of the fields of an mspan, from the debug information of real programs."""


class FakeGoMemory(ProcessMemory):
    """Sparse memory with Go's index from an address to its span."""

    def __init__(self, minor_version=27):
        self.layout = RUNTIME_LAYOUTS[minor_version]
        self.skipped = []
        self._fields = SPAN_FIELDS_1_21 if minor_version == 21 else SPAN_FIELDS_1_22
        self._pages = defaultdict(lambda: bytearray(_OS_PAGE))
        self._next_page = HEAP
        self._spans = {}

    def write(self, address, data):
        while data:
            offset = address % _OS_PAGE
            part, data = data[: _OS_PAGE - offset], data[_OS_PAGE - offset :]
            self._pages[address - offset][offset : offset + len(part)] = part
            address += len(part)

    def put(self, address, *words):
        self.write(address, struct.pack(f"<{len(words)}Q", *words))

    def read(self, address, size):
        offset = address % _OS_PAGE
        starts = range(address - offset, address + size, _OS_PAGE)
        data = b"".join(self._pages.get(start, bytes(_OS_PAGE)) for start in starts)
        return data[offset : offset + size]

    def list_regions(self, *, with_files=False):
        starts = (GLOBALS, HEAP, _RUNTIME) if with_files else (HEAP, _RUNTIME)
        return [range(start, start + (1 << 32)) for start in starts]

    def chunks(self, regions=None):
        for region in self.list_regions() if regions is None else regions:
            for address in sorted(self._pages):
                if address in region:
                    yield address, bytes(self._pages[address])

    def add_span(self, slot_bytes, survivors=(), free_index=0, *, arena=0, **fields):
        """Add a span, and return its first address. `fields` overrides those of its mspan."""
        page_count = -(-slot_bytes // PAGE_BYTES)
        start = self._next_page + arena * ARENA_BYTES
        self._next_page += page_count * PAGE_BYTES
        span = self._spans[start] = _SPANS + 512 * len(self._spans)
        arena_address = _ARENAS + (arena << 21)
        self.put(_ARENA_INDEX + 8 * ((start + (1 << 47)) // ARENA_BYTES), arena_address)
        first_page = start % ARENA_BYTES // PAGE_BYTES
        self.put(arena_address + self.layout.arena_spans + 8 * first_page, *[span] * page_count)
        self.write(span + 256, sum(1 << index for index in survivors).to_bytes(128, "little"))
        usual = {
            "startAddr": start,
            "npages": page_count,
            "state": 1,
            "allocBits": span + 256,
            "elemsize": slot_bytes,
            "nelems": page_count * PAGE_BYTES // slot_bytes,
            "freeindex": free_index,
            "allocCount": len({*survivors, *range(free_index)}),
        }
        self.change_span(start, **usual | fields)
        return start

    def change_span(self, start, **fields):
        for name, value in fields.items():
            offset, size = self._fields[name]
            self.write(self._spans[start] + offset, value.to_bytes(size, "little"))

    def allocate(self, slot_bytes, state=SlotState.SURVIVOR, **fields):
        """Return the address of a slot in its own span. An UNKNOWN one is on a stack."""
        if state is SlotState.UNKNOWN:
            fields["state"] = 2  # mSpanManual
        survivors = [0] if state is SlotState.SURVIVOR else []
        return self.add_span(slot_bytes, survivors, int(state is SlotState.NEW), **fields)


class FakeKeepAlive:
    """A lease's entry in the client's map, and the goroutine that waits for its replies."""

    GOEXIT = 0x48_0000

    def __init__(self, memory, lease, code_distance, entry_state=SlotState.SURVIVOR):
        """Build one whose goroutine started `code_distance` bytes after runtime.goexit."""
        self.entry = memory.allocate(144, entry_state)
        self.address, channels, self.channel, waiter, self.goroutine = (
            memory.allocate(size) for size in (112, 8, 112, 112, 480)
        )
        stack = memory.allocate(2048, SlotState.UNKNOWN)
        deadline = 1 << 63 | int(time.time() + 3600 + 2_682_288_000) << 30
        memory.put(self.entry, lease % (1 << 64), self.address)
        memory.put(self.address, channels, 1, 1, 1, 1, 1, deadline, 5, 9, deadline, 5, 9)
        memory.put(channels, self.channel)
        memory.put(self.channel + 24, 8)
        memory.put(self.channel + memory.layout.channel_receivers, waiter)
        memory.put(waiter, self.goroutine)
        memory.put(self.goroutine, stack, stack + 2048)
        memory.put(self.goroutine + memory.layout.goroutine_start, self.GOEXIT + code_distance)
        memory.put(stack + 2048 - 40, self.GOEXIT + 1)
