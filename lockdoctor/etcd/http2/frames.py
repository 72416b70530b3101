"""
Parse and build HTTP/2 frames.

This module does no I/O, and does not act on the frames. Source: RFC 9113, sections 4 and 6.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Sequence
from typing import NamedTuple, TypeAlias
from urllib.parse import unquote_to_bytes

import hpack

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

HEADER = struct.Struct(">BHBBI")
"""A frame header: the 24-bit length (in two parts), type, flags and stream ID."""

SETTING = struct.Struct(">HI")
NUMBER = struct.Struct(">I")

MAX_PAYLOAD = 16_384
"""The largest frame payload in bytes. This is HTTP/2's default, which the client keeps."""

MAX_NUMBER = 2**31 - 1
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
        payload_start = self.start + HEADER.size
        if payload_start > len(self.data):
            return None
        length_high, length_low, kind, flags, stream = HEADER.unpack_from(self.data, self.start)
        if length_high or length_low > MAX_PAYLOAD:
            raise ProtocolError(f"sent a frame of {length_high << 16 | length_low} bytes")
        end = payload_start + length_low
        if end > len(self.data):
            return None
        self.start = end
        return kind, flags, stream & MAX_NUMBER, self.data[payload_start:end]


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    """Serialize a frame."""
    size = len(payload)
    return HEADER.pack(size >> 16, size & 0xFFFF, kind, flags, stream) + payload


def settings_frame(settings: dict[int, int]) -> bytes:
    """Serialize a SETTINGS frame."""
    payload = b"".join(SETTING.pack(name, value) for name, value in settings.items())
    return frame(SETTINGS, 0, 0, payload)


def window_update(stream: int, increment: int) -> bytes:
    """Serialize a WINDOW_UPDATE frame. Stream 0 stands for the whole connection."""
    return frame(WINDOW_UPDATE, 0, stream, NUMBER.pack(increment))


def reset(stream: int, code: int) -> bytes:
    """Serialize an RST_STREAM frame, which aborts a stream."""
    return frame(RST_STREAM, 0, stream, NUMBER.pack(code))


def settings_of(payload: bytes) -> list[tuple[int, int]]:
    """
    Parse a SETTINGS payload into (identifier, value) pairs, in order.

    Raises:
        ProtocolError: The payload is truncated, or a value is invalid.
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
    Parse the 32-bit integer that starts an RST_STREAM, GOAWAY or WINDOW_UPDATE payload.

    Raises:
        ProtocolError: The payload is truncated.
    """
    if len(payload) < NUMBER.size:
        raise ProtocolError("sent a truncated frame")
    (number,) = NUMBER.unpack_from(payload)
    return int(number)


def content_of(kind: int, flags: int, payload: bytes) -> bytes:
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


MAX_TABLE_BYTES = 4096
"""The most bytes of the server's header table to use. The server can allow fewer."""

MAX_CACHED_BLOCKS = 64
"""The most decoded blocks to cache. A server has few, but some change every second."""

MAX_BLOCK_BYTES = 1 << 16
MAX_CONTINUATIONS = 64

INDEXED, LONGER_INDEX = 0x80, 0x7F
"""The bit that marks an indexed field, and the index value that continues in further bytes."""

Fields: TypeAlias = Sequence[tuple[str, str]]


class HeaderEncoder:
    """Encodes request headers, which shrink to a few bytes once the server has indexed them."""

    def __init__(self) -> None:
        self._encoder = hpack.Encoder()
        self._fields: Fields | None = None
        self._reusable_block: bytes | None = None

    def block(self, fields: Fields) -> bytes:
        """
        Encode a header block. Blocks must be sent in the order in which they were encoded.

        A block that only references table entries changes neither side's table, so it is reused for
        as long as the same `fields` object is passed.
        """
        if self._reusable_block is not None and fields is self._fields:
            return self._reusable_block
        block = self._encoder.encode(fields)
        is_reusable = len(block) == len(fields) and all(_is_reference(byte) for byte in block)
        self._fields, self._reusable_block = fields, block if is_reusable else None
        return block

    def limit_table(self, size: int) -> None:
        """Apply the server's limit on the size of its header table, in bytes."""
        self._encoder.header_table_size = min(size, MAX_TABLE_BYTES)
        self._reusable_block = None


