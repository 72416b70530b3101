"""Reads and lints the directory of --source. This module loads without the `lint` extra."""

import math
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from msgspec.structs import replace

from lockdoctor.core.formatting import count, safe
from lockdoctor.lint.source_files import Source, read_sources
from lockdoctor.runtime.signals import abandoned_at
from lockdoctor.source.by_lint.session_map import SessionMap
from lockdoctor.source.tree import LARGE_FILE_BYTES
lazy from lockdoctor.source.by_lint.source_map import map_source_sessions  # an extra

MAX_KEPT_BYTES = 100 << 20
"""Once lint has this much Go and Python in memory, it skips the large files that lack etcd."""


def map_sessions(
    path: Path, warn: Callable[[str], None] = lambda _: None, ends_at: float = math.inf
) -> SessionMap | None:
    """
    Analyze the Go and Python files of a source in any language; None if it has none.

    Args:
        warn: Called with each reason why the analysis is incomplete.
        ends_at: When to give up, as a time.monotonic() value.

    Raises:
        ConfigError: The path itself cannot be read.
        ImportError: There are such files, and the `lint` extra is not installed.
        TimeoutError: The time was up. A part of the analysis could blame the wrong call.
    """
    sources = list(_read_within_limits(path, ends_at))
    if not any(source.is_reported for source in sources):
        return None
    # Some steps take quadratic time within one file, so a check between files would come too late.
    with abandoned_at(ends_at):
        sessions = map_source_sessions(sources)
    if sessions.unread:
        first, reason = min(sessions.unread.items())
        files = count(len(sessions.unread), "file")
        warn(f"Could not analyze {files} of --source ({safe(first)}: {safe(reason)}).")
    return sessions


def _read_within_limits(path: Path, ends_at: float) -> Iterator[Source]:
    kept_bytes = 0
    for source in read_sources([path], is_strict=False):
        if time.monotonic() > ends_at:
            raise TimeoutError
        is_large = len(source.text) >= LARGE_FILE_BYTES
        if kept_bytes > MAX_KEPT_BYTES and is_large and b"etcd" not in source.text:
            yield replace(source, text=b"", skip_reason="the source is too large to keep it all")
        else:
            kept_bytes += len(source.text)
            yield source
