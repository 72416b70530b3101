"""Reads and lints the directory of --source. This module loads without the `lint` extra."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

from msgspec.structs import replace

from lockdoctor.core.formatting import count, safe
from lockdoctor.lint.source_files import Source, read_sources
from lockdoctor.source.by_lint.session_map import SessionMap
from lockdoctor.source.tree import LARGE_FILE_BYTES

MAX_KEPT_BYTES = 100 << 20
"""Once lint has this much Go and Python in memory, it skips the large files that lack etcd."""


def map_sessions(path: Path, warn: Callable[[str], None] = lambda _: None) -> SessionMap | None:
    """
    Analyze the Go and Python files of a source in any language; None if it has none.

    Args:
        warn: Called with each reason why the analysis is incomplete.

    Raises:
        ConfigError: The path itself cannot be read.
        ImportError: There are such files, and the `lint` extra is not installed.
    """
    sources = list(_read_within_memory(path))
    if not any(source.is_reported for source in sources):
        return None
    from lockdoctor.source.by_lint.source_map import map_source_sessions  # noqa: PLC0415  # an extra

    if skipped := [source for source in sources if source.is_reported and source.skip_reason]:
        first = f"{safe(skipped[0].path)}: {skipped[0].skip_reason}"
        warn(f"Could not analyze {count(len(skipped), 'file')} of --source ({first}).")
    return map_source_sessions(sources)


def _read_within_memory(path: Path) -> Iterator[Source]:
    kept_bytes = 0
    for source in read_sources([path], is_strict=False):
        is_large = len(source.text) >= LARGE_FILE_BYTES
        if kept_bytes > MAX_KEPT_BYTES and is_large and b"etcd" not in source.text:
            yield replace(source, text=b"", skip_reason="the source is too large to keep it all")
        else:
            kept_bytes += len(source.text)
            yield source
