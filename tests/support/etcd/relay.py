"""A TCP relay in front of etcd that can inspect, delay or redirect traffic."""

import contextlib
import socket
import threading
from collections.abc import Callable
from types import TracebackType
from typing import final

CHUNK_BYTES = 1 << 16
JOIN_TIMEOUT_S = 5.0

Hook = Callable[[bytes], object]
"""
Called with each chunk before it is forwarded.

Blocking in the hook delays the stream, and raising OSError breaks the connection.
"""


@final
class Relay:
    """Forwards connections to an upstream that can be changed at any time."""

    def __init__(self, upstream: str) -> None:
        """
        Listen on a free port, for an upstream given as host:port.

        A gRPC client sends a method's path uncompressed on its first use in a connection, so
        b"KV/Txn" in a request identifies a write.
        """
        self.upstream = upstream
        """The address that new connections are forwarded to."""
        self.on_request: Hook = lambda _: None
        self.on_answer: Hook = lambda _: None
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._sockets: list[socket.socket] = []
        self._threads: list[threading.Thread] = []
        self._lock = threading.Lock()

    @property
    def address(self) -> str:
        """The host:port that clients connect to."""
        host, port = self._listener.getsockname()
        return f"{host}:{port}"

    def swap(self, upstream: str) -> None:
        """Break all connections, and forward new ones to another server."""
        self.upstream = upstream
        self.cut()

    def cut(self) -> None:
        """Break all connections."""
        with self._lock:
            broken, self._sockets = self._sockets, []
        for sock in broken:
            with contextlib.suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)

    def __enter__(self) -> Relay:
        """Start accepting connections."""
        self._start(self._accept)
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """Close all connections and join the threads."""
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self.cut()
        for thread in self._threads:
            thread.join(JOIN_TIMEOUT_S)

    def _accept(self) -> None:
        while True:
            try:
                client, _ = self._listener.accept()
            except OSError:
                return
            host, _, port = self.upstream.rpartition(":")
            try:
                server = socket.create_connection((host, int(port)))
            except OSError:
                client.close()
                continue
            with self._lock:
                self._sockets += [client, server]
            self._start(self._serve, client, server)

    def _start(self, work: Callable[..., None], *args: socket.socket) -> None:
        thread = threading.Thread(target=work, args=args, daemon=True)
        self._threads.append(thread)
        thread.start()

    def _serve(self, client: socket.socket, server: socket.socket) -> None:
        with client, server:
            answers = (server, client, lambda: self.on_answer)
            back = threading.Thread(target=self._pass, args=answers)
            back.start()
            self._pass(client, server, lambda: self.on_request)
            back.join()

    def _pass(
        self, source: socket.socket, sink: socket.socket, get_hook: Callable[[], Hook]
    ) -> None:
        with contextlib.suppress(OSError):
            while chunk := source.recv(CHUNK_BYTES):
                with self._lock:  # a hook set after a cut must not see what was sent before it
                    if source not in self._sockets:
                        break
                    hook = get_hook()
                hook(chunk)
                sink.sendall(chunk)
        for sock in (source, sink):
            with contextlib.suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)
