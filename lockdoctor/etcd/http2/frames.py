"""
Parse and build HTTP/2 frames.

This module does no I/O, and does not act on the frames. Source: RFC 9113, sections 4 and 6.
"""

from __future__ import annotations

import struct
from typing import TypeAlias

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
"""The bytes that a client sends first on every connection."""

# Frame types.
DATA, HEADERS, PRIORITY, RST_STREAM, SETTINGS = range(5)
PUSH_PROMISE, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION = range(5, 10)

# Frame flags.
END_STREAM = ACK = 0x1
END_HEADERS = 0x4
PADDED = 0x8
PRIORITIZED = 0x20

# Setting identifiers.
HEADER_TABLE_SIZE, ENABLE_PUSH, MAX_CONCURRENT_STREAMS, INITIAL_WINDOW_SIZE, MAX_FRAME_SIZE = range(
    1, 6
)

CANCEL = 0x8
"""The RST_STREAM error code for a stream that is no longer needed."""

FRAME_HEADER = struct.Struct(">BHBBI")
"""A frame header: the 24-bit length (in two parts), type, flags and stream ID."""

SETTING = struct.Struct(">HI")
UINT32 = struct.Struct(">I")

MAX_PAYLOAD = 16_384
"""The largest frame payload in bytes. This is HTTP/2's default, which the client keeps."""

MAX_INT31 = 2**31 - 1
"""The largest stream ID or window size. Also masks off the reserved top bit."""

DEFAULT_WINDOW = 65_535

Frame: TypeAlias = tuple[int, int, int, bytes]
"""A frame's type, flags, stream ID and payload."""


class ProtocolError(Exception):
    """The server sent something unsupported. The message completes "the server ..."."""


class FrameReader:
    """Splits a byte stream into frames, regardless of how it arrives in chunks."""

    def __init__(self) -> None:
        self.data = b""
        """The receive buffer. Bytes before `start` have already been consumed."""
        self.start = 0
        """The offset of the next frame in `data`."""

    def feed(self, chunk: bytes) -> None:
        """Append received bytes, and drop the ones already consumed."""
        rest = self.data[self.start :]
        self.data, self.start = rest + chunk if rest else chunk, 0

    def next(self) -> Frame | None:
        """
        Return the next frame, or None if it has not fully arrived.

        Raises:
            ProtocolError: The frame exceeds the maximum payload size.
        """
        payload_start = self.start + FRAME_HEADER.size
        if payload_start > len(self.data):
            return None
        length_high, length_low, kind, flags, stream = FRAME_HEADER.unpack_from(
            self.data, self.start
        )
        if length_high or length_low > MAX_PAYLOAD:
            raise ProtocolError(f"sent a frame of {length_high << 16 | length_low} bytes")
        end = payload_start + length_low
        if end > len(self.data):
            return None
        self.start = end
        return kind, flags, stream & MAX_INT31, self.data[payload_start:end]


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    """Serialize a frame."""
    size = len(payload)
    return FRAME_HEADER.pack(size >> 16, size & 0xFFFF, kind, flags, stream) + payload


def settings_frame(settings: dict[int, int]) -> bytes:
    """Serialize a SETTINGS frame."""
    payload = b"".join(SETTING.pack(name, value) for name, value in settings.items())
    return frame(SETTINGS, 0, 0, payload)


def window_update_frame(stream: int, increment: int) -> bytes:
    """Serialize a WINDOW_UPDATE frame. Stream 0 stands for the whole connection."""
    return frame(WINDOW_UPDATE, 0, stream, UINT32.pack(increment))


def reset_frame(stream: int, code: int) -> bytes:
    """Serialize an RST_STREAM frame, which aborts a stream."""
    return frame(RST_STREAM, 0, stream, UINT32.pack(code))


def parse_settings(payload: bytes) -> list[tuple[int, int]]:
    """
    Parse a SETTINGS payload into (identifier, value) pairs, in order.

    Raises:
        ProtocolError: The payload is truncated, or a value is invalid.
    """
    if len(payload) % SETTING.size:
        raise ProtocolError("sent truncated settings")
    settings = list(SETTING.iter_unpack(payload))
    for name, value in settings:
        if name == INITIAL_WINDOW_SIZE and value > MAX_INT31:
            raise ProtocolError(f"set a window of {value} bytes")
        if name == MAX_FRAME_SIZE and not MAX_PAYLOAD <= value < 2**24:
            raise ProtocolError(f"set a frame size of {value} bytes")
    return settings


def parse_uint32(payload: bytes) -> int:
    """
    Parse the 32-bit integer that starts an RST_STREAM, GOAWAY or WINDOW_UPDATE payload.

    Raises:
        ProtocolError: The payload is truncated.
    """
    if len(payload) < UINT32.size:
        raise ProtocolError("sent a truncated frame")
    (number,) = UINT32.unpack_from(payload)
    return int(number)


def strip_padding(kind: int, flags: int, payload: bytes) -> bytes:
    """
    Return a frame's payload without its padding and, for HEADERS, its priority fields.

    Raises:
        ProtocolError: Those would be longer than the payload.
    """
    start, padding = 0, 0
    if flags & PADDED:
        if not payload:
            raise ProtocolError("sent a truncated frame")
        start, padding = 1, payload[0]
    if kind == HEADERS and flags & PRIORITIZED:
        start += 5  # stream dependency and weight
    end = len(payload) - padding
    if start > end:
        raise ProtocolError("sent a frame with too much padding")
    return payload[start:end]
