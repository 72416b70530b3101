"""Telling a dropped Session from a kept one in a synthetic Go heap."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.evidence.process_data import SessionState
from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.local.go.heap import SlotState
from lockdoctor.processes.local.go.keepalives import find_kept_alive
from lockdoctor.processes.local.go.process import GoProcess, Status
from lockdoctor.processes.local.go.sessions import SessionReader
from tests.support.fakes.go_process import (
    CLIENT,
    CONTEXT_TYPE,
    FRAME_BYTES,
    GENERATION,
    GLOBALS,
    HEAP,
    NEW_SESSION,
    PROCESSOR_TYPE,
    FakeGoMemory,
    FakeKeepAlive,
)

LEASE = 0x694D_A2AF_2190_1807

KEPT, _, TOO_NEW, ID_KEPT, NOT_KNOWN, DROPPED = SessionState
SURVIVOR, NEW, UNSWEPT, FREE, STACK, _, UNKNOWN = SlotState


class Process(FakeGoMemory):
    """A process in which NewSession's goroutine runs for a lease, without a Session so far."""

    def __init__(self, version=27, lease=LEASE, code=NEW_SESSION, entry=SURVIVOR):
        super().__init__(version)
        self.lease, self.done_offset = lease, self.program.session_done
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

    def read_state(self):
        """Return the session's state. If it cannot be read, `why_unread` says why."""
        entries = find_kept_alive(self, {self.lease}, 8, math.inf).entries
        self.process = self.open()
        reader = self.reader = SessionReader(self.process, entries)
        try:
            reader.find_kept()
            reader.find_dropped()
        except ProcessReadError as error:
            self.why_unread = str(error)
        return reader.states.get(self.lease, NOT_KNOWN)


@pytest.mark.parametrize(
    ("slot", "state"), [(SURVIVOR, KEPT), (NEW, TOO_NEW), (UNSWEPT, TOO_NEW), (FREE, DROPPED)]
)
@pytest.mark.parametrize(("version", "slot_bytes"), [(21, 48), (27, 64)])
def test_session_has_the_state_of_its_slot(slot, state, version, slot_bytes):
    process = Process(version)
    process.put_session(process.allocate(slot_bytes, slot))

    assert process.read_state() is state


@pytest.mark.parametrize("lease", [LEASE, -LEASE])
def test_session_whose_slot_was_overwritten_is_dropped(lease):
    assert Process(lease=lease).read_state() is DROPPED


@pytest.mark.parametrize(("options", "state"), [(SURVIVOR, NOT_KNOWN), (FREE, DROPPED)])
@pytest.mark.parametrize("place", ["stack", "slice that has moved", "stack that has moved"])
def test_copy_without_a_slot_in_use_is_dropped_only_if_its_options_are_free(place, options, state):
    process = Process()
    addresses = {
        "stack": process.allocate(2048, STACK),
        "slice that has moved": process.allocate(1408, FREE),
        "stack that has moved": process.add_span(2048, state=0),
    }
    process.put_session(addresses[place], options)

    assert process.read_state() is state


@given(
    version=st.sampled_from([21, 27]),
    slots=st.lists(st.sampled_from([SURVIVOR, NEW, FREE, STACK]), max_size=4),
    # The copies begin, straddle and end a chunk.
    offset=st.sampled_from(range(4096 - 64, 4096 + 16, 8)),
)
def test_any_copy_in_use_counts_wherever_it_is(version, slots, offset):
    process = Process(version)
    for slot in slots:
        process.put_session(process.allocate(8192, slot) + offset, FREE if slot is FREE else NEW)

    otherwise = TOO_NEW if NEW in slots else NOT_KNOWN if STACK in slots else DROPPED
    assert process.read_state() is (KEPT if SURVIVOR in slots else otherwise)


@pytest.mark.parametrize(
    ("change", "state"),
    [
        ({"options": (60, LEASE)}, KEPT),
        ({"options": (60, LEASE + 1)}, ID_KEPT),
        ({"options": (0, 0)}, ID_KEPT),
        ({"has_done": False}, ID_KEPT),
    ],
    ids=str,
)
def test_other_struct_with_the_id_is_no_session(change, state):
    process = Process()
    process.put_session(process.allocate(64), **change)

    assert process.read_state() is state


