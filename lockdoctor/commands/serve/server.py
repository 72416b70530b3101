"""Run the HTTP server alongside the scans, and apply config reloads to both."""

import asyncio
import ipaddress
import logging
import os
import re
import socket
from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path

import msgspec
import uvicorn
from starlette.types import ASGIApp

from lockdoctor.commands.serve.app import create_app
from lockdoctor.commands.serve.auth import AccessMiddleware
from lockdoctor.commands.serve.board import Board
from lockdoctor.commands.serve.metrics import Exporter
from lockdoctor.commands.serve.monitors import Monitors
from lockdoctor.commands.serve.public_url import PublicUrl
from lockdoctor.commands.serve.reload import Reloader
from lockdoctor.commands.serve.web_config import TlsConfig, WebConfig, tls_context
from lockdoctor.core.formatting import safe
from lockdoctor.core.interfaces import Clock, StopRequest
from lockdoctor.errors import ConfigError, InputError, LockdoctorError
from lockdoctor.etcd.connection.tls import load_key_pair

logger = logging.getLogger(__name__)

SHUTDOWN_GRACE_S = 1
"""How long responses in flight may take at shutdown."""

MAX_PORT = 65535


def listen(address: str) -> socket.socket:
    """
    Open a listening socket on HOST:PORT.

    Raises:
        ConfigError: The address is invalid, or cannot be bound.
    """
    host, colon, port = address.rpartition(":")
    host = host.removeprefix("[").removesuffix("]")
    if not colon or not port.isdecimal() or int(port) > MAX_PORT:
        # Guess what was meant, such as a bare port or a URL, to suggest it in the error.
        match = re.fullmatch(r"(?:\w+:/+)?(?:([\w.-]+):)?(\d{1,5})/?", address.strip())
        host, port = (match[1] or "127.0.0.1", match[2]) if match else ("127.0.0.1", "9817")
        raise ConfigError(f"--listen {address} is not HOST:PORT. Write --listen {host}:{port}")
    try:
        family, *_, socket_address = socket.getaddrinfo(
            host or None, int(port), type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )[0]
        listener = socket.create_server(socket_address[:2], family=family, backlog=128)
    except OSError as error:
        # A gaierror's errno is an EAI_* code, which os.strerror() does not know.
        is_dns_error = isinstance(error, socket.gaierror)
        reason = error.strerror if is_dns_error else os.strerror(error.errno or 0)
        raise ConfigError(
            f"Cannot listen on {address}: {reason}. Use another --listen HOST:PORT."
        ) from error
    # Accepted connections inherit TCP_NODELAY. Without it, a response body waits 40ms for the
    # client to acknowledge the headers. asyncio sets it only on sockets that were created with an
    # explicit protocol.
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return listener


async def serve(
    reloader: Reloader,
    listener: socket.socket,
    clock: Clock,
    stop: StopRequest,
    max_series: int = 100,
    urls: Sequence[PublicUrl] = (),
) -> None:
    """
    Run the scans and the HTTP server until a stop is requested.

    Args:
        reloader: Provides the clusters and the access settings, and their reloads.
        listener: A socket from `listen`.
        stop: Shuts everything down within 2s.
        max_series: How many findings may have a time series of their own.
        urls: The URLs under which a reverse proxy serves the pages.
    """
    board = Board(Exporter(max_series), clock.now())
    monitors = Monitors(board, clock)
    server = _Server(reloader.setup.web, listener, create_app(board, monitors, clock), urls)
    await monitors.apply_sources(reloader.setup.sources)
    serving = asyncio.ensure_future(server.serve([listener]))
    reloading = asyncio.ensure_future(_apply_reloads(reloader, server, monitors, board))
    stopping = asyncio.ensure_future(stop.wait_requested())
    try:
        await asyncio.wait({stopping, reloading, serving}, return_when=asyncio.FIRST_COMPLETED)
        if reloading.done():
            reloading.result()  # it only ends on an unexpected error; raise that
    finally:
        stopping.cancel()
        reloading.cancel()
        # Event streams never finish on their own, so end them before waiting for responses.
        board.close()
        server.should_exit = True
        await asyncio.gather(monitors.stop_all(), serving)


async def _apply_reloads(
    reloader: Reloader, server: _Server, monitors: Monitors, board: Board
) -> None:
    """Apply each reloaded setup to the server and the scans, and record whether that worked."""
    while True:
        problem: str | None
        try:
            setup = await reloader.wait_for_reload()
        except LockdoctorError as error:
            problem = f"Reload failed, keeping the previous config: {safe(str(error))}"
        else:
            problem = server.apply_web_config(setup.web)
            await monitors.apply_sources(setup.sources)
        if problem:
            logger.error("%s", problem)
        board.record_reload(problem)


class _Server(uvicorn.Server):
    """A uvicorn server that leaves signals to us, and can apply a reloaded web config."""

    def __init__(
        self, web: WebConfig, listener: socket.socket, app: ASGIApp, urls: Sequence[PublicUrl]
    ) -> None:
        is_local = ipaddress.ip_address(listener.getsockname()[0]).is_loopback
        self._access = AccessMiddleware(app, web, urls, is_local=is_local)
        config = uvicorn.Config(
            self._access,
            log_config=None,
            access_log=False,
            lifespan="off",
            server_header=False,
            timeout_graceful_shutdown=SHUTDOWN_GRACE_S,
        )
        config.load()
        logging.getLogger("uvicorn.error").setLevel(logging.ERROR)  # don't log each bad request
        config.ssl = self._tls = tls_context(web.tls) if web.tls else None
        super().__init__(config)
        self._initial_tls = web.tls

    def apply_web_config(self, web: WebConfig) -> str | None:
        """Apply reloaded users, headers and certificate; return what did not apply, and why."""
        self._access.web = web
        if web.tls and self._tls:
            try:
                load_key_pair(self._tls, web.tls.cert_file, web.tls.key_file)
            except (OSError, InputError) as error:  # the files changed since their validation
                return f"Cannot load the new certificate: {error}"
        if _fixed_settings(web.tls) != _fixed_settings(self._initial_tls):
            return (
                "The new TLS settings are not in effect: only the certificate can be reloaded."
                " Restart lockdoctor serve."
            )
        return None

    def capture_signals(self) -> AbstractContextManager[None]:  # type: ignore[override]  # a generator there
        """Install no signal handlers, unlike uvicorn: the caller handles signals."""
        return nullcontext()


def _fixed_settings(tls: TlsConfig | None) -> TlsConfig | None:
    """Return the TLS settings that a running server cannot change: all but its certificate."""
    return tls and msgspec.structs.replace(tls, cert_file=Path(), key_file=Path())
