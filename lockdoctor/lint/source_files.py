"""Finds and reads the Go and Python files under the paths given to `lint`."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from lockdoctor.errors import ConfigError, InputTooLargeError
from lockdoctor.files.inputs import SOURCE, read_text

SKIPPED_DIRECTORIES = frozenset({"vendor", "testdata", "node_modules", "third_party"})

GO_MOD = "go.mod"

_SUFFIXES = (".go", ".py")

_TEST_FILE = re.compile(r"_test\.(?:go|py)$|(?:^|/)test_[^/]*\.py$")

_GENERATED = re.compile(rb"^// Code generated .* DO NOT EDIT\.\r?$", re.MULTILINE)


class Source(Struct, frozen=True):
    """A Go or Python source file and its content."""

    path: str
    text: bytes
    is_reported: bool = True
    """Whether to report findings in it. If not, it is read only as context for its package."""
    skip_reason: str | None = None
    """Why the file was not read, or None if it was."""


def read_sources(paths: Collection[Path]) -> Iterator[Source]:
    """
    Yield the named files, and the Go and Python files under the named directories.

    Directories of third-party code are skipped. Tests, generated files, the siblings of a named
    file and the rest of a Go module, with its go.mod, are yielded as context only (`is_reported`
    is False), unless they are named themselves.

    Raises:
        ConfigError: A path does not exist or cannot be read, or there are no source files.
    """
    directories = [path for path in paths if path.is_dir()]
    named = dict.fromkeys(os.path.normpath(path) for path in paths if not path.is_dir())
    for path in named:
        if Path(path).exists() and not Path(path).is_file():
            raise ConfigError(f"{path} is not a regular file. Pass a source file or a directory.")
        source = read_text(path, SOURCE).encode()
        if not path.endswith(_SUFFIXES):
            raise ConfigError(
                f"{path} is not a Go or Python file. Pass a .go or .py file, or a directory."
            )
        yield Source(path, source)
    seen, source_count = set(named), len(named)
    for path in (
        path for directory in directories for path in _walk_sources(os.path.normpath(directory))
    ):
        if path not in seen:
            seen.add(path)
            is_code = path.endswith(_SUFFIXES)
            source_count += is_code
            yield _read_source(path, is_judged=is_code and not _TEST_FILE.search(path))
    yield from _read_siblings(named, seen)
    if any(path.endswith(".go") for path in seen):
        yield from _read_rest_of_modules(paths, seen)
    if not source_count:
        where = ", ".join(map(str, paths))
        raise ConfigError(
            f"No Go or Python files in {where}. lint reads no other language. Check the path."
        )


def _read_siblings(named: Collection[str], seen: set[str]) -> Iterator[Source]:
    """Yield the other files in the directories of the named ones, and add them to `seen`."""
    for directory in {str(Path(path).parent) for path in named}:
        for path in _list_directory(directory)[0]:
            if path not in seen:
                seen.add(path)
                yield _read_source(path, is_judged=False)


def _read_rest_of_modules(paths: Collection[Path], seen: set[str]) -> Iterator[Source]:
    """Yield the other Go files of the modules that contain `paths`: a lock helper may be there."""
    starts = {Path(os.path.abspath(path)) for path in paths}  # noqa: PTH100  # keeps symlinks
    roots = {
        next((top for top in (start, *start.parents) if os.path.isfile(top / GO_MOD)), start)  # noqa: PTH113  # never raises
        for start in starts
    }
    known = set(map(os.path.abspath, seen)) if roots - starts else set()
    is_absolute = any(path.is_absolute() for path in paths)
    for root in sorted(roots - starts):
        top = str(root) if is_absolute else os.path.relpath(root)
        for path in _walk_sources(top, skips_unreadable=True):
            absolute = os.path.abspath(path)  # noqa: PTH100
            if absolute not in known and not path.endswith((".py", "_test.go")):
                known.add(absolute)
                with suppress(ConfigError):  # the user did not ask for this file
                    yield _read_source(path, is_judged=False)


def _read_source(path: str, *, is_judged: bool) -> Source:
    """Read a file that the user did not name. An oversized one is skipped instead of failing."""
    try:
        text = read_text(path, SOURCE).encode()
    except InputTooLargeError as error:
        return Source(path, b"", is_judged, skip_reason=error.reason)
    is_generated = b"DO NOT EDIT" in text[:4096] and _GENERATED.search(text, 0, 4096)
    return Source(path, text, is_judged and not is_generated)


def _walk_sources(top: str, *, skips_unreadable: bool = False) -> Iterator[str]:
    """Yield the paths of the source files under a directory, without following symlinks."""
    if skips_unreadable and not os.access(top, os.R_OK | os.X_OK):
        return
    sources, subdirectories = _list_directory(top)
    yield from sources
    for subdirectory in subdirectories:
        yield from _walk_sources(subdirectory, skips_unreadable=skips_unreadable)


def _list_directory(directory: str) -> tuple[list[str], list[str]]:
    """Return a directory's source files and the subdirectories to descend into, both sorted."""
    prefix = "" if directory == "." else os.path.join(directory, "")  # noqa: PTH118  # Path is slow
    sources, subdirectories = [], []
    try:
        with os.scandir(directory) as entries:
            for entry in entries:
                name = entry.name
                is_source = name.endswith(_SUFFIXES) or name == GO_MOD
                if is_source and entry.is_file(follow_symlinks=False):
                    sources.append(prefix + name)
                elif (
                    name[0] not in "._"
                    and name not in SKIPPED_DIRECTORIES
                    and entry.is_dir(follow_symlinks=False)
                ):
                    subdirectories.append(prefix + name)
    except OSError as error:
        message = f"Cannot read {error.filename}: {error.strerror}. Check its permissions."
        raise ConfigError(message) from error
    return sorted(sources), sorted(subdirectories)
