"""Finds the code that leaks sessions and locks of etcd: sources in, findings out."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import TYPE_CHECKING

from lockdoctor.errors import ConfigError, install_extra

if TYPE_CHECKING:
    from lockdoctor.lint.findings import LintReport


def lint_paths(paths: Collection[Path], *, notes: bool = False) -> LintReport:
    """
    Return what the rules find in the sources at or below some paths.

    notes: whether to apply the rules whose notes are shown only on request, too.

    Raises:
        ConfigError: A path cannot be read, or tree-sitter is not installed.
    """
    try:
        from lockdoctor.lint.engine import lint_sources, read_sources  # noqa: PLC0415  # an extra
    except ImportError as error:
        raise ConfigError(
            f"Reading Go sources needs the extra `lint` ({error}). {install_extra('lint')}"
        ) from error
    return lint_sources(read_sources(paths), notes=notes)
