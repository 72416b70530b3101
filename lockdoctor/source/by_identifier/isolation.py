"""
Runs a generator in a child process, so that a hang, a crash or a leak in it cannot cost the report.

tree-sitter's grammars are native code. No timeout or signal handler of ours runs while one of them
does, and a segmentation fault in one ends the whole process.
"""

import contextlib
import io
import logging
import os
import pickle
import resource
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterable
from typing import Any
lazy import ctypes  # some builds of Python lack it

from msgspec import Struct

from lockdoctor.runtime.program import find_python

MAX_MEMORY_BYTES = 700 << 20
"""The child's address space. With its parent, it stays under 1 GB. macOS ignores this limit."""

MAX_LIFETIME_S = 30
"""The child ends itself after this long, in case its parent is stopped or gone."""

OUT_OF_TIME = "ran out of time"

_POLL_INTERVAL_S = 0.05
_EXIT_WAIT_S = 1.0
"""How long a killed child gets to exit. One that is stuck on a dead NFS mount never does."""

_OUT_OF_MEMORY_STATUS = 12
_PR_SET_PDEATHSIG = 1
_GREETING = b"\n"

_START_CHILD = f"import sys; sys.path[:] = sys.argv[1:]; from {__name__} import serve; serve()"
"""The single-file build is only importable through its parent's `sys.path`."""

_LOG = logging.getLogger(__name__)


class ChildOutput[T](Struct, frozen=True):
    """What a generator yielded, and why it did not finish."""

    results: list[T]
    failure: str = ""
    """The rest of a sentence, such as `ran out of time`; empty if the generator finished."""


def run_isolated[T](
    work: Callable[[], Iterable[T]], has_time: Callable[[], bool]
) -> ChildOutput[T]:
    """
    Return what a generator yields in a child process. After a failure, that is a part of it.

    Args:
        work: It is pickled, and so are its results. None marks their end.
        has_time: The child is killed as soon as this returns False.
    """
    try:
        child = _start_child()
    except OSError as error:
        return ChildOutput([], f"could not start ({error.strerror})")
    request, output = pickle.dumps(work), list[bytes]()
    # `communicate` would block on a child that is stopped, and cannot resume after a timeout.
    talk = threading.Thread(target=lambda: output.extend(child.communicate(request)), daemon=True)
    try:
        talk.start()
        while talk.is_alive() and has_time():
            talk.join(_POLL_INTERVAL_S)
        status = child.returncode
    finally:
        child.kill()
    talk.join(_EXIT_WAIT_S)
    written, errors = output or (b"", b"")
    if errors:
        _LOG.debug("the search of --source wrote: %s", errors.decode(errors="replace"))
    results, is_complete = _load_results(written.removeprefix(_GREETING))
    return ChildOutput(results, "" if is_complete else _describe_exit(status))


def _start_child() -> subprocess.Popen[bytes]:
    # The working directory is often the user's source, and no module may be imported from there.
    return subprocess.Popen(  # our own interpreter and code
        [*find_python(), "-P", "-c", _START_CHILD, *sys.path],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        # This makes Python use posix_spawn. A fork is unsafe while gRPC has threads.
        close_fds=False,
    )


def _load_results(output: bytes) -> tuple[list[Any], bool]:
    """Return the results that a child has written, and whether those are all."""
    results, reader = [], pickle.Unpickler(io.BytesIO(output))  # noqa: S301  # from our own child
    with contextlib.suppress(Exception):  # the child may have died in the middle of a result
        while (result := reader.load()) is not None:
            results.append(result)
        return results, True
    return results, False


def _describe_exit(status: int | None) -> str:
    """Say why a child failed. `status` is None if it was still running."""
    if status is None or status == -signal.SIGALRM:
        return OUT_OF_TIME
    if status == _OUT_OF_MEMORY_STATUS:
        return "ran out of memory"
    if status == -signal.SIGKILL:  # as the kernel does at a container's memory limit
        return "was killed, or ran out of memory"
    if status < 0:
        return f"crashed ({signal.strsignal(-status)})"
    return "crashed (--debug shows why)"


def serve() -> None:
    """Be the child: run the generator that is pickled on stdin, and write its results to stdout."""
    _end_with_parent()
    _lower_limit(resource.RLIMIT_CORE, 0)
    _lower_limit(resource.RLIMIT_AS, MAX_MEMORY_BYTES)
    # One pickler writes a result only once, even if thousands of locks share it.
    writer = pickle.Pickler(sys.stdout.buffer)
    try:
        for result in pickle.load(sys.stdin.buffer)():  # noqa: S301  # from our own parent
            writer.dump(result)
            sys.stdout.flush()
        writer.dump(None)
        sys.stdout.flush()
    except MemoryError:
        os._exit(_OUT_OF_MEMORY_STATUS)
    os._exit(0)  # freeing the syntax trees would only take time


def _end_with_parent() -> None:
    """Have the kernel end this process, since native code may never return to Python."""
    signal.signal(signal.SIGALRM, signal.SIG_DFL)
    signal.alarm(MAX_LIFETIME_S)
    with contextlib.suppress(ImportError, OSError, AttributeError):  # only Linux has prctl
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
    os.write(sys.stdout.fileno(), _GREETING)  # this fails if the parent died before that call


def _lower_limit(kind: int, limit: int) -> None:
    soft, hard = resource.getrlimit(kind)
    if soft == resource.RLIM_INFINITY or soft > limit:
        with contextlib.suppress(ValueError, OSError):  # macOS can refuse a limit on memory
            resource.setrlimit(kind, (limit, hard))
