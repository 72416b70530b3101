"""Every command's output and files, compared with the recording. `--update` rewrites it."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from lockdoctor.cli.main import COMMANDS, load_command
from tests.golden.record import help_commands, read_commands, write_commands
from tests.golden.record.cluster import a_cluster
from tests.golden.record.machine import machine
from tests.golden.record.shell import Shell
from tests.support.approval import SUFFIX, Approval
from tests.support.fakes.cluster import FakeClock

DIRECTORY = Path(__file__).parent
STORIES = {
    story.__name__: story
    for story in (*read_commands.STORIES, *write_commands.STORIES, *help_commands.STORIES)
}


@pytest.fixture
def shell(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> Iterator[Shell]:
    """A shell in an empty directory, connected to the fake cluster."""
    clock = FakeClock()
    cluster = a_cluster(clock)
    with machine(tmp_path, clock, cluster):
        yield Shell(clock, cluster, capfd)


@pytest.mark.parametrize("name", STORIES)
def test_story_output_matches_its_recording(
    name: str, shell: Shell, pytestconfig: pytest.Config
) -> None:
    STORIES[name](shell)

    pages = {f"{name}/{page}": text for page, text in shell.pages.items()}
    approval = Approval(DIRECTORY, pytestconfig)
    approval.require(pages)
    approval.require_no_others(pages, below=name)


def test_every_command_is_recorded_and_every_recording_has_a_story() -> None:
    files = [file.relative_to(DIRECTORY) for file in DIRECTORY.rglob(f"*{SUFFIX}")]
    record = "".join((DIRECTORY / file).read_text(encoding="utf-8") for file in files)
    commands = (
        " ".join(["$ lockdoctor", name, *command])
        for name in COMMANDS
        for command in (
            [subcommand] for subcommand in getattr(load_command(name), "commands", None) or [""]
        )
    )

    assert {file.parts[0] for file in files} == STORIES.keys()
    assert [command for command in commands if command not in record] == []
