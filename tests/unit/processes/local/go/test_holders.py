"""Which goroutine of a synthetic Go process has a lock, and how long it has waited."""

import math
import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.evidence.holder_state import HeldMutex, HolderFact
from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.local.go.holders import HolderReader
from lockdoctor.processes.local.go.keepalives import find_kept_alive
from lockdoctor.processes.local.go.process import Status
from lockdoctor.processes.local.go.sessions import SessionReader
from lockdoctor.processes.local.go.workers import MAX_STARTED, Census
from tests.support.fakes.go_process import (
    CLIENT,
    DEFERRED_BITS,
    DEFERRED_SLOT,
    GLOBALS,
    FakeGoMemory,
    FakeKeepAlive,
)

LEASE = 0x694D_A2AF_2190_1807
KEY = b"/team/locks/a/%x" % LEASE
MAKER_ID, RUNNING = 77, 2
_, _, WAITS_FOR_LOCK, RAN, WAITING = HolderFact


class Process(FakeGoMemory):
    """A process with a locked Mutex, to which nothing points so far."""

    def __init__(self, *, searches_back=False):
        super().__init__()
        self.heap_bytes = 0 if searches_back else 1 << 40
        self.keep_alive = FakeKeepAlive(self, LEASE)
        self.keep_alive.goroutine.change(parent_id=MAKER_ID)
        self.session = self.wrap(0, self.wrap(60, 0), LEASE, 0, 0, 0, self.keep_alive.done)
        self.mutex_words = self.session, *self.add_string(KEY[:-16]), *self.add_string(KEY), 5
        self.mutex = self.wrap(*self.mutex_words)
        self.searches = 0

    def add_string(self, text):
        self.write(address := self.allocate(32, spanclass=9), text)
        return address, len(text)

    def wrap(self, *words, size_bytes=64):
        self.put(address := self.allocate(size_bytes), *words)
        return address

    def defer(self, pointer, function="main.bake", waits_in="runtime.gopark", **fields):
        """Add a goroutine that has a pointer in a deferred call."""
        goroutine = self.add_goroutine(waits_in, function, **fields)
        self.put(goroutine.frames[1] + DEFERRED_SLOT, pointer, 1)
        return goroutine

    def keep(self, pointer, function="main.tick", offset=0, **fields):
        """Add a goroutine that has a pointer in a variable, which is live at offset 0."""
        goroutine = self.add_goroutine("runtime.gopark", function, **fields)
        self.put(goroutine.frames[1] + offset, pointer)
        return goroutine

    def list_regions(self, *, with_files=False):
        self.searches += with_files
        return super().list_regions(with_files=with_files)

    def mark(self, ago_s):
        """Do the first read of a scan that began some time ago."""
        census = Census.take(self.open())
        return census._replace(ended_at=census.ended_at - ago_s)

    def read_states(self, first=None):
        entries = find_kept_alive(self, {LEASE}, 8, math.inf).entries
        self.sessions, self.searches = SessionReader(self.open(), entries), 0
        return HolderReader(self.sessions, first).read([HeldMutex(KEY, LEASE)])

    def read_state(self, first=None):
        return dict(self.read_states(first)).get(KEY)

    def name_holder(self):
        state = self.read_state()
        return state and state.stack[0].function


@pytest.fixture(params=[False, True], ids=["forward", "backward"])
def process(request):
    return Process(searches_back=request.param)


@pytest.mark.parametrize(("wrappers", "has_lock"), [(0, True), (1, True), (2, True), (3, False)])
def test_deferred_call_has_a_lock_through_two_wrappers(process, wrappers, has_lock):
    pointer = process.mutex
    for _ in range(wrappers):
        pointer = process.wrap(0, pointer)
    process.defer(pointer)

    assert process.name_holder() == ("main.bake" if has_lock else None)


def test_deferred_call_that_is_no_longer_pending_has_no_lock(process):
    process.put(process.defer(process.mutex).frames[1] + DEFERRED_BITS, 0)

    assert process.name_holder() is None


def test_deferred_call_of_a_loop_has_a_lock(process):
    other = process.wrap(0, process.wrap(process.mutex, 0))
    process.add_goroutine("runtime.gopark", "main.bake", deferred_call=other)

    assert process.name_holder() == "main.bake"


