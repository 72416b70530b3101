"""Keeps a failed test from waiting for its child processes, or leaving them behind."""

import os
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

CLEANUP_S = 20
"""How long a test that has timed out may take to clean up, before it is interrupted again."""


@contextmanager
def children_killed_on_failure() -> Iterator[None]:
    """
    Kill the processes started in the block, with their descendants, if it raises or times out.

    pytest-timeout only raises in the test, whose cleanup, such as `Popen.__exit__`, would then wait
    for a hung child forever. Servers that fixtures started earlier are left alone.
    """
    if not hasattr(time, "CLOCK_BOOTTIME"):  # not Linux, so there is no /proc
        yield
        return
    started_tick = int(time.clock_gettime(time.CLOCK_BOOTTIME) * os.sysconf("SC_CLK_TCK"))
    fail_test = signal.getsignal(signal.SIGALRM)

    def time_out(*args) -> None:
        _kill_children(started_tick)
        signal.setitimer(signal.ITIMER_REAL, CLEANUP_S)
        fail_test(*args)

    if callable(fail_test):
        signal.signal(signal.SIGALRM, time_out)  # pytest-timeout resets it after the test
    try:
        yield
    except BaseException:
        _kill_children(started_tick)
        raise


def _kill_children(since_tick: int) -> None:
    children: dict[int, list[int]] = {}
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):  # it has exited
            fields = stat.read_bytes().rpartition(b")")[2].split()
            parent, started_tick = int(fields[1]), int(fields[19])  # see proc_pid_stat(5)
            if started_tick >= since_tick:
                children.setdefault(parent, []).append(int(stat.parent.name))
    pending = children.get(os.getpid(), [])
    while pending:
        pid = pending.pop()
        pending += children.get(pid, [])
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
