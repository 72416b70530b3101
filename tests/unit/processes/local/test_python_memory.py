"""Searching for live `int` objects in a synthetic heap, and in a real Python's."""

import contextlib
import math
import struct
import subprocess
import sys
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.processes.local.memory import ProcessMemory
from lockdoctor.processes.local.python_memory import (
    MAX_MIDDLE_DIGITS,
    MIN_LEASE_ID,
    find_live_ints,
)

BASE = 0x7F00_0000_0000
TYPE = 0x95_5F20
LEASE = 0x694D_A2AF_2190_1807
IDS = st.integers(MIN_LEASE_ID, (1 << 63) - 1)


def an_int(number, references=1, *, has_flags=False, is_negative=False):
    """Return the bytes of an `int`. Python 3.12 added flags to its size."""
    digits = [number >> shift & (1 << 30) - 1 for shift in range(0, number.bit_length(), 30)]
    if has_flags:
        size = len(digits) << 3 | (2 if is_negative else 0)
    else:
        size = -len(digits) if is_negative else len(digits)
    return struct.pack(f"<2Qq{len(digits)}I", references, TYPE, size, *digits).ljust(48, b"\xdd")


class Heap:
    def __init__(self, *objects, chunk_bytes=4096):
        self.content, self.chunk_bytes = b"".join(objects), chunk_bytes

    def read(self, address, size):
        offset = address - BASE
        return (self.content[offset : offset + size] if offset >= 0 else b"").ljust(size, b"\0")

    def chunks(self):
        for offset in range(0, len(self.content), self.chunk_bytes):
            yield BASE + offset, self.content[offset : offset + self.chunk_bytes]


def find(heap, *leases):
    return list(find_live_ints(heap, leases, math.inf))


@given(
    leases=st.lists(IDS, min_size=1, max_size=MAX_MIDDLE_DIGITS, unique=True),
    has_flags=st.booleans(),
    chunk_words=st.integers(1, 20),
    data=st.data(),
)
def test_finds_exactly_the_live_ids_wherever_a_chunk_ends(leases, has_flags, chunk_words, data):
    one_bit_off = st.builds(
        lambda a, bit: a ^ 1 << bit, st.sampled_from(leases), st.integers(0, 89)
    )
    references = st.sampled_from([1, 3, 0, BASE])  # a freed object has one of the last two
    numbers = st.sampled_from(leases) | one_bit_off
    objects = data.draw(st.lists(st.tuples(numbers, references, st.booleans()), max_size=20))
    heap = Heap(
        *(
            an_int(number, count, has_flags=has_flags, is_negative=is_negative)
            for number, count, is_negative in objects
        ),
        chunk_bytes=8 * chunk_words,
    )
    live = {number for number, count, is_negative in objects if count in (1, 3) and not is_negative}

    assert sorted(find(heap, *leases)) == sorted(live.intersection(leases))


@pytest.mark.parametrize(("lease", "is_found"), [(MIN_LEASE_ID - 1, False), (MIN_LEASE_ID, True)])
def test_id_that_could_be_any_number_is_skipped(lease, is_found):
    assert find(Heap(an_int(lease)), lease) == [lease] * is_found


def test_all_ids_of_the_first_members_are_searched_for():
    members = [LEASE + (member << 48) for member in range(MAX_MIDDLE_DIGITS + 1)]
    same_member = [LEASE + number for number in range(1, 100)]
    leases = [*members, *same_member]

    assert set(leases) - set(find(Heap(*map(an_int, leases)), *leases)) == {members[-1]}


def test_search_past_its_deadline_raises_after_what_it_has_found():
    search = find_live_ints(Heap(an_int(LEASE)), [LEASE, LEASE + 1], until=0)

    assert next(search) == LEASE
    with pytest.raises(TimeoutError):
        next(search)


@pytest.mark.skipif(not Path("/proc/self/mem").exists(), reason="needs Linux")
def test_real_python_has_the_id_that_it_keeps_but_not_a_dropped_one_or_a_string():
    kept, dropped, only_text = LEASE, LEASE + 1, LEASE + 2
    program = "import sys; a, b = map(int, sys.argv[1:3]); del b; print(flush=True); input()"
    command = [sys.executable, "-c", program, *map(str, (kept, dropped, only_text))]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        child.stdout.readline()
        with contextlib.closing(ProcessMemory(Path(f"/proc/{child.pid}"))) as memory:
            found = find(memory, kept, dropped, only_text)
        child.kill()

    assert found == [kept]
