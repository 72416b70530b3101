"""What holds for all commands: one table of exit statuses, and one way to ask for a format."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from lockdoctor.cli.main import COMMANDS, load, main
from lockdoctor.output.schemas import OF_COMMANDS, schema_names
from lockdoctor.remediation.journal_file import FileJournal
from lockdoctor.runtime.terminal import ExitStatus
from tests.support.factories.history import a_run, stored
from tests.support.factories.reports import an_intent
from tests.support.paths import ROOT

WITHOUT_JSON = frozenset({"demo", "help", "man", "schema", "serve", "history export"})
"""They print text for a person, a schema, or JSON lines in any case; or nothing: serve."""

AWAY = "--endpoints 127.0.0.1:1"

EVERY = [
    f"{name} {each}".strip()
    for name in COMMANDS
    for each in getattr(load(name), "commands", None) or [""]
]
"""Every command that does something, with the name of its group."""

SITUATIONS = {
    "etcd cannot be reached": (
        ExitStatus.NOT_EXAMINED,
        [
            f"scan /a {AWAY}",
            f"watch /a {AWAY}",
            f"check /a {AWAY}",
            f"show /a {AWAY}",
            f"revoke /a {AWAY}",
            f"revoke --prefix /a --yes {AWAY}",
            f"selfcheck /a {AWAY}",
            f"guard --prefix /a {AWAY} -- true",
            f"journal restore e1 {AWAY}",
        ],
    ),
    "what is named is not there": (
        ExitStatus.NOT_EXAMINED,
        ["history show /nope", "journal show f00", "journal restore f00"],
    ),
    "lockdoctor has no such word": (
        ExitStatus.BAD_USAGE,
        ["nope", "explain nope", "schema nope", "help nope", "man nope", "scan /a --kind nope"],
    ),
    "an option has no effect without another one": (
        ExitStatus.BAD_USAGE,
        ["scan /a --source ."],
    ),
    "lockdoctor.toml is not there": (
        ExitStatus.BAD_USAGE,
        [
            f"{command} --config nope.toml"
            for command in (
                "scan /a",
                "watch /a",
                "show /a",
                "revoke /a",
                "selfcheck /a",
                "journal restore e1",
            )
        ],
    ),
    "nothing is wrong": (
        ExitStatus.NOTHING_FOUND,
        ["history runs", "history prune", "history export", "journal", "journal show e1"],
    ),
}


@pytest.fixture(autouse=True)
def _files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A history with one run, and a journal with one entry."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("LOCKDOCTOR_HISTORY", str(tmp_path / "history"))
    monkeypatch.setenv("LOCKDOCTOR_JOURNAL", str(tmp_path / "journal"))
    stored(tmp_path / "history", a_run())
    FileJournal(tmp_path / "journal").write(an_intent())


@pytest.mark.parametrize(
    ("status", "line"),
    [(status, line) for status, lines in SITUATIONS.values() for line in lines],
)
def test_one_situation_has_one_status(status: ExitStatus, line: str) -> None:
    """Whatever the command is."""
    assert main(line.split()) == status


@pytest.mark.parametrize("command", EVERY)
def test_bad_usage_is_2_and_never_critical(command: str) -> None:
    """Monitoring would read the 2 of a check as CRITICAL."""
    expected = ExitStatus.NOT_EXAMINED if command == "check" else ExitStatus.BAD_USAGE

    assert main([*command.split(), "--no-such-option"]) == expected


@pytest.mark.parametrize("command", ["", *EVERY])
def test_the_help_says_what_the_table_says(
    command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """The same numbers mean the same; README.md has a row for each."""
    main([*command.split()[:1], "--help"])
    told = " ".join(capsys.readouterr().out.partition("Exit status:")[2].split())
    table = (ROOT / "README.md").read_text()

    assert command == "demo" or re.search(
        "3 UNKNOWN" if command == "check" else "2 (bad )?usage", told
    )
    for number in set(re.findall(r"(?:^|, |; )(\d+)\b", told)):
        assert re.search(rf"^\| {ExitStatus(int(number)).value} \|", table, re.MULTILINE)


@pytest.mark.parametrize("command", EVERY)
def test_every_command_writes_json_and_has_a_schema(command: str) -> None:
    """`-o json` is `--format json`; the schema has the command's name."""
    group, _, name = command.partition(" ")
    loaded = load(group)
    params = (loaded.commands[name] if name else loaded).params
    options = [param.opts for param in params if "--format" in param.opts]

    assert options == ([] if command in WITHOUT_JSON else [["-o", "--format"]])
    if options:
        schema = command.replace(" ", "-")
        assert OF_COMMANDS.get(schema, schema) in schema_names()
