"""`fleet` and `history copy`, and where they find the history."""

from __future__ import annotations

import json
import time
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from lockdoctor.model.run_record import FindingSeen
from lockdoctor.model.verdict import Severity, VerdictKind
from tests.support.factories.history import ORDERS, a_clock, a_run, stored


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A history of two clusters, which lockdoctor.toml names."""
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


def test_the_worst_clusters_come_first(path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """And the page names what they share; the exit status is that of findings."""
    assert main(["fleet"]) == 1
    out = capsys.readouterr().out

    rows = [line.split() for line in out.splitlines()]
    assert [row[1] for row in rows[1:4]] == ["CRITICAL", "CRITICAL", "OK"]
    assert "3 clusters: 2 with findings." in out
    assert ["/my-lock/orders", "leaked", "etcd-1:2379"] in [row[:3] for row in rows]
    assert "/my-lock/orders: etcd-" in out
    assert main(["fleet", "--history", str(path), "--format", "json"]) == 1
    assert len(json.loads(capsys.readouterr().out)["clusters"]) == 3


def test_a_finding_of_two_overlapping_checks_is_listed_once(path, capsys):
    at, leak = time.time() - 30, FindingSeen(VerdictKind.LEAKED_LOCK, ORDERS)
    fields = {"endpoint": "etcd-1:2379", "findings": (leak,), "severity": Severity.CRITICAL}
    stored(path, a_run(at, cluster_id=1, prefixes=(b"/",), **fields), a_clock(at, boot_id=None))

    assert main(["fleet"]) == 1

    rows = [line.split()[:3] for line in capsys.readouterr().out.splitlines()]
    assert rows.count(["/my-lock/orders", "leaked", "etcd-1:2379"]) == 1


def test_the_page_for_a_browser(path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """It has the same, and names the command without a secret."""
    page = path.with_name("fleet.html")

    assert main(["fleet", "--html", str(page)]) == 1

    text = page.read_text()
    for line in ("3 clusters: 2 with findings", "etcd-3:2379", "/my-lock/orders", ">leaked<"):
        assert line in text
    assert str(page) in capsys.readouterr().err


@pytest.mark.usefixtures("path")
def test_a_copy_says_what_it_has(capsys: pytest.CaptureFixture[str]) -> None:
    """A second one finds it complete."""
    assert main(["history", "copy", "shared.sqlite3", "new.sqlite3"]) == 0
    assert capsys.readouterr().out.startswith("Copied 3 runs (")
    assert main(["history", "copy", "shared.sqlite3", "new.sqlite3", "-o", "json"]) == 0
    assert json.loads(capsys.readouterr().out)["was_begun"] is True


@pytest.mark.usefixtures("path")
def test_a_password_in_the_file_is_never_quoted(capsys: pytest.CaptureFixture[str]) -> None:
    """Not even where the address cannot be read."""
    Path("lockdoctor.toml").write_text('\nhistory = "postgresql://u:ge@heim@db/x"\n')

    assert main(["fleet"]) == 2
    said = capsys.readouterr().err
    assert "lockdoctor.toml line 2: The history URL is invalid" in said
    assert "heim" not in said
