"""What a real Go holder is doing now: the printed step, and the stacks that it leads to."""

import contextlib
import json
import re
import shlex
import shutil
import sys

import pytest

from tests.e2e.verdict_table.printed import list_commands, read_findings
from tests.support.commands.scan import run_in_process
from tests.support.etcd.servers import EtcdServer
from tests.support.go_programs import SOURCES, build
from tests.support.lock_clients import LockClientProcess

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.go,
    pytest.mark.slow,
    pytest.mark.timeout(300),
    pytest.mark.skipif(sys.platform != "linux" or not shutil.which("go"), reason="Linux and Go"),
]


@contextlib.contextmanager
def running(binary, etcd_binary, directory):
    with (
        EtcdServer(directory / "etcd", binary=etcd_binary) as server,
        LockClientProcess([str(binary), server.endpoint], read=json.loads) as process,
    ):
        (info,) = process.wait_for("started")
        process.wait_for("locked", 6)
        process.wait_for("refused")
        yield ["scan", "/app/", "--endpoints", server.endpoint, "--pid", str(info["pid"])]


def list_stacks(screen):
    """Return the functions of the stacks under each lock's row."""
    blocks = re.findall(r"(?m)^/\w+/(\w+)/1  .*\n((?:  \S.*\n)*)", screen)
    return {
        name: [re.findall(r"([\w.]+) \(\w+.go:", stack) for stack in block.splitlines()]
        for name, block in blocks
    }


def test_printed_step_shows_each_job_on_a_shared_session_and_no_waiter(
    etcd_binary, tmp_path, monkeypatch
):
    monkeypatch.chdir(SOURCES / "jobs")
    monkeypatch.setenv("COLUMNS", "200")
    with running(build("jobs"), etcd_binary, tmp_path) as scan:
        first = run_in_process(scan)
        (step,) = (line for line in list_commands(first["stdout"]) if "--pprof" in line)
        second = run_in_process(shlex.split(step)[1:])

    assert list_stacks(second["stdout"]) == {
        "stock": [["work", "count"]],
        "oven": [["work", "bake.func1", "withLock", "bake"]],
        "cask": [["work", "withLock", "brew"]],
        "kiln": [["work", "soak"]],
        "vault": [],
        "dock": [],
    }
    assert second["stdout"].count("may be other work of that process") == 1
    assert "--pprof" not in second["stdout"]
    assert not re.search(r"(?i)no goroutine|not running|hung", second["stdout"])
    assert first["status"] == second["status"] == 1


def test_program_that_listens_but_lacks_pprof_gets_no_step(etcd_binary, tmp_path):
    source = shutil.copytree(SOURCES / "jobs", tmp_path / "jobs")
    code = (source / "main.go").read_text()
    (source / "main.go").write_text(code.replace('\t_ "net/http/pprof"\n', ""))

    with running(build("jobs", source), etcd_binary, tmp_path) as scan:
        screen = run_in_process([*scan, "--source", str(source)])["stdout"]

    assert {row["HOLDER"].partition("-")[0] for row in read_findings(screen).values()} == {"jobs"}
    assert "--pprof" not in screen


@pytest.mark.parametrize("flags", [["pprof"], ["pprof", "pid"]], ids=["stacks", "executable"])
def test_inlined_closures_and_generic_methods_get_their_code_and_stack(
    flags, etcd_binary, tmp_path, monkeypatch
):
    monkeypatch.chdir(SOURCES / "plant")
    monkeypatch.setenv("COLUMNS", "200")
    binary = build("plant")
    with (
        EtcdServer(tmp_path / "etcd", binary=etcd_binary) as server,
        LockClientProcess([str(binary), server.endpoint], read=json.loads) as process,
    ):
        (info,) = process.wait_for("started")
        process.wait_for("locked", 3)
        scan = ["scan", "/plant/", "--endpoints", server.endpoint, "--source=."]
        screen = run_in_process([*scan, *(f"--{it}={info[it]}" for it in flags)])["stdout"]

    assert dict(re.findall(r"(?m)^  /plant/(\w+)/1 +\S+ +(\w+)", screen)) == {
        "blend": "Blend",
        "age": "Age",
        "update": "Update",
    }
    assert re.search("Update +has returned without closing its session", screen)
    assert list_stacks(screen) == {
        "blend": [["work", "Blend.func1", "withVat", "Blend"]],
        "age": [["work", "Age.func1", "withVat", "Age"]],
        "update": [],
    }
