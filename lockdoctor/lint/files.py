"""Reads the sources at or below the paths that a user names."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import NoReturn

from msgspec import Struct

from lockdoctor.errors import ConfigError

SKIPPED_FOLDERS = frozenset({"vendor", "testdata", "node_modules", "third_party"})
_SUFFIXES = (".go", ".py")
_TEST = re.compile(r"_test\.(?:go|py)$|(?:^|/)test_[^/]*\.py$")
_GENERATED = re.compile(rb"^// Code generated .* DO NOT EDIT\.\r?$", re.MULTILINE)


class Source(Struct, frozen=True):
    """One file."""

    path: str
    text: bytes
    is_judged: bool = True
    """Whether findings in it are reported; else it only shows what its package does."""


def read_sources(paths: Collection[Path]) -> Iterator[Source]:
    """
    Yield each source file, and those beside a named file as not judged.

    Folders are read with all folders in them, except those of other people's code. Tests and
    generated files are not judged, unless they are named.

    Raises:
        ConfigError: A path does not exist or cannot be read, or there is no source file.
    """
    folders = [path for path in paths if path.is_dir()]
    named = dict.fromkeys(os.path.normpath(path) for path in paths if not path.is_dir())
    for path in named:
        if Path(path).exists() and not Path(path).is_file():
            raise ConfigError(f"{path} is not a regular file. Name another path.")
        source = _read(path)
        if not path.endswith(_SUFFIXES):
            raise ConfigError(f"{path} is not a Go or Python file. Name another path.")
        yield Source(path, source)
    seen, found = set(named), len(named)
    for path in (path for folder in folders for path in _below(os.path.normpath(folder))):
        if path not in seen:
            seen.add(path)
            source = _read(path)
            is_made = b"DO NOT EDIT" in source[:4096] and _GENERATED.search(source, 0, 4096)
            is_judged = not is_made and not _TEST.search(path)
            found += 1
            yield Source(path, source, is_judged)
    for folder in {str(Path(path).parent) for path in named}:
        for path in _entries(folder)[0]:
            if path not in seen:
                yield Source(path, _read(path), is_judged=False)
    if not found:
        where = ", ".join(map(str, paths))
        raise ConfigError(f"No Go or Python file in {where}. Name another path.")


def _read(path: str) -> bytes:
    try:
        with open(path, "rb", buffering=0) as file:  # noqa: PTH123  # of tens of thousands
            return file.read()
    except OSError as error:
        _refuse(error)


def _refuse(error: OSError) -> NoReturn:
    raise ConfigError(
        f"Cannot read {error.filename}: {error.strerror}. Name another path."
    ) from error


def _below(top: str) -> Iterator[str]:
    """Yield the sources in a folder and in those below it; links are not followed."""
    sources, folders = _entries(top)
    yield from sources
    for folder in folders:
        yield from _below(folder)


def _entries(folder: str) -> tuple[list[str], list[str]]:
    """Return the sources in a folder, and the folders to read in it, in their order."""
    start = "" if folder == "." else os.path.join(folder, "")  # noqa: PTH118  # as in _read
    sources, folders = [], []
    try:
        with os.scandir(folder) as entries:
            for each in entries:
                name = each.name
                if name.endswith(_SUFFIXES) and each.is_file(follow_symlinks=False):
                    sources.append(start + name)
                elif name[0] not in "._" and name not in SKIPPED_FOLDERS:
                    folders += [start + name] if each.is_dir(follow_symlinks=False) else []
    except OSError as error:
        _refuse(error)
    return sorted(sources), sorted(folders)
