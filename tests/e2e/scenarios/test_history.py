"""Scans that share a history."""

from pathlib import Path

import pytest

from tests.support.commands.histories import a_newer_history
from tests.support.commands.scan import scan
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import GoClient, eventually

pytestmark = [pytest.mark.etcd, pytest.mark.go]


def test_second_scan_uses_history_to_prove_suspected_leak(
    go: GoClient, etcd: EtcdServer, prefix: bytes, tmp_path: Path
) -> None:
    history = f"--history={tmp_path / 'history'}"
    orders = prefix + b"orders"
    with go.start("leak", orders, ttl=3) as leak:
        leak.wait_for("locked")
        with go.start("leak", orders, ttl=3) as waiter:
            waiter.wait_for("session")
            first = scan(etcd.endpoint, prefix, history, "--no-sessions")

            def second_scan_proves_leak() -> bool:
                again = scan(
                    etcd.endpoint, prefix, history, "--no-sessions", "--window=0", "--max-hold=5s"
                )
                return again.findings == ["leaked-lock"]

            assert first.findings == ["suspected-leak"]
            assert eventually(second_scan_proves_leak, within_s=30)


def test_unusable_history_is_reported_and_scan_continues(
    etcd: EtcdServer, prefix: bytes, tmp_path: Path
) -> None:
    a_newer_history(tmp_path / "history")

    result = scan(etcd.endpoint, prefix, f"--history={tmp_path / 'history'}", "--window=0")

    assert result.status == 0
    assert "history of earlier runs" in result.stdout
