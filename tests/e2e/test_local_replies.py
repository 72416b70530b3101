"""--local and --pid name holders in any language by their keepalive replies, and nobody else."""

import contextlib
import json
import re
import shutil
import subprocess
import sys
from functools import partial

import pytest

from lockdoctor.processes.local import procfs, reply_watch
from tests.support.commands.scan import PROGRAM, run_in_process, scan
from tests.support.etcd.certificates import Authority
from tests.support.etcd.grpc_proxy import grpc_proxy
from tests.support.etcd.load_balancers import load_balancer
from tests.support.etcd.servers import EtcdServer, ServerTls
from tests.support.lock_clients import PYTHON_LOCK, LockClientProcess
from tests.support.processes.clients import screen, start_holder

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.slow,
    pytest.mark.timeout(600),
    pytest.mark.skipif(sys.platform != "linux", reason="needs Linux"),
]

KEY = "/locks/payouts"


@pytest.fixture
def stack():
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture
def server(etcd_binary, tmp_path):
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary) as started:
        yield started


def start_python(stack, endpoint, *args, wrapper=()):
    """Start a role of python_renewer.py, and return its `ready` event."""
    program = str(PYTHON_LOCK.with_name("python_renewer.py"))
    command = [*wrapper, sys.executable, program, endpoint, *args]
    return stack.enter_context(LockClientProcess(command, read=json.loads)).wait_for("ready")[0]


@pytest.fixture
def start(server, stack):
    return partial(start_python, stack, server.endpoint)


def find_receivers(endpoint, *flags):
    """Return the leases whose replies each process receives, leaving out those with none."""
    document = scan(endpoint, b"/", "--no-sessions", *flags).document
    assert [gap for gap in document["unseen"] if "pid" in gap["what"]] == []
    processes = document["local_processes"]
    return {found["pid"]: found["reply_leases"] for found in processes if found["reply_leases"]}


@pytest.mark.go
@pytest.mark.skipif(not shutil.which("go"), reason="needs Go")
@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "tls"])
def test_names_holders_with_etcd3_the_gateway_and_keepalive_once(
    has_tls, etcd_binary, tmp_path, stack
):
    authority = Authority(tmp_path, "ca")
    pair = authority.sign("server")
    tls = ServerTls(cert=pair.cert, key=pair.key) if has_tls else None
    server = stack.enter_context(EtcdServer(tmp_path / "etcd", binary=etcd_binary, tls=tls))
    wrapper = ("env", f"CACERT={authority.cert}") if has_tls else ()
    start = partial(start_python, stack, server.endpoint, wrapper=wrapper)
    start("write", "other")
    holders = [start("etcd3-lock", KEY), start("gateway-lock", "/locks/digest")]
    holders.append(vars(start_holder(stack, server.endpoint, "once", wrapper=wrapper)))
    flags = [f"--cacert={authority.cert}"] if has_tls else []

    receivers = find_receivers(server.endpoint, "--local", *flags)

    assert receivers == {holder["pid"]: [holder["lease"]] for holder in holders}


def test_never_names_a_process_that_has_only_met_the_lease(server, start):
    """Nobody writes to etcd, so that an old reply has the same bytes as a new one."""
    waiter = start("wait", KEY)
    granter = start("grant", KEY)
    former, observer = (start(role, granter["lease"]) for role in ("renew-once", "observe"))
    holder = start("renew-and-fork", granter["lease"])
    others = [server.pid, holder["child"], *(p["pid"] for p in (waiter, granter, former, observer))]
    pids = [f"--pid={pid}" for pid in others]

    assert find_receivers(server.endpoint, *pids) == {}
    text = screen(server.endpoint, "show", KEY, *pids)
    assert "Holder:" not in text
    assert "and 1 more: each has" in text  # the child, the granter, the former one and the observer
    text = screen(server.endpoint, "show", KEY, *pids[:3])
    assert f"(pid {holder['child']}," in text.partition("Candidates:")[2]
    assert not any(f"pid {pid}," in text for pid in (server.pid, waiter["pid"]))

    start("write", "other")
    assert find_receivers(server.endpoint, "--local") == {holder["pid"]: [granter["lease"]]}


