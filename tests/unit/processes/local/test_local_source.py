"""What a search of a host keeps when a later read fails."""

import asyncio
import threading
import time

from lockdoctor.core.evidence.process_data import LocalProcess
from lockdoctor.processes.local.local_source import _HostSearch
from lockdoctor.processes.source_types import ProcessData

GRACE_S = 5


def test_holders_are_kept_if_reading_their_sessions_hangs():
    class HungReader:
        def read_last(self, process, *_):
            is_released.wait()
            return process, {}

    is_released = threading.Event()
    holder = LocalProcess(pid=7, program="app", user="app", is_go=True, leases=frozenset({1}))
    search = _HostSearch("--local", [], HungReader(), discover=True)
    search._map_entries[holder.pid], search._until = {}, time.monotonic() - GRACE_S

    found = asyncio.run(search.read_go_clients(ProcessData(local=(holder,)), []))
    is_released.set()

    assert (found.local, len(found.coverage_gaps)) == ((holder,), 1)
