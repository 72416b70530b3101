"""What a scan tells the reader of goroutines, when it reads, and what it keeps of the answer."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.holder_state import HolderFact, HolderState, StartedGroup
from lockdoctor.core.evidence.process_data import Frame, LocalProcess
from lockdoctor.errors import ClusterError
from lockdoctor.processes.local.local_source import LocalProcesses
from lockdoctor.processes.source_types import ProcessData

LEAK = HolderState(fact=HolderFact.MUTEX_DROPPED)
STACK = Frame("main.send", "probe.go:45", "/src"), Frame("main.preheat", "ovens.go:57", "/src")
QUERY = StartedGroup(3, "for an HTTP reply", STACK[:1])


class Host:
    """A Go process that has every lease, and whose holders all have one state."""

    def __init__(self, incident, monkeypatch):
        self._clock = incident.cluster.clock
        self.state, self.during_read = None, lambda: None
        self.read_at, self.mutexes = [], {}
        monkeypatch.setattr(LocalProcesses, "search", self.search)

    async def search(self, leases, *_):
        process = LocalProcess(
            pid=7, program="app", user="app", is_go=True, leases=frozenset(leases)
        )
        return ProcessData(local=(process,), further_search=self)

    async def mark_goroutines(self, _found, _mutexes):
        self.read_at.append(self._clock.now())

    async def read_go_clients(self, found, mutexes):
        self.read_at.append(self._clock.now())
        self.mutexes = {mutex.key.rpartition(b"/")[0].decode(): mutex for mutex in mutexes}
        self.during_read()
        asked = (mutex for mutex in mutexes if self.state and mutex.is_in_question)
        holders = {mutex.key: mutex.recent or self.state for mutex in asked}
        return replace(found, holders=holders, further_search=None)


@pytest.fixture
def host(incident, monkeypatch):
    return Host(incident, monkeypatch)


def soon(incident, action):
    incident.cluster.at(incident.cluster.clock.now() + 3, action)


def test_scan_reads_at_both_ends_and_a_follow_up_only_once(incident, host):
    incident.lock("/l/job")

    incident.run("scan /l/ --local")
    first_at, last_at = host.read_at
    assert last_at - first_at > incident.took_s / 2

    incident.run("show /l/job --local")
    assert len(host.read_at) == 3


@pytest.mark.parametrize("earlier_scan", [False, True])
@pytest.mark.parametrize("is_same_session", [True, False])
def test_key_that_leaves_the_lease_counts_also_in_a_follow_up(
    incident, host, earlier_scan, is_same_session
):
    lease = incident.lock("/l/job")
    other = lease if is_same_session else incident.cluster.session(15)
    soon(incident, lambda: incident.job("/l/short", other))
    if earlier_scan:
        incident.run("scan /l/")

    incident.run("scan /l/ --local")

    assert len(host.read_at) == (1 if earlier_scan else 2)
    assert host.mutexes["/l/job"].is_session_reused == is_same_session


@pytest.mark.parametrize("has_registration", [True, False])
def test_registration_on_the_lease_is_a_key_with_a_value(incident, host, has_registration):
    lease = incident.lock("/l/job")
    incident.lock("/l/second", lease)
    if has_registration:
        incident.cluster.put(b"/members/a", b"10.0.0.1", lease)

    incident.run("scan /l/ --local")

    assert host.mutexes["/l/job"].has_key_with_value == has_registration


def test_wait_that_was_given_up_shows_that_a_session_is_reused(incident, host):
    lease = incident.lock("/l/job")
    incident.lock("/l/busy")
    soon(incident, lambda: incident.lock("/l/busy", lease))
    incident.cluster.at(incident.cluster.now + 6, lambda: incident.unlock("/l/busy", lease))

    incident.run("scan /l/ --local")

    assert host.mutexes["/l/job"].is_session_reused


def test_holder_of_a_busy_lock_is_not_searched(incident, host):
    incident.lock("/l/job")
    lease = incident.cluster.session(15)
    soon(incident, lambda: incident.job("/l/short", lease))
    incident.cluster.at(incident.cluster.now + 9, lambda: incident.lock("/l/short", lease))

    incident.run("scan /l/ --local")

    asked = {name: mutex.is_in_question for name, mutex in host.mutexes.items()}
    assert asked == {"/l/job": True, "/l/short": False}


@pytest.mark.parametrize(
    ("state", "is_stored"),
    [
        (HolderState(fact=HolderFact.RAN, stack=STACK), True),
        (HolderState(fact=HolderFact.WAITING, waited_s=10, stack=STACK, started=(QUERY,)), True),
        (HolderState(fact=HolderFact.WAITING, waited_s=9, stack=STACK), False),
        (LEAK, False),
    ],
)
def test_follow_up_knows_what_the_scan_saw_and_when(incident, host, state, is_stored):
    incident.lock("/l/job")
    host.state = state
    incident.run("scan /l/ --local")
    incident.cluster.clock.advance(40)

    incident.run("show /l/job --local")

    expected = replace(state, stack=STACK[:1], age_s=pytest.approx(40, abs=2))
    assert host.mutexes["/l/job"].recent == (expected if is_stored else None)


def test_fact_that_follow_ups_repeat_gets_older_and_expires(incident, host):
    incident.lock("/l/job")
    host.state, ages = HolderState(fact=HolderFact.RAN), []
    incident.run("scan /l/ --local")

    for _ in range(3):
        incident.cluster.clock.advance(260)
        incident.run("scan /l/ --local --all")
        ages.append((recent := host.mutexes["/l/job"].recent) and round(recent.age_s, -2))

    assert ages == [300, 500, None]


@pytest.mark.parametrize("is_released", [True, False])
def test_hold_that_was_released_before_its_mutex_was_collected_is_no_leak(
    incident, host, is_released
):
    lease = incident.lock("/l/job")
    host.state = LEAK
    if is_released:
        host.during_read = lambda: incident.unlock("/l/job", lease)

    assert bool(incident.json("scan /l/ --local --window 0")["findings"]) != is_released


def test_dropped_hold_that_cannot_be_read_again_is_a_coverage_gap(incident, host):
    incident.lock("/l/job")
    host.state = LEAK
    host.during_read = lambda: setattr(incident.cluster, "unreachable", ClusterError("it is down"))

    document = incident.json("scan /l/ --local --window 0")

    assert not document["findings"]
    assert [gap["what"] for gap in document["unseen"]] == ["keys at the end of the run"]


@pytest.mark.parametrize(("name", "has_fact"), [("/l/job", True), ("/l/leader", False)])
@pytest.mark.parametrize("window", ["0", "1m"])
def test_leader_gets_no_fact_from_its_goroutines(incident, host, name, has_fact, window):
    incident.lock(name)
    host.state = LEAK

    assert ("Mutex dropped" in incident.run(f"show {name} --local --window {window}")) == has_fact
