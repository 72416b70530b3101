"""
Searches the text files of --source for the names of locks, in any language and without a parser.

Nothing here shows that a line acquires the lock, so a result is only a mention.
"""

from __future__ import annotations

import codecs
import heapq
import os
import re
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import takewhile
from pathlib import Path
from typing import NamedTuple

from lockdoctor.core.evidence.code import MAX_CANDIDATES
from lockdoctor.core.evidence.leads import CodeMentions, Mention
from lockdoctor.core.locks.locks import LockId, Recipe
from lockdoctor.errors import InputError
from lockdoctor.files.inputs import SEARCHED, read_bytes
from lockdoctor.lint.source_files import SKIPPED_DIRECTORIES

MAX_SEARCH_S = 15
"""The search holds up the report, and a wrong directory can be a whole disk."""

_MIN_BEGINNING_CHARS = 3
"""A beginning with fewer letters and digits, such as `/` or `v1/`, is in every program."""

_MAX_BEGINNING_BYTES = 256
"""A key can be a megabyte long, and all its beginnings together grow with the square of that."""

_MAX_FILTER_TEXTS = 16
"""Up to this many texts are faster to look for one by one than all of a file's strings."""

_CLIENT_PREFIX = re.compile(rb"/locks/|/tooz/locks")
_ADDS_PREFIX = (Recipe.PYTHON_ETCD3, Recipe.SINGLE_KEY)
"""python-etcd3, etcd3gw and tooz put a `_CLIENT_PREFIX` before the name that they are given."""

_QUOTED = re.compile(rb"""["'`]([^"'`\n\\{$%#]+)""")
"""The constant start of a string: up to its end, or to a placeholder such as `%s` or `${id}`."""
_UNQUOTED = re.compile(rb"""(/(?<=[\s=:>]/)[^\s"'`\\{}<$%#;]+)""")
"""A value in YAML or a properties file, or a word of a shell script. Only a path is that rare."""
_ELEMENT = re.compile(rb">([^<>\n{$]+)(?=</|\$\{)")
"""The text of an XML element, or its constant start."""
_DEFAULT = re.compile(rb"\$\{[\w.-]+:[-=]?([^\n{}$]+)")
"""The default of a placeholder in Spring or a shell: `${job.lock:exports}`, `${LOCK:-exports}`."""

_WORD_END = re.compile(rb"(?<![A-Za-z0-9\x80-\xff])|(?![A-Za-z0-9\x80-\xff])|(?<=\D)(?=\d)")
_LETTER_OR_DIGIT = re.compile(rb"[A-Za-z0-9\x80-\xff]")
_SAYS_LOCK = re.compile(rb"(?i)lock|mutex")

_FOREIGN_DIRECTORIES = SKIPPED_DIRECTORIES | {"site-packages", "venv", "target", "build", "dist"}
"""Vendored code, and the output of builds."""
_NOT_THE_PROGRAM = re.compile(
    r"(?:^|[/_.-])(?:[Tt]ests?|spec)(?:$|[/_.-])|[a-z](?:Tests?|IT|Spec)\.\w+$"
    r"|\.(?:md|rst|txt|log)$|lockdoctor[^/]*$"
)
"""Matches the paths of tests, documents, logs and lockdoctor's own files."""


class _Hit(NamedTuple):
    """A line that contains a text."""

    is_secondary: bool
    """It is in a test, in vendored code or in a document."""
    is_unquoted: bool
    lacks_lock_word: bool
    file: str
    line: int

    @property
    def rank(self) -> tuple[bool, bool, bool, str, int]:
        """Sorts first the line that is most likely to acquire a lock."""
        return self.is_secondary, self.is_unquoted, self.lacks_lock_word, self.file, self.line


class _Spelling(NamedTuple):
    """A text by which source can spell a lock's name, or begin to."""

    text: bytes
    covered: bytes
    """The part of the name that it accounts for."""


def find_mentions(
    root: Path, locks: Collection[LockId], now: Callable[[], float] = time.monotonic
) -> dict[LockId, CodeMentions]:
    """Return where the files under `root` mention each lock. Every file is read once."""
    spellings = {lock: list(_list_spellings(lock)) for lock in locks}
    search = _Search({way.text for ways in spellings.values() for way in ways})
    deadline, is_cut_short = now() + MAX_SEARCH_S, False
    for path, is_secondary in search.walk(root):
        if is_cut_short := now() > deadline:
            break
        search.read(path, is_secondary=is_secondary)
    return {
        lock: CodeMentions(
            places=_select_places(lock.name, ways, search.hits),
            searched_files=search.searched_files,
            skipped_files=search.skipped_files,
            is_cut_short=is_cut_short,
        )
        for lock, ways in spellings.items()
    }


