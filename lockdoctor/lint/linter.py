"""The linter's entry point, which says what to install if the `lint` extra is missing."""

from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path

from lockdoctor.errors import ConfigError, format_install_hint
from lockdoctor.lint.findings import LintReport
from lockdoctor.lint.source_files import read_sources
lazy from lockdoctor.lint.engine import lint_sources  # needs the extra


def lint_paths(paths: Collection[Path], *, notes: bool = False) -> LintReport:
    """
    Lint source files, and directories recursively.

    Args:
        notes: Whether to include the optional rules.

    Raises:
        ConfigError: A path cannot be read, or tree-sitter is not installed.
    """
    with require_extra():
        return lint_sources(read_sources(paths), notes=notes)


@contextmanager
def require_extra() -> Iterator[None]:
    """Turn the failed import of a parser into an error that says what to install."""
    try:
        yield
    except ImportError as error:
        raise ConfigError(
            f"Linting needs the `lint` extra ({error}). {format_install_hint('lint')}"
        ) from error
