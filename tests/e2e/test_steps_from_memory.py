"""Real Go services without pprof, on a compacted etcd: what their memory says, and the steps."""

import json
import re
import shlex
import subprocess

import pytest

from tests.support.commands.incident import revoke_steps, unwrapped
from tests.support.commands.scan import PROGRAM, scan
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import eventually, find_etcdctl
from tests.support.processes.go_reader import NEEDS_GO_ON_AMD64, run_program
from tests.support.terminal import ForegroundProcess

pytestmark = [*NEEDS_GO_ON_AMD64, pytest.mark.skipif(not find_etcdctl(), reason="needs etcdctl")]

POOL_AND_STANDBYS = 8
MIN_ENDED_SHARE = 0.9
"""A stray copy of its ID can spare a leaked session."""

CONFIRMATION = re.compile(rb"Press Enter to skip, or type (\S+)[^:]*: $")


@pytest.fixture
def endpoint(etcd_binary, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary) as server:
        yield server.endpoint


def etcdctl(endpoint, *args):
    command = [str(find_etcdctl()), f"--endpoints={endpoint}", *args]
    return subprocess.check_output(command, text=True)


def compact(endpoint):
    revision = json.loads(etcdctl(endpoint, "put", "any", "x", "-w", "json"))["header"]["revision"]
    etcdctl(endpoint, "compact", str(revision))


def list_live_leases(endpoint):
    return {int(lease, 16) for lease in etcdctl(endpoint, "lease", "list").splitlines()[1:]}


def run_scan(endpoint, *args):
    command = [*PROGRAM, "scan", *args, "--local", f"--endpoints={endpoint}", "--history=h.sqlite3"]
    done = subprocess.run(
        ["env", "COLUMNS=100", *command], capture_output=True, text=True, check=False
    )
    return done.returncode, done.stdout


def follow_step(step):
    """Run a step, confirm each question about sessions, skip the others, and return them all."""
    questions = []
    with ForegroundProcess([*PROGRAM, *shlex.split(step)[1:]]) as revoke:
        while revoke.process.poll() is None:
            revoke.printed += revoke.read_for(0.1)
            if asked := CONFIRMATION.search(revoke.printed):
                text = re.sub(r"\x1b\[[\d;]*m", "", revoke.printed.decode())
                questions.append(unwrapped(text.rpartition("\r\n\r\n")[2]))
                revoke.printed = b""
                revoke.type((asked[1] if asked[1].isdigit() else b"") + b"\n")
    return questions


@pytest.mark.parametrize("is_growing", [True, False])
def test_step_ends_leaked_sessions_and_spares_a_pool_and_standbys(endpoint, is_growing):
    with run_program(endpoint, "gateway") as gateway:
        gateway.process.wait_for("lease", POOL_AND_STANDBYS + 20)
        if not is_growing:
            gateway.dump_goroutines()  # which also stops the requests
        leases = gateway.list_leases()
        gateway.wait_for_collections(3)
        compact(endpoint)

        status, screen = run_scan(endpoint, "/gateway/")
        assert len(revoke_steps(screen)) == 1, screen
        (step,) = revoke_steps(screen)
        questions = follow_step(step)

        live = list_live_leases(endpoint)
        leaked = {lease for lease, event in leases.items() if event["truth"] == "dropped"}
        assert (status, len(questions)) == (1, 1), screen
        assert "session leak" in screen.splitlines()[0]
        assert len(leases.keys() - leaked) == POOL_AND_STANDBYS
        assert leases.keys() - leaked <= live
        assert len(leaked - live) >= MIN_ENDED_SHARE * len(leaked)

        def has_only_goroutines_of_live_sessions():
            goroutines = gateway.dump_goroutines().count("concurrency.NewSession.func1(")
            return goroutines == len(list_live_leases(endpoint))

        # A session's goroutines end when its next keepalive is refused.
        eventually(has_only_goroutines_of_live_sessions, within_s=30)


def test_dropped_lock_is_a_finding_without_a_keepalive(endpoint):
    with run_program(endpoint, "kitchen") as kitchen:
        kitchen.process.wait_for("locked", 5)
        kitchen.wait_for_collections(3)

        scanned = scan(endpoint, b"/kitchen/", "--local", "--window=0")

    assert [finding["lock"] for finding in scanned.document["findings"]] == [
        "/kitchen/locks/orders/2"
    ]


@pytest.mark.slow
def test_leaks_a_hang_a_job_and_a_leader_in_one_process_each_get_their_group(endpoint):
    with run_program(endpoint, "kitchen") as kitchen:
        kitchen.process.wait_for("locked", 5)
        compact(endpoint)
        # Go's own figure says nothing for two minutes, so the reads must be over a minute apart.
        _, screen = run_scan(endpoint, "/kitchen/", "--window=70s")
        (step,) = revoke_steps(screen)
        questions = follow_step(step)

    headings = re.split(r"^WARNING +", screen.partition("\nNext")[0], flags=re.MULTILINE)[1:]
    groups = {
        " ".join(group.split()[:2]): re.findall(r"^\S*locks/(\S+)", group, re.MULTILINE)
        for group in headings
    }
    assert {heading: sorted(locks) for heading, locks in groups.items()} == {
        "Probably leaked:": ["orders/2", "shelves/1"],
        "Hung, or": ["ovens/3"],
        "Named like": ["leader"],
        "Long job": ["ovens/4"],
    }, screen
    hang = re.search(r"Waiting \S+ [a-z ]+ in (bake \(scenes\.go:\d+\))", screen)[1]
    asked = {re.search(r"/kitchen/locks/(\S+)", question)[1]: question for question in questions}
    assert list(asked)[2:] == ["ovens/3", "leader", "ovens/4"]
    assert "Mutex dropped" in asked["shelves/1"]
    assert "Session dropped" in asked["orders/2"]
    assert hang in asked["ovens/3"]
    assert re.search(r"Ran (during the scan|\S+ ago), now in", asked["ovens/4"]), questions
