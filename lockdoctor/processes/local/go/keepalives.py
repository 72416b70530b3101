"""
Finds the leases that a Go etcd client keeps alive, in the memory of a running process.

clientv3's lessor has `keepAlives map[LeaseID]*keepAlive`. The search looks for a lease ID whose
map value points to a live keepAlive. It needs no symbols and nothing of Go's heap layout. The
client walks the map twice a second, so it is always in RAM. Only lease IDs and addresses leave
this module.
"""

import struct
import time
from collections.abc import Collection, Iterator, Mapping
from functools import partial
from typing import NamedTuple

from lockdoctor.core.inference.lease_origin import MEMBER_BITS_MASK
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.processes.local.memory import ProcessMemory
from lockdoctor.processes.local.words import WORD_BYTES, WordFinder, find_all

_YEAR_1885 = -2_682_288_000
"""The epoch of the wall clock in a time.Time with a monotonic reading, in POSIX seconds."""

_KEEP_ALIVE = struct.Struct("<13Q")


class MapEntry(NamedTuple):
    """An entry of lessor.keepAlives, or a stale copy of one."""

    key_address: int
    value_address: int
    keep_alive: int
    """The value: the address of a keepAlive."""


class SearchResult(NamedTuple):
    """The leases found, and whether all of the heap was searched."""

    entries: Mapping[LeaseId, Collection[MapEntry]]
    is_complete: bool
    abandoned: frozenset[LeaseId] = frozenset()
    """Those of the leases that the client renews although it has closed all their channels."""

    @property
    def leases(self) -> frozenset[LeaseId]:
        """The leases that the client keeps alive."""
        return frozenset(self.entries)


def find_kept_alive(
    memory: ProcessMemory,
    leases: Collection[LeaseId],
    value_offset: int,
    until: float,
    members: Collection[int] = (),
) -> SearchResult:
    """
    Return which of the leases a Go client in this memory keeps alive.

    Freed map entries stay in memory, so a lease that the same process stopped keeping alive can be
    included until etcd expires it. Pass only leases that etcd still has.

    Args:
        value_offset: The distance from a map's key to its value in this program.
        until: The deadline, as a time.monotonic() value. At the deadline, the leases found so far
            are returned.
        members: Search instead for any lease whose ID begins like those of these members.

    Raises:
        OSError: The process has exited.
    """
    find = partial(_find_granted_by, members) if members else WordFinder(leases).find
    entries: dict[LeaseId, list[MapEntry]] = {}
    with_readers: set[LeaseId] = set()
    is_complete = True
    for address, chunk in memory.chunks():
        for offset, word in find(chunk):
            lease, key_address = LeaseId(word), address + offset
            value_address = key_address + value_offset
            entry = MapEntry(key_address, value_address, memory.read_word(value_address))
            if (readers := count_readers(memory, entry.keep_alive)) is not None:
                entries.setdefault(lease, []).append(entry)
                if readers:
                    with_readers.add(lease)
        if time.monotonic() > until:
            is_complete = False
            break
    return SearchResult(entries, is_complete, frozenset(entries.keys() - with_readers))


def _find_granted_by(members: Collection[int], chunk: bytes) -> Iterator[tuple[int, int]]:
    """Yield the offset and value of each aligned word whose top two bytes are a member's."""
    for bits in {member & MEMBER_BITS_MASK for member in members}:
        for at in find_all(chunk, bits.to_bytes(2, "little")):
            if (offset := at + 2 - WORD_BYTES) % WORD_BYTES == 0:
                yield offset, int.from_bytes(chunk[offset : at + 2], "little")


def count_readers(memory: ProcessMemory, address: int) -> int | None:
    """
    Count the channels of the clientv3.keepAlive at an address; None unless it is live.

    The struct is the same in clients 3.3 to 3.7 (client/v3/lease.go):

        chs []chan<- *LeaseKeepAliveResponse
        ctxs []context.Context
        deadline, nextKeepAlive time.Time
        donec chan struct{}
    """
    if not address or address % WORD_BYTES:
        return None
    words = _KEEP_ALIVE.unpack(memory.read(address, _KEEP_ALIVE.size))
    channels, length, capacity, _, contexts, _, deadline, _, zone, next_at, _, next_zone, done = (
        words
    )
    if not (
        length == contexts <= capacity
        and zone == next_zone
        and deadline >> 63 == next_at >> 63 == 1  # both have a monotonic reading
        # Only a keepalive response from etcd moves the deadline, so it proves a renewal.
        and (deadline >> 30 & (1 << 33) - 1) + _YEAR_1885 + 1 >= time.time()
    ):
        return None
    if length:
        is_live = _is_open_channel(memory, memory.read_word(channels), WORD_BYTES)
    else:
        # closeRequireLeader makes new, empty slices and leaves the entry in the map (etcd issue
        # 22094). A canceled context instead shortens them, which keeps their capacity.
        is_live = not capacity and bool(done) and _is_open_channel(memory, done, 0)
    return int(length) if is_live else None


def _is_open_channel(memory: ProcessMemory, address: int, element_bytes: int) -> bool:
    """Return whether the runtime.hchan at this address is open and has elements of this size."""
    size, closed = struct.unpack("<H2xI", memory.read(address + 3 * WORD_BYTES, WORD_BYTES))
    return bool(size == element_bytes and not closed)
