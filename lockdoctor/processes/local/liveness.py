"""Tell whether a local process that an earlier run found has exited."""

import os
from pathlib import Path

from lockdoctor.core.evidence.process_data import ProcessId
from lockdoctor.runtime.system import PROC, read_boot_id

_STATE, _THREADS, _START_TIME = 0, 17, 19
"""The positions in /proc/PID/stat, counted from the field after the name. Source: proc(5)."""


def read_process_id(pid: int) -> ProcessId | None:
    """Return what tells a process from all others; None if /proc does not show that."""
    scope, fields = _read_scope(), _read_stat(pid)
    return ProcessId(scope, pid, int(fields[_START_TIME])) if scope and fields else None


def has_exited(process: ProcessId) -> bool:
    """Return whether a process is proven to be gone. False if that cannot be checked from here."""
    if process.scope != _read_scope():
        return False
    fields = _read_stat(process.pid)
    if fields is None:
        # With hidepid, /proc also lacks the running processes of other users.
        return not _exists(process.pid)
    # A process whose main thread has returned is a zombie too, while its other threads run on.
    is_zombie = fields[_STATE] in {b"Z", b"X"} and int(fields[_THREADS]) <= 1
    return is_zombie or int(fields[_START_TIME]) != process.start_ticks


def _read_scope() -> str | None:
    """Name the boot and the namespaces in which this process reads PIDs and start times."""
    own, boot_id = PROC / "self", read_boot_id()
    if boot_id is None:
        return None
    try:
        if own.readlink().name != str(os.getpid()):  # /proc belongs to another PID namespace
            return None
        # A time namespace shifts the start times that /proc shows. Linux has them since 5.6.
        links = [own / "ns" / "pid", *filter(Path.is_symlink, [own / "ns" / "time"])]
        return " ".join([boot_id, *(str(link.readlink()) for link in links)])
    except OSError:
        return None


def _read_stat(pid: int) -> list[bytes] | None:
    try:
        stat = (PROC / f"{pid}/stat").read_bytes()
    except OSError:
        return None
    fields = stat.rpartition(b")")[2].split()  # the name may contain spaces and parentheses
    return fields if len(fields) > _START_TIME else None


def _exists(pid: int) -> bool:
    try:
        os.getpgid(pid)
    except (OSError, OverflowError) as error:
        return not isinstance(error, ProcessLookupError)
    return True
