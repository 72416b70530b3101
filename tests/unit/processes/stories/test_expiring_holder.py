"""What --local says about a holder that sends no keepalives."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.process_data import LocalProcess
from lockdoctor.processes.local.local_source import LocalProcesses
from lockdoctor.processes.source_types import ProcessData
from tests.support.commands.incident import unwrapped

GO = LocalProcess(pid=7, program="orders", user="app", is_go=True)
PYTHON = LocalProcess(pid=8, program="python3", user="app")


class Host:
    """A host with one process, in which a search finds every lease that it asks about."""

    def __init__(self, monkeypatch, process):
        self.process = process
        monkeypatch.setattr(LocalProcesses, "search", self.search)

    async def search(self, leases, *_):
        found = replace(self.process, leases=frozenset(leases if self.process.is_go else ()))
        return ProcessData(local=(found,), further_search=self)

    async def mark_goroutines(self, _found, _mutexes):
        pass

    async def read_go_clients(self, found, _mutexes):
        return found

    async def find_candidates(self, found, leases):
        ids = frozenset(leases if self.process.is_cpython else ())
        return replace(found, local=(replace(self.process, int_leases=ids),))

    async def watch_replies(self, _found, _awaited):
        pytest.fail("no keepalive is coming")


def test_python_process_with_the_id_of_an_expiring_lease_is_a_candidate(incident, monkeypatch):
    incident.lock("/l/job", incident.cluster.grant(120))
    Host(monkeypatch, PYTHON)

    screen = unwrapped(incident.run("show /l/job --local"))

    assert ("expiring" in screen, incident.status) == (True, 0)
    assert "Candidates: python3 (pid 8, user app)" in screen
    assert "may have exited" in screen
    assert "py-spy dump --nonblocking --pid 8" in screen


def test_go_process_is_not_ruled_out_for_a_lease_that_it_was_not_searched_for(
    incident, monkeypatch
):
    incident.lock("/l/job", incident.cluster.grant(120))
    Host(monkeypatch, GO)

    screen = unwrapped(incident.run("show /l/job --local"))

    assert "not found in" not in screen
    assert "may have exited, or be on another host, or be orders (pid 7)." in screen


def test_search_is_not_said_to_miss_a_known_holder_whose_keepalives_have_stopped(
    incident, monkeypatch
):
    lease = incident.lock("/l/job", incident.cluster.session(120))
    Host(monkeypatch, GO)
    incident.run("show /l/job --local --window 0")
    incident.cluster.stop_renewing(lease)
    incident.cluster.clock.advance(60)

    screen = unwrapped(incident.run("show /l/job --local --window 0"))

    assert ("expiring" in screen, "orders (pid 7)" in screen) == (True, True)
    assert "did not find it" not in screen
