"""This version reads the history and journal files of every earlier release."""

from __future__ import annotations

import json
import re
import shutil
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from tests.support.factories.history import a_run, stored
from tests.support.paths import ROOT

FILES = Path(__file__).parent / "files"
RELEASED = re.findall(r"^## (\S+) - \d", (ROOT / "CHANGELOG.md").read_text("utf-8"), re.MULTILINE)


def printed(capsys: pytest.CaptureFixture[str], *args: str) -> str:
    """Run a command that succeeds, and return what it prints."""
    assert main(args) == 0
    return capsys.readouterr().out


def test_every_release_has_fixture_files() -> None:
    """`release/keep_files.sh` writes them before a release."""
    assert RELEASED
    assert sorted(RELEASED) == sorted(path.name for path in FILES.iterdir())


@pytest.mark.parametrize("release", RELEASED)
def test_history_of_each_release_is_read_and_migrated(
    release: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = Path(shutil.copy(FILES / release / "history.sqlite3", tmp_path))
    document = json.loads(printed(capsys, "history", "runs", "--history", str(path), "-o", "json"))
    commands = [run["command"] for run in document["runs"]]

    assert commands == ["revoke", "check", "scan"]
    stored(path, a_run())
    document = json.loads(printed(capsys, "history", "runs", "--history", str(path), "-o", "json"))
    assert len(document["runs"]) == len(commands) + 1
    assert "/my-lock/orders" in printed(capsys, "history", "export", "--history", str(path))


@pytest.mark.parametrize("release", RELEASED)
def test_journal_of_each_release_is_read(release: str, capsys: pytest.CaptureFixture[str]) -> None:
    path = str(FILES / release / "journal.jsonl")
    document = json.loads(printed(capsys, "journal", "list", "--journal", path, "-o", "json"))

    assert [entry["action"] for entry in document["entries"]] == ["undo", "quarantine"]
    assert {entry["result"] for entry in document["entries"]} == {"done"}
