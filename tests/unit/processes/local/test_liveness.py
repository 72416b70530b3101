"""A process counts as exited only if that is proven."""

import os
import shutil
import subprocess
import sys

import pytest

from lockdoctor.processes.local.liveness import has_exited, read_process_id
from lockdoctor.processes.local.procfs import is_lockdoctor

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")


@pytest.fixture
def start(tmp_path):
    """Return a function that starts a process with a given name. It runs until it is killed."""
    started = []

    def start(name="orders"):
        program = tmp_path / name
        program.symlink_to(shutil.which("sh"))
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        started.append(subprocess.Popen([program, "-c", "echo; read line"], **pipes))
        started[-1].stdout.readline()
        return started[-1]

    yield start
    for process in started:
        process.kill()
        process.communicate()


@pytest.mark.parametrize("name", ["orders", "a) Z 1 (b"])
def test_process_has_exited_once_it_is_killed_even_before_it_is_reaped(start, name):
    process = start(name)
    process_id = read_process_id(process.pid)
    assert not has_exited(process_id)

    process.kill()
    os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
    assert has_exited(process_id)
    process.wait()
    assert has_exited(process_id)
    assert read_process_id(process.pid) is None


def test_process_whose_pid_was_reused_has_exited():
    own = read_process_id(os.getpid())

    assert has_exited(own._replace(start_ticks=own.start_ticks - 1))


@pytest.mark.parametrize("part", [0, 1], ids=["boot", "namespace"])
def test_process_of_another_boot_or_namespace_is_not_known_to_have_exited(start, part):
    process = start()
    process_id = read_process_id(process.pid)
    process.kill()
    process.wait()
    scope = process_id.scope.split()
    scope[part] += "0"

    assert not has_exited(process_id._replace(scope=" ".join(scope)))


@pytest.mark.parametrize("name", ["lockdoctor", "lockdoctor2"])
def test_lockdoctor_is_recognized_by_its_exact_name(start, name):
    assert is_lockdoctor(start(name).pid) is (name == "lockdoctor")
