"""Locks held by etcdctl and python-etcd3, and keys written by hand."""

import contextlib
import subprocess
import threading
from pathlib import Path
from typing import Any

import pytest

import lockdoctor.etcd.protos  # noqa: F401  # makes etcd3 load on today's protobuf
from tests.support.commands.scan import scan
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import GoClient, etcdctl_lock, eventually, python_lock

import etcd3  # isort: skip

pytestmark = [pytest.mark.etcd, pytest.mark.slow, pytest.mark.timeout(300)]

TTL_S = 3


def test_etcdctl_lock_is_suspected_leak_until_stopped(
    etcdctl: Path, etcd: EtcdServer, prefix: bytes
) -> None:
    name = prefix + b"deploy"
    with etcdctl_lock(etcdctl, etcd.endpoint, name.decode(), ttl=TTL_S) as abandoned:
        abandoned.wait_for("locked")
        result = scan(etcd.endpoint, prefix)

        assert (result.status, result.verdicts) == (1, {name: "suspected-leak"})
        assert result.lock(name)["recipe"] == "mutex"

        abandoned.stop()
        after = scan(etcd.endpoint, prefix)

        assert (after.status, after.verdicts) == (0, {})


def test_python_etcd3_lock_is_suspected_leak_until_released(
    etcd: EtcdServer, prefix: bytes
) -> None:
    name = prefix.strip(b"/") + b"/report"
    locks_prefix = b"/locks/" + prefix.strip(b"/") + b"/"
    with python_lock(etcd.address, name.decode(), ttl=TTL_S) as holder:
        holder.wait_for("locked")
        result = scan(etcd.endpoint, locks_prefix)

        assert (result.status, result.verdicts) == (1, {b"/locks/" + name: "suspected-leak"})
        assert result.lock(b"/locks/" + name)["recipe"] == "python-etcd3"

        holder.stop()
        holder.wait_for("unlocked")
        after = scan(etcd.endpoint, locks_prefix)

        assert (after.status, after.verdicts) == (0, {})


def test_python_etcd3_lock_of_dead_process_is_expiring(etcd: EtcdServer, prefix: bytes) -> None:
    name = prefix.strip(b"/") + b"/report"
    with python_lock(etcd.address, name.decode(), ttl=10) as holder:
        holder.wait_for("locked")
        holder.kill()
        result = scan(etcd.endpoint, b"/locks/" + prefix.strip(b"/"))

        assert (result.status, result.verdicts) == (0, {b"/locks/" + name: "expiring"})


def test_failed_python_etcd3_attempts_are_not_a_session_leak(
    etcd: EtcdServer, prefix: bytes
) -> None:
    """
    Each failed attempt leaves a lease that is never renewed.

    With a current version of tenacity, the attempt also raises TypeError.
    """
    name = (prefix.strip(b"/") + b"/report").decode()
    ended = threading.Event()

    def attempt() -> None:
        host, port = etcd.address.split(":")
        client: Any = etcd3.client(host=host, port=int(port), timeout=10)
        while not ended.wait(0.3):
            with contextlib.suppress(TypeError):
                client.lock(name, ttl=4).acquire(timeout=0.2)
        client.close()

    with python_lock(etcd.address, name, ttl=TTL_S) as holder:
        holder.wait_for("locked")
        attempts = threading.Thread(target=attempt)
        attempts.start()
        try:
            result = scan(etcd.endpoint, b"/locks/" + prefix.strip(b"/"))
        finally:
            ended.set()
            attempts.join()

    assert result.findings == ["suspected-leak"]  # the holder, and no session leak
    assert len(result.document["sessions"]) >= 3
    assert {session["verdict"] for session in result.document["sessions"]} <= {
        "expiring",
        "undetermined",
    }


@pytest.mark.go
def test_lock_key_without_lease_is_eternal_lock_until_deleted(
    go: GoClient, etcdctl: Path, etcd: EtcdServer, prefix: bytes
) -> None:
    name = prefix + b"orders"
    key = name.decode() + "/694d81f4d5c1a00b"
    _etcdctl(etcdctl, etcd, "put", key, "")
    with go.start("wait", name, ttl=TTL_S) as waiter:
        waiter.wait_for("session")
        result = eventually(
            lambda: [
                scanned
                for scanned in [scan(etcd.endpoint, prefix, "--window=0")]
                if scanned.lock(name)["waiters"]
            ],
            within_s=20,
        )[0]

        assert (result.status, result.verdicts) == (1, {name: "eternal-lock"})
        assert result.finding("eternal-lock")["severity"] == "critical"

        _etcdctl(etcdctl, etcd, "del", key)
        waiter.wait_for("locked")
        after = scan(etcd.endpoint, prefix, "--window=0")

        assert "eternal-lock" not in after.findings


def _etcdctl(etcdctl: Path, etcd: EtcdServer, *args: str) -> None:
    command = [str(etcdctl), "--endpoints", etcd.endpoint, *args]
    subprocess.run(command, check=True, capture_output=True, timeout=30)
