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
4. Nor does the program point to Session.Done, Session.Ctx or its channel, as a watchdog does.
5. After that, NewSession's goroutine still runs. It would have ended with Close or Orphan.

Two kinds of survivors often have the ID only as garbage: see `is_new_reply` and `_needs_pointer`.

Only lease IDs and their states leave this module.
"""

import struct
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from itertools import chain
from typing import NamedTuple

from lockdoctor.core.evidence.process_data import SessionState
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.local.go.heap import ARENA_BYTES, Slot, SlotState
from lockdoctor.processes.local.go.keepalives import MapEntry, count_readers
from lockdoctor.processes.local.go.process import GoProcess, Goroutine
from lockdoctor.processes.local.go.words import (
    is_new_reply,
    is_pointer,
    may_be_in_use,
    search_memory,
    search_stacks,
)
from lockdoctor.processes.local.words import WORD_BYTES, WordFinder

SWAPPED = "a part of its memory is swapped out"

_SESSION_GOROUTINE = "/concurrency.NewSession.func1"

_ID_OFFSET = 16
"""The offset of Session.id. The word before it points to the session's options."""

_OPTIONS = struct.Struct("<qq")

_TINY_BLOCK_BYTES = 16
"""Go packs small objects without pointers into a block, which survives if any of them does."""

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
            ids = search_stacks(self._process, finder)
            on_stacks = ((LeaseId(id_), SessionState.ID_KEPT) for id_ in ids)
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
        """Return the leases to whose channels, context and ID's blocks nothing points."""
        owners: dict[int, list[LeaseId]] = defaultdict(list)
        contexts: dict[int, _Context] = {}
        for lease in leases:
            if not (done := self._find_done(lease)):
                continue
            targets = [done, *(self._blocks[lease] if lease in self._in_tiny_survivor else ())]
            if self._process.program.has_session_context:
                if not (context := self._find_context(lease)):
                    continue
                contexts[context.address] = contexts[context.channel] = context
                targets += (context.address, context.channel)
            for address in targets:
                owners[address].append(lease)
        unreferenced = {*own for own in owners.values()}
        finder = WordFinder(owners, are_pointers=True)
        for _ in range(_SEARCH_COUNT if owners else 0):
            generation = self._heap.read_generation()
            in_memory = self._find_pointers(finder, contexts)
            for pointer in chain(in_memory, search_stacks(self._process, finder)):
                unreferenced.difference_update(owners[pointer])
                self.states.update(dict.fromkeys(owners[pointer], SessionState.ID_KEPT))
            if unreferenced and self._memory.skipped:
                raise ProcessReadError(SWAPPED)
            # A pointer that moves in the heap leaves its old copy until a collection.
            if generation == self._heap.read_generation():
                break
        return unreferenced

    def _find_pointers(self, finder: WordFinder, contexts: Mapping[int, _Context]) -> Iterator[int]:
        """Yield each pointer outside the stacks, except the client's own to these contexts."""
        for at, pointer in search_memory(self._process, finder):
            slot = self._heap.read_slot(at)
            if context := contexts.get(pointer):
                if slot.start in context.client_objects:
                    continue
                # Its cancel function and its parent point to it too, but not as a Context.
                is_context = self._memory.read_word(at - WORD_BYTES) == context.type_word
                if pointer == context.address and not is_context:
                    continue
            if is_pointer(self._process, at, slot):
                yield pointer

    def _find_context(self, lease: LeaseId) -> _Context | None:
        """Return a lease's Session.Ctx; None if it is not as the client leaves it."""
        read_word = self._memory.read_word
        if not (keep_alive := self._find_keep_alive(lease)):
            return None
        # KeepAlive wraps it in a valueCtx, which starts with its parent, and which is ctxs[0].
        wrapper = read_word(read_word(keep_alive + 3 * WORD_BYTES) + WORD_BYTES)
        type_word, address = self._memory.read_words(wrapper, 2 * WORD_BYTES)
        channel = read_word(address + 4 * WORD_BYTES)  # cancelCtx.done, an atomic.Value
        # One of the channel's waiters is keepAliveCtxCloser, so any second one is the program's.
        waiter = read_word(channel + self._process.program.channel_receivers)
        if not (waiter and self._is_done_channel(channel)):
            return None
        return _Context(type_word, address, channel, (wrapper, address, waiter))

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

    def _find_keep_alive(self, lease: LeaseId) -> int | None:
        """Return the address of a lease's clientv3.keepAlive, if it has one, with one reader."""
        read_word = self._memory.read_word
        self._process.check_time()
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

    def _find_goroutine(self, lease: LeaseId) -> Goroutine | None:
        """Return NewSession's goroutine, if it alone reads the lease's replies."""
        process, read_word = self._process, self._memory.read_word
        if not (keep_alive := self._find_keep_alive(lease)):
            return None
        channel = read_word(read_word(keep_alive))  # keepAlive.chs[0]
        waiter = read_word(channel + process.program.channel_receivers)  # recvq.first
        goroutine = process.read_goroutine(read_word(waiter))
        # A program's own goroutine can drain a plain KeepAlive, which has no Session to find.
        start = process.describe_start(goroutine)
        return goroutine if start and start.function.endswith(_SESSION_GOROUTINE) else None

    def _search_memory(self, finder: WordFinder) -> Iterator[tuple[LeaseId, SessionState]]:
        """Yield a state for each Session, and for each ID that counts and is not on a stack."""
        process = self._process
        map_keys = {entry.key_address for entries in self._entries.values() for entry in entries}
        for at, word in search_memory(process, finder):
            if at in map_keys:
                continue
            slot = self._heap.read_slot(at)
            lease, is_new = LeaseId(word), slot.state is SlotState.NEW
            if state := self._judge_session(at - _ID_OFFSET, lease):
                yield lease, state
            if _needs_pointer(slot):
                self._blocks[lease].update((slot.start, at))
                if not is_new:
                    self._in_tiny_survivor.add(lease)
            elif (
                not is_new
                and may_be_in_use(process, at, slot)
                and not is_new_reply(process, at, slot)
            ):
                yield lease, SessionState.ID_KEPT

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


def _needs_pointer(slot: Slot) -> bool:
    """
    Return whether a copy of an ID in this slot counts only if something points to it.

    Each keepalive puts the ID into a tiny block, where a lasting neighbor keeps it forever. A
    standby's small struct or slice is in one too, and may since have moved to a new object.
    """
    is_tiny_or_new = slot.size_bytes == _TINY_BLOCK_BYTES or slot.state is SlotState.NEW
    return is_tiny_or_new and slot.is_in_use and not slot.has_pointers
