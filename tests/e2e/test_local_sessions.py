"""
Whether a real Go program has dropped or kept its sessions, according to its collector.

To try another Go release, run this module with GO_RELEASE=go1.21.13.
"""

import asyncio
import contextlib
import json
import os
import shutil
import sys
from collections import Counter, defaultdict

import pytest

from lockdoctor.core.evidence.process_data import SessionState
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.processes.local.local_source import LocalProcesses
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import LockClientProcess
from tests.support.processes import programs

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.go,
    pytest.mark.timeout(600),
    pytest.mark.skipif(sys.platform != "linux" or not shutil.which("go"), reason="Linux and Go"),
    pytest.mark.skipif(os.uname().machine != "x86_64", reason="only amd64's layout is known"),
]

DROPPED, KEPT, NOT_KNOWN = SessionState.DROPPED, SessionState.KEPT, SessionState.NOT_KNOWN

READ_COUNT = 30
MIN_COLLECTIONS_PER_READ = 3
SHARED_LEASES = {"second-session-of-a-lease", "second-client-of-a-lease"}
"""The cases in which two sessions renew one lease. Their state is never known."""


class Program:
    """A running tests/support/clients/sessions."""

    def __init__(self, process):
        self.process = process
        self.pid = int(process.wait_for("ready")[0]["pid"])

    def read_states(self):
        """Search it as --pid does. Return the name, the truth and the state of each lease."""
        events = {LeaseId(int(e["lease"], 16)): e for e in self.process.wait_for("lease")}
        search = LocalProcesses([self.pid], [], discover=False).search(events, [])
        (found,) = asyncio.run(search).local
        hash(found)  # a scan uses processes as keys
        lasting = {lease for lease, event in events.items() if event["truth"] != "short-life"}
        assert lasting <= found.leases
        return [
            (event["name"], event["truth"], found.get_session_state(lease))
            for lease, event in events.items()
        ]


@pytest.fixture
def start(etcd_binary, tmp_path):
    binary = programs.sessions(os.environ.get("GO_RELEASE"))
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(EtcdServer(tmp_path / "etcd", binary=etcd_binary))

        def start_program(mode):
            command = [str(binary), server.endpoint, mode]
            return Program(stack.enter_context(LockClientProcess(command, read=json.loads)))

        yield start_program


def test_no_state_is_known_before_the_first_collection(start):
    assert {state for _, _, state in start("uncollected").read_states()} == {NOT_KNOWN}


def test_under_constant_collection_each_dropped_session_is_found_and_no_live_one(start):
    program = start("storm")
    counts = defaultdict(Counter)
    for read in range(1, READ_COUNT + 1):
        program.process.wait_for("collected", read * MIN_COLLECTIONS_PER_READ)
        for number, (name, truth, state) in enumerate(program.read_states()):
            counts[number, name, truth][state] += 1

    for (_, name, truth), states in counts.items():
        # A single read cannot tell if it meets a sweep, or a goroutine that is taking a reply.
        ((usual, _),) = states.most_common(1)
        if truth == "dropped":
            assert (usual, states[KEPT]) == (DROPPED, 0), (name, states)
        else:
            assert not states[DROPPED], (name, states)
        if truth == "pointer" and name not in SHARED_LEASES:
            assert usual is KEPT, (name, states)
        if truth == "no-session":
            assert states.keys() == {NOT_KNOWN}, (name, states)
    truths = {truth for _, _, truth in counts}
    assert truths == {"pointer", "copied", "short-life", "no-session", "dropped"}
