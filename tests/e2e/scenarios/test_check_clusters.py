"""`lockdoctor check` across etcd restarts, leader changes, restores and hangs."""

import json
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.support.commands.check import Checker, hold_without_renewal
from tests.support.etcd.servers import EtcdServer, EtcdServers
from tests.support.lock_clients import GoClient, eventually

pytestmark = pytest.mark.etcd

SHORT_MAX_HOLD = "--max-hold=2s"
"""A hold limit short enough that a renewed hold exceeds it during a test."""


def reached(moment: float) -> Callable[[], bool]:
    return lambda: time.monotonic() > moment


@pytest.fixture
def private_etcd(etcd_binary: Path, tmp_path: Path) -> Iterator[EtcdServer]:
    """An etcd that this test may stop, freeze or restore."""
    with EtcdServer(tmp_path / "own", binary=etcd_binary) as server:
        yield server


@pytest.mark.slow
@pytest.mark.go
def test_ttl_reset_by_etcd_restart_is_not_a_renewal(
    private_etcd: EtcdServer, lockclient: Path, prefix: bytes, tmp_path: Path
) -> None:
    checker = Checker(endpoint=private_etcd.endpoint, prefix=prefix, history=tmp_path / "history")
    with GoClient(lockclient, private_etcd.endpoint).start("leak", prefix + b"leak", ttl=9) as leak:
        leak.wait_for("locked")
        ends_at = hold_without_renewal(private_etcd.address, prefix, ttl_s=9)
        before = checker.here(SHORT_MAX_HOLD)
        eventually(reached(ends_at - 3), within_s=20)  # a late restart extends the lease the most
        private_etcd.kill()  # since 3.6, a graceful stop waits for clients while leases expire
        private_etcd.start()
        eventually(reached(ends_at), within_s=20)
        after = checker.here(SHORT_MAX_HOLD)
        results = [after]

        def is_leaked() -> bool:
            results.append(checker.here(SHORT_MAX_HOLD))
            return f" - {prefix.decode()}leak leaked: " in results[-1].line

        eventually(is_leaked, within_s=30)

    assert before.status == 3, before.stdout
    assert "locks=2;" in after.line
    assert not any(re.search(r"also \d+ leaked|crashed leaked", result.line) for result in results)


@pytest.mark.slow
def test_ttl_reset_by_leader_change_is_not_a_renewal(
    etcd_binary: Path, prefix: bytes, tmp_path: Path
) -> None:
    with EtcdServers(tmp_path / "three", binary=etcd_binary) as servers:
        checker = Checker(
            endpoint=",".join(servers.endpoints), prefix=prefix, history=tmp_path / "history"
        )
        ends_at = hold_without_renewal(servers.members[0].address, prefix, ttl_s=6)
        before = checker.here(SHORT_MAX_HOLD, "--format=json")
        cluster_before = json.loads(before.stdout)["cluster"]
        leader = next(
            member for member in servers.members if member.endpoint == cluster_before["endpoint"]
        )
        leader.kill()
        eventually(reached(ends_at), within_s=20)
        after = checker.here(SHORT_MAX_HOLD, "--format=json")

    document = json.loads(after.stdout)
    assert before.status == 3, before.stdout
    assert {finding["verdict"] for finding in document["findings"]} <= {"reset-by-elections"}
    assert document["cluster"]["raft_term"] > cluster_before["raft_term"]
    assert (len(document["locks"]), document["run"]["past_runs"]) == (1, 1)


@pytest.mark.slow
def test_snapshot_restore_starts_a_new_baseline(
    private_etcd: EtcdServer, etcdctl: Path, prefix: bytes, tmp_path: Path
) -> None:
    """A restored etcd has the old keys with full TTLs, so earlier samples no longer apply."""
    checker = Checker(endpoint=private_etcd.endpoint, prefix=prefix, history=tmp_path / "history")
    snapshot = tmp_path / "snapshot.db"
    ends_at = hold_without_renewal(private_etcd.address, prefix, ttl_s=4)
    first = checker.here(SHORT_MAX_HOLD)
    tool = [str(etcdctl), "--endpoints", private_etcd.endpoint, "snapshot"]
    subprocess.run([*tool, "save", str(snapshot)], check=True, capture_output=True, timeout=30)
    hold_without_renewal(private_etcd.address, prefix, ttl_s=4)  # so that the revision goes back
    second = checker.here(SHORT_MAX_HOLD)
    private_etcd.stop()
    (private_etcd.directory / "data").rename(private_etcd.directory / "lost")
    member = [
        f"--name={private_etcd.name}",
        f"--initial-cluster={private_etcd.name}={private_etcd.peer_url}",
    ]
    member += [
        f"--initial-advertise-peer-urls={private_etcd.peer_url}",
        f"--data-dir={private_etcd.directory / 'data'}",
    ]
    restore = [*tool, "restore", str(snapshot), *member]
    subprocess.run(restore, check=True, capture_output=True, timeout=30)
    private_etcd.start()
    eventually(reached(ends_at), within_s=20)
    third = checker.here(SHORT_MAX_HOLD)

    assert (first.status, second.status, third.status) == (3, 0, 0), third.stdout
    assert third.line.startswith("LOCKDOCTOR OK - etcd went back from revision 3 to 2 ")
    assert "; 1 lock, 0 waiters; first run" in third.line


def test_frozen_etcd_hits_timeout_and_names_the_stage(
    private_etcd: EtcdServer, prefix: bytes, tmp_path: Path
) -> None:
    checker = Checker(endpoint=private_etcd.endpoint, prefix=prefix, history=tmp_path / "history")
    textfile = tmp_path / "x.prom"
    private_etcd.freeze()
    try:
        result = checker.by_cron("--timeout=2s", "--dial-timeout=20s", f"--textfile={textfile}")
    finally:
        private_etcd.thaw()

    assert (result.status, result.stderr) == (3, "")
    assert result.stdout.count("\n") == 1
    assert "stopped by `--timeout 2s` while connecting to etcd" in result.line
    assert re.search(r"\nlockdoctor_up\{cluster=.*\} 0.0\n", textfile.read_text())
