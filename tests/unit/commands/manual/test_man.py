"""`lockdoctor man`: generating, installing and displaying manual pages."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from lockdoctor.cli.main import build_root_command as root
from lockdoctor.cli.main import main
from lockdoctor.commands.manual.man_pages import build_man_pages
from tests.support import terminal

PAGES = {
    page.name: page
    for page in build_man_pages(root().make_context("lockdoctor", [], resilient_parsing=True))
}


@pytest.fixture
def man_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Install the pages next to a fake executable on PATH and return the man directory."""
    program = tmp_path / "bin" / "lockdoctor"
    program.parent.mkdir()
    program.touch(0o755)
    monkeypatch.setenv("PATH", str(program.parent), prepend=":")
    monkeypatch.delenv("MANPATH", raising=False)
    monkeypatch.setenv("MANWIDTH", "200")
    assert main(["man", "--install"]) == 0
    return tmp_path / "share" / "man"


def run_man(*args: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [terminal.program("man"), "--warnings=all", *args],
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )


def test_man_finds_installed_pages_and_reinstall_succeeds(man_dir: Path) -> None:
    result = run_man("lockdoctor-scan")

    assert "Find leaked locks under a prefix" in result.stdout
    assert "       --max-hold TIME\n" in result.stdout
    assert "       lockdoctor scan /jobs/ --max-hold 10m" in result.stdout
    assert {file.stem for file in man_dir.rglob("*.1")} == PAGES.keys()
    assert main(["man", "--install"]) == 0


def test_pages_render_without_warnings_or_lost_text(man_dir: Path) -> None:
    result = run_man(*map(str, man_dir.rglob("*.1")))

    assert result.stderr == ""
    records = [
        record for page in PAGES.values() for panel in page.options.values() for record in panel
    ]
    lines = [line for page in PAGES.values() for line in page.examples.splitlines()]
    assert [text for text in (*(f for f, _ in records), *lines) if text not in result.stdout] == []


def test_install_does_not_overwrite_foreign_page(
    man_dir: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    other = man_dir / "man1" / "lockdoctor.1"
    other.write_text(".TH OTHER 1\n")

    assert main(["man", "--install"]) == 3
    assert "is not a lockdoctor manual page" in capsys.readouterr().err
    assert other.read_text() == ".TH OTHER 1\n"


def test_page_is_formatted_on_terminal() -> None:
    terminal.program("man")
    command = [sys.executable, "-m", "lockdoctor", "man", "history", "show"]

    printed = terminal.on_terminal(command, environ={"MANPAGER": "cat", "COLUMNS": "80"})

    assert "LOCKDOCTOR-HISTORY-SHOW(1)" in printed


def test_missing_man_suggests_help_command(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)

    assert main(["man", "scan"]) == 3
    assert "`lockdoctor help scan`" in capsys.readouterr().err


def test_unknown_page_is_usage_error_with_suggestion(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["man", "histroy", "show"]) == 2
    assert "Did you mean history show?" in capsys.readouterr().err


@pytest.mark.skipif(os.geteuid() == 0, reason="root may write everywhere")
def test_unwritable_directory_error_says_who_can_install(
    man_dir: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (man_dir / "man1").chmod(0o500)

    assert main(["man", "--install"]) == 3
    assert "the user who installed it" in capsys.readouterr().err
