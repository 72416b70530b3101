"""Lets --local and --pid find made-up Go processes, instead of reading this machine's."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.process_data import LocalProcess
from lockdoctor.processes.local.local_source import LocalProcesses
from lockdoctor.processes.source_types import ProcessData


class FakeHost:
    """The Go processes that are connected to the fake cluster."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self._processes: dict[int, LocalProcess] = {}

        async def search(source, leases, _):
            return ProcessData(
                local=tuple(
                    replace(process, leases=process.leases.intersection(leases))
                    for pid, process in self._processes.items()
                    if source._discover or pid in source._pids
                )
            )

        patch.setattr(LocalProcesses, "search", search)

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
