"""One unary gRPC call: its request and its result."""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, NamedTuple, TypeAlias

from lockdoctor.etcd.http2 import frames as h2
from lockdoctor.etcd.http2.frames import (
    Fields,
    HeaderEncoder,
    ProtocolError,
    ResponseHeaders,
    frame,
)

OPEN, OK, DEADLINE_EXCEEDED, UNAVAILABLE = -1, 0, 4, 14
"""A call without a status yet, and the gRPC statuses that this client sets itself."""

PREFIX = struct.Struct(">BI")
"""The prefix of a gRPC message: whether it is compressed, and its length."""

MAX_RESPONSE = 1 << 28
"""
Maximum bytes of a response, as for a lease with a million keys.

gRPC's own client handles longer ones.
"""


@dataclass(slots=True)
class PartialResponse:
    """A partly received response."""

    head: ResponseHeaders
    body: bytearray = field(default_factory=bytearray)
    taken: int = 0
    """Bytes received since the last window update for this response."""

    def add(self, payload: bytes) -> None:
        """
        Add the content of a DATA frame.

        Raises:
            ProtocolError: The response is too long.
        """
        self.body += payload
        if len(self.body) > MAX_RESPONSE:
            raise ProtocolError("sent an answer that is too long")

    def message(self) -> bytes:
        """
        Return the one message in the body.

        Raises:
            ProtocolError: The body is not exactly one message.
        """
        if len(self.body) < PREFIX.size:
            raise ProtocolError("sent an answer without a message")
        is_compressed, size = PREFIX.unpack_from(self.body)
        if is_compressed or size != len(self.body) - PREFIX.size:
            raise ProtocolError("sent an answer that is not one plain message")
        return bytes(self.body[PREFIX.size :])


class UnaryCall:
    """One call: its request and its result."""

    __slots__ = (
        "asked_at", "body", "context", "message", "partial",
        "request", "status", "stream", "unsent",
    )  # fmt: skip

    def __init__(self, request: bytes, context: Any = None) -> None:
        """
        Prepare a call with a serialized message.

        Args:
            context: A value by which the caller recognizes the call.
        """
        self.request = request
        self.context = context
        self.asked_at = 0.0
        """The time of the request, set by the caller."""
        self.stream = 0
        self.status = OPEN
        self.message = ""
        """The server's text for a status other than OK."""
        self.body = b""
        """The serialized response, once the status is OK."""
        self.partial: PartialResponse | None = None
        self.unsent = b""


# The outgoing requests of one HTTP/2 connection, within the server's windows.
#
# Pure, and the counterpart of the receiving side in calls.py. Source: RFC 9113, 5.2 (flow control).


MAX_AT_ONCE = h2.MAX_PAYLOAD
"""Maximum bytes in one frame, which every server accepts."""


class RequestWriter:
    """Writes requests, each as far as the server's windows allow."""

    def __init__(self) -> None:
        self.next_stream = 1
        self._out: list[bytes] = []
        self._headers = HeaderEncoder()
        self._window = h2.DEFAULT_WINDOW
        """Bytes that the server accepts for all requests together."""
        self._windows = h2.DEFAULT_WINDOW
        """Bytes that it accepts for each new request."""
        self._blocked: dict[int, tuple[UnaryCall, int]] = {}
        """By stream: partly sent calls, and the rest of each one's window."""

    def queue(self, frames: bytes) -> None:
        """Queue frames that no window limits."""
        self._out.append(frames)

    def take(self) -> bytes:
        """Return the bytes to send now, and remove them from the queue."""
        out, self._out = self._out, []
        return b"".join(out)

    def send(self, calls: Sequence[UnaryCall], fields: Fields) -> None:
        """Queue requests with these headers, each on a stream of its own."""
        for call in calls:
            stream = call.stream = self.next_stream
            self.next_stream = stream + 2
            self._out.append(_headers(stream, self._headers.block(fields)))
            message = PREFIX.pack(0, len(call.request)) + call.request
            if len(message) <= min(self._windows, self._window, MAX_AT_ONCE):
                self._window -= len(message)
                self._out.append(frame(h2.DATA, h2.END_STREAM, stream, message))
            else:
                call.unsent = message
                self._blocked[stream] = call, self._windows
        self._send_blocked()

    def drop(self, stream: int) -> None:
        """Send no more of a request."""
        self._blocked.pop(stream, None)

    def limit_table(self, size: int) -> None:
        """Limit the header table to the server's maximum in bytes."""
        self._headers.limit_table(size)

    def set_windows(self, size: int) -> None:
        """Set the window of each request, including the open ones."""
        more = size - self._windows
        self._windows = size
        self._blocked = {s: (call, room + more) for s, (call, room) in self._blocked.items()}
        self._send_blocked()

    def open_window(self, stream: int, increment: int) -> None:
        """
        Add to the window of one request or, on stream 0, of all together.

        Raises:
            ProtocolError: The window exceeds its maximum.
        """
        call, room = self._blocked.get(stream, (None, 0))
        if stream == 0:
            self._window += increment
        elif call is not None:
            self._blocked[stream] = call, room + increment
        if max(self._window, room + increment) > h2.MAX_NUMBER:
            raise ProtocolError("opened a window too far")
        self._send_blocked()

    def _send_blocked(self) -> None:
        """Send the rest of blocked requests as far as their windows allow."""
        for stream, (call, takes) in list(self._blocked.items()):
            room = takes
            while (size := min(len(call.unsent), room, self._window, MAX_AT_ONCE)) > 0:
                part, call.unsent = call.unsent[:size], call.unsent[size:]
                self._window -= size
                room -= size
                flags = 0 if call.unsent else h2.END_STREAM
                self._out.append(frame(h2.DATA, flags, stream, part))
            if call.unsent:
                self._blocked[stream] = call, room
            else:
                del self._blocked[stream]


