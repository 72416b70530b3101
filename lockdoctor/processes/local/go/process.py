"""
Lists and unwinds the goroutines of a running Go process, without stopping it.

A goroutine that is not running has saved its program counter and stack pointer. The function table
gives the size of each frame, and the next return address follows that frame. The goroutine may wake
up at any time, so a stack counts only if nothing changed while it was read.
"""

import re
import time
from collections.abc import Iterator
from enum import IntEnum
from functools import cache
from itertools import groupby
from typing import NamedTuple

from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.local.go.heap import ARENA_BYTES, PAGE_BYTES, GoHeap, Slot
from lockdoctor.processes.local.go.program import Call, GoProgram
from lockdoctor.processes.local.memory import ProcessMemory
from lockdoctor.processes.local.words import WORD_BYTES, WordFinder
from lockdoctor.processes.pprof.goroutines import CLIENT_PACKAGE

OUT_OF_TIME = "reading it took too long"

_BACKGROUND_LOOP = re.compile(
    CLIENT_PACKAGE + r"(?:\.\(\*(?:lessor|watch\w+)\)|/concurrency\.NewSession)\.|^runtime\.gc"
)
"""
The first functions of the collector's goroutines, and of the client's for each session and watch.

They run nothing of the program's, and a leak has thousands of them, so they are never unwound.
"""

_SIGNAL_HANDLERS = frozenset({"runtime.asyncPreempt", "runtime.sigpanic"})
"""These return to the instruction that was interrupted, and not to the one after a call."""

_SCAN_BIT = 0x1000
"""Set in a goroutine's status while the collector reads its stack."""

_MAX_STACK_BYTES = 1 << 20
"""A deeper stack is not unwound."""

_MAX_READS = 5
"""How often to try a goroutine, or the list of them, that the process keeps changing."""

_MAX_BYTES_OVER_GOEXIT = 64
"""The room that runtime.newproc1 leaves at the top of a new stack is less than this."""


class Status(IntEnum):
    """Values of g.atomicstatus. Source: runtime/runtime2.go."""

    IDLE = 0
    RUNNABLE = 1
    SYSCALL = 3
    WAITING = 4
    DEAD = 6
    LEAKED = 10
    """Waiting, and Go's goroutineleak profile has found that nothing can wake it."""
    DEAD_EXTRA = 11


_GONE = frozenset({Status.IDLE, Status.DEAD, Status.DEAD_EXTRA})
_BLOCKED = frozenset({Status.WAITING, Status.LEAKED})
_AT_REST = _BLOCKED | {Status.RUNNABLE, Status.SYSCALL}


class Goroutine(NamedTuple):
    """The fields of a runtime.g that GoProgram.goroutine selects, after its address."""

    address: int
    id: int
    parent_id: int
    raw_status: int
    start_pc: int
    run_count: int
    """g.trackingSeq, a byte that grows whenever it stops running, except for a system call."""
    waiting_since_ns: int
    """Set by the first collection that finds it waiting, and cleared when it runs."""
    deferred_call: int
    syscall_pc: int
    syscall_sp: int
    saved_pc: int
    saved_sp: int
    stack_start: int
    stack_end: int

    @property
    def status(self) -> int:
        return self.raw_status & ~_SCAN_BIT

    @property
    def is_blocked(self) -> bool:
        """Whether it waits for the runtime to wake it. A system call can return unnoticed."""
        return self.status in _BLOCKED

    @property
    def is_at_rest(self) -> bool:
        """Whether it has saved its position, unlike one that is on the CPU."""
        return self.status in _AT_REST

    @property
    def pc(self) -> int:
        return self.syscall_pc if self.status == Status.SYSCALL else self.saved_pc

    @property
    def sp(self) -> int:
        return self.syscall_sp if self.status == Status.SYSCALL else self.saved_sp

    @property
    def position(self) -> tuple[int, ...]:
        """What stays the same for as long as it neither runs nor moves its stack."""
        return self.id, self.status, self.run_count, self.pc, self.sp


