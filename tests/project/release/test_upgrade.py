"""This version reads the files that users stored with every earlier release."""

import base64
import json
import re
import shutil
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from lockdoctor.commands.guard.baseline import parse_baseline
from lockdoctor.config.file import read_config
from lockdoctor.remediation.plan.serialization import parse_plan
from tests.support.factories.history import a_run, stored
from tests.support.history.released import FILES, FORMATS
from tests.support.paths import ROOT
from tests.support.releases import PREVIOUS

WITH_BASELINES = FORMATS[FORMATS.index("0.2.0") :]  # the first with lint and guard


def printed(capsys: pytest.CaptureFixture[str], *args: str) -> str:
    """Run a command that succeeds, and return what it prints."""
    assert main(args) == 0
    return capsys.readouterr().out


def test_every_listed_format_has_files_and_no_other() -> None:
    """`release/keep_files.sh` writes them before a release that changes a format."""
    assert set(FORMATS) == {path.name for path in FILES.iterdir()}


def test_releases_are_compared_with_the_previous_one() -> None:
    """While a release is prepared, the changelog has it, and its commit does not exist yet."""
    changelog = (ROOT / "CHANGELOG.md").read_text("utf-8")

    assert PREVIOUS in re.findall(r"^## (\S+) - \d", changelog, re.MULTILINE)[:2]


@pytest.mark.parametrize("release", FORMATS)
def test_history_of_each_release_is_read_and_migrated(
    release: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = Path(shutil.copy(FILES / release / "history.sqlite3", tmp_path))
    document = json.loads(printed(capsys, "history", "runs", "--history", str(path), "-o", "json"))
    commands = [run["command"] for run in document["runs"]]

    assert commands == ["revoke", "check", "scan", *(["scan"] if release == "c3bff93" else [])]
    stored(path, a_run())
    document = json.loads(printed(capsys, "history", "runs", "--history", str(path), "-o", "json"))
    assert len(document["runs"]) == len(commands) + 1
    assert "/my-lock/orders" in printed(capsys, "history", "export", "--history", str(path))


def test_hold_lengths_of_earlier_releases_are_listed_with_an_unknown_ending(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """They counted expiries too, so their lengths must teach nothing."""
    path = Path(shutil.copy(FILES / "0.4.0" / "history.sqlite3", tmp_path))
    lines = printed(capsys, "history", "export", "--history", str(path)).splitlines()
    usual = [record for record in map(json.loads, lines) if record["record"] == "usual-hold"]

    assert usual
    assert {record["ending"] for record in usual} == {"unknown"}


@pytest.mark.parametrize("release", FORMATS)
def test_journal_of_each_release_is_read(release: str, capsys: pytest.CaptureFixture[str]) -> None:
    path = str(FILES / release / "journal.jsonl")
    document = json.loads(printed(capsys, "journal", "list", "--journal", path, "-o", "json"))

    assert [entry["action"] for entry in document["entries"]] == ["undo", "quarantine"]
    assert {entry["result"] for entry in document["entries"]} == {"done"}


@pytest.mark.parametrize("release", FORMATS)
def test_plan_of_each_release_keeps_its_target_and_guards(release: str) -> None:
    text = (FILES / release / "plan.json").read_text("utf-8")
    (saved,) = json.loads(text)["targets"]

    (target,) = parse_plan(text).targets

    (approved,) = target.approved_holds
    assert target.lease_id == int(saved["lease"], 16)
    assert approved.hold.key == base64.b64decode(saved["holds"][0]["key_base64"])
    assert approved.hold.create_revision == saved["holds"][0]["create_revision"]


@pytest.mark.parametrize("release", FORMATS)
def test_example_config_of_each_release_keeps_its_acceptances(release: str, tmp_path: Path) -> None:
    path = tmp_path / "lockdoctor.toml"
    text = (FILES / release / path.name).read_text("utf-8")
    # The upgrade step: up to 0.5.0, the example had the limits of sessions under a [[prefix]].
    limit = re.compile(r"^(?:pile_up|max_idle_session) =.*\n", re.MULTILINE)
    path.write_text("".join(limit.findall(text)) + limit.sub("", text), "utf-8")

    config = read_config(path)

    assert len(config.acceptances) == path.read_text("utf-8").count("\n[[accept]]") > 0
    assert config.warnings == ()


@pytest.mark.parametrize("release", WITH_BASELINES)
def test_guard_baseline_of_each_release_is_read(release: str) -> None:
    (entry,) = parse_baseline((FILES / release / "leftovers.txt").read_text("utf-8"))

    assert (entry.count, entry.kind.value, entry.name) == (1, "lock", "/guard/orders")


@pytest.mark.parametrize("release", WITH_BASELINES)
def test_lint_baseline_of_each_release_still_hides_its_findings(
    release: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(FILES.with_name("source"))  # the program that the baselines were made for
    lint = ["lint", "docs/examples/leaky"]

    assert main(lint) == 1
    assert main([*lint, "--baseline", str(FILES / release / "lint.sarif")]) == 0