def _headers(stream: int, block: bytes) -> bytes:
    """Return the header frames of a request; a long token can need several."""
    part, block = block[:MAX_AT_ONCE], block[MAX_AT_ONCE:]
    frames = [frame(h2.HEADERS, 0 if block else h2.END_HEADERS, stream, part)]
    while block:
        part, block = block[:MAX_AT_ONCE], block[MAX_AT_ONCE:]
        frames.append(frame(h2.CONTINUATION, 0 if block else h2.END_HEADERS, stream, part))
    return b"".join(frames)


# Templates of responses that differ only in stream and message.
#
# Nearly all are such: the same headers, one short message and the same trailers, in three
# consecutive frames. To compare a response as a whole takes a fifth of the time to parse it:
# `make bench` has the CPU of a lookup.


SIZES = range(PREFIX.size, 256)
"""Sizes of recognized DATA frames: those with a length of one byte."""

Unpack: TypeAlias = Callable[
    [bytes, int], tuple[bytes, int, bytes, int, bytes, bytes, bytes, int, bytes]
]


class ResponseLayout(NamedTuple):
    """The layout of a response with a message of one size."""

    unpack: Unpack
    """
    Splits into frame header, stream, block, frame header, stream, prefix, message.

    The last parts are the trailers' frame header, stream and block.
    """
    size: int
    between: bytes
    prefix: bytes


class ResponseTemplate:
    """A response with these headers and trailers, which keep their meaning."""

    def __init__(self, headers: bytes, trailers: bytes) -> None:
        self._headers = headers
        self._trailers = trailers
        self._headers_start = _beginning(len(headers), h2.HEADERS, h2.END_HEADERS)
        self._trailers_start = _beginning(len(trailers), h2.HEADERS, h2.END_HEADERS | h2.END_STREAM)
        self.overhead = 3 * h2.HEADER.size + len(headers) + len(trailers)
        """Bytes of a response that count toward no window."""
        self._layouts: list[ResponseLayout | None] = [
            self._layout(size) if size in SIZES else None for size in range(256)
        ]

    def take(
        self, data: bytes, start: int, open_calls: dict[int, UnaryCall]
    ) -> tuple[list[UnaryCall], int]:
        """
        Match the next responses to their calls, up to the first different one.

        Args:
            open_calls: Open calls by stream; the answered ones are removed.

        Returns:
            The answered calls, and the index at which the rest of the data begins.
        """
        layouts, headers_start, trailers_start, trailers = (
            self._layouts,
            self._headers_start,
            self._trailers_start,
            self._trailers,
        )
        size_at = h2.HEADER.size + len(self._headers) + 2
        last = len(data) - self.overhead - PREFIX.size
        answered: list[UnaryCall] = []
        while start <= last:
            layout = layouts[data[start + size_at]]
            if layout is None or start + layout.size > len(data):
                break
            first, stream, between, stream_2, prefix, message, third, stream_3, block = (
                layout.unpack(data, start)
            )
            call = open_calls.get(stream)
            if (
                call is None
                or not stream == stream_2 == stream_3
                or between != layout.between
                or prefix != layout.prefix
                or block != trailers
                or first != headers_start
                or third != trailers_start
                or call.partial is not None
                or call.unsent
            ):
                break
            del open_calls[stream]
            call.status, call.body = OK, message
            answered.append(call)
            start += layout.size
        return answered, start

    def _layout(self, size: int) -> ResponseLayout:
        message_size = size - PREFIX.size
        parts = struct.Struct(
            f">5sI{len(self._headers) + 5}sI{PREFIX.size}s{message_size}s5sI{len(self._trailers)}s"
        )
        return ResponseLayout(
            unpack=parts.unpack_from,
            size=parts.size,
            between=self._headers + _beginning(size, h2.DATA, 0),
            prefix=PREFIX.pack(0, message_size),
        )


@lru_cache(maxsize=16)
def response_template(headers: bytes, trailers: bytes) -> ResponseTemplate:
    """Return the template for these blocks, from a cache."""
    return ResponseTemplate(headers, trailers)


def _beginning(size: int, kind: int, flags: int) -> bytes:
    """Return the header of a frame without the stream."""
    return h2.HEADER.pack(size >> 16, size & 0xFFFF, kind, flags, 0)[:5]
