"""Log each call to etcd for --verbose, but no key, value, credential or server message."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

import grpc
import grpc.aio

from lockdoctor.etcd.connection.endpoints import Endpoint
from lockdoctor.etcd.connection.errors import one_line

LOG = logging.getLogger("lockdoctor.etcd")

_LOOKUP_METHOD = "Lease/LeaseTimeToLive"

_lookup_log: ContextVar[LookupLog | None] = ContextVar("lookup_log", default=None)
"""The summary that counts the current task's lookups, if it has one."""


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
        if method == _LOOKUP_METHOD and (summary := _lookup_log.get()):
            summary.add(endpoint, outcome)
        else:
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

    def collect(self) -> None:
        """Count the current task's lookups here from now on, instead of logging each."""
        _lookup_log.set(self)

    def add(self, endpoint: Endpoint, outcome: str) -> None:
        """Count one lookup by its endpoint and outcome."""
        self._status_counts.setdefault(endpoint, Counter())[outcome] += 1

    def write(self) -> None:
        """Log one line for each endpoint that was asked."""
        for endpoint, counts in self._status_counts.items():
            outcome = ", ".join(f"{count} {name}" for name, count in counts.most_common())
            _log_call(f"{_LOOKUP_METHOD} x {counts.total()}", endpoint, outcome, self._started_at)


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
    address = one_line(endpoint.address)
    took_ms = (_now() - started_at) * 1000
    LOG.info("%s at %s: %s after %.1f ms", method, address, outcome, took_ms)
