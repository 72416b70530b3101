"""lockdoctor on other systems: macOS, which is emulated on Linux, and Windows."""

import fcntl
import subprocess
import sys

import pytest

from lockdoctor.history.database import paths
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.runtime import system
from tests.support import macos
from tests.support.factories.history import a_clock, a_run, load_prior_runs_at, stored
from tests.support.factories.reports import NOON

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")


@pytest.fixture(params=["native", pytest.param("macos", marks=on_linux)])
def history(request, tmp_path, monkeypatch):
    """The path of a history, with each system's file locks."""
    monkeypatch.setattr(system, "LOCK_PAUSE_S", 0.0)
    if request.param == "macos":
        monkeypatch.setattr(fcntl, "flock", macos.flock)
    return tmp_path / "history.sqlite3"


def run_python(code, *arguments, python=sys.executable):
    command = [python, "-c", code, *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def quarantine(history):
    return paths.quarantine_file(history, paths.file_identity(history), NOON)


def test_history_is_created_and_reopened_without_other_files(history):
    stored(history, a_run(NOON))
    stored(history, a_run(NOON + 60))

    assert load_prior_runs_at(history, NOON + 120).runs == 2
    assert list(history.parent.iterdir()) == [history]


def test_history_is_locked_only_while_it_is_created(history):
    with pytest.raises(BlockingIOError):
        paths.prepare(history, initialize=lambda: quarantine(history))

    assert quarantine(history).exists()


def test_history_that_is_merely_open_can_be_renamed(history):
    with open_history(history, a_clock()):
        assert quarantine(history).exists()


@on_linux
def test_clock_has_a_boot_id_on_macos(tmp_path):
    code = "from lockdoctor.runtime.clock import *; print(SystemClock().read_anchor().boot_id)"

    done = run_python(code, python=macos.create_environment(tmp_path) / "python")

    assert done.stdout.strip() == system.read_boot_id().upper(), done.stderr


@on_linux
def test_boot_id_is_unknown_without_proc_and_sysctl(tmp_path, monkeypatch):
    monkeypatch.setattr(system, "PROC", tmp_path)

    assert system.read_boot_id() is None


@pytest.mark.parametrize("words", [["bin/lockdoctor"], ["-I", "-m", "lockdoctor"]])
def test_launch_command_stays_in_the_virtual_environment(words, monkeypatch):
    monkeypatch.setattr(sys, "orig_argv", ["Python.app/Contents/MacOS/Python", *words, "demo"])
    monkeypatch.setattr(sys, "argv", ["lockdoctor", "demo"])

    assert system.build_launch_command() == [sys.executable, *words]


@pytest.mark.parametrize("argument", ["--help", "check"])
def test_windows_gets_one_sentence_that_names_wsl(argument):
    code = (
        "import sys; sys.modules.update(fcntl=None, termios=None, pwd=None);"
        "from lockdoctor.__main__ import start; start()"
    )

    done = run_python(code, argument)

    (line,) = done.stderr.splitlines()
    assert "WSL" in line
    assert (done.returncode, done.stdout) == (3, "")
