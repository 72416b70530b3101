"""`scan --pprof`, `--pprof-file` and `--metrics`: reporting, validation and secret handling."""

import base64
import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from lockdoctor.cli.main import main
from lockdoctor.errors import ConfigError
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.options.sources import ProcessFlags
from lockdoctor.processes.server_metrics.metrics import WANTED_METRICS
from lockdoctor.processes.sources import create_process_sources
from tests.support.etcd.put_key import put
from tests.support.etcd.servers import EtcdServer
from tests.support.fakes.cluster import FakeClock
from tests.support.paths import PROFILES
from tests.support.processes.http_server import http, serving

PROFILE = PROFILES / "etcd-3.4.debug2.txt"
REAL_METRICS = (PROFILE.parent / "etcd.metrics.txt").read_bytes()
SECRET = "s3cret"
REPORTED = frozenset({0, 1, 3})
"""Exit statuses of a scan that printed a report. A short one may classify no lock and exit 3."""


@pytest.fixture(autouse=True)
def _isolate_config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Isolate the tests from the developer's own config files."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))


def count_sources(**flags: Any) -> int:
    """Return the number of process sources that these flags create."""
    return len(
        create_process_sources(
            ProcessFlags(**flags), ConnectionSettings(), FakeClock(), has_window=True
        )
    )


def test_each_flag_adds_its_sources_and_metrics_are_the_default() -> None:
    assert count_sources() == 1
    assert count_sources(no_metrics=True) == 0
    assert count_sources(pprof=["a:1", "b:1"], pprof_file=[PROFILE]) == 3
    assert (
        create_process_sources(ProcessFlags(), ConnectionSettings(), FakeClock(), has_window=False)
        == ()
    )


@pytest.mark.parametrize(
    ("flags", "why"),
    [
        ({"metrics": ["a:1"], "no_metrics": True}, "cannot be combined"),
        ({"metrics": ["ftp://a"]}, "is not a URL"),
        ({"pprof": [f"http://u:{SECRET}@/"]}, "the value of --pprof is not a URL"),
        ({"pprof": ["a=x:1", "a=y:1"]}, "Two processes are named a"),
        (
            {"pprof": [f"{PROFILE.name}=x:1"], "pprof_file": [PROFILE]},
            "Two processes are named",
        ),
        ({"pprof_file": [Path("nothing")]}, "Cannot read the goroutine dump nothing"),
    ],
)
def test_invalid_flags_are_rejected_without_revealing_passwords(
    flags: dict[str, Any], why: str
) -> None:
    with pytest.raises(ConfigError, match=why) as raised:
        count_sources(**flags)
    assert SECRET not in str(raised.value)
    assert SECRET not in repr(ProcessFlags(**flags))


