"""Naming a container from the node's directories and from its namespaces."""

import os
import socket
import subprocess
import sys
from contextlib import contextmanager
from ipaddress import ip_address

import pytest

from lockdoctor.core.evidence.process_data import PodName
from lockdoctor.processes.local import containers
from lockdoctor.processes.local.connections import Socket
from lockdoctor.processes.local.logs import find_logs
from lockdoctor.processes.local.procfs import identify
from lockdoctor.runtime.system import PROC
from tests.support.programs import installed

UID = "0aa7a2af-2190-4807-8f52-0c05d8a2af21"
ID = "3f9ba2af2190" + "5" * 52
POD = PodName("shop", "orders-7f")
SOCKETS = Socket(ip_address("fd00::7"), 40001), Socket(ip_address("10.0.3.7"), 40000)

NAME_HOST = """
import os, socket, sys
socket.sethostname(os.fsencode(sys.argv[1]))
print(os.readlink("/proc/self"), flush=True)
sys.stdin.read()
"""


@pytest.fixture
def node_logs(tmp_path, monkeypatch):
    monkeypatch.setattr(containers, "NODE_LOGS", tmp_path)
    return tmp_path


@contextmanager
def start_named(hostname, *namespaces):
    """Start a process with a host name of its own, and yield its PID as this process sees it."""
    unshare = [installed("unshare", "util-linux"), "--uts", *namespaces, "--fork"]
    if subprocess.run([*unshare, "true"], check=False, capture_output=True).returncode:
        pytest.skip("this user may not create namespaces")
    command = [*unshare, sys.executable, "-ISc", NAME_HOST, hostname]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        yield int(process.stdout.readline())


@pytest.mark.parametrize(
    ("names", "expected"),
    [
        ([f"shop_orders-7f_{UID}", f"shop_orders-8a_{UID[:-1]}0"], POD),
        ([], None),
        ([f"shop_orders-7f_{UID}", f"shop_orders-8a_{UID}"], None),
        ([f"shop_orders-7f_{UID}\n"], None),
        ([f"shop_--server_{UID}"], None),
        ([f"shop_$(id);x_{UID}"], None),
        ([f"\x1b[2Jshop_orders_{UID}"], None),
    ],
)
def test_pod_is_named_by_its_only_well_formed_log_directory(node_logs, names, expected):
    for name in names:
        (node_logs / "pods" / name).mkdir(parents=True)

    assert containers.find_pod_name(UID) == expected


@pytest.mark.parametrize(
    ("name", "selection"),
    [
        (f"orders-7f_shop_my-app-{ID}.log", ("-c", "my-app")),
        (f"orders-7f_shop_sidecar-{'a' * 64}.log", ("--all-containers",)),
        (f"orders-7f_shop_`id`-{ID}.log", ("--all-containers",)),
    ],
)
def test_log_command_selects_the_container_without_opening_its_log(node_logs, name, selection):
    (node_logs / "containers").mkdir()
    os.mkfifo(node_logs / "containers" / name)  # opening it would block

    log = containers.find_pod_log(POD, ID[:12])

    assert log.words == ("kubectl", "logs", "-n", "shop", "orders-7f", *selection)


@pytest.mark.skipif(not (PROC / "self").exists(), reason="needs /proc")
@pytest.mark.parametrize("stream", [subprocess.PIPE, subprocess.DEVNULL])
@pytest.mark.usefixtures("node_logs")
def test_pods_log_is_listed_only_if_the_output_can_reach_it(stream):
    log = containers.find_pod_log(POD, None)
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=stream, stderr=stream) as process:
        found = find_logs(PROC / str(process.pid), None, None, is_user_unit=False, pod_log=log)

    assert found == ((log,) if stream == subprocess.PIPE else ())


def test_container_gets_its_host_name_and_addresses_and_ours_stays():
    own = socket.gethostname()
    with start_named("web-1.example", "--pid") as pid:
        process = identify(pid, SOCKETS)

    assert process.name.endswith(f"(pid {pid}, host web-1.example)")
    assert process.addresses == ("10.0.3.7:40000", "[fd00::7]:40001")
    assert socket.gethostname() == own


@pytest.mark.parametrize(
    "hostname", [socket.gethostname(), "", "a\x1b[2J", "a\n", "$(id)", "a, pod b/c", "a\udcff"]
)
def test_host_name_that_is_ours_or_malformed_is_omitted(hostname):
    with start_named(hostname, "--pid") as pid:
        assert identify(pid).hostname is None


def test_service_with_other_namespaces_is_not_a_container():
    with start_named("web-1", "--net", "--mount") as pid:
        process = identify(pid, SOCKETS)
    if process.container or process.pod:
        pytest.skip("the tests themselves run in a container")

    assert (process.hostname, process.addresses) == (None, ())
