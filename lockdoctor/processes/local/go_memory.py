"""
Finds the leases that a Go etcd client keeps alive, in the memory of a running process.

clientv3's lessor has `keepAlives map[LeaseID]*keepAlive`. The search looks for a lease ID whose
map value points to a live keepAlive. It needs no symbols and nothing of Go's heap layout. The
client walks the map twice a second, so it is always in RAM. Only lease IDs leave this module.
"""

import struct
import time
from collections.abc import Collection
from typing import NamedTuple

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.processes.local.memory import ProcessMemory
from lockdoctor.processes.local.words import WORD_BYTES, WordFinder

VALUE_OFFSETS = (8, 64)
"""From a map key to its value: adjacent since Go 1.24, after a bucket's 8 keys before that."""

_YEAR_1885 = -2_682_288_000
"""The epoch of the wall clock in a time.Time with a monotonic reading, in POSIX seconds."""

_KEEP_ALIVE = struct.Struct("<13Q")


class SearchResult(NamedTuple):
    """The leases found, and whether all of the heap was searched."""

    leases: frozenset[LeaseId]
    is_complete: bool
    abandoned: frozenset[LeaseId] = frozenset()
    """Those of the leases that the client renews although it has closed all their channels."""


def find_kept_alive(
    memory: ProcessMemory, leases: Collection[LeaseId], until: float
) -> SearchResult:
    """
    Return which of the leases a Go client in this memory keeps alive.

    Freed map entries stay in memory, so a lease that the same process stopped keeping alive can be
    included until etcd expires it. Pass only leases that etcd still has.

    Args:
        until: The deadline, as a time.monotonic() value. At the deadline, the leases found so far
            are returned.

    Raises:
        OSError: The process has exited.
    """
    finder = WordFinder(leases)
    readers: dict[LeaseId, int] = {}
    is_complete = True
    for address, chunk in memory.chunks():
        for offset, word in finder.find(chunk):
            if not readers.get(lease := LeaseId(word)):
                counts = (_count_readers(memory, address + offset + gap) for gap in VALUE_OFFSETS)
                readers.update((lease, count) for count in counts if count is not None)
        if time.monotonic() > until:
            is_complete = False
            break
    abandoned = frozenset(lease for lease, count in readers.items() if not count)
    return SearchResult(frozenset(readers), is_complete, abandoned)


def _count_readers(memory: ProcessMemory, value_address: int) -> int | None:
    """
    Count the channels of the clientv3.keepAlive that a map value points to; None unless it is live.

    The struct is the same in clients 3.3 to 3.7 (client/v3/lease.go):

        chs []chan<- *LeaseKeepAliveResponse
        ctxs []context.Context
        deadline, nextKeepAlive time.Time
        donec chan struct{}
    """
    address = _read_word(memory, value_address)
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
        is_live = _is_open_channel(memory, _read_word(memory, channels), WORD_BYTES)
    else:
        # closeRequireLeader makes new, empty slices and leaves the entry in the map (etcd issue
        # 22094). A canceled context instead shortens them, which keeps their capacity.
        is_live = not capacity and bool(done) and _is_open_channel(memory, done, 0)
    return int(length) if is_live else None


def _is_open_channel(memory: ProcessMemory, address: int, element_bytes: int) -> bool:
    """Return whether the runtime.hchan at this address is open and has elements of this size."""
    size, closed = struct.unpack("<H2xI", memory.read(address + 3 * WORD_BYTES, WORD_BYTES))
    return bool(size == element_bytes and not closed)


def _read_word(memory: ProcessMemory, address: int) -> int:
    return int.from_bytes(memory.read(address, WORD_BYTES), "little")
