"""
Asks Go's collector whether a running process still has the concurrency.Session of each lease.

NewSession starts a goroutine that drains the lease's keepalive replies. Neither that goroutine nor
the client points to the Session. So if the program loses its last pointer without calling Close,
the Session is collected while the lease stays alive. A session is dropped if:

1. NewSession's goroutine runs for the lease. It starts after the Session is made.
2. After that, all writable memory has no Session with the lease's ID, except in freed slots.
3. After that, the same goroutine still runs. It would have ended with Close or Orphan.

Only lease IDs and their states leave this module.
"""

import struct
import time
from collections.abc import Collection, Iterator, Mapping
from typing import BinaryIO, NamedTuple

from lockdoctor.core.evidence.process_data import SessionState
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.processes.local import go_binary
from lockdoctor.processes.local.go_heap import GoHeap, SlotState
from lockdoctor.processes.local.go_layouts import RuntimeLayout, find_runtime_layout
from lockdoctor.processes.local.go_memory import MapEntry, count_readers
from lockdoctor.processes.local.memory import ProcessMemory
from lockdoctor.processes.local.words import WORD_BYTES, WordFinder

_SESSION_GOROUTINE = b"/concurrency.NewSession.func1\0"
_GOROUTINE_EXIT = b"\0runtime.goexit\0"

_SESSION_START = frozendict(client=0, opts=8, id=16)
"""The first fields of a Session in clients 3.3 to 3.7, with their offsets."""

_MAX_SESSION_FIELDS = 6

_OPTIONS_START = frozendict(ttl=0, leaseID=8)
"""The first fields of the sessionOptions that `opts` points to."""

_OPTIONS = struct.Struct("<qq")

_SEARCH_COUNT = 2
"""
How many searches must miss a Session. One that the program copied by value can move, with a stack
or a slice, from memory that the search has yet to read to memory that it has passed.
"""

_RETURN_ADDRESS_DEPTH = 40
"""From the top of a goroutine's stack to its first return address. Source: runtime.newproc1."""


class SessionLayout(NamedTuple):
    """What a program's binary says about its sessions."""

    runtime: RuntimeLayout
    done_offset: int
    """The offset of Session.donec."""
    goroutine_distance: int
    """The address of the code of NewSession's goroutine, minus that of runtime.goexit."""

    @property
    def slot_bytes(self) -> int:
        """The size of a Session's slot. donec is its last field, and sizes go in steps of 16."""
        return (self.done_offset + WORD_BYTES + 15) // 16 * 16


def find_session_layout(file: BinaryIO) -> SessionLayout | None:
    """Return None unless a 64-bit Go binary has a tested runtime and exactly one known Session."""
    if (runtime := find_runtime_layout(file)) is None:
        return None
    # A Session of another shape would never be found, and so would always look dropped.
    done_offsets = {
        fields["donec"]
        for fields in go_binary.list_struct_fields(file, "client", _MAX_SESSION_FIELDS)
        if _SESSION_START.items() <= fields.items() and "donec" in fields
    }
    has_options = _OPTIONS_START in go_binary.list_struct_fields(file, "ttl", len(_OPTIONS_START))
    starts = go_binary.find_function_offsets(file, _SESSION_GOROUTINE)
    exits = go_binary.find_function_offsets(file, _GOROUTINE_EXIT)
    if not (has_options and len(done_offsets) == len(starts) == len(exits) == 1):
        return None
    return SessionLayout(runtime, done_offsets.pop(), starts[0] - exits[0])


def read_session_states(
    memory: ProcessMemory,
    layout: SessionLayout,
    entries: Mapping[LeaseId, Collection[MapEntry]],
    until: float,
) -> dict[LeaseId, SessionState]:
    """
    Return the leases whose session is kept or dropped. The state of the others is not known.

    Args:
        entries: What `find_kept_alive` found in this process.
        until: The deadline, as a time.monotonic() value. After it, no session is called dropped.

    Raises:
        OSError: The process has exited.
    """
    known_object = next((entry.keep_alive for group in entries.values() for entry in group), 0)
    if (heap := GoHeap.find(memory, layout.runtime, known_object)) is None:
        return {}
    reader = _SessionReader(memory, heap, layout)
    goroutines = {lease: reader.find_goroutine(lease, group) for lease, group in entries.items()}
    missing = {lease for lease, goroutine in goroutines.items() if goroutine}
    states: dict[LeaseId, SessionState] = {}
    memory.skipped.clear()  # only what the searches below skip matters
    for _ in range(_SEARCH_COUNT):
        if not missing:
            break
        for lease, state in reader.find_sessions(missing, until):
            missing.discard(lease)
            if state is SessionState.KEPT:
                states[lease] = state
        if memory.skipped or time.monotonic() > until:
            return states
    for lease in missing:
        if reader.find_goroutine(lease, entries[lease]) == goroutines[lease]:
            states[lease] = SessionState.DROPPED
    return states


