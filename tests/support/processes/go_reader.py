"""Runs `sessions` or `styles` of tests/support/clients, and reads it as --pid does."""

import asyncio
import contextlib
import json
import os
import shutil
import sys

import pytest

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.processes.local.local_source import LocalProcesses
from tests.support.lock_clients import LockClientProcess
from tests.support.processes import programs

NEEDS_GO_ON_AMD64 = [
    pytest.mark.etcd,
    pytest.mark.go,
    pytest.mark.timeout(600),
    pytest.mark.skipif(sys.platform != "linux" or not shutil.which("go"), reason="Linux and Go"),
    pytest.mark.skipif(os.uname().machine != "x86_64", reason="only amd64's layout is known"),
]


class Program:
    """One of those programs, once it is ready."""

    def __init__(self, process):
        self.process = process
        self.pid = int(process.wait_for("ready")[0]["pid"])
        self._source = LocalProcesses([self.pid], [], discover=False)

    def list_leases(self):
        """Return the event that announced each lease so far."""
        events = self.process.wait_for("lease")
        return {LeaseId(int(event["lease"], 16)): event for event in events}

    def wait_for_collections(self, number):
        """Wait until this many more collections have ended."""
        so_far = sum(event["event"] == "collected" for event in self.process.events)
        self.process.wait_for("collected", so_far + number)

    def dump_goroutines(self):
        """Return a new dump in the format of /debug/pprof/goroutine?debug=2."""
        so_far = sum(event["event"] == "dump" for event in self.process.events)
        self.process.go_on()
        return self.process.wait_for("dump", so_far + 1)[-1]["text"]

    def mark_goroutines(self, mutexes):
        """Do the first read of a scan."""
        found = asyncio.run(self._source.search({mutex.lease_id for mutex in mutexes}, []))
        asyncio.run(found.further_search.mark_goroutines(found, mutexes))

    def read(self, leases, mutexes=()):
        """Do the last read of a scan, and return its ProcessData."""
        found = asyncio.run(self._source.search(leases, []))
        return asyncio.run(found.further_search.read_go_clients(found, mutexes))


@contextlib.contextmanager
def run_program(endpoint, mode):
    """Run the program in a mode. SESSIONS_BINARY names another build of it."""
    command = [os.environ.get("SESSIONS_BINARY") or str(programs.sessions()), endpoint, mode]
    with LockClientProcess(command, read=json.loads) as process:
        yield Program(process)


@contextlib.contextmanager
def run_styles(endpoint, client, scene, collects_every):
    """Run a scene of `styles`, built with a release of the client."""
    command = [str(programs.styles(client)), endpoint, scene, collects_every]
    with LockClientProcess(command, read=json.loads) as process:
        yield Program(process)