def _list_spellings(lock: LockId) -> Iterator[_Spelling]:
    """Yield a lock's name, and then its beginnings that end with a word, the longest first."""
    name = lock.name
    last = min(len(name), _MAX_BEGINNING_BYTES)
    prefix = _CLIENT_PREFIX.match(name) if lock.recipe in _ADDS_PREFIX else None
    starts = (0, prefix.end()) if prefix else (0,)
    word_ends = (match.start() for match in _WORD_END.finditer(name))
    # tooz's prefix ends inside a word: /tooz/lockscinder-volume.
    ends = {len(name), *starts, *takewhile(lambda end: end < last, word_ends)}
    for end in sorted(ends, reverse=True):
        for start in starts:
            text = name[start:end]
            if end == len(name) or len(_LETTER_OR_DIGIT.findall(text)) >= _MIN_BEGINNING_CHARS:
                yield from [_Spelling(text, name[:end])] if text else []


def _select_places(
    name: bytes, spellings: Iterable[_Spelling], hits: dict[bytes, list[_Hit]]
) -> tuple[Mention, ...]:
    """Return the lines with the most of a name: first the program's, then those of the rest."""
    found = [(way, hit) for way in spellings for hit in hits.get(way.text, ())]
    own = [(way, hit) for way, hit in found if not hit.is_secondary]
    # A test may spell out a name that the program puts together, and must not hide that line.
    best = [(way, hit) for way, hit in own if way == own[0][0]]
    best += [(way, hit) for way, hit in found if way == found[0][0] and hit.is_secondary]
    return tuple(
        Mention(
            hit.file, hit.line, "" if way.covered == name else way.text.decode(errors="replace")
        )
        for way, hit in best[:MAX_CANDIDATES]
    )


@dataclass
class _Search:
    """Collects the best lines for each of some texts."""

    texts: set[bytes]
    hits: dict[bytes, list[_Hit]] = field(default_factory=dict)
    searched_files: int = 0
    skipped_files: int = 0

    def __post_init__(self) -> None:
        # A file without the shortest beginning of a name has no longer one either.
        self._shortest: list[bytes] = []
        for text in sorted(self.texts):
            if not (self._shortest and text.startswith(self._shortest[-1])):
                self._shortest.append(text)

    def walk(self, root: Path) -> Iterator[tuple[str, bool]]:
        """Yield each regular file, vendored ones last, and whether it is outside the program."""
        top = os.path.normpath(root)
        if not root.is_dir():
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
                    self.skipped_files += 1

    def _list(self, directory: str) -> list[os.DirEntry[str]]:
        try:
            with os.scandir(directory) as entries:
                return list(entries)
        except OSError:
            self.skipped_files += 1
            return []

    def read(self, path: str, *, is_secondary: bool) -> None:
        """Search one file, or count it as skipped."""
        try:
            content = read_bytes(path, SEARCHED)
        except InputError:
            content = None
        if content and content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
            content = content.decode("utf-16", errors="replace").encode()
        if content is None or b"\0" in content:
            self.skipped_files += 1
            return
        self.searched_files += 1
        if self._shortest[_MAX_FILTER_TEXTS:] or any(text in content for text in self._shortest):
            for text, hit in self._find_lines(content, path, is_secondary=is_secondary):
                self.hits[text] = _keep_best([*self.hits.get(text, ()), hit])

    def _find_lines(
        self, content: bytes, path: str, *, is_secondary: bool
    ) -> Iterator[tuple[bytes, _Hit]]:
        for pattern in (_QUOTED, _ELEMENT, _DEFAULT, _UNQUOTED):
            if self.texts.isdisjoint(pattern.findall(content)):
                continue
            for number, line in enumerate(content.split(b"\n"), 1):
                for text in self.texts.intersection(pattern.findall(line)):
                    lacks_word = _SAYS_LOCK.search(line.replace(text, b"")) is None
                    yield text, _Hit(is_secondary, pattern is not _QUOTED, lacks_word, path, number)


def _keep_best(hits: list[_Hit]) -> list[_Hit]:
    """Return as many hits as a report lists, each on a line of its own."""
    by_line: dict[tuple[str, int], _Hit] = {}
    for hit in sorted(hits, key=lambda hit: hit.rank):
        by_line.setdefault((hit.file, hit.line), hit)
    return list(by_line.values())[:MAX_CANDIDATES]
