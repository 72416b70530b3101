"""What a search of memory knows to have skipped, tried on this process's own."""

import contextlib
import ctypes
import mmap
import os
from pathlib import Path

import pytest

from lockdoctor.processes.local.memory import ProcessMemory

pytestmark = pytest.mark.skipif(not Path("/proc/self/pagemap").exists(), reason="needs Linux")

PAGE = mmap.PAGESIZE
PRESENT, SWAPPED, GUARD = 1 << 63, 1 << 62, 1 << 58


@contextlib.contextmanager
def open_pages(tmp_path, flags, readable_count, swapped_kb=4):
    """Yield the memory of a made-up process, with a pagemap entry for each page."""
    (tmp_path / "pagemap").write_bytes(b"".join(flag.to_bytes(8, "little") for flag in flags))
    (tmp_path / "status").write_text(f"Name:\tapp\nVmSwap:\t{swapped_kb:8} kB\n")
    (tmp_path / "mem").write_bytes(bytes(readable_count * PAGE))
    with contextlib.closing(ProcessMemory(tmp_path)) as memory:
        yield memory


@pytest.mark.parametrize(
    ("flag", "skipped"), [(SWAPPED, [range(PAGE, 2 * PAGE)]), (SWAPPED | GUARD, []), (0, [])]
)
def test_swapped_page_is_skipped_content_but_a_guard_page_is_none(tmp_path, flag, skipped):
    with open_pages(tmp_path, [PRESENT, flag, PRESENT], readable_count=3) as memory:
        addresses = [address for address, _ in memory.chunks([range(3 * PAGE)])]

        assert (addresses, memory.skipped) == ([0, 2 * PAGE], skipped)


def test_page_that_the_kernel_is_moving_is_read_if_nothing_is_swapped(tmp_path):
    with open_pages(tmp_path, [PRESENT, SWAPPED, PRESENT], 3, swapped_kb=0) as memory:
        assert list(memory.chunks([range(3 * PAGE)])) == [(0, bytes(3 * PAGE))]
        assert memory.skipped == []


@pytest.mark.parametrize(("name", "is_heap"), [("java_heap", True), ("shared_cache", False)])
def test_only_shared_mapping_that_is_searched_is_the_heap_of_zgc(name, is_heap):
    with os.fdopen(ctypes.CDLL(None).memfd_create(name.encode(), 0), "r+b") as file:
        file.truncate(PAGE)
        with mmap.mmap(file.fileno(), PAGE) as mapped:
            mapped[:] = page = os.urandom(PAGE)
            with contextlib.closing(ProcessMemory(Path(f"/proc/{os.getpid()}"))) as memory:
                assert any(chunk == page for _, chunk in memory.chunks()) == is_heap


def test_read_of_no_bytes_is_not_taken_for_an_exit(tmp_path):
    with open_pages(tmp_path, [PRESENT], readable_count=1) as memory:
        assert memory.read(0, 0) == b""


def test_rest_of_a_short_read_is_skipped(tmp_path):
    with open_pages(tmp_path, [PRESENT] * 3, readable_count=1) as memory:
        assert list(memory.chunks([range(3 * PAGE)])) == [(0, bytes(PAGE))]
        assert memory.skipped == [range(PAGE, 3 * PAGE)]


def test_search_covers_whole_pages(tmp_path):
    with open_pages(tmp_path, [PRESENT] * 3, readable_count=3) as memory:
        assert list(memory.chunks([range(8, PAGE + 8)])) == [(0, bytes(2 * PAGE))]


def test_only_the_search_with_files_has_the_initialized_globals():
    initialized = ctypes.addressof(ctypes.c_char.in_dll(ctypes.pythonapi, "PyType_Type"))
    with contextlib.closing(ProcessMemory(Path(f"/proc/{os.getpid()}"))) as memory:
        assert any(initialized in region for region in memory.list_regions(with_files=True))
        assert not any(initialized in region for region in memory.list_regions())