@pytest.mark.parametrize(
    ("function", "offset", "number", "has_lock"),
    [
        ("main.bake", 0, MAKER_ID, True),
        ("main.bake", 0, MAKER_ID + 1, False),
        ("main.bake", 16, MAKER_ID, False),  # a dead slot
        (f"{CLIENT}.(*kv).Do", 0, MAKER_ID, False),
        ("example.com/locks.keep", 0, MAKER_ID, False),
    ],
)
@pytest.mark.parametrize("target", ["mutex", "session"])
def test_only_the_maker_has_a_lock_by_a_live_variable(
    process, target, function, offset, number, has_lock
):
    process.keep(getattr(process, target), function, offset, id=number)

    assert process.name_holder() == (function if has_lock else None)


def test_maker_has_no_lock_through_the_mutex_of_another(process):
    words = process.session, *process.add_string(b"/team/locks/b/"), *process.add_string(b"\0"), 0
    process.defer(process.wrap(*words), id=MAKER_ID)

    assert process.name_holder() is None


def test_mutex_on_a_stack_is_that_goroutines(process):
    process.put(
        process.add_goroutine("runtime.gopark", "main.bake").frames[1], *process.mutex_words
    )

    assert process.name_holder() == "main.bake"


@pytest.mark.parametrize(
    ("sharer", "plain_has_lock", "closure_has_lock"),
    [
        ("ticker", False, False),
        ("object", False, True),
        ("global variable", False, True),
        ("crowd of objects", False, False),
        ("dead slot", True, True),
        ("library's keeper", True, True),
    ],
)
@pytest.mark.parametrize("is_closure", [False, True])
def test_wrapper_that_others_have_is_no_handle(
    process, sharer, plain_has_lock, closure_has_lock, is_closure
):
    service = process.wrap(is_closure and process.program.add_function("main.f"), process.mutex)
    process.defer(service)
    {
        "ticker": lambda: process.keep(service),
        "object": lambda: process.wrap(service),
        "global variable": lambda: process.put(GLOBALS, service),
        "crowd of objects": lambda: process.wrap(*[service] * 1000, size_bytes=8192),
        "dead slot": lambda: process.keep(service, offset=16),
        "library's keeper": lambda: process.keep(service, "example.com/locks.keep"),
    }[sharer]()

    assert bool(process.name_holder()) == (closure_has_lock if is_closure else plain_has_lock)


def test_pointer_to_a_field_of_a_service_leads_nowhere(process):
    process.defer(process.wrap(0, 0, process.mutex) + 8)

    assert process.name_holder() is None


@pytest.mark.parametrize(("number", "fact"), [(MAKER_ID, RAN), (MAKER_ID + 1, None)])
def test_match_on_the_cpu_is_a_run_of_the_maker_or_no_fact(process, number, fact):
    process.defer(process.mutex)
    process.keep(process.mutex, offset=16, status=RUNNING, id=number)

    state = process.read_state()

    assert (state and state.fact) is fact


@given(st.data())
def test_search_back_gives_the_holder_of_the_walk_from_every_stack(data):
    objects = data.draw(st.lists(st.lists(st.integers(0, 9), min_size=1, max_size=2), max_size=4))
    ways = st.sampled_from([Process.defer, Process.keep])
    goroutines = data.draw(st.lists(st.tuples(ways, st.integers(0, 9)), min_size=1, max_size=3))

    def name_holder(*, searches_back):
        process = Process(searches_back=searches_back)
        pointers = [process.mutex, process.session]
        for fields in objects:
            pointers.append(process.wrap(0, *(pointers[n % len(pointers)] for n in fields)))
        for number, (add, n) in enumerate(goroutines, MAKER_ID):
            add(process, pointers[n % len(pointers)], f"main.f{number}", id=number)
        return process.name_holder()

    assert name_holder(searches_back=True) == name_holder(searches_back=False)


@pytest.mark.parametrize(("wrappers", "searches"), [(0, 0), (1, 1)])
def test_large_heap_is_searched_only_for_a_wrapper(wrappers, searches):
    process = Process()
    process.defer(process.wrap(0, process.mutex) if wrappers else process.mutex)

    assert (process.name_holder(), process.searches) == ("main.bake", searches)


def test_handle_whose_search_runs_out_of_time_gives_no_fact():
    class Slow(Process):
        def list_regions(self, *, with_files=False):
            if with_files:
                self.sessions.process._until = 0
            return super().list_regions(with_files=with_files)

    process = Slow()
    process.defer(process.wrap(0, process.mutex))

    with pytest.raises(ProcessReadError, match="too long"):
        next(process.read_states())


# Waits


def dated(seconds_ago):
    return {"waiting_since_ns": int((time.monotonic() - seconds_ago) * 1e9)} if seconds_ago else {}


