"""A real Go service with a leak, a job and a pool: the printed steps end only what it dropped."""

import json
import re
import shlex
import shutil
import subprocess
import sys

import pytest

from tests.support.commands.incident import revoke_steps
from tests.support.commands.scan import PROGRAM, run_in_process, scan
from tests.support.etcd.servers import EtcdServer
from tests.support.go_programs import build
from tests.support.lock_clients import LockClientProcess, eventually, find_etcdctl
from tests.support.terminal import ForegroundProcess

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.go,
    pytest.mark.slow,
    pytest.mark.timeout(300),
    pytest.mark.skipif(sys.platform != "linux" or not shutil.which("go"), reason="Linux and Go"),
    pytest.mark.skipif(not find_etcdctl(), reason="needs etcdctl"),
]

LEAK, JOB, LEADER = "/bakery/orders", "/bakery/oven", "/bakery/planner"
LEAKED_SESSIONS, POOL = 6, 4


def compact(endpoint):
    etcdctl = [str(find_etcdctl()), f"--endpoints={endpoint}"]
    answer = json.loads(subprocess.check_output([*etcdctl, "get", "any", "-w", "json"]))
    subprocess.check_output([*etcdctl, "compact", str(answer["header"]["revision"])])


def read_state(service):
    """Let the service use its healthy sessions, and return what it reports."""
    count = sum(event["event"] == "state" for event in service.events)
    service.go_on()
    return service.wait_for("state", count + 1)[-1]


def list_dropped(verdicts):
    facts = (fact for verdict in verdicts for fact in verdict["evidence"])
    return [fact["pid"] for fact in facts if fact["kind"] == "session-dropped"]


def follow_step(step, answer):
    """Run a step, confirm only the questions that say "dropped", and return the questions."""
    questions = []
    with ForegroundProcess([*PROGRAM, *shlex.split(step)[1:]]) as revoke:
        while revoke.process.poll() is None:
            revoke.printed += revoke.read_for(0.1)
            if revoke.printed.endswith(b"to confirm: "):
                questions.append(revoke.printed.decode().rpartition("\r\n\r\n")[2])
                revoke.printed = b""
                revoke.type(f"{answer if 'dropped' in questions[-1] else ''}\n".encode())
        assert revoke.ended() == 0, (questions, revoke.read_to_end(within_s=5))
    return questions


def test_printed_steps_end_the_dropped_sessions_and_nothing_else(
    etcd_binary, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    program = str(build("bakery"))
    with (
        EtcdServer(tmp_path / "etcd", binary=etcd_binary) as server,
        LockClientProcess([program, server.endpoint, "leaky"], read=json.loads) as leaky,
        LockClientProcess([program, server.endpoint, "healthy"], read=json.loads) as healthy,
    ):
        (normal,), (leaked,) = leaky.wait_for("normal"), leaky.wait_for("ready")
        healthy.wait_for("ready")
        compact(server.endpoint)

        before = scan(server.endpoint, b"/bakery/", "--local", "--window=0").document
        flags = ("--local", f"--endpoints={server.endpoint}", "--history=history.sqlite3")
        screen = run_in_process(["scan", "/bakery/", *flags], COLUMNS="200")["stdout"]
        assert len(revoke_steps(screen)) == 2, screen
        free, end_sessions = revoke_steps(screen)
        lock_questions = follow_step(free, LEAK)
        session_questions = follow_step(end_sessions, LEAKED_SESSIONS)

        # A session's goroutines end when its next keepalive is refused.
        eventually(lambda: read_state(leaky)["goroutines"] <= normal["goroutines"], within_s=30)
        working = read_state(leaky)["working"], read_state(healthy)["working"]
        after = scan(server.endpoint, b"/bakery/", "--window=0").document

    pid = leaked["pid"]
    dropped = {lock["name"]: set(list_dropped(lock["verdicts"])) for lock in before["locks"]}
    assert dropped == {LEAK: {pid}, JOB: set(), LEADER: set()}
    keyless = before["sessions"]
    assert (list_dropped(keyless), len(keyless)) == (
        [pid] * LEAKED_SESSIONS,
        LEAKED_SESSIONS + 2 * POOL,
    )
    assert screen.startswith("1 probable leak, 1 long hold and a session leak."), screen
    assert re.findall(r"--pid (\d+)", screen) == [str(pid)]
    assert sorted("dropped" in question for question in lock_questions) == [False, True]
    assert len(session_questions) == 1
    assert leaked["goroutines"] > normal["goroutines"] + LEAKED_SESSIONS
    assert working == (POOL + 1, POOL)
    assert {lock["name"] for lock in after["locks"]} == {JOB, LEADER}
    assert len(after["sessions"]) == 2 * POOL


def test_team_that_may_not_list_leases_ends_its_own_dropped_sessions(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("ETCDCTL_PASSWORD", "secret")
    program = str(build("bakery"))
    with EtcdServer(tmp_path / "etcd", binary=build("etcd-3.7")) as server:

        def as_root(line):
            flags = [f"--endpoints={server.endpoint}", "--user=root"]
            return subprocess.check_output([find_etcdctl(), *flags, *line.split()], text=True)

        for name in ("root", "bakers"):
            as_root(f"user add {name}:secret")
            as_root(f"role add {name}")
            as_root(f"user grant-role {name} {name}")
        for prefix in ("/bakery/", "/pantry/"):
            as_root(f"role grant-permission bakers readwrite --prefix {prefix}")
        as_root("auth enable")
        as_root(f"put /dairy/leader x --lease={as_root('lease grant 600').split()[1]}")
        command = [program, server.endpoint, "leaky", "bakers", "secret"]
        with LockClientProcess(command, read=json.loads) as leaky:
            pid = leaky.wait_for("ready")[0]["pid"]
            flags = (f"--endpoints={server.endpoint}", "--user=bakers", "--history=h.sqlite3")
            before = len(as_root("lease list").splitlines())

            blind = run_in_process(["scan", "/pantry/", *flags], COLUMNS="200")
            screen = run_in_process(["scan", "/pantry/", "--local", *flags], COLUMNS="200")
            script = run_in_process(
                ["revoke", "--sessions", f"--pid={pid}", "--yes", "--force", *flags]
            )
            assert len(as_root("lease list").splitlines()) == before
            (step,) = revoke_steps(screen["stdout"])
            questions = follow_step(step, LEAKED_SESSIONS)

            assert len(as_root("lease list").splitlines()) == before - LEAKED_SESSIONS
            assert read_state(leaky)["working"] == POOL + 1

    assert "(--local), and ended at a prompt" in blind["stdout"]
    assert "session leak" in screen["stdout"].splitlines()[0], screen
    assert "--sessions needs the list of leases" in script["stderr"]
    assert len(questions) == 1
