"""A person who only pastes printed steps ends an incident of a real Go service, with no restart."""

import base64
import json
import re
import subprocess
import sys
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.e2e.real_clients.account import Account
from tests.e2e.verdict_table.printed import find_asked_lock, list_commands, read_findings
from tests.support.commands.incident import revoke_steps, unwrapped
from tests.support.etcd.servers import EtcdServer
from tests.support.go_programs import build
from tests.support.lock_clients import GoClient, LockClientProcess, eventually
from tests.support.processes.ptrace import skip_unless_memory_is_readable

pytestmark = [pytest.mark.etcd, pytest.mark.go, pytest.mark.timeout(300)]

TTL_S = 6
ORDERS = "/my-lock/orders"
DEFAULT_MAX = 10
"""The most leases that a script revokes in one run."""


class Cluster:
    """Reads and compacts etcd with etcdctl, independently of lockdoctor."""

    def __init__(self, etcdctl: Path, endpoint: str) -> None:
        self.endpoint = endpoint
        self._command = [etcdctl, f"--endpoints={endpoint}"]

    def read_keys(self, prefix: str) -> dict[str, int]:
        """Return the lease of each key under a prefix, oldest key first."""
        answer = json.loads(self._run("get", "--prefix", prefix, "--sort-by=CREATE", "-w", "json"))
        return {base64.b64decode(kv["key"]).decode(): kv["lease"] for kv in answer.get("kvs", [])}

    def read_leases(self) -> set[int]:
        return {int(line, 16) for line in self._run("lease", "list").splitlines()[1:]}

    def compact(self) -> None:
        revision = json.loads(self._run("get", "any", "-w", "json"))["header"]["revision"]
        self._run("compact", str(revision))

    def _run(self, *args: str) -> str:
        return subprocess.check_output([*self._command, *args], text=True)


@pytest.fixture
def cluster(etcd_binary, etcdctl, tmp_path):
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary) as server:
        yield Cluster(etcdctl, server.endpoint)


@pytest.fixture
def user(cluster, tmp_path):
    variables = {"ETCDCTL_ENDPOINTS": cluster.endpoint}
    account = Account(tmp_path, Path(sys.executable).parent, variables, as_user=())
    yield account
    for run in account.transcript:
        print(f"$ {run.args[0]}\n{run.stdout}")  # noqa: T201  # pytest shows this after a failure


def send_order(address: str) -> int:
    """Send one request to tests/support/clients/story, and return its HTTP status."""
    try:
        with urllib.request.urlopen(f"http://{address}/order", timeout=30) as response:
            return response.status
    except urllib.error.HTTPError as error:
        error.close()
        return error.code


@contextmanager
def sending_orders(address: str) -> Iterator[None]:
    """Have two callers send one request after another."""
    stop = threading.Event()

    def call() -> None:
        while not stop.is_set():
            send_order(address)

    callers = [threading.Thread(target=call) for _ in range(2)]
    for caller in callers:
        caller.start()
    try:
        yield
    finally:
        stop.set()
        for caller in callers:
            caller.join()


def collect_garbage(address: str) -> None:
    with urllib.request.urlopen(f"http://{address}/debug/pprof/heap?gc=1") as response:
        response.read()


def count_session_goroutines(address: str) -> int:
    """
    Count the goroutines that exist for a session: two for each.

    The total will not do. A waiter that times out just before its next watch leaves the client with
    an idle watch stream, whose goroutines belong to no session.
    """
    with urllib.request.urlopen(f"http://{address}/debug/pprof/goroutine?debug=2") as response:
        stacks = response.read().decode()
    return len(re.findall(r"created by \S+(?:\.NewSession|\(\*lessor\)\.KeepAlive) ", stacks))


