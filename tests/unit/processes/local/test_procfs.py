"""Identifying processes and their connections. Only processes that the tests start are named."""

import asyncio
import socket
import subprocess
import sys
from ipaddress import ip_address

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.processes.local import local_source
from lockdoctor.processes.local.connections import Socket
from lockdoctor.processes.local.go import binary as go_binary
from lockdoctor.processes.local.go.functions import list_functions
from lockdoctor.processes.local.local_source import LocalProcesses, cluster_addresses
from lockdoctor.processes.local.procfs import parse_cgroup, parse_tcp_row

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")

ID = "3f9ba2af2190" + "5" * 52
UID = "0aa7a2af-2190-4807-8f52-0c05d8a2af21"
SHORT = ID[:12]


def at(ip, port=2379):
    return Socket(ip_address(ip), port)


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/", (None, None, None)),
        ("/system.slice/orders.service", (None, None, "orders.service")),
        ("/system.slice/orders@1.service/worker", (None, None, "orders@1.service")),
        ("/user.slice/user@1000.service/app.slice/job.service", (None, None, "job.service")),
        ("/user.slice/user@1000.service/app.slice/terminal.scope", (None, None, None)),
        (f"/docker/{ID}", (SHORT, None, None)),
        (f"/system.slice/docker-{ID}.scope", (SHORT, None, None)),
        (f"/machine.slice/libpod-{ID}.scope/container", (SHORT, None, None)),
        (f"/system.slice/orders.service/libpod-payload-{ID}", (SHORT, None, "orders.service")),
        (f"/user@1000.service/app.slice/a.service/libpod-payload-{ID}", (SHORT, None, "a.service")),
        (f"/user.slice/user@1000.service/user.slice/libpod-{ID}.scope", (SHORT, None, None)),
        (f"/kubepods/burstable/pod{UID}/{ID}", (SHORT, UID, None)),
        (
            f"/kubepods-pod{UID.replace('-', '_')}.slice/cri-containerd-{ID}.scope",
            (SHORT, UID, None),
        ),
        (f"/containerd.service/kubepods-pod{UID}.slice:cri-containerd:{ID}", (SHORT, UID, None)),
        (f"/docker/{'a' * 64}/kubepods/pod{UID}/{ID}", (SHORT, UID, None)),
    ],
)
def test_cgroup_names_the_container_pod_or_unit(path, expected):
    assert parse_cgroup(f"0::{path}\n") == expected
    assert parse_cgroup(f"4:memory:{path}\n1:cpu:/\n") == expected


@pytest.mark.parametrize("hierarchy", ["1:name=systemd", "0:"])
@pytest.mark.parametrize(("leaf", "unit"), [("terminal.scope", None), ("a.service", "a.service")])
def test_with_cgroup_v1_only_the_hierarchy_of_systemd_names_the_unit(hierarchy, leaf, unit):
    session = "/user.slice/user-1000.slice/user@1000.service"

    assert parse_cgroup(f"4:memory:{session}\n{hierarchy}:{session}/app.slice/{leaf}\n")[2] == unit


@given(ip=st.ip_addresses(), port=st.integers(0, 65535))
def test_parses_addresses_as_the_kernel_prints_them(ip, port):
    words = (ip.packed[i : i + 4] for i in range(0, len(ip.packed), 4))
    text = "".join(f"{int.from_bytes(word, sys.byteorder):08X}" for word in words)

    row = parse_tcp_row(f"  1: {text}:0001 {text}:{port:04X} 01 0:0 00:0 0  1000  0 4711 1 0")

    assert (row.remote, row.inode) == (Socket(getattr(ip, "ipv4_mapped", None) or ip, port), 4711)


def test_localhost_advertised_by_a_remote_cluster_is_not_this_host():
    tunnel, localhost, member = at("127.0.0.1", 12379), at("127.0.0.1"), at("10.0.0.2")

    assert cluster_addresses({tunnel}, {localhost, member}) == {tunnel, member}
    assert cluster_addresses({tunnel}, {tunnel, localhost}) == {tunnel, localhost}


def search(pids, endpoint="127.0.0.1:1"):
    return asyncio.run(LocalProcesses(pids, [endpoint], discover=False).search({1 << 60}, ()))


@on_linux
@pytest.mark.parametrize("is_connected", [True, False])
def test_other_languages_are_candidates_only_if_connected_and_are_not_read_at_first(
    is_connected, monkeypatch
):
    monkeypatch.setattr(local_source, "ProcessMemory", None)
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as client,
        subprocess.Popen(
            ["cat"], stdin=subprocess.PIPE, pass_fds=[client.fileno()] * is_connected
        ) as cat,
    ):
        data = search([cat.pid], f"localhost:{server.getsockname()[1]}")

    (process,) = data.local
    assert (process.pid, process.is_candidate, data.coverage_gaps) == (cat.pid, is_connected, ())


@on_linux
def test_missing_process_is_one_gap_with_a_remedy():
    (gap,) = search([1 << 23] * 2).coverage_gaps  # above the kernel's largest PID

    assert gap.why.startswith("no such process")
    assert not gap.is_failure


def test_other_platforms_get_one_gap_with_a_remedy(monkeypatch, tmp_path):
    monkeypatch.setattr(local_source, "PROC", tmp_path)

    (gap,) = search([1 << 23]).coverage_gaps

    assert "Linux" in gap.why
    assert "--pprof" in gap.why


@given(st.binary(max_size=100))
def test_a_file_that_only_starts_like_elf_is_not_go(tmp_path_factory, rest):
    path = tmp_path_factory.mktemp("elf") / "program"
    path.write_bytes(b"\x7fELF\x02" + rest + b"\xf1\xff\xff\xff\0\0\1\x08" + rest * 2)
    with path.open("rb") as file:
        assert (go_binary.read_word_size(file), list_functions(file)) == (None, [])
