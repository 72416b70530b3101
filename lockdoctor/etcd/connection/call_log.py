"""Log each call to etcd for --verbose, but no key, value, credential or server message."""

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any

import grpc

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
    """Log the outcome and duration of the request in this block, if logging is on."""
    if not is_logging():
        yield
        return
    started_at = _now()
    outcome = "OK"
    try:
        yield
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

    @contextmanager
    def collecting(self) -> Iterator[None]:
        """Count the lookups that this block and its tasks start, instead of logging each."""
        token = _lookup_log.set(self)
        try:
            yield
        finally:
            _lookup_log.reset(token)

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
        return partial(
            self._start, _method_name(path), self._channel.unary_unary(path, **serializers)
        )

    def stream_stream(self, path: str, **serializers: Any) -> Callable[..., Any]:
        return partial(
            self._start, _method_name(path), self._channel.stream_stream(path, **serializers)
        )

    def _start(self, method: str, start: Callable[..., Any], *request: Any, **options: Any) -> Any:
        """Start a call that is logged, or counted in the lookups' summary, when it ends."""
        started_at = _now()
        summary = _lookup_log.get() if method == _LOOKUP_METHOD else None

        def log(done: Any) -> None:
            if summary:
                summary.add(self._endpoint, _status_name(done))
            else:
                _log_call(method, self._endpoint, _status_name(done), started_at)

        call = start(*request, **options)
        call.add_done_callback(log)
        return call

    def __getattr__(self, name: str) -> Any:
        return getattr(self._channel, name)


def _now() -> float:
    return asyncio.get_running_loop().time()


def _method_name(path: str) -> str:
    return path.rpartition(".")[2]  # /etcdserverpb.KV/Range becomes KV/Range


def _status_name(call: Any) -> str:
    """Return the name of a finished call's status code."""
    # code() is a coroutine, but this runs in a callback that cannot await. The call has finished,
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
