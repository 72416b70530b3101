"""
What differs between Linux and macOS: file locks, the steady clock, the boot ID, /proc, and Python.

Each function tests for a behavior, not for a system's name. Signals and terminals need nothing
here, because lockdoctor uses only what both systems have. `.ci/run macos` emulates the differences.
"""

import contextlib
import errno
import fcntl
import sys
import time
from pathlib import Path
lazy import ctypes  # slow to load, and some builds of Python lack it

PROC = Path("/proc")
"""Where Linux describes its processes. macOS has no such directory."""

STEADY_CLOCK: int = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
"""
The clock that all processes of a boot share, and that keeps counting during a suspend.

On macOS that is CLOCK_MONOTONIC. `time.monotonic` stops during a suspend on both systems.
"""

MAX_LOCK_ATTEMPTS, LOCK_PAUSE_S = 100, 0.05
"""
How to poll for a file lock: five seconds in all. A run holds one for milliseconds, so a run that
still holds it after all attempts is hung.
"""


def read_boot_id() -> str | None:
    """Return the random ID that the kernel draws on every boot, or None if it is unreadable."""
    try:
        return (PROC / "sys/kernel/random/boot_id").read_text(encoding="ascii").strip() or None
    except OSError:
        return _read_sysctl(b"kern.bootsessionuuid")


def _read_sysctl(name: bytes) -> str | None:
    """Return a short string from macOS's kernel; None on a system that does not have it."""
    try:
        sysctlbyname = ctypes.CDLL(None).sysctlbyname
    except ImportError, OSError, AttributeError:
        return None
    buffer = ctypes.create_string_buffer(64)
    size = ctypes.c_size_t(len(buffer))
    if sysctlbyname(name, buffer, ctypes.byref(size), None, ctypes.c_size_t(0)) != 0:
        return None
    return buffer.value.decode("ascii", "replace") or None


def try_lock_file(fd: int, *, is_shared: bool = False) -> bool:
    """Lock a file or directory until `fd` is closed; return False if someone else has the lock."""
    with contextlib.suppress(BlockingIOError):
        fcntl.flock(fd, (fcntl.LOCK_SH if is_shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
        return True
    return False


def lock_file(fd: int, *, is_shared: bool = False) -> None:
    """
    Lock a file or directory until `fd` is closed, waiting for up to five seconds.

    Raises:
        BlockingIOError: Someone else still has the lock.
    """
    for _ in range(MAX_LOCK_ATTEMPTS):
        if try_lock_file(fd, is_shared=is_shared):
            return
        time.sleep(LOCK_PAUSE_S)
    raise BlockingIOError(errno.EWOULDBLOCK, "another run has locked it")


def unlock_file(fd: int) -> None:
    fcntl.flock(fd, fcntl.LOCK_UN)


def build_launch_command() -> list[str]:
    """Return the command that started this process, such as `python -m lockdoctor`."""
    # sys.orig_argv ends with lockdoctor's arguments. Its first word is of no use: macOS's framework
    # builds replace it with Python.app, which is outside the virtual environment.
    return [sys.executable, *sys.orig_argv[1 : len(sys.orig_argv) - len(sys.argv[1:])]]
