"""Which lineage a run continues, for every way in which addresses and clusters can meet."""

import itertools

import pytest

from lockdoctor.core.locks.locks import Hold
from lockdoctor.history.sqlite_store import open_history
from tests.golden.record.machine import machine
from tests.support.commands.incident import Incident, unwrapped
from tests.support.factories.history import (
    CLUSTER,
    a_clock,
    a_hold_key,
    a_hold_seen,
    a_revision_time,
    a_run,
    query_prior_runs,
)
from tests.support.factories.reports import NOON
from tests.support.fakes.cluster import FakeClock, FakeCluster

LEAK = b"/l/leak"


class Etcd:
    """As much of a cluster as the history sees: an ID, a revision, and leased keys."""

    _lease_ids = itertools.count(1)

    def __init__(self, *names, revision=100, cluster_id=CLUSTER):
        self.revision, self.cluster_id, self.keys = revision, cluster_id, {}
        for name in names:
            self.put(name)

    def put(self, name):
        self.revision += 1
        self.keys[name] = a_hold_key(Hold(name, self.revision), next(self._lease_ids))


class Runs:
    """Runs that share a history, five minutes apart."""

    def __init__(self, place):
        self._place, self._at = place, NOON

    def __call__(self, etcd, addresses, command="check", prefix=b"/l/"):
        """Load and store a run through one-letter addresses, and return its prior runs."""
        at = self._at = self._at + 300
        etcd.revision += 1
        keys = [key for name, key in etcd.keys.items() if name.startswith(prefix)]
        both = {"cluster_id": etcd.cluster_id, "addresses": tuple(addresses), "prefixes": (prefix,)}
        with open_history(self._place, a_clock(at)) as history:
            prior = query_prior_runs(history, keys=keys, revision=etcd.revision, **both)
            holds = [a_hold_seen(at, key.hold, lease_id=key.lease_id) for key in keys]
            times = (a_revision_time(at, etcd.revision),)
            history.record(a_run(at, command=command, holds=holds, revision_times=times, **both))
        return prior


@pytest.fixture
def run(history_place):
    return Runs(history_place)


def known(prior):
    return {hold.key for hold in prior.holds}


OTHERS = {
    "another": {"cluster_id": 1},
    "younger twin": {"revision": 10},
    "older twin": {"revision": 5000},
}


@pytest.mark.parametrize("behind", ["same", *OTHERS])
@pytest.mark.parametrize(
    ("first", "second"), list(itertools.product(["a", "ab"], ["a", "b", "bc"]))
)
def test_leak_keeps_its_age_or_the_run_knows_that_it_cannot(run, first, second, behind):
    ours = Etcd(LEAK)
    theirs = ours if behind == "same" else Etcd(b"/l/theirs", **OTHERS[behind])
    is_shared = "twin" in behind and not set(first).isdisjoint(second)

    rounds = [(run(ours, first), run(theirs, second)) for _ in range(4)]

    for prior, etcd in zip(rounds[-1], (ours, theirs), strict=True):
        assert prior.is_address_shared is is_shared
        assert known(prior) == (set() if is_shared else set(etcd.keys))


@pytest.mark.parametrize("twin", ["younger twin", "older twin"])
@pytest.mark.parametrize("prefix", [b"/l/", b"/other/"])
def test_idle_twin_at_the_same_address_hides_no_leak(run, twin, prefix):
    ours, theirs = Etcd(LEAK), Etcd(**OTHERS[twin])

    rounds = [(run(ours, "a"), run(theirs, "a", prefix=prefix)) for _ in range(5)]

    assert [prior.is_address_shared for prior, _ in rounds[2:]] == [True] * 3


def test_address_recovers_once_it_stays_with_one_cluster(run):
    ours, theirs = Etcd(LEAK), Etcd(b"/l/theirs", revision=10)

    priors = [run(etcd, "a") for etcd in (ours, theirs, ours, ours)]

    assert [prior.is_address_shared for prior in priors] == [False, False, True, False]
    assert known(priors[-1]) == {LEAK}


