"""Encode and decode HPACK header blocks with `hpack`, caching the blocks that repeat."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple, TypeAlias
from urllib.parse import unquote_to_bytes

import hpack

from lockdoctor.etcd.http2.frames import CONTINUATION, END_HEADERS, ProtocolError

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

    def encode(self, fields: Fields) -> bytes:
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

    def decode(self, block: bytes) -> ResponseHeaders:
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
