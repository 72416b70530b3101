"""A local TLS relay that implements --insecure-skip-tls-verify, which gRPC for Python lacks."""

import asyncio
import socket
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path

from lockdoctor.errors import ConfigError
from lockdoctor.etcd.connection.endpoints import Endpoint
from lockdoctor.etcd.connection.tls import TlsSettings

ALPN = "h2"

MAX_CHUNK_BYTES = 1 << 16


class TlsRelay:
    """
    Forwards a Unix socket to a member over TLS, without verifying its certificate.

    gRPC for Python always verifies certificates, but Python's ssl module can skip that. The Unix
    socket is plaintext, and the connection behind it may use this user's client certificate, so the
    socket is in a directory that only this user can enter.
    """

    def __init__(self, endpoint: Endpoint, tls: TlsSettings) -> None:
        """Start listening. This needs a running event loop."""
        self._endpoint = endpoint
        self._tls = tls
        self._context = tls.create_context()
        self._context.set_alpn_protocols([ALPN])
        with ExitStack() as cleanup:
            try:
                directory = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="lockdoctor-"))
                path = Path(directory) / "etcd"
                self._socket = cleanup.enter_context(socket.socket(socket.AF_UNIX))
                self._socket.bind(str(path))
            except OSError as error:
                raise ConfigError(
                    "Cannot create the socket that --insecure-skip-tls-verify needs in"
                    f" {tempfile.gettempdir()}: {error.strerror or error}."
                    " Set TMPDIR to another directory."
                ) from error
            self._cleanup = cleanup.pop_all()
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
        self._cleanup.close()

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
            server_hostname=self._tls.expected_name(self._endpoint.host),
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
