"""What a search of a host keeps when a later read fails."""

import asyncio
import threading
import time
from types import SimpleNamespace

import pytest

from lockdoctor.core.evidence.process_data import LocalProcess, SessionState
from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.local import go_reader
from lockdoctor.processes.local.go.process import OUT_OF_TIME
from lockdoctor.processes.local.local_source import _HostSearch
from lockdoctor.processes.session_states import SessionStates
from lockdoctor.processes.source_types import ProcessData

GRACE_S = 5


def test_holders_are_kept_if_reading_their_sessions_hangs():
    class HungReader:
        def read_last(self, entries, *_):
            is_released.wait()
            return list(entries), {}

    is_released = threading.Event()
    holder = LocalProcess(pid=7, program="app", user="app", is_go=True, leases=frozenset({1}))
    search = _HostSearch("--local", [], HungReader(), (), discover=True)
    search._map_entries[holder.pid], search._until = {}, time.monotonic() - GRACE_S

    found = asyncio.run(search.read_go_clients(ProcessData(local=(holder,)), []))
    is_released.set()

    assert (found.local, len(found.coverage_gaps)) == ((holder,), 1)


@pytest.mark.parametrize(
    ("step_count", "crowd", "pool"),
    [
        (0, SessionState.UNREAD, SessionState.UNREAD),
        (1, SessionState.KEPT, SessionState.UNREAD),
        *((count, SessionState.KEPT, SessionState.KEPT) for count in range(2, 7)),
    ],
)
def test_whenever_time_runs_out_a_later_pool_is_kept_or_unread(
    monkeypatch, step_count, crowd, pool
):
    steps = iter(range(step_count))

    class Reader:
        """Stands for both readers. Each step takes one unit of the time limit."""

        def __init__(self, process, entries):
            self.process, self._entries, self.states = process, entries, {}

        def find_kept(self):
            self.read()
            self.states = dict.fromkeys(self._entries, SessionState.KEPT)

        def read(self, *_):
            if next(steps, None) is None:
                raise ProcessReadError(OUT_OF_TIME)
            return {}

        find_dropped = read

    opened = SimpleNamespace(heap=SimpleNamespace(read_generation=lambda: 1), goroutines=())
    monkeypatch.setattr(go_reader.GoReader, "_load_program", lambda *_: None)
    monkeypatch.setattr(go_reader, "_open", lambda *_: opened)
    monkeypatch.setattr(go_reader, "SessionReader", Reader)
    monkeypatch.setattr(go_reader, "HolderReader", Reader)
    entries = {
        LocalProcess(pid=pid, program="app", user="app", is_go=True, leases=frozenset({pid})): {
            pid: ()
        }
        for pid in (1, 2)
    }

    processes, _ = go_reader.GoReader().read_last(entries, [], 0.0)

    assert list(map(SessionStates(processes).find, (1, 2))) == [crowd, pool]
    assert any(process.is_cut_short for process in processes) == (step_count < 6)