@pytest.fixture
def clock(monkeypatch):
    """The machine may have booted less than a test's longest wait ago."""
    monkeypatch.setattr(time, "monotonic", lambda: 10_000.0)


@pytest.mark.usefixtures("clock")
@pytest.mark.parametrize(
    ("apart_s", "dated_s", "fact", "waited_s"),
    [
        (9, 0, None, 9),
        (10, 0, WAITING, 10),
        (40, 150, WAITING, 40),
        (40, 300, WAITING, 180),
        (0, 300, WAITING, 180),
        (0, 125, None, 5),
    ],
)
def test_wait_is_the_time_between_reads_or_gos_figure_less_two_minutes(
    apart_s, dated_s, fact, waited_s
):
    process = Process()
    process.defer(process.mutex, **dated(dated_s))

    state = process.read_state(process.mark(apart_s))

    assert (state.fact, state.waited_s) == (fact, waited_s)


@pytest.mark.usefixtures("clock")
def test_gos_figure_and_timers_are_ignored_in_another_time_namespace():
    process = Process()
    process.shares_clock = lambda: False
    sleeper = process.defer(process.mutex, waits_in="time.Sleep", **dated(900))
    process.put(sleeper.address + 128, process.wrap(0, 0, 0, 10_014 * 10**9))

    state = process.read_state(process.mark(40))

    assert (state.waited_s, state.timer_s) == (40, None)


@pytest.mark.usefixtures("clock")
@pytest.mark.parametrize("change", [{"run_count": 1}, {"waiting_since_ns": 0}], ids=str)
def test_goroutine_ran_if_its_count_has_grown_or_its_date_is_gone(change):
    process = Process()
    holder = process.defer(process.mutex, **dated(900))
    first = process.mark(40)
    holder.change(**change)

    assert process.read_state(first).fact is RAN


def test_goroutine_that_started_since_the_first_read_has_no_lock():
    process = Process()
    first = process.mark(40)
    process.defer(process.mutex)

    assert process.read_state(first) is None


@pytest.mark.parametrize(
    ("function", "status", "wait"),
    [
        ("runtime.chansend", Status.WAITING, "to send on a channel"),
        ("runtime.chansend", Status.RUNNABLE, ""),
        ("os.(*Process).Wait", Status.SYSCALL, "for a child process"),
    ],
)
def test_wait_is_named_only_while_it_lasts(function, status, wait):
    process = Process()
    process.defer(process.mutex, waits_in=function, status=status)

    assert process.read_state().wait == wait


def test_goroutine_in_lock_waits_for_another_lock():
    process = Process()
    process.defer(process.mutex, waits_in=f"{CLIENT}/concurrency.(*Mutex).Lock")

    assert process.read_state().fact is WAITS_FOR_LOCK


@pytest.mark.usefixtures("clock")
@pytest.mark.parametrize(("function", "timer_s"), [("time.Sleep", 5), ("runtime.selectgo", 14)])
def test_timer_is_that_of_the_sleep_or_the_soonest_of_the_channels(function, timer_s):
    process, case = Process(), 0

    def add_timer(due_s):
        return process.wrap(0, 0, 0, due_s and (10_000 + due_s) * 10**9)

    for timer in (add_timer(540), 0, add_timer(14), add_timer(0)):
        case = process.wrap(*[0] * 9, case, 0, process.wrap(0, 0, 0, 0, timer), size_bytes=112)
    holder = process.defer(process.mutex, waits_in=function)
    process.put(holder.address + 128, add_timer(5), case if function != "time.Sleep" else 0)

    assert process.read_state().timer_s == timer_s


@pytest.mark.usefixtures("clock")
def test_grandchild_that_ran_is_found_among_more_children_than_are_read():
    process = Process()
    process.defer(process.mutex, waits_in="sync.(*WaitGroup).Wait", id=500, **dated(900))
    for number in range(1000, 1000 + MAX_STARTED):
        process.add_goroutine(
            "runtime.chansend", "main.feed", id=number, parent_id=500, **dated(900)
        )
    last = process.add_goroutine("time.Sleep", "main.beat", id=2000, parent_id=1000)
    first = process.mark(40)
    last.change(run_count=1)

    state = process.read_state(first)

    groups = [(group.goroutines, group.has_run) for group in state.started]
    assert groups == [(1, True), (MAX_STARTED - 1, False)]
    assert (state.has_more_started, state.is_possible_hang) == (True, False)
