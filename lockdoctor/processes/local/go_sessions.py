"""
Asks a running Go process whether it can still use the concurrency.Session of each lease.

NewSession starts a goroutine that drains the lease's keepalive replies. Neither that goroutine nor
the client points to the Session. So if the program loses its last pointer without calling Close,
the Session is collected while the lease stays alive. But a standby needs only the lease's ID. So a
session is dropped if:

1. NewSession's goroutine runs for the lease. It starts after the Session is made.
2. After that, all writable memory has no Session with the lease's ID, except in freed slots.
3. Nor is the ID in a global variable, in an object that survived the last collection, or in one of
   the program's frames. Newer objects do not count, since every keepalive's reply has the ID.
4. Nor does the program point to the channel of Session.Done, as a watchdog does.
5. After that, NewSession's goroutine still runs. It would have ended with Close or Orphan.

Two kinds of survivors often have the ID only as garbage: see `_is_new_reply` and `_note_block`.

Only lease IDs and their states leave this module.
"""

import re
import struct
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from itertools import chain

from lockdoctor.core.evidence.process_data import SessionState
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.local.go_heap import ARENA_BYTES, Slot, SlotState
from lockdoctor.processes.local.go_memory import MapEntry, count_readers
from lockdoctor.processes.local.go_process import GoProcess, Goroutine, Stack
from lockdoctor.processes.local.words import WORD_BYTES, WordFinder

SWAPPED = "a part of its memory is swapped out"

_SESSION_GOROUTINE = "/concurrency.NewSession.func1"

_ID_OFFSET = 16
"""The offset of Session.id. The word before it points to the session's options."""

_OPTIONS = struct.Struct("<qq")

_TINY_BLOCK_BYTES = 16
"""Go packs small objects without pointers into a block, which survives if any of them does."""

_TEXT = re.compile(rb"[ -~][ -~\0]*")

_REPLY_BYTES = 64
"""The slot of a LeaseKeepAliveResponse: its header, ID and TTL, and protobuf's unused fields."""

_MAX_WATCHERS = 1000
"""The most goroutines to list in a channel's queue, which can change while it is read."""

_SEARCH_COUNT = 2
"""
How many searches must miss a Session and its ID. A value can move, with a stack or a slice, from
memory that the search has yet to read to memory that it has passed.
"""


