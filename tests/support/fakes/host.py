"""Lets --local and --pid find made-up Go processes, instead of reading this machine's."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.holder_state import HolderState
from lockdoctor.core.evidence.process_data import LocalProcess
from lockdoctor.processes.correlate import add_local_evidence
from lockdoctor.processes.local.local_source import LocalProcesses
from lockdoctor.processes.source_types import ProcessData
from lockdoctor.scan import single_scan


class FakeHost:
    """The Go processes that are connected to the fake cluster."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self._processes: dict[int, LocalProcess] = {}
        self._states: dict[bytes, HolderState] = {}
        self.gaps = ()
        """What the search could not read."""

        async def search(source, leases, *_):
            return ProcessData(
                local=tuple(
                    replace(process, leases=process.leases.intersection(leases))
                    for pid, process in self._processes.items()
                    if source._discover or pid in source._pids
                ),
                coverage_gaps=self.gaps,
            )

        def add_states(report, *found):
            report = add_local_evidence(report, *found)
            locks = (
                replace(lock, holder_state=self._states.get(lock.lock.name, lock.holder_state))
                for lock in report.all_locks
            )
            return replace(report, lock_groups=tuple(locks)) if self._states else report

        patch.setattr(LocalProcesses, "search", search)
        patch.setattr(single_scan, "add_local_evidence", add_states)

    def set_holder_state(self, name, state):
        """Let --local and --pid find that the holder of a lock has a HolderState."""
        self._states[name.encode()] = state

    def change(self, pid, **fields):
        """Set fields of the LocalProcess of a process that keeps leases alive."""
        self._processes[pid] = replace(self._processes[pid], **fields)

    def add_log(self, pid, log):
        """Give a process that keeps leases alive a LogLocation."""
        self._processes[pid] = replace(self._processes[pid], logs=(log,))

    def keep_alive(self, pid, leases, state=None):
        """Let a process keep leases alive, with a SessionState if the collector knows it."""
        new = LocalProcess(pid=pid, program=f"app{pid}", user="app", is_go=True)
        process = self._processes.get(pid, new)
        process = replace(process, leases=process.leases.union(leases))
        if state:
            process = replace(
                process, sessions=frozendict(process.sessions) | dict.fromkeys(leases, state)
            )
        self._processes[pid] = process
        return set(leases)
