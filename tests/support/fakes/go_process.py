"""A synthetic Go process on amd64: its heap, its goroutines, and an etcd client."""

import math
import struct
import time
from collections import defaultdict

from lockdoctor.core.evidence.process_data import Frame
from lockdoctor.processes.local.go.binary import Field
from lockdoctor.processes.local.go.functions import FramePointers
from lockdoctor.processes.local.go.heap import ARENA_BYTES, PAGE_BYTES, SlotState
from lockdoctor.processes.local.go.process import GoProcess, Status
from lockdoctor.processes.local.go.program import Call, Record
from lockdoctor.processes.local.memory import ProcessMemory

HEAP = 0xC0_0000_0000
GLOBALS = 0x100_0000
"""A mapping of the executable."""

_RUNTIME = 0x7F00_0000_0000
_ARENA_INDEX, _ARENAS, _SPANS = _RUNTIME, _RUNTIME + (1 << 30), _RUNTIME + (1 << 31)
_ALL_SPANS = _RUNTIME + (3 << 30)
_ALL_GOROUTINES, _GENERATION = GLOBALS + 0x1000, GLOBALS + 0x1100
_OS_PAGE = 4096

GENERATION = 10
"""The heap's sweepgen after five collections."""

CLIENT = "go.etcd.io/etcd/client/v3"
NEW_SESSION = f"{CLIENT}/concurrency.NewSession.func1"
CONTEXT_TYPE = 0x92_0000
PROCESSOR_TYPE = 0x90_0000
FRAME_BYTES = 64
"""The size of each function's frame. Its arguments take another 16 bytes."""
DEFERRED_SLOT, DEFERRED_BITS = 48, 56

GOROUTINE_FIELDS = (
    *("id", "parent_id", "status", "start_pc", "run_count", "waiting_since_ns", "deferred_call"),
    *("syscall_pc", "syscall_sp", "saved_pc", "saved_sp", "stack_start", "stack_end", "self"),
)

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


class FakeGoProgram:
    """What a GoProgram says of a binary whose functions are added as they are needed."""

    def __init__(self, minor_version):
        self.span_fields = SPAN_FIELDS_1_21 if minor_version == 21 else SPAN_FIELDS_1_22
        self.span = Record.of(*(Field(*field) for field in self.span_fields.values()))
        self.arena_spans = 0x104000 if minor_version == 21 else 0
        self.goroutine = Record.of(*(Field(8 * n, 8) for n in range(len(GOROUTINE_FIELDS) - 1)))
        self.goroutine_self = 8 * GOROUTINE_FIELDS.index("self")
        self.deferred_call = Record.of(Field(0, 8), Field(8, 8))
        self.channel_receivers, self.session_done = 64, 32 if minor_version == 21 else 48
        self.has_session_context = minor_version != 21
        self.channel_timer, self.timer_due = 32, 24
        self.goroutine_waits = Record.of(Field(128, 8), Field(136, 8))
        self.waited_channel = Record.of(Field(88, 8), Field(72, 8))
        self.keepalive_requests = [(0, 40)] if minor_version == 21 else [(8, 48)]
        self.keepalive_replies = [(8, 24), (8, 56) if minor_version == 21 else (16, 64)]
        self.globals = [range(GLOBALS, GLOBALS + 0x2000)]
        self._functions = []

    def add_function(self, name):
        """Return the address of a function, which has 256 bytes of code."""
        self._functions.append(name)
        return 0x40_0000 + 256 * (len(self._functions) - 1)

    def find_relocation(self, _memory):
        return 0

    def describe_call(self, return_address):
        index = (return_address - 1 - 0x40_0000) // 256
        if not 0 <= index < len(self._functions):
            return None
        name = self._functions[index]
        is_plumbing = name.startswith(("runtime.", CLIENT))
        frames = (Frame(name, "main.go:1"),)
        is_application = name.startswith(("main.", "example.com/"))
        return Call(name, FRAME_BYTES, 16, frames, is_plumbing, is_application)

    def is_processor_type(self, address):
        return address == PROCESSOR_TYPE

    def find_pointers(self, _return_address):
        """Each frame has a live pointer in its first word, and a slot for a deferred call."""
        return FramePointers((0, DEFERRED_SLOT), (), (DEFERRED_SLOT,), DEFERRED_BITS)

    def is_dependency(self, calls):
        own = [call.function for call in calls if call.is_application]
        return bool(own) and not any(name.startswith("main.") for name in own)

    def select_own_frames(self, calls):
        return tuple(frame for call in calls if call.is_application for frame in call.frames)


