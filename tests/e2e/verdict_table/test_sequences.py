"""
Two commands with an event between them: a scan finds the holder, and then something happens to it.

Every statement that `show`, `scan` and `revoke --dry-run` make about the holder is compared with
what etcd and the operating system say.
"""

import base64
import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.e2e.verdict_table.harness import STAGGER_S, Machine, open_bench
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import eventually
from tests.support.processes.ptrace import skip_unless_memory_is_readable

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.go,
    pytest.mark.slow,
    pytest.mark.timeout(400),
    pytest.mark.skipif(sys.platform != "linux", reason="--pid needs Linux"),
]

NAME = "/story/"
FOLLOW_UPS = (("show", NAME), ("scan", NAME, "--max-hold=1s"), ("revoke", NAME, "--dry-run"))
AT_ONCE_S = 10
"""Generous for a busy machine. Waiting for a 60s lease to expire takes 40s or more."""


class Incident:
    """An etcd of its own, the Go programs that use it, and the machine that runs lockdoctor."""

    def __init__(self, bench, stack):
        self._bench, self._stack = bench, stack
        server = EtcdServer(bench.new_directory(), binary=bench.shared_etcd.binary)
        self.etcd = stack.enter_context(server)
        self.machine = Machine(bench.launcher, self.etcd.endpoint, bench.new_directory())
        self.owners = {}
        """The process behind each lease."""

    def start(self, program):
        """Start a program, and return its process once it has a key in the lock's queue."""
        command, pipe = [self._bench.workloads, program, self.etcd.endpoint, NAME], subprocess.PIPE
        process = self._stack.enter_context(subprocess.Popen(command, stdin=pipe, stdout=pipe))
        self._stack.callback(process.kill)
        if not self.leases():  # nothing blocks it, so it gets as far as its leak
            assert process.stdout.readline() == b"ready\n"
        eventually(lambda: set(self.leases()) - set(self.owners), within_s=60)
        self.owners |= dict.fromkeys(set(self.leases()) - set(self.owners), process)
        return process

    def ask(self, path, **request):
        """Send a request to etcd's JSON gateway."""
        url, data = f"{self.etcd.endpoint}/v3/{path}", json.dumps(request).encode()
        with urllib.request.urlopen(url, data, timeout=30) as response:  # noqa: S310  # our own server
            return json.load(response)

    def keys(self):
        """Return the lock's keys, the holder first."""
        start, end = (base64.b64encode(key.encode()).decode() for key in (NAME, f"{NAME}~"))
        found = self.ask("kv/range", key=start, range_end=end).get("kvs", [])
        return sorted(found, key=lambda key: int(key["create_revision"]))

    def leases(self):
        return [key["lease"] for key in self.keys()]

    def release(self):
        """Delete the holder's key, as Unlock does."""
        self.ask("kv/deleterange", key=self.keys()[0]["key"])

    def find(self, process, *flags):
        """Scan, and have the report name the holder."""
        skip_unless_memory_is_readable()
        result = self.machine.run("scan", NAME, f"--pid={process.pid}", *flags)
        assert f"(pid {process.pid}," in result.stdout, result

    def read_truth(self):
        """Return the holder's process and the seconds that its lease has left."""
        for lease in self.leases()[:1]:
            return self.owners.get(lease), int(self.ask("lease/timetolive", ID=lease).get("TTL", 0))
        return None, 0

    def run(self, *args):
        """Run a command, check what it says about the holder, and return its text on one line."""
        (_, left_before_s), started_at = self.read_truth(), time.monotonic()
        result = self.machine.run(*args)
        self.took_s = time.monotonic() - started_at
        holder, left_after_s = self.read_truth()
        text = " ".join(f"{result.stdout} {result.stderr}".split())
        is_running = holder is not None and holder.poll() is None

        assert set(re.findall(r"\(pid (\d+)", text)) <= {str(holder and holder.pid)}, result
        assert "has exited" not in text or (holder and not is_running), result
        if re.search(r"being kept alive|holds the lock|will not expire|may keep running", text):
            assert is_running, result
        for seconds in re.findall(r"The lease expires in (\d+)s", text):
            assert left_after_s <= int(seconds) <= left_before_s + 2, result
        assert not re.search("another host|Traceback", text), result
        return text


def kill(process):
    process.kill()
    process.wait()


