"""The state of one unary gRPC call: its request, partial response and result."""

from __future__ import annotations

import struct
from dataclasses import dataclass, field
from typing import Any

from lockdoctor.etcd.http2.frames import ProtocolError
from lockdoctor.etcd.http2.headers import ResponseHeaders

OPEN, OK, DEADLINE_EXCEEDED, UNAVAILABLE = -1, 0, 4, 14
"""The status of an unfinished call, followed by the gRPC statuses that this client sets itself."""

MESSAGE_PREFIX = struct.Struct(">BI")
"""The prefix of a gRPC message: whether it is compressed, and its length."""

MAX_RESPONSE_BYTES = 1 << 28
"""
The largest response accepted, enough for a lease with a million keys.

Larger ones are left to the standard gRPC client.
"""


@dataclass(slots=True)
class PartialResponse:
    """A response whose headers have arrived, but whose trailers have not."""

    headers: ResponseHeaders
    body: bytearray = field(default_factory=bytearray)
    unacknowledged_bytes: int = 0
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
        if len(self.body) < MESSAGE_PREFIX.size:
            raise ProtocolError("sent an answer without a message")
        is_compressed, size = MESSAGE_PREFIX.unpack_from(self.body)
        if is_compressed or size != len(self.body) - MESSAGE_PREFIX.size:
            raise ProtocolError("sent an answer that is not one plain message")
        return bytes(self.body[MESSAGE_PREFIX.size :])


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
