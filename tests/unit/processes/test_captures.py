"""Keep-alives in real traffic, in each form of a capture, and what is no capture."""

from __future__ import annotations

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
from lockdoctor.options.cluster import ProcessFlags
from lockdoctor.processes import client_addresses as captures
from lockdoctor.processes.client_addresses import (
    MAX_PERIOD_S,
    PacketCapture,
    Recording,
    recordings,
)
from lockdoctor.processes.correlate import ProcessData
from lockdoctor.processes.evidence import LeaseClient
from lockdoctor.processes.pcap import KeepAliveFinder, Packet, packets, segment_of
from lockdoctor.processes.sources import process_sources
from lockdoctor.runtime.clock import SystemClock
from tests.support.paths import CAPTURES
from tests.support.processes.mutations import mutated

TRUTH = json.loads((CAPTURES / "truth.json").read_text())
CLIENTS = {(int(each["lease"], 16), each["address"]) for each in TRUTH.values()}
"""The leases, and the addresses of the clients that keep them alive."""

ETHERNET = (CAPTURES / "EN10MB.pcap").read_bytes()
SENT = list(packets(io.BytesIO(ETHERNET).read))


def found(sent: list[Packet]) -> set[tuple[int, str]]:
    """Return the leases and addresses of the keep-alives in some packets."""
    finder = KeepAliveFinder()
    return {(each.lease_id, each.address) for packet in sent for each in finder.find(packet)}


def read(source: PacketCapture, raw: bytes) -> list[LeaseClient]:
    source.read(io.BytesIO(raw))
    return list(source.clients())


@pytest.mark.parametrize("name", ["EN10MB", "LINUX_SLL", "LINUX_SLL2"])
def test_real_clients_in_each_form_of_tcpdump(name: str) -> None:
    """Each lease has the address of its client; look-ups of its TTL are no keep-alives."""
    capture = PacketCapture()
    clients = read(capture, (CAPTURES / f"{name}.pcap").read_bytes())

    assert {(each.lease_id, each.address) for each in clients} == CLIENTS
    assert all(each.times >= 4 for each in clients)
    assert all(each.every_s and 0.9 < each.every_s < 1.6 for each in clients)
    assert capture.problem() is None


def ipv6(packet: Packet) -> Packet:
    """Return the packet's TCP data in IPv6, behind a header that may precede it."""
    tcp = packet.data[34:]
    hops = bytes([6, 0]) + bytes(6)
    head = struct.pack(">IHBB", 6 << 28, len(hops + tcp), 0, 64) + bytes(15) + b"\x07" + bytes(16)
    return packet._replace(data=packet.data[:12] + b"\x86\xdd" + head + hops + tcp)


def vlan(packet: Packet) -> Packet:
    """Return the packet with two VLAN tags."""
    data = packet.data
    return packet._replace(data=data[:12] + b"\x88\xa8\0\x01\x81\0\0\x02" + data[12:])


def loopback(packet: Packet) -> Packet:
    """Return the packet as BSD's loopback has it."""
    return packet._replace(link=0, data=b"\x02\0\0\0" + packet.data[14:])


def test_other_networks() -> None:
    """VLANs, loopback and plain IP packets give the same; IPv6 has its own form of an address."""
    assert found(list(map(vlan, SENT))) == CLIENTS
    assert found(list(map(loopback, SENT))) == CLIENTS
    assert found([p._replace(link=101, data=p.data[14:]) for p in SENT]) == CLIENTS
    assert found([p._replace(link=147) for p in SENT]) == set()
    assert found(list(map(ipv6, SENT))) == {
        (lease, f"[::7]:{address.rpartition(':')[2]}") for lease, address in CLIENTS
    }


def in_two(packet: Packet, at: int) -> Iterator[Packet]:
    """Yield the packet's data in two packets."""
    segment = segment_of(packet)
    assert segment is not None
    head, data = packet.data[: -len(segment.data)], segment.data
    later = head[:38] + struct.pack(">I", (segment.sequence + at) % (1 << 32)) + head[42:]
    for start, part in ((head, data[:at]), (later, data[at:])):
        size = struct.pack(">H", len(start) - 14 + len(part))
        yield packet._replace(data=start[:16] + size + start[18:] + part)


def test_keep_alive_across_two_packets() -> None:
    """It is found wherever it is cut, and once, also if a packet was captured twice."""
    packet = next(each for each in SENT if found([each]))
    segment = segment_of(packet)
    assert segment is not None
    for at in range(1, len(segment.data)):
        finder = KeepAliveFinder()
        first, second = in_two(packet, at)
        sent = (first, first, second, second, packet)
        assert len([each for part in sent for each in finder.find(part)]) == 1


def test_cut_packets_are_said() -> None:
    """With a small snap length, the report says that keep-alives can be missing."""
    capture = PacketCapture()
    cut = bytearray(ETHERNET[:24])
    for packet in SENT:
        cut += struct.pack("<4I", int(packet.at), 0, 70, len(packet.data)) + packet.data[:70]

    assert read(capture, bytes(cut)) == []
    assert "tcpdump -s 0" in (capture.problem() or "")


