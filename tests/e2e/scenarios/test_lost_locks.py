"""A holder that is paused until its lease expires, against a real etcd."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.commands.scan import finish_scan, start_scan
from tests.support.etcd.connections import lookups, watchers
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import GoClient, eventually

pytestmark = [pytest.mark.etcd, pytest.mark.go, pytest.mark.slow, pytest.mark.timeout(300)]

TTL_S = 18
UNTIL_RENEWED = 1 + TTL_S // 3 + 4
"""TTL requests until a keepalive must have been seen: one for the waiter, then one a second."""


@pytest.fixture
def etcd(etcd_binary: Path, tmp_path: Path) -> Iterator[EtcdServer]:
    """A private etcd, so that the scan does not also sample the leases of other tests."""
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary) as server:
        yield server


def test_holder_paused_until_its_lease_expires_is_lost_lock(
    go: GoClient, etcd: EtcdServer, prefix: bytes, tmp_path: Path
) -> None:
    name, history = prefix + b"orders", f"--history={tmp_path / 'history'}"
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
