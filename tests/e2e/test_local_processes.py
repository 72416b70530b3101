"""--pid and --local against real Go programs. Each test has its own etcd and its own clients."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from dataclasses import dataclass
from pathlib import Path

import pytest

from lockdoctor.locks.leases import LeaseId
from lockdoctor.processes.go_memory import ProcessMemory, find_kept_alive
from lockdoctor.processes.pprof_parser import parse_dump
from tests.support.commands.scan import PROGRAM, Scanned, run_in_process, scan
from tests.support.etcd.certificates import Authority
from tests.support.etcd.servers import EtcdServer, EtcdServers, ServerTls
from tests.support.go_programs import SOURCES, build
from tests.support.lock_clients import LockClientProcess, eventually
from tests.support.processes import programs
from tests.support.programs import installed

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.go,
    pytest.mark.slow,
    pytest.mark.timeout(600),
    pytest.mark.skipif(sys.platform != "linux" or not shutil.which("go"), reason="Linux and Go"),
]
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")

LOCK = "/my-lock/"
NOBODY = 65534
NO_WINDOW = "--window=0"


@dataclass
class Client:
    """A running tests/support/clients/holder."""

    pid: int
    pprof: str
    lease: str
    process: LockClientProcess


@pytest.fixture
def server(etcd_binary, tmp_path):
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary) as started:
        yield started


@pytest.fixture
def start():
    """Start tests/support/clients/holder in a role, and wait until it has its lease."""
    with contextlib.ExitStack() as stack:

        def started(endpoint, role, binary=None, wrapper=()):
            command = [*wrapper, str(binary or programs.current()), endpoint, role, LOCK]
            process = stack.enter_context(LockClientProcess(command, read=json.loads))
            (info,) = process.wait_for("started")
            return Client(
                info["pid"], info["pprof"], process.wait_for("ready")[0]["lease"], process
            )

        yield started


def leases_by_pid(scanned):
    return {process["pid"]: process["leases"] for process in scanned.document["local_processes"]}


def holder_pids(scanned):
    (lock,) = scanned.document["locks"]
    evidence = [fact for verdict in lock["verdicts"] for fact in verdict["evidence"]]
    return {fact["pid"] for fact in evidence if fact["kind"] == "kept-alive-by"}


def screen(endpoint, *args):
    """Return the text output of a command, without its line wrapping."""
    result = run_in_process([*args, "--endpoints", endpoint, "--no-history"])
    return " ".join(result["stdout"].split())


def wait_for_queue(endpoint, *flags):
    def has_waiter():
        return scan(endpoint, LOCK.encode(), NO_WINDOW, *flags).document["locks"][0]["waiters"]

    eventually(has_waiter, within_s=30)


@pytest.mark.parametrize("program", [programs.current, programs.older])
def test_names_the_holder_and_never_the_waiter_or_an_observer(program, server, start):
    holder, waiter = (start(server.endpoint, role, program()) for role in ("leak", "wait"))
    wait_for_queue(server.endpoint)
    observer = start(server.endpoint, "observe", program())

    scanned = scan(server.endpoint, LOCK.encode(), NO_WINDOW, "--local")

    leases = leases_by_pid(scanned)
    assert leases.pop(server.pid, []) == []  # etcd's gateway is connected to etcd itself
    assert leases == {client.pid: [client.lease] for client in (holder, waiter, observer)}
    assert holder_pids(scanned) == {holder.pid}
    assert not scanned.document["unseen"]
    for command in ("scan", "show"):
        text = screen(server.endpoint, command, LOCK, NO_WINDOW, "--local")
        assert f"(pid {holder.pid}, user " in text
        assert text.count("holds the lock") == 1
        assert f"pid {waiter.pid}" not in text
        assert f"pid {observer.pid}" not in text

    only_others = (f"--pid={waiter.pid}", f"--pid={observer.pid}")
    scanned = scan(server.endpoint, LOCK.encode(), NO_WINDOW, *only_others)
    assert leases_by_pid(scanned).keys() == {waiter.pid, observer.pid}
    assert holder_pids(scanned) == set()


def test_revoke_plan_names_the_holder(server, start):
    holder = start(server.endpoint, "leak")

    assert f"(pid {holder.pid})" in screen(server.endpoint, "revoke", LOCK, "--local", "--dry-run")


def test_names_the_holder_over_tls(etcd_binary, tmp_path, start):
    authority = Authority(tmp_path, "ca")
    pair = authority.sign("server")
    tls = ServerTls(cert=pair.cert, key=pair.key)
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary, tls=tls) as server:
        holder = start(server.endpoint, "leak", wrapper=("env", f"CACERT={authority.cert}"))
        flags = (NO_WINDOW, "--local", f"--cacert={authority.cert}")

        assert holder_pids(scan(server.endpoint, LOCK.encode(), *flags)) == {holder.pid}


def test_finds_clients_of_other_members_but_not_of_other_clusters(
    etcd_binary, tmp_path, server, start
):
    with EtcdServers(tmp_path / "cluster", size=2, binary=etcd_binary) as cluster:
        holder = start(cluster.endpoints[1], "leak")
        other_client = start(server.endpoint, "leak")

        scanned = scan(cluster.endpoints[0], LOCK.encode(), NO_WINDOW, "--local")

    assert holder_pids(scanned) == {holder.pid}
    assert other_client.pid not in leases_by_pid(scanned)


@pytest.fixture
def two_networks():
    """Two new network namespaces joined by a veth pair: commands that run in each."""
    ip = installed("ip", "iproute2")
    names = [f"lockdoctor-{os.getpid()}-{side}" for side in ("host", "pod")]
    if subprocess.run([ip, "netns", "add", names[0]], check=False, capture_output=True).returncode:
        pytest.skip("this user may not create network namespaces")
    try:
        commands = [
            f"netns add {names[1]}",
            f"-n {names[0]} link add eth0 type veth peer name eth0 netns {names[1]}",
        ]
        for number, name in enumerate(names, 1):
            commands += [f"-n {name} address add 192.0.2.{number}/24 dev eth0"]
            commands += [f"-n {name} link set {device} up" for device in ("lo", "eth0")]
        for command in commands:
            subprocess.run([ip, *command.split()], check=True)
        yield [(ip, "netns", "exec", name) for name in names]
    finally:
        for name in names:
            subprocess.run([ip, "netns", "delete", name], check=False)


@as_root
def test_names_a_holder_in_its_own_network_namespace(two_networks, etcd_binary, tmp_path, start):
    """Lockdoctor reaches etcd at 127.0.0.1, the holder at the veth address, as in a container."""
    host, pod = two_networks
    with contextlib.ExitStack() as stack:
        for name, namespace, address in (("ours", host, "0.0.0.0"), ("other", pod, "127.0.0.1")):  # noqa: S104
            flags = [f"--data-dir={tmp_path / name}", f"--listen-client-urls=http://{address}:2379"]
            command = [
                *namespace,
                etcd_binary,
                *flags,
                "--advertise-client-urls=http://127.0.0.1:2379",
            ]
            etcd = stack.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL))
            stack.callback(etcd.kill)
        holder = start("192.0.2.1:2379", "leak", wrapper=pod)
        other_client = start("127.0.0.1:2379", "leak", wrapper=pod)

        args = ["scan", LOCK, "--endpoints=127.0.0.1:2379", "--local", NO_WINDOW, "--no-history"]
        result = subprocess.run(
            [*host, *PROGRAM, *args, "-o", "json"], capture_output=True, text=True, check=False
        )

    scanned = Scanned(status=result.returncode, stdout=result.stdout, stderr=result.stderr)
    assert holder_pids(scanned) == {holder.pid}
    assert other_client.pid not in leases_by_pid(scanned)


AS_NOBODY = f"""
import contextlib, io, os, sys
from lockdoctor.cli.main import main
with contextlib.redirect_stdout(io.StringIO()):
    main(sys.argv[1:])  # imports what the second run needs, which nobody may be unable to read
