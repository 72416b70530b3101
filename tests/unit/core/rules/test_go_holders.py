"""Which goroutine has a Go mutex, and which fact that gives its hold."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.evidence.goroutines import MAIN_GOROUTINE, End, MutexRead, Path, Worker
from lockdoctor.core.evidence.holder_state import MIN_HANG_S, HeldMutex, HolderFact, HolderState
from lockdoctor.core.evidence.process_data import Frame
from lockdoctor.core.evidence.waits import name_wait
from lockdoctor.core.rules.go_holders import choose_holder, describe_holder

SESSION_DROPPED, MUTEX_DROPPED, WAITS_FOR_LOCK, RAN, WAITING = HolderFact
MUTEX, TEXT, SESSION = End
GROUP, SEND, HTTP = "for a WaitGroup", "to send on a channel", "for an HTTP reply"


def worker(number, function="work", **fields):
    return Worker(id=number, stack=(Frame(f"main.{function}", f"a.go:{number}"),), **fields)


MAKER, JOB, OTHER = worker(2), worker(3), worker(4)
ON_CPU = Worker(id=5, has_run=True)


def read(*paths, maker_id=MAKER.id, is_session_reused=False, has_key_with_value=False, **fields):
    mutex = HeldMutex(b"/l/a/1", 1, is_session_reused, has_key_with_value)
    mutex = mutex._replace(recent=fields.pop("recent", None))
    return MutexRead(mutex=mutex, maker_id=maker_id, **{"paths": paths} | fields)


def deferred(who, wrappers=0, end=MUTEX, **fields):
    return Path(who, end, wrappers, is_deferred=True, **fields)


def state_of(holder, **fields):
    return describe_holder(read(deferred(holder), **fields))


def fact_of(mutex_read):
    state = describe_holder(mutex_read)
    return state and state.fact


@pytest.mark.parametrize(
    ("path", "has_lock"),
    [
        pytest.param(deferred(JOB), True, id="deferred Unlock"),
        pytest.param(deferred(JOB, 2), True, id="deferred release of a handle"),
        pytest.param(deferred(JOB, end=TEXT), True, id="deferred Delete"),
        pytest.param(Path(JOB, MUTEX, is_on_stack=True), True, id="Mutex on its stack"),
        pytest.param(Path(MAKER, MUTEX, 1), True, id="maker"),
        pytest.param(Path(MAKER, SESSION), True, id="maker that will call Close"),
        pytest.param(Path(JOB, MUTEX), False, id="shutdown handler"),
        pytest.param(Path(JOB, TEXT), False, id="observer of the key"),
        pytest.param(deferred(JOB, end=SESSION), False, id="next user of a pooled session"),
        pytest.param(deferred(JOB, 1, is_private=False), False, id="service that others have"),
        pytest.param(deferred(JOB, 1, is_private=None), False, id="time ran out"),
        pytest.param(deferred(replace(JOB, is_new=True)), False, id="request that passes by"),
        pytest.param(deferred(replace(JOB, is_dependency=True)), False, id="library's keeper"),
        pytest.param(deferred(replace(JOB, awaits_done=True)), False, id="lock helper"),
        pytest.param(
            deferred(replace(JOB, awaits_done=True, has_run=True)), True, id="ticking job"
        ),
    ],
)
def test_goroutine_has_a_lock_only_if_it_is_likely_to_release_it(path, has_lock):
    assert choose_holder(read(path)) == (path.worker if has_lock else None)


@pytest.mark.parametrize("end", [MUTEX, SESSION])
@pytest.mark.parametrize(
    "sharing", [{"is_session_reused": True}, {"has_key_with_value": True}, {"maker_id": 1}], ids=str
)
def test_maker_of_a_shared_session_has_no_claim(end, sharing):
    maker = worker(sharing.get("maker_id", MAKER.id))

    assert choose_holder(read(Path(maker, end), **sharing)) is None


@pytest.mark.parametrize(
    ("paths", "holder"),
    [
        pytest.param(
            (deferred(MAKER, end=SESSION), deferred(JOB, 2)), JOB, id="key before Session"
        ),
        pytest.param((Path(MAKER, MUTEX), deferred(JOB, 1)), MAKER, id="then the shortest"),
        pytest.param((Path(MAKER, MUTEX), deferred(JOB)), JOB, id="then the deferred"),
        pytest.param((deferred(OTHER), deferred(JOB)), None, id="tie"),
        pytest.param((deferred(JOB), deferred(JOB, end=TEXT)), JOB, id="no tie with itself"),
        pytest.param(
            (deferred(OTHER, 1, is_private=None), deferred(JOB)), JOB, id="no search needed"
        ),
        pytest.param(
            (deferred(JOB, 1, is_private=None), deferred(MAKER, end=SESSION)),
            None,
            id="search needed",
        ),
        pytest.param((Path(ON_CPU, MUTEX, 2), deferred(JOB)), None, id="another is on the CPU"),
    ],
)
def test_best_path_wins(paths, holder):
    assert choose_holder(read(*paths)) == holder


@pytest.mark.parametrize(("is_session_reused", "fact"), [(False, RAN), (True, None)])
def test_maker_on_the_cpu_ran_unless_its_session_is_shared(is_session_reused, fact):
    on_cpu = read(Path(ON_CPU, MUTEX), maker_id=ON_CPU.id, is_session_reused=is_session_reused)

    assert fact_of(on_cpu) is fact


WORKERS = st.builds(
    lambda number, flags: worker(number, **dict.fromkeys(flags, True)),
    st.integers(1, 4),
    st.sets(st.sampled_from(["is_new", "is_dependency", "awaits_done", "has_run"]), max_size=1),
)
PATHS = st.lists(WORKERS, min_size=1, max_size=3, unique_by=lambda one: one.id).flatmap(
    lambda workers: st.lists(
        st.builds(
            Path,
            st.sampled_from(workers),
            st.sampled_from(End),
            st.integers(0, 2),
            is_deferred=st.booleans(),
            is_private=st.booleans(),
        ),
        max_size=5,
    )
)


@given(PATHS, st.booleans(), st.randoms())
def test_holder_depends_neither_on_the_order_nor_on_a_bystander(paths, is_session_reused, random):
    ticker = Path(worker(9, has_run=True), random.choice([*End]), random.randint(0, 2))
    shuffled = random.sample([*paths, ticker], len(paths) + 1)

    first, second = (read(*own, is_session_reused=is_session_reused) for own in (paths, shuffled))

    assert choose_holder(first) == choose_holder(second)


@given(PATHS, st.booleans())
def test_search_that_did_not_finish_gives_the_same_holder_or_none(paths, is_session_reused):
    paths = [path._replace(is_private=path.is_private or not path.wrappers) for path in paths]
    unchecked = [path._replace(is_private=None) if path.wrappers else path for path in paths]

    whole, part = (read(*own, is_session_reused=is_session_reused) for own in (paths, unchecked))

    assert choose_holder(part) in {choose_holder(whole), None}
    assert fact_of(part) not in {SESSION_DROPPED, MUTEX_DROPPED}


# Dropped


@pytest.mark.parametrize(
    ("fields", "fact"),
    [
        ({}, SESSION_DROPPED),
        ({"is_watched": True}, None),
        ({"is_watched": True, "is_maker_alive": False}, SESSION_DROPPED),
        ({"is_watched": True, "is_maker_alive": False, "has_key_with_value": True}, None),
    ],
    ids=str,
)
def test_done_keeps_a_session_only_beside_its_maker_or_a_registration(fields, fact):
    assert fact_of(read(is_collected=True, **fields)) is fact


@pytest.mark.parametrize(
    ("fields", "fact"),
    [
        ({}, MUTEX_DROPPED),
        ({"has_text": True}, None),
        ({"has_text": None}, None),
        ({"paths": None}, None),
        ({"is_session_reused": False}, None),
        ({"is_maker_on_cpu": True}, None),
        ({"paths": (deferred(MAKER, end=SESSION),)}, None),
        ({"paths": (Path(MAKER, SESSION),)}, MUTEX_DROPPED),
        ({"paths": (deferred(worker(MAIN_GOROUTINE), end=SESSION),), "maker_id": 1}, MUTEX_DROPPED),
        ({"paths": (Path(OTHER, TEXT),)}, None),
    ],
    ids=str,
)
def test_mutex_is_dropped_only_if_its_text_is_gone_and_no_job_will_close_the_session(fields, fact):
    assert fact_of(read(**{"has_text": False, "is_session_reused": True} | fields)) is fact


# What it is doing


@pytest.mark.parametrize(
    ("fields", "fact"),
    [
        ({"is_in_lock": True, "has_run": True}, WAITS_FOR_LOCK),
        ({"has_run": True, "wait": HTTP}, RAN),
        ({"waited_s": 10}, WAITING),
        ({"waited_s": 9.9}, None),
        ({"wait": HTTP}, WAITING),
    ],
    ids=str,
)
def test_first_fact_that_applies_is_given_with_the_stack(fields, fact):
    state = state_of(replace(JOB, **fields))

    assert (state.fact, state.stack) == (fact, JOB.stack)


@given(st.lists(st.tuples(st.booleans(), st.integers(0, 2 * int(MIN_HANG_S))), max_size=4))
def test_holder_may_be_hung_only_if_every_goroutine_that_it_started_has_waited_for_long(children):
    started = [
        worker(6, has_run=ran, waited_s=0 if ran else waited_s) for ran, waited_s in children
    ]

    state = state_of(replace(JOB, waited_s=900, wait=GROUP, started=tuple(started)))

    assert state.waited_s == 900
    assert state.is_possible_hang == all(child.waited_s >= MIN_HANG_S for child in started)
    said_to_run = sum(group.goroutines for group in state.started if group.has_run)
    assert said_to_run == sum(ran for ran, _ in children)


def test_started_goroutines_are_grouped_with_waits_for_the_outside_first():
    senders, query = [worker(6, "feed", wait=SEND)] * 3, worker(7, "query", wait=HTTP)
    helper = worker(8, "watch", wait=SEND, awaits_done=True)

    state = state_of(replace(JOB, wait=GROUP, started=(*senders, helper, query)))

    assert [(group.goroutines, group.wait) for group in state.started] == [(1, HTTP), (3, SEND)]


def test_wait_for_the_outside_lists_only_the_goroutines_that_ran():
    started = worker(6, "feed", wait=SEND), worker(7, "beat", has_run=True)

    state = state_of(replace(JOB, wait=HTTP, started=started))

    assert [group.stack for group in state.started] == [started[1].stack]


RAN_BEFORE = HolderState(fact=RAN, stack=OTHER.stack, age_s=40)
WAITED_BEFORE = HolderState(fact=WAITING, stack=JOB.stack, waited_s=33, age_s=40)


@pytest.mark.parametrize(
    ("recent", "holder", "expected"),
    [
        pytest.param(RAN_BEFORE, JOB, (RAN, 0, 40), id="ran"),
        pytest.param(WAITED_BEFORE, JOB, (WAITING, 33, 40), id="waited"),
        pytest.param(WAITED_BEFORE, OTHER, (None, 0, 0), id="has moved on"),
        pytest.param(WAITED_BEFORE, replace(JOB, run_count=1), (None, 0, 0), id="next iteration"),
        pytest.param(
            WAITED_BEFORE,
            replace(JOB, started=(replace(OTHER, run_count=1),)),
            (None, 0, 0),
            id="its child ran",
        ),
        pytest.param(RAN_BEFORE, replace(JOB, waited_s=10), (WAITING, 10, 0), id="long enough"),
        pytest.param(WAITED_BEFORE, replace(JOB, has_run=True), (RAN, 0, 0), id="seen to run"),
        pytest.param(
            RAN_BEFORE, replace(JOB, is_in_lock=True), (WAITS_FOR_LOCK, 0, 0), id="in Lock"
        ),
    ],
)
def test_brief_look_repeats_the_recent_fact_with_its_age(recent, holder, expected):
    state = state_of(holder, recent=recent)

    assert (state.fact, state.waited_s, state.age_s) == expected
    assert state.stack == holder.stack


@pytest.mark.parametrize(
    ("calls", "wait"),
    [
        ("runtime.selectgo net/http.(*persistConn).roundTrip", HTTP),
        ("net.(*netFD).Read net/http.(*body).Read net/http.(*bodyEOFSignal).Read", HTTP),
        ("net.(*netFD).Read net/http.(*connReader).Read net/http.(*body).Read", "for the network"),
        ("runtime.chanrecv go.etcd.io/etcd/client/v3/concurrency.waitDelete", "for etcd"),
        (
            "google.golang.org/grpc/internal/transport.x go.etcd.io/etcd/clientv3.y",
            "for etcd",
        ),
        ("sync.(*Mutex).Lock go.etcd.io/bbolt.(*DB).Begin", "for a sync.Mutex"),
        ("sync.(*WaitGroup).Wait golang.org/x/sync/errgroup.(*Group).Wait", GROUP),
        ("sync.(*Cond).Wait", ""),
    ],
)
def test_wait_is_named_after_the_library_and_else_after_the_runtime(calls, wait):
    assert name_wait(["runtime.gopark", *calls.split()]) == wait