class StackFrame(NamedTuple):
    """One function's part of a stack."""

    call: Call
    return_address: int
    """As the linker gave it."""
    sp: int


class Stack(NamedTuple):
    """A copy of a goroutine's stack. It has the program's data, so it stays in this package."""

    goroutine: Goroutine
    start: int
    data: bytes
    frames: tuple[StackFrame, ...] | None
    """Innermost first. If it could not be unwound, this is None, and `data` is the whole stack."""


class GoProcess:
    """A running process of a Go program."""

    def __init__(self, memory: ProcessMemory, program: GoProgram, until: float) -> None:
        """
        Locate the goroutines and the heap.

        Args:
            until: The deadline for all reads, as a time.monotonic() value.

        Raises:
            ProcessReadError: They were not found, or time ran out. Every method can raise this.
            OSError: The process has exited. Likewise.
        """
        self.memory, self.program, self._until = memory, program, until
        self._relocation = program.find_relocation(memory)
        shift = self._relocation
        self.globals = [range(part.start + shift, part.stop + shift) for part in program.globals]
        self._lists_at, main = self._find_goroutine_lists()
        self.heap = GoHeap.find(memory, program, self._read_variables(), main)
        self.goroutines: list[Goroutine] = []
        """The last result of `list_goroutines`."""
        self._pages: dict[tuple[int, ...], list[Goroutine]] = {}

    def check_time(self) -> None:
        """Raise a ProcessReadError if the deadline has passed."""
        if time.monotonic() > self._until:
            raise ProcessReadError(OUT_OF_TIME)

    def _read_variables(self) -> Iterator[tuple[int, bytes]]:
        for piece in self.memory.chunks(self.globals):
            self.check_time()
            yield piece

    def _find_goroutine_lists(self) -> tuple[list[int], int]:
        """Return where the slice runtime.allgs may be, and the address of main, its first item."""
        read_word, own = self.memory.read_word, self.program.goroutine_self
        found: dict[int, int] = {}
        for address, chunk in self._read_variables():
            # The slice may straddle two chunks.
            words = [
                *memoryview(chunk).cast("Q"),
                *self.memory.read_words(address + len(chunk), 16),
            ]
            for index, (array, length, capacity) in enumerate(
                zip(words, words[1:], words[2:], strict=False)
            ):
                if not 1 < length <= capacity < ARENA_BYTES < array:
                    continue
                main, last = read_word(array), read_word(array + (length - 1) * WORD_BYTES)
                if last and read_word(main + own) == main and self.read_goroutine(main).id == 1:
                    found[address + index * WORD_BYTES] = main
        if not found:
            raise ProcessReadError("its goroutines were not found")
        return list(found), next(iter(found.values()))

    def read_goroutine(self, address: int) -> Goroutine:
        return Goroutine(address, *self.program.goroutine.read(self.memory, address))

    def is_processor(self, slot: Slot) -> bool:
        """Return whether an object is a runtime.p. Since Go 1.22, it starts with its type."""
        return self.program.is_processor_type(self.memory.read_word(slot.start) - self._relocation)

    def describe_function(self, address: int) -> Call | None:
        """Return the function that starts at an address, if there is one."""
        return self.program.describe_call(address + 1 - self._relocation)

    def list_goroutines(self) -> list[Goroutine]:
        """Return the live goroutines, without the client's and the collector's own."""
        record, earlier, self._pages = self.program.goroutine, self._pages, {}
        is_loop = cache(self._is_background_loop)
        # In a large server, most pages of goroutines stay the same from one search to the next.
        # Decoding only the others halves the time of `python -m tests.benchmarks.go_heap`.
        for page, addresses in groupby(sorted(self._list_addresses()), (-PAGE_BYTES).__and__):
            self.check_time()
            data = self.memory.read(page, PAGE_BYTES + record.layout.size)
            key = hash(data), *addresses
            if key not in earlier:
                own = (Goroutine(at, *record.unpack(data, at - page)) for at in key[1:])
                earlier[key] = [g for g in own if not (g.status in _GONE or is_loop(g.start_pc))]
            self._pages[key] = earlier[key]
        self.goroutines = [*own for own in self._pages.values()]
        return self.goroutines

    def _is_background_loop(self, start_pc: int) -> bool:
        call = self.describe_function(start_pc)
        return bool(call and _BACKGROUND_LOOP.search(call.function))

    def _list_addresses(self) -> list[int]:
        for _ in range(_MAX_READS):
            # runtime.allgptr has the same array, and any two numbers may follow it. The collector
            # has a copy of the slice too, but it does not grow, and is cleared after each cycle.
            at = max(self._lists_at, key=lambda at: self.memory.read_word(at + WORD_BYTES))
            array, length = self.memory.read_words(at, 2 * WORD_BYTES)
            addresses = list(self.memory.read_words(array, min(length, ARENA_BYTES) * WORD_BYTES))
            # An array that the slice has outgrown may be reused at once.
            if addresses and all(addresses) and self.memory.read_word(at) == array:
                return addresses
        raise ProcessReadError("its goroutines changed too fast")

    def read_stack(self, goroutine: Goroutine, wanted: WordFinder | None = None) -> Stack | None:
        """
        Copy a goroutine's stack, and unwind it if it holds still.

        Args:
            wanted: If the stack holds still and has none of these words, the result is None.

        Returns:
            None if it has exited, or the stack of a newer goroutine that has its g by now.
        """
        self.check_time()
        for _ in range(_MAX_READS):
            goroutine = self.read_goroutine(goroutine.address)
            if goroutine.status in _GONE:
                return None
            sp, end = goroutine.sp, goroutine.stack_end
            is_in_stack = max(goroutine.stack_start, end - _MAX_STACK_BYTES) <= sp < end
            if goroutine.is_at_rest and is_in_stack:
                data = self.memory.read(sp, end - sp)
                is_still = self.read_goroutine(goroutine.address).position == goroutine.position
                # A loop of system calls can be in the same position again.
                is_still = is_still and self.memory.read(sp, end - sp) == data
                if is_still and wanted and not any(wanted.find(data)):
                    return None
                if is_still and (frames := self._unwind(goroutine, data)):
                    return Stack(goroutine, sp, data, frames)
        return self._read_whole_stack(goroutine)

    def _read_whole_stack(self, goroutine: Goroutine) -> Stack:
        for _ in range(_MAX_READS):
            bounds = start, end = goroutine.stack_start, goroutine.stack_end
            if not 0 <= end - start <= ARENA_BYTES:
                break
            data = self.memory.read(start, end - start)
            goroutine = self.read_goroutine(goroutine.address)
            if (goroutine.stack_start, goroutine.stack_end) == bounds:
                return Stack(goroutine, start, data, None)
        raise ProcessReadError("one of its stacks is huge, or kept moving")

    def _unwind(self, goroutine: Goroutine, data: bytes) -> tuple[StackFrame, ...] | None:
        """Return the frames, unless they do not end in runtime.goexit, as every stack does."""
        # A goroutine that has yet to start is at its first instruction, not after a call.
        pc, offset = goroutine.pc + (goroutine.pc == goroutine.start_pc), 0
        frames: list[StackFrame] = []
        while call := self.program.describe_call(pc - self._relocation):
            if call.function == "runtime.goexit":
                return tuple(frames) if len(data) - offset < _MAX_BYTES_OVER_GOEXIT else None
            frames.append(StackFrame(call, pc - self._relocation, goroutine.sp + offset))
            offset += call.frame_bytes + WORD_BYTES
            if call.frame_bytes < 0 or offset > len(data):
                break
            pc = int.from_bytes(data[offset - WORD_BYTES : offset], "little")
            pc += call.function in _SIGNAL_HANDLERS
        return None
