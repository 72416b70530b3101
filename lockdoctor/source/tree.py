"""Walks and reads the files of --source, within the time that a report can wait for them."""

import codecs
import contextlib
import heapq
import math
import os
import re
import time
from collections.abc import Callable, Iterator
from functools import cached_property
from itertools import takewhile
from pathlib import Path
from typing import NamedTuple

from lockdoctor.errors import InputError
from lockdoctor.files.inputs import SEARCHED, read_bytes
from lockdoctor.lint.source_files import SKIPPED_DIRECTORIES, language_of_file, may_belong_to

MAX_SEARCH_S = 15
"""
How long the text search may take, and then the identifier search.

They hold up the report, and a wrong directory can be a whole disk.
"""

LARGE_FILE_BYTES = 200 << 10
"""A larger file is usually generated. It is the first to go if time or memory is short."""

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
    foreign_packages: frozenset[str] = frozenset()
    """The directories of the source's Go packages that are not a part of it."""

    def may_contain(self, path: str) -> bool:
        """Return whether a file can be a part of the holder's program."""
        is_foreign = path.endswith(".go") and path.rpartition("/")[0] in self.foreign_packages
        return may_belong_to(path, self.language) and not is_foreign

    def runs(self, path: str) -> bool:
        """Return whether a file is that script, module or class."""
        if not self.script:
            return False
        # A script may be compiled, so jobs.js is also jobs.ts.
        main = self.script.rpartition(".")[0] if language_of_file(self.script) else self.script
        return f"/{path.rpartition('.')[0]}".endswith("/" + main.replace(".", "/"))


class WantedName(NamedTuple):
    """A lock's name to search for."""

    text: bytes
    holder: Holder = Holder()
    shared_bytes: int = 0
    """The length of the beginning that most of the scanned locks share."""


class Line(NamedTuple):
    """A line of a file."""

    file: str
    number: int


class RunLimit(NamedTuple):
    """What can end a search before its own time is up."""

    ends_at: float = math.inf
    """The end of --timeout, as a time.monotonic() value."""
    is_interrupted: Callable[[], bool] = lambda: False


NO_LIMIT = RunLimit()


class SourceTree:
    """The files under a directory, or one file. All searches of it share one time limit."""

    def __init__(self, root: Path, limit: RunLimit = NO_LIMIT) -> None:
        self._root = root
        self._deadline = min(limit.ends_at, time.monotonic() + MAX_SEARCH_S)
        self._is_interrupted = limit.is_interrupted
        self.is_cut_short = False
        """Whether a search has stopped because the time was up."""
        self.unlisted_files = 0
        """How many symlinks, pipes and unreadable directories the last walk has skipped."""

    def has_time(self, extra_s: float = 0.0) -> bool:
        """Return whether a search may go on, and note if it may not."""
        is_over = time.monotonic() > self._deadline + extra_s or self._is_interrupted()
        self.is_cut_short |= is_over
        return not is_over

    @cached_property
    def program_paths(self) -> list[str]:
        """The files that are neither tests, documents nor vendored code."""
        files = takewhile(lambda _: self.has_time(), self.walk(with_vendored=False))
        return sorted(path for path, is_secondary in files if not is_secondary)

    def walk(self, *, with_vendored: bool = True) -> Iterator[tuple[str, bool]]:
        """Yield each regular file, vendored ones last, and whether it is outside the program."""
        top, self.unlisted_files = os.path.normpath(self._root), 0
        if not self._root.is_dir():
            yield top, False
            return
        todo = [(False, "")]
        while todo:
            is_foreign, directory = heapq.heappop(todo)
            if is_foreign and not with_vendored:
                return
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


def measure_file(path: str) -> int:
    """Return how many bytes `read_text` would return at most."""
    with contextlib.suppress(OSError):
        if (size := os.stat(path).st_size) <= SEARCHED.max_bytes:  # noqa: PTH116  # Path is slow
            return size
    return 0


def read_text(path: str) -> bytes | None:
    """Return a file's content as UTF-8; None if it is unreadable, too large or binary."""
    try:
        content = read_bytes(path, SEARCHED)
    except InputError:
        return None
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        content = content.decode("utf-16", errors="replace").encode()
    return None if b"\0" in content else content