def test_invalid_pprof_url_exits_2_without_revealing_the_password(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main(["scan", "--prefix", "/a/", "--pprof", f"file://u:{SECRET}@x/y"]) == 2

    out, err = capsys.readouterr()
    assert (out, err.count("\n")) == ("", 1)
    assert SECRET not in err


@pytest.mark.etcd
def test_unreadable_sources_are_coverage_gaps_and_not_errors(
    etcd: EtcdServer, prefix: bytes, capsys: pytest.CaptureFixture[str]
) -> None:
    args = ["scan", "--endpoints", etcd.endpoint, "--prefix", prefix.decode(), "--format", "json"]
    with serving(page=http(b"<html>Log in")) as server:
        url = f"http://bob:{SECRET}@127.0.0.1:{server.port}"
        source_flags = ["--pprof", f"{url}/goroutine", "--pprof", f"a={url}", "--metrics", url]
        assert main([*args, *source_flags, "--pprof-file", str(PROFILE), "--window=2s"]) in REPORTED

    out, err = capsys.readouterr()
    document = json.loads(out)
    assert SECRET not in out + err
    assert [gap["what"] for gap in document["unseen"]] == [
        f"process 127.0.0.1:{server.port}",
        "process a",
        f"metrics of {server.url}/metrics",
    ]
    (saved,) = document["processes"]
    assert (saved["name"], saved["is_saved"], saved["sessions"]) == (PROFILE.name, True, 1)
    assert document["server"] is None


ABSURD = b"".join(
    b'%s{n="%d"} %s\n' % (name.encode(), n, value)
    for name in WANTED_METRICS
    for n, value in enumerate((b"1e308", b"1e308", b"NaN", b"-1e308", b"9" * 400))
)


@pytest.mark.etcd
def test_absurd_metric_values_are_a_coverage_gap(
    etcd: EtcdServer, prefix: bytes, capsys: pytest.CaptureFixture[str]
) -> None:
    put(etcd, prefix + b"lock/%x", ttl_s=9)
    args = ["scan", "--endpoints", etcd.endpoint, "--prefix", prefix.decode(), "--format", "json"]
    with serving(metrics=http(ABSURD)) as server:
        assert main([*args, "--window=2s", "--metrics", f"{server.url}/metrics"]) in REPORTED

    document = json.loads(capsys.readouterr().out)
    assert document["server"] is None
    assert [(gap["what"], gap["why"]) for gap in document["unseen"]] == [
        (f"metrics of {server.url}/metrics", "these are not the metrics of an etcd member")
    ]


@pytest.mark.etcd
@pytest.mark.parametrize("form", ["table", "json"])
def test_proxy_variables_are_ignored_and_passwords_are_never_printed_or_stored(
    etcd: EtcdServer,
    prefix: bytes,
    form: str,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
) -> None:
    put(etcd, prefix + b"lock/%x", ttl_s=9)
    history = tmp_path / "history.db"
    args = ["scan", "--endpoints", etcd.endpoint, "--prefix", prefix.decode(), "--window=2s"]
    args += ["--history", str(history), "--format", form]
    with serving() as trap, serving(metrics=http(REAL_METRICS)) as server:
        for name in ("http_proxy", "https_proxy", "all_proxy", "grpc_proxy"):
            monkeypatch.setenv(name, trap.url)
            monkeypatch.setenv(name.upper(), trap.url)
        secret = f"http://ops:{SECRET}@127.0.0.1:{server.port}"
        assert main(args) in REPORTED
        out, err = capsys.readouterr()
        assert main([*args, f"--metrics={secret}", f"--pprof=a={secret}"]) in REPORTED
        assert trap.asked == []
        asked = [path for path in server.asked if path == "/metrics"]
        assert len(asked) == 2
        assert all("Authorization: Basic" in headers for headers in server.headers)

    captured = capsys.readouterr()
    assert SECRET not in out + err + captured.out + captured.err
    assert "no pprof endpoint" in captured.out
    encoded = base64.b64encode(f"ops:{SECRET}".encode())
    for file in history.parent.iterdir():
        content = file.read_bytes() if file.is_file() else b""
        assert SECRET.encode() not in content
        assert encoded not in content


@pytest.mark.etcd
@pytest.mark.foresees_failures
def test_source_crash_shows_a_traceback_only_with_debug(
    etcd: EtcdServer, prefix: bytes, tmp_path: Path
) -> None:
    broken = tmp_path / "broken.py"
    broken.write_text(BROKEN)
    args = [etcd.endpoint, prefix.decode()]
    quiet, debug = (
        subprocess.run(
            [sys.executable, str(broken), *args, *flags],
            capture_output=True,
            text=True,
            check=True,
            timeout=60,
        )
        for flags in ([], ["--debug"])
    )
    assert "metrics of etcd: internal error: ZeroDivisionError" in quiet.stdout
    assert "Traceback" not in quiet.stdout + quiet.stderr
    assert "Traceback" in debug.stderr
    assert "Traceback" not in debug.stdout


BROKEN = """
import sys
from lockdoctor.cli.main import main
from lockdoctor.processes.server_metrics import metrics

async def poll(self, *, is_last):
    1 / 0

metrics.MemberMetrics.poll = poll
endpoint, prefix, *flags = sys.argv[1:]
sys.exit(main(["scan", "--endpoints", endpoint, "--prefix", prefix, "--window=1s", *flags]))
"""
"""A script that runs a scan whose metrics source raises an unexpected exception."""


@pytest.mark.etcd
def test_endpoint_metrics_are_read_unless_no_metrics_is_set(
    etcd: EtcdServer,
    prefix: bytes,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # Only the flag may decide: neither a scan that ends early, nor a slow scrape.
    monkeypatch.setattr("lockdoctor.processes.correlate.MIN_COUNTER_INTERVAL_S", 0)
    monkeypatch.setattr("lockdoctor.processes.server_metrics.metrics.DEFAULT_METRICS_TIMEOUT_S", 30)
    args = ["scan", "--endpoints", etcd.endpoint, "--prefix", prefix.decode(), "--details"]
    args.append("--window=3s")

    def counts(*flags: str) -> bool:
        put(etcd, prefix + b"lock/%x", ttl_s=3)
        assert main([*args, "--max-hold=1s", "--details", *flags]) in REPORTED
        return "etcd counted" in capsys.readouterr().out

    assert counts()
    assert not counts("--no-metrics")