def test_new_etcd_in_each_run_stays_a_first_run(run):
    priors = [run(Etcd(LEAK), "a") for _ in range(4)]

    assert {(prior.runs, prior.is_address_shared) for prior in priors} == {(0, False)}


@pytest.mark.parametrize("snapshots", [(110, 110, 110), (150, 180, 210), (150, 130, 110)])
def test_repeated_restores_are_no_twins(run, snapshots):
    """Leased keys survive them, also under a prefix that is checked later."""
    etcd = Etcd(LEAK, b"/other/key")
    priors = []
    for revision in snapshots:
        etcd.revision += 50
        priors += run(etcd, "a", prefix=b"/other/"), run(etcd, "a")
        etcd.revision = revision
        priors.append(run(etcd, "a"))

    assert not any(prior.is_address_shared for prior in priors)


@pytest.mark.parametrize(
    ("command", "earlier"),
    [("check", "scan"), ("serve", "check"), ("scan", "check"), ("scan", "scan")],
)
@pytest.mark.parametrize(
    ("addresses", "prefix"), [("a", b""), ("b", b""), ("ab", b""), ("c", b""), ("b", b"/other/")]
)
def test_run_that_links_two_addresses_loses_no_hold(run, command, earlier, addresses, prefix):
    etcd = Etcd(b"/other/key", LEAK)
    run(etcd, "a", earlier, b"/other/")
    run(etcd, "b", command)
    run(etcd, "a", earlier, b"/other/")

    run(etcd, addresses, "scan", prefix)

    ours, theirs = run(etcd, "b", command), run(etcd, "a", earlier, b"/other/")
    assert (ours.runs, ours.holds[etcd.keys[LEAK].hold].first_answered_at) == (1, NOON + 600.01)
    assert theirs.holds[etcd.keys[b"/other/key"].hold].first_answered_at == NOON + 300.01


def test_checks_without_a_hold_are_not_left_behind_either(run):
    etcd = Etcd(b"/other/key")
    run(etcd, "a", "check", b"/other/")
    run(etcd, "b")

    run(etcd, "b", "scan", b"")

    assert run(etcd, "b").runs == 1


@pytest.mark.parametrize("order", ["ab", "ba"])
def test_scan_at_a_second_address_joins_the_checks_once_a_key_links_them(run, order):
    etcd = Etcd()
    for address in order:
        etcd.put(b"/l/job")
        run(etcd, address, "check" if address == "a" else "scan")
    etcd.keys.clear()
    etcd.put(LEAK)
    run(etcd, "a")

    assert known(run(etcd, "b", "scan")) == {LEAK}


def test_check_of_twins_at_one_address_is_unknown_and_names_the_remedy(tmp_path, capfd):
    clock = FakeClock()
    leaking, idle = (Incident(FakeCluster(clock), capfd) for _ in range(2))
    leaking.lock("/l/leak")

    for incident in (leaking, idle, leaking):
        with machine(tmp_path, clock, incident.cluster):
            screen = unwrapped(incident.run("check /l/"))
        clock.advance(300.0)

    assert leaking.status == 3
    assert "its own --history" in screen


@pytest.mark.parametrize(("second_address", "is_restore"), [("b", False), ("a", True)])
def test_restore_is_reported_only_if_the_revision_fell_at_the_same_address(
    tmp_path, capfd, second_address, is_restore
):
    clock = FakeClock()
    young, old = (Incident(FakeCluster(clock), capfd) for _ in range(2))
    for _ in range(20):
        old.cluster.put(b"/data")

    for address, incident in (("a", young), (second_address, old), ("a", young)):
        with machine(tmp_path, clock, incident.cluster):
            screen = incident.run(f"check /l/ --endpoints {address}:2379")
        clock.advance(300.0)

    assert ("probably a restore" in screen) == is_restore
