"""Reading the goroutines of a synthetic Go process that keeps changing them."""

import pytest

from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.local.go.heap import PAGE_BYTES, SlotState
from tests.support.fakes.go_process import FRAME_BYTES, GLOBALS, FakeGoMemory

RUNNING = 2


class BusyMemory(FakeGoMemory):
    """A process that does something right after each read of some addresses."""

    watched = range(0)

    def after_reading(self, addresses, change):
        self.watched, self.change = addresses, change

    def read(self, address, size):
        data = super().read(address, size)
        if address in self.watched:
            self.change()
        return data


def start_worker(**fields):
    memory = BusyMemory()
    worker = memory.add_goroutine("runtime.gopark", "main.work", **fields)
    process = memory.open()
    return memory, worker, lambda: process.read_stack(process.read_goroutine(worker.address))


@pytest.mark.parametrize("change", [None, "runs", "writes"])
def test_stack_is_unwound_only_if_it_held_still(change):
    memory, worker, read_stack = start_worker()
    counts = iter(range(1, 100))
    changes = {
        None: lambda: None,
        "runs": lambda: worker.change(run_count=next(counts)),
        "writes": lambda: memory.put(worker.frames[1], next(counts)),
    }
    memory.after_reading(
        range(worker.stack_start, worker.stack_start + PAGE_BYTES), changes[change]
    )

    stack = read_stack()

    assert (stack.frames is None, len(stack.data) == PAGE_BYTES) == (bool(change), bool(change))


def test_whole_stack_is_read_again_where_it_has_moved():
    memory, worker, read_stack = start_worker(status=RUNNING)
    moved = memory.allocate(PAGE_BYTES, SlotState.STACK)
    memory.write(moved, b"the ID")
    memory.after_reading(
        [worker.stack_start], lambda: worker.change(stack_start=moved, stack_end=moved + PAGE_BYTES)
    )

    stack = read_stack()

    assert (stack.start, stack.data[:6], stack.goroutine.stack_start) == (moved, b"the ID", moved)


def test_list_is_read_again_if_it_has_outgrown_its_array():
    memory = BusyMemory()
    process, old_array = memory.open(), memory.goroutine_array

    def grow():
        memory.goroutine_array = memory.allocate(PAGE_BYTES)
        memory.add_goroutine("main.work")

    memory.after_reading([old_array], grow)

    assert [goroutine.id for goroutine in process.list_goroutines()] == [1, 2, 3]


@pytest.mark.parametrize("decoy", ["shorter", "longer", "without main", "of other things"])
def test_only_the_runtimes_own_slice_is_taken_for_the_list(decoy):
    memory = FakeGoMemory()
    worker = memory.add_goroutine("main.work")
    workers, things, thing = map(memory.allocate, (32, 32, 480))
    memory.put(workers, *[worker.address] * 4)
    memory.put(things, *[thing] * 4)
    memory.put(thing, 1)  # where a goroutine has its ID
    slices = {
        "shorter": (memory.goroutine_array, 2, 9),
        "longer": (memory.goroutine_array, 4, 9),
        "without main": (workers, 4, 4),
        "of other things": (things, 4, 4),
    }
    memory.put(GLOBALS + 64, *slices[decoy])

    assert [goroutine.id for goroutine in memory.open().list_goroutines()] == [1, 2, 3]


@pytest.mark.parametrize("is_cleared", [False, True])
def test_collectors_copy_of_the_list_hides_no_goroutine(is_cleared):
    memory = FakeGoMemory()
    copy_at = GLOBALS + 0x1800  # after runtime.allgs, as in a real binary
    memory.put(copy_at, memory.goroutine_array, 2, 2)
    process = memory.open()
    memory.add_goroutine("main.work")
    if is_cleared:
        memory.put(copy_at, 0, 0, 0)

    assert [goroutine.id for goroutine in process.list_goroutines()] == [1, 2, 3]


def test_stack_that_ends_too_early_is_not_unwound():
    memory = FakeGoMemory()
    worker = memory.add_goroutine("runtime.gopark", "main.work", "main.serve")
    memory.put(worker.frames[0] + FRAME_BYTES, memory.program.add_function("runtime.goexit") + 1)
    process = memory.open()

    assert process.read_stack(process.read_goroutine(worker.address)).frames is None


def test_list_with_a_gap_is_not_taken_for_all_goroutines():
    memory = FakeGoMemory()
    process = memory.open()
    memory.put(memory.goroutine_array + 8, 0)

    with pytest.raises(ProcessReadError, match="changed too fast"):
        process.list_goroutines()
