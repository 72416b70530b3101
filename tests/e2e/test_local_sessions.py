"""
Whether a real Go program has dropped or kept its sessions, according to its memory.

`python -m tests.e2e.go_builds` runs this module with other releases of Go, and other flags.
"""

import contextlib
import time
from collections import Counter, defaultdict

import pytest

from lockdoctor.core.evidence.process_data import SessionState
from tests.support.etcd.servers import EtcdServer
from tests.support.processes.go_reader import NEEDS_GO_ON_AMD64, run_program

pytestmark = NEEDS_GO_ON_AMD64

KEPT, _, TOO_NEW, ID_KEPT, NOT_KNOWN, DROPPED = SessionState

READ_COUNT = 30
MIN_COLLECTIONS_PER_READ = 3
MIN_DROPPED_SHARE = 0.9
"""A stray copy of its ID, as in an unused part of a frame, can hide a dropped session."""
SHARED_LEASES = {"second-session-of-a-lease", "second-client-of-a-lease"}
"""The cases in which two sessions renew one lease. Their state is never known."""


def read_states(program):
    """Return the process, and the name, the truth and the state of each lease."""
    events = program.list_leases()
    (found,) = program.read(events).local
    hash(found)  # a scan uses processes as keys
    lasting = {lease for lease, event in events.items() if event["truth"] != "short-life"}
    assert lasting <= found.leases
    return found, [
        (event["name"], event["truth"], found.get_session_state(lease))
        for lease, event in events.items()
    ]


@pytest.fixture
def start(etcd_binary, tmp_path):
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(EtcdServer(tmp_path / "etcd", binary=etcd_binary))
        yield lambda mode: stack.enter_context(run_program(server.endpoint, mode))


def test_no_state_is_known_before_the_first_collection(start):
    found, states = read_states(start("uncollected"))

    assert {state for _, _, state in states} == {NOT_KNOWN}
    assert (found.has_never_collected, found.why_unread) == (True, "")


@pytest.mark.parametrize("age_s", [0, pytest.param(60, marks=pytest.mark.slow)])
def test_after_a_collection_leaks_are_dropped_and_leases_with_an_id_are_not(start, age_s):
    program = start("calm")
    time.sleep(age_s)  # the time is the condition: each keepalive leaves garbage with the ID

    found, states = read_states(program)

    assert (found.has_never_collected, found.why_unread) == (False, "")
    leaks = [state for _, truth, state in states if truth == "dropped"]
    assert leaks.count(DROPPED) >= MIN_DROPPED_SHARE * len(leaks)
    assert [name for name, truth, state in states if state is DROPPED and truth != "dropped"] == []
    assert ID_KEPT in {state for _, truth, state in states if truth == "only-id"}


def test_only_session_of_a_client_is_dropped_after_its_next_keepalive(start):
    program = start("lone")
    time.sleep(2)  # the time is the condition: a keepalive's reply arrives after the collection

    assert [state for _, _, state in read_states(program)[1]] == [DROPPED]


def test_under_constant_collection_dropped_sessions_are_found_and_no_live_one(start):
    program = start("storm")
    counts = defaultdict(Counter)
    for read in range(1, READ_COUNT + 1):
        program.process.wait_for("collected", read * MIN_COLLECTIONS_PER_READ)
        found, states = read_states(program)
        assert "exited" not in found.why_unread
        for number, (name, truth, state) in enumerate(states):
            counts[number, name, truth][state] += 1

    leaks = []
    for (_, name, truth), states in counts.items():
        # A single read cannot tell if it meets a sweep, or a goroutine that is taking a reply.
        ((usual, _),) = states.most_common(1)
        if truth == "dropped":
            assert not states[KEPT], (name, states)
            leaks.append(usual)
        else:
            assert not states[DROPPED], (name, states)
        if truth == "pointer" and name not in SHARED_LEASES:
            assert usual is KEPT, (name, states)
        if truth == "only-id":
            assert usual is ID_KEPT, (name, states)
        if truth == "no-session":
            assert states.keys() == {NOT_KNOWN}, (name, states)
    assert leaks.count(DROPPED) >= MIN_DROPPED_SHARE * len(leaks)
    truths = {truth for _, _, truth in counts}
    assert truths == {"pointer", "copied", "short-life", "no-session", "only-id", "dropped"}
