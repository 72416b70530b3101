"""Turn requests into frames, within the server's flow control windows (RFC 9113, 5.2)."""

from __future__ import annotations

from collections.abc import Sequence

from lockdoctor.etcd.http2 import frames as h2
from lockdoctor.etcd.http2.frames import ProtocolError, frame
from lockdoctor.etcd.http2.headers import Fields, HeaderEncoder
from lockdoctor.etcd.http2.stream import MESSAGE_PREFIX, UnaryCall

MAX_FRAME_BYTES = h2.MAX_PAYLOAD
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
            self._out.append(_header_frames(stream, self._headers.encode(fields)))
            message = MESSAGE_PREFIX.pack(0, len(call.request)) + call.request
            if len(message) <= min(self._initial_window, self._connection_window, MAX_FRAME_BYTES):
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

    def set_initial_window(self, size: int) -> None:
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
        if max(self._connection_window, window + increment) > h2.MAX_INT31:
            raise ProtocolError("opened a window too far")
        self._send_blocked()

    def _send_blocked(self) -> None:
        """Send as much of each blocked request as the windows now allow."""
        for stream, (call, stream_window) in list(self._blocked.items()):
            remaining = stream_window
            while (
                size := min(len(call.unsent), remaining, self._connection_window, MAX_FRAME_BYTES)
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


def _header_frames(stream: int, block: bytes) -> bytes:
    """Serialize a header block as frames. A long token can need CONTINUATION frames."""
    kind, frames = h2.HEADERS, b""
    while len(block) > MAX_FRAME_BYTES:
        frames += frame(kind, 0, stream, block[:MAX_FRAME_BYTES])
        kind, block = h2.CONTINUATION, block[MAX_FRAME_BYTES:]
    return frames + frame(kind, h2.END_HEADERS, stream, block)
