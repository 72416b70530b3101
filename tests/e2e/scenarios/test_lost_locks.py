"""A holder that is paused until its lease expires, against a real etcd."""

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.commands.scan import finish_scan, start_scan
from tests.support.etcd.connections import lookups, watchers
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import GoClient, eventually
from tests.support.tmpfs import find_tmpfs

pytestmark = [pytest.mark.etcd, pytest.mark.go, pytest.mark.slow, pytest.mark.timeout(300)]

TTL_S = 18
UNTIL_RENEWED = 1 + TTL_S // 3 + 4
"""TTL requests until a keepalive must have been seen: one for the waiter, then one a second."""


@pytest.fixture
def directory() -> Iterator[Path]:
    """
    A directory in memory, so that a busy disk can delay neither etcd nor the scan.

    etcd writes a revoke to its WAL before it deletes the key. Even without fsync, that write can
    block while the kernel flushes other tests' files.
    """
    with tempfile.TemporaryDirectory(prefix="lockdoctor-etcd-", dir=find_tmpfs()) as name:
        yield Path(name)


@pytest.fixture
def etcd(etcd_binary: Path, directory: Path) -> Iterator[EtcdServer]:
    """A private etcd, so that the scan does not also sample the leases of other tests."""
    with EtcdServer(directory / "etcd", binary=etcd_binary) as server:
        yield server


def test_holder_paused_until_its_lease_expires_is_lost_lock(
    go: GoClient, etcd: EtcdServer, prefix: bytes, directory: Path
) -> None:
    name, history = prefix + b"orders", f"--history={directory / 'history'}"
    with go.start("leak", name, ttl=TTL_S) as holder:
        (locked,) = holder.wait_for("locked")
        with go.start("leak", name, ttl=TTL_S) as waiter:
            waiter.wait_for("session")
            eventually(lambda: watchers(etcd), within_s=40)  # it waits
            running = start_scan(etcd.endpoint, prefix, "--format", "json", "--window=50s", history)
            eventually(lambda: lookups(etcd) >= UNTIL_RENEWED, within_s=60)
            holder.pause()
            result = finish_scan(running)

    # If etcd stalls and revokes the lease more than MAX_REVOKE_DELAY_S late, the verdict is
    # "undetermined". Only the report can tell that from a bug, so print it on failure.
    assert result.verdicts[name] == "lost-lock", result.stdout
    finding = result.finding("lost-lock")
    assert (finding["severity"], finding["lease"]) == ("warning", locked["lease"])
    assert {"hold-expired", "renewed"} <= {evidence["kind"] for evidence in finding["evidence"]}
