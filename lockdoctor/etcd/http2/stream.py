"""The state of one unary gRPC call: its request, partial response and result."""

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
"""The status of an unfinished call, followed by the gRPC statuses that this client sets itself."""

PREFIX = struct.Struct(">BI")
"""The prefix of a gRPC message: whether it is compressed, and its length."""

MAX_RESPONSE_BYTES = 1 << 28
"""
The largest response accepted, enough for a lease with a million keys.

Larger ones are left to the standard gRPC client.
"""


@dataclass(slots=True)
class PartialResponse:
    """A response whose headers have arrived, but whose trailers have not."""

    head: ResponseHeaders
    body: bytearray = field(default_factory=bytearray)
    taken: int = 0
    """Bytes received since the last window update for this response."""

    def add(self, payload: bytes) -> None:
        """
        Append the content of a DATA frame.

        Raises:
            ProtocolError: The response is too large.
        """
        self.body += payload
        if len(self.body) > MAX_RESPONSE_BYTES:
            raise ProtocolError("sent an answer that is too long")

    def message(self) -> bytes:
        """
        Return the single gRPC message in the body.

        Raises:
            ProtocolError: The body is not exactly one uncompressed message.
        """
        if len(self.body) < PREFIX.size:
            raise ProtocolError("sent an answer without a message")
        is_compressed, size = PREFIX.unpack_from(self.body)
        if is_compressed or size != len(self.body) - PREFIX.size:
            raise ProtocolError("sent an answer that is not one plain message")
        return bytes(self.body[PREFIX.size :])


class UnaryCall:
    """One unary gRPC call, from its serialized request to its result."""

    __slots__ = (
        "asked_at", "body", "context", "message", "partial",
        "request", "status", "stream", "unsent",
    )  # fmt: skip

    def __init__(self, request: bytes, context: Any = None) -> None:
        """
        Prepare a call with a serialized request.

        Args:
            context: Any value that the caller needs back along with the result.
        """
        self.request = request
        self.context = context
        self.asked_at = 0.0
        """When the request was sent. The connection sets this."""
        self.stream = 0
        self.status = OPEN
        self.message = ""
        """The error message, for a status other than OK."""
        self.body = b""
        """The serialized response, once the status is OK."""
        self.partial: PartialResponse | None = None
        self.unsent = b""
        """The part of the request that flow control has not let through yet."""


MAX_AT_ONCE = h2.MAX_PAYLOAD
"""The largest frame payload to send. Every server accepts this size."""


class RequestWriter:
    """Turns requests into frames, sending only as much as the server's flow control allows."""

    def __init__(self) -> None:
        self.next_stream = 1
        self._out: list[bytes] = []
        self._headers = HeaderEncoder()
        self._connection_window = h2.DEFAULT_WINDOW
        """The connection's send window: the bytes that the server accepts across all streams."""
        self._initial_window = h2.DEFAULT_WINDOW
        """The send window that each new stream starts with."""
        self._blocked: dict[int, tuple[UnaryCall, int]] = {}
        """The partly sent calls by stream ID, each with what is left of its stream's window."""

    def queue(self, frames: bytes) -> None:
        """Queue frames that are not subject to flow control."""
        self._out.append(frames)

    def take(self) -> bytes:
        """Return the bytes to send now, and remove them from the queue."""
        out, self._out = self._out, []
        return b"".join(out)

    def send(self, calls: Sequence[UnaryCall], fields: Fields) -> None:
        """Queue requests with these headers, each on a new stream."""
        for call in calls:
            stream = call.stream = self.next_stream
            self.next_stream = stream + 2
            self._out.append(_headers(stream, self._headers.block(fields)))
            message = PREFIX.pack(0, len(call.request)) + call.request
            if len(message) <= min(self._initial_window, self._connection_window, MAX_AT_ONCE):
                self._connection_window -= len(message)
                self._out.append(frame(h2.DATA, h2.END_STREAM, stream, message))
            else:
                call.unsent = message
                self._blocked[stream] = call, self._initial_window
        self._send_blocked()

    def drop(self, stream: int) -> None:
        """Discard the unsent part of a stream's request."""
        self._blocked.pop(stream, None)

    def limit_table(self, size: int) -> None:
        """Apply the server's limit on the size of its header table, in bytes."""
        self._headers.limit_table(size)

    def set_windows(self, size: int) -> None:
        """Change the initial stream window, which also adjusts the streams that are open."""
        delta = size - self._initial_window
        self._initial_window = size
        self._blocked = {
            stream: (call, window + delta) for stream, (call, window) in self._blocked.items()
        }
        self._send_blocked()

    def open_window(self, stream: int, increment: int) -> None:
        """
        Apply a WINDOW_UPDATE to one stream, or to the connection if `stream` is 0.

        Raises:
            ProtocolError: The window exceeds its maximum size.
        """
        call, window = self._blocked.get(stream, (None, 0))
        if stream == 0:
            self._connection_window += increment
        elif call is not None:
            self._blocked[stream] = call, window + increment
        if max(self._connection_window, window + increment) > h2.MAX_NUMBER:
            raise ProtocolError("opened a window too far")
        self._send_blocked()

    def _send_blocked(self) -> None:
        """Send as much of each blocked request as the windows now allow."""
        for stream, (call, stream_window) in list(self._blocked.items()):
            remaining = stream_window
            while (
                size := min(len(call.unsent), remaining, self._connection_window, MAX_AT_ONCE)
            ) > 0:
                part, call.unsent = call.unsent[:size], call.unsent[size:]
                self._connection_window -= size
                remaining -= size
                flags = 0 if call.unsent else h2.END_STREAM
                self._out.append(frame(h2.DATA, flags, stream, part))
            if call.unsent:
                self._blocked[stream] = call, remaining
            else:
                del self._blocked[stream]


