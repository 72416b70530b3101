"""
Which facts real Go programs get, with clients 3.4 and 3.7, beside tickers, servers and handlers.

`pytest -s tests/e2e/test_local_styles.py -k each_style` prints how many are right, wrong or absent.
"""

import contextlib
import math
import time
from collections import Counter

import pytest

from lockdoctor.core.evidence.holder_state import HeldMutex, HolderFact
from lockdoctor.core.evidence.process_data import SessionState
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.processes.local.go import holders
from tests.support.etcd.servers import EtcdServer
from tests.support.paths import ROOT
from tests.support.processes.go_reader import NEEDS_GO_ON_AMD64, run_styles

pytestmark = NEEDS_GO_ON_AMD64

RIGHT, WRONG, NO_FACT = "right", "wrong", "no fact"

KNOWN_WRONG = {
    "leak/consumer": "its session's creator still defers `Close`",
    "leak/own-keeper": "a helper of the main module keeps the lock in its own goroutine",
    "hang/own-keeper": "a helper of the main module keeps the lock in its own goroutine",
    "job/own-keeper": "a helper of the main module keeps the lock in its own goroutine",
    "job/for-life": "a lock for life",
    "job/rebuilt-key": "a job that rebuilds the key",
}
"""The wrong facts that the manual admits, with its words. Any other fails the test."""

WITHOUT_FACT = {
    *(f"{truth}/registry" for truth in ("leak", "hang", "job")),
    *(f"{truth}/library-keeper" for truth in ("leak", "hang", "job")),
    *(f"{truth}/service-method" for truth in ("leak", "hang", "job")),
    *("leak/service-field", "leak/shutdown-handler", "job/waits-for-done"),
    "job/closes-its-session",
}
"""Every other holder must get the right one."""


@pytest.fixture(params=["3.4", "3.7"])
def start(request, etcd_binary, tmp_path):
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(EtcdServer(tmp_path / "etcd", binary=etcd_binary))
        yield lambda *scene: stack.enter_context(run_styles(server.endpoint, request.param, *scene))


def list_mutexes(program):
    """Return the locks by name, with what a scan would know of them."""
    events = program.process.events
    shared = {int(event["lease"], 16) for event in events if event["event"] == "shared"}
    locked = [event for event in events if event["event"] == "locked"]
    keys = {event["name"]: event["key"] for event in locked}
    revisions = {event["name"]: int(event["revision"]) for event in locked}
    leases = {name: LeaseId(int(key.rpartition("/")[2], 16)) for name, key in keys.items()}
    return {
        name: HeldMutex(
            keys[name].encode(), lease, lease in shared, create_revision=revisions[name]
        )
        for name, lease in leases.items()
    }


def read_states(program, mutexes):
    found = program.read({mutex.lease_id for mutex in mutexes.values()}, list(mutexes.values()))
    return {name: found.holders.get(mutex.key) for name, mutex in mutexes.items()}


def judge(name, state):
    if state is None:
        return NO_FACT
    truth = name.partition("/")[0]
    if truth == "leak":
        return RIGHT if state.is_probable_leak else WRONG
    function = {"hang": "main.hangUnderLock", "job": "main.workUnderLock"}[truth]
    is_its_own = any(frame.function == function for frame in state.stack)
    return RIGHT if is_its_own and (state.fact is HolderFact.RAN) == (truth == "job") else WRONG


def test_each_style_gets_its_own_fact_or_none(start, monkeypatch):
    program = start("holders", "1h")
    mutexes = list_mutexes(program)
    program.mark_goroutines(list(mutexes.values()))
    time.sleep(0.5)  # the time is the condition: each job runs every 50ms
    expected = dict.fromkeys(mutexes, RIGHT) | dict.fromkeys(WITHOUT_FACT, NO_FACT)
    expected |= dict.fromkeys(KNOWN_WRONG, WRONG)

    for min_bytes_per_walk in (0, math.inf):  # from the stacks, and back from the keys
        monkeypatch.setattr(holders, "MIN_BYTES_PER_WALK", min_bytes_per_walk)
        states = read_states(program, mutexes)

        results = {name: judge(name, state) for name, state in states.items()}
        print(Counter(results.values()))  # noqa: T201
        assert results == expected


@pytest.mark.parametrize("words", sorted(set(KNOWN_WRONG.values())))
def test_manual_names_each_wrong_fact(words):
    assert words in " ".join((ROOT / "docs/guides/processes.md").read_text().split())


def test_each_wait_is_named_with_its_timer_and_the_goroutines_that_it_started(start):
    program = start("waits", "1h")
    mutexes = list_mutexes(program)
    program.mark_goroutines(list(mutexes.values()))
    time.sleep(0.5)  # as above

    states = read_states(program, mutexes)

    def list_started(state):
        return [
            (number, "ran" if has_run else wait, stack[0].function)
            for number, wait, stack, has_run in state.started
        ]

    assert {name: (state.wait, *list_started(state)) for name, state in states.items()} == {
        "blocked-producer": ("for a WaitGroup", (1, "to send on a channel", "main.produce")),
        "slow-queries": ("for a WaitGroup", (3, "for an HTTP reply", "main.query")),
        "orphaned-workers": ("for a WaitGroup",),
        "http": ("for an HTTP reply",),
        "heartbeat": ("for an HTTP reply", (1, "ran", "main.workUnderLock")),
        "tcp": ("for the network",),
        "mutex": ("for a sync.Mutex",),
        "child": ("for a child process",),
        "retry": ("for a timer",),
        "timeout": ("on several channels",),
    }
    timers = {name: state.timer_s for name, state in states.items() if state.timer_s is not None}
    assert timers == {"retry": pytest.approx(30, abs=15), "timeout": pytest.approx(525, abs=15)}
    assert [name for name, state in states.items() if state.is_running] == ["retry"]


@pytest.mark.slow
def test_plain_leak_and_one_that_its_process_retries_are_dropped_in_95_of_100_reads(start):
    # Keepalives come every 5s, and tries every second. This period does not keep meeting them.
    program = start("leaks", "2713ms")
    mutexes, facts = list_mutexes(program), Counter()

    for _ in range(100):
        states = read_states(program, mutexes)
        facts.update((name, state.fact) for name, state in states.items() if state)
        time.sleep(0.2)  # so that the reads span several keepalives and collections

    assert facts.keys() == {
        ("own", HolderFact.SESSION_DROPPED),
        ("shared", HolderFact.MUTEX_DROPPED),
    }
    assert min(facts.values()) >= 95


@pytest.mark.parametrize("age_s", [6, pytest.param(60, marks=pytest.mark.slow)])
def test_logged_leaks_are_dropped_but_no_lease_whose_id_is_text_or_in_a_new_task(start, age_s):
    program = start("leases", "1h")
    program.process.wait_for("queued")
    time.sleep(age_s)  # the time is the condition: each keepalive leaves garbage with the ID
    events = program.list_leases()

    (found,) = program.read(events).local

    states = found.sessions.items()
    dropped = Counter(
        events[lease]["name"] for lease, state in states if state is SessionState.DROPPED
    )
    assert dropped.keys() == {"leaked"}
    assert dropped["leaked"] >= 0.8 * sum(event["name"] == "leaked" for event in events.values())
