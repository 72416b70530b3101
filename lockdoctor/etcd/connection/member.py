"""One endpoint: its channel, and etcd's services on it."""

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

# Logs each call to etcd: its method, endpoint, outcome and duration.
#
# A line has nothing of what a call carries: no key, value, user, password or token, and none of the
# server's own words, which may repeat them. Without --verbose no call passes through this module.


LOG = logging.getLogger("lockdoctor.etcd")

_STATUS_NAMES = {code.value[0]: code.name for code in grpc.StatusCode}


def is_logging() -> bool:
    """Return whether calls are logged."""
    return LOG.isEnabledFor(logging.INFO)


@contextmanager
def logged_call(method: str, endpoint: Endpoint) -> Iterator[None]:
    """Log the call that is made within the context, where calls are logged."""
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
        _write(method, endpoint, outcome, started_at)


def logged_channel(channel: Any, endpoint: Endpoint) -> Any:
    """Return the channel to make stubs of: one that logs, where calls are logged."""
    return _LoggedChannel(channel, endpoint) if is_logging() else channel


class LookupLog:
    """Counts the answers of one batch of lookups, which are too many for a line each."""

    def __init__(self) -> None:
        """Begin when the first lookup is sent."""
        self._started_at = _now()
        self._answers: dict[Endpoint, Counter[str]] = {}

    def add(self, endpoint: Endpoint, statuses: Iterable[int]) -> None:
        """Count answers of one endpoint by gRPC's numbers of their statuses."""
        names = (_STATUS_NAMES.get(status, str(status)) for status in statuses)
        self._answers.setdefault(endpoint, Counter()).update(names)

    def write(self, method: str) -> None:
        """Write one line for each endpoint that has answered."""
        for endpoint, answers in self._answers.items():
            outcome = ", ".join(f"{number} {name}" for name, number in answers.most_common())
            _write(f"{method} x {answers.total()}", endpoint, outcome, self._started_at)


class _LoggedChannel:
    """A channel whose calls are logged; it has what etcd's services need of one."""

    def __init__(self, channel: Any, endpoint: Endpoint) -> None:
        self._channel = channel
        self._endpoint = endpoint

    def unary_unary(self, path: str, **serializers: Any) -> Callable[..., Any]:
        call = self._channel.unary_unary(path, **serializers)

        async def logged(request: Any, **options: Any) -> Any:
            with logged_call(_method(path), self._endpoint):
                return await call(request, **options)

        return logged

    def stream_stream(self, path: str, **serializers: Any) -> Callable[..., Any]:
        """Log a stream when it has ended."""
        start = self._channel.stream_stream(path, **serializers)

        def logged(**options: Any) -> Any:
            started_at = _now()
            call = start(**options)
            call.add_done_callback(
                lambda done: _write(_method(path), self._endpoint, _outcome(done), started_at)
            )
            return call

        return logged

    def __getattr__(self, name: str) -> Any:
        return getattr(self._channel, name)


def _now() -> float:
    return asyncio.get_running_loop().time()


def _method(path: str) -> str:
    return path.rpartition(".")[2]  # KV/Range of /etcdserverpb.KV/Range


def _outcome(call: Any) -> str:
    """Name the status of a stream that has ended: its code is there without waiting."""
    sample = call.code()
    try:
        sample.send(None)
    except StopIteration as answer:
        return str(answer.value.name)
    finally:
        sample.close()
    return "ENDED"


def _write(method: str, endpoint: Endpoint, outcome: str, started_at: float) -> None:
    # Not the endpoint's text: only host and port are certain to be no secret.
    address = one_line(endpoint.target.removeprefix("dns:///"))
    took_ms = (_now() - started_at) * 1000
    LOG.info("%s at %s: %s after %.1f ms", method, address, outcome, took_ms)


ALPN = "h2"
PIECE = 1 << 16
"""Maximum bytes in one read."""


