"""`Member`: the gRPC channel to one endpoint, with stubs for etcd's services."""

from __future__ import annotations

import asyncio
import logging
import socket
import tempfile
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, TypeAlias

import grpc
import grpc.aio
from msgspec import Struct

from lockdoctor.errors import ConfigError
from lockdoctor.etcd.connection.endpoints import Endpoint, TlsFiles
from lockdoctor.etcd.connection.errors import one_line
from lockdoctor.etcd.protos import stubs

LOG = logging.getLogger("lockdoctor.etcd")

_STATUS_NAMES = {code.value[0]: code.name for code in grpc.StatusCode}


def is_logging() -> bool:
    """Return whether calls to etcd are logged, as with --verbose."""
    return LOG.isEnabledFor(logging.INFO)


@contextmanager
def logged_call(method: str, endpoint: Endpoint) -> Iterator[None]:
    """Log the outcome and duration of the call made in this block, if logging is on."""
    if not is_logging():
        yield
        return
    started_at = _now()
    outcome = "OK"
    try:
        yield
    except grpc.aio.AioRpcError as error:
        outcome = error.code().name
        raise
    except asyncio.CancelledError:
        outcome = grpc.StatusCode.CANCELLED.name
        raise
    except Exception as error:
        outcome = type(error).__name__
        raise
    finally:
        _log_call(method, endpoint, outcome, started_at)


def logged_channel(channel: Any, endpoint: Endpoint) -> Any:
    """Wrap a channel so that its calls are logged. If logging is off, return it unchanged."""
    return _LoggedChannel(channel, endpoint) if is_logging() else channel


class LookupLog:
    """Summarizes a batch of lookups for the log, since there are too many for a line each."""

    def __init__(self) -> None:
        """Start timing the batch."""
        self._started_at = _now()
        self._status_counts: dict[Endpoint, Counter[str]] = {}

    def add(self, endpoint: Endpoint, statuses: Iterable[int]) -> None:
        """Count an endpoint's responses by their numeric gRPC status."""
        names = (_STATUS_NAMES.get(status, str(status)) for status in statuses)
        self._status_counts.setdefault(endpoint, Counter()).update(names)

    def write(self, method: str) -> None:
        """Log one line for each endpoint that responded."""
        for endpoint, counts in self._status_counts.items():
            outcome = ", ".join(f"{count} {name}" for name, count in counts.most_common())
            _log_call(f"{method} x {counts.total()}", endpoint, outcome, self._started_at)


class _LoggedChannel:
    """A channel wrapper that logs the two kinds of call that lockdoctor makes."""

    def __init__(self, channel: Any, endpoint: Endpoint) -> None:
        self._channel = channel
        self._endpoint = endpoint

    def unary_unary(self, path: str, **serializers: Any) -> Callable[..., Any]:
        call = self._channel.unary_unary(path, **serializers)

        async def logged(request: Any, **options: Any) -> Any:
            with logged_call(_method_name(path), self._endpoint):
                return await call(request, **options)

        return logged

    def stream_stream(self, path: str, **serializers: Any) -> Callable[..., Any]:
        """Create a streaming call that is logged when it ends."""
        start = self._channel.stream_stream(path, **serializers)

        def logged(**options: Any) -> Any:
            started_at = _now()
            call = start(**options)
            call.add_done_callback(
                lambda done: _log_call(
                    _method_name(path), self._endpoint, _stream_status(done), started_at
                )
            )
            return call

        return logged

    def __getattr__(self, name: str) -> Any:
        return getattr(self._channel, name)


def _now() -> float:
    return asyncio.get_running_loop().time()


def _method_name(path: str) -> str:
    return path.rpartition(".")[2]  # /etcdserverpb.KV/Range becomes KV/Range


def _stream_status(call: Any) -> str:
    """Return the name of a finished stream's status code."""
    # code() is a coroutine, but this runs in a callback that cannot await. The stream has finished,
    # so stepping the coroutine once gives its result.
    coroutine = call.code()
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return str(stop.value.name)
    finally:
        coroutine.close()
    return "ENDED"