os.setgid({NOBODY})
os.setuid({NOBODY})
sys.exit(main(sys.argv[1:]))
"""


@as_root
def test_non_root_reads_its_own_processes_and_reports_the_others(server, start):
    with tempfile.TemporaryDirectory() as directory:
        Path(directory).chmod(0o755)
        binary = shutil.copy(programs.current(), Path(directory) / "orders")
        drop = (
            installed("setpriv", "util-linux"),
            f"--reuid={NOBODY}",
            f"--regid={NOBODY}",
            "--clear-groups",
        )
        holder = start(server.endpoint, "leak", binary, drop)
        root_client = start(server.endpoint, "observe")
        args = [
            "scan",
            LOCK,
            f"--endpoints={server.endpoint}",
            NO_WINDOW,
            "--no-history",
            "-o",
            "json",
        ]
        command = [sys.executable, "-c", AS_NOBODY, *args, "--local", f"--pid={root_client.pid}"]
        environ = {**os.environ, "HOME": directory}
        result = subprocess.run(
            command, capture_output=True, text=True, check=False, cwd=directory, env=environ
        )

    scanned = Scanned(status=result.returncode, stdout=result.stdout, stderr=result.stderr)
    assert scanned.stderr == ""
    assert holder_pids(scanned) == {holder.pid}
    (process,) = scanned.document["local_processes"]
    assert (process["program"], process["user"]) == ("orders", "nobody")
    named, discovered = scanned.document["unseen"]
    assert f"pid {root_client.pid}" in named["what"]
    assert "permission denied" in named["why"]
    assert "as root" in discovered["why"]


def test_connected_python_process_is_only_a_candidate(server, start):
    start(server.endpoint, "leak").process.kill()  # its key stays for the TTL
    program = (
        f"import socket, time; s = socket.create_connection(('127.0.0.1', {server.client_port}));"
        """print('{"event": "ready"}', flush=True); time.sleep(600)"""
    )
    with LockClientProcess(
        [sys.executable, "-c", program, "--token=s3cret"], read=json.loads
    ) as python:
        python.wait_for("ready")
        scanned = scan(server.endpoint, LOCK.encode(), NO_WINDOW, "--local")

    (candidate,) = (p for p in scanned.document["local_processes"] if p["is_candidate"])
    assert candidate["program"].startswith("python")
    assert not any(leases_by_pid(scanned).values())
    assert "s3cret" not in scanned.stdout


def test_memory_shows_the_keepalives_that_a_dump_hides(server, start):
    app = start(server.endpoint, "keepalive")
    leases = sorted(event["lease"] for event in app.process.wait_for("ready", 30))

    from_dump = screen(
        server.endpoint, "scan", LOCK, f"--pprof=app={app.pprof}", "--max-idle-session=1s"
    )
    from_memory = scan(server.endpoint, LOCK.encode(), NO_WINDOW, f"--pid={app.pid}")

    assert "app keeps at least 1 keyless lease alive" in from_dump
    assert "A dump can hide lease IDs" in from_dump
    assert leases_by_pid(from_memory) == {app.pid: leases}


def test_process_that_exits_during_a_memory_read_raises(server, start):
    holder = start(server.endpoint, "leak")
    lease = LeaseId(int(holder.lease, 16))
    with contextlib.closing(ProcessMemory(Path(f"/proc/{holder.pid}"))) as memory:
        assert find_kept_alive(memory, {lease}, time.monotonic() + 60).leases == {lease}
        chunks = memory.chunks()
        next(chunks)
        holder.process.kill()

        with pytest.raises((ProcessLookupError, FileNotFoundError)):
            list(chunks)


def test_pprof_and_lint_explain_the_reference_leak(server, start):
    holder = start(server.endpoint, "leak")
    source = SOURCES / "holder"
    lines = (source / "main.go").read_text().splitlines()
    parked_at = lines.index("\tselect {}") + 1

    text = screen(
        server.endpoint, "scan", LOCK, f"--pprof=app={holder.pprof}", f"--source={source}"
    )

    assert "app holds the lock" in text
    assert f"main.go:{parked_at} in main.leak" in text
    assert "parked forever in select {}" in text
    assert f"main.go:{parked_at - 2} in leak: the lock is never released" in text
    assert "before it parks" in text


@pytest.mark.parametrize("program", [programs.current, programs.older])
def test_sigquit_traceback_is_parsed_as_a_profile(program, server):
    command = [program(), server.endpoint, "leak", LOCK]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        try:
            started, ready = (json.loads(process.stdout.readline()) for _ in range(2))
            url = f"http://{started['pprof']}/debug/pprof/goroutine?debug=2"

            def is_parked():
                with urllib.request.urlopen(url, timeout=30) as response:
                    return b"select (no cases)" in response.read()

            eventually(is_parked, within_s=30)
        finally:
            process.send_signal(signal.SIGQUIT)
        counts = parse_dump(process.communicate()[1])

    assert (counts.sessions, counts.keepalives, counts.is_whole) == (1, 1, True)
    opener = counts.openers[counts.opened_by[LeaseId(int(ready["lease"], 16))]]
    assert (opener.parked_in, opener.frames[0].function) == ("select {}", "main.leak")


def test_per_request_leak_is_traced_to_its_line_in_one_command(server):
    stopped = threading.Event()

    def order(address):
        while not stopped.wait(0.1):
            with contextlib.suppress(OSError):
                urllib.request.urlopen(f"http://{address}/order", timeout=5).close()

    with LockClientProcess(
        [str(build("story")), server.endpoint, LOCK], read=json.loads
    ) as service:
        customer = threading.Thread(target=order, args=(service.wait_for("pprof")[0]["address"],))
        customer.start()
        try:
            eventually(
                lambda: (
                    len(scan(server.endpoint, LOCK.encode(), NO_WINDOW).document["sessions"]) >= 3
                ),
                within_s=60,
            )
            text = screen(server.endpoint, "scan", LOCK, "--local", f"--source={SOURCES / 'story'}")
        finally:
            stopped.set()
            customer.join()

    assert "holds the lock and keeps" in text
    assert "orders.go:18 in ServeHTTP" in text
    assert "add `defer session.Close()` after line 22" in text