class FakeGoMemory(ProcessMemory):
    """Sparse memory with Go's index from an address to its span, and its list of goroutines."""

    def __init__(self, minor_version=27):
        self.program = FakeGoProgram(minor_version)
        self.skipped = []
        self.heap_bytes = 1 << 30
        self._pages = defaultdict(lambda: bytearray(_OS_PAGE))
        self._next_page = HEAP
        self._spans = {}
        self._goroutines = []
        self.goroutine_array = self.allocate(PAGE_BYTES)
        self.put(_ALL_SPANS, _SPANS)
        self.put(_GENERATION, GENERATION, _ALL_SPANS, 1, 8192, 0, 0, 0, 0, _ARENA_INDEX)
        self.main = self.add_goroutine("runtime.gopark", "main.main", "runtime.main")
        self.add_goroutine("runtime.gopark", "runtime.bgsweep")

    def open(self, until=math.inf):
        return GoProcess(self, self.program, until)

    def shares_clock(self):
        return True

    def measure_heap_bytes(self):
        return self.heap_bytes

    def set_generation(self, generation):
        self.put(_GENERATION, generation)
        for start in self._spans:
            self.change_span(start, sweepgen=generation)

    def add_goroutine(self, *functions, **fields):
        """Add a waiting goroutine that is in these functions, innermost first."""
        goroutine = FakeGoroutine(self, functions)
        self._goroutines.append(goroutine.address)
        goroutine.change(**{"id": len(self._goroutines), "status": Status.WAITING} | fields)
        self.put(self.goroutine_array, *self._goroutines)
        self.put(_ALL_GOROUTINES, self.goroutine_array, len(self._goroutines), PAGE_BYTES // 8)
        return goroutine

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
        self.put(arena_address + self.program.arena_spans + 8 * first_page, *[span] * page_count)
        self.write(span + 256, sum(1 << index for index in survivors).to_bytes(128, "little"))
        usual = {
            "startAddr": start,
            "npages": page_count,
            "state": 1,
            "sweepgen": GENERATION,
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
            offset, size = self.program.span_fields[name]
            self.write(self._spans[start] + offset, value.to_bytes(size, "little"))

    def allocate(self, slot_bytes, state=SlotState.SURVIVOR, **fields):
        """Return the address of a slot in its own span."""
        unusual = {
            SlotState.UNSWEPT: {"sweepgen": GENERATION - 2},
            SlotState.STACK: {"state": 2},  # mSpanManual
            SlotState.UNKNOWN: {"sweepgen": GENERATION - 1},  # in the middle of a sweep
        }
        survivors = [0] if state is SlotState.SURVIVOR else []
        free_index = int(state in (SlotState.NEW, SlotState.UNSWEPT))
        return self.add_span(slot_bytes, survivors, free_index, **unusual.get(state, {}) | fields)


class FakeGoroutine:
    """A runtime.g with a stack."""

    def __init__(self, memory, functions):
        self._memory = memory
        self.address = memory.allocate(480)
        self.stack_start = memory.allocate(PAGE_BYTES, SlotState.STACK)
        end = self.stack_start + PAGE_BYTES
        *starts, goexit = map(memory.program.add_function, (*functions, "runtime.goexit"))
        self.frames = [end - 32 - n * (FRAME_BYTES + 8) for n in range(len(functions), 0, -1)]
        """The address of each function's frame."""
        for frame, caller in zip(self.frames, (*starts[1:], goexit), strict=True):
            memory.put(frame + FRAME_BYTES, caller + 1)
        self.change(self=self.address, start_pc=starts[-1], stack_start=self.stack_start)
        self.change(stack_end=end, saved_pc=starts[0] + 1, saved_sp=self.frames[0])
        self.change(syscall_pc=starts[0] + 1, syscall_sp=self.frames[0])

    def change(self, /, **fields):
        for name, value in fields.items():
            self._memory.put(self.address + 8 * GOROUTINE_FIELDS.index(name), value)


class FakeKeepAlive:
    """A lease's entry in the client's map, and the goroutine that waits for its replies."""

    def __init__(self, memory, lease, function=NEW_SESSION, entry_state=SlotState.SURVIVOR):
        self.entry = memory.allocate(144, entry_state)
        self.address, channels, self.channel, waiter = map(memory.allocate, (112, 8, 112, 112))
        self.done = memory.allocate(112)
        """The channel of Session.Done, which the goroutine has in its frame."""
        self.goroutine = memory.add_goroutine("runtime.gopark", function)
        memory.allocate(8)  # or the end of that stack would be a pointer to the next object
        memory.put(self.done + 16, self.done + 16)
        memory.put(self.goroutine.frames[-1], self.done)
        deadline = 1 << 63 | int(time.time() + 3600 + 2_682_288_000) << 30
        memory.put(self.entry, lease % (1 << 64), self.address)
        contexts, times = self._add_context(memory), (deadline, 5, 9) * 2
        memory.put(self.address, channels, 1, 1, contexts, 1, 1, *times)
        memory.put(channels, self.channel)
        memory.put(self.channel + 24, 8)
        memory.put(self.channel + memory.program.channel_receivers, waiter)
        memory.put(waiter, self.goroutine.address)

    def _add_context(self, memory):
        """Add Session.Ctx with the client's own pointers to it, and return keepAlive.ctxs."""
        self.context, self.context_done = memory.allocate(80), memory.allocate(112)
        contexts, wrapper, cancel, closer = map(memory.allocate, (16, 48, 16, 112))
        memory.put(contexts + 8, wrapper)
        memory.put(wrapper, CONTEXT_TYPE, self.context)
        memory.put(cancel, 0x40_1000, self.context)
        memory.put(self.context + 32, self.context_done)
        memory.put(self.context_done + 16, self.context_done + 16)
        memory.put(self.context_done + memory.program.channel_receivers, closer)
        memory.put(closer + 88, self.context_done)
        return contexts
