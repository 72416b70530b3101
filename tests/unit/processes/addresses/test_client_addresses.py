"""Finding keepalives in packet captures of real clients."""

import asyncio
import contextlib
import gzip
import io
import json
import os
import struct
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import given

from lockdoctor.errors import ConfigError, ProcessReadError
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.options.sources import ProcessFlags
from lockdoctor.processes.addresses import client_addresses as captures
from lockdoctor.processes.addresses.client_addresses import (
    MAX_PERIOD_S,
    PacketCapture,
    Recording,
)
from lockdoctor.processes.addresses.etcd_log import EtcdLog
from lockdoctor.processes.addresses.keepalive_finder import KeepAliveFinder, parse_segment
from lockdoctor.processes.addresses.pcap import Packet, read_packets
from lockdoctor.processes.evidence import LeaseClient
from lockdoctor.processes.source_types import ProcessData
from lockdoctor.processes.sources import create_process_sources
from lockdoctor.runtime.clock import SystemClock
from tests.support.paths import CAPTURES
from tests.support.processes.inputs import ETHERNET
from tests.support.processes.mutations import mutated

TRUTH = json.loads((CAPTURES / "truth.json").read_text())
CLIENTS = {(int(client["lease"], 16), client["address"]) for client in TRUTH.values()}
"""The leases, and the addresses of the clients that keep them alive."""

SENT = list(read_packets(io.BytesIO(ETHERNET).read))


def keepalives_in(sent: list[Packet]) -> set[tuple[int, str]]:
    """Return the lease and client address of each keepalive in the packets."""
    finder = KeepAliveFinder()
    return {keepalive for packet in sent for keepalive in finder.find(packet)}


def read(source: PacketCapture, raw: bytes) -> list[LeaseClient]:
    source.read(io.BytesIO(raw))
    return list(source.list_clients())


@pytest.mark.parametrize("name", ["EN10MB", "LINUX_SLL", "LINUX_SLL2"])
def test_each_tcpdump_link_type_maps_leases_to_clients(name: str) -> None:
    """The captures also contain TTL requests, which must not count as keepalives."""
    capture = PacketCapture()
    clients = read(capture, (CAPTURES / f"{name}.pcap").read_bytes())

    assert {(client.lease_id, client.address) for client in clients} == CLIENTS
    assert all(client.times >= 4 for client in clients)
    assert all(client.interval_s and 0.9 < client.interval_s < 1.6 for client in clients)
    assert capture.describe_problem() is None


def ipv6(packet: Packet) -> Packet:
    """Return the packet's TCP segment in IPv6, after a hop-by-hop header."""
    tcp = packet.data[34:]
    hops = bytes([6, 0]) + bytes(6)
    head = struct.pack(">IHBB", 6 << 28, len(hops + tcp), 0, 64) + bytes(15) + b"\x07" + bytes(16)
    return packet._replace(data=packet.data[:12] + b"\x86\xdd" + head + hops + tcp)


def vlan(packet: Packet) -> Packet:
    """Return the packet with two VLAN tags."""
    data = packet.data
    return packet._replace(data=data[:12] + b"\x88\xa8\0\x01\x81\0\0\x02" + data[12:])


def loopback(packet: Packet) -> Packet:
    """Return the packet with a BSD loopback header."""
    return packet._replace(link_type=0, data=b"\x02\0\0\0" + packet.data[14:])


def test_vlan_loopback_raw_ip_and_ipv6_are_decoded() -> None:
    assert keepalives_in(list(map(vlan, SENT))) == CLIENTS
    assert keepalives_in(list(map(loopback, SENT))) == CLIENTS
    for raw in (101, 228):
        assert keepalives_in([p._replace(link_type=raw, data=p.data[14:]) for p in SENT]) == CLIENTS
    assert keepalives_in(list(map(ipv6, SENT))) == {
        (lease, f"[::7]:{address.rpartition(':')[2]}") for lease, address in CLIENTS
    }


def test_unknown_link_type_is_reported_as_unsupported(monkeypatch) -> None:
    unknown = [packet._replace(link_type=147) for packet in SENT]
    monkeypatch.setattr(captures, "read_packets", lambda _: unknown)
    capture = PacketCapture()

    assert read(capture, b"") == []
    assert "link type 147 is not supported" in (capture.describe_problem() or "")


