"""
What the goroutines of a real Go program are doing, according to its memory.

`python -m tests.e2e.go_builds` runs this module with other releases of Go, and other flags.
"""

import contextlib
import math
import re
import time

import pytest

from lockdoctor.core.evidence.holder_state import HeldMutex, HolderFact
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.rules import go_holders
from lockdoctor.processes.local import procfs
from lockdoctor.processes.local.go.process import GoProcess
from lockdoctor.processes.local.go.program import GoProgram
from lockdoctor.processes.local.memory import ProcessMemory
from lockdoctor.runtime.system import PROC
from tests.support.etcd.servers import EtcdServer
from tests.support.processes.go_reader import NEEDS_GO_ON_AMD64, run_program

pytestmark = NEEDS_GO_ON_AMD64

SESSION_DROPPED, MUTEX_DROPPED, WAITS_FOR_LOCK, RAN, WAITING = HolderFact

PARKED_COUNT = 14
"""The goroutines of parkInManyWays that never wake up."""

DUMPED_CALL = re.compile(r"^(?!created by )(\S+)\(.*\)\n\t(\S+:\d+)", re.MULTILINE)


@pytest.fixture(scope="module")
def endpoint(etcd_binary, tmp_path_factory):
    with EtcdServer(tmp_path_factory.mktemp("etcd"), binary=etcd_binary) as server:
        yield server.endpoint


def is_shown_by_go(function):
    """Go's own dumps leave out the runtime's internals, and give runtime.gopanic another name."""
    return not re.match(r"runtime\.|panic$", function)


def parse_dump(text):
    """Return the calls of each goroutine by its ID, independently of lockdoctor's own parser."""
    return {
        int(block.split()[1]): [
            call for call in DUMPED_CALL.findall(block) if is_shown_by_go(call[0])
        ]
        for block in text.strip().split("\n\n")
    }


def read_stacks(pid):
    """Return the count of runs and the calls of each goroutine that could be unwound, by its ID."""
    with procfs.open_go_binary(pid) as binary:
        program = GoProgram(binary)
    with contextlib.closing(ProcessMemory(PROC / str(pid))) as memory:
        process = GoProcess(memory, program, math.inf)
        stacks = filter(None, map(process.read_stack, process.list_goroutines()))
        return {
            stack.goroutine.id: (
                stack.goroutine.run_count,
                [
                    (frame.function, f"{frame.directory}/{frame.place}")
                    for call, _, _ in stack.frames
                    for frame in call.frames
                    if is_shown_by_go(frame.function)
                ],
            )
            for stack in stacks
            if stack.frames
        }


def test_every_stack_that_held_still_equals_that_of_gos_own_dump(endpoint):
    with run_program(endpoint, "stacks") as program:
        program.wait_for_collections(2)
        before = read_stacks(program.pid)
        dump = parse_dump(program.dump_goroutines())
        after = read_stacks(program.pid)

    # The runtime's own goroutines have no call that a dump shows.
    still = {
        number: read[1] for number, read in after.items() if before.get(number) == read and read[1]
    }
    for number, calls in still.items():
        assert calls == dump[number]
    # It must not pass by reading nothing.
    parked = {
        number
        for number, calls in dump.items()
        if calls and re.search(r"parkInManyWays\.func|main\.hang|Lock$|Wait$|wait$", calls[-1][0])
    }
    assert len(parked) == PARKED_COUNT
    assert parked <= still.keys()


ACTIVITIES = {
    "leak-own": SESSION_DROPPED,
    "leak-own-moved-on": SESSION_DROPPED,
    "leak-shared": MUTEX_DROPPED,
    "leak-shared-moved-on": MUTEX_DROPPED,
    "leak-in-dead-slot": None,
    "leak-in-servers-map": None,
    "hang-own": WAITING,
    "hang-shared": WAITING,
    "hang-in-library": WAITING,
    "hang-in-child": WAITING,
    "hang-until-close": WAITING,
    "job-own": RAN,
    "job-shared": RAN,
    "job-in-child": "waits for running children",
    "job-until-close": RAN,
    "job-with-saved-key": RAN,
    "job-with-timer": None,
    "job-with-saved-id": None,
    "job-with-guard": None,
    "job-until-lost": RAN,
    "job-in-system-call": "only a stack",
    "job-waits-for-lock": WAITS_FOR_LOCK,
    "job-deferred-in-loop": RAN,
    "job-with-mutex-value": RAN,
    "job-in-namespace": RAN,
}


@pytest.fixture(scope="module")
def activities(endpoint):
    """The running program, and its mutexes by name. Only the shared session has other keys."""
    with run_program(endpoint, "activities") as program:
        assert program.process.wait_for("activities")[0]["count"] == str(len(ACTIVITIES))
        events = program.process.wait_for("locked", len(ACTIVITIES))
        keys = {event["name"].removeprefix("/activities/"): event["key"] for event in events}
        leases = {name: LeaseId(int(key.rpartition("/")[2], 16)) for name, key in keys.items()}
        mutexes = {
            name: HeldMutex(keys[name].encode(), lease, lease == leases["job-shared"])
            for name, lease in leases.items()
        }
        program.wait_for_collections(4)
        yield program, mutexes


def read_holders(program, mutexes):
    return program.read({mutex.lease_id for mutex in mutexes.values()}, list(mutexes.values()))


def summarize(found, mutex):
    state = found.holders.get(mutex.key)
    if state and any(group.has_run for group in state.started):
        return "waits for running children"
    return state and (state.fact or "only a stack")


def test_two_reads_tell_leaks_hangs_and_jobs_apart(activities, monkeypatch):
    program, mutexes = activities
    monkeypatch.setattr(go_holders, "MIN_SHOWN_WAIT_S", 1.0)
    started_at = time.monotonic()
    program.mark_goroutines(list(mutexes.values()))
    program.wait_for_collections(4)

    found = read_holders(program, mutexes)

    assert {name: summarize(found, mutex) for name, mutex in mutexes.items()} == ACTIVITIES
    hang = found.holders[mutexes["hang-in-library"].key]
    assert 1 <= hang.waited_s <= time.monotonic() - started_at
    # A dependency's frames would only push out the function that is at fault.
    assert not any("@v" in frame.directory for frame in hang.stack)
    assert hang.stack[-2].function == "main.underSharedSession"
