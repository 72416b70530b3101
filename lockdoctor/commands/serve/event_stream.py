"""Stream lock events to HTTP clients as server-sent events (SSE)."""

import asyncio
from collections.abc import AsyncIterator, Callable

from starlette.exceptions import HTTPException
from starlette.responses import StreamingResponse

from lockdoctor.commands.serve.board import Board
from lockdoctor.output.json.events import event_json
from lockdoctor.output.json.values import dump_json

MAX_STREAMS = 200
"""The limit on concurrent event streams, since each one keeps a connection open."""

KEEPALIVE_INTERVAL_S = 15.0
"""After this long without an event, send an SSE comment to keep the connection open."""

MAX_EVENT_ID_DIGITS = 20
"""Last-Event-ID is cut to this length, because int() rejects thousands of digits."""

STREAM_HEADERS = {"X-Accel-Buffering": "no", "Cache-Control": "no-store"}
"""X-Accel-Buffering stops nginx from buffering the stream. Source: ngx_http_proxy_module."""


class EventStreams:
    """
    Streams lock events to clients as server-sent events.

    Clients have no queues; each keeps a position in the board's event buffer. One that falls too
    far behind gets a `reset` event in place of the events it missed.
    """

    def __init__(self, board: Board) -> None:
        self._board = board
        self._open_count = 0

    def response(
        self, cluster: str, last_id: str | None, has_access: Callable[[], bool]
    ) -> StreamingResponse:
        """
        Start streaming one cluster's events, or raise HTTP 503 if too many streams are open.

        Args:
            last_id: The Last-Event-ID header of a client that is resuming.
            has_access: Whether the client may still read. A reload can remove its user.
        """
        if self._open_count >= MAX_STREAMS:
            raise HTTPException(
                503, f"{MAX_STREAMS} clients are already streaming events. Try later."
            )
        after = int(last_id[:MAX_EVENT_ID_DIGITS]) if last_id and last_id.isdecimal() else None
        stream = self._stream(cluster, after, has_access)
        return StreamingResponse(stream, media_type="text/event-stream", headers=STREAM_HEADERS)

    async def _stream(
        self, cluster: str, after: int | None, has_access: Callable[[], bool]
    ) -> AsyncIterator[str]:
        """Yield SSE messages until shutdown, or until a reload removes the cluster or the login."""
        board = self._board
        # -1 matches no board version, so a resuming client is caught up immediately.
        seen_version = -1 if after is not None else board.version
        after = board.last_event_number if after is None else after
        self._open_count += 1
        try:
            yield "retry: 2000\n\n"
            while not board.is_closed and cluster in board.live_states and has_access():
                if seen_version != board.version:
                    seen_version = board.version
                    messages = _format_updates(board, cluster, after)
                    after = board.last_event_number
                    yield messages
                try:
                    async with asyncio.timeout(KEEPALIVE_INTERVAL_S):
                        await board.wait_for_change(seen_version)
                except TimeoutError:
                    yield ": still here\n\n"
        finally:
            self._open_count -= 1


def _format_updates(board: Board, cluster: str, after: int) -> str:
    """Format the events after a given one as SSE, then a `change` event for the report."""
    parts = [] if board.has_all_after(cluster, after) else ["event: reset\ndata: {}\n\n"]
    for event in reversed(board.events(cluster, after)):
        data = dump_json(event_json(event))
        parts.append(f"id: {event.number}\nevent: lock\ndata: {data}\n\n")
    parts.append(f'event: change\ndata: {{"number": {board.version}}}\n\n')
    return "".join(parts)
