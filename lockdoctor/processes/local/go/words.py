"""Finds words in a Go process, and decides whether its program can still use them."""

import re
from collections.abc import Iterator

from lockdoctor.processes.local.go.heap import Slot, SlotState
from lockdoctor.processes.local.go.process import GoProcess, Stack
from lockdoctor.processes.local.words import WORD_BYTES, WordFinder

_TEXT = re.compile(rb"[ -~][ -~\0]*")
"""A short string of printable ASCII, in a word whose other bytes are still zero."""

_REPLY_BYTES = 64
"""The slot of a LeaseKeepAliveResponse: its header, ID and TTL, and protobuf's unused fields."""


def search_memory(process: GoProcess, finder: WordFinder) -> Iterator[tuple[int, int]]:
    """Yield the address and value of each match in writable memory."""
    # A global variable with an initial value is in a mapping of the executable.
    for address, chunk in process.memory.chunks(process.memory.list_regions(with_files=True)):
        process.check_time()
        process.heap.refresh()  # a slot's state must be no older than its content
        for offset, word in finder.find(chunk):
            yield address + offset, word


def search_stacks(process: GoProcess, finder: WordFinder) -> Iterator[int]:
    """Yield each match in the program's frames."""
    for goroutine in process.list_goroutines():
        if stack := process.read_stack(goroutine):
            for offset, word in finder.find(stack.data):
                if _is_in_own_frame(stack, stack.start + offset):
                    yield word


def _is_in_own_frame(stack: Stack, address: int) -> bool:
    """Return whether the program may still use a word of a stack. Go does not track integers."""
    return stack.frames is None or any(
        # A preempted goroutine has its registers in that function's frame.
        (not call.is_plumbing or call.function == "runtime.asyncPreempt")
        and 0 <= address - sp < call.frame_bytes + WORD_BYTES + call.argument_bytes
        for call, _, sp in stack.frames
    )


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


def is_new_reply(process: GoProcess, address: int, slot: Slot) -> bool:
    """
    Return whether an ID is in a keepalive's reply that etcd sent after the last collection.

    gRPC allocates a reply before it waits for one, so the next reply after each collection lands in
    a survivor. Its header is new, unlike that of a grant which the program has kept.
    """
    # Since client 3.7, a message starts with a pointer of protobuf's.
    index = (address - slot.start) // WORD_BYTES
    if slot.size_bytes != _REPLY_BYTES or index not in (1, 2):
        return False
    header, _, ttl, *unused = process.memory.read_words(slot.start, _REPLY_BYTES)[index - 1 :]
    if not ttl or any(unused) or process.heap.read_slot(header).state is not SlotState.NEW:
        return False
    # The cluster and member IDs are hashes, so they are larger than any pointer.
    ids = process.memory.read_words(header + (index - 1) * WORD_BYTES, 2 * WORD_BYTES)
    return min(ids) >= 1 << 48
