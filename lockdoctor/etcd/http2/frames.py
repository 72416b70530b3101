"""HTTP/2 as bytes: frames and header blocks."""

from __future__ import annotations

import struct
from collections.abc import Iterable, Sequence
from typing import NamedTuple, TypeAlias
from urllib.parse import unquote_to_bytes

import hpack

# Reads HTTP/2 frames from a stream of bytes, and writes them.
#
# Pure: it reads no socket and interprets no frame. Source: RFC 9113, sections 4 and 6.


PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
"""The first bytes from a client."""

DATA, HEADERS, PRIORITY, RST_STREAM, SETTINGS = range(5)
PUSH_PROMISE, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION = range(5, 10)

END_STREAM = ACK = 0x1
END_HEADERS = 0x4
PADDED = 0x8
PRIORITIZED = 0x20

HEADER_TABLE_SIZE, ENABLE_PUSH, MAX_CONCURRENT_STREAMS, INITIAL_WINDOW_SIZE, MAX_FRAME_SIZE = range(
    1, 6
)

CANCEL = 0x8

HEADER = struct.Struct(">BHBBI")
"""A frame header: length in two parts, type, flags, stream."""

SETTING = struct.Struct(">HI")
NUMBER = struct.Struct(">I")

MAX_PAYLOAD = 16_384
"""Maximum payload of one frame; the client keeps the default."""

MAX_NUMBER = 2**31 - 1
"""The maximum of a stream number and of a window."""

DEFAULT_WINDOW = 65_535

Frame: TypeAlias = tuple[int, int, int, bytes]
"""The type, flags, stream and payload."""


class ProtocolError(Exception):
    """The server's bytes are not supported; the message ends "the server ..."."""


class FrameReader:
    """Reads frames from a stream of bytes, wherever it was cut into chunks."""

    def __init__(self) -> None:
        self.data = b""
        """Received bytes that are not used yet, possibly after used ones."""
        self.start = 0
        """The index of the next frame in the data."""

    def feed(self, chunk: bytes) -> None:
        """Append received bytes."""
        rest = self.data[self.start :]
        self.data, self.start = rest + chunk if rest else chunk, 0

    def next(self) -> Frame | None:
        """
        Return the next frame, once it is complete; else None.

        Raises:
            ProtocolError: It is longer than the maximum payload.
        """
        payload_at = self.start + HEADER.size
        if payload_at > len(self.data):
            return None
        high, low, kind, flags, stream = HEADER.unpack_from(self.data, self.start)
        if high or low > MAX_PAYLOAD:
            raise ProtocolError(f"sent a frame of {high << 16 | low} bytes")
        end = payload_at + low
        if end > len(self.data):
            return None
        self.start = end
        return kind, flags, stream & MAX_NUMBER, self.data[payload_at:end]


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    """Return a frame."""
    size = len(payload)
    return HEADER.pack(size >> 16, size & 0xFFFF, kind, flags, stream) + payload


def settings_frame(settings: dict[int, int]) -> bytes:
    """Return a frame with the client's settings."""
    payload = b"".join(SETTING.pack(name, value) for name, value in settings.items())
    return frame(SETTINGS, 0, 0, payload)


def window_update(stream: int, increment: int) -> bytes:
    """Return a frame that adds bytes to a window; stream 0 is the connection's."""
    return frame(WINDOW_UPDATE, 0, stream, NUMBER.pack(increment))


def reset(stream: int, code: int) -> bytes:
    """Return a frame that ends a stream."""
    return frame(RST_STREAM, 0, stream, NUMBER.pack(code))


def settings_of(payload: bytes) -> list[tuple[int, int]]:
    """
    Return settings in their order.

    Raises:
        ProtocolError: They are truncated, or a value is invalid.
    """
    if len(payload) % SETTING.size:
        raise ProtocolError("sent truncated settings")
    settings = list(SETTING.iter_unpack(payload))
    for name, value in settings:
        if name == INITIAL_WINDOW_SIZE and value > MAX_NUMBER:
            raise ProtocolError(f"set a window of {value} bytes")
        if name == MAX_FRAME_SIZE and not MAX_PAYLOAD <= value < 2**24:
            raise ProtocolError(f"set a frame size of {value} bytes")
    return settings


def number_of(payload: bytes) -> int:
    """
    Return the number at the beginning of a short frame.

    Raises:
        ProtocolError: It is truncated.
    """
    if len(payload) < NUMBER.size:
        raise ProtocolError("sent a truncated frame")
    (number,) = NUMBER.unpack_from(payload)
    return int(number)


def content_of(kind: int, flags: int, payload: bytes) -> bytes:
    """
    Return the content of a frame without padding and without HEADERS' priority.

    Raises:
        ProtocolError: They are longer than the frame.
    """
    start, padding = 0, 0
    if flags & PADDED:
        if not payload:
            raise ProtocolError("sent a truncated frame")
        start, padding = 1, payload[0]
    if kind == HEADERS and flags & PRIORITIZED:
        start += 5
    end = len(payload) - padding
    if start > end:
        raise ProtocolError("sent a frame with too much padding")
    return payload[start:end]


