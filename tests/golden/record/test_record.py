"""Every command's output and files, compared with the recording. `--update` rewrites it."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lockdoctor.cli.main import COMMANDS, load
from tests.golden.record import help_commands, read_commands, write_commands
from tests.golden.record.cluster import a_cluster
from tests.golden.record.machine import machine
from tests.golden.record.shell import Shell
from tests.support.approval import SUFFIX, Approval
from tests.support.fakes.cluster import FakeClock

FOLDER = Path(__file__).parent
STORIES = {
    story.__name__: story
    for story in (*read_commands.STORIES, *write_commands.STORIES, *help_commands.STORIES)
}


@pytest.fixture
def shell(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> Iterator[Shell]:
    """A user who has an empty folder, and reaches the fixed cluster."""
    clock = FakeClock()
    cluster = a_cluster(clock)
    with machine(tmp_path, clock, cluster):
        yield Shell(clock, cluster, capfd)


@pytest.mark.parametrize("name", STORIES)
def test_the_output_is_as_recorded(name: str, shell: Shell, pytestconfig: pytest.Config) -> None:
    """Text, documents, exit statuses and files, of a user who runs one command after the other."""
    STORIES[name](shell)

    pages = {f"{name}/{page}": text for page, text in shell.pages.items()}
    approval = Approval(FOLDER, pytestconfig)
    approval.require(pages)
    approval.require_no_others(pages, below=name)


def test_every_command_is_recorded() -> None:
    """A new command gets a line in a story; the files of a story that is gone are deleted."""
    files = [file.relative_to(FOLDER) for file in FOLDER.rglob(f"*{SUFFIX}")]
    record = "".join((FOLDER / file).read_text(encoding="utf-8") for file in files)
    every = (
        " ".join(["$ lockdoctor", name, *command])
        for name in COMMANDS
        for command in ([each] for each in getattr(load(name), "commands", None) or [""])
    )

    assert {file.parts[0] for file in files} == STORIES.keys()
    assert [command for command in every if command not in record] == []
