"""A fast path for responses that differ only in their stream ID and message."""

from __future__ import annotations

import struct
from collections.abc import Callable
from functools import lru_cache
from typing import NamedTuple, TypeAlias

from lockdoctor.etcd.http2 import frames as h2
from lockdoctor.etcd.http2.stream import MESSAGE_PREFIX, OK, UnaryCall

TEMPLATE_DATA_SIZES = range(MESSAGE_PREFIX.size, 256)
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
    same trailers. Comparing it as a whole saves about 10us, which is 30% of a lookup's CPU time in
    `make bench`.
    """

    def __init__(self, headers: bytes, trailers: bytes) -> None:
        self._headers = headers
        self._trailers = trailers
        self._headers_start = _frame_start(len(headers), h2.HEADERS, h2.END_HEADERS)
        self._trailers_start = _frame_start(
            len(trailers), h2.HEADERS, h2.END_HEADERS | h2.END_STREAM
        )
        self.overhead = 3 * h2.FRAME_HEADER.size + len(headers) + len(trailers)
        """The bytes in a response that do not count against flow control."""
        self._layouts: list[ResponseLayout | None] = [
            self._build_layout(size) if size in TEMPLATE_DATA_SIZES else None for size in range(256)
        ]

    def match_responses(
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
        size_offset = h2.FRAME_HEADER.size + len(self._headers) + 2
        last_start = len(data) - self.overhead - MESSAGE_PREFIX.size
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
        message_size = size - MESSAGE_PREFIX.size
        parts = struct.Struct(
            f">5sI{len(self._headers) + 5}sI{MESSAGE_PREFIX.size}s"
            f"{message_size}s5sI{len(self._trailers)}s"
        )
        return ResponseLayout(
            unpack=parts.unpack_from,
            size=parts.size,
            between=self._headers + _frame_start(size, h2.DATA, 0),
            prefix=MESSAGE_PREFIX.pack(0, message_size),
        )


@lru_cache(maxsize=16)
def get_response_template(headers: bytes, trailers: bytes) -> ResponseTemplate:
    """Return the cached template for these header and trailer blocks."""
    return ResponseTemplate(headers, trailers)


def _frame_start(size: int, kind: int, flags: int) -> bytes:
    """Return the first five bytes of a frame header: everything but the stream ID."""
    return h2.FRAME_HEADER.pack(size >> 16, size & 0xFFFF, kind, flags, 0)[:5]
