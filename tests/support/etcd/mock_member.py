"""A gRPC server that stands in for an etcd member, so that a test can choose each response."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc
import grpc.aio

from lockdoctor.etcd.protos import rpc

RAFT_TERM = 7


class MockMember(grpc.GenericRpcHandler):  # type: ignore[misc]  # grpc has no types
    """Serves the status, logins and lease lookups. A subclass overrides what it needs."""

    def __init__(self) -> None:
        self.lookups: list[tuple[int, bool]] = []
        """The lookups that arrived, as (lease ID, with keys)."""
        self.token_count = 0
        """The number of tokens issued, named token-1, token-2 and so on."""

    def service(self, handler_call_details: Any) -> Any:
        """Return the handler for a call."""
        method = handler_call_details.method.rpartition("/")[2]

        async def handle(request: bytes, context: Any) -> Any:
            return (await self.reply(method, request, context)).SerializeToString()

        return grpc.unary_unary_rpc_method_handler(handle)

    async def reply(self, method: str, request: bytes, context: Any) -> Any:
        """Return the response to a call, such as "Status", or fail it with `context.abort`."""
        header = rpc.ResponseHeader(member_id=1, raft_term=RAFT_TERM)
        if method == "Status":
            return rpc.StatusResponse(header=header, version="3.5.0", leader=1, raftTerm=RAFT_TERM)
        if method == "Authenticate":
            self.token_count += 1
            return rpc.AuthenticateResponse(token=f"token-{self.token_count}")
        lookup = rpc.LeaseTimeToLiveRequest.FromString(request)
        self.lookups.append((lookup.ID, lookup.keys))
        await self.on_lookup(lookup, context)
        remaining_s, granted_s = ttls_of(lookup.ID)
        keys = [b"b", b"a"] if lookup.keys else []
        return rpc.LeaseTimeToLiveResponse(
            header=header, ID=lookup.ID, TTL=remaining_s, grantedTTL=granted_s, keys=keys
        )

    async def on_lookup(self, lookup: Any, context: Any) -> None:
        """Delay or fail a lookup. By default, it is answered at once."""


def ttls_of(lease_id: int) -> tuple[int, int]:
    """Return the remaining and the granted TTL that a mock member reports for a lease."""
    granted_s = 10 + lease_id % 1000
    return lease_id % granted_s, granted_s


@asynccontextmanager
async def serving(member: MockMember) -> AsyncIterator[str]:
    """Serve on a free port, and yield the address."""
    server = grpc.aio.server(handlers=(member,))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        yield f"127.0.0.1:{port}"
    finally:
        await server.stop(None)
