"""Reads packets from a pcap or pcapng capture, in a file or a live pipe."""

import contextlib
import struct
from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

from lockdoctor.errors import ProcessReadError
from lockdoctor.files.inputs import CAPTURE

_PCAP_FORMATS = {
    b"\xd4\xc3\xb2\xa1": ("<", 1e-6),
    b"\xa1\xb2\xc3\xd4": (">", 1e-6),
    b"\x4d\x3c\xb2\xa1": ("<", 1e-9),
    b"\xa1\xb2\x3c\x4d": (">", 1e-9),
}
"""The byte order and timestamp unit of a pcap file, by magic number."""

_PCAPNG_MAGIC = b"\x0a\x0d\x0d\x0a"
_SECTION, _INTERFACE, _PACKET = 0x0A0D0D0A, 1, 6
_TIME_UNIT_OPTION = 9
"""The code of pcapng's if_tsresol option, which sets an interface's timestamp unit."""


class Packet(NamedTuple):
    """One captured packet."""

    at: float
    """POSIX seconds, by the clock of the capturing machine."""
    link_type: int
    """The link-layer type, such as 1 for Ethernet."""
    data: bytes


def read_packets(read: Callable[[int], bytes]) -> Iterator[Packet]:
    """
    Yield the packets of a pcap or pcapng capture as they arrive.

    A partial last packet is dropped silently, since it only means that tcpdump was stopped. Source:
    draft-ietf-opsawg-pcap and draft-ietf-opsawg-pcapng.

    Args:
        read: Returns the next N bytes, or fewer at the end of the input.

    Raises:
        ProcessReadError: The input is not a capture, or is corrupt.
    """
    magic, read_exactly = read(4), partial(_read_exactly, read)
    with contextlib.suppress(EOFError):
        if magic in _PCAP_FORMATS:
            yield from _read_pcap(read_exactly, *_PCAP_FORMATS[magic])
        elif magic == _PCAPNG_MAGIC:
            yield from _read_pcapng(read_exactly)
        elif not magic:
            raise ProcessReadError("it is empty")
        else:
            raise ProcessReadError("not a packet capture. Save one with `tcpdump -w FILE`")


def _read_pcap(read: Callable[[int], bytes], order: str, unit_s: float) -> Iterator[Packet]:
    """Yield the packets of a classic pcap file whose magic number has been read."""
    link = struct.unpack(f"{order}16xI", read(20))[0] & 0xFFFF
    while True:
        seconds, fraction, size, _ = struct.unpack(f"{order}4I", read(16))
        yield Packet(seconds + fraction * unit_s, link, read(size))


def _read_pcapng(read: Callable[[int], bytes]) -> Iterator[Packet]:
    """Yield the packets of a pcapng file whose first block type has been read."""
    order, interfaces = "<", list[tuple[int, float]]()
    block_type = _SECTION
    while True:
        size = read(4)
        if block_type == _SECTION:
            # Each section has its own byte order and its own interfaces.
            byte_order_magic, interfaces = read(4), []
            order = ">" if byte_order_magic == b"\x1a\x2b\x3c\x4d" else "<"
        length = struct.unpack(f"{order}I", size)[0] - (12 if block_type == _SECTION else 8)
        body = read(length)
        if block_type == _INTERFACE and length >= 12:  # noqa: PLR2004 - its fixed part
            interfaces.append(
                (struct.unpack(f"{order}H", body[:2])[0], _parse_time_unit(order, body[8:-4]))
            )
        elif block_type == _PACKET and length >= 24:  # noqa: PLR2004 - its fixed part
            interface, high, low, captured_bytes = struct.unpack(f"{order}4I", body[:16])
            if interface < len(interfaces):
                link, unit_s = interfaces[interface]
                yield Packet((high << 32 | low) * unit_s, link, body[20 : 20 + captured_bytes])
        block_type = struct.unpack(f"{order}I", read(4))[0]


def _parse_time_unit(order: str, options: bytes) -> float:
    """Return an interface's timestamp unit in seconds, from its options. The default is 1e-6."""
    offset = 0
    while offset + 4 <= len(options):
        code, size = struct.unpack(f"{order}2H", options[offset : offset + 4])
        if code == _TIME_UNIT_OPTION and size == 1 and offset + 4 < len(options):
            power = options[offset + 4]
            return float(2.0 ** -(power & 0x7F) if power & 0x80 else 10.0**-power)
        offset += 4 + (size + 3 & ~3)
    return 1e-6


def _read_exactly(read: Callable[[int], bytes], size: int) -> bytes:
    """Read `size` bytes. Raises ProcessReadError if that is implausible, or EOFError."""
    if not 0 <= size <= CAPTURE.max_bytes:
        raise ProcessReadError("the capture is corrupt")
    if len(data := read(size)) < size:
        raise EOFError
    return data
