"""Whether a synthetic Go process still has the text of a mutex's key."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.evidence.holder_state import HeldMutex
from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.local.go.heap import SlotState
from lockdoctor.processes.local.go.key_texts import KeyTexts, find_keys_with_text
from tests.support.fakes.go_process import GLOBALS, FakeGoMemory

LEASE, REVISION = 0x694D_A2AF_2190_1807, 731
KEY = b"/team/locks/a/%x" % LEASE


def has_text(memory, key=KEY):
    mutex = HeldMutex(key, LEASE, create_revision=REVISION)
    return find_keys_with_text(memory.open(), [mutex]) == {key}


def put_text(memory, text=KEY, state=SlotState.SURVIVOR, offset=0):
    address = memory.allocate(8192, state, spanclass=3) + offset
    memory.write(address, text)
    return address


@pytest.mark.parametrize(
    ("change", "is_dropped"),
    [
        ({}, False),
        ({"state": SlotState.UNSWEPT}, False),
        ({"state": SlotState.UNKNOWN}, False),
        ({"text": KEY.removeprefix(b"/team")}, False),
        ({"state": SlotState.FREE}, True),
        ({"text": KEY.replace(b"/a/", b"/b/")}, True),
        ({"offset": 100}, True),  # in a network buffer
    ],
    ids=str,
)
def test_mutex_is_dropped_only_if_no_object_is_its_key(change, is_dropped):
    memory = FakeGoMemory()
    put_text(memory, **change)

    assert has_text(memory) is not is_dropped


@pytest.mark.parametrize(
    ("place", "after_length", "is_kept"),
    [
        pytest.param("new object", (REVISION, 0), True, id="Mutex"),
        pytest.param("new object", (0, 0), True, id="handle with the key"),
        pytest.param("global variable", (0, 0), True),
        pytest.param("frame", (0, 0), True),
        pytest.param("new object", (32, REVISION), False, id="reply to a TryLock"),
        pytest.param("freed object", (REVISION, 0), False),
    ],
)
def test_new_text_counts_only_if_more_than_a_reply_points_to_it(place, after_length, is_kept):
    memory = FakeGoMemory()
    addresses = {
        "new object": memory.allocate(128, SlotState.NEW),
        "freed object": memory.allocate(128, SlotState.FREE),
        "global variable": GLOBALS,
        "frame": memory.add_goroutine("runtime.gopark", "main.bake").frames[1],
    }
    memory.allocate(8)  # or the end of that stack would be a pointer to the text
    memory.put(addresses[place], put_text(memory, state=SlotState.NEW), len(KEY), *after_length)

    assert has_text(memory) is is_kept


@pytest.mark.parametrize("before_end", [1, 9, 16, 30])
def test_key_that_straddles_two_chunks_is_found(before_end):
    memory, key = FakeGoMemory(), KEY.rjust(16 + before_end, b"/")[-(16 + max(before_end, 2)) :]
    start = memory.add_span(48, survivors=[85])  # this slot begins 16 bytes before a page's end
    memory.write(start + 85 * 48, key)

    assert has_text(memory, key)


def test_no_mutex_is_dropped_if_memory_was_skipped():
    class SwappedMemory(FakeGoMemory):
        def list_regions(self, *, with_files=False):
            self.skipped.append(range(4096))
            return super().list_regions(with_files=with_files)

    with pytest.raises(ProcessReadError, match="swapped"):
        has_text(SwappedMemory())


@given(
    st.lists(st.text("ab/", min_size=1, max_size=5), min_size=1, unique=True),
    st.text("ab/", max_size=6),
)
def test_text_matches_only_keys_that_end_with_it_and_always_its_own(names, name):
    keys = [f"{other}/{LEASE:x}".encode() for other in names]
    text = f"{name}/{LEASE:x}".encode()

    matches = KeyTexts(keys).match(text)

    assert all(key.endswith(text) for key in matches)
    assert text not in keys or matches == [text]
