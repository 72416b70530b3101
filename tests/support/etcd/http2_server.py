"""A sans-I/O HTTP/2 server for tests that need full control over the responses."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

import hpack

from lockdoctor.etcd.http2 import frames as h2
from lockdoctor.etcd.http2.frames import FrameReader, frame, settings_frame
from lockdoctor.etcd.http2.stream import MESSAGE_PREFIX
from lockdoctor.etcd.protos import rpc

HEADERS = ((":status", "200"), ("content-type", "application/grpc"))
TRAILERS = (("grpc-status", "0"), ("grpc-message", ""))

RAFT_TERM = 7


@dataclass
class Request:
    """A request, possibly still incomplete."""

    stream: int
    headers: dict[str, str]
    message: bytes = b""
    is_whole: bool = False


@dataclass
class Peer:
    """The server's end of a connection: records client frames and builds responses."""

    settings: dict[int, int] = field(default_factory=dict)
    resets: list[int] = field(default_factory=list)
    """Streams that the client reset."""
    allowed: dict[int, int] = field(default_factory=dict)
    """The total of the client's window updates, by stream."""
    pongs: list[bytes] = field(default_factory=list)
    pings: list[bytes] = field(default_factory=list)
    is_acknowledged: bool = False
    """Whether the client has acknowledged our settings."""

    def __post_init__(self) -> None:
        """Expect the connection preface."""
        self._preface = h2.PREFACE
        self._frames = FrameReader()
        self._decoder = hpack.Decoder()
        self._encoder = hpack.Encoder()
        self.requests: dict[int, Request] = {}
        """Requests by stream, including incomplete ones."""

    def receive(self, data: bytes) -> list[Request]:
        """Consume bytes from the client, and return the requests that are now complete."""
        expected, self._preface = self._preface[: len(data)], self._preface[len(data) :]
        assert data.startswith(expected)
        self._frames.feed(data[len(expected) :])
        complete = []
        while (next_frame := self._frames.next()) is not None:
            request = self._take(*next_frame)
            if request is not None and request.is_whole:
                complete.append(request)
        return complete

    def headers(self, fields: Iterable[tuple[str, str]]) -> bytes:
        """Encode headers, within the client's header table size."""
        return self._encoder.encode(list(fields))

    def answer(self, stream: int, message: bytes) -> bytes:
        """Return a successful response with one message."""
        return (
            frame(h2.HEADERS, h2.END_HEADERS, stream, self.headers(HEADERS))
            + data_frames(stream, message)
            + frame(h2.HEADERS, h2.END_HEADERS | h2.END_STREAM, stream, self.headers(TRAILERS))
        )

    def refuse(self, stream: int, status: int, text: str) -> bytes:
        """Return a trailers-only error response."""
        fields = (*HEADERS, ("grpc-status", str(status)), ("grpc-message", text))
        flags = h2.END_HEADERS | h2.END_STREAM
        return frame(h2.HEADERS, flags, stream, self.headers(fields))

    def _take(self, kind: int, flags: int, stream: int, payload: bytes) -> Request | None:
        if kind == h2.SETTINGS and not flags & h2.ACK:
            self._set(dict(h2.parse_settings(payload)))
        elif kind == h2.SETTINGS:
            self.is_acknowledged = True
        elif kind == h2.HEADERS:
            headers = {str(name): str(value) for name, value in self._decoder.decode(payload)}
            self.requests[stream] = Request(stream, headers)
        elif kind == h2.DATA:
            request = self.requests[stream]
            request.message += payload
            request.is_whole = bool(flags & h2.END_STREAM)
            return request
        elif kind == h2.RST_STREAM:
            self.resets.append(stream)
        elif kind == h2.WINDOW_UPDATE:
            self.allowed[stream] = self.allowed.get(stream, 0) + h2.parse_uint32(payload)
        elif kind == h2.PING:
            (self.pongs if flags & h2.ACK else self.pings).append(payload)
        return None

    def _set(self, settings: dict[int, int]) -> None:
        self.settings |= settings
        self._encoder.header_table_size = settings.get(h2.HEADER_TABLE_SIZE, 4096)


def greeting(settings: dict[int, int] | None = None) -> bytes:
    """Return the server's preface: its settings and a settings ACK."""
    return settings_frame(settings or {}) + frame(h2.SETTINGS, h2.ACK, 0)


def data_frames(stream: int, message: bytes, size: int = h2.MAX_PAYLOAD) -> bytes:
    """Return a length-prefixed message, split into DATA frames of the given size."""
    body = MESSAGE_PREFIX.pack(0, len(message)) + message
    parts = [body[start : start + size] for start in range(0, len(body), size)]
    return b"".join(frame(h2.DATA, 0, stream, part) for part in parts)


def ttl_of(lease_id: int) -> tuple[int, int]:
    """Return the remaining and granted TTL that the mock servers report for a lease."""
    granted = 10 + lease_id % 1000
    return lease_id % granted, granted


def ttl_response(lease_id: int, keys: Iterable[bytes] = ()) -> bytes:
    """Return a serialized LeaseTimeToLive response with the TTLs from ttl_of()."""
    remaining, granted = ttl_of(lease_id)
    answer = rpc.LeaseTimeToLiveResponse(
        ID=lease_id, TTL=remaining, grantedTTL=granted, keys=list(keys)
    )
    answer.header.raft_term = RAFT_TERM
    serialized: bytes = answer.SerializeToString()
    return serialized


def parse_ttl_request(request: Request) -> tuple[int, bool]:
    """Return the request's lease ID, and whether it asks for the attached keys."""
    message = rpc.LeaseTimeToLiveRequest.FromString(request.message[MESSAGE_PREFIX.size :])
    return message.ID, message.keys