def _headers(stream: int, block: bytes) -> bytes:
    """Serialize a header block as frames. A long token can need CONTINUATION frames."""
    part, block = block[:MAX_AT_ONCE], block[MAX_AT_ONCE:]
    frames = [frame(h2.HEADERS, 0 if block else h2.END_HEADERS, stream, part)]
    while block:
        part, block = block[:MAX_AT_ONCE], block[MAX_AT_ONCE:]
        frames.append(frame(h2.CONTINUATION, 0 if block else h2.END_HEADERS, stream, part))
    return b"".join(frames)


TEMPLATE_DATA_SIZES = range(PREFIX.size, 256)
"""The DATA frame sizes that a template handles: those whose length fits in one byte."""

Unpack: TypeAlias = Callable[
    [bytes, int], tuple[bytes, int, bytes, int, bytes, bytes, bytes, int, bytes]
]


class ResponseLayout(NamedTuple):
    """The byte layout of a templated response whose message has a particular size."""

    unpack: Unpack
    """
    Splits a response at its three stream IDs and around its message, into nine parts.

    They are: HEADERS frame start, stream ID, `between`, stream ID, `prefix`, message, trailers
    frame start, stream ID, trailers block.
    """
    size: int
    between: bytes
    """The header block, followed by the start of the DATA frame."""
    prefix: bytes
    """The gRPC prefix of the message."""


class ResponseTemplate:
    """
    Matches responses that have these exact header and trailer blocks, without parsing them.

    Nearly every response is three consecutive frames: the same headers, one short message and the
    same trailers. Comparing it as a whole takes a fifth of the time that parsing it does (see the
    CPU time per lookup in `make bench`).
    """

    def __init__(self, headers: bytes, trailers: bytes) -> None:
        self._headers = headers
        self._trailers = trailers
        self._headers_start = _frame_start(len(headers), h2.HEADERS, h2.END_HEADERS)
        self._trailers_start = _frame_start(
            len(trailers), h2.HEADERS, h2.END_HEADERS | h2.END_STREAM
        )
        self.overhead = 3 * h2.HEADER.size + len(headers) + len(trailers)
        """The bytes in a response that do not count against flow control."""
        self._layouts: list[ResponseLayout | None] = [
            self._build_layout(size) if size in TEMPLATE_DATA_SIZES else None for size in range(256)
        ]

    def take(
        self, data: bytes, start: int, open_calls: dict[int, UnaryCall]
    ) -> tuple[list[UnaryCall], int]:
        """
        Finish the calls for consecutive matching responses, up to the first that differs.

        Args:
            open_calls: The calls in flight by stream ID. Finished ones are removed.

        Returns:
            The finished calls, and the offset at which the remaining data starts.
        """
        layouts, headers_start, trailers_start, trailers = (
            self._layouts,
            self._headers_start,
            self._trailers_start,
            self._trailers,
        )
        # The low byte of the DATA frame's length selects the layout. `between` checks the rest.
        size_offset = h2.HEADER.size + len(self._headers) + 2
        last_start = len(data) - self.overhead - PREFIX.size
        answered: list[UnaryCall] = []
        while start <= last_start:
            layout = layouts[data[start + size_offset]]
            if layout is None or start + layout.size > len(data):
                break
            (
                headers_frame,
                stream,
                between,
                stream_2,
                prefix,
                message,
                trailers_frame,
                stream_3,
                block,
            ) = layout.unpack(data, start)
            call = open_calls.get(stream)
            if (
                call is None
                or not stream == stream_2 == stream_3
                or between != layout.between
                or prefix != layout.prefix
                or block != trailers
                or headers_frame != headers_start
                or trailers_frame != trailers_start
                or call.partial is not None
                or call.unsent
            ):
                break
            del open_calls[stream]
            call.status, call.body = OK, message
            answered.append(call)
            start += layout.size
        return answered, start

    def _build_layout(self, size: int) -> ResponseLayout:
        message_size = size - PREFIX.size
        parts = struct.Struct(
            f">5sI{len(self._headers) + 5}sI{PREFIX.size}s{message_size}s5sI{len(self._trailers)}s"
        )
        return ResponseLayout(
            unpack=parts.unpack_from,
            size=parts.size,
            between=self._headers + _frame_start(size, h2.DATA, 0),
            prefix=PREFIX.pack(0, message_size),
        )


@lru_cache(maxsize=16)
def response_template(headers: bytes, trailers: bytes) -> ResponseTemplate:
    """Return the cached template for these header and trailer blocks."""
    return ResponseTemplate(headers, trailers)


def _frame_start(size: int, kind: int, flags: int) -> bytes:
    """Return the first five bytes of a frame header: everything but the stream ID."""
    return h2.HEADER.pack(size >> 16, size & 0xFFFF, kind, flags, 0)[:5]
