"""--local with proxies and containers, for which network namespaces stand in."""

import contextlib
import os
import shlex
import shutil
import subprocess
import sys

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.processes import KeptAliveFrom
from tests.support.commands.scan import PROGRAM, Scanned, scan
from tests.support.etcd.grpc_proxy import grpc_proxy
from tests.support.etcd.servers import EtcdServer
from tests.support.factories.report_examples import a_leak
from tests.support.factories.reports import a_report
from tests.support.go_programs import SOURCES
from tests.support.lock_clients import eventually
from tests.support.networks import DATABASE, HOST, POD, Networks, Node
from tests.support.output.screen import holder_lines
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

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.go,
    pytest.mark.slow,
    pytest.mark.timeout(300),
    pytest.mark.skipif(sys.platform != "linux" or not shutil.which("go"), reason="Linux and Go"),
]


@pytest.fixture
def networks(etcd_binary, tmp_path):
    with contextlib.ExitStack() as stack:
        yield Networks(stack, etcd_binary, tmp_path)


def test_holder_in_a_container_is_named_but_not_a_client_of_its_own_etcd(networks):
    networks.start_etcd(HOST)
    networks.start_etcd(POD, "127.0.0.1")
    holder = networks.start_holder(POD, f"{networks.ip(HOST)}:2379")
    other_client = networks.start_holder(POD, "127.0.0.1:2379")

    scanned = scan_in(networks.inside(HOST), "127.0.0.1:2379", "--local")

    assert holder_pids(scanned) == {holder.pid}
    assert other_client.pid not in leases_by_pid(scanned)


def test_holders_of_one_program_are_told_apart_by_pod_or_host_and_address(networks, tmp_path):
    networks.start_etcd(HOST)
    leak = (programs.current(), f"{networks.ip(HOST)}:2379", "leak")
    first, in_pod = networks.start_container(POD, "web-0", *leak, "/locks/a")
    second, in_container = networks.start_container(DATABASE, "web-1", *leak, "/locks/b")
    first.wait_for("ready")
    second.wait_for("ready")
    pod_address, container_address = (
        networks.run(side, "ss", "-Htn", "dport = 2379").split()[3] for side in (POD, DATABASE)
    )
    node, pod = Node(networks, tmp_path), "invoices-7d9f8b6c5-x2x9k"
    container = node.add_pod("payments", pod, in_pod)[:12]

    def run_on_node(*args):
        command = [*node.inside, *PROGRAM, *args, "--endpoints=127.0.0.1:2379"]
        environ = {**os.environ, "COLUMNS": "100", "XDG_STATE_HOME": str(tmp_path / "state")}
        result = subprocess.run(command, env=environ, capture_output=True, text=True, check=False)
        return Scanned(status=result.returncode, stdout=result.stdout, stderr=result.stderr)

    table = run_on_node("scan", "/locks/", "--local", "--max-hold=1s").stdout
    shown = " ".join(run_on_node("show", "/locks/a", "--local", NO_WINDOW).stdout.split())
    document = run_on_node("scan", "/locks/", "--local", NO_WINDOW, "-o", "json").document
    recalled = " ".join(run_on_node("show", "/locks/a", NO_WINDOW).stdout.split())

    command = f"kubectl logs -n payments {pod} -c app"
    assert f" {in_pod} in payments/{pod} ({pod_address})" in table
    assert f" {in_container} in web-1 ({container_address})" in table
    assert table.count("kubectl") == 1
    assert all(len(line) <= 100 for line in table.splitlines() if command in line)
    assert command in table
    assert f"pod payments/{pod}, container {container}, connected from {pod_address})" in shown
    assert command in shown
    found = {
        process["pid"]: (process["pod_name"], process["hostname"], process["addresses"])
        for process in document["local_processes"]
    }
    assert found[in_pod] == (f"payments/{pod}", "web-0", [pod_address])
    assert found[in_container] == (None, "web-1", [container_address])
    assert f"(pid {in_pod}, pod payments/{pod})" in recalled


def test_holder_is_found_through_a_published_port_but_not_a_client_of_another_etcd(networks):
    networks.start_etcd(DATABASE)
    networks.start_etcd(POD)
    networks.start_relay(HOST, 12379, f"{networks.ip(DATABASE)}:2379")
    holder = networks.start_holder(POD, f"{networks.ip(DATABASE)}:2379")
    other_client = networks.start_holder(DATABASE, f"{networks.ip(POD)}:2379")

    scanned = scan_in(networks.inside(HOST), "127.0.0.1:12379", "--local")

    assert holder_pids(scanned) == {holder.pid}
    assert other_client.pid not in leases_by_pid(scanned)


def test_holder_behind_a_tcp_proxy_is_found(networks):
    networks.start_etcd(HOST)
    networks.start_relay(HOST, 7000, "127.0.0.1:2379")
    holder = networks.start_holder(HOST, "127.0.0.1:7000")

    assert holder_pids(scan_in(networks.inside(HOST), "127.0.0.1:2379", "--local")) == {holder.pid}


def test_printed_ss_command_finds_a_client_where_the_report_says_to_run_it(networks):
    networks.start_etcd(HOST)
    holder = networks.start_holder(POD, f"{networks.ip(HOST)}:2379")
    address = networks.run(POD, "ss", "-Htn", "dport = 2379").split()[3]
    lock = a_leak()
    verdict = lock.verdict.with_evidence(KeptAliveFrom(address, 3, 2.0, kept=1, of=1))

    sentence, command = holder_lines(a_report(replace(lock, verdicts=(verdict,))))

    _sudo, *words = shlex.split(command.text)
    assert f"pid={holder.pid}," not in networks.run(HOST, *words)
    assert f"pid={holder.pid}," in networks.run(POD, *words)
    assert "inside the container" in sentence.text


def test_client_of_the_grpc_proxy_is_the_holder_and_never_the_proxy(etcd_binary, tmp_path):
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(EtcdServer(tmp_path / "etcd", binary=etcd_binary))
        proxy_address = stack.enter_context(grpc_proxy(server, tmp_path))
        holder = start_holder(stack, proxy_address, "leak")

        def find_proxy():
            scanned = scan(server.endpoint, LOCK.encode(), NO_WINDOW, "--local")
            assert holder_pids(scanned) == {holder.pid}
            return [each for each in scanned.document["local_processes"] if each["is_proxy"]]

        (proxy,) = eventually(find_proxy, within_s=30)
        through_proxy = scan(proxy_address, LOCK.encode(), NO_WINDOW, "--local")
        flags = (NO_WINDOW, f"--pid={proxy['pid']}", f"--source={SOURCES / 'reference'}")
        only_proxy = screen(server.endpoint, "scan", LOCK, *flags)

    assert holder_pids(through_proxy) == {holder.pid}
    assert f"a client of etcd's gRPC proxy (pid {proxy['pid']})" in only_proxy
    assert "restart the process" in only_proxy  # the lead never names the proxy
