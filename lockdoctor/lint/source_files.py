"""Finds and reads the Go and Python files under the paths given to `lint`."""

import os
import re
from collections.abc import Collection, Iterator
from pathlib import Path

from msgspec import Struct

from lockdoctor.errors import ConfigError, InputError, InputTooLargeError
from lockdoctor.files.inputs import SOURCE, read_text

SKIPPED_DIRECTORIES = frozenset({"vendor", "testdata", "node_modules", "third_party"})

GO_MOD = "go.mod"

_SUFFIXES = (".go", ".py")

_LANGUAGES = {
    "go": "Go",
    "py": "Python",
    **dict.fromkeys(("java", "kt", "scala", "groovy", "clj"), "Java"),
    **dict.fromkeys(("js", "cjs", "mjs", "jsx", "ts", "cts", "mts", "tsx"), "JavaScript"),
}
"""By file extension. Languages that share a runtime count as one."""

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


def language_of_file(path: str) -> str:
    """Return a source file's language; "" for any other file, such as a config file."""
    return _LANGUAGES.get(path.rpartition(".")[2], "")


def may_belong_to(path: str, language: str) -> bool:
    """Return whether a file can be part of a program in a language, which is "" if unknown."""
    return not language or language_of_file(path) in {language, ""}


def read_sources(paths: Collection[Path], *, is_strict: bool = True) -> Iterator[Source]:
    """
    Yield the named files, and the Go and Python files under the named directories.

    Directories of third-party code are skipped. Tests, generated files, the siblings of a named
    file and the rest of a Go module, with its go.mod, are yielded as context only (`is_reported`
    is False), unless they are named themselves.

    Args:
        is_strict: If not, the paths may be in any language, and what cannot be read under them is
            skipped.

    Raises:
        ConfigError: A path does not exist or cannot be read, or there are no source files.
    """
    directories = [path for path in paths if path.is_dir()]
    named = dict.fromkeys(os.path.normpath(path) for path in paths if not path.is_dir())
    for path in named:
        if Path(path).exists() and not Path(path).is_file():
            raise ConfigError(f"{path} is not a regular file. Pass a source file or a directory.")
        text = read_text(path, SOURCE).encode()
        if path.endswith(_SUFFIXES):
            yield _to_source(path, text, is_reported=True)
        elif is_strict:
            raise ConfigError(
                f"{path} is not a Go or Python file. Pass a .go or .py file, or a directory."
            )
    seen, source_count = set(named), len(named)
    tops = map(os.path.normpath, directories)
    for path in (path for top in tops for path in _walk_sources(top, is_strict=is_strict)):
        if path not in seen:
            seen.add(path)
            is_code = path.endswith(_SUFFIXES)
            source_count += is_code
            is_judged = is_code and not _TEST_FILE.search(path)
            yield _read_source(path, is_judged=is_judged, is_strict=is_strict)
    yield from _read_siblings([path for path in named if path.endswith(_SUFFIXES)], seen)
    if any(path.endswith(".go") for path in seen):
        yield from _read_rest_of_modules(paths, seen, is_strict=is_strict)
    if is_strict and not source_count:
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


def _read_rest_of_modules(
    paths: Collection[Path], seen: set[str], *, is_strict: bool
) -> Iterator[Source]:
    """Yield the other Go files of the modules that contain `paths`: a lock helper may be there."""
    starts = {Path(os.path.abspath(path)) for path in paths}  # noqa: PTH100  # keeps symlinks
    roots = {
        next((top for top in (start, *start.parents) if os.path.isfile(top / GO_MOD)), start)  # noqa: PTH113  # never raises
        for start in starts
    }
    known = set(map(os.path.abspath, seen)) if roots - starts else set()
    is_absolute = any(path.is_absolute() for path in paths)
    for root in sorted(root for root in roots - starts if os.access(root, os.R_OK)):
        top = str(root) if is_absolute else os.path.relpath(root)
        # A checkout can contain another user's directory, such as a database's volume.
        for path in _walk_sources(top, is_strict=False):
            absolute = os.path.abspath(path)  # noqa: PTH100
            if absolute not in known and not path.endswith((".py", "_test.go")):
                known.add(absolute)
                yield _read_source(path, is_judged=False, is_strict=is_strict)


def _read_source(path: str, *, is_judged: bool, is_strict: bool = True) -> Source:
    """Read a file that the user did not name. An oversized one is skipped instead of failing."""
    try:
        text = read_text(path, SOURCE).encode()
    except InputError as error:
        if is_strict and not isinstance(error, InputTooLargeError):
            raise
        return Source(path, b"", is_judged, skip_reason=error.reason)
    is_generated = b"DO NOT EDIT" in text[:4096] and _GENERATED.search(text, 0, 4096)
    return _to_source(path, text, is_reported=is_judged and not is_generated)


def _to_source(path: str, text: bytes, *, is_reported: bool) -> Source:
    # Neither language allows a NUL. UTF-16 without a byte order mark has one after each letter, so
    # no import would be recognized.
    if b"\0" in text:
        return Source(path, b"", is_reported, skip_reason="it is not UTF-8 text")
    return Source(path, text, is_reported)


def _walk_sources(top: str, *, is_strict: bool) -> Iterator[str]:
    """Yield the paths of the source files under a directory, without following symlinks."""
    sources, subdirectories = _list_directory(top)
    yield from sources
    for subdirectory in subdirectories:
        if is_strict or os.access(subdirectory, os.R_OK | os.X_OK):
            yield from _walk_sources(subdirectory, is_strict=is_strict)


def _list_directory(directory: str) -> tuple[list[str], list[str]]:
    """Return a directory's source files and the subdirectories to descend into, both sorted."""
    prefix = "" if directory == "." else os.path.join(directory, "")  # noqa: PTH118  # Path is slow
    sources, subdirectories = [], []
    try:
        with os.scandir(directory) as entries:
            for entry in entries:
                name = entry.name
                # macOS copies the attributes of main.go into a binary file named ._main.go.
                is_source = (name.endswith(_SUFFIXES) and name[:2] != "._") or name == GO_MOD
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
