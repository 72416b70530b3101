"""Open and replace the fast client's connections, and give up on an unsupported server."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from lockdoctor.core.interfaces import Clock
from lockdoctor.etcd.connection.connection import Attempt, Connection
from lockdoctor.etcd.http2.frames import ProtocolError
from lockdoctor.etcd.http2.stream import OK, UnaryCall
from lockdoctor.etcd.http2.transport import Http2Connection, open_connection

MAX_FAILED_CONNECTIONS = 3
"""Give up on the fast client after this many consecutive connections without a response."""


class Http2Pool:
    """
    Keeps one connection for new calls, plus older ones until their calls finish.

    Once `notes` is not empty, the pool is disabled and hands out no more connections.
    """

    def __init__(self, connection: Connection, clock: Clock) -> None:
        """Start with no connections. All calls will go to LeaseTimeToLive."""
        self.notes: list[str] = []
        self._connection = connection
        self._clock = clock
        self._connections: list[Http2Connection] = []
        self._failed_connection_count = 0

    async def get(self, attempt: Attempt) -> Http2Connection | None:
        """Return a connection to the attempt's member, or None if none can be opened."""
        self._disable_if_unsupported()
        if self.notes:
            return None
        self._connections = [
            connection for connection in self._connections if not connection.lost.done()
        ]
        for connection in self._connections:
            if connection.member is attempt.member and not connection.is_exhausted:
                return connection
            # This one is used up, or leads to a member that was failed over from.
            connection.close_gracefully()
        return await self._open(attempt)

    def update(self, calls: Sequence[UnaryCall]) -> bool:
        """Update the pool's health from finished calls, and return whether any succeeded."""
        self._disable_if_unsupported()
        is_answered = any(call.status == OK for call in calls)
        if is_answered:
            self._failed_connection_count = 0
        return is_answered

    def disable(self, error: ProtocolError) -> None:
        """Fall back to the gRPC client for the rest of the run, and add a note that says why."""
        if not self.notes:
            self.notes.append(
                "Lease requests fell back to the slower gRPC client: the server "
                f"{error}, which the fast reader does not support."
            )
            for connection in self._connections:
                connection.abort()

    def cancel_all(self) -> None:
        """Cancel the calls in flight on every connection."""
        for connection in self._connections:
            connection.cancel_all()

    async def close(self) -> None:
        await asyncio.gather(*(connection.close() for connection in self._connections))

    async def _open(self, attempt: Attempt) -> Http2Connection | None:
        if self._failed_connection_count >= MAX_FAILED_CONNECTIONS:
            self.disable(
                ProtocolError(f"accepted {MAX_FAILED_CONNECTIONS} connections without a response")
            )
            return None
        # Count this connection as failed until `update` sees a response.
        self._failed_connection_count += 1
        timeout_s = self._connection.attempt_timeout_s(attempt.deadline - self._clock.now())
        try:
            opened = await open_connection(attempt.member, self._clock, timeout_s)
        except OSError:
            return None
        except ProtocolError as error:
            self.disable(error)
            return None
        self._connections.append(opened)
        return opened

    def _disable_if_unsupported(self) -> None:
        for connection in self._connections:
            if connection.protocol_error is not None:
                self.disable(connection.protocol_error)
