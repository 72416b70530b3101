"""A scan of a three-member cluster whose leader is killed."""

import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.commands.scan import finish_scan, start_scan
from tests.support.etcd.servers import EtcdServer, EtcdServers
from tests.support.lock_clients import GoClient, eventually

pytestmark = [pytest.mark.etcd, pytest.mark.go, pytest.mark.slow, pytest.mark.timeout(300)]

PREFIX = b"/cluster/"
CRASHED = PREFIX + b"crashed"
LEAKED = PREFIX + b"leaked"

MAX_START_S = 30
"""How long a scan may take to sample a lease. The crashed holder's must not expire before that."""


@pytest.fixture
def three_members(etcd_binary: Path, tmp_path: Path) -> Iterator[EtcdServers]:
    """A three-member cluster, which survives the loss of one member."""
    with EtcdServers(tmp_path, binary=etcd_binary) as servers:
        yield servers


def test_ttl_reset_by_new_leader_is_not_a_renewal_and_leak_is_still_found(
    three_members: EtcdServers, lockclient: Path
) -> None:
    """A new leader resets every lease to its full TTL, so a crashed holder's lease lasts longer."""
    go = GoClient(lockclient, *three_members.endpoints)
    with (
        go.start("leak", CRASHED, ttl=MAX_START_S + 5) as crashed,
        go.start("leak", LEAKED, ttl=6) as leaked,
    ):
        (lost,) = crashed.wait_for("locked")
        leaked.wait_for("locked")
        crashed.kill()
        leader = eventually(lambda: list(filter(_is_leader, three_members.members)), within_s=20)[0]
        before = _lookups(three_members)
        running = start_scan(
            ",".join(three_members.endpoints), PREFIX, "--format=json", "--window=40s"
        )
        eventually(lambda: _lookups(three_members) > before, within_s=MAX_START_S)
        leader.kill()
        result = finish_scan(running)

    cluster = result.document["cluster"]
    assert (result.status, result.document["run"]["partial"]) == (1, False)
    assert cluster["leader_changes"] >= 1
    assert result.verdicts[LEAKED] == "suspected-leak"
    assert result.verdicts[CRASHED] not in {"healthy", "suspected-leak"}
    holder = result.lock(CRASHED)["holder"]
    assert (holder["lease"], holder["renewals"]) == (lost["lease"], 0)


def _is_leader(member: EtcdServer) -> bool:
    return "\netcd_server_is_leader 1\n" in _metrics(member)


def _lookups(servers: EtcdServers) -> int:
    """Count the LeaseTimeToLive requests that the members have served."""
    counted = 'grpc_server_handled_total{grpc_code="OK",grpc_method="LeaseTimeToLive"'
    lines = [line for m in servers.members for line in _metrics(m).splitlines()]
    return sum(int(line.rpartition(" ")[2]) for line in lines if line.startswith(counted))


def _metrics(member: EtcdServer) -> str:
    url = f"{member.endpoint}/metrics"
    with urllib.request.urlopen(url, timeout=10) as response:  # noqa: S310  # our own server
        text: str = response.read().decode()
    return text
