"""`lockdoctor scan` against a real etcd: exit statuses, output streams and interruptions."""

import json
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from lockdoctor.errors import ClusterError
from tests.support.etcd.connections import watchers
from tests.support.etcd.put_key import put
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import eventually
from tests.support.paths import ROOT

pytestmark = [pytest.mark.etcd]

ETERNAL = b"lock/694d71ddacfda227"
"""A Go mutex key. Written without a lease, it blocks its waiters forever."""

SLOW_TTL_S = 900
"""A TTL too long to classify within any window that these tests wait for."""


@pytest.fixture(autouse=True)
def _isolate_config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Isolate the tests from the developer's own config files."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setenv("PYTHONPATH", str(ROOT))


@pytest.fixture
def snapshot(etcd: EtcdServer, prefix: bytes) -> list[str]:
    """The arguments of a scan that takes one sample and exits."""
    return ["scan", "--endpoints", etcd.endpoint, "--prefix", prefix.decode(), "--window", "0"]


def put_eternal_lock(etcd: EtcdServer, prefix: bytes) -> None:
    """Write a lock key without a lease, and a waiter behind it."""
    put(etcd, prefix + ETERNAL)
    put(etcd, prefix + b"lock/%x", 60)


def start_long_scan(etcd: EtcdServer, prefix: bytes, *flags: str) -> subprocess.Popen[str]:
    """Start a scan that cannot finish early, with a window of one hour."""
    put(etcd, prefix + b"lock/%x", SLOW_TTL_S)
    args = ["scan", "--endpoints", etcd.endpoint, "--prefix", prefix.decode(), "--window", "1h"]
    return subprocess.Popen(
        [sys.executable, "-m", "lockdoctor", *args, *flags],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def test_no_findings_exits_0_with_empty_stderr(
    snapshot: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main([*snapshot, "--format", "json"]) == 0

    out, err = capsys.readouterr()
    assert json.loads(out)["findings"] == []
    assert err == ""


def test_finding_exits_1_in_json_and_table_format(
    etcd: EtcdServer,
    prefix: bytes,
    snapshot: list[str],
    capsys: pytest.CaptureFixture[str],
) -> None:
    put_eternal_lock(etcd, prefix)

    assert main([*snapshot, "--format", "json"]) == 1
    (finding,) = json.loads(capsys.readouterr().out)["findings"]
    assert finding["verdict"] == "eternal-lock"

    assert main(snapshot) == 1
    assert capsys.readouterr().out.splitlines()[1].split()[1] == "no-lease"


@pytest.mark.parametrize("name", ["list", "ls"])
def test_list_prints_the_table_and_exits_0_despite_findings(
    name: str, etcd: EtcdServer, prefix: bytes, capsys: pytest.CaptureFixture[str]
) -> None:
    put_eternal_lock(etcd, prefix)
    put(etcd, prefix + b"slow/%x", 60)
    args = [name, prefix.decode(), "--endpoints", etcd.endpoint]

    assert main(args) == 0
    rows = capsys.readouterr().out.split("\n\n")[0].splitlines()[1:]
    assert [row.split()[1] for row in rows] == ["no-lease", "unknown"]

    assert main([*args, "--leases"]) == 0
    rows = capsys.readouterr().out.split("\n\n")[0].splitlines()[1:]
    assert [row.split()[1] for row in rows[:2]] == ["waiter", "holder"]

    assert main([*args, "--leases", "-o", "csv"]) == 2


@pytest.mark.parametrize("command", ["scan", "show"])
@pytest.mark.parametrize("window", [(), ("--window", "60s")])
def test_only_an_explicit_window_is_sampled_in_full(
    command: str, window: tuple[str, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    """This also applies to an explicit window that equals the default."""
    requests = []

    def record(_run: object, request: object) -> None:
        requests.append(request)
        raise ClusterError("stop")

    monkeypatch.setattr(f"lockdoctor.commands.{command}.runner.execute_scan", record)
    main([command, "/my-lock/", *window])

    assert [(request.window_s, request.full_window) for request in requests] == [(60, bool(window))]


def test_show_reports_an_unreadable_process_source(
    etcd: EtcdServer, prefix: bytes, capsys: pytest.CaptureFixture[str]
) -> None:
    put(etcd, prefix + b"slow/%x", 60)
    flags = ["--endpoints", etcd.endpoint, "--window=0", f"--pprof=app={etcd.endpoint}"]

    assert main(["show", f"{prefix.decode()}slow", *flags]) == 0
    assert re.search(r"Not read: +app: ", capsys.readouterr().out)


def test_config_file_supplies_endpoints_prefixes_and_ignore_rules(
    etcd: EtcdServer, prefix: bytes, capsys: pytest.CaptureFixture[str]
) -> None:
    put_eternal_lock(etcd, prefix)
    put_eternal_lock(etcd, prefix + b"mine/")
    name = prefix.decode()
    Path("lockdoctor.toml").write_text(
        f"""
        [clusters.test]
        endpoints = ["{etcd.endpoint}"]
        [[prefix]]
        prefix = "{name}"
        [[prefix]]
        prefix = "{name}mine/"
        kind = "ignore"
        """
    )

    assert main(["scan", "--cluster", "test", "--window", "0", "--format", "json"]) == 1
    locks = json.loads(capsys.readouterr().out)["locks"]
    assert [lock["name"] for lock in locks] == [f"{name}lock"]


def test_scans_share_a_history_by_default(
    snapshot: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    as_json = [*snapshot, "--format", "json"]
    past_runs = []
    for args in (as_json, as_json, [*as_json, "--no-history"], as_json):
        assert main(args) == 0
        past_runs.append(json.loads(capsys.readouterr().out)["run"]["past_runs"])

    assert past_runs == [0, 1, None, 2]


def test_unwritable_history_directory_is_reported_but_not_an_error(
    snapshot: list[str],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    (tmp_path / "file").touch()
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "file"))

    assert main(snapshot) == 0
    out, err = capsys.readouterr()
    assert out.startswith("No locks under /")
    assert "Not scanned: history" in out
    assert err == ""


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_prints_a_partial_report_and_exits_130(
    etcd: EtcdServer, prefix: bytes, number: signal.Signals
) -> None:
    before = watchers(etcd)
    running = start_long_scan(etcd, prefix, "--format", "json")
    eventually(lambda: watchers(etcd) > before, within_s=30)

    running.send_signal(number)
    out, err = running.communicate(timeout=30)

    assert running.returncode == 130
    assert err == ""
    document = json.loads(out)
    assert document["run"]["partial"]
    assert len(document["locks"]) == 1


@pytest.mark.slow
def test_timeout_without_findings_exits_3(etcd: EtcdServer, prefix: bytes) -> None:
    """The last fifth of the timeout is for ending the scan, and under coverage 1s is too short."""
    running = start_long_scan(
        etcd, prefix, "--format", "json", "--timeout", "25s", "--max-ttl", "1h"
    )

    out, err = running.communicate(timeout=60)

    assert running.returncode == 3
    assert err == ""
    assert "--timeout 25s" in json.dumps(json.loads(out)["run"])


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs Linux's /dev/full")
def test_unwritable_stdout_exits_3_with_one_line(snapshot: list[str]) -> None:
    with Path("/dev/full").open("w") as full:
        result = subprocess.run(
            [sys.executable, "-m", "lockdoctor", *snapshot],
            stdout=full,
            stderr=subprocess.PIPE,
            text=True,
            timeout=60,
            check=False,
        )

    assert result.returncode == 3
    assert result.stderr == (
        "lockdoctor: Cannot write the report to standard output: No space left on device.\n"
    )