def test_tls_is_said() -> None:
    """One sentence names the port."""
    capture = PacketCapture()
    hello = next(each for each in SENT if segment_of(each))
    segment = segment_of(hello)
    assert segment is not None
    data = hello.data[: -len(segment.data)] + b"\x16\x03\x01" + segment.data[3:]
    raw = ETHERNET[:24] + struct.pack("<4I", 0, 0, len(data), len(data)) + data

    assert read(capture, raw) == []
    assert f"port {segment.receiver[1]} use TLS" in (capture.problem() or "")


@pytest.mark.parametrize("order", ["<", ">"])
def test_pcapng(order: str) -> None:
    """The form of Wireshark and dumpcap gives the same, in nanoseconds and both byte orders."""

    def block(kind: int, body: bytes) -> bytes:
        body += bytes(-len(body) % 4)
        size = struct.pack(f"{order}I", len(body) + 12)
        return struct.pack(f"{order}I", kind) + size + body + size

    unit = struct.pack(f"{order}2HB3x", 9, 1, 9)
    raw = block(0x0A0D0D0A, struct.pack(f"{order}IHHq", 0x1A2B3C4D, 1, 0, -1))
    raw += block(1, struct.pack(f"{order}HHI", 1, 0, 0) + unit) + block(5, bytes(8))
    for each in SENT:
        at = int(each.at * 1e9)
        sizes = (0, at >> 32, at & 0xFFFFFFFF, len(each.data), len(each.data))
        raw += block(6, struct.pack(f"{order}5I", *sizes) + each.data)

    again = list(packets(io.BytesIO(raw).read))
    assert [each.data for each in again] == [each.data for each in SENT]
    assert [each.at for each in again] == pytest.approx([each.at for each in SENT])


@pytest.mark.parametrize(
    ("raw", "why"),
    [
        (b"", "empty"),
        (b"root:x:0", "not a packet capture"),
        (ETHERNET[:24] + b"\xff" * 16, "corrupt"),
    ],
)
def test_what_is_no_capture(raw: bytes, why: str) -> None:
    """It is refused in one sentence."""
    with pytest.raises(ProcessReadError, match=why):
        list(packets(io.BytesIO(raw).read))


@given(mutated([ETHERNET[:3_000], (CAPTURES / "LINUX_SLL2.pcap").read_bytes()[:3_000]]))
def test_any_bytes_end_in_clients_or_a_refusal(raw: bytes) -> None:
    """A damaged capture raises nothing else."""
    capture = PacketCapture()
    with contextlib.suppress(ProcessReadError):
        capture.read(io.BytesIO(raw))
    for each in capture.clients():
        assert each.every_s is None or 0 < each.every_s < MAX_PERIOD_S


def polled(source: Recording) -> ProcessData:
    async def run() -> ProcessData:
        await source.poll(is_last=False)
        return await source.poll(is_last=True)

    return asyncio.run(run())


def test_pipe_that_does_not_end(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """What arrived counts, although the capture goes on."""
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
        (source,) = recordings([str(pipe)], [])
        data = polled(source)
    finally:
        ended.set()
        writer.join()
    assert {(each.lease_id, each.address) for each in data.clients} == CLIENTS
    assert data.coverage_gaps == ()


def test_file_that_is_no_capture_is_listed() -> None:
    """The run goes on, and the report names the file."""
    (source,) = recordings([str(CAPTURES / "truth.json")], [])
    (coverage_gaps,) = polled(source).coverage_gaps
    assert "not a packet capture" in str(coverage_gaps.why)


def test_bad_names() -> None:
    """A missing file, and a second use of standard input."""
    with pytest.raises(ConfigError, match="etcd log /no/such/file"):
        list(recordings([], ["/no/such/file"]))
    flags = ProcessFlags(pcap=["-"], pprof_file=[Path("-")])
    with pytest.raises(ConfigError, match="read only once"):
        process_sources(flags, ConnectionSettings(), SystemClock(), watches=False)


def test_program_ends_while_its_pipe_is_open() -> None:
    """A thread that waits for the capture does not keep the program from its end."""
    program = (
        "import asyncio; from lockdoctor.processes import client_addresses as captures\n"
        "captures.PIPE_S = 0.2\n"
        "async def run():\n"
        "    (source,) = captures.recordings(['-'], [])\n"
        "    await source.poll(is_last=False); print(await source.poll(is_last=True))\n"
        "asyncio.run(run())"
    )
    sample, writing = os.pipe()
    try:
        command = [sys.executable, "-c", program]
        ended = subprocess.run(command, stdin=sample, capture_output=True, timeout=60, check=False)
    finally:
        os.close(sample)
        os.close(writing)
    assert (ended.returncode, ended.stderr) == (0, b"")


def test_gzipped_capture_is_read(tmp_path):
    file = tmp_path / "etcd.pcap.gz"
    file.write_bytes(gzip.compress(ETHERNET))
    (source,) = recordings([str(file)], [])

    data = asyncio.run(source.poll(is_last=True))

    assert {(client.lease_id, client.address) for client in data.clients} == CLIENTS
    assert not data.coverage_gaps
