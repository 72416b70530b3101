"""The child process: every way in which it can fail, and that it never outlives its parent."""

import os
import signal
import subprocess
import sys
import time
from functools import partial
from pathlib import Path

import pytest

from lockdoctor.source.by_identifier.isolation import ChildOutput, run_isolated
from tests.support import isolated_work
from tests.support.paths import ROOT

ON_LINUX = pytest.mark.skipif(not Path("/proc/self").exists(), reason="needs Linux")


def run(work, *args, has_time=lambda: True):
    return run_isolated(partial(work, *args), has_time)


def test_finished_child_has_no_failure():
    assert run(isolated_work.finish) == ChildOutput(["first", "second"])


@pytest.mark.parametrize(
    ("work", "failure"),
    [
        ((isolated_work.get_signal, signal.SIGSEGV), "crashed (Segmentation fault"),
        ((isolated_work.get_signal, signal.SIGKILL), "was killed"),
        ((isolated_work.get_signal, signal.SIGALRM), "ran out of time"),
        pytest.param((isolated_work.allocate,), "ran out of memory", marks=ON_LINUX),
    ],
)
def test_failure_is_named_and_keeps_the_earlier_results(work, failure):
    outcome = run(*work)

    assert (outcome.results, outcome.failure[: len(failure)]) == (["first"], failure)


@pytest.mark.foresees_failures
def test_exception_is_logged_and_not_printed(capfd, caplog):
    outcome = run(isolated_work.raise_error)

    assert (outcome.failure[:7], capfd.readouterr().err) == ("crashed", "")
    assert "RecursionError" in caplog.text


@pytest.mark.parametrize("is_stopped", [False, True])
def test_child_is_killed_when_the_time_is_up(tmp_path, is_stopped):
    pid_file = tmp_path / "pid"

    def has_time():
        if is_stopped and pid_file.exists():
            os.kill(int(pid_file.read_text()), signal.SIGSTOP)
            return False
        return is_stopped or not pid_file.exists()

    outcome = run(isolated_work.hang_in_native_code, pid_file, has_time=has_time)

    assert outcome == ChildOutput(["first"], "ran out of time")
    with pytest.raises(ProcessLookupError):
        os.kill(int(pid_file.read_text()), 0)


def test_missing_interpreter_is_a_failure(monkeypatch):
    monkeypatch.setattr(sys, "executable", "/missing/python")

    assert run(isolated_work.finish).failure.startswith("could not start")


def test_child_imports_nothing_from_the_working_directory(tmp_path, monkeypatch):
    for name in ("linecache", "pickle", "msgspec", "lockdoctor"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit(1)")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [path for path in sys.path if Path(path).is_absolute()])

    (files,) = run(isolated_work.list_module_files).results

    assert [file for file in files if file.startswith(str(tmp_path))] == []


PARENT = """
import sys
from functools import partial
from lockdoctor.source.by_identifier.isolation import run_isolated
from tests.support.isolated_work import hang_in_native_code
run_isolated(partial(hang_in_native_code, sys.argv[1]), lambda: True)
"""


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except OSError:
        return False


@ON_LINUX
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGINT])
def test_stopped_child_ends_with_its_parent(tmp_path, number):
    pid_file = tmp_path / "pid"
    # A background job inherits an ignored SIGINT.
    code = f"import signal; signal.signal(signal.SIGINT, signal.default_int_handler)\n{PARENT}"
    command = [sys.executable, "-c", code, pid_file]
    with subprocess.Popen(command, cwd=ROOT, stderr=subprocess.DEVNULL) as parent:
        while not pid_file.exists():
            assert parent.poll() is None
            time.sleep(0.02)
        child = int(pid_file.read_text())
        os.kill(child, signal.SIGSTOP)  # so that its own alarm cannot end it

        parent.send_signal(number)

    while is_running(child):  # pytest's timeout ends this
        time.sleep(0.02)
