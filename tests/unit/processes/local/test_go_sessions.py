"""Telling a dropped Session from a kept one in a synthetic Go heap."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.evidence.process_data import SessionState
from lockdoctor.processes.local.go_heap import SlotState
from lockdoctor.processes.local.go_layouts import RUNTIME_LAYOUTS
from lockdoctor.processes.local.go_memory import find_kept_alive
from lockdoctor.processes.local.go_sessions import SessionLayout, read_session_states
from tests.support.fakes.go_process import GLOBALS, FakeGoMemory, FakeKeepAlive

LEASE = 0x694D_A2AF_2190_1807
NEW_SESSION = 0x50_0000
"""From runtime.goexit to the code of NewSession's goroutine."""

DROPPED, KEPT, NOT_KNOWN = SessionState.DROPPED, SessionState.KEPT, SessionState.NOT_KNOWN
SURVIVOR, NEW, FREE, STACK = SlotState


class Process(FakeGoMemory):
    """A process in which NewSession's goroutine runs for a lease, without a Session so far."""

    def __init__(self, version=27, done_offset=48, lease=LEASE, code=NEW_SESSION, entry=SURVIVOR):
        super().__init__(version)
        self.lease, self.done_offset = lease, done_offset
        self.keep_alive = FakeKeepAlive(self, lease, code, entry)
        self.during_searches = []
        """What happens at the start of each search for Sessions."""

    def put_session(self, address, options_state=SURVIVOR, options=(60, 0), *, has_done=True):
        options_address, done = self.allocate(32, options_state), self.allocate(112)
        self.put(options_address, *options)
        self.put(done + 16, done + 16 if has_done else 0)
        self.put(address, 0xC0_0000_1000, options_address, self.lease % (1 << 64))
        self.put(address + self.done_offset, done)

    def list_regions(self, *, with_files=False):
        if with_files and self.during_searches:
            self.during_searches.pop(0)()
        return super().list_regions(with_files=with_files)

    def read_state(self, until=math.inf):
        entries = find_kept_alive(self, {self.lease}, 8, math.inf).entries
        layout = SessionLayout(self.layout, self.done_offset, NEW_SESSION)
        return read_session_states(self, layout, entries, until).get(self.lease, NOT_KNOWN)


@pytest.mark.parametrize(("slot", "state"), [(SURVIVOR, KEPT), (NEW, NOT_KNOWN), (FREE, DROPPED)])
@pytest.mark.parametrize(("version", "done_offset", "slot_bytes"), [(21, 32, 48), (27, 48, 64)])
def test_session_has_the_state_of_its_slot(slot, state, version, done_offset, slot_bytes):
    process = Process(version, done_offset)
    process.put_session(process.allocate(slot_bytes, slot))

    assert process.read_state() is state


@pytest.mark.parametrize("lease", [LEASE, -LEASE])
def test_session_whose_slot_was_overwritten_is_dropped(lease):
    assert Process(lease=lease).read_state() is DROPPED


@pytest.mark.parametrize(("options", "state"), [(SURVIVOR, NOT_KNOWN), (FREE, DROPPED)])
@pytest.mark.parametrize(
    "place", ["stack", "global", "slice that has moved", "stack that has moved"]
)
def test_copy_without_a_slot_in_use_is_dropped_only_if_its_options_are_free(place, options, state):
    process = Process()
    addresses = {
        "stack": process.allocate(2048, STACK),
        "global": GLOBALS,
        "slice that has moved": process.allocate(1408, FREE),
        "stack that has moved": process.add_span(2048, state=0),
    }
    process.put_session(addresses[place], options)

    assert process.read_state() is state


@given(
    version=st.sampled_from(sorted(RUNTIME_LAYOUTS)),
    slots=st.lists(st.sampled_from([SURVIVOR, NEW, FREE, STACK]), max_size=4),
    # The copies begin, straddle and end a chunk.
    offset=st.sampled_from(range(4096 - 64, 4096 + 16, 8)),
)
def test_any_copy_in_use_counts_wherever_it_is(version, slots, offset):
    process = Process(version)
    for slot in slots:
        process.put_session(process.allocate(8192, slot) + offset, FREE if slot is FREE else NEW)

    otherwise = NOT_KNOWN if {NEW, STACK} & {*slots} else DROPPED
    assert process.read_state() is (KEPT if SURVIVOR in slots else otherwise)


@pytest.mark.parametrize(
    ("change", "state"),
    [
        ({"options": (60, LEASE)}, KEPT),
        ({"options": (60, LEASE + 1)}, DROPPED),
        ({"options": (0, 0)}, DROPPED),
        ({"has_done": False}, DROPPED),
    ],
    ids=str,
)
def test_other_struct_with_the_id_is_no_session(change, state):
    process = Process()
    process.put_session(process.allocate(64), **change)

    assert process.read_state() is state


def test_bytes_of_a_session_under_a_new_string_are_no_session():
    process = Process()
    process.put_session(process.allocate(64, spanclass=13))  # odd: without pointers

    assert process.read_state() is DROPPED


def test_plain_keepalive_is_not_a_dropped_session():
    assert Process(code=NEW_SESSION + 32).read_state() is NOT_KNOWN


@pytest.mark.parametrize(
    ("entry", "state"), [(NEW, DROPPED), (FREE, NOT_KNOWN), (STACK, NOT_KNOWN)]
)
def test_only_a_current_map_entry_ties_a_goroutine_to_the_lease(entry, state):
    assert Process(entry=entry).read_state() is state


@pytest.mark.parametrize(("entry", "state"), [(SURVIVOR, NOT_KNOWN), (FREE, DROPPED)])
def test_lease_that_a_second_client_renews_is_not_known(entry, state):
    process = Process()
    FakeKeepAlive(process, LEASE, NEW_SESSION, entry)

    assert process.read_state() is state


def test_lease_with_a_second_reader_is_not_known():
    process = Process()
    process.put(process.keep_alive.address + 8, 2, 2, 1, 2, 2)

    assert process.read_state() is NOT_KNOWN


@pytest.mark.parametrize("change", ["channel closed", "entry deleted", "entry reused"])
def test_session_that_is_closed_during_the_search_is_not_dropped(change):
    process = Process()
    writes = {
        "channel closed": (process.keep_alive.channel + 24, 8 | 1 << 32),
        "entry deleted": (process.keep_alive.entry + 8, 0),
        "entry reused": (process.keep_alive.entry, LEASE + 1),
    }
    process.during_searches = [lambda: process.put(*writes[change])]

    assert process.read_state() is NOT_KNOWN


def test_copy_that_only_the_second_search_meets_is_not_dropped():
    process = Process()
    stack = process.allocate(2048, STACK)
    process.during_searches = [lambda: None, lambda: process.put_session(stack)]

    assert process.read_state() is NOT_KNOWN


@pytest.mark.parametrize(("slot", "state"), [(SURVIVOR, KEPT), (FREE, NOT_KNOWN)])
@pytest.mark.parametrize("earlier_searches", [0, 1])
def test_nothing_is_dropped_if_memory_was_skipped(slot, state, earlier_searches):
    process = Process()
    process.put_session(process.allocate(64, slot))
    process.during_searches = [lambda: None] * earlier_searches
    process.during_searches.append(lambda: process.skipped.append(range(4096, 8192)))

    assert process.read_state() is state


def test_nothing_is_dropped_if_time_ran_out():
    assert Process().read_state(until=0) is NOT_KNOWN


def test_nothing_is_dropped_with_the_layout_of_another_release():
    process = Process(21)
    process.layout = RUNTIME_LAYOUTS[22]

    assert process.read_state() is NOT_KNOWN
