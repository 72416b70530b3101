"""
A proxy in front of a real etcd that restricts Status and MemberList to root.

It stands in for etcd 3.4.42 to 3.4.45, which are not available as Go modules.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc
import grpc.aio

from lockdoctor.etcd.protos import rpc

ROOT_ONLY_METHODS = frozenset(
    {"/etcdserverpb.Maintenance/Status", "/etcdserverpb.Cluster/MemberList"}
)
AUTHENTICATE = "/etcdserverpb.Auth/Authenticate"
STREAMS = frozenset({"/etcdserverpb.Watch/Watch", "/etcdserverpb.Lease/LeaseKeepAlive"})


class GuardedMember(grpc.GenericRpcHandler):  # type: ignore[misc]  # grpc has no types
    """Forwards calls as raw bytes, and denies root-only calls to other users."""

    def __init__(self, upstream: grpc.aio.Channel, only_for_root: frozenset[str]) -> None:
        """Forward to the given channel."""
        self.denied: list[str] = []
        """The calls that were denied."""
        self.slow_logins = 0
        """How many of the next logins never get a response."""
        self._upstream = upstream
        self._only_for_root = only_for_root
        self._root_tokens: set[str] = set()

    def service(self, handler_call_details: Any) -> Any:
        """Return the handler for a call."""
        method: str = handler_call_details.method
        if method in STREAMS:
            return grpc.stream_stream_rpc_method_handler(self._stream(method))
        return grpc.unary_unary_rpc_method_handler(self._call(method))

    def _call(self, method: str) -> Any:
        ask = self._upstream.unary_unary(method)

        async def answer(request: bytes, context: Any) -> bytes:
            sent = _metadata(context)
            if method in self._only_for_root and sent.get("token") not in self._root_tokens:
                self.denied.append(method)
                code, text = _DENIED if sent.get("token") else _NO_USER
                await context.abort(code, f"etcdserver: {text}")
            if method == AUTHENTICATE and self.slow_logins:
                self.slow_logins -= 1
                await asyncio.Event().wait()
            try:
                reply: bytes = await ask(request, metadata=tuple(sent.items()))
            except grpc.aio.AioRpcError as error:
                await context.abort(error.code(), error.details())
            if method == AUTHENTICATE:
                self._note_root(request, reply)
            return reply

        return answer

    def _note_root(self, request: bytes, reply: bytes) -> None:
        if rpc.AuthenticateRequest.FromString(request).name == "root":
            self._root_tokens.add(rpc.AuthenticateResponse.FromString(reply).token)

    def _stream(self, method: str) -> Any:
        ask = self._upstream.stream_stream(method)

        async def answer(requests: AsyncIterator[bytes], context: Any) -> AsyncIterator[bytes]:
            call = ask(requests, metadata=tuple(_metadata(context).items()))
            try:
                async for reply in call:
                    yield reply
            except grpc.aio.AioRpcError as error:
                await context.abort(error.code(), error.details())

        return answer


_DENIED = (grpc.StatusCode.PERMISSION_DENIED, "permission denied")
_NO_USER = (grpc.StatusCode.INVALID_ARGUMENT, "user name is empty")


@asynccontextmanager
async def guarded_member(
    address: str, only_for_root: frozenset[str] = ROOT_ONLY_METHODS
) -> AsyncIterator[tuple[str, GuardedMember]]:
    """Serve in front of the given address, and yield the endpoint and the handler."""
    async with grpc.aio.insecure_channel(address) as upstream:
        member = GuardedMember(upstream, only_for_root)
        server = grpc.aio.server()
        server.add_generic_rpc_handlers((member,))
        port = server.add_insecure_port("127.0.0.1:0")
        await server.start()
        try:
            yield f"127.0.0.1:{port}", member
        finally:
            await server.stop(None)


def _metadata(context: Any) -> dict[str, str]:
    """Return the request metadata to forward, without gRPC's own headers."""
    return {
        name: value
        for name, value in context.invocation_metadata()
        if name in {"hasleader", "token"}
    }