def _log_call(method: str, endpoint: Endpoint, outcome: str, started_at: float) -> None:
    """
    Log one call's method, endpoint, outcome and duration.

    Never log what a call carries (key, value, user, password or token), nor the server's error
    message, which may repeat it.
    """
    # Log only host and port: the endpoint as the user wrote it could contain a secret.
    address = one_line(endpoint.target.removeprefix("dns:///"))
    took_ms = (_now() - started_at) * 1000
    LOG.info("%s at %s: %s after %.1f ms", method, address, outcome, took_ms)


ALPN = "h2"
MAX_CHUNK_BYTES = 1 << 16


class Relay:
    """
    Forwards a Unix socket to a member over TLS, without verifying its certificate.

    gRPC for Python always verifies certificates, but Python's ssl module can skip that. The Unix
    socket is plaintext, and the connection behind it may use this user's client certificate, so the
    socket is in a directory that only this user can enter.
    """

    def __init__(self, endpoint: Endpoint, tls: TlsFiles) -> None:
        """Start listening. This needs a running event loop."""
        self._endpoint = endpoint
        self._tls = tls
        self._context = tls.context()
        self._context.set_alpn_protocols([ALPN])
        self._directory = _create_private_directory()
        path = Path(self._directory.name) / "etcd"
        self._socket = socket.socket(socket.AF_UNIX)
        try:
            self._socket.bind(str(path))
        except OSError as error:
            self._socket.close()
            self._directory.cleanup()
            raise _socket_error(error) from error
        self._socket.listen()
        self.target = f"unix:{path}"
        """The address for gRPC to connect to."""
        self._tasks: set[asyncio.Task[None]] = set()
        self._socket.setblocking(False)
        # Avoid sock_accept(): if canceled, it can lose a connection that it has already accepted.
        asyncio.get_running_loop().add_reader(self._socket, self._accept)

    async def close(self) -> None:
        """Close all connections, and remove the socket."""
        asyncio.get_running_loop().remove_reader(self._socket)
        # Let each new task start first: one that is canceled before it runs would leak its socket.
        await asyncio.sleep(0)
        tasks = tuple(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._socket.close()
        self._directory.cleanup()

    def _accept(self) -> None:
        with suppress(OSError):  # gRPC will reconnect
            client_socket, _ = self._socket.accept()
            task = asyncio.ensure_future(self._serve_connection(client_socket))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _serve_connection(self, client_socket: socket.socket) -> None:
        """Forward one connection until either side closes it. gRPC reconnects if it needs to."""
        reader, writer = await asyncio.open_unix_connection(sock=client_socket)
        try:
            await self._relay(reader, writer)
        except OSError:
            pass  # gRPC sees its connection close, and `diagnose` works out why
        finally:
            writer.close()

    async def _relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        member_reader, member_writer = await asyncio.open_connection(
            self._endpoint.host,
            self._endpoint.port,
            ssl=self._context,
            server_hostname=self._tls.name_of(self._endpoint.host),
        )
        copies = [
            asyncio.ensure_future(_copy(reader, member_writer)),
            asyncio.ensure_future(_copy(member_reader, writer)),
        ]
        try:
            await asyncio.wait(copies, return_when=asyncio.FIRST_COMPLETED)
        finally:
            member_writer.transport.abort()  # first, because close() can cancel the wait below
            for copy in copies:
                copy.cancel()
            await asyncio.gather(*copies, return_exceptions=True)


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while chunk := await reader.read(MAX_CHUNK_BYTES):
        writer.write(chunk)
        await writer.drain()


def _create_private_directory() -> tempfile.TemporaryDirectory[str]:
    try:
        return tempfile.TemporaryDirectory(prefix="lockdoctor-")
    except OSError as error:
        raise _socket_error(error) from error


def _socket_error(error: OSError) -> ConfigError:
    return ConfigError(
        "Cannot create the socket that --insecure-skip-tls-verify needs in"
        f" {tempfile.gettempdir()}: {error.strerror or error}. Set TMPDIR to another directory."
    )


Options: TypeAlias = "list[tuple[str, int | str]]"
"""gRPC channel options, as (name, value) pairs."""

MIN_KEEPALIVE_TIME_S = 10.0
"""
The minimum keepalive time, to match etcdctl: grpc-go raises any lower value to this.

Source: grpc-go's dialoptions.go.
"""


class KeepAlive(Struct, frozen=True):
    """gRPC keepalive: ping after `time_s` of silence, and wait `timeout_s` for the reply."""

    time_s: float
    timeout_s: float

    def options(self) -> Options:
        """Return these settings as channel options."""
        return [
            ("grpc.keepalive_time_ms", int(max(self.time_s, MIN_KEEPALIVE_TIME_S) * 1000)),
            ("grpc.keepalive_timeout_ms", int(self.timeout_s * 1000)),
            # gRPC uses this limit for each ping; the default is 60 s.
            ("grpc.http2.ping_timeout_ms", int(self.timeout_s * 1000)),
            # Otherwise gRPC stops after two pings, and a watch can be silent for longer.
            ("grpc.http2.max_pings_without_data", 0),
        ]


class Member:
    """The gRPC channel to one endpoint, with stubs for etcd's services."""

    def __init__(
        self,
        endpoint: Endpoint,
        tls: TlsFiles,
        dial_timeout_s: float,
        keepalive: KeepAlive | None = None,
    ) -> None:
        """Create the channel. It connects on the first call, and reconnects by itself."""
        self.endpoint = endpoint
        self.tls = tls
        self.dial_timeout_s = dial_timeout_s
        skips_verification = endpoint.uses_tls and not tls.is_verified
        self._relay = Relay(endpoint, tls) if skips_verification else None
        options = _channel_options(dial_timeout_s) + (keepalive.options() if keepalive else [])
        self.channel = _channel(endpoint, tls, options, self._relay)
        channel = logged_channel(self.channel, endpoint)
        self.kv = stubs.KVStub(channel)
        self.lease = stubs.LeaseStub(channel)
        self.watch = stubs.WatchStub(channel)
        self.auth = stubs.AuthStub(channel)
        self.cluster = stubs.ClusterStub(channel)
        self.maintenance = stubs.MaintenanceStub(channel)
        self.shows_status = True
        """False once the member has denied its status to this user."""
        self.is_grpc_proxy: bool | None = None
        """None until `Connection.is_grpc_proxy` has checked."""

    async def close(self) -> None:
        await self.channel.close()
        if self._relay is not None:
            await self._relay.close()


def _channel(endpoint: Endpoint, tls: TlsFiles, options: Options, relay: Relay | None) -> Any:
    if relay is not None:
        authority = ("grpc.default_authority", endpoint.target.removeprefix("dns:///"))
        return grpc.aio.insecure_channel(relay.target, options=[*options, authority])
    if not endpoint.uses_tls:
        return grpc.aio.insecure_channel(endpoint.target, options=options)
    tls.context()  # validates the files, which gRPC would not do
    cert, key = tls.client_pair()
    credentials = grpc.ssl_channel_credentials(tls.roots(), key, cert)
    if tls.server_name is not None:
        options = [*options, ("grpc.ssl_target_name_override", tls.server_name)]
    return grpc.aio.secure_channel(endpoint.target, credentials, options=options)


def _channel_options(dial_timeout_s: float) -> Options:
    return [
        # A list of 350,000 leases exceeds gRPC's limit of 4 MiB.
        ("grpc.max_receive_message_length", -1),
        # Always connect to etcd directly, ignoring any proxy in the environment.
        ("grpc.enable_http_proxy", 0),
        ("grpc.use_local_subchannel_pool", 1),
        # A restarted member must be found within a call's timeout.
        ("grpc.initial_reconnect_backoff_ms", 100),
        ("grpc.min_reconnect_backoff_ms", int(dial_timeout_s * 1000)),
        ("grpc.max_reconnect_backoff_ms", 1000),
    ]
