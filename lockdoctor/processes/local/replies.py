"""
Finds etcd's keepalive replies in the memory of a client in any language.

A reply is there as it came off the wire, after TLS, until its buffer is used again; in Java also
as objects. Finding one proves nothing yet: see `reply_watch`.
"""

import re
import struct
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.protobuf import VARINT, decode_varint
from lockdoctor.processes.local.words import find_all
from lockdoctor.processes.source_types import AwaitedReplies

MAX_REPLY_BYTES = 1024
"""In Java, a reply takes 150 bytes, and about 200 more for each field that jetcd does not know."""

_GRPC_PREFIX_BYTES, _CLUSTER_OFFSET = 5, 7
_GRPC_START = re.compile(
    rb"\0\0\0\0(?P<size>.)\n(?P<header_size>[\0-\x7f])\x08%b\x10%b\x18(?P<revision>%b)\x20%b"
    % ((VARINT,) * 4),
    re.DOTALL,
)
"""
gRPC's length prefix, and the start of a LeaseKeepAliveResponse (etcd's rpc.proto): a header with
the cluster, member, revision and raft term. It may have more, such as the leader since etcd 3.8.
"""

_GRPC_END = re.compile(rb"\x10(?P<lease>%b)\x18(?P<ttl>%b)" % (VARINT, VARINT))
"""What follows the header: the lease and its TTL."""

_JSON = re.compile(
    rb'"\d+", ?"member_id": ?"\d{1,20}", ?"revision": ?"(?P<revision>\d{1,19})", ?"raft_term":'
    rb'[^{}]{1,500}}, ?"ID": ?"(?P<lease>-?\d{1,19})", ?"TTL": ?"(?P<ttl>\d{1,19})"}}'
)
"""The same from the HTTP gateway, from the cluster ID on. Only a stream's reply ends in `}}`."""

_JAVA_BUILDER = struct.Struct("<8x8xq8xQ")
"""
The builder into which jetcd parses a header: its four fields, and the next object's mark word.

netty reuses a few buffers, so while nobody writes to etcd, each reply lands on an identical one.
These objects have a new address each time. Seen with jetcd 0.8.7.
"""

_JAVA_RESPONSES = (struct.Struct("<3q32x"), struct.Struct("<3q24x"))
"""
A response's lease, its TTL and the next word, up to the fields of its finished header.

Both come after the builder, and after the objects for any fields that jetcd does not know.
OpenJDK 17 has the first layout. OpenJDK 25 has the second, because it puts the response's
references before its numbers.
"""

_FRESH_MARK_WORD = 1
"""Of a HotSpot object that has not survived a young collection, which would have moved it."""


type _Parsed = tuple[int, int, int, int]
"""A reply's offset, lease, revision and TTL."""


class Reply(NamedTuple):
    """A keepalive reply in memory. Two are equal only if they are at the same address."""

    address: int
    lease_id: LeaseId
    revision: int


class ReplyFinder:
    """Finds the replies about some leases in the chunks of one pass over a heap."""

    def __init__(self, awaited: AwaitedReplies) -> None:
        self._ttls: Mapping[LeaseId, int] = awaited.ttls
        # Searching for the cluster ID costs the same for any number of leases.
        self._binary = b"\x08" + _encode_varint(awaited.cluster_id) + b"\x10"
        self._text = b'"%d"' % awaited.cluster_id
        self._word = awaited.cluster_id.to_bytes(8, "little")
        self._tail, self._tail_end = b"", 0

    def find(self, address: int, chunk: bytes) -> Iterator[Reply]:
        """
        Yield the replies that end in a chunk, some of them twice.

        The edges of chunks move as a heap grows. A reply that they hid would later seem new.
        """
        tail = self._tail if address == self._tail_end else b""
        self._tail = (tail + chunk[-MAX_REPLY_BYTES:])[-MAX_REPLY_BYTES:]
        self._tail_end = address + len(chunk)
        yield from self._find(address - len(tail), tail + chunk[:MAX_REPLY_BYTES])
        yield from self._find(address, chunk)

    def _find(self, address: int, data: bytes) -> Iterator[Reply]:
        for offset, lease, revision, ttl in self._parse(data):
            # A keepalive gets the granted TTL. A TimeToLive request for a lease that has just
            # ended gets a reply of the same form, with -1.
            if self._ttls.get(LeaseId(lease)) == ttl:
                yield Reply(address + offset, LeaseId(lease), revision)

    def _parse(self, data: bytes) -> Iterator[_Parsed]:
        for offset in find_all(data, self._binary):
            yield from _parse_grpc(data, offset - _CLUSTER_OFFSET)
        for offset in find_all(data, self._text):
            if match := _JSON.match(data, offset):
                yield offset, int(match["lease"]), int(match["revision"]), int(match["ttl"])
        for offset in find_all(data, self._word):
            yield from _parse_java(data, offset)


def _parse_grpc(data: bytes, offset: int) -> Iterator[_Parsed]:
    if offset < 0 or not (start := _GRPC_START.match(data, offset)):
        return
    end = _GRPC_END.match(data, start.end("header_size") + start["header_size"][0])
    # The reply to TimeToLive starts the same, but is longer.
    if end and end.end() == offset + _GRPC_PREFIX_BYTES + start["size"][0]:
        lease, revision, ttl = map(decode_varint, (end["lease"], start["revision"], end["ttl"]))
        yield offset, lease, revision, ttl


def _parse_java(data: bytes, offset: int) -> Iterator[_Parsed]:
    if offset + _JAVA_BUILDER.size > len(data):
        return
    revision, mark = _JAVA_BUILDER.unpack_from(data, offset)
    if mark != _FRESH_MARK_WORD:
        return
    # The finished header has the same fields as its builder.
    fields, after = data[offset : offset + _JAVA_BUILDER.size - 8], offset + _JAVA_BUILDER.size
    header_at = data.find(fields, after, offset + MAX_REPLY_BYTES)
    for layout in _JAVA_RESPONSES:
        if header_at - layout.size >= after:
            lease, ttl, following = layout.unpack_from(data, header_at - layout.size)
            if following != ttl:  # in the reply to TimeToLive, the granted TTL follows
                yield offset, lease, revision, ttl


def _encode_varint(number: int) -> bytes:
    rest = number >> 7
    return bytes([number & 0x7F | 0x80]) + _encode_varint(rest) if rest else bytes([number])
