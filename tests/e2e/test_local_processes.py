"""--pid and --local against real Go programs. Each test has its own etcd and its own clients."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request
from functools import partial
from pathlib import Path

import pytest

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.processes.local.go.keepalives import find_kept_alive
from lockdoctor.processes.local.go.layouts import find_map_value_offset
from lockdoctor.processes.local.memory import ProcessMemory
from lockdoctor.processes.local.procfs import read_go_functions
from lockdoctor.processes.pprof.pprof_parser import parse_dump
from tests.support.commands.scan import Scanned, scan
from tests.support.etcd.certificates import Authority
from tests.support.etcd.servers import EtcdServer, EtcdServers, ServerTls
from tests.support.lock_clients import LockClientProcess, eventually
from tests.support.processes import programs
from tests.support.processes.clients import (
    LOCK,
    NO_WINDOW,
    holder_pids,
    leases_by_pid,
    scan_in,
    screen,
    start_holder,
)
from tests.support.programs import installed

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.go,
    pytest.mark.slow,
    pytest.mark.timeout(600),
    pytest.mark.skipif(sys.platform != "linux" or not shutil.which("go"), reason="Linux and Go"),
]
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")

NOBODY = 65534


@pytest.fixture
def server(etcd_binary, tmp_path):
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary) as started:
        yield started


@pytest.fixture
def start():
    """Start tests/support/clients/holder in a role, and wait until it has its lease."""
    with contextlib.ExitStack() as stack:
        yield partial(start_holder, stack)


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
        assert text.count("Holder:") == 1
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
        # Under coverage, this user could not save its data, and would say so on stderr.
        environ = {k: v for k, v in os.environ.items() if not k.startswith("COVERAGE_")}
        environ["HOME"] = directory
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
    with programs.current().open("rb") as binary:
        value_offset = find_map_value_offset(binary)
    with contextlib.closing(ProcessMemory(Path(f"/proc/{holder.pid}"))) as memory:
        assert find_kept_alive(memory, {lease}, value_offset, time.monotonic() + 60).leases == {
            lease
        }
        chunks = memory.chunks()
        next(chunks)
        holder.process.kill()

        with pytest.raises((ProcessLookupError, FileNotFoundError)):
            list(chunks)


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
    creator = counts.creators[counts.opened_by[LeaseId(int(ready["lease"], 16))]]
    assert (creator.parked_in, creator.frames[0].function) == ("select {}", "main.leak")


def test_finds_go_client_in_a_shared_library_that_python_loaded(server, start):
    load = (sys.executable, "-c", "import ctypes, sys; ctypes.CDLL(sys.argv[1]).Run()")
    holder = start(server.endpoint, "leak", programs.library(), load)

    scanned = scan(server.endpoint, LOCK.encode(), NO_WINDOW, "--local")

    assert holder_pids(scanned) == {holder.pid}
    files = {frame.function: frame.file for frame in read_go_functions(holder.pid)}
    assert files["main.leak"]
    assert files["runtime.funcInfo.valid"] == ""  # it is only inlined


def test_lease_that_the_client_renews_after_a_lost_leader_is_found_with_its_cause(
    etcd_binary, tmp_path, start
):
    with EtcdServers(tmp_path / "cluster", size=2, binary=etcd_binary) as cluster:
        member, other = cluster.members
        holders = [
            start(member.endpoint, "require-leader", program())
            for program in (programs.current, programs.older)
        ]
        flags = (NO_WINDOW, *(f"--pid={holder.pid}" for holder in holders))
        before = screen(member.endpoint, "scan", LOCK, *flags)
        other.freeze()
        for holder in holders:
            holder.process.wait_for("closed")
        other.thaw()

        scanned = eventually(
            lambda: (result := scan(member.endpoint, LOCK.encode(), *flags)).stdout and result,
            within_s=60,
        )
        after = screen(member.endpoint, "scan", LOCK, *flags)

    assert holder_pids(scanned) == {holders[0].pid}
    abandoned = [process["abandoned_leases"] for process in scanned.document["local_processes"]]
    assert abandoned == [[holder.lease] for holder in holders]
    assert ("WithRequireLeader" in before, "WithRequireLeader" in after) == (False, True)


@as_root
@pytest.mark.parametrize(
    ("capabilities", "is_found"), [("+sys_ptrace", False), ("+sys_ptrace,+dac_read_search", True)]
)
def test_root_without_its_capabilities_needs_the_two_that_it_is_told(
    capabilities, is_found, server, start
):
    """As in a container, whose root has few capabilities."""
    setpriv = installed("setpriv", "util-linux")
    with tempfile.TemporaryDirectory() as directory:
        Path(directory).chmod(0o755)
        binary = shutil.copy(programs.current(), directory)
        drop = (setpriv, f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups")
        holder = start(server.endpoint, "leak", binary, drop)

        limited = (setpriv, f"--bounding-set=-all,{capabilities}")
        scanned = scan_in(limited, server.endpoint, f"--pid={holder.pid}")

    assert holder_pids(scanned) == ({holder.pid} if is_found else set())
    advice = " ".join(gap["why"] for gap in scanned.document["unseen"])
    assert ("CAP_DAC_READ_SEARCH" in advice) is not is_found
    assert "as root" not in advice


@as_root
def test_root_with_the_environment_of_another_user_creates_nothing_in_their_home(server):
    """`sudo -E` keeps $HOME. Root's own home is an empty directory that only this run sees."""
    with tempfile.TemporaryDirectory() as home:
        os.chown(home, NOBODY, NOBODY)
        environ = {**os.environ, "HOME": home, "XDG_STATE_HOME": ""}
        script = (
            "import os, subprocess, sys; from lockdoctor.cli.main import main;"
            " state = os.path.expanduser('~root/.local/state');"
            " subprocess.run(['mount', '-m', '-t', 'tmpfs', 'none', state], check=True);"
            " main(sys.argv[1:]); print(os.listdir(state))"
        )
        command = [sys.executable, "-c", script, "scan", LOCK, f"--endpoints={server.endpoint}"]
        result = subprocess.run(
            ["unshare", "--mount", *command, NO_WINDOW],
            env=environ,
            capture_output=True,
            text=True,
            check=True,
        )

        assert not list(Path(home).iterdir())
    assert result.stdout.endswith("['lockdoctor']\n")
