"""Finds words and texts in a Go process, and decides whether its program can still use them."""

import re
from bisect import bisect_left
from collections.abc import Collection, Iterator

from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.local.go.heap import Slot, SlotState
from lockdoctor.processes.local.go.process import GoProcess, Stack
from lockdoctor.processes.local.go.program import Call
from lockdoctor.processes.local.words import WORD_BYTES, WordFinder, find_all

SWAPPED = "a part of its memory is swapped out"

_TEXT = re.compile(rb"[ -~][ -~\0]*")
"""A short string of printable ASCII, in a word whose other bytes are still zero."""

_COMMON_START_BYTES = 8
"""One member's lease IDs share about this many digits, in hex and in decimal."""


class WordSearch:
    """
    One search for some words: first in all memory, and then in the frames of the goroutines.

    Unwinding every stack would take a minute in a large server. But the first part reads the stacks
    too, so a goroutine that had no match there, and has not run since, needs no second look.
    """

    def __init__(self, process: GoProcess, finder: WordFinder) -> None:
        self._process, self._finder = process, finder
        self._earlier = process.goroutines or process.list_goroutines()
        self._on_stacks: list[int] = []

    def find_in_memory(self) -> Iterator[tuple[int, int, Slot]]:
        """Yield the address, the value and the slot of each match in writable memory."""
        for address, chunk in _read_chunks(self._process):
            for offset, word in self._finder.find(chunk):
                slot = self._process.heap.read_slot(address + offset)
                if not slot.is_in_use:
                    self._on_stacks.append(address + offset)
                yield address + offset, word, slot

    def list_stacks(self, *, only_matches: bool = False) -> Iterator[Stack]:
        """
        Yield each stack that has a match, even in a dead slot. Call `find_in_memory` first.

        Args:
            only_matches: Skip the goroutines that have run since, which takes a new list of all.
        """
        process, matches = self._process, sorted(self._on_stacks)
        goroutines = self._earlier if only_matches else process.list_goroutines()
        changed = () if only_matches else set(goroutines).difference(self._earlier)
        for goroutine in goroutines if matches or not only_matches else ():
            first = bisect_left(matches, goroutine.saved_sp)
            has_match = first < len(matches) and matches[first] < goroutine.stack_end
            is_clear = goroutine.is_blocked and not (
                has_match or (changed and goroutine in changed)
            )
            if not is_clear and (stack := process.read_stack(goroutine, self._finder)):
                yield stack

    def find_in_frames(self) -> Iterator[tuple[int, bool]]:
        """Yield each match that a function may still use, and False if it is the library's."""
        for stack in self.list_stacks():
            for offset, word in self._finder.find(stack.data):
                if stack.frames is None:
                    yield word, True
                for call in _list_calls_at(stack, stack.start + offset):
                    # A preempted goroutine has its registers in that function's frame.
                    is_own = call.is_application or call.function == "runtime.asyncPreempt"
                    if is_own or not call.is_plumbing:
                        yield word, is_own


def _list_calls_at(stack: Stack, address: int) -> Iterator[Call]:
    """Yield the functions that have a word as a variable or an argument. Go tracks no integers."""
    for call, _, sp in stack.frames or ():
        if 0 <= address - sp < call.frame_bytes + WORD_BYTES + call.argument_bytes:
            yield call


def _read_chunks(process: GoProcess) -> Iterator[tuple[int, bytes]]:
    # A global variable with an initial value is in a mapping of the executable.
    for address, chunk in process.memory.chunks(process.memory.list_regions(with_files=True)):
        process.check_time()
        process.heap.refresh()  # a slot's state must be no older than its content
        yield address, chunk


def find_texts(process: GoProcess, texts: Collection[bytes]) -> Iterator[tuple[int, bytes, Slot]]:
    """Yield the address and the slot of each copy of some texts, which begin with lease IDs."""
    starts, lengths = {text[:_COMMON_START_BYTES] for text in texts}, set(map(len, texts))
    for address, chunk in _read_chunks(process) if texts else ():
        # A text can straddle two chunks.
        data = chunk + process.memory.read(address + len(chunk), max(lengths))
        for offset in (at for start in starts for at in find_all(data, start) if at < len(chunk)):
            for text in (data[offset : offset + length] for length in lengths):
                if text in texts:
                    yield address + offset, text, process.heap.read_slot(address + offset)


def require_all_searched(process: GoProcess) -> None:
    """Raise a ProcessReadError if a search has skipped memory, so that a miss proves nothing."""
    if process.memory.skipped:
        raise ProcessReadError(SWAPPED)


def may_be_in_use(process: GoProcess, address: int, slot: Slot) -> bool:
    """Return whether a word is in a global variable, or in an object that was not freed."""
    # Every keepalive passes the ID through the CPU's registers. So it lingers where those are
    # saved: on the stacks of threads, and since Go 1.26 in the scheduler's processors.
    if slot.state is SlotState.OUTSIDE:
        return any(address in section for section in process.globals)
    if slot.is_in_use:
        return not process.is_processor(slot)
    return slot.state is SlotState.UNKNOWN


def is_pointer(process: GoProcess, address: int, slot: Slot) -> bool:
    """Return whether a word outside the stacks may be a pointer that the program can use."""
    if not (slot.has_pointers and may_be_in_use(process, address, slot)):
        return False
    # A tiny block's first word is most often a string, which ends before an ID in the second.
    pointer, length = process.memory.read_words(address, 2 * WORD_BYTES)
    is_short = 0 < length <= WORD_BYTES
    return not (is_short and _TEXT.fullmatch(process.memory.read(pointer, WORD_BYTES)))