@pytest.mark.parametrize(("ended_stream", "is_keepalive"), [(3, False), (5, True)])
def test_request_whose_stream_ends_with_an_empty_frame_is_no_keepalive(ended_stream, is_keepalive):
    headers = bytes([0x45, *bytes(8), 6, *bytes(10)]) + struct.pack(">2H8xB7x", 50000, 2379, 5 << 4)
    request = bytes.fromhex("000007 00 00 00000003  00 00000002 082a")
    window_update = bytes.fromhex("000004 08 00 00000003 00000005")
    end = bytes.fromhex("000000 00 01") + struct.pack(">I", ended_stream)

    found = keepalives_in([Packet(0.0, 101, headers + request + window_update + end)])

    assert [lease for lease, _ in found] == [42] * is_keepalive


def in_two(packet: Packet, at: int) -> Iterator[Packet]:
    """Split the packet's TCP payload into two packets at offset `at`."""
    segment = parse_segment(packet)
    assert segment is not None
    head, data = packet.data[: -len(segment.data)], segment.data
    later = head[:38] + struct.pack(">I", (segment.sequence + at) % (1 << 32)) + head[42:]
    for start, part in ((head, data[:at]), (later, data[at:])):
        size = struct.pack(">H", len(start) - 14 + len(part))
        yield packet._replace(data=start[:16] + size + start[18:] + part)


def test_split_or_duplicated_keepalive_is_found_once() -> None:
    packet = next(candidate for candidate in SENT if keepalives_in([candidate]))
    segment = parse_segment(packet)
    assert segment is not None
    for at in range(1, len(segment.data)):
        finder = KeepAliveFinder()
        first, second = in_two(packet, at)
        sent = (first, first, second, second, packet)
        assert len([keepalive for part in sent for keepalive in finder.find(part)]) == 1


def test_small_snap_length_is_reported() -> None:
    capture = PacketCapture()
    cut = bytearray(ETHERNET[:24])
    for packet in SENT:
        cut += struct.pack("<4I", int(packet.at), 0, 70, len(packet.data)) + packet.data[:70]

    assert read(capture, bytes(cut)) == []
    assert "tcpdump -s 0" in (capture.describe_problem() or "")


def test_tls_traffic_is_reported_with_its_port() -> None:
    capture = PacketCapture()
    hello = next(packet for packet in SENT if parse_segment(packet))
    segment = parse_segment(hello)
    assert segment is not None
    data = hello.data[: -len(segment.data)] + b"\x16\x03\x01" + segment.data[3:]
    raw = ETHERNET[:24] + struct.pack("<4I", 0, 0, len(data), len(data)) + data

    assert read(capture, raw) == []
    assert f"port {segment.receiver[1]} use TLS" in (capture.describe_problem() or "")


@pytest.mark.parametrize("order", ["<", ">"])
def test_pcapng_is_read_in_both_byte_orders(order: str) -> None:

    def block(kind: int, body: bytes) -> bytes:
        body += bytes(-len(body) % 4)
        size = struct.pack(f"{order}I", len(body) + 12)
        return struct.pack(f"{order}I", kind) + size + body + size

    unit = struct.pack(f"{order}2HB3x", 9, 1, 9)
    raw = block(0x0A0D0D0A, struct.pack(f"{order}IHHq", 0x1A2B3C4D, 1, 0, -1))
    raw += block(1, struct.pack(f"{order}HHI", 1, 0, 0) + unit) + block(5, bytes(8))
    for packet in SENT:
        at = int(packet.at * 1e9)
        sizes = (0, at >> 32, at & 0xFFFFFFFF, len(packet.data), len(packet.data))
        raw += block(6, struct.pack(f"{order}5I", *sizes) + packet.data)

    again = list(read_packets(io.BytesIO(raw).read))
    assert [packet.data for packet in again] == [packet.data for packet in SENT]
    assert [packet.at for packet in again] == pytest.approx([packet.at for packet in SENT])


@pytest.mark.parametrize(
    ("raw", "why"),
    [
        (b"", "empty"),
        (b"root:x:0", "not a packet capture"),
        (ETHERNET[:24] + b"\xff" * 16, "corrupt"),
    ],
)
def test_invalid_capture_is_refused(raw: bytes, why: str) -> None:
    with pytest.raises(ProcessReadError, match=why):
        list(read_packets(io.BytesIO(raw).read))


