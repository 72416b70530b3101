"""Reads the heap of a running process. It is opened read-only, and the process never stops."""

import os
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from lockdoctor.processes.local.words import WORD_BYTES
from lockdoctor.runtime.system import PROC

CHUNK_BYTES = 1 << 18
"""Bytes searched at a time; small enough to stay in the CPU's cache."""

PAGEMAP_BYTES = 1 << 28
"""Bytes of address space whose page table entries are read at a time."""

_HEAP = re.compile(
    rb"(\w+)-(\w+) (?:rw-p \S+ \S+ 0 *(?:\[(?:heap|anon:).*)?$|rw-s .* /memfd:java_heap)"
)
"""A private anonymous mapping in /proc/PID/maps, which Go 1.25 and later name, or ZGC's heap."""

_WRITABLE = re.compile(rb"([0-9a-f]+)-([0-9a-f]+) rw-p ([0-9a-f]+) ")
"""Any private writable mapping, including the global variables of the executable."""

# The last byte of an entry in /proc/PID/pagemap has bit 63, "present in RAM", and bit 62,
# "swapped". The kernel also sets the latter while it moves a page, and for a guard page, which has
# bit 58 and no content. Since 2.42, glibc puts one under the stack of each thread.
_ENTRY_BYTES = 8
_PRESENT = re.compile(rb"[\x80-\xff]+")
_SWAPPED = re.compile(b"[%s]+" % re.escape(bytes(n for n in range(0x40, 0x80) if not n & 0x04)))


class ProcessMemory:
    """The memory of a running process, through /proc/PID/mem."""

    def __init__(self, directory: Path) -> None:
        """
        Open the memory of the process with this /proc directory.

        Raises:
            OSError: The process is gone, or this user lacks ptrace permission.
        """
        self._directory = directory
        self._descriptor = os.open(directory / "mem", os.O_RDONLY)
        self._page_bytes = os.sysconf("SC_PAGE_SIZE")
        self.skipped: list[range] = []
        """The addresses that have content which `chunks` did not yield, as when swapped out."""

    def shares_clock(self) -> bool:
        """Return whether the process's monotonic clock is ours. A time namespace shifts it."""
        own, other = (path / "ns" / "time" for path in (PROC / "self", self._directory))
        return not own.exists() or own.samefile(other)

    def measure_heap_bytes(self) -> int:
        """Return how much a search of the heap reads."""
        return self._read_status_bytes("RssAnon")

    def _read_status_bytes(self, name: str) -> int:
        match = re.search(
            rf"\n{name}:\s*(\d+) kB".encode(), (self._directory / "status").read_bytes()
        )
        return int(match[1]) << 10 if match else 0

    def close(self) -> None:
        """Close the memory file."""
        os.close(self._descriptor)

    def read(self, address: int, size: int) -> bytes:
        """
        Return `size` bytes, with zeros for what is not mapped: most pointers tried are guesses.

        Raises:
            ProcessLookupError: The process has exited.
        """
        return self._read_mapped(address, size).ljust(size, b"\0")

    def read_word(self, address: int) -> int:
        """Return the unsigned 64-bit word at an address, or 0 if it is not mapped."""
        return int.from_bytes(self.read(address, WORD_BYTES), "little")

    def read_words(self, address: int, size: int) -> Sequence[int]:
        """Return the unsigned 64-bit words in `size` bytes."""
        return memoryview(self.read(address, size - size % WORD_BYTES)).cast("Q")

    def _read_mapped(self, address: int, size: int) -> bytes:
        """Return up to `size` bytes, ending before the first that is not mapped."""
        try:
            data = os.pread(self._descriptor, size, address)
        except OSError, OverflowError:
            return b""
        if size and not data:  # an unmapped address is an error; a dead address space is empty
            raise ProcessLookupError
        return data

    def list_regions(self, *, with_files: bool = False) -> list[range]:
        """Return the addresses of the private writable mappings, by default the anonymous ones."""
        matches = self._match_mappings(_WRITABLE if with_files else _HEAP)
        return [range(int(m[1], 16), int(m[2], 16)) for m in matches]

    def list_file_origins(self) -> list[int]:
        """Return where byte 0 of its file would be, for each private, writable mapping."""
        return [int(m[1], 16) - int(m[3], 16) for m in self._match_mappings(_WRITABLE)]

    def _match_mappings(self, pattern: re.Pattern[bytes]) -> list[re.Match[bytes]]:
        with (self._directory / "maps").open("rb") as maps:
            return list(filter(None, map(pattern.match, maps)))

    def chunks(self, regions: Iterable[range] | None = None) -> Iterator[tuple[int, bytes]]:
        """
        Yield page-aligned pieces of the regions, by default of the heap.

        Only resident pages are read, since reading another page faults it in.
        """
        page = self._page_bytes
        for region in self.list_regions() if regions is None else regions:
            start, end = region.start - region.start % page, region.stop + -region.stop % page
            for first, last in self._resident_ranges(start, end):
                for address in range(first, last, CHUNK_BYTES):
                    size = min(CHUNK_BYTES, last - address)
                    chunk = self._read_mapped(address, size)
                    if len(chunk) < size:  # the process has unmapped a part of it meanwhile
                        self.skipped.append(range(address + len(chunk), address + size))
                    yield address, chunk
        self.read(0, 1)  # a process that exited has no resident pages, which is not "no leases"

    def _resident_ranges(self, start: int, end: int) -> Iterator[tuple[int, int]]:
        """Yield the parts of an address range that are in RAM, according to /proc/PID/pagemap."""
        page = self._page_bytes
        try:
            pagemap = (self._directory / "pagemap").open("rb", buffering=0)
        except FileNotFoundError:  # gVisor, and kernels without CONFIG_PROC_PAGE_MONITOR
            yield start, end
            return
        with pagemap:
            for base in range(start, end, PAGEMAP_BYTES):
                pages = min(PAGEMAP_BYTES, end - base) // page
                entries = os.pread(
                    pagemap.fileno(), pages * _ENTRY_BYTES, base // page * _ENTRY_BYTES
                )
                flags = entries[_ENTRY_BYTES - 1 :: _ENTRY_BYTES]
                # Without any swapped memory, the kernel is only moving the page. A read waits.
                if _SWAPPED.search(flags) and not self._read_status_bytes("VmSwap"):
                    flags = _SWAPPED.sub(lambda run: b"\x80" * len(run[0]), flags)
                self.skipped += (
                    range(base + run.start() * page, base + run.end() * page)
                    for run in _SWAPPED.finditer(flags)
                )
                for run in _PRESENT.finditer(flags):
                    yield base + run.start() * page, base + run.end() * page
