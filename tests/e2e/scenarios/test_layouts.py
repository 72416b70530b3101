"""Long-lived keys of well-known products are not reported as leaks."""

from collections.abc import Iterator

import pytest

from tests.support.commands.scan import Scanned, finish_scan, start_scan
from tests.support.etcd.servers import EtcdServer
from tests.support.factories.recipes import MASTERLEASE, Layouts

pytestmark = [pytest.mark.etcd, pytest.mark.timeout(120)]

BASE = b"/layouts/"
LEAKS = {"leaked-lock", "suspected-leak", "eternal-lock"}


@pytest.fixture(scope="module")
def scans(etcd: EtcdServer) -> Iterator[tuple[Scanned, Scanned]]:
    """Two scans of all layouts: one with the defaults and one with `--max-hold=1s`."""
    with Layouts(etcd.address, BASE):
        running = [
            start_scan(etcd.endpoint, BASE, "--format=json", *flags)
            for flags in ((), ("--max-hold=1s",))
        ]
        default, limited = map(finish_scan, running)
        yield default, limited


ELECTIONS = {
    b"service/pg/leader": "patroni",
    b"vault/core/lock": "election",
    b"tidb/ddl/fg/owner": "election",
    b"vt/elections/vtctld": "vitess-election",
    b"app:election/cron": "node-election",
}


@pytest.mark.parametrize(("name", "recipe"), ELECTIONS.items())
def test_election_is_recognized_and_healthy_despite_max_hold(
    scans: tuple[Scanned, Scanned], name: bytes, recipe: str
) -> None:
    for result in scans:
        lock = result.lock(BASE + name)

        assert (lock["recipe"], lock["kind"]) == (recipe, "election")
        assert lock["verdict"] == "healthy"


REGISTRATIONS = (
    b"service/pg/members/node-a",
    b"service/pg/members/node-b",
    b"topology/tidb/10.0.0.7:4000/ttl",
    b"by-dev/meta/session/rootcoord",
    b"by-dev/meta/session/proxy-3",
    MASTERLEASE,
)


@pytest.mark.parametrize("name", REGISTRATIONS)
def test_registration_is_recognized_and_healthy(
    scans: tuple[Scanned, Scanned], name: bytes
) -> None:
    for result in scans:
        lock = result.lock(BASE + name)

        assert (lock["recipe"], lock["verdict"]) == ("registration", "healthy")


def test_registrations_keyed_by_id_are_recognized(scans: tuple[Scanned, Scanned]) -> None:
    """TiDB servers and go-zero services each register one key that ends in an ID."""
    for parent in (b"tidb/server/info/", b"orders.rpc/"):
        (name,) = (key for key in scans[0].verdicts if key.startswith(BASE + parent))

        assert scans[0].lock(name)["recipe"] == "registration"


def test_only_locks_are_reported_as_leaks(scans: tuple[Scanned, Scanned]) -> None:
    default, limited = scans
    leaks = {BASE + b"vt/keyspaces/main", BASE + b"rw"}

    for result in scans:
        assert {name for name, verdict in result.verdicts.items() if verdict in LEAKS} == leaks
    assert {default.verdicts[name] for name in leaks} == {"suspected-leak"}
    assert {limited.verdicts[name] for name in leaks} == {"leaked-lock"}


def test_vitess_and_rw_locks_are_recognized_with_their_waiters(
    scans: tuple[Scanned, Scanned],
) -> None:
    vitess, rw = (scans[0].lock(BASE + name) for name in (b"vt/keyspaces/main", b"rw"))

    assert (vitess["recipe"], len(vitess["waiters"])) == ("vitess", 1)
    assert (rw["recipe"], len(rw["sharers"]), len(rw["waiters"])) == ("rw-mutex", 1, 1)
    assert rw["held_claimed_s"] is not None


def test_unrecognized_keys_are_undetermined(scans: tuple[Scanned, Scanned]) -> None:
    broker = [name for name in scans[1].verdicts if name.startswith(BASE + b"namespace/")]

    assert len(broker) == 12
    assert {scans[1].verdicts[name] for name in broker} == {"undetermined"}
