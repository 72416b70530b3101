"""Finding where a process writes its log."""

import socket
import subprocess
from contextlib import ExitStack, contextmanager

import pytest

from lockdoctor.core.evidence.process_data import LogLocation
from lockdoctor.processes.local.logs import find_logs
from lockdoctor.processes.local.procfs import identify, parse_cgroup
from lockdoctor.runtime.system import PROC

pytestmark = pytest.mark.skipif(not (PROC / "self").exists(), reason="needs /proc")

SERVICE = "0::/system.slice/loader@2.service"
JOURNAL = "journalctl", "-u", "loader@2.service"


@contextmanager
def start_process(stdout, stderr=subprocess.DEVNULL, files=()):
    streams = {"stdout": stdout, "stderr": stderr, "pass_fds": [file.fileno() for file in files]}
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, **streams) as process:
        yield process.pid


@pytest.mark.parametrize("names", [["out"], ["out", "err"]])
def test_each_file_behind_stdout_and_stderr_is_listed_once(tmp_path, names):
    paths = [tmp_path / name for name in names]
    with paths[0].open("w") as out, paths[-1].open("w") as err, start_process(out, err) as pid:
        assert identify(pid).logs == tuple(LogLocation((str(path),)) for path in paths)


def test_path_that_leads_to_another_file_or_to_none_is_not_listed(tmp_path):
    with (tmp_path / "out").open("w") as out, start_process(out) as pid:
        (tmp_path / "out").unlink()
        assert identify(pid).logs == ()
        (tmp_path / "out (deleted)").touch()  # the link's text in /proc
        assert identify(pid).logs == ()


@pytest.mark.parametrize(
    ("cgroup", "is_socket", "logs"),
    [
        (SERVICE, True, [JOURNAL]),
        ("0::/", True, []),
        ("0::/system.slice/cron.service", False, []),
        (f"{SERVICE}/libpod-payload-{'5' * 64}", False, [JOURNAL]),
        ("0::/user@7.service/a.service", True, [("journalctl", "_SYSTEMD_USER_UNIT=a.service")]),
    ],
)
def test_journal_is_listed_only_if_the_output_can_reach_it(cgroup, is_socket, logs):
    with (
        socket.socket(socket.AF_UNIX) as stream,
        start_process(stream if is_socket else subprocess.PIPE) as pid,
    ):
        container, _, unit = parse_cgroup(cgroup)
        found = find_logs(PROC / str(pid), container, unit, is_user_unit="/user@" in cgroup)

    assert found == tuple(LogLocation(words, is_guess=is_socket) for words in logs)


@pytest.mark.parametrize(
    ("stdout", "modes", "expected"),
    [
        ("empty.out", {"app.log": "a"}, ["app.log"]),
        ("empty.out", {"empty.log": "a"}, ["empty.log"]),
        ("app.out", {"app.log": "r+"}, ["app.out", "app.log"]),
        ("app.log", {"app.log": "a"}, ["app.log"]),
        (
            "empty.out",
            dict.fromkeys(["gc.log", "000003.log", "app-2.log"], "a"),
            ["gc.log", "app-2.log"],
        ),
        ("empty.out", {"input.log": "r", "export.csv": "a"}, ["empty.out"]),
        (
            "empty.out",
            dict.fromkeys(["empty.log", "a.log", "b.log", "c.log"], "a"),
            ["a.log", "b.log"],
        ),
    ],
)
def test_two_log_files_that_are_open_for_writing_are_listed(tmp_path, stdout, modes, expected):
    for name in (stdout, *modes):
        (tmp_path / name).write_text("" if name.startswith("empty") else "started")
    with ExitStack() as stack:
        out = stack.enter_context((tmp_path / stdout).open("a"))
        files = [stack.enter_context((tmp_path / name).open(mode)) for name, mode in modes.items()]
        logs = identify(stack.enter_context(start_process(out, files=files))).logs

    assert logs == tuple(LogLocation((str(tmp_path / name),)) for name in expected)
