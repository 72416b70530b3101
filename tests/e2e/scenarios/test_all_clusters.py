"""`lockdoctor check --all-clusters` when some clusters do not respond."""

import contextlib
import json
import re
import signal
import socket
import sqlite3
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from tests.benchmarks.writes import take_locks
from tests.support.commands.check import Checker
from tests.support.commands.scan import PROGRAM
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import eventually

pytestmark = [pytest.mark.etcd]

CLOSED_PORT = "127.0.0.1:1"


@pytest.fixture
def silent() -> Iterator[str]:
    """An address that accepts connections and never answers."""
    with contextlib.closing(socket.create_server(("127.0.0.1", 0))) as server:
        yield f"127.0.0.1:{server.getsockname()[1]}"


def config(directory: Path, **clusters: str) -> list[str]:
    """Write a lockdoctor.toml with these clusters, and return the arguments of a check."""
    file = directory / "lockdoctor.toml"
    file.write_text(
        "".join(
            f'[clusters.{name}]\nendpoints = ["{address}"]\n' for name, address in clusters.items()
        )
    )
    history = str(directory / "history.sqlite3")
    return ["check", "--all-clusters", "--config", str(file), "--history", history]


def test_unreachable_cluster_is_unknown_and_others_are_still_checked(
    etcd: EtcdServer, prefix: bytes, silent: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    take_locks(etcd.address, prefix, 3)
    args = config(tmp_path, ams1=etcd.address, dead=CLOSED_PORT, hangs=silent, fra1=etcd.address)
    files = [f"--output=json={tmp_path}/a.json", f"--textfile={tmp_path}/a.prom"]
    Checker(endpoint=etcd.address, prefix=prefix, history=args[-1]).start_history()

    assert main([*args, prefix.decode(), "--timeout=4s", "--parallel=2", *files]) == 3

    lines = capsys.readouterr().out.splitlines()
    assert lines[0].startswith(
        "LOCKDOCTOR UNKNOWN - 2 UNKNOWN of 4 clusters; dead: Cannot reach etcd"
    )
    assert [line.split(" - ")[0] for line in lines if line[0] != " "][1:] == [
        *("dead: UNKNOWN", "hangs: UNKNOWN", "ams1: OK", "fra1: OK")
    ]
    clusters = json.loads((tmp_path / "a.json").read_text())["clusters"]
    cluster_metrics = [cluster["document"]["check"]["metrics"] for cluster in clusters]
    assert [values and values["locks"] for values in cluster_metrics] == [None, None, 3, 3]
    assert main(["fleet", "--history", str(tmp_path / "history.sqlite3")]) == 0
    assert re.search("(ams1|fra1) +OK ", capsys.readouterr().out)
    metrics = (tmp_path / "a.prom").read_text()
    assert 'lockdoctor_up{cluster="hangs"} 0.0' in metrics
    assert 'lockdoctor_up{cluster="fra1"} 1.0' in metrics


def test_run_that_another_cluster_has_just_stored_is_no_lasting_history(
    etcd: EtcdServer, etcd_binary: Path, prefix: bytes, tmp_path: Path
) -> None:
    """The clusters are checked in turn, so only the idle one finds the history empty."""
    take_locks(etcd.address, prefix, 1)
    with EtcdServer(tmp_path / "idle", binary=etcd_binary) as idle:
        args = config(tmp_path, idle=idle.address, held=etcd.address)

        statuses = [main([*args, prefix.decode(), "--no-sessions", "--parallel=1"]) for _ in "12"]

    assert statuses == [3, 0]


def runs(history: Path) -> int:
    """Return the number of runs stored in a history."""
    try:
        with contextlib.closing(sqlite3.connect(f"file:{history}?mode=ro", uri=True)) as connection:
            return int(connection.execute("SELECT count(*) FROM run").fetchone()[0])
    except sqlite3.OperationalError:  # it is being created
        return 0


def test_sigterm_reports_finished_clusters_and_the_rest_as_unknown(
    etcd: EtcdServer, prefix: bytes, silent: str, tmp_path: Path
) -> None:
    args = config(tmp_path, ams1=etcd.address, hangs=silent, later=etcd.address)
    slow = ["--parallel=1", "--dial-timeout=60s", "--command-timeout=60s", "--timeout=60s"]
    with subprocess.Popen(
        [*PROGRAM, *args, prefix.decode(), *slow], stdout=subprocess.PIPE, text=True
    ) as running:
        eventually(lambda: runs(tmp_path / "history.sqlite3"), within_s=60)
        running.send_signal(signal.SIGTERM)
        out, _ = running.communicate(timeout=40)

    assert running.returncode == 130
    assert "\nams1: OK - " in out
    assert "\nhangs: UNKNOWN - " in out
    assert "\nlater: UNKNOWN - Interrupted by a signal" in out


@pytest.mark.parametrize(
    ("words", "sentence"),
    [
        ("--cluster=ams1", "--cluster applies to one cluster. Use it without --all-clusters."),
        ("--endpoints=a:1", "--endpoints applies to one cluster."),
        ("--treat", "--treat applies to one cluster."),
        ("--pcap=x", "--pcap applies to one cluster."),
        ("--parallel=0", "Invalid value for '--parallel': '0' is not a positive integer."),
    ],
)
def test_flag_invalid_with_all_clusters_exits_unknown(
    words: str, sentence: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main([*config(tmp_path, ams1=CLOSED_PORT), "/a", words]) == 3
    assert capsys.readouterr().out.startswith(f"LOCKDOCTOR UNKNOWN - {sentence}")


def test_config_without_clusters_exits_unknown(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main([*config(tmp_path), "/a"]) == 3
    assert "lockdoctor.toml has none. Add a [clusters.NAME]." in capsys.readouterr().out