class Relay:
    """
    Passes bytes between a Unix socket and a member over unverified TLS.

    gRPC for Python always verifies each certificate; Python's ssl module can skip that. The Unix
    socket is without TLS, in a folder that only this user can enter: the connection to the member
    might use this user's client certificate.
    """

    def __init__(self, endpoint: Endpoint, tls: TlsFiles) -> None:
        """Start to listen; an event loop must run."""
        self._endpoint = endpoint
        self._tls = tls
        self._context = tls.context()
        self._context.set_alpn_protocols([ALPN])
        self._folder = _folder()
        path = Path(self._folder.name) / "etcd"
        self._socket = socket.socket(socket.AF_UNIX)
        try:
            self._socket.bind(str(path))
        except OSError as error:
            self._socket.close()
            self._folder.cleanup()
            raise _no_socket(error) from error
        self._socket.listen()
        self.target = f"unix:{path}"
        """The target for gRPC."""
        self._calls: set[asyncio.Task[None]] = set()
        self._socket.setblocking(False)
        # Not sock_accept(): cancelled, it can lose a connection that it has accepted.
        asyncio.get_running_loop().add_reader(self._socket, self._accept)

    async def close(self) -> None:
        """Close all connections."""
        asyncio.get_running_loop().remove_reader(self._socket)
        # The wait lets each new call begin: one that is cancelled before would leave its socket.
        await asyncio.sleep(0)
        calls = tuple(self._calls)
        for call in calls:
            call.cancel()
        await asyncio.gather(*calls, return_exceptions=True)
        self._socket.close()
        self._folder.cleanup()

    def _accept(self) -> None:
        with suppress(OSError):  # gRPC connects again
            near, _ = self._socket.accept()
            task = asyncio.ensure_future(self._connect(near))
            self._calls.add(task)
            task.add_done_callback(self._calls.discard)

    async def _connect(self, near: socket.socket) -> None:
        """Pass bytes until one side closes; gRPC reconnects where it must."""
        reader, writer = await asyncio.open_unix_connection(sock=near)
        try:
            await self._relay(reader, writer)
        except OSError:
            pass  # gRPC sees the end of its connection, and the probe finds the reason
        finally:
            writer.close()

    async def _relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        far_reader, far_writer = await asyncio.open_connection(
            self._endpoint.host,
            self._endpoint.port,
            ssl=self._context,
            server_hostname=self._tls.name_of(self._endpoint.host),
        )
        copies = [
            asyncio.ensure_future(_copy(reader, far_writer)),
            asyncio.ensure_future(_copy(far_reader, writer)),
        ]
        try:
            await asyncio.wait(copies, return_when=asyncio.FIRST_COMPLETED)
        finally:
            far_writer.transport.abort()  # first, since close() can cancel the wait below
            for copy in copies:
                copy.cancel()
            await asyncio.gather(*copies, return_exceptions=True)


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while piece := await reader.read(PIECE):
        writer.write(piece)
        await writer.drain()


def _folder() -> tempfile.TemporaryDirectory[str]:
    try:
        return tempfile.TemporaryDirectory(prefix="lockdoctor-")
    except OSError as error:
        raise _no_socket(error) from error


def _no_socket(error: OSError) -> ConfigError:
    return ConfigError(
        "Cannot create the socket that --insecure-skip-tls-verify needs in"
        f" {tempfile.gettempdir()}: {error.strerror or error}. Set TMPDIR to another directory."
    )


Options: TypeAlias = "list[tuple[str, int | str]]"
"""Options of a channel, by gRPC's names."""

MIN_KEEPALIVE_TIME_S = 10.0
"""
Minimum keepalive time of etcdctl too. Source: grpc-go's dialoptions.go.

gRPC for Go raises a lower value to this one.
"""


class KeepAlive(Struct, frozen=True):
    """The time after which a silent connection is pinged, and the maximum reply time."""

    time_s: float
    timeout_s: float

    def options(self) -> Options:
        """Return the keepalive options of a channel."""
        return [
            ("grpc.keepalive_time_ms", int(max(self.time_s, MIN_KEEPALIVE_TIME_S) * 1000)),
            ("grpc.keepalive_timeout_ms", int(self.timeout_s * 1000)),
            # gRPC uses this limit for each ping; the default is 60 s.
            ("grpc.http2.ping_timeout_ms", int(self.timeout_s * 1000)),
            # Otherwise gRPC stops after two pings, and a watch can be silent for longer.
            ("grpc.http2.max_pings_without_data", 0),
        ]


class Member:
    """The channel to one endpoint, and etcd's services on it."""

    def __init__(
        self,
        endpoint: Endpoint,
        tls: TlsFiles,
        dial_timeout_s: float,
        keepalive: KeepAlive | None = None,
    ) -> None:
        """Open the channel, which connects with its first call and reconnects."""
        self.endpoint = endpoint
        self.tls = tls
        self.dial_timeout_s = dial_timeout_s
        skips = endpoint.uses_tls and not tls.is_verified
        self._relay = Relay(endpoint, tls) if skips else None
        options = _options(dial_timeout_s) + (keepalive.options() if keepalive else [])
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
        """None until Connection.is_grpc_proxy has asked."""

    async def close(self) -> None:
        """Close the channel."""
        await self.channel.close()
        if self._relay is not None:
            await self._relay.close()


def _channel(endpoint: Endpoint, tls: TlsFiles, options: Options, relay: Relay | None) -> Any:
    if relay is not None:
        authority = ("grpc.default_authority", endpoint.target.removeprefix("dns:///"))
        return grpc.aio.insecure_channel(relay.target, options=[*options, authority])
    if not endpoint.uses_tls:
        return grpc.aio.insecure_channel(endpoint.target, options=options)
    tls.context()  # raises errors on the files, which gRPC would not
    cert, key = tls.client_pair()
    credentials = grpc.ssl_channel_credentials(tls.roots(), key, cert)
    if tls.server_name is not None:
        options = [*options, ("grpc.ssl_target_name_override", tls.server_name)]
    return grpc.aio.secure_channel(endpoint.target, credentials, options=options)


def _options(dial_timeout_s: float) -> Options:
    return [
        # A list of 350,000 leases exceeds gRPC's limit of 4 MiB.
        ("grpc.max_receive_message_length", -1),
        # etcd is called directly, never through a proxy from the environment.
        ("grpc.enable_http_proxy", 0),
        ("grpc.use_local_subchannel_pool", 1),
        # A restarted member must be found within a call's timeout.
        ("grpc.initial_reconnect_backoff_ms", 100),
        ("grpc.min_reconnect_backoff_ms", int(dial_timeout_s * 1000)),
        ("grpc.max_reconnect_backoff_ms", 1000),
    ]