def expect_exit(incident, process):
    for args in FOLLOW_UPS:
        text = incident.run(*args)
        assert re.search(rf"\(pid {process.pid}\)(, which)? has exited", text), text
        assert incident.took_s < AT_ONCE_S, text
        assert args[0] == "revoke" or f"Free it now: lockdoctor revoke {NAME}" in text, text


def keeps_running(incident):
    process = incident.start("early-return")
    incident.find(process)
    for args in FOLLOW_UPS:
        text = incident.run(*args)
        assert re.search(rf"\(pid {process.pid}\) on \S+ as of", text), text


def is_killed(incident):
    process = incident.start("reference")
    incident.find(process, "--max-hold=2s")  # waits for a keepalive
    kill(process)
    expect_exit(incident, process)


def is_restarted(incident):
    process = incident.start("reference")
    incident.find(process, "--window=1s")
    kill(process)
    incident.start("stuck-queue")  # it waits behind the old key
    expect_exit(incident, process)


def is_killed_and_expires_during_the_scan(incident):
    process = incident.start("early-return")
    incident.find(process)
    kill(process)
    assert "(pid" not in incident.run("scan", NAME)
    assert incident.keys() == []


def is_paused(incident):
    process = incident.start("reference")
    incident.find(process, "--window=1s")
    os.kill(process.pid, signal.SIGSTOP)
    for args in FOLLOW_UPS:
        text = incident.run(*args, "--window=2s")
        assert not re.search("has exited|being kept alive", text), text


def releases(incident):
    incident.find(incident.start("early-return"))
    incident.release()
    for args in FOLLOW_UPS:
        assert "(pid" not in incident.run(*args)


def leaks_again_after_a_restart(incident):
    first = incident.start("early-return")
    incident.find(first)
    kill(first)
    incident.release()
    second = incident.start("early-return")
    for args in FOLLOW_UPS:
        assert "(pid" not in incident.run(*args)
    incident.find(second, "--window=1s")
    assert f"(pid {second.pid})" in incident.run("show", NAME)


def is_dead_when_etcd_is_restored(incident):
    """The restore keeps the cluster ID, the revision and the raft term, and resets every TTL."""
    etcd = incident.etcd
    # Before etcd 3.6, etcdctl restores snapshots too.
    tools = (shutil.which(name, path=Path(etcd.binary).parent) for name in ("etcdutl", "etcdctl"))
    tool = next(filter(None, tools), None) or pytest.skip("no etcdutl beside etcd")
    process = incident.start("reference")
    assert " leaked " in incident.run("scan", NAME, "--max-hold=2s")
    kill(process)
    etcd.stop()
    data = etcd.directory / "data"
    snapshot = (data / "member" / "snap" / "db").rename(etcd.directory / "snapshot")
    shutil.rmtree(data)
    flags = [f"--data-dir={data}", f"--name={etcd.name}", "--skip-hash-check"]
    flags += [f"--initial-cluster={etcd.name}={etcd.peer_url}"]
    flags += [f"--initial-advertise-peer-urls={etcd.peer_url}"]
    subprocess.run([tool, "snapshot", "restore", snapshot, *flags], check=True, capture_output=True)
    etcd.start()
    # For its first second, a reset TTL is above the granted one, which gives the reset away.
    eventually(lambda: incident.read_truth()[1] < 58, within_s=30)

    assert not re.search("suspect|leaked|Based on", incident.run("list", NAME, "--max-hold=2s"))


STORIES = (
    is_killed,
    is_dead_when_etcd_is_restored,
    leaks_again_after_a_restart,
    is_killed_and_expires_during_the_scan,
    keeps_running,
    releases,
    is_restarted,
    is_paused,
)


def play(bench, story):
    with contextlib.ExitStack() as stack:
        story(Incident(bench, stack))


@pytest.fixture(scope="module")
def results(request, etcd_binary, tmp_path_factory):
    """Play the selected stories side by side, and return a future for each."""
    items = (item for item in request.session.items if item.path == request.path)
    futures = {}
    with (
        open_bench(etcd_binary, tmp_path_factory.mktemp("sequences")) as bench,
        ThreadPoolExecutor(len(STORIES)) as pool,
    ):
        for story in (item.callspec.params["story"] for item in items):
            futures[story] = pool.submit(play, bench, story)
            time.sleep(STAGGER_S)
    return futures


@pytest.mark.parametrize("story", STORIES)
def test_every_statement_is_true_after_the_holder(results, story):
    results[story].result()
