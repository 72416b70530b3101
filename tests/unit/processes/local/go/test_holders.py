"""Which fact two reads of a process's goroutines give a mutex, and who refers to its key."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.evidence.holder_state import MIN_HANG_S, HeldMutex, HolderFact
from lockdoctor.core.evidence.process_data import Frame
from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.local.go.heap import SlotState
from lockdoctor.processes.local.go.holders import HolderFinder, Worker, Workers, read_workers
from lockdoctor.processes.local.go.process import Goroutine, Status
from lockdoctor.processes.local.go.references import KeyTexts, find_keys_without_text
from tests.support.fakes.go_process import CLIENT, FakeGoMemory

LEASE = 0x694D_A2AF_2190_1807
KEY = b"/team/locks/a/%x" % LEASE
MUTEX = HeldMutex(KEY, LEASE)
NOW = 10_000.0
STACK = (Frame("main.bake", "ovens.go:57"),)
_, _, WAITS_FOR_LOCK, RAN, WAITING = HolderFact


def worker(number=2, *, runs=0, parent=1, status=Status.WAITING, dated_s=0, **fields):
    """Return a goroutine with the lock. Go dates its wait `dated_s` ago, unless that is 0."""
    since_ns = int((NOW - dated_s) * 1e9) if dated_s else 0
    goroutine = Goroutine(0, number, parent, status, 0, runs, since_ns, *[0] * 7)
    return Worker(goroutine, frozenset({KEY}), STACK)._replace(**fields)


def child(number=3, parent=2, **fields):
    return worker(number, parent=parent, targets=frozenset(), **fields)


def describe(first, last=None, *, apart_s=40, mutex=MUTEX, is_shared=False, shares_clock=True):
    def read(workers, at):
        by_id = {worker.goroutine.id: worker for worker in workers}
        return Workers(at, at, frozenset({KEY}), by_id, shares_clock)

    finder = HolderFinder(read(first, NOW - apart_s), read(last or first, NOW))
    return finder.describe(mutex, is_shared=is_shared, watchers=())


@pytest.mark.parametrize(
    ("apart_s", "dated_s", "fact", "waited_s"),
    [
        (9, 0, None, 0),
        (10, 0, WAITING, 10),
        (40, 150, WAITING, 40),
        (40, 300, WAITING, 180),
        (0, 300, WAITING, 180),
        (0, 125, None, 0),
    ],
)
def test_wait_is_the_time_between_reads_or_gos_figure_less_two_minutes(
    apart_s, dated_s, fact, waited_s
):
    state = describe([worker(dated_s=dated_s)], apart_s=apart_s)

    assert (state.fact, state.waited_s, state.stack) == (fact, waited_s, STACK)


def test_gos_figure_is_ignored_in_another_time_namespace():
    assert describe([worker(dated_s=900)], shares_clock=False).waited_s == 40


def test_goroutine_whose_count_of_runs_has_wrapped_ran_if_its_date_is_gone():
    assert describe([worker(dated_s=900)], [worker()]).fact is RAN


@pytest.mark.parametrize("is_first", [True, False])
def test_wait_for_another_lock_in_either_read_comes_before_a_run(is_first):
    first, last = worker(is_in_lock=is_first), worker(runs=1, is_in_lock=not is_first)

    assert describe([first], [last]).fact is WAITS_FOR_LOCK


@pytest.mark.parametrize("first", [[], [child(2)]], ids=["started since", "came by since"])
def test_goroutine_must_have_the_lock_in_both_reads(first):
    assert describe(first, [worker()]) is None


@pytest.mark.parametrize("is_shared", [True, False])
def test_session_counts_only_if_it_is_not_shared(is_shared):
    assert (
        describe([worker(targets=frozenset({LEASE}))], is_shared=is_shared) is None
    ) == is_shared


@pytest.mark.parametrize(("apart_s", "fact"), [(0, RAN), (40, WAITING)])
def test_run_that_a_recent_scan_saw_counts_only_if_this_one_was_too_brief(apart_s, fact):
    mutex = MUTEX._replace(has_run_recently=True)

    assert describe([worker()], apart_s=apart_s, mutex=mutex).fact is fact


def test_hang_is_no_longer_than_that_of_a_child_and_none_beside_a_running_grandchild():
    first = [worker(dated_s=900), child(dated_s=300)]

    hang = describe(first)
    heartbeat = describe(first, [*first, child(4, parent=3)])

    assert (hang.is_possible_hang, hang.waited_s) == (True, 180)
    assert (heartbeat.is_possible_hang, heartbeat.has_running_children) == (False, True)


@given(
    st.lists(
        st.tuples(
            st.booleans(),
            st.sampled_from([Status.WAITING, Status.SYSCALL, Status.RUNNABLE]),
            st.integers(0, 900),
        ),
        min_size=1,
        max_size=4,
    ),
    st.integers(0, 100),
)
def test_holder_is_hung_only_if_every_goroutine_with_the_lock_is_blocked_for_long(
    goroutines, apart_s
):
    first = [worker(n, dated_s=dated_s) for n, (_, _, dated_s) in enumerate(goroutines, 2)]
    last = [
        worker(n, runs=has_run, status=status, dated_s=dated_s)
        for n, (has_run, status, dated_s) in enumerate(goroutines, 2)
    ]

    state = describe(first, last, apart_s=apart_s)

    assert (state.fact is RAN) == any(has_run for has_run, _, _ in goroutines)
    assert state.is_possible_hang == all(
        not has_run and status is Status.WAITING and max(apart_s, dated_s - 120) >= MIN_HANG_S
        for has_run, status, dated_s in goroutines
    )


# References


def put_text(memory, text=KEY, state=SlotState.SURVIVOR, offset=0):
    address = memory.allocate(8192, state, spanclass=3) + offset
    memory.write(address, text)
    return address


@pytest.mark.parametrize(
    ("function", "slot", "hops", "has_lock"),
    [
        ("main.bake", 0, 0, True),
        ("main.bake", 0, 2, True),
        ("main.bake", 0, 3, False),
        ("main.bake", 16, 1, False),  # a dead slot
        (f"{CLIENT}.(*kv).Do", 0, 1, False),
    ],
)
def test_goroutine_has_a_lock_through_a_live_pointer_and_two_hops(function, slot, hops, has_lock):
    memory = FakeGoMemory()
    words = put_text(memory), len(KEY)
    for _ in range(hops):
        memory.put(address := memory.allocate(64), *words)
        words = (address,)
    goroutine = memory.add_goroutine("runtime.gopark", function, "main.serve")
    memory.put(goroutine.frames[1] + slot, *words)

    workers = read_workers(memory.open(), [MUTEX]).by_id.values()

    assert [worker.targets for worker in workers if worker.targets] == [{KEY}] * has_lock


@pytest.mark.parametrize(
    ("change", "is_dropped"),
    [
        ({}, False),
        ({"state": SlotState.NEW}, False),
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

    assert find_keys_without_text(memory.open(), [KEY]) == ({KEY} if is_dropped else set())


@pytest.mark.parametrize("before_end", [1, 9, 16, 30])
def test_key_that_straddles_two_chunks_is_found(before_end):
    memory, key = FakeGoMemory(), KEY.rjust(16 + before_end, b"/")[-(16 + max(before_end, 2)) :]
    start = memory.add_span(48, survivors=[85])  # this slot begins 16 bytes before a page's end
    memory.write(start + 85 * 48, key)

    assert find_keys_without_text(memory.open(), [key]) == set()


def test_no_mutex_is_dropped_if_memory_was_skipped():
    class SwappedMemory(FakeGoMemory):
        def list_regions(self, *, with_files=False):
            self.skipped.append(range(4096))
            return super().list_regions(with_files=with_files)

    with pytest.raises(ProcessReadError, match="swapped"):
        find_keys_without_text(SwappedMemory().open(), [KEY])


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