def test_names_the_client_of_a_proxy_and_not_the_proxy(server, start, stack, tmp_path):
    start("write", "other")
    proxies = [
        start("proxy")["endpoint"],
        "http://" + stack.enter_context(load_balancer("haproxy", server, tmp_path, 60)),
    ]
    holders = [
        start_python(stack, proxy, "etcd3-lock", f"/locks/job{number}")
        for number, proxy in enumerate(proxies)
    ]
    grpc_address = stack.enter_context(grpc_proxy(server, tmp_path))
    holders.append(start_python(stack, f"http://{grpc_address}", "stream-lock", KEY))

    document = scan(server.endpoint, b"/", "--no-sessions", "--local").document

    named = {
        process["pid"]: process["reply_leases"]
        for process in document["local_processes"]
        if process["reply_leases"] and not process["is_proxy"]
    }
    assert named == {holder["pid"]: [holder["lease"]] for holder in holders}


def test_python_client_of_a_known_proxy_is_a_candidate_but_another_lockdoctor_is_not(
    server, stack, tmp_path
):
    proxy = stack.enter_context(load_balancer("haproxy", server, tmp_path, 60))
    pid = start_python(stack, f"http://{proxy}", "grant", KEY)["pid"]
    watch = [*PROGRAM, "watch", KEY, f"--endpoints={server.endpoint}", "--no-history"]
    watching = stack.enter_context(subprocess.Popen(watch, stderr=subprocess.PIPE))
    stack.callback(watching.kill)
    assert b"Watching" in watching.stderr.readline()

    text = screen(server.endpoint, "show", KEY, "--local", "--window=0")

    assert re.findall(r"\(pid (\d+), user", text.partition("Candidates:")[2]) == [str(pid)]


def test_proxy_that_lockdoctor_itself_uses_is_never_named(start, stack):
    start("write", "other")
    proxy = start("proxy")
    start_python(stack, proxy["endpoint"], "gateway-lock", KEY)

    assert find_receivers(proxy["endpoint"], f"--pid={proxy['pid']}") == {}


def test_hidden_processes_are_mentioned_only_until_a_holder_is_found(server, start, monkeypatch):
    read = procfs.read_connections
    monkeypatch.setattr(procfs, "read_connections", lambda pids: (read(pids)[0], 1))
    start("write", "other")
    start("gateway-lock", KEY)

    assert "no permission" in screen(server.endpoint, "show", KEY, "--local", "--window=0")
    assert "no permission" not in screen(server.endpoint, "show", KEY, "--local")


def test_process_whose_memory_is_forbidden_is_named_as_not_read(server, start, monkeypatch):
    """Yama's ptrace_scope forbids only the memory, which root can always read here."""

    def deny(_):
        raise PermissionError

    monkeypatch.setattr(reply_watch, "ProcessMemory", deny)
    pid = start("gateway-lock", KEY)["pid"]

    text = screen(server.endpoint, "show", KEY, f"--pid={pid}")

    assert f"(pid {pid}): permission denied" in text.partition("Not read:")[2]


def test_holder_is_remembered_but_its_exit_proves_nothing(server, start, tmp_path):
    start("write", "other")
    flags = [KEY, f"--endpoints={server.endpoint}", f"--history={tmp_path / 'history.sqlite3'}"]

    def run(command, *more):
        return " ".join(run_in_process([command, *flags, *more])["stdout"].split())

    with contextlib.ExitStack() as own:
        pid = start_python(own, server.endpoint, "gateway-lock", KEY)["pid"]
        without_wait = run("show", "--local", "--window=0"), run("revoke", "--local", "--dry-run")
        shown = run("show", "--local")
    later = run("show", "--window=0")

    assert not any("receives" in text or f"(pid {pid}) on " in text for text in without_wait)
    assert f"(pid {pid}, user " in without_wait[0].partition("Candidates:")[2]
    assert "Candidates" not in without_wait[1]
    assert f"(pid {pid}, user " in shown
    assert "which receives its keepalive replies" in shown
    assert f"(pid {pid}) on " in later
    assert "exited" not in later
