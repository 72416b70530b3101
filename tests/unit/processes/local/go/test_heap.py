"""Reading the allocation bits of a synthetic Go heap."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.local.go.heap import PAGE_BYTES, Slot, SlotState
from tests.support.fakes.go_process import (
    GENERATION,
    GLOBALS,
    SPAN_FIELDS_1_22,
    FakeGoMemory,
    FakeGoProgram,
)

UNKNOWN = Slot(SlotState.UNKNOWN)


def find_heap(memory):
    return memory.open().heap


@given(
    version=st.sampled_from([21, 27]),
    slot_bytes=st.sampled_from([8, 48, 64, 1408, 5 * PAGE_BYTES]),
    arena=st.integers(0, 60),
    data=st.data(),
)
def test_slot_is_free_only_if_it_neither_survived_nor_was_allocated_since(
    version, slot_bytes, arena, data
):
    slot_count = max(1, PAGE_BYTES // slot_bytes)
    indexes = st.integers(0, slot_count - 1)
    survivors, free_index = data.draw(st.sets(indexes)), data.draw(st.integers(0, slot_count))
    index = data.draw(indexes | st.sampled_from([max(0, free_index - 1), free_index % slot_count]))
    memory = FakeGoMemory(version)
    start = memory.add_span(slot_bytes, survivors, free_index, arena=arena)
    address = start + index * slot_bytes + data.draw(st.integers(0, slot_bytes - 1))

    slot = find_heap(memory).read_slot(address)

    unmarked = SlotState.NEW if index < free_index else SlotState.FREE
    assert slot == Slot(
        SlotState.SURVIVOR if index in survivors else unmarked,
        start + index * slot_bytes,
        slot_bytes,
    )


def test_green_teas_mark_bits_at_the_end_of_a_span_are_no_slot():
    memory = FakeGoMemory()
    start = memory.add_span(64, survivors=[125], nelems=126)
    heap = find_heap(memory)

    assert heap.read_slot(start + 126 * 64 - 1).state is SlotState.SURVIVOR
    assert heap.read_slot(start + 126 * 64) == Slot(SlotState.FREE)


@pytest.mark.parametrize(
    "fields",
    [
        pytest.param({"sweepgen": GENERATION - 1}, id="paused in a sweep that frees nothing"),
        pytest.param({"startAddr": 0, "state": 0}, id="zeros"),
        pytest.param({"startAddr": 12345, "state": 0}, id="no mspan"),
        pytest.param({"allocCount": 2}, id="sweep or allocation half done"),
        pytest.param({"allocBits": 8}, id="bits not mapped"),
        pytest.param({"elemsize": 0}, id="span not set up"),
    ],
)
def test_slot_of_an_unusable_span_is_never_free(fields):
    memory = FakeGoMemory()
    start = memory.add_span(64, survivors=[7], **fields)

    assert find_heap(memory).read_slot(start) == UNKNOWN


@pytest.mark.parametrize("fields", [{"state": 0}, {"startAddr": 0xC0_0100_0000}])
def test_page_is_free_once_its_mspan_is_dead_or_has_other_pages(fields):
    memory = FakeGoMemory()
    start = memory.add_span(64, survivors=[0], **fields)

    assert find_heap(memory).read_slot(start) == Slot(SlotState.FREE)


@pytest.mark.parametrize(
    ("lag", "state"),
    [(0, SlotState.NEW), (3, SlotState.NEW), (-2, SlotState.UNSWEPT), (1, SlotState.UNSWEPT)],
)
def test_unmarked_object_is_new_only_once_its_span_is_swept(lag, state):
    memory = FakeGoMemory()
    start = memory.add_span(64, free_index=1, sweepgen=GENERATION + lag)

    assert find_heap(memory).read_slot(start).state is state


def test_span_is_read_again_only_after_a_refresh():
    memory = FakeGoMemory()
    start, heap = memory.add_span(64), find_heap(memory)
    heap.read_slot(start)
    memory.change_span(start, freeindex=1, allocCount=1)

    assert heap.read_slot(start).state is SlotState.FREE
    heap.refresh()
    assert heap.read_slot(start).state is SlotState.NEW


@pytest.mark.parametrize(("sweep_count", "state"), [(2, SlotState.FREE), (99, SlotState.UNKNOWN)])
def test_span_that_is_swept_during_a_read_is_read_again(sweep_count, state):
    class SweptMemory(FakeGoMemory):
        generations = iter(())

        def read(self, address, size):
            if generation := next(self.generations, None):
                self.change_span(start, sweepgen=GENERATION + 3 * (generation % 2))
            return super().read(address, size)

    memory = SweptMemory()
    start = memory.add_span(64)
    heap = find_heap(memory)
    memory.generations = iter([0, 0, *range(1, sweep_count + 1)])  # after the span is looked up

    assert heap.read_slot(start).state is state


@pytest.mark.parametrize("address", [0, GLOBALS, 0xC0_0200_0000, (1 << 64) - 1])
def test_address_without_a_span_is_outside_the_heap(address):
    assert find_heap(FakeGoMemory()).read_slot(address) == Slot(SlotState.OUTSIDE)


@pytest.mark.parametrize(("actual", "assumed"), [(21, 27), (27, 21)])
def test_heap_of_another_layout_is_not_found(actual, assumed):
    memory = FakeGoMemory(actual)
    memory.program.span = FakeGoProgram(assumed).span

    with pytest.raises(ProcessReadError, match="its heap"):
        memory.open()


def test_search_for_the_heap_stops_at_its_deadline():
    with pytest.raises(ProcessReadError, match="too long"):
        FakeGoMemory().open(until=0)


@given(st.dictionaries(st.sampled_from(sorted(SPAN_FIELDS_1_22)), st.integers(0, (1 << 64) - 1)))
def test_span_with_any_fields_never_has_a_survivor_in_a_free_slot(changes):
    memory = FakeGoMemory()
    fields = {name: value % 256 ** SPAN_FIELDS_1_22[name][1] for name, value in changes.items()}
    start = memory.add_span(64, survivors=[0], **fields)

    slot = find_heap(memory).read_slot(start)

    is_free_slot = slot.state is SlotState.FREE and slot.size_bytes
    assert not is_free_slot or {"allocBits", "allocCount"} <= fields.keys()
