"""A place for the files of test servers that must not wait for a busy disk."""

import shutil
from pathlib import Path

MIN_FREE_BYTES = 2_000_000_000
"""Enough for several servers. A container's default of 64 MB is too little for one etcd's WAL."""


def find_tmpfs() -> Path | None:
    """Return /dev/shm if it has room, else None, for the `dir` argument of `tempfile`."""
    memory = Path("/dev/shm")  # noqa: S108  # only the parent of a randomly named directory
    has_room = memory.is_dir() and shutil.disk_usage(memory).free > MIN_FREE_BYTES
    return memory if has_room else None
