"""`lockdoctor man`: the pages that `man` shows."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from lockdoctor.cli.main import program as root
from lockdoctor.manual.man import all_pages
from tests.support import terminal

PAGES = {
    page.name: page
    for page in all_pages(root().make_context("lockdoctor", [], resilient_parsing=True))
}


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Install the pages beside a program in PATH, and return their folder."""
    program = tmp_path / "bin" / "lockdoctor"
    program.parent.mkdir()
    program.touch(0o755)
    monkeypatch.setenv("PATH", str(program.parent), prepend=":")
    monkeypatch.delenv("MANPATH", raising=False)
    monkeypatch.setenv("MANWIDTH", "200")
    assert main(["man", "--install"]) == 0
    return tmp_path / "share" / "man"


def read(*words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [terminal.program("man"), "--warnings=all", *words],
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )


def test_man_finds_what_is_installed(folder: Path) -> None:
    """By its name alone, with every option; a second installation replaces the first."""
    done = read("lockdoctor-scan")

    assert "Find leaked locks under a prefix" in done.stdout
    assert "       --max-hold TIME\n" in done.stdout
    assert "       lockdoctor scan /jobs/ --max-hold 10m" in done.stdout
    assert {file.stem for file in folder.rglob("*.1")} == PAGES.keys()
    assert main(["man", "--install"]) == 0


def test_man_has_no_complaint(folder: Path) -> None:
    """The source of every page is valid, and no character of it is lost."""
    done = read(*map(str, folder.rglob("*.1")))

    assert done.stderr == ""
    records = [each for page in PAGES.values() for panel in page.options.values() for each in panel]
    lines = [line for page in PAGES.values() for line in page.examples.splitlines()]
    assert [text for text in (*(f for f, _ in records), *lines) if text not in done.stdout] == []


def test_a_foreign_page_is_left_alone(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The page of another program of that name is not replaced."""
    other = folder / "man1" / "lockdoctor.1"
    other.write_text(".TH OTHER 1\n")

    assert main(["man", "--install"]) == 3
    assert "is not a lockdoctor manual page" in capsys.readouterr().err
    assert other.read_text() == ".TH OTHER 1\n"


def test_a_page_is_shown_on_a_terminal() -> None:
    """As `man` shows it; in a pipe it is the source."""
    terminal.program("man")
    command = [sys.executable, "-m", "lockdoctor", "man", "history", "show"]

    printed = terminal.on_terminal(command, environ={"MANPAGER": "cat", "COLUMNS": "80"})

    assert "LOCKDOCTOR-HISTORY-SHOW(1)" in printed


def test_without_man_the_help_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """A small container has no `man`."""
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)

    assert main(["man", "scan"]) == 3
    assert "`lockdoctor help scan`" in capsys.readouterr().err


def test_an_unknown_page_is_bad_usage(capsys: pytest.CaptureFixture[str]) -> None:
    """A similar one is named."""
    assert main(["man", "histroy", "show"]) == 2
    assert "Did you mean history show?" in capsys.readouterr().err


@pytest.mark.skipif(os.geteuid() == 0, reason="root may write everywhere")
def test_a_folder_of_another_user_is_left_alone(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The error says who can install the pages."""
    (folder / "man1").chmod(0o500)

    assert main(["man", "--install"]) == 3
    assert "the user who installed it" in capsys.readouterr().err
