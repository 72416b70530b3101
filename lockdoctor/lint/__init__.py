"""Static analysis of Go and Python source for leaked etcd sessions, leases and locks."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import TYPE_CHECKING

from lockdoctor.errors import ConfigError, format_install_hint

if TYPE_CHECKING:
    from lockdoctor.lint.findings import LintReport


def lint_paths(paths: Collection[Path], *, notes: bool = False) -> LintReport:
    """
    Lint source files, and directories recursively.

    Args:
        notes: Whether to include the optional rules.

    Raises:
        ConfigError: A path cannot be read, or tree-sitter is not installed.
    """
    try:
        from lockdoctor.lint.engine import lint_sources  # noqa: PLC0415  # an extra
        from lockdoctor.lint.source_files import read_sources  # noqa: PLC0415  # an extra
    except ImportError as error:
        raise ConfigError(
            f"Linting needs the `lint` extra ({error}). {format_install_hint('lint')}"
        ) from error
    return lint_sources(read_sources(paths), notes=notes)
