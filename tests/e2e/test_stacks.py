"""What a real Go holder is doing now: its stacks, from its memory and from pprof."""

import contextlib
import json
import re
import shutil
import sys

import pytest

from tests.e2e.verdict_table.printed import read_findings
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
        yield ["scan", "/app/", "--endpoints", server.endpoint, "--source=."], info


def list_stacks(screen):
    """Return the functions of the stacks under each lock's row."""
    blocks = re.findall(r"(?m)^/\w+/(\w+)/1  .*\n((?:  \S.*\n)*)", screen)
    stacks = {
        name: re.search(r"(?:In|is in) (.*?\))[.,]", " ".join(text.split()))
        for name, text in blocks
    }
    return {
        name: re.findall(r"([\w.]+) \(\w+.go:", stack[1]) if stack else []
        for name, stack in stacks.items()
    }


@pytest.mark.parametrize("flag", ["pid", "pprof"])
def test_each_job_on_a_shared_session_has_its_stack_and_no_waiter_has(
    flag, etcd_binary, tmp_path, monkeypatch
):
    monkeypatch.chdir(SOURCES / "jobs")
    monkeypatch.setenv("COLUMNS", "200")
    with running(build("jobs"), etcd_binary, tmp_path) as (scan, info):
        result = run_in_process([*scan, f"--{flag}={info[flag]}", "--all"])

    screen = result["stdout"]
    assert list_stacks(screen) == {
        "stock": ["work", "count"],
        "oven": ["work", "bake.func1", "withLock", "bake"],
        "cask": ["work", "withLock", "brew"],
        "kiln": ["work", "soak"],
        "vault": [],
        "dock": [],
    }
    # A dump does not show which lock a goroutine has.
    assert screen.count("maybe for other work") == (4 if flag == "pprof" else 0)
    assert "--pprof" not in screen
    assert not re.search(r"(?i)no goroutine|not running|hung", screen)
    assert (len(read_findings(screen)), result["status"]) == (6, 1)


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

    assert re.search(r"/plant/update/1 .*\n.*Update .* without closing its session", screen)
    assert list_stacks(screen) == {
        "blend": ["work", "Blend.func1", "withVat", "Blend"],
        "age": ["work", "Age.func1", "withVat", "Age"],
        "update": [],
    }
