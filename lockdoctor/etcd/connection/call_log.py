"""Log each call to etcd for --verbose, but no key, value, credential or server message."""

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from functools import partial
from types import SimpleNamespace
from typing import Any

import grpc

from lockdoctor.etcd.connection.endpoints import Endpoint
from lockdoctor.etcd.connection.errors import one_line
from lockdoctor.etcd.protos import build_stub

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


def build_logged_stub(service: str, channel: Any, endpoint: Endpoint) -> SimpleNamespace:
    """Build a service's stub, whose calls are logged. If logging is off, they are not wrapped."""
    stub = build_stub(service, channel)
    if is_logging():
        for name, start in vars(stub).items():
            setattr(stub, name, partial(_start_call, f"{service}/{name}", endpoint, start))
    return stub


class LookupLog:
    """Summarizes a batch of lookups for the log, since there are too many for a line each."""

    def __init__(self) -> None:
        """Start timing the batch."""
        self._started_at = _now()
        self._status_counts: dict[Endpoint, Counter[str]] = {}

    def collecting(self) -> AbstractContextManager[object]:
        """Count the lookups that this block and its tasks start, instead of logging each."""
        return _lookup_log.set(self)

    def add(self, endpoint: Endpoint, outcome: str) -> None:
        """Count one lookup by its endpoint and outcome."""
        self._status_counts.setdefault(endpoint, Counter())[outcome] += 1

    def write(self) -> None:
        """Log one line for each endpoint that was asked."""
        for endpoint, counts in self._status_counts.items():
            outcome = ", ".join(f"{count} {name}" for name, count in counts.most_common())
            _log_call(f"{_LOOKUP_METHOD} x {counts.total()}", endpoint, outcome, self._started_at)


def _start_call(
    method: str, endpoint: Endpoint, start: Callable[..., Any], *request: Any, **options: Any
) -> Any:
    """Start a call that is logged, or counted in the lookups' summary, when it ends."""
    started_at = _now()
    summary = _lookup_log.get() if method == _LOOKUP_METHOD else None

    def log(done: Any) -> None:
        if summary:
            summary.add(endpoint, _status_name(done))
        else:
            _log_call(method, endpoint, _status_name(done), started_at)

    call = start(*request, **options)
    call.add_done_callback(log)
    return call


def _now() -> float:
    return asyncio.get_running_loop().time()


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
