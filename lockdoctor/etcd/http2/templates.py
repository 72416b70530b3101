"""
Templates of responses that differ only in stream and message.

Nearly all are such: the same headers, one short message and the same trailers, in three
consecutive frames. To compare a response as a whole takes a fifth of the time to parse it:
`make bench` has the CPU of a look-up.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from functools import lru_cache
from typing import NamedTuple, TypeAlias

from lockdoctor.etcd.http2 import frames as h2
from lockdoctor.etcd.http2.call import OK, PREFIX, UnaryCall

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
