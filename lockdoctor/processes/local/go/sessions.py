"""
Asks a running Go process whether it can still use the concurrency.Session of each lease.

NewSession starts a goroutine that drains the lease's keepalive replies. Neither that goroutine nor
the client points to the Session. So if the program loses its last pointer without calling Close,
the Session is collected while the lease stays alive. But a standby needs only the lease's ID. So a
session is dropped if:

1. NewSession's goroutine runs for the lease. It starts after the Session is made.
2. After that, all writable memory has no Session with the lease's ID, except in freed slots.
3. Nor is the ID in a global variable, in an object that survived the last collection, or in one of
   the program's frames.
4. Nor does the program point to Session.Done, Session.Ctx or its channel, as a watchdog does.
5. Nor is the ID in a frame of the standard library, in a new object that has pointers, or as text
   in a survivor.
6. After that, NewSession's goroutine still runs. It would have ended with Close or Orphan.

Garbage often has the ID in the ways of step 5. They forbid ending the lease, but do not hide that
its lock has leaked, so `collected` leaves out steps 4 and 5. Each keepalive's messages have the ID
too: see `_is_message`, `_is_leftover` and `_needs_pointer`.

Only lease IDs and their states leave this module.
"""

import re
import struct
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

from lockdoctor.core.evidence.process_data import SessionState
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.local.go.heap import ARENA_BYTES, Slot, SlotState
from lockdoctor.processes.local.go.keepalives import MapEntry, count_readers
from lockdoctor.processes.local.go.process import GoProcess, Goroutine
from lockdoctor.processes.local.go.search import (
    WordSearch,
    find_texts,
    is_pointer,
    may_be_in_use,
    require_all_searched,
)
from lockdoctor.processes.local.words import WORD_BYTES, WordFinder

_SESSION_GOROUTINE = "/concurrency.NewSession.func1"

_ID_OFFSET = 16
"""The offset of Session.id. The word before it points to the session's options."""

_OPTIONS = struct.Struct("<qq")

_TINY_BLOCK_BYTES = 16
"""Go packs small objects without pointers into a block, which survives if any of them does."""

_MAX_REQUEST_BYTES = 11
"""The size of a keepalive on the wire, which protobuf remembers in the request."""

_MAX_PADDING_BYTES, _MAX_SMALL_SLOT_BYTES = 24, 128
"""A slot of up to 512 bytes has this much padding. In a small one, that may well be a job's ID."""

_BINARY = re.compile(rb"[\0-\x08\x0e-\x1f]")
"""A byte that no text has."""

_MAX_WATCHERS = 1000
"""The most goroutines to list in a channel's queue, which can change while it is read."""

_SEARCH_COUNT = 2
"""
How many searches must miss a Session and its ID. A value can move, with a stack or a slice, from
memory that the search has yet to read to memory that it has passed.
"""


class _Context(NamedTuple):
    """The *cancelCtx of Session.Ctx."""

    type_word: int
    """What precedes each pointer to it that is a context.Context."""
    address: int
    channel: int
    client_objects: tuple[int, ...]
    """The objects through which the client itself has that Context, or the channel."""


