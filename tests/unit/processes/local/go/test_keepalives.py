"""Searching for keepalive map entries in a synthetic Go heap."""

import contextlib
import ctypes
import math
import mmap
import struct
import time
from pathlib import Path

import pytest

from lockdoctor.processes.local.go.keepalives import MapEntry, find_kept_alive
from lockdoctor.processes.local.memory import ProcessMemory

BASE = 0xC000000000
LEASE = 0x694D_A2AF_2190_1807
KEY, KEEP_ALIVE, CHANNELS, CHANNEL = 0x100, 0x400, 0x600, 0x700


class _FakeMemory(ProcessMemory):
    """A heap with one entry of lessor.keepAlives."""

    def __init__(self, gap=8, deadline_in_s=60, channels=1, contexts=1, closed=0, pointer=None):
        """Build the heap; the defaults describe a live entry."""
        self.heap = bytearray(0x1000)
        wall = 1 << 63 | int(time.time() + deadline_in_s + 2_682_288_000) << 30
        self.put(KEY, LEASE)
        self.put(KEY + gap, BASE + KEEP_ALIVE if pointer is None else pointer)
        self.put(KEEP_ALIVE, BASE + CHANNELS, channels, 1, 1, contexts, 1, wall, 5, 9, wall, 5, 9)
        self.put(CHANNELS, BASE + CHANNEL)
        self.put(CHANNEL + 24, 8 | closed << 32)

    def put(self, offset, *words):
        struct.pack_into(f"<{len(words)}Q", self.heap, offset, *words)

    def read(self, address, size):
        offset = address - BASE
        return bytes(self.heap[offset : offset + size] if offset >= 0 else b"").ljust(size, b"\0")

    def chunks(self):
        """Split the heap between the key and its value."""
        yield BASE, bytes(self.heap[: KEY + 8])
        yield BASE + KEY + 8, bytes(self.heap[KEY + 8 :])


@pytest.mark.parametrize("gap", [8, 64], ids=["swiss map", "bucket map"])
def test_finds_a_live_entry_of_the_given_leases_only(gap):
    entry = MapEntry(BASE + KEY, BASE + KEY + gap, BASE + KEEP_ALIVE)

    found = find_kept_alive(_FakeMemory(gap), {LEASE, LEASE + 1}, gap, math.inf)

    assert found == ({LEASE: [entry]}, True, set())
    assert find_kept_alive(_FakeMemory(gap), {LEASE + 1}, gap, math.inf) == ({}, True, set())


@pytest.mark.parametrize(
    ("members", "leases"),
    [([0x8E9E05C52164694D], {LEASE}), ([1, 0xE94D], {LEASE}), ([0x694C], set()), ([0x1807], set())],
)
def test_without_leases_finds_only_those_that_begin_like_a_members(members, leases):
    assert find_kept_alive(_FakeMemory(), (), 8, math.inf, members).leases == leases
    assert find_kept_alive(_FakeMemory(closed=1), (), 8, math.inf, members).leases == set()


@pytest.mark.parametrize(("gap", "own_gap"), [(8, 64), (64, 8)])
def test_a_neighbors_value_at_the_offset_of_another_go_is_not_found(gap, own_gap):
    assert find_kept_alive(_FakeMemory(gap), {LEASE}, own_gap, math.inf).leases == set()


@pytest.mark.parametrize(
    "change",
    [
        {"deadline_in_s": -5},
        {"closed": 1},
        {"channels": 0, "contexts": 0},
        {"contexts": 2},
        {"pointer": 0},
        {"pointer": BASE + CHANNELS},
        {"pointer": (1 << 64) - 8},
        {"gap": 16},
    ],
    ids=str,
)
def test_a_mere_copy_of_the_id_or_a_stopped_keepalive_is_not_found(change):
    assert find_kept_alive(_FakeMemory(**change), {LEASE}, 8, math.inf).leases == set()


@pytest.mark.parametrize(
    ("capacity", "closed", "is_found"), [(0, 0, True), (1, 0, False), (0, 1, False)]
)
def test_entry_without_channels_is_found_only_as_a_lost_leader_leaves_it(
    capacity, closed, is_found
):
    """A canceled context leaves the capacity, and an expired lease closes `donec`."""
    memory = _FakeMemory(channels=0, contexts=0)
    memory.put(KEEP_ALIVE + 16, capacity)
    memory.put(KEEP_ALIVE + 96, BASE + CHANNEL)
    memory.put(CHANNEL + 24, closed << 32)

    result = find_kept_alive(memory, {LEASE}, 8, math.inf)

    assert result.leases == result.abandoned == ({LEASE} if is_found else set())


def test_search_past_deadline_is_marked_incomplete():
    found = find_kept_alive(_FakeMemory(), {LEASE}, 8, until=0)

    assert (found.leases, found.is_complete) == ({LEASE}, False)


@pytest.mark.skipif(not Path("/proc/self/pagemap").exists(), reason="needs Linux")
def test_reads_resident_pages_only_and_zeros_where_nothing_is_mapped():
    reserved_bytes = 1 << 30
    with (
        mmap.mmap(-1, reserved_bytes, mmap.MAP_PRIVATE) as reserved,
        contextlib.closing(ProcessMemory(Path("/proc/self"))) as memory,
    ):
        reserved[1 << 29 : (1 << 29) + 8] = struct.pack("<q", LEASE)
        address = ctypes.addressof(ctypes.c_char.from_buffer(reserved))
        ranges = list(memory._resident_ranges(address, address + reserved_bytes))

        assert sum(end - start for start, end in ranges) <= 2 << 20  # at most one huge page
        assert any(start <= address + (1 << 29) < end for start, end in ranges)
        assert memory.read(address + (1 << 29), 8) == struct.pack("<q", LEASE)
        assert memory.read(8, 8) == memory.read((1 << 64) - 8, 8) == bytes(8)
