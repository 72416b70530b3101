"""`fleet` and `history copy` on a history that lockdoctor.toml names."""

import json
import time
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from lockdoctor.core.model.run_record import FindingSeen
from lockdoctor.core.model.verdict import Severity, VerdictKind
from tests.support.factories.history import ORDERS, a_clock, a_run, stored


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Create a history of three clusters, two with the same leak, and configure it."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "lockdoctor.toml").write_text('history = "shared.sqlite3"\n')
    path = tmp_path / "shared.sqlite3"
    leak = FindingSeen(VerdictKind.LEAKED_LOCK, ORDERS)
    at = time.time() - 60
    for number, findings in enumerate([(leak,), (leak,), ()], start=1):
        severity = Severity.CRITICAL if findings else Severity.OK
        run = a_run(
            at,
            cluster_id=number,
            endpoint=f"etcd-{number}:2379",
            findings=findings,
            severity=severity,
        )
        stored(path, run, a_clock(at, boot_id=None))
    return path


def test_fleet_lists_worst_clusters_first_and_exits_1(
    path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["fleet"]) == 1
    out = capsys.readouterr().out

    rows = [line.split() for line in out.splitlines()]
    assert [row[1] for row in rows[1:4]] == ["CRITICAL", "CRITICAL", "OK"]
    assert "3 clusters: 2 with findings." in out
    assert ["/my-lock/orders", "leaked", "etcd-1:2379"] in [row[:3] for row in rows]
    assert "/my-lock/orders: etcd-" in out
    assert main(["fleet", "--history", str(path), "--format", "json"]) == 1
    assert len(json.loads(capsys.readouterr().out)["clusters"]) == 3


def test_finding_from_overlapping_checks_is_listed_once(path, capsys):
    at, leak = time.time() - 30, FindingSeen(VerdictKind.LEAKED_LOCK, ORDERS)
    fields = {"endpoint": "etcd-1:2379", "findings": (leak,), "severity": Severity.CRITICAL}
    stored(path, a_run(at, cluster_id=1, prefixes=(b"/",), **fields), a_clock(at, boot_id=None))

    assert main(["fleet"]) == 1

    rows = [line.split()[:3] for line in capsys.readouterr().out.splitlines()]
    assert rows.count(["/my-lock/orders", "leaked", "etcd-1:2379"]) == 1


def test_html_output_lists_clusters_and_findings(
    path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    page = path.with_name("fleet.html")

    assert main(["fleet", "--html", str(page)]) == 1

    text = page.read_text().replace("<wbr>", "")
    for line in ("3 clusters: 2 with findings", "etcd-3:2379", "/my-lock/orders", ">leaked<"):
        assert line in text
    assert str(page) in capsys.readouterr().err


@pytest.mark.usefixtures("path")
def test_history_copy_reports_run_count_and_detects_earlier_copy(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main(["history", "copy", "shared.sqlite3", "new.sqlite3"]) == 0
    assert capsys.readouterr().out.startswith("Copied 3 runs (")
    assert main(["history", "copy", "shared.sqlite3", "new.sqlite3", "-o", "json"]) == 0
    assert json.loads(capsys.readouterr().out)["was_begun"] is True


@pytest.mark.usefixtures("path")
def test_invalid_history_url_error_hides_password(capsys: pytest.CaptureFixture[str]) -> None:
    Path("lockdoctor.toml").write_text('\nhistory = "postgresql://u:ge@heim@db/x"\n')

    assert main(["fleet"]) == 2
    stderr = capsys.readouterr().err
    assert "lockdoctor.toml line 2: The history is neither a path nor a valid URL" in stderr
    assert "heim" not in stderr
