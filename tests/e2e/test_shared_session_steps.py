"""A real Go service with one session: each step for its leak leaves its jobs alone."""

import html
import json
import re
import shlex
import shutil
from pathlib import Path

import pytest

from tests.support.commands.scan import PROGRAM, run_in_process, scan
from tests.support.etcd.servers import EtcdServer
from tests.support.go_programs import build
from tests.support.http_sink import http_sink
from tests.support.lock_clients import LockClientProcess
from tests.support.terminal import ForegroundProcess

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.go,
    pytest.mark.slow,
    pytest.mark.timeout(300),
    pytest.mark.skipif(not shutil.which("go"), reason="needs Go"),
]

LEAK = "/app/vault/1"
"""Nothing releases it, and it blocks a waiter."""
JOBS = ["/app/stock/1", "/app/oven/1", "/app/cask/1", "/app/kiln/1"]


def list_leak_steps(text):
    return [step for step in re.findall(r"lockdoctor (revoke [^\n\"]*)", text) if LEAK in step]


def test_each_step_for_the_leak_names_it_alone_and_frees_only_it(
    etcd_binary, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    with (
        EtcdServer(tmp_path / "etcd", binary=etcd_binary) as server,
        LockClientProcess([str(build("jobs")), server.endpoint], read=json.loads) as service,
        http_sink() as sink,
    ):
        service.wait_for("locked", 6)
        Path("c.toml").write_text(
            f'history = "{tmp_path / "history.sqlite3"}"\n'
            f'[connection]\nendpoints = ["{server.endpoint}"]\n'
            '[[prefix]]\nprefix = "/app/"\nsuspect_after = "2s"\n'
        )

        def run(*args):
            return run_in_process([*args, "--config", "c.toml"])["stdout"]

        run("scan", "--html", "page.html")
        page = re.sub(r"</?span[^>]*>", "", Path("page.html").read_text()).replace("<", "\n")
        texts = {"page": html.unescape(page), "check": run("check")}
        texts["mail"] = run("check", "--changes")
        run("check", f"--notify=webhook+{sink.url}")
        texts["webhook"] = json.dumps(sink.take()).replace("\\n", "\n")
        with ForegroundProcess([*PROGRAM, "watch", "--config", "c.toml"], columns=200) as watch:
            watch.wait_for("blocking")
            watch.type(b"/vault\rr")
            watch.wait_for("Esc hides it")
            watch.type(b"q")
            texts["watch"] = watch.read_to_end(within_s=30).replace("\r", "\n")
        steps = {source: list_leak_steps(text) for source, text in texts.items()}

        with ForegroundProcess([*PROGRAM, *shlex.split(steps["mail"][0])]) as revoke:
            revoke.wait_for("confirm", within_s=60)
            revoke.type(f"{LEAK}\n".encode())
            screen = revoke.read_to_end(within_s=60)
        locks = scan(server.endpoint, b"/app/", "--window=0").document["locks"]

    for source, found in steps.items():
        assert found, f"{source} has no step: {texts[source]}"
        assert {tuple(re.findall(r"/app/\S+", step)) for step in found} == {(LEAK,)}, source
    leases = {lock["name"]: lock["holder"]["lease"] for lock in locks}
    assert len({leases[job] for job in JOBS}) == 1, screen
    assert leases[LEAK] != leases[JOBS[0]], "the waiter has not got the lock"
