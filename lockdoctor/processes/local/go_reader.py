"""Reads the sessions and the goroutines of the Go processes that keep leases alive."""

import contextlib
import os
from collections.abc import Collection, Iterator, Mapping

from msgspec.structs import replace

from lockdoctor.core.evidence.holder_state import HeldMutex, HolderState
from lockdoctor.core.evidence.process_data import LocalProcess, ProcessId
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.local import procfs
from lockdoctor.processes.local.go.holders import HolderReader
from lockdoctor.processes.local.go.keepalives import MapEntry
from lockdoctor.processes.local.go.process import OUT_OF_TIME, GoProcess
from lockdoctor.processes.local.go.program import GoProgram
from lockdoctor.processes.local.go.sessions import SessionReader
from lockdoctor.processes.local.go.workers import Census
from lockdoctor.processes.local.memory import ProcessMemory
from lockdoctor.runtime.system import PROC

type MapEntries = Mapping[LeaseId, Collection[MapEntry]]


class GoReader:
    """The two reads of one run: when a holder is found, and when the scan ends."""

    def __init__(self) -> None:
        self._programs: dict[tuple[int, int], GoProgram] = {}
        """By device and inode, since replicas share a binary."""
        self._first_reads: dict[tuple[int, ProcessId | None], Census] = {}

    def read_first(self, found: LocalProcess, until: float) -> None:
        """Remember which goroutines there are, and how often each ran. Failures can wait."""
        with contextlib.suppress(OSError, ProcessReadError), contextlib.ExitStack() as files:
            process = _open(found, self._load_program(found), until, files)
            self._first_reads[found.pid, found.process_id] = Census.take(process)

    def read_last(
        self,
        entries: Mapping[LocalProcess, MapEntries],
        mutexes: Collection[HeldMutex],
        until: float,
    ) -> tuple[list[LocalProcess], dict[bytes, HolderState]]:
        """
        Return the processes with their sessions, or why those are unknown, and the holders by key.

        Each step is done for all processes before the next. Only the first spares a healthy pool
        from a script, so a neighbor with many goroutines must not use up its time.
        """
        results = {found.pid: found for found in entries}
        readers: dict[int, SessionReader] = {}
        holders: dict[bytes, HolderState] = {}

        @contextlib.contextmanager
        def noting_failure(pid: int, *, may_miss_kept: bool = False) -> Iterator[None]:
            try:
                yield
            except ProcessReadError as error:
                is_cut_short = may_miss_kept or str(error) == OUT_OF_TIME
                results[pid] = replace(
                    results[pid], why_unread=str(error), is_cut_short=is_cut_short
                )
            except OSError:
                results[pid] = replace(results[pid], why_unread="it exited while it was read")

        def list_readable() -> list[int]:
            readable = (pid for pid in readers if not results[pid].why_unread)
            return sorted(readable, key=lambda pid: len(readers[pid].process.goroutines))

        with contextlib.ExitStack() as files:
            for found, own in entries.items():
                with noting_failure(found.pid):
                    program = self._load_program(found)
                    with noting_failure(found.pid, may_miss_kept=True):
                        process = _open(found, program, until, files)
                        is_young = not process.heap.read_generation()
                        results[found.pid] = replace(found, has_never_collected=is_young)
                        readers[found.pid] = SessionReader(process, own)
                        readers[found.pid].find_kept()
            for pid in list_readable():
                with noting_failure(pid):
                    readers[pid].find_dropped()
            for pid in list_readable():
                with noting_failure(pid):
                    first = self._first_reads.get((pid, results[pid].process_id))
                    holders.update(HolderReader(readers[pid], first).read(mutexes))
        for pid, reader in readers.items():
            results[pid] = replace(results[pid], sessions=frozendict(reader.states))
        return list(results.values()), holders

    def _load_program(self, found: LocalProcess) -> GoProgram:
        with procfs.open_go_binary(found.pid) as binary:
            if binary is None:  # it has started another program
                raise ProcessLookupError
            status = os.fstat(binary.fileno())
            if (file_id := (status.st_dev, status.st_ino)) not in self._programs:
                self._programs[file_id] = GoProgram(binary)
        return self._programs[file_id]


def _open(
    found: LocalProcess, program: GoProgram, until: float, files: contextlib.ExitStack
) -> GoProcess:
    memory = files.enter_context(contextlib.closing(ProcessMemory(PROC / str(found.pid))))
    return GoProcess(memory, program, until)
