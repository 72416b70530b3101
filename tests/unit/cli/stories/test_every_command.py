"""Conventions that all commands share: exit statuses and --format."""

import re
from pathlib import Path

import pytest

from lockdoctor.cli.main import COMMANDS, load_command, main
from lockdoctor.output.json.schemas import SCHEMA_BY_COMMAND, schema_names
from lockdoctor.remediation.journal_file import FileJournal
from lockdoctor.runtime.exit_status import ExitStatus
from tests.support.factories.history import a_run, stored
from tests.support.factories.reports import an_intent
from tests.support.paths import ROOT

WITHOUT_JSON = frozenset({"demo", "help", "init", "man", "schema", "serve", "history export"})
"""Commands without --format: they print prose, TOML, a schema, JSON lines, or nothing."""

UNREACHABLE = "--endpoints 127.0.0.1:1"

ALL_COMMANDS = [
    f"{name} {subcommand}".strip()
    for name in COMMANDS
    for subcommand in getattr(load_command(name), "commands", None) or [""]
]
"""Every runnable command, prefixed with its group."""

SITUATIONS = {
    "etcd cannot be reached": (
        ExitStatus.NOT_EXAMINED,
        [
            f"scan /a {UNREACHABLE}",
            f"watch /a {UNREACHABLE}",
            f"check /a {UNREACHABLE}",
            f"show /a {UNREACHABLE}",
            f"revoke /a {UNREACHABLE}",
            f"revoke --prefix /a --yes {UNREACHABLE}",
            f"init /a {UNREACHABLE}",
            f"selfcheck /a {UNREACHABLE}",
            f"guard --prefix /a {UNREACHABLE} -- true",
            f"journal restore e1 {UNREACHABLE}",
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
def test_same_situation_gives_same_exit_status(status: ExitStatus, line: str) -> None:
    assert main(line.split()) == status


@pytest.mark.parametrize("command", ALL_COMMANDS)
def test_usage_error_exits_2_except_check_exits_3(command: str) -> None:
    """Nagios would read status 2 from `check` as CRITICAL."""
    expected = ExitStatus.NOT_EXAMINED if command == "check" else ExitStatus.BAD_USAGE

    assert main([*command.split(), "--no-such-option"]) == expected


@pytest.mark.parametrize("command", ["", *ALL_COMMANDS])
def test_exit_statuses_in_help_are_listed_in_readme(
    command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    main([*command.split()[:1], "--help"])
    statuses = " ".join(capsys.readouterr().out.partition("Exit status:")[2].split())
    table = (ROOT / "README.md").read_text()

    assert command == "demo" or re.search(
        "3 UNKNOWN" if command == "check" else "2 (bad )?usage", statuses
    )
    for number in set(re.findall(r"(?:^|, |; )(\d+)\b", statuses)):
        assert re.search(rf"^\| {ExitStatus(int(number)).value} \|", table, re.MULTILINE)


@pytest.mark.parametrize("command", ALL_COMMANDS)
def test_commands_with_format_option_have_a_schema(command: str) -> None:
    group, _, name = command.partition(" ")
    loaded = load_command(group)
    params = (loaded.commands[name] if name else loaded).params
    options = [param.opts for param in params if "--format" in param.opts]

    assert options == ([] if command in WITHOUT_JSON else [["-o", "--format"]])
    if options:
        schema = command.replace(" ", "-")
        assert SCHEMA_BY_COMMAND.get(schema, schema) in schema_names()