# Encodes and decodes the HPACK header blocks of unary gRPC calls.
#
# The `hpack` library does the coding. This module tracks which bytes keep their meaning.


MAX_TABLE = 4096
"""Requested maximum bytes of the server's header table; it can choose fewer."""

MAX_KEPT = 64
"""Maximum stored blocks: a server has few, some of which change every second."""

MAX_BLOCK = 1 << 16
MAX_CONTINUATIONS = 64

INDEXED, LONGER_INDEX = 0x80, 0x7F
"""The bit of an indexed field, and the index that continues in further bytes."""

Fields: TypeAlias = Sequence[tuple[str, str]]


class HeaderEncoder:
    """Encodes request headers, in a few bytes once the server has stored them."""

    def __init__(self) -> None:
        self._encoder = hpack.Encoder()
        self._fields: Fields | None = None
        self._steady: bytes | None = None

    def block(self, fields: Fields) -> bytes:
        """
        Return the block for these headers, to be sent before the next block.

        A block of references only changes no table, neither the client's nor the server's.
        """
        if self._steady is not None and fields is self._fields:
            return self._steady
        block = self._encoder.encode(fields)
        is_steady = len(block) == len(fields) and all(_is_reference(byte) for byte in block)
        self._fields, self._steady = fields, block if is_steady else None
        return block

    def limit_table(self, size: int) -> None:
        """Limit the server's header table to this many bytes."""
        self._encoder.header_table_size = min(size, MAX_TABLE)
        self._steady = None


class HeaderBlock:
    """A header block in several frames."""

    def __init__(self, stream: int, flags: int, part: bytes) -> None:
        self.flags = flags
        self._stream = stream
        self._parts = [part]

    def add(self, kind: int, flags: int, stream: int, part: bytes) -> bytes | None:
        """
        Add the next frame, and return the block once it is complete.

        Raises:
            ProtocolError: The frame is another one, or the block is too long.
        """
        if kind != CONTINUATION or stream != self._stream:
            raise ProtocolError("interrupted a header block")
        self._parts.append(part)
        if len(self._parts) > MAX_CONTINUATIONS or sum(map(len, self._parts)) > MAX_BLOCK:
            raise ProtocolError("sent headers without an end")
        return b"".join(self._parts) if flags & END_HEADERS else None


class ResponseHeaders(NamedTuple):
    """The facts on a call in the headers or trailers of its response."""

    http_status: int | None
    is_grpc: bool
    grpc_status: int | None
    grpc_message: str
    block: bytes | None = None
    """The block, if the same bytes will have the same meaning the next time."""


class HeaderDecoder:
    """
    Decodes the headers and trailers of answers.

    The client allows the server a table of size 0. If the server never uses a table, a block always
    has the same meaning, and is decoded once. Otherwise every block is decoded, since each can
    change the meaning of the next ones.
    """

    def __init__(self) -> None:
        self._decoder = hpack.Decoder()
        self._kept: dict[bytes, ResponseHeaders] = {}

    def head(self, block: bytes) -> ResponseHeaders:
        """
        Return the meaning of a block; the order of a connection's blocks matters.

        Raises:
            ProtocolError: It is not HPACK, or invalid in gRPC.
        """
        head = self._kept.get(block)
        if head is not None:
            return head
        was_stateless = self._is_stateless
        try:
            head = _head(self._decoder.decode(block, raw=True))
        except hpack.HPACKError as error:
            raise ProtocolError("sent headers that cannot be decoded") from error
        if not self._is_stateless:
            self._kept.clear()
        elif was_stateless:
            if len(self._kept) >= MAX_KEPT:
                self._kept.clear()
            head = self._kept[block] = head._replace(block=block)
        return head

    @property
    def _is_stateless(self) -> bool:
        return self._decoder.header_table_size == 0


def _is_reference(byte: int) -> bool:
    """
    Return whether a byte is a whole indexed field, with an index from 1 to 126.

    Source: RFC 7541, 6.1.
    """
    return INDEXED < byte < INDEXED | LONGER_INDEX


def _head(fields: Iterable[tuple[bytes | str, bytes | str]]) -> ResponseHeaders:
    headers: dict[bytes, bytes] = dict(fields)  # type: ignore[arg-type]  # raw means bytes
    return ResponseHeaders(
        http_status=_number(headers.get(b":status")),
        is_grpc=headers.get(b"content-type", b"").startswith(b"application/grpc"),
        grpc_status=_number(headers.get(b"grpc-status")),
        grpc_message=unquote_to_bytes(headers.get(b"grpc-message", b"")).decode("utf-8", "replace"),
    )


def _number(text: bytes | None) -> int | None:
    if text is None:
        return None
    if len(text) > 3 or not text.isdigit():  # noqa: PLR2004  # no status has more digits
        raise ProtocolError("sent a status that is no number")
    return int(text)