class SessionReader:
    """Finds the goroutines, the structs and the lease IDs of sessions in one process."""

    def __init__(self, process: GoProcess, entries: Mapping[LeaseId, Collection[MapEntry]]) -> None:
        """Read the sessions of the leases that `find_kept_alive` found in this process."""
        self.process, self._memory, self._heap = process, process.memory, process.heap
        self._entries = entries
        self._keep_alives = {lease: self._find_keep_alive(lease) for lease in entries}
        self.goroutines = {
            lease: goroutine
            for lease, keep_alive in self._keep_alives.items()
            if (goroutine := self._find_goroutine(keep_alive))
        }
        """NewSession's goroutine for each lease that has one."""
        self.states: dict[LeaseId, SessionState] = {}
        """What is known so far. It stays true if a search fails."""
        self.collected: set[LeaseId] = set()
        """The leases whose Session and ID are gone, so that no code can unlock or close."""
        self.watched: set[LeaseId] = set()
        """The leases whose Session.Done or Session.Ctx the program has."""
        self._missing: set[LeaseId] = set()
        """The leases that may yet turn out to be `collected`."""
        self._first_search: WordSearch | None = None
        self._blocks: dict[LeaseId, set[int]] = defaultdict(set)
        """Where a pointer would lead to a copy of each ID in a tiny block or a new object."""
        self._in_tiny_survivor: set[LeaseId] = set()

    def find_kept(self) -> None:
        """
        Find the Sessions that are still in memory, in one pass that unwinds no stack.

        Raises:
            ProcessReadError: The search did not finish. The message says why.
            OSError: The process has exited.
        """
        self._memory.skipped.clear()  # only what the searches from now on skip matters
        # Before the first collection every Session is new, but none is about to be examined.
        if self._heap.read_generation():
            self._missing = set(self.goroutines)
            # A goroutine that is taking a reply is not found, but its Session must be.
            if self.process.program.session_done is not None:
                self._first_search = self._search_memory(self._entries)

    def find_dropped(self) -> None:
        """Judge the sessions that `find_kept` has not found. It raises the same errors."""
        if not self._missing:
            return
        if self._first_search is None:
            raise ProcessReadError("its etcd client is not a known one")
        self._search_frames(self._first_search)
        for _ in range(_SEARCH_COUNT - 1):
            if self._missing:
                self._search_frames(self._search_memory(self._missing))
        self._search_pointers()
        self._search_texts(self._missing - self.states.keys())
        if self._missing:
            require_all_searched(self.process)
        self._heap.refresh()
        for lease in self._missing:
            goroutine = self._find_goroutine(self._find_keep_alive(lease))
            if goroutine and goroutine.id == self.goroutines[lease].id:
                self.collected.add(lease)
                self.states.setdefault(lease, SessionState.DROPPED)

    def _note(self, lease: int, state: SessionState) -> None:
        """Record a copy of a Session, or of its ID, with which the program can still unlock."""
        lease = LeaseId(lease)
        self._missing.discard(lease)
        self.states[lease] = SessionState.combine([state, self.states.get(lease, state)])

    def _spare(self, lease: int) -> None:
        """Record a reason not to end a lease, although its locks may be dropped."""
        self.states.setdefault(LeaseId(lease), SessionState.ID_KEPT)

    def _search_memory(self, leases: Collection[LeaseId]) -> WordSearch:
        """Record each Session, and each ID that counts and is not on a stack."""
        process, search = self.process, WordSearch(self.process, WordFinder(leases))
        map_keys = {entry.key_address for lease in leases for entry in self._entries[lease]}
        for at, word, slot in search.find_in_memory():
            if at in map_keys or _is_message(process, at, slot):
                continue
            lease, is_new = LeaseId(word), slot.state is SlotState.NEW
            if state := self._judge_session(at - _ID_OFFSET, lease):
                self._note(lease, state)
            if lease not in self._missing:
                continue
            if _needs_pointer(slot):
                self._blocks[lease].update((slot.start, at))
                if not is_new:
                    self._in_tiny_survivor.add(lease)
            elif is_new:
                if not _is_leftover(process, at, slot):
                    self._spare(lease)
            elif may_be_in_use(process, at, slot):
                self._note(lease, SessionState.ID_KEPT)
        return search

    def _search_frames(self, search: WordSearch) -> None:
        for lease, is_own in search.find_in_frames():
            if lease in self._missing and is_own:
                self._note(lease, SessionState.ID_KEPT)
            elif lease in self._missing:
                self._spare(lease)

    def _search_texts(self, leases: Collection[LeaseId]) -> None:
        """Spare the leases whose ID a survivor has in hex or decimal, as a registry would."""
        texts = {form % lease: lease for lease in leases for form in (b"%x", b"%d")}
        for at, text, slot in find_texts(self.process, texts):
            # gRPC's buffers keep the keys of old requests indefinitely, and no code reads those.
            is_key = self._memory.read(at - 1, 1) == b"/"
            if is_key and _BINARY.search(self._memory.read(slot.start, 2 * WORD_BYTES)):
                continue
            if slot.state is not SlotState.NEW and may_be_in_use(self.process, at, slot):
                self._spare(texts[text])

    def _search_pointers(self) -> None:
        """Record the pointers to the channels, the context and the ID's blocks of each lease."""
        blocks: dict[int, list[LeaseId]] = defaultdict(list)
        channels: dict[int, LeaseId] = {}
        contexts: dict[int, _Context] = {}
        for lease in list(self._missing):
            done, context = self._find_done(lease), self._find_context(lease)
            if not done or (self.process.program.has_session_context and not context):
                self._missing.remove(lease)
                continue
            channels[done] = lease
            if context:
                contexts[context.address] = contexts[context.channel] = context
                channels[context.address] = channels[context.channel] = lease
            for address in self._blocks[lease] if lease in self._in_tiny_survivor else ():
                blocks[address].append(lease)
        finder = WordFinder([*blocks, *channels], are_pointers=True)
        for _ in range(_SEARCH_COUNT if channels else 0):
            generation = self._heap.read_generation()
            for pointer in self._find_pointers(WordSearch(self.process, finder), contexts):
                for lease in blocks.get(pointer, ()):
                    self._note(lease, SessionState.ID_KEPT)
                if pointer in channels:
                    self.watched.add(channels[pointer])
                    self._spare(channels[pointer])
            # A pointer that moves in the heap leaves its old copy until a collection.
            if generation == self._heap.read_generation():
                break

    def _find_pointers(self, search: WordSearch, contexts: Mapping[int, _Context]) -> Iterator[int]:
        """Yield each pointer, except the client's own to these contexts."""
        for at, pointer, slot in search.find_in_memory():
            if context := contexts.get(pointer):
                if slot.start in context.client_objects:
                    continue
                # Its cancel function and its parent point to it too, but not as a Context.
                is_context = self._memory.read_word(at - WORD_BYTES) == context.type_word
                if pointer == context.address and not is_context:
                    continue
            if is_pointer(self.process, at, slot):
                yield pointer
        yield from (pointer for pointer, _ in search.find_in_frames())

    def _find_context(self, lease: LeaseId) -> _Context | None:
        """Return a lease's Session.Ctx; None if it has none, or not as the client leaves it."""
        read_word, keep_alive = self._memory.read_word, self._keep_alives[lease]
        if not (keep_alive and self.process.program.has_session_context):
            return None
        # KeepAlive wraps it in a valueCtx, which starts with its parent, and which is ctxs[0].
        wrapper = read_word(read_word(keep_alive + 3 * WORD_BYTES) + WORD_BYTES)
        type_word, address = self._memory.read_words(wrapper, 2 * WORD_BYTES)
        channel = read_word(address + 4 * WORD_BYTES)  # cancelCtx.done, an atomic.Value
        # One of the channel's waiters is keepAliveCtxCloser, so any second one is the program's.
        waiter = read_word(channel + self.process.program.channel_receivers)
        if not (waiter and self._is_done_channel(channel)):
            return None
        return _Context(type_word, address, channel, (wrapper, address, waiter))

    def _find_done(self, lease: LeaseId) -> int | None:
        """Return the channel of a lease's Session.Done; None if its goroutine is not at rest."""
        stack = self.process.read_stack(self.goroutines[lease])
        if not (stack and stack.frames):
            return None
        # NewSession's goroutine has the channel in a deferred call, to close it. Only its pointer
        # map counts, because unused slots have the channels of the stack's previous owner.
        _, return_address, sp = stack.frames[-1]
        slots, objects, *_ = self.process.program.find_pointers(return_address)
        offsets = (*slots, *(offset for part in objects for offset in part[::WORD_BYTES]))
        words = (self._memory.read_word(sp + offset) for offset in offsets)
        return next(filter(self._is_done_channel, words), None)

    def list_watchers(self, lease: LeaseId) -> set[int]:
        """Return the addresses of the goroutines that wait for a lease's Session.Done."""
        done, watchers = self._find_done(lease), set[int]()
        waiter = done and self._memory.read_word(done + self.process.program.channel_receivers)
        for _ in range(_MAX_WATCHERS):
            if not waiter:
                break
            goroutine, waiter = self._memory.read_words(waiter, 2 * WORD_BYTES)  # sudog.g and next
            watchers.add(goroutine)
        return watchers

    def _find_keep_alive(self, lease: LeaseId) -> int | None:
        """Return the address of a lease's clientv3.keepAlive, if it has one, with one reader."""
        read_word = self._memory.read_word
        self.process.check_time()
        # An entry on a stack, or one that a growing map left behind, may point to memory that now
        # has another lease's keepAlive. Two current entries mean that two clients renew the lease.
        keep_alives = {
            entry.keep_alive
            for entry in self._entries[lease]
            if self._heap.read_slot(entry.key_address).is_in_use
            and read_word(entry.key_address) == lease % (1 << 64)
            and read_word(entry.value_address) == entry.keep_alive
        }
        is_alone = len(keep_alives) == 1 and count_readers(self._memory, *keep_alives) == 1
        return keep_alives.pop() if is_alone else None

    def _find_goroutine(self, keep_alive: int | None) -> Goroutine | None:
        """Return NewSession's goroutine, if it reads the replies of a clientv3.keepAlive."""
        process, read_word = self.process, self._memory.read_word
        if not keep_alive:
            return None
        channel = read_word(read_word(keep_alive))  # keepAlive.chs[0]
        waiter = read_word(channel + process.program.channel_receivers)  # recvq.first
        goroutine = process.read_goroutine(read_word(waiter))
        # A program's own goroutine can drain a plain KeepAlive, which has no Session to find.
        start = process.describe_function(goroutine.start_pc)
        return goroutine if start and start.function.endswith(_SESSION_GOROUTINE) else None

    def _judge_session(self, address: int, lease: int) -> SessionState | None:
        """Return the state of one copy of a Session; None if it is none, or is garbage."""
        done_offset = self.process.program.session_done or 0
        _, options, *_, done = self._memory.read_words(address, done_offset + WORD_BYTES)
        if not (self._is_done_channel(done) and are_options(self.process, options, lease)):
            return None
        # Freed memory keeps its content until it is reused.
        slot = self._heap.read_slot(address)
        if not slot.has_pointers:  # the bytes of an earlier object, which Go need not clear here
            return None
        if slot.is_in_use:
            return SessionState.KEPT if slot.state is SlotState.SURVIVOR else SessionState.TOO_NEW
        if slot.state is SlotState.FREE and _fits(slot, done_offset + WORD_BYTES):  # donec is last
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


