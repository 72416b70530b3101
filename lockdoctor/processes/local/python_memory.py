"""
Finds the lease IDs that a CPython process has as live `int` objects.

A Python client keeps the ID of its lease in an `int`. But so does a waiter that has read the
holder's key, and a forked child, so a match never proves a holder. Only lease IDs leave this
module.
"""

import struct
import time
from collections.abc import Iterable, Iterator

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.processes.local.memory import ProcessMemory
from lockdoctor.processes.local.words import WordFinder

MIN_LEASE_ID = 1 << 40
"""Lower IDs, which only a client can choose, could be any other number of the program."""

MAX_MIDDLE_DIGITS = 12
"""
How many groups of IDs are searched for. The IDs of one etcd member usually form one group.

With many more, as when clients choose random IDs, most words of a heap pass `WordFinder`'s filter.
"""

MAX_REFERENCES = 1 << 16
"""A freed object has 0 or a pointer in place of its reference count, and no pointer is this low."""

_DIGIT_BITS = 30
_DIGIT_MASK = (1 << _DIGIT_BITS) - 1

_HEADER = struct.Struct("<Q8xQ")
"""An `int` begins with its reference count, type and size (Include/cpython/longintrepr.h)."""

_DIGIT_COUNTS = {2: 2, 3: 3, 2 << 3: 2, 3 << 3: 3}
"""The number of digits for each size of a positive `int`. Since 3.12, three flags precede it."""


def find_live_ints(
    memory: ProcessMemory, leases: Iterable[LeaseId], until: float
) -> Iterator[LeaseId]:
    """
    Yield each of the leases whose ID is a live `int` in this memory, in one pass over it.

    Args:
        leases: The most important first, because of MAX_MIDDLE_DIGITS.
        until: The deadline, as a time.monotonic() value.

    Raises:
        TimeoutError: The deadline has passed.
        OSError: The process has exited.
    """
    wanted = _select_searchable(leases)
    # The two low digits take 32 bits each, so they form a word whose upper half many IDs share.
    finder = WordFinder(_middle_digit(lease) << 32 | lease & _DIGIT_MASK for lease in wanted)
    if not wanted:
        return
    for address, chunk in memory.chunks():
        for offset, _ in finder.find(chunk):
            lease = LeaseId(_read_int(memory, address + offset))
            if lease in wanted:
                wanted.remove(lease)
                yield lease
        if not wanted:
            return
        if time.monotonic() > until:
            raise TimeoutError


def _select_searchable(leases: Iterable[LeaseId]) -> set[LeaseId]:
    selected, digits = set(), set[int]()
    for lease in leases:
        digit = _middle_digit(lease)
        if lease >= MIN_LEASE_ID and (digit in digits or len(digits) < MAX_MIDDLE_DIGITS):
            digits.add(digit)
            selected.add(lease)
    return selected


def _middle_digit(number: int) -> int:
    return number >> _DIGIT_BITS & _DIGIT_MASK


def _read_int(memory: ProcessMemory, digits_address: int) -> int:
    """Return the live `int` whose two or three digits are at this address; 0 if there is none."""
    references, size = _HEADER.unpack(memory.read(digits_address - _HEADER.size, _HEADER.size))
    digit_count = _DIGIT_COUNTS.get(size)
    if digit_count is None or not 0 < references < MAX_REFERENCES:
        return 0
    layout = struct.Struct(f"<{digit_count}I")
    digits: tuple[int, ...] = layout.unpack(memory.read(digits_address, layout.size))
    return sum(digit << _DIGIT_BITS * place for place, digit in enumerate(digits))
