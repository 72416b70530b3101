"""Fetch pages from `lockdoctor serve` at a fixed time, then stop it."""

import signal
import socket
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import pytest

from tests.golden.record.readable import readable
from tests.golden.record.shell import Shell

WITHIN_S = 60.0


@contextmanager
def visitor(shell: Shell, paths: Mapping[str, str], *, after_s: float) -> Iterator[None]:
    """Record the response for each path after the server has run for `after_s`."""
    listeners: list[socket.socket] = []
    listen, is_time = socket.create_server, shell.clock.stand_at(shell.clock.now() + after_s)
    responses: dict[str, str] = {}

    def create_server(*args: Any, **options: Any) -> socket.socket:
        listeners.append(listen(*args, **options))
        return listeners[-1]

    def visit() -> None:
        try:
            if is_time.wait(WITHIN_S):
                url = f"http://127.0.0.1:{listeners[0].getsockname()[1]}/"
                responses.update({page: _fetch(url + path) for page, path in paths.items()})
        finally:
            signal.raise_signal(signal.SIGTERM)

    thread = threading.Thread(target=visit)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(socket, "create_server", create_server)
        thread.start()
        yield
    thread.join()
    for page, path in paths.items():
        shell.add(page, f"GET /{path}", readable(responses[page]))


def _fetch(url: str) -> str:
    try:
        with urllib.request.urlopen(url, timeout=WITHIN_S) as response:  # noqa: S310  # our own server
            return str(response.read(), "utf-8")
    except urllib.error.HTTPError as error:
        with error:
            return f"{error.code} {error.reason}\n{error.read().decode()}"