@given(mutated([ETHERNET[:3_000], (CAPTURES / "LINUX_SLL2.pcap").read_bytes()[:3_000]]))
def test_mutated_capture_raises_nothing_but_read_error(raw: bytes) -> None:
    capture = PacketCapture()
    with contextlib.suppress(ProcessReadError):
        capture.read(io.BytesIO(raw))
    for client in capture.list_clients():
        assert client.interval_s is None or 0 < client.interval_s < MAX_PERIOD_S


def polled(source: Recording) -> ProcessData:
    async def run() -> ProcessData:
        await source.poll(is_last=False)
        return await source.poll(is_last=True)

    return asyncio.run(run())


def test_open_pipe_yields_packets_received_so_far(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(captures, "PIPE_S", 0.5)
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    ended = threading.Event()

    def write() -> None:
        with pipe.open("wb") as out:
            out.write(ETHERNET)
            out.flush()
            ended.wait(20)

    writer = threading.Thread(target=write)
    writer.start()
    try:
        source = Recording("--pcap", str(pipe), PacketCapture())
        data = polled(source)
    finally:
        ended.set()
        writer.join()
    assert {(client.lease_id, client.address) for client in data.clients} == CLIENTS
    assert data.coverage_gaps == ()


def test_invalid_capture_file_is_a_coverage_gap() -> None:
    source = Recording("--pcap", str(CAPTURES / "truth.json"), PacketCapture())
    (coverage_gaps,) = polled(source).coverage_gaps
    assert "not a packet capture" in str(coverage_gaps.why)


def test_missing_file_and_second_stdin_are_config_errors() -> None:
    with pytest.raises(ConfigError, match="etcd log /no/such/file"):
        Recording("--etcd-log", "/no/such/file", EtcdLog())
    flags = ProcessFlags(pcap=["-"], pprof_file=[Path("-")])
    with pytest.raises(ConfigError, match="read only once"):
        create_process_sources(flags, ConnectionSettings(), SystemClock(), has_window=False)


def test_program_exits_while_capture_pipe_is_open() -> None:
    program = (
        "import asyncio; from lockdoctor.processes.addresses import client_addresses as captures\n"
        "captures.PIPE_S = 0.2\n"
        "async def run():\n"
        "    source = captures.Recording('--pcap', '-', captures.PacketCapture())\n"
        "    await source.poll(is_last=False); print(await source.poll(is_last=True))\n"
        "asyncio.run(run())"
    )
    read_fd, write_fd = os.pipe()
    try:
        command = [sys.executable, "-c", program]
        ended = subprocess.run(command, stdin=read_fd, capture_output=True, timeout=60, check=False)
    finally:
        os.close(read_fd)
        os.close(write_fd)
    assert (ended.returncode, ended.stderr) == (0, b"")


def test_gzipped_capture_is_read(tmp_path):
    file = tmp_path / "etcd.pcap.gz"
    file.write_bytes(gzip.compress(ETHERNET))
    source = Recording("--pcap", str(file), PacketCapture())

    data = asyncio.run(source.poll(is_last=True))

    assert {(client.lease_id, client.address) for client in data.clients} == CLIENTS
    assert not data.coverage_gaps


@pytest.mark.parametrize(("path", "is_named"), [(b"keepalive", False), (b"timetolive", True)])
def test_etcd_is_not_named_as_the_client_behind_its_gateway(monkeypatch, path, is_named):
    lease, _ = min(CLIENTS)
    ip = bytes([0x45, *bytes(8), 6, *bytes(10)])
    tcp = struct.pack(">2H2IB7x", 50000, 2379, 0, 0, 5 << 4)
    request = (b"POST /v3/lease/%s HTTP/1.1\r\n\r\n" % path, b'{"ID": "%d"}' % lease)
    http = [SENT[0]._replace(link_type=101, data=ip + tcp + part) for part in request]
    monkeypatch.setattr(captures, "read_packets", lambda _: [*http, *SENT])
    capture = PacketCapture()

    assert (lease in {client.lease_id for client in read(capture, b"")}) == is_named
    assert ("HTTP gateway" in (capture.describe_problem() or "")) != is_named