class HeaderBlock:
    """Reassembles a header block that is split across CONTINUATION frames."""

    def __init__(self, stream: int, flags: int, part: bytes) -> None:
        self.flags = flags
        self._stream = stream
        self._parts = [part]

    def add(self, kind: int, flags: int, stream: int, part: bytes) -> bytes | None:
        """
        Add the next frame, and return the block once it is complete.

        Raises:
            ProtocolError: The frame does not continue this block, or the block is too long.
        """
        if kind != CONTINUATION or stream != self._stream:
            raise ProtocolError("interrupted a header block")
        self._parts.append(part)
        if len(self._parts) > MAX_CONTINUATIONS or sum(map(len, self._parts)) > MAX_BLOCK_BYTES:
            raise ProtocolError("sent headers without an end")
        return b"".join(self._parts) if flags & END_HEADERS else None


class ResponseHeaders(NamedTuple):
    """The fields of a response's headers or trailers that matter to a gRPC call."""

    http_status: int | None
    is_grpc: bool
    grpc_status: int | None
    grpc_message: str
    block: bytes | None = None
    """The encoded block, if the same bytes will decode to the same headers next time."""


class HeaderDecoder:
    """
    Decodes the headers and trailers of responses.

    The client asks the server not to use a header table. If the server complies, a block always has
    the same meaning, so it is decoded once and cached. Otherwise every block must be decoded, since
    each can change the meaning of the next.
    """

    def __init__(self) -> None:
        self._decoder = hpack.Decoder()
        self._cache: dict[bytes, ResponseHeaders] = {}

    def head(self, block: bytes) -> ResponseHeaders:
        """
        Decode a header block. A connection's blocks must be decoded in order.

        Raises:
            ProtocolError: The block is not valid HPACK, or not valid in gRPC.
        """
        headers = self._cache.get(block)
        if headers is not None:
            return headers
        was_stateless = self._is_stateless
        try:
            headers = _parse_headers(self._decoder.decode(block, raw=True))
        except hpack.HPACKError as error:
            raise ProtocolError("sent headers that cannot be decoded") from error
        if not self._is_stateless:
            self._cache.clear()
        elif was_stateless:
            # Cache only a block that was decoded with no table both before and after it.
            if len(self._cache) >= MAX_CACHED_BLOCKS:
                self._cache.clear()
            headers = self._cache[block] = headers._replace(block=block)
        return headers

    @property
    def _is_stateless(self) -> bool:
        return self._decoder.header_table_size == 0


def _is_reference(byte: int) -> bool:
    """
    Return whether a byte is a complete indexed field, with an index from 1 to 126.

    Source: RFC 7541, 6.1.
    """
    return INDEXED < byte < INDEXED | LONGER_INDEX


def _parse_headers(fields: Iterable[tuple[bytes | str, bytes | str]]) -> ResponseHeaders:
    headers: dict[bytes, bytes] = dict(fields)  # type: ignore[arg-type]  # raw means bytes
    return ResponseHeaders(
        http_status=_parse_status(headers.get(b":status")),
        is_grpc=headers.get(b"content-type", b"").startswith(b"application/grpc"),
        grpc_status=_parse_status(headers.get(b"grpc-status")),
        grpc_message=unquote_to_bytes(headers.get(b"grpc-message", b"")).decode("utf-8", "replace"),
    )


def _parse_status(text: bytes | None) -> int | None:
    if text is None:
        return None
    if len(text) > 3 or not text.isdigit():  # noqa: PLR2004  # no status has more digits
        raise ProtocolError("sent a status that is no number")
    return int(text)