@pytest.mark.skipif(sys.platform != "linux", reason="--local needs /proc")
def test_steps_end_the_goroutines_of_leaked_sessions_and_spare_an_idle_one(
    lockclient, cluster, user
):
    skip_unless_memory_is_readable()
    with ExitStack() as stack:
        other = stack.enter_context(GoClient(lockclient, cluster.endpoint).start("pool", ttl=TTL_S))
        idle = int(other.wait_for("session")[0]["lease"], 16)
        command = [str(build("story")), cluster.endpoint, ORDERS]
        service = stack.enter_context(LockClientProcess(command, read=json.loads))
        address = service.wait_for("pprof")[0]["address"]
        assert send_order(address) == 204
        assert count_session_goroutines(address) == 2

        with sending_orders(address):
            eventually(lambda: len(cluster.read_leases()) > 2 * DEFAULT_MAX, within_s=60)
            cluster.compact()
            scan = user.paste("lockdoctor scan /my-lock/ --local").stdout
        assert count_session_goroutines(address) > 2 * 2 * DEFAULT_MAX
        free_lock, end_sessions = revoke_steps(scan)

        assert user.paste(free_lock, lambda _: ORDERS).code == 0
        assert cluster.read_keys(ORDERS) == {}
        # The requests that were waiting at Go's last collection are kept until its next one.
        collect_garbage(address)
        leaked = cluster.read_leases() - {idle}
        ended = user.paste(end_sessions, lambda screen: re.findall(r"type\s(\d+)", screen)[-1])

        assert ended.code == 0
        # A keepalive reply that survived the collection has its lease's ID, and so hides a drop.
        left = cluster.read_leases() - {idle}
        assert len(left) <= len(leaked) // 10
        assert f"Revoked {len(leaked) - len(left)} leases" in ended.stdout
        assert idle in cluster.read_leases()
        eventually(lambda: count_session_goroutines(address) == 2 * len(left), within_s=30)
        assert send_order(address) == 204


@pytest.mark.usefixtures("lockclient")
@pytest.mark.parametrize("follows_question", [False, True], ids=["scan's step", "question's step"])
def test_one_answer_ends_a_deadlock_of_retries_and_only_the_standbys_session(
    cluster, user, follows_question
):
    flags = {"endpoint": cluster.endpoint, "prefix": "/billing/", "ttl": TTL_S, "beside": "both"}
    flags |= {"cross": "a,b", "call": "timeout", "replicas": 2, "goroutines": 0, "hold": "1s"}
    command = [str(build("shapes")), *(f"-{name}={value}" for name, value in flags.items())]
    with LockClientProcess(command, read=lambda line: {"event": line}) as service:
        for name in "ab":
            service.wait_for(f"gave up on {name}")
        leader, standby = cluster.read_keys("/billing/primary/").values()
        held = {next(iter(cluster.read_keys(f"/billing/{name}/").values())): name for name in "ab"}
        winning, losing = held[leader], held[standby]
        cluster.compact()

        scan = user.paste("lockdoctor scan /billing/").stdout
        (step,) = revoke_steps(scan)
        assert "The holders have queued for each other's locks" in unwrapped(scan)
        assert read_findings(scan).keys() == {"/billing/a", "/billing/b"}

        questions, asked = {}, []

        def skip(screen: str) -> str:
            questions[find_asked_lock(screen).removeprefix("/billing/")] = screen
            return ""

        def end_loser(screen: str) -> str:
            asked.append(find_asked_lock(screen))
            return "deadlock" if asked[-1] == f"/billing/{losing}" else ""

        user.paste(step, skip)
        assert questions.keys() == {winning, losing}
        question = questions[winning]
        assert "or type leak to delete only its key" in unwrapped(question)
        assert "Its session also leads" in unwrapped(question)
        assert cluster.read_leases() == {leader, standby}
        if follows_question:
            (step,) = (line for line in list_commands(question) if "--how revoke" in line)
            ended = user.paste(step, lambda _: f"/billing/{losing}")
        else:
            ended = user.paste(step, end_loser)

        # After the answer, the other side of the cycle is not asked about. Which side comes first
        # depends on the waiters that each run sees.
        count = 1 if follows_question else asked.index(f"/billing/{losing}") + 1
        assert (ended.code, ended.stdout.count("Press Enter")) == (0, count)
        service.wait_for(f"released {winning}")
        # Both locks are free now. If the standby still had its session, its next attempt would
        # succeed, and its job would run although the leader's job has used its lock.
        gave_up = f"gave up on {winning}"
        service.wait_for(gave_up, len(service.wait_for(gave_up)) + 2)
        events = [seen["event"] for seen in service.events]
        assert [event for event in events if "acquired" in event] == [f"acquired {losing}"]
        assert cluster.read_leases() == {leader}
        # The leader keeps its registration and its key in the election.
        assert list(cluster.read_keys("/billing/").values()) == [leader, leader]
