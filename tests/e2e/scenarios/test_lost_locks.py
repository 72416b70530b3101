"""A holder that is stopped until its lease expires, against a real etcd."""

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
"""Samples: one of the waiter, and one a second of the holder until a keepalive must have shown."""


@pytest.fixture
def etcd(etcd_binary: Path, tmp_path: Path) -> Iterator[EtcdServer]:
    """A server without the leases of other tests, which a scan would look up, too."""
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary) as server:
        yield server


def test_stopped_holder_loses_its_lock(
    go: GoClient, etcd: EtcdServer, prefix: bytes, tmp_path: Path
) -> None:
    """SIGSTOP after a renewal: the waiter gets a lock that was not released. Fault B10."""
    name, history = prefix + b"orders", f"--history={tmp_path / 'history'}"
    with go.start("leak", name, ttl=TTL_S) as holder:
        (locked,) = holder.wait_for("locked")
        with go.start("leak", name, ttl=TTL_S) as waiter:
            waiter.wait_for("session")
            eventually(lambda: watchers(etcd), within_s=40)  # it waits
            running = start_scan(etcd.endpoint, prefix, "--format", "json", "--window=50s", history)
            eventually(lambda: lookups(etcd) >= UNTIL_RENEWED, within_s=60)
            holder.pause()
            found = finish_scan(running)

    assert found.verdicts[name] == "lost-lock"
    finding = found.finding("lost-lock")
    assert (finding["severity"], finding["lease"]) == ("warning", locked["lease"])
    assert {"hold-expired", "renewed"} <= {each["kind"] for each in finding["evidence"]}
