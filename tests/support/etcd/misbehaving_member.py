"""A mock member that serves grpcio normally and the pipelined reader from a script."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from typing import TypeAlias, cast

from lockdoctor.etcd.http2 import frames as h2
from lockdoctor.etcd.http2.frames import frame
from lockdoctor.etcd.protos import rpc
from tests.support.etcd.http2_server import (
    RAFT_TERM,
    Peer,
    Request,
    greeting,
    parse_ttl_request,
    ttl_response,
)

Script: TypeAlias = Callable[["Session", Sequence[Request]], None]
"""Handles a batch of requests from the pipelined reader. The batch may be empty."""


class Session(asyncio.Protocol):
    """One client connection."""

    def __init__(self, member: ScriptedMember) -> None:
        """Start without knowing which client has connected."""
        self.peer = Peer()
        self.member = member
        self.number = 0
        """The index of this connection among those of the pipelined reader."""
        self.asked = 0
        """The number of requests received so far."""
        self.waiting: list[Request] = []
        """Scratch space for the script."""
        self._is_greeted = False
        self._is_fast = False
        self.lost: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register the connection with the member."""
        self._transport = cast("asyncio.Transport", transport)
        self.member.connections.append(self)

    def connection_lost(self, exc: Exception | None) -> None:
        """Resolve `lost`."""
        del exc
        self.lost.set_result(None)

    def data_received(self, data: bytes) -> None:
        """Handle pings and requests."""
        requests = self.peer.receive(data)
        self.asked += len(requests)
        if not self._is_greeted:
            self._greet()
        for ping in self.peer.pings:
            self.write(frame(h2.PING, h2.ACK, 0, ping))
        self.peer.pings.clear()
        if self._is_fast:
            self.member.asked += map(parse_ttl_request, requests)
            self.member.script(self, requests)
        else:
            for request in requests:
                if not self.member.refuse(self, request):
                    self.write(self.peer.answer(request.stream, self.member.reply(request)))

    def write(self, data: bytes) -> None:
        """Send bytes to the client."""
        if self._transport is not None:
            self._transport.write(data)

    def close(self) -> None:
        """Close the connection after flushing it."""
        if self._transport is not None:
            self._transport.close()

    def answer(self, request: Request, keys: Sequence[bytes] = ()) -> None:
        """Send a normal response."""
        self.write(
            self.peer.answer(request.stream, ttl_response(parse_ttl_request(request)[0], keys))
        )

    def _greet(self) -> None:
        """Send the preface. The pipelined reader is recognized by its header table size of 0."""
        self._is_greeted = True
        self._is_fast = self.peer.settings.get(h2.HEADER_TABLE_SIZE) == 0
        if self._is_fast:
            self.number = self.member.sessions
            self.member.sessions += 1
        self.write(self.member.greeting if self._is_fast else greeting())


class ScriptedMember:
    """The mock member, with a record of what its clients requested."""

    def __init__(self, script: Script, hello: bytes | None = None) -> None:
        """
        Set the script.

        Args:
            hello: The preface to send to the pipelined reader.
        """
        self.script = script
        self.greeting = greeting() if hello is None else hello
        self.connections: list[Session] = []
        """All connections, including grpcio's."""
        self.sessions = 0
        """The number of connections from the pipelined reader."""
        self.asked: list[tuple[int, bool]] = []
        """The pipelined reader's requests, as (lease ID, with keys)."""
        self.asked_by_rpc: list[int] = []
        self.tokens = 0
        """The number of tokens issued, named token-1, token-2 and so on."""

    def refuse(self, session: Session, request: Request) -> bool:  # noqa: ARG002  # for others
        """Let a subclass fail a grpcio request; return whether it did."""
        return False

    def reply(self, request: Request) -> bytes:
        """Return the response to a grpcio request."""
        if request.headers[":path"].endswith("/Status"):
            status = rpc.StatusResponse(version="3.5.0", leader=1, raftTerm=RAFT_TERM)
            status.header.member_id = 1
            serialized: bytes = status.SerializeToString()
            return serialized
        if request.headers[":path"].endswith("/Authenticate"):
            self.tokens += 1
            token: bytes = rpc.AuthenticateResponse(
                token=f"token-{self.tokens}"
            ).SerializeToString()
            return token
        lease_id, _ = parse_ttl_request(request)
        self.asked_by_rpc.append(lease_id)
        return ttl_response(lease_id)


@asynccontextmanager
async def serving(member: ScriptedMember) -> AsyncIterator[str]:
    """Serve on a free port and yield the address."""
    loop = asyncio.get_running_loop()
    server = await loop.create_server(lambda: Session(member), "127.0.0.1", 0)
    try:
        host, port = server.sockets[0].getsockname()
        yield f"{host}:{port}"
    finally:
        server.close()
        for session in member.connections:
            session.close()
            await session.lost
