"""
Finds etcd's keepalive replies in the memory of a client in any language.

A reply is there as it came off the wire, after TLS, until its buffer is used again; in Java also
as objects. Finding one proves nothing yet: see `reply_watch`.
"""

import re
import struct
from collections.abc import Iterator, Mapping
from itertools import product
from typing import NamedTuple

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.processes.source_types import AwaitedReplies

MAX_REPLY_BYTES = 256

_VARINT = rb"[\x80-\xff]{0,9}[\0-\x7f]"
_GRPC_PREFIX_BYTES, _CLUSTER_OFFSET = 5, 7
_GRPC = re.compile(
    rb"\0\0\0\0(?P<size>.)\n.\x08%b\x10%b\x18(?P<revision>%b)\x20%b\x10(?P<lease>%b)\x18(?P<ttl>%b)"
    % ((_VARINT,) * 6),
    re.DOTALL,
)
"""
gRPC's length prefix and a LeaseKeepAliveResponse (etcd's rpc.proto): a header with the cluster,
member, revision and raft term, then the lease and its TTL.
"""

_JSON = re.compile(
    rb'"\d+", ?"member_id": ?"\d{1,20}", ?"revision": ?"(?P<revision>\d{1,19})", ?"raft_term":'
    rb' ?"\d{1,20}"}, ?"ID": ?"(?P<lease>-?\d{1,19})", ?"TTL": ?"(?P<ttl>\d{1,19})"}}'
)
"""The same from the HTTP gateway, from the cluster ID on. Only a stream's reply ends in `}}`."""

_JAVA_LAYOUTS = (struct.Struct("<8x8xq8xQ16x3q"), struct.Struct("<8x8xq8xQ24x3q"))
"""
The objects that jetcd allocates in a row as it parses a reply: a header's four fields, then the
response's mark word, its lease and TTL, and the next word.

netty reuses a few buffers, so while nobody writes to etcd, each reply lands on an identical one.
These objects have a new address each time. OpenJDK 17 has the first layout. OpenJDK 25 has the
second, because it puts the response's references before its numbers. Seen with jetcd 0.8.7.
"""

_FRESH_MARK_WORD = 1
"""Of a HotSpot object that has not survived a young collection, which would have moved it."""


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

    def _parse(self, data: bytes) -> Iterator[tuple[int, int, int, int]]:
        """Yield the offset, lease, revision and TTL of each of the cluster's replies."""
        fields = ("lease", "revision", "ttl")
        for offset in _find_all(data, self._binary):
            match = offset >= _CLUSTER_OFFSET and _GRPC.match(data, offset - _CLUSTER_OFFSET)
            # The reply to TimeToLive starts the same, but is longer.
            if match and match["size"][0] == len(match[0]) - _GRPC_PREFIX_BYTES:
                lease, revision, ttl = map(_decode_varint, match.group(*fields))
                yield match.start(), lease, revision, ttl
        for offset in _find_all(data, self._text):
            if match := _JSON.match(data, offset):
                lease, revision, ttl = map(int, match.group(*fields))
                yield offset, lease, revision, ttl
        for offset, layout in product(_find_all(data, self._word), _JAVA_LAYOUTS):
            if offset + layout.size <= len(data):
                revision, mark, lease, ttl, following = layout.unpack_from(data, offset)
                # In the reply to TimeToLive, the granted TTL follows.
                if mark == _FRESH_MARK_WORD and following != ttl:
                    yield offset, lease, revision, ttl


def _find_all(data: bytes, needle: bytes) -> Iterator[int]:
    offset = -1
    while (offset := data.find(needle, offset + 1)) >= 0:
        yield offset


def _encode_varint(number: int) -> bytes:
    rest = number >> 7
    return bytes([number & 0x7F | 0x80]) + _encode_varint(rest) if rest else bytes([number])


def _decode_varint(varint: bytes) -> int:
    """Decode a protobuf int64."""
    number = sum((byte & 0x7F) << 7 * place for place, byte in enumerate(varint))
    return number - (number >> 63 << 64)