def test_bytes_of_a_session_under_a_new_string_are_no_session():
    process = Process()
    process.put_session(process.allocate(64, NEW, spanclass=13))  # odd: without pointers

    assert process.read_state() is DROPPED


def test_plain_keepalive_is_not_a_dropped_session():
    assert Process(code="main.drain").read_state() is NOT_KNOWN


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


@pytest.mark.parametrize("change", ["channel closed", "entry deleted", "entry reused", "g reused"])
def test_session_that_is_closed_during_the_search_is_not_dropped(change):
    process = Process()
    writes = {
        "channel closed": (process.keep_alive.channel + 24, 8 | 1 << 32),
        "entry deleted": (process.keep_alive.entry + 8, 0),
        "entry reused": (process.keep_alive.entry, LEASE + 1),
        "g reused": (process.keep_alive.goroutine.address, 99),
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


def test_swapped_memory_is_named_as_the_cause():
    process = Process()
    process.during_searches = [lambda: process.skipped.append(range(4096, 8192))]

    assert (process.read_state(), process.why_unread) == (
        NOT_KNOWN,
        "a part of its memory is swapped out",
    )


def test_nothing_is_dropped_if_time_ran_out():
    process = Process()
    process.during_searches = [lambda: setattr(process.process, "_until", 0)]

    assert (process.read_state(), process.why_unread) == (NOT_KNOWN, "reading it took too long")


def test_nothing_is_dropped_with_an_unknown_client():
    process = Process()
    process.program.session_done = None

    assert (process.read_state(), process.why_unread) == (
        NOT_KNOWN,
        "its etcd client is not a known one",
    )


def test_nothing_is_known_before_the_first_collection():
    process = Process()
    process.put_session(process.allocate(64, NEW))
    process.set_generation(0)

    assert process.read_state() is NOT_KNOWN


# The lease's ID


@pytest.mark.parametrize("lease", [LEASE, -LEASE])
@pytest.mark.parametrize(
    ("slot", "state"),
    [(SURVIVOR, ID_KEPT), (UNSWEPT, ID_KEPT), (UNKNOWN, ID_KEPT), (NEW, DROPPED), (FREE, DROPPED)],
)
def test_id_counts_in_an_object_that_may_have_survived_a_collection(slot, state, lease):
    process = Process(lease=lease)
    process.put(process.allocate(8, slot, spanclass=3), lease % (1 << 64))

    assert process.read_state() is state


HEADER = (0xCDF8_1819_4E3A_8C32, 0x8E9E_05C5_2164_694D, 7, 2)
"""A cluster ID, a member ID, a revision and a raft term."""


REPLIES = {
    "client 3.4": (21, (), 24),
    "client 3.5": (21, (), 64),
    "client 3.7": (27, (0x91_0000,), 64),
}
"""The fake's version, what precedes a message's fields, and the slot of a keepalive's reply."""


@pytest.mark.parametrize("client", REPLIES)
@pytest.mark.parametrize("reply_slot", [SURVIVOR, NEW])
@pytest.mark.parametrize(
    ("slot", "header_words", "after_id", "more_bytes", "state"),
    [
        pytest.param(NEW, HEADER, (60,), 0, DROPPED, id="reply"),
        pytest.param(SURVIVOR, HEADER, (60,), 0, ID_KEPT, id="kept grant"),
        pytest.param(UNSWEPT, HEADER, (60,), 0, ID_KEPT, id="recent grant"),
        pytest.param(NEW, HEADER, (55, 60), 8, ID_KEPT, id="refreshed TimeToLive reply"),
        pytest.param(NEW, HEADER, (), 0, ID_KEPT, id="last header that a follower saw"),
        pytest.param(NEW, HEADER, (60,), 8, ID_KEPT, id="larger struct"),
        pytest.param(NEW, (0xC0_0000_1000, 0xC0_0000_2000), (60,), 0, ID_KEPT, id="job"),
    ],
)
def test_id_does_not_count_in_a_reply_that_came_after_the_last_collection(
    client, reply_slot, slot, header_words, after_id, more_bytes, state
):
    version, first_words, slot_bytes = REPLIES[client]
    process = Process(version)
    header = process.allocate(64, slot)
    process.put(header, *first_words, *header_words)
    reply = process.allocate(slot_bytes + more_bytes, reply_slot)
    process.put(reply, *first_words, header, LEASE, *after_id)

    assert process.read_state() is state


@pytest.mark.parametrize(
    ("version", "words", "slot", "state"),
    [
        pytest.param(21, (LEASE, 0, 0, 0, 0, 0), NEW, DROPPED, id="request of client 3.5"),
        pytest.param(21, (LEASE, 0, 0, 0, 0, HEAP), NEW, DROPPED, id="the same, with padding"),
        pytest.param(27, (HEAP, LEASE, 0, 0, 0, 11), NEW, DROPPED, id="request of client 3.7"),
        pytest.param(21, (LEASE, 0, 0, 0, 0, 0), SURVIVOR, ID_KEPT, id="standby of that shape"),
        pytest.param(27, (HEAP, LEASE, 0, 0, 0, 0), NEW, ID_KEPT, id="task with empty fields"),
        pytest.param(27, (HEAP, LEASE, 0, 3, 0, 11), NEW, ID_KEPT, id="task with a count"),
        pytest.param(21, (LEASE, 0, 0), NEW, ID_KEPT, id="result without an error"),
        pytest.param(27, (HEAP, 8, LEASE), NEW, ID_KEPT, id="task with a name"),
        pytest.param(27, (HEAP, 9, 16, 5, 5, 1, 0, 0, 0, LEASE), NEW, DROPPED, id="holder's key"),
        pytest.param(27, (HEAP, 9, 16, 5, 6, 1, 0, 0, 0, LEASE), NEW, ID_KEPT, id="other numbers"),
        pytest.param(27, (*[0] * 41, LEASE, 60, 0), NEW, DROPPED, id="padding of a large slot"),
        pytest.param(27, (*[0] * 41, LEASE, 60, 0), SURVIVOR, ID_KEPT, id="the same, surviving"),
        pytest.param(27, (*[0] * 40, LEASE, 0, 0, 0), NEW, ID_KEPT, id="field before the padding"),
        pytest.param(27, (*[0] * 15, LEASE), NEW, ID_KEPT, id="last field of a small struct"),
    ],
)
def test_id_counts_in_a_new_object_with_pointers_unless_the_client_left_it(
    version, words, slot, state
):
    process = Process(version)
    process.put(process.allocate(8 * len(words), slot), *words)

    assert process.read_state() is state
    assert (LEASE in process.reader.collected) == (slot is NEW)


@pytest.mark.parametrize(
    ("text", "slot", "state"),
    [
        (b"%x" % LEASE, SURVIVOR, ID_KEPT),
        (b"%d" % LEASE, SURVIVOR, ID_KEPT),
        (b'{"lease": "%x"}' % LEASE, UNSWEPT, ID_KEPT),
        (b"/workers/%x" % LEASE, SURVIVOR, ID_KEPT),
        (b"\x0a\x10%x" % LEASE, SURVIVOR, ID_KEPT),
        (b"\0\0\0\0\x1c\x0a\x1a/locks/a/%x" % LEASE, SURVIVOR, DROPPED),  # a buffer of gRPC's
        (b"opened lease %x" % LEASE, NEW, DROPPED),
        (b"%x" % LEASE, FREE, DROPPED),
        (b"%x" % (LEASE + 1), SURVIVOR, DROPPED),
    ],
)
def test_id_as_text_spares_the_lease_but_not_its_lock(text, slot, state):
    process = Process()
    process.write(process.allocate(48, slot, spanclass=11), text)

    assert (process.read_state(), process.reader.collected) == (state, {LEASE})


@pytest.mark.parametrize(
    ("place", "state"),
    [
        ("survivor", ID_KEPT),
        ("new object", ID_KEPT),
        ("global variable", ID_KEPT),
        ("frame", ID_KEPT),
        ("freed object", DROPPED),
        ("string", DROPPED),
    ],
)
@pytest.mark.parametrize("target", ["done channel", "context", "context's channel", "tiny block"])
def test_session_is_dropped_only_if_nothing_points_to_its_channel_or_id(target, place, state):
    process = Process()
    block = process.allocate(16, spanclass=5)
    process.put(block, LEASE)
    addresses = {
        "survivor": process.allocate(32),
        "new object": process.allocate(32, NEW),
        "global variable": GLOBALS,
        "frame": process.add_goroutine("runtime.gopark", "main.poll").frames[-1],
        "freed object": process.allocate(32, FREE),
        "string": process.allocate(32, spanclass=9),
    }
    words = {
        "done channel": [process.keep_alive.done],
        "context": [CONTEXT_TYPE, process.keep_alive.context],
        "context's channel": [process.keep_alive.context_done],
        "tiny block": [block],
    }
    process.put(addresses[place], *words[target])

    assert process.read_state() is state
    is_channel = target != "tiny block"
    assert (LEASE in process.reader.collected) == (state is DROPPED or is_channel)
    assert (LEASE in process.reader.watched) == (state is ID_KEPT and is_channel)


@pytest.mark.parametrize(("has_collected", "state"), [(True, ID_KEPT), (False, DROPPED)])
def test_search_for_pointers_is_repeated_only_after_a_collection(has_collected, state):
    process = Process()
    moved = process.allocate(32)
    process.during_searches = [
        *[lambda: None] * 2,  # the searches for the ID
        lambda: process.set_generation(GENERATION + 2 * has_collected),
        lambda: process.put(moved, process.keep_alive.done),
    ]

    assert process.read_state() is state


def test_session_whose_context_is_not_found_is_not_dropped():
    process = Process()
    process.put(process.keep_alive.context + 32, 0)

    assert process.read_state() is NOT_KNOWN


def test_context_does_not_count_if_the_client_has_no_session_ctx():
    process = Process(version=21)
    process.put(process.allocate(32), CONTEXT_TYPE, process.keep_alive.context)

    assert process.read_state() is DROPPED


@pytest.mark.parametrize(
    ("first_word", "after_pointer", "state"),
    [
        pytest.param(int.from_bytes(b"u457", "little"), 4, DROPPED, id="neighboring string"),
        pytest.param(LEASE + 1, 2, ID_KEPT, id="slice of two IDs"),
        pytest.param(1_790_000_000, 3, ID_KEPT, id="struct with a time"),
        pytest.param(ord("A"), 0, ID_KEPT, id="struct with a count"),
    ],
)
def test_id_in_a_blocks_second_word_counts_unless_a_string_is_first(
    first_word, after_pointer, state
):
    process = Process()
    block = process.allocate(16, spanclass=5)
    process.put(block, first_word, LEASE)
    process.put(process.allocate(32), block, after_pointer)

    assert process.read_state() is state


def test_id_that_has_moved_from_a_tiny_block_to_a_new_slice_counts():
    process = Process()
    old, grown = process.allocate(16, spanclass=5), process.allocate(32, NEW, spanclass=9)
    process.put(old, LEASE)
    process.put(grown + 8, LEASE)
    process.put(process.allocate(32), grown, 3, 4)

    assert process.read_state() is ID_KEPT


def test_channel_in_a_dead_slot_is_not_taken_for_the_sessions_own():
    process = Process()
    frame = process.keep_alive.goroutine.frames[-1]
    process.put(frame, 0, process.keep_alive.done)

    assert process.read_state() is NOT_KNOWN


def test_id_counts_after_the_clients_own_copy_in_the_same_chunk():
    process = Process()
    process.put(process.keep_alive.entry + 64, LEASE)

    assert process.read_state() is ID_KEPT


def test_id_counts_in_a_global_variable_with_an_initial_value():
    process = Process()
    process.put(GLOBALS, LEASE)

    assert process.read_state() is ID_KEPT


@pytest.mark.parametrize("place", ["thread's stack", "processor"])
def test_id_does_not_count_where_registers_are_saved(place):
    process = Process()
    processor = process.allocate(16384)
    process.put(processor, PROCESSOR_TYPE)
    process.put(processor + 64 if place == "processor" else GLOBALS + (1 << 20), LEASE)

    assert process.read_state() is DROPPED


def test_id_counts_in_an_object_that_was_new_when_the_search_began():
    process = Process()
    address = process.allocate(8, NEW)
    process.put(address, LEASE)
    process.during_searches = [
        lambda: None,
        lambda: process.change_span(address, sweepgen=GENERATION - 2),
    ]

    assert process.read_state() is ID_KEPT


@pytest.mark.parametrize(
    ("function", "state"),
    [
        ("main.standBy", ID_KEPT),
        ("example.com/library.Poll", ID_KEPT),
        ("runtime.asyncPreempt", ID_KEPT),
        ("runtime.selectgo", DROPPED),
        (f"{CLIENT}.(*kv).Do", DROPPED),
    ],
)
@pytest.mark.parametrize(
    "offset", [0, FRAME_BYTES - 8, FRAME_BYTES + 16], ids=["first", "last", "argument"]
)
def test_id_counts_in_a_frame_outside_the_runtime_and_the_client(function, state, offset):
    process = Process()
    goroutine = process.add_goroutine("runtime.gopark", function, "runtime.main")
    process.put(goroutine.frames[1] + offset, LEASE)

    assert process.read_state() is state


@pytest.mark.parametrize(
    ("function", "is_collected"), [("net/http.Serve", True), ("main.f", False)]
)
def test_id_in_a_frame_of_the_standard_library_spares_only_the_lease(function, is_collected):
    process = Process()
    process.put(process.add_goroutine("runtime.gopark", function).frames[1] + 16, LEASE)

    assert (process.read_state(), bool(process.reader.collected)) == (ID_KEPT, is_collected)


def test_only_stacks_that_have_a_match_or_have_run_are_read(monkeypatch):
    process, read = Process(), []
    idle, busy = (process.add_goroutine("runtime.gopark", "main.serve") for _ in range(2))
    read_stack = GoProcess.read_stack
    monkeypatch.setattr(
        GoProcess, "read_stack", lambda *args: read.append(args[1].address) or read_stack(*args)
    )
    process.during_searches = [lambda: busy.change(run_count=1)]

    assert process.read_state() is DROPPED
    assert (idle.address in read, busy.address in read) == (False, True)


def test_id_counts_on_a_stack_that_got_it_after_the_search_had_passed():
    process = Process()
    goroutine = process.add_goroutine("runtime.gopark", "main.standBy")
    entries = find_kept_alive(process, {LEASE}, 8, math.inf).entries
    reader = SessionReader(process.open(), entries)
    reader.find_kept()
    goroutine.change(run_count=1)
    process.put(goroutine.frames[1] + 16, LEASE)
    process.during_searches = [lambda: process.put(goroutine.frames[1] + 16, 0)]

    reader.find_dropped()

    assert reader.states == {LEASE: ID_KEPT}


def test_kept_session_is_found_while_its_goroutine_takes_a_reply():
    process = Process()
    process.put_session(process.allocate(64))
    process.put(process.keep_alive.channel + process.program.channel_receivers, 0)

    assert process.read_state() is KEPT


@pytest.mark.parametrize(
    ("change", "state"),
    [
        ({}, DROPPED),
        ({"status": Status.SYSCALL}, DROPPED),
        ({"status": Status.DEAD}, DROPPED),
        ({"status": 2}, ID_KEPT),  # running
        ({"status": 8}, ID_KEPT),  # its stack is being copied
        ({"saved_pc": 5}, ID_KEPT),
        ({"saved_sp": 0}, ID_KEPT),
    ],
    ids=str,
)
def test_runtimes_part_of_a_stack_counts_only_if_it_cannot_be_unwound(change, state):
    process = Process()
    goroutine = process.add_goroutine("runtime.gopark", "main.work", **change)
    process.put(goroutine.stack_start, LEASE)
    process.put(goroutine.frames[0], LEASE)

    assert process.read_state() is state


@pytest.mark.parametrize("status", [Status.RUNNABLE, Status.SYSCALL, Status.LEAKED, 0x1004])
def test_id_counts_in_any_live_goroutine(status):
    process = Process()
    process.add_goroutine("runtime.gopark", "main.exited", status=Status.DEAD)
    process.put(process.add_goroutine("main.work", status=status).frames[0], LEASE)

    assert process.read_state() is ID_KEPT


@pytest.mark.parametrize(
    ("function", "state"),
    [
        (f"{CLIENT}.(*lessor).KeepAlive.gowrap1", DROPPED),
        (f"{CLIENT}/concurrency.stm.func1", ID_KEPT),
    ],
)
def test_only_the_clients_loops_are_not_searched(function, state):
    process = Process()
    process.put(process.add_goroutine(function, status=2).frames[0], LEASE)

    assert process.read_state() is state


def test_nothing_is_dropped_if_a_stack_cannot_be_copied():
    process = Process()
    process.add_goroutine("main.work", status=2, stack_end=0)

    assert process.read_state() is NOT_KNOWN
