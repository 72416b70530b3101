"""Reads the sessions and the goroutines of the Go processes that keep leases alive."""

import contextlib
import os
from collections.abc import Collection, Iterator, Mapping

from msgspec.structs import replace

from lockdoctor.core.evidence.holder_state import HeldMutex, HolderFact, HolderState
from lockdoctor.core.evidence.process_data import LocalProcess, ProcessId, SessionState
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.local import procfs
from lockdoctor.processes.local.go.holders import HolderFinder, Workers, read_workers
from lockdoctor.processes.local.go.keepalives import MapEntry
from lockdoctor.processes.local.go.process import GoProcess
from lockdoctor.processes.local.go.program import GoProgram
from lockdoctor.processes.local.go.references import find_keys_without_text
from lockdoctor.processes.local.go.sessions import SessionReader
from lockdoctor.processes.local.memory import ProcessMemory
from lockdoctor.runtime.system import PROC

_MAIN_GOROUTINE = 1


class GoReader:
    """The two reads of one run: when a holder is found, and when the scan ends."""

    def __init__(self) -> None:
        self._programs: dict[tuple[int, int], GoProgram] = {}
        """By device and inode, since replicas share a binary."""
        self._first_reads: dict[tuple[int, ProcessId | None], Workers] = {}

    def read_first(self, found: LocalProcess, mutexes: Collection[HeldMutex], until: float) -> None:
        """Remember what the goroutines are doing now. The last read reports any failure."""
        if own := _select_own(found, mutexes):
            with (
                contextlib.suppress(OSError, ProcessReadError),
                self._open(found, until) as process,
            ):
                self._first_reads[found.pid, found.process_id] = read_workers(process, own)

    def read_last(
        self,
        found: LocalProcess,
        entries: Mapping[LeaseId, Collection[MapEntry]],
        mutexes: Collection[HeldMutex],
        until: float,
    ) -> tuple[LocalProcess, dict[bytes, HolderState]]:
        """Return the process with its sessions, or why they are unknown, and its holders by key."""
        sessions: Mapping[LeaseId, SessionState] = {}
        holders: dict[bytes, HolderState] = {}
        try:
            with self._open(found, until) as process:
                found = replace(found, has_never_collected=not process.heap.read_generation())
                reader = SessionReader(process, entries)
                sessions = reader.states
                reader.read_states()
                holders.update(self._read_holders(process, found, reader, mutexes))
        except ProcessReadError as error:
            found = replace(found, why_unread=str(error))
        except OSError:
            found = replace(found, why_unread="it exited while it was read")
        return replace(found, sessions=frozendict(sessions)), holders

    @contextlib.contextmanager
    def _open(self, found: LocalProcess, until: float) -> Iterator[GoProcess]:
        with procfs.open_go_binary(found.pid) as binary:
            if binary is None:  # it has started another program
                raise ProcessLookupError
            status = os.fstat(binary.fileno())
            if (file_id := (status.st_dev, status.st_ino)) not in self._programs:
                self._programs[file_id] = GoProgram(binary)
        with contextlib.closing(ProcessMemory(PROC / str(found.pid))) as memory:
            yield GoProcess(memory, self._programs[file_id], until)

    def _read_holders(
        self,
        process: GoProcess,
        found: LocalProcess,
        sessions: SessionReader,
        mutexes: Collection[HeldMutex],
    ) -> Iterator[tuple[bytes, HolderState]]:
        """Yield the state of each mutex whose session is not dropped, if anything is known."""
        own = [
            mutex
            for mutex in _select_own(found, mutexes)
            if mutex.lease_id in sessions.goroutines
            and sessions.states.get(mutex.lease_id) is not SessionState.DROPPED
        ]
        if not own:
            return
        last = read_workers(process, own)
        first = self._first_reads.get((found.pid, found.process_id), last)
        both, only_last = HolderFinder(first, last), HolderFinder(last, last)
        unclaimed = []
        for mutex in own:
            # A session that main made, or that has a registration, outlives any one job. A job's
            # own session needs no Mutex, because Close releases all its locks.
            is_lasting = mutex.has_key_with_value or (
                sessions.goroutines[mutex.lease_id].parent_id == _MAIN_GOROUTINE
            )
            finder = both if mutex.key in first.keys else only_last
            is_shared = is_lasting or mutex.is_session_reused
            watchers = sessions.list_watchers(mutex.lease_id)
            if state := finder.describe(mutex, is_shared=is_shared, watchers=watchers):
                yield mutex.key, state
            elif is_lasting and mutex.is_session_reused:
                unclaimed.append(mutex.key)
        for key in find_keys_without_text(process, unclaimed) if unclaimed else ():
            yield key, HolderState(fact=HolderFact.MUTEX_DROPPED)


def _select_own(found: LocalProcess, mutexes: Collection[HeldMutex]) -> list[HeldMutex]:
    return [mutex for mutex in mutexes if mutex.lease_id in found.leases]
