"""One check of every cluster in lockdoctor.toml, of which some do not answer."""

from __future__ import annotations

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


def config(folder: Path, **clusters: str) -> list[str]:
    """Write a lockdoctor.toml with these clusters, and return the words of a check."""
    file = folder / "lockdoctor.toml"
    file.write_text(
        "".join(f'[clusters.{name}]\nendpoints = ["{at}"]\n' for name, at in clusters.items())
    )
    history = str(folder / "history.sqlite3")
    return ["check", "--all-clusters", "--config", str(file), "--history", history]


def test_a_cluster_that_does_not_answer_stops_no_other(
    etcd: EtcdServer, prefix: bytes, silent: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Each is in the text, the metrics and the document; the exit status is the worst."""
    take_locks(etcd.address, prefix, 3)
    words = config(tmp_path, ams1=etcd.address, dead=CLOSED_PORT, hangs=silent, fra1=etcd.address)
    files = [f"--output=json={tmp_path}/a.json", f"--textfile={tmp_path}/a.prom"]

    assert main([*words, prefix.decode(), "--timeout=4s", "--parallel=2", *files]) == 3

    lines = capsys.readouterr().out.splitlines()
    assert lines[0].startswith(
        "LOCKDOCTOR UNKNOWN - 2 UNKNOWN of 4 clusters; dead: Cannot reach etcd"
    )
    assert [line.split(" - ")[0] for line in lines if line[0] != " "][1:] == [
        *("dead: UNKNOWN", "hangs: UNKNOWN", "ams1: OK", "fra1: OK")
    ]
    found = json.loads((tmp_path / "a.json").read_text())["clusters"]
    examined = [each["document"]["check"]["metrics"] for each in found]
    assert [each and each["locks"] for each in examined] == [None, None, 3, 3]
    assert main(["fleet", "--history", str(tmp_path / "history.sqlite3")]) == 0
    assert re.search("(ams1|fra1) +OK ", capsys.readouterr().out)
    metrics = (tmp_path / "a.prom").read_text()
    assert 'lockdoctor_up{cluster="hangs"} 0.0' in metrics
    assert 'lockdoctor_up{cluster="fra1"} 1.0' in metrics


def runs(history: Path) -> int:
    """Return the number of runs that a history has stored."""
    try:
        with contextlib.closing(sqlite3.connect(f"file:{history}?mode=ro", uri=True)) as found:
            return int(found.execute("SELECT count(*) FROM run").fetchone()[0])
    except sqlite3.OperationalError:  # it is being created
        return 0


def test_a_signal_reports_the_clusters_that_are_done(
    etcd: EtcdServer, prefix: bytes, silent: str, tmp_path: Path
) -> None:
    """The others are UNKNOWN, and the exit status is that of a signal."""
    words = config(tmp_path, ams1=etcd.address, hangs=silent, later=etcd.address)
    slow = ["--parallel=1", "--dial-timeout=60s", "--command-timeout=60s", "--timeout=60s"]
    with subprocess.Popen(
        [*PROGRAM, *words, prefix.decode(), *slow], stdout=subprocess.PIPE, text=True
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
def test_what_concerns_one_cluster_is_refused(
    words: str, sentence: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """As UNKNOWN, like any bad usage of a check."""
    assert main([*config(tmp_path, ams1=CLOSED_PORT), "/a", words]) == 3
    assert capsys.readouterr().out.startswith(f"LOCKDOCTOR UNKNOWN - {sentence}")


def test_a_file_without_clusters_is_refused(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """With the name of the file."""
    assert main([*config(tmp_path), "/a"]) == 3
    assert "lockdoctor.toml has none. Add a [clusters.NAME]." in capsys.readouterr().out
