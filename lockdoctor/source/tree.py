"""Walks and reads the files of --source, within the time that a report can wait for them."""

from __future__ import annotations

import codecs
import heapq
import os
import re
import time
from collections.abc import Iterator
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

from lockdoctor.errors import InputError
from lockdoctor.files.inputs import SEARCHED, read_bytes
from lockdoctor.lint.source_files import SKIPPED_DIRECTORIES, language_of_file

MAX_SEARCH_S = 15
"""The search holds up the report, and a wrong directory can be a whole disk."""

_FOREIGN_DIRECTORIES = SKIPPED_DIRECTORIES | {"site-packages", "venv", "target", "build", "dist"}
"""Vendored code, and the output of builds."""
_NOT_THE_PROGRAM = re.compile(
    r"(?:^|[/_.-])(?:[Tt]ests?|spec)(?:$|[/_.-])|[a-z](?:Tests?|IT|Spec)\.\w+$"
    r"|\.(?:mdx?|markdown|adoc|asciidoc|rst|tex|html?|txt|log)$|lockdoctor[^/]*$"
)
"""Matches the paths of tests, documents, logs and lockdoctor's own files."""


class Holder(NamedTuple):
    """What is known about the process that holds a lock."""

    language: str = ""
    script: str = ""
    """Its script, module or main class, such as `jobs.py`, `app.jobs` or `com.acme.Jobs`."""

    def runs(self, path: str) -> bool:
        """Return whether a file is that script, module or class."""
        if not self.script:
            return False
        # A script may be compiled, so jobs.js is also jobs.ts.
        main = self.script.rpartition(".")[0] if language_of_file(self.script) else self.script
        return f"/{path.rpartition('.')[0]}".endswith("/" + main.replace(".", "/"))


class SourceTree:
    """The files under a directory, or one file. All searches of it share one time limit."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._deadline = time.monotonic() + MAX_SEARCH_S
        self._walk = self._list_files()
        self._walked: list[tuple[str, bool]] = []
        self.unlisted_files = 0
        """How many symlinks, pipes and unreadable directories the walk has skipped."""

    def has_time(self) -> bool:
        return time.monotonic() <= self._deadline

    def walk(self) -> Iterator[tuple[str, bool]]:
        """Yield each regular file, vendored ones last, and whether it is outside the program."""
        yield from self._walked
        for file in self._walk:
            self._walked.append(file)
            yield file

    @cached_property
    def program_paths(self) -> list[str]:
        """The files that are neither tests, documents nor vendored code."""
        paths = []
        for path, is_secondary in self.walk():
            if not self.has_time():
                break
            if not is_secondary:
                paths.append(path)
        return sorted(paths)

    def _list_files(self) -> Iterator[tuple[str, bool]]:
        top = os.path.normpath(self._root)
        if not self._root.is_dir():
            yield top, False
            return
        todo = [(False, "")]
        while todo:
            is_foreign, directory = heapq.heappop(todo)
            for entry in self._list(os.path.join(top, directory)):  # noqa: PTH118  # Path is slow
                relative = directory + entry.name
                if entry.is_dir(follow_symlinks=False):
                    if not entry.name.startswith("."):
                        is_inside = is_foreign or entry.name in _FOREIGN_DIRECTORIES
                        heapq.heappush(todo, (is_inside, f"{relative}/"))
                elif entry.is_file(follow_symlinks=False):
                    is_secondary = is_foreign or _NOT_THE_PROGRAM.search(relative) is not None
                    yield entry.path.removeprefix("./"), is_secondary
                else:  # a pipe would block, and a symlink can lead in a circle
                    self.unlisted_files += 1

    def _list(self, directory: str) -> list[os.DirEntry[str]]:
        try:
            with os.scandir(directory) as entries:
                return list(entries)
        except OSError:
            self.unlisted_files += 1
            return []


def read_text(path: str) -> bytes | None:
    """Return a file's content as UTF-8; None if it is unreadable, too large or binary."""
    try:
        content = read_bytes(path, SEARCHED)
    except InputError:
        return None
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        content = content.decode("utf-16", errors="replace").encode()
    return None if b"\0" in content else content