class _SessionReader:
    """Finds the goroutines and the structs of sessions in one process."""

    def __init__(self, memory: ProcessMemory, heap: GoHeap, layout: SessionLayout) -> None:
        self._memory, self._heap, self._layout = memory, heap, layout

    def find_goroutine(self, lease: LeaseId, entries: Collection[MapEntry]) -> int | None:
        """Return the address of NewSession's goroutine, if it alone reads the lease's replies."""
        read_word, runtime = self._memory.read_word, self._layout.runtime
        # An entry on a stack, or one that a growing map left behind, may point to memory that now
        # has another lease's keepAlive. Two current entries mean that two clients renew the lease.
        keep_alives = {
            entry.keep_alive
            for entry in entries
            if self._heap.read_slot(entry.key_address).is_in_use
            and read_word(entry.key_address) == lease % (1 << 64)
            and read_word(entry.value_address) == entry.keep_alive
        }
        if len(keep_alives) != 1 or count_readers(self._memory, *keep_alives) != 1:
            return None
        channel = read_word(read_word(*keep_alives))  # keepAlive.chs[0]
        goroutine = read_word(read_word(channel + runtime.channel_receivers))  # recvq.first.g
        # Every goroutine returns to goexit + 1, which shows where the code was loaded.
        stack_top = read_word(goroutine + WORD_BYTES)  # g.stack.hi
        goexit = read_word(stack_top - _RETURN_ADDRESS_DEPTH) - 1
        # A program's own goroutine can drain a plain KeepAlive, which has no Session to find.
        start = read_word(goroutine + runtime.goroutine_start)
        return goroutine if start == goexit + self._layout.goroutine_distance else None

    def find_sessions(
        self, leases: Collection[LeaseId], until: float
    ) -> Iterator[tuple[LeaseId, SessionState]]:
        """Yield the lease and state of each Session in memory that may still be in use."""
        finder = WordFinder(leases)
        fields = struct.Struct(f"<8xQ{self._layout.done_offset - 16}xQ")  # opts and donec
        # A global variable with an initial value is in a mapping of the executable.
        for address, chunk in self._memory.chunks(self._memory.list_regions(with_files=True)):
            for offset, lease in finder.find(chunk):
                start = offset - _SESSION_START["id"]
                if 0 <= start <= len(chunk) - fields.size:
                    options, done = fields.unpack_from(chunk, start)
                else:
                    options, done = fields.unpack(self._memory.read(address + start, fields.size))
                if self._is_done_channel(done) and self._are_options(options, lease):
                    state = self._judge_session(address + start, options)
                    if state is not SessionState.DROPPED:
                        yield LeaseId(lease), state
            if time.monotonic() > until:
                return

    def _is_done_channel(self, address: int) -> bool:
        """Return whether this is a `chan struct{}`, whose `buf` points to itself (makechan)."""
        buffer_field = address + 2 * WORD_BYTES
        return bool(address) and self._memory.read_word(buffer_field) == buffer_field

    def _are_options(self, address: int, lease: int) -> bool:
        """Return whether these can be a session's options. Only WithLease sets their lease."""
        ttl, own_lease = _OPTIONS.unpack(self._memory.read(address, _OPTIONS.size))
        return bool(ttl and own_lease in (0, lease))

    def _judge_session(self, address: int, options: int) -> SessionState:
        """Return the state of one copy of a Session. Freed memory keeps its content until reuse."""
        slot = self._heap.read_slot(address)
        if not slot.has_pointers:  # the bytes of an earlier object, which Go need not clear here
            return SessionState.DROPPED
        if slot.is_in_use:
            return SessionState.KEPT if slot.state is SlotState.SURVIVOR else SessionState.NOT_KNOWN
        if slot.state is SlotState.FREE and slot.size_bytes == self._layout.slot_bytes:
            return SessionState.DROPPED
        # This is a copy on a stack, in a global variable, or in memory that it may just have left.
        # All copies share their options, so none is in use if those are free. If they are not, the
        # slot may have been reused, so the session need not be kept.
        is_free = self._heap.read_slot(options).state is SlotState.FREE
        return SessionState.DROPPED if is_free else SessionState.NOT_KNOWN