def _fits(slot: Slot, size_bytes: int) -> bool:
    """Return whether Go would put a small struct of this size into such a slot."""
    step = WORD_BYTES if size_bytes <= 4 * WORD_BYTES else 2 * WORD_BYTES
    return slot.size_bytes == size_bytes + -size_bytes % step


def _is_message(process: GoProcess, address: int, slot: Slot) -> bool:
    """
    Return whether an ID is in a keepalive's request or reply that is newer than any collection.

    gRPC allocates a reply before it waits for one, so the next reply after each collection lands in
    a survivor. Its header is new, unlike that of a grant which the program has kept.
    """
    offset, memory, program = address - slot.start, process.memory, process.program

    def find_sizes(layouts: Iterable[tuple[int, int]]) -> list[int]:
        return [size for at, size in layouts if at == offset and _fits(slot, size)]

    replies = find_sizes(program.keepalive_replies)
    requests = find_sizes(program.keepalive_requests) if slot.state is SlotState.NEW else []
    if not (slot.has_pointers and (replies or requests)):
        return False
    # The rest of the slot is padding, which Go does not clear since 1.24.
    words, index = memory.read_words(slot.start, max(replies + requests)), offset // WORD_BYTES
    before, after = words[:index], words[index + 1 :]
    # Since client 3.7, a request starts with a pointer of protobuf's, and ends with its size.
    if requests and not any(after[:-1]) and bool(before) <= after[-1] <= _MAX_REQUEST_BYTES:
        return True
    if not (replies and after[0]) or any(after[1:]):  # only the TTL follows
        return False
    # The cluster and member IDs are hashes, so they are larger than any pointer.
    is_header = sum(word >= 1 << 48 for word in memory.read_words(before[-1], 3 * WORD_BYTES)) > 1
    return is_header and process.heap.read_slot(before[-1]).state is SlotState.NEW


def _is_leftover(process: GoProcess, address: int, slot: Slot) -> bool:
    """Return whether an ID in a new object is in etcd's reply to a waiter, or may be padding."""
    # Padding often has an old keepalive's reply.
    is_padding = slot.start + slot.size_bytes - address <= _MAX_PADDING_BYTES
    # In the KeyValue of a mutex, two equal revisions, version 1 and no value precede the lease.
    created, modified, *rest = process.memory.read_words(address - 6 * WORD_BYTES, 6 * WORD_BYTES)
    is_key_value = created == modified > 0 and rest == [1, 0, 0, 0]
    return is_key_value or (is_padding and slot.size_bytes > _MAX_SMALL_SLOT_BYTES)


def _needs_pointer(slot: Slot) -> bool:
    """
    Return whether a copy of an ID in this slot counts only if something points to it.

    Each keepalive puts the ID into a tiny block, where a lasting neighbor keeps it forever. A
    standby's small struct or slice is in one too, and may since have moved to a new object.
    """
    is_tiny_or_new = slot.size_bytes == _TINY_BLOCK_BYTES or slot.state is SlotState.NEW
    return is_tiny_or_new and slot.is_in_use and not slot.has_pointers