class SessionReader:
    """Finds the goroutines, the structs and the lease IDs of sessions in one process."""

    def __init__(self, process: GoProcess, entries: Mapping[LeaseId, Collection[MapEntry]]) -> None:
        """Read the sessions of the leases that `find_kept_alive` found in this process."""
        self._process, self._memory, self._heap = process, process.memory, process.heap
        self._entries = entries
        self.goroutines = {
            lease: goroutine for lease in entries if (goroutine := self._find_goroutine(lease))
        }
        """NewSession's goroutine for each lease that has one."""
        self.states: dict[LeaseId, SessionState] = {}
        """What is known so far. It stays true if `read_states` fails."""
        self._blocks: dict[LeaseId, set[int]] = defaultdict(set)
        """Where a pointer would lead to a copy of each ID in a tiny block or a new object."""
        self._in_tiny_survivor: set[LeaseId] = set()

    def read_states(self) -> None:
        """
        Fill `states`.

        Raises:
            ProcessReadError: No session can be called dropped. The message says why.
            OSError: The process has exited.
        """
        # Before the first collection every Session is new, but none is about to be examined.
        missing = set(self.goroutines if self._heap.read_generation() else ())
        if missing and self._process.program.session_done is None:
            raise ProcessReadError("its etcd client is not a known one")
        self._memory.skipped.clear()  # only what the searches below skip matters
        for _ in range(_SEARCH_COUNT):
            if not missing:
                return
            finder = WordFinder(missing)
            on_stacks = (
                (LeaseId(id_), SessionState.ID_KEPT) for id_ in self._search_stacks(finder)
            )
            for lease, state in chain(self._search_memory(finder), on_stacks):
                missing.discard(lease)
                self.states[lease] = SessionState.combine([state, self.states.get(lease, state)])
            if missing and self._memory.skipped:
                raise ProcessReadError(SWAPPED)
        unreferenced = self._rule_out_pointers(missing)
        self._heap.refresh()
        for lease in unreferenced:
            goroutine = self._find_goroutine(lease)
            if goroutine and goroutine.id == self.goroutines[lease].id:
                self.states[lease] = SessionState.DROPPED

    def _rule_out_pointers(self, leases: Collection[LeaseId]) -> set[LeaseId]:
        """Return the leases to whose Done channel, and to whose ID's blocks, nothing points."""
        owners: dict[int, list[LeaseId]] = defaultdict(list)
        for lease in leases:
            if done := self._find_done(lease):
                blocks = self._blocks[lease] if lease in self._in_tiny_survivor else ()
                for address in (done, *blocks):
                    owners[address].append(lease)
        unreferenced = {*own for own in owners.values()}
        finder = WordFinder(owners, are_pointers=True)
        for _ in range(_SEARCH_COUNT if owners else 0):
            generation = self._heap.read_generation()
            in_memory = (word for at, word in self._find_words(finder) if self._is_pointer(at))
            for pointer in chain(in_memory, self._search_stacks(finder)):
                unreferenced.difference_update(owners[pointer])
                self.states.update(dict.fromkeys(owners[pointer], SessionState.ID_KEPT))
            if unreferenced and self._memory.skipped:
                raise ProcessReadError(SWAPPED)
            # A pointer that moves in the heap leaves its old copy until a collection.
            if generation == self._heap.read_generation():
                break
        return unreferenced

    def _find_done(self, lease: LeaseId) -> int | None:
        """Return the channel of a lease's Session.Done; None if its goroutine is not at rest."""
        stack = self._process.read_stack(self.goroutines[lease])
        if not (stack and stack.frames):
            return None
        # NewSession's goroutine has the channel in a deferred call, to close it. Only its pointer
        # map counts, because unused slots have the channels of the stack's previous owner.
        _, return_address, sp = stack.frames[-1]
        slots, objects = self._process.program.find_pointers(return_address)
        offsets = (*slots, *(offset for part in objects for offset in part[::WORD_BYTES]))
        words = (self._memory.read_word(sp + offset) for offset in offsets)
        return next(filter(self._is_done_channel, words), None)

    def list_watchers(self, lease: LeaseId) -> set[int]:
        """Return the addresses of the goroutines that wait for a lease's Session.Done."""
        done, watchers = self._find_done(lease), set[int]()
        waiter = done and self._memory.read_word(done + self._process.program.channel_receivers)
        for _ in range(_MAX_WATCHERS):
            if not waiter:
                break
            goroutine, waiter = self._memory.read_words(waiter, 2 * WORD_BYTES)  # sudog.g and next
            watchers.add(goroutine)
        return watchers

    def _find_goroutine(self, lease: LeaseId) -> Goroutine | None:
        """Return NewSession's goroutine, if it alone reads the lease's replies."""
        process, read_word = self._process, self._memory.read_word
        process.check_time()
        # An entry on a stack, or one that a growing map left behind, may point to memory that now
        # has another lease's keepAlive. Two current entries mean that two clients renew the lease.
        keep_alives = {
            entry.keep_alive
            for entry in self._entries[lease]
            if self._heap.read_slot(entry.key_address).is_in_use
            and read_word(entry.key_address) == lease % (1 << 64)
            and read_word(entry.value_address) == entry.keep_alive
        }
        if len(keep_alives) != 1 or count_readers(self._memory, *keep_alives) != 1:
            return None
        channel = read_word(read_word(*keep_alives))  # keepAlive.chs[0]
        waiter = read_word(channel + process.program.channel_receivers)  # recvq.first
        goroutine = process.read_goroutine(read_word(waiter))
        # A program's own goroutine can drain a plain KeepAlive, which has no Session to find.
        start = process.describe_start(goroutine)
        return goroutine if start and start.function.endswith(_SESSION_GOROUTINE) else None

    def _find_words(self, finder: WordFinder) -> Iterator[tuple[int, int]]:
        """Yield the address and value of each match in writable memory."""
        # A global variable with an initial value is in a mapping of the executable.
        for address, chunk in self._memory.chunks(self._memory.list_regions(with_files=True)):
            self._process.check_time()
            self._heap.refresh()  # a slot's state must be no older than its content
            yield from ((address + offset, word) for offset, word in finder.find(chunk))

    def _search_memory(self, finder: WordFinder) -> Iterator[tuple[LeaseId, SessionState]]:
        """Yield a state for each Session, and for each ID that counts and is not on a stack."""
        map_keys = {entry.key_address for entries in self._entries.values() for entry in entries}
        for at, word in self._find_words(finder):
            if at in map_keys:
                continue
            lease, slot = LeaseId(word), self._heap.read_slot(at)
            if state := self._judge_session(at - _ID_OFFSET, lease):
                yield lease, state
            if self._note_block(lease, at, slot) or slot.state is SlotState.NEW:
                continue
            if self._may_be_in_use(at, slot) and not self._is_new_reply(at, slot):
                yield lease, SessionState.ID_KEPT

    def _note_block(self, lease: LeaseId, address: int, slot: Slot) -> bool:
        """
        Remember a copy of an ID that counts only if something points to it. Return if it is one.

        Each keepalive puts the ID into a tiny block, where a lasting neighbor keeps it forever. A
        standby's small struct or slice is in one too, and may since have moved to a new object.
        """
        is_new = slot.state is SlotState.NEW
        if slot.has_pointers or not slot.is_in_use:
            return False
        if not is_new and slot.size_bytes != _TINY_BLOCK_BYTES:
            return False
        self._blocks[lease].update((slot.start, address))
        if not is_new:
            self._in_tiny_survivor.add(lease)
        return True

    def _is_pointer(self, address: int) -> bool:
        """Return whether a word outside the stacks may be a pointer that the program can use."""
        slot = self._heap.read_slot(address)
        if not (slot.has_pointers and self._may_be_in_use(address, slot)):
            return False
        # A tiny block's first word is most often a string, which ends before an ID in the second.
        pointer, length = self._memory.read_words(address, 2 * WORD_BYTES)
        return not (
            0 < length <= WORD_BYTES and _TEXT.fullmatch(self._memory.read(pointer, WORD_BYTES))
        )

    def _may_be_in_use(self, address: int, slot: Slot) -> bool:
        """Return whether a word is in a global variable, or in an object that was not freed."""
        # Every keepalive passes the ID through the CPU's registers. So it lingers where those are
        # saved: on the stacks of threads, and since Go 1.26 in the scheduler's processors.
        if slot.state is SlotState.OUTSIDE:
            return any(address in section for section in self._process.globals)
        if slot.is_in_use:
            return not self._process.is_processor(slot)
        return slot.state is SlotState.UNKNOWN

    def _is_new_reply(self, address: int, slot: Slot) -> bool:
        """
        Return whether an ID is in a keepalive's reply that etcd sent after the last collection.

        gRPC allocates a reply before it waits for one, so the next reply after each collection
        lands in a survivor. Its header is new, unlike that of a grant which the program has kept.
        """
        # Since client 3.7, a message starts with a pointer of protobuf's.
        index = (address - slot.start) // WORD_BYTES
        if slot.size_bytes != _REPLY_BYTES or index not in (1, 2):
            return False
        header, _, ttl, *unused = self._memory.read_words(slot.start, _REPLY_BYTES)[index - 1 :]
        if not ttl or any(unused) or self._heap.read_slot(header).state is not SlotState.NEW:
            return False
        # The cluster and member IDs are hashes, so they are larger than any pointer.
        ids = self._memory.read_words(header + (index - 1) * WORD_BYTES, 2 * WORD_BYTES)
        return min(ids) >= 1 << 48

    def _search_stacks(self, finder: WordFinder) -> Iterator[int]:
        """Yield each match in the program's frames."""
        for goroutine in self._process.list_goroutines():
            if stack := self._process.read_stack(goroutine):
                for offset, word in finder.find(stack.data):
                    if _is_in_own_frame(stack, stack.start + offset):
                        yield word

    def _judge_session(self, address: int, lease: int) -> SessionState | None:
        """Return the state of one copy of a Session; None if it is none, or is garbage."""
        done_offset = self._process.program.session_done or 0
        _, options, *_, done = self._memory.read_words(address, done_offset + WORD_BYTES)
        if not (self._is_done_channel(done) and are_options(self._process, options, lease)):
            return None
        # Freed memory keeps its content until it is reused.
        slot = self._heap.read_slot(address)
        if not slot.has_pointers:  # the bytes of an earlier object, which Go need not clear here
            return None
        if slot.is_in_use:
            return SessionState.KEPT if slot.state is SlotState.SURVIVOR else SessionState.TOO_NEW
        # donec is a Session's last field, and the sizes of slots go in steps of 16.
        if slot.state is SlotState.FREE and 0 <= slot.size_bytes - done_offset - WORD_BYTES < 16:  # noqa: PLR2004
            return None
        # This is a copy on a stack, in a global variable, or in memory that it may just have left.
        # All copies share their options, so none is in use if those are free. If they are not, the
        # slot may have been reused, so the session need not be kept.
        is_free = self._heap.read_slot(options).state is SlotState.FREE
        return None if is_free else SessionState.NOT_KNOWN

    def _is_done_channel(self, address: int) -> bool:
        """Return whether this is a `chan struct{}`, whose `buf` points to itself (makechan)."""
        buffer_field = address + 2 * WORD_BYTES
        return address > ARENA_BYTES and self._memory.read_word(buffer_field) == buffer_field


def are_options(process: GoProcess, address: int, lease: int) -> bool:
    """Return whether these can be a session's options. Only WithLease sets their lease."""
    ttl, own_lease = _OPTIONS.unpack(process.memory.read(address, _OPTIONS.size))
    return bool(ttl and own_lease in (0, lease))


def _is_in_own_frame(stack: Stack, address: int) -> bool:
    """Return whether the program may still use a word of a stack. Go does not track integers."""
    return stack.frames is None or any(
        # A preempted goroutine has its registers in that function's frame.
        (not call.is_plumbing or call.function == "runtime.asyncPreempt")
        and 0 <= address - sp < call.frame_bytes + WORD_BYTES + call.argument_bytes
        for call, _, sp in stack.frames
    )
