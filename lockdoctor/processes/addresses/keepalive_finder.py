"""Finds etcd keepalive requests in packets, even if the capture starts mid-connection."""

import re
import struct
from collections.abc import Iterator
from ipaddress import ip_address
from typing import NamedTuple

from lockdoctor.core.protobuf import VARINT, decode_varint
from lockdoctor.processes.addresses.pcap import Packet

_LINK_OFFSETS: dict[int, tuple[int | None, int]] = {
    0: (None, 4),  # loopback of BSD and macOS
    1: (12, 14),  # Ethernet
    **dict.fromkeys((12, 14, 101, 228, 229), (None, 0)),  # raw IP
    108: (None, 4),
    113: (14, 16),  # `-i any` of older tcpdumps
    276: (0, 20),  # `-i any`
}
"""By link type: the offset of the EtherType field, if any, and the offset of the IP header."""

_VLAN_TYPES = frozenset({b"\x81\x00", b"\x88\xa8", b"\x91\x00"})

_TCP = 6

_IPV6_EXTENSIONS = frozenset({0, 43, 60})
"""The IPv6 extension headers that can precede the TCP header."""

_TLS = re.compile(rb"[\x14-\x17]\x03[\x00-\x04]")
"""The start of a TLS record."""

_DATA_FRAME = re.compile(
    rb"(?=\x00(..)\x00\x00([\x00-\x7f]...)\x00\x00\x00\x00[\x02-\x0b]\x08)", re.DOTALL
)
"""
An HTTP/2 DATA frame with a gRPC message whose first field is a varint.

The frame must not have END_STREAM set. Revoke and TimeToLive requests have the same encoding as a
keepalive, but they end their stream, while a keepalive stream stays open. A client that ended the
stream in a later packet would have these requests mistaken for keepalives. The Go, Python and Node
clients do not.

Source: RFC 9113, section 6.1; LeaseKeepAliveRequest in etcd's rpc.proto.
"""

_REQUEST = re.compile(rb"\x08(%b)" % VARINT)
"""A protobuf message that has only field 1, an int64."""

_END_OF_STREAM = b"\0\0\0\0\x01"
"""An empty DATA frame with END_STREAM, up to its stream ID."""

_GATEWAY_REQUEST = re.compile(rb"POST /v3\w*/(lease/keepalive)?")
_GATEWAY_LEASE = re.compile(rb'"ID"\s*:\s*"?(-?\d{1,19})')

_FRAME_HEADER, _MESSAGE_HEADER = 9, 5

_MAX_FRAME_BYTES = _FRAME_HEADER + _MESSAGE_HEADER + 11
"""The maximum size of a frame that contains one keepalive."""

MAX_CONNECTIONS = 100_000

MAX_RETRANSMIT_BYTES = 1 << 20
"""A segment up to this far behind is a retransmission. Further back, it is a new connection."""

type Socket = tuple[bytes, int]
"""A packed IP address and a port."""

type Connection = tuple[Socket, Socket]


class Segment(NamedTuple):
    """The payload of one TCP packet, with its endpoints and sequence number."""

    sender: Socket
    receiver: Socket
    sequence: int
    data: bytes
    is_truncated: bool
    """Whether the capture contains only the start of the packet."""


