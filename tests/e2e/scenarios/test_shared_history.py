"""Checks on several hosts that share a PostgreSQL history, while checks and the database crash."""

import time
from pathlib import Path

import pytest

from lockdoctor.history.reader import open_reader
from lockdoctor.runtime.clock import SystemClock
from tests.support.commands.check import Checked, Checker, finish_check
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import GoClient
from tests.support.postgres_server import PASSWORD, PostgresServer

pytestmark = [pytest.mark.etcd, pytest.mark.slow, pytest.mark.go]


def test_leak_first_seen_on_one_host_is_proven_on_another(
    etcd: EtcdServer,
    postgres: PostgresServer,
    go: GoClient,
    prefix: bytes,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Neither a killed check nor a database crash may lose a run that was reported as stored."""
    history = postgres.new_history()
    monkeypatch.setenv("PGPASSWORD", PASSWORD)
    checker = Checker(endpoint=etcd.endpoint, prefix=prefix, history=history)

    def check(machine: str) -> Checked:
        monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / machine))
        return checker.by_cron("--max-hold=2s", "--no-sessions")

    with go.start("leak", prefix + b"orders", ttl=2) as leak:
        leak.wait_for("locked")
        first = check("a")
        time.sleep(3)  # longer than the TTL
        second = check("b")
        for pause_s in (0.5, 1.0):
            killed = checker.started("--max-hold=2s")
            time.sleep(pause_s)
            killed.kill()
            finish_check(killed)
        postgres.stop()
        during_outage = check("c")
        postgres.start()
        third = check("c")

    assert first.line.startswith("LOCKDOCTOR UNKNOWN - the history is empty"), first
    assert second.status == third.status == 1, (second, third)
    assert "orders leaked: held " in second.line
    assert " lookups=1;" in second.line
    assert "since 20" in third.stdout
    assert during_outage.status == 3
    assert "could not scan history of earlier runs" in during_outage.line
    assert not list(tmp_path.iterdir())
    with open_reader(history, SystemClock().read_anchor()) as reader:
        runs = [run for run in reader.runs() if run.prefixes == (prefix,)]
    assert 3 <= len(runs) <= 5
    assert len({run.lineage for run in runs}) == 1