class KeepAliveFinder:
    """Finds keepalive requests packet by packet, including those split across packets."""

    def __init__(self) -> None:
        self.truncated_count = 0
        """The number of packets that the capture truncated."""
        self.tls_ports: set[int] = set()
        """The destination ports of TLS traffic, which cannot be searched."""
        self.unknown_link_type: int | None = None
        """A link type in the capture whose packets cannot be decoded."""
        self.gateway_leases: set[int] = set()
        """The leases renewed through the HTTP gateway. etcd itself sends their gRPC keepalives."""
        self._gateway_streams: set[Connection] = set()
        self._tails: dict[Connection, tuple[int, bytes]] = {}
        """By connection: the next expected sequence number, and the unparsed bytes before it."""

    def find(self, packet: Packet) -> Iterator[tuple[int, str]]:
        """Yield the lease and sender (as 10.0.3.7:46730) of the keepalives that end in a packet."""
        if packet.link_type not in _LINK_OFFSETS:
            self.unknown_link_type = packet.link_type
            return
        segment = parse_segment(packet)
        if segment is None:
            return
        self.truncated_count += segment.is_truncated
        if _TLS.match(segment.data):
            self.tls_ports.add(segment.receiver[1])
            return
        connection = (segment.sender, segment.receiver)
        self._note_gateway_leases(connection, segment.data)
        data, parsed_to = self._reassemble(connection, segment), 0
        for lease_id, end in _find_lease_ids(data):
            parsed_to = end
            yield lease_id, _format_address(*segment.sender)
        if data:
            # Keep just enough bytes to complete a keepalive that continues in the next packet.
            next_sequence = (segment.sequence + len(segment.data)) % (1 << 32)
            if len(self._tails) >= MAX_CONNECTIONS:
                self._tails.clear()
            self._tails[connection] = (
                next_sequence,
                data[max(parsed_to, len(data) - _MAX_FRAME_BYTES + 1) :],
            )

    def _note_gateway_leases(self, connection: Connection, data: bytes) -> None:
        # A request's body often follows its headers in a packet of its own.
        if request := _GATEWAY_REQUEST.match(data):
            self._gateway_streams.discard(connection)
            if request[1] and len(self._gateway_streams) < MAX_CONNECTIONS:
                self._gateway_streams.add(connection)
        if connection in self._gateway_streams and len(self.gateway_leases) < MAX_CONNECTIONS:
            self.gateway_leases.update(map(int, _GATEWAY_LEASE.findall(data)))

    def _reassemble(self, connection: Connection, segment: Segment) -> bytes:
        """
        Return a segment's payload, preceded by the leftover bytes of the segment before it.

        A retransmitted or twice-captured segment yields no bytes. After a gap, the leftover is
        dropped.
        """
        next_sequence, tail = self._tails.get(connection, (segment.sequence, b""))
        # TCP sequence numbers wrap at 2**32, so take the signed 32-bit difference.
        ahead = (segment.sequence - next_sequence + (1 << 31)) % (1 << 32) - (1 << 31)
        if ahead == 0:
            return tail + segment.data
        return b"" if -MAX_RETRANSMIT_BYTES < ahead <= -len(segment.data) else segment.data


def _format_address(host: bytes, port: int) -> str:
    address = ip_address(host)
    return f"[{address}]:{port}" if address.version == 6 else f"{address}:{port}"  # noqa: PLR2004 - IPv6


def parse_segment(packet: Packet) -> Segment | None:
    """Return the TCP segment in a packet, or None if it is not TCP or has no payload."""
    data, (type_offset, ip_offset) = packet.data, _LINK_OFFSETS[packet.link_type]
    while type_offset is not None and data[type_offset : type_offset + 2] in _VLAN_TYPES:
        type_offset, ip_offset = ip_offset + 2, ip_offset + 4
    ip = data[ip_offset:]
    if len(ip) < 40:  # noqa: PLR2004 - the headers of IPv4 and TCP
        return None
    if ip[0] >> 4 == 4:  # noqa: PLR2004 - IPv4
        start, protocol, size = (ip[0] & 15) * 4, ip[9], struct.unpack(">H", ip[2:4])[0]
        hosts, fragment_offset = (ip[12:16], ip[16:20]), struct.unpack(">H", ip[6:8])[0] & 0x1FFF
    elif ip[0] >> 4 == 6:  # noqa: PLR2004 - IPv6
        start, protocol, size = 40, ip[6], struct.unpack(">H", ip[4:6])[0]
        hosts, fragment_offset = (ip[8:24], ip[24:40]), 0
        size += 40 if size else 0
        while protocol in _IPV6_EXTENSIONS and start + 2 <= len(ip):
            protocol, start = ip[start], start + 8 + ip[start + 1] * 8
    else:
        return None
    tcp = ip[start : size or None]  # the length is 0 if it does not fit in the field
    if protocol != _TCP or fragment_offset or len(tcp) < 20:  # noqa: PLR2004 - TCP's header
        return None
    source_port, destination_port, sequence = struct.unpack(">2HI", tcp[:8])
    payload = tcp[(tcp[12] >> 4) * 4 :]
    is_truncated = len(ip) < size
    if not payload and not is_truncated:
        return None
    return Segment(
        (hosts[0], source_port), (hosts[1], destination_port), sequence, payload, is_truncated
    )


def _find_lease_ids(data: bytes) -> Iterator[tuple[int, int]]:
    """Yield the lease ID of each keepalive in a TCP payload, and the offset where it ends."""
    for frame in _DATA_FRAME.finditer(data):
        offset = frame.start() + _FRAME_HEADER
        end = offset + int.from_bytes(frame[1], "big")
        # Some clients end a unary request with a frame of its own. An end in a later packet shows
        # nothing: python-etcd3 and KeepAliveOnce end each keepalive's stream that way.
        if data.find(_END_OF_STREAM + frame[2], end) >= 0:
            continue
        while offset + _MESSAGE_HEADER < end <= len(data):
            message_start = offset + _MESSAGE_HEADER
            offset = message_start + int.from_bytes(data[offset + 1 : message_start], "big")
            request = _REQUEST.fullmatch(data[message_start:offset])
            if request is None or offset > end:
                break
            yield decode_varint(request[1]), offset
