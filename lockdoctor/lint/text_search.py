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
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import takewhile
from pathlib import Path
from typing import NamedTuple

from lockdoctor.core.evidence.code import MAX_CANDIDATES
from lockdoctor.core.evidence.leads import CodeMentions, Mention
from lockdoctor.core.locks.locks import LockId
from lockdoctor.errors import InputError
from lockdoctor.files.inputs import SEARCHED, read_bytes
from lockdoctor.lint.source_files import SKIPPED_DIRECTORIES, language_of_file, may_belong_to

MAX_SEARCH_S = 15
"""The search holds up the report, and a wrong directory can be a whole disk."""

_MIN_BEGINNING_CHARS = 3
"""A beginning with fewer letters and digits, such as `/` or `v1/`, is in every program."""

_MAX_BEGINNING_BYTES = 256
"""A key can be a megabyte long, and all its beginnings together grow with the square of that."""

_MAX_FILTER_TEXTS = 16
"""Up to this many texts are faster to look for one by one than all of a file's strings."""

_MAX_NAMESPACES = 8
"""How many places in a name are tried as the end of a namespace."""

_NAMESPACE_END = re.compile(rb"(?<=.)(?=/)|(?<=[/:])|(?<=^/tooz/locks)")
"""Where a prefix that a client adds can end. tooz adds no separator: /tooz/lockscinder-volume."""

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
_LETTER = re.compile(rb"[A-Za-z\x80-\xff]")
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
    """A part of a lock's name that source may contain, and where in the name it is."""

    text: bytes
    start: int
    end: int


_Found = tuple[_Spelling, _Hit]


def find_mentions(
    root: Path, locks: Mapping[LockId, str], now: Callable[[], float] = time.monotonic
) -> dict[LockId, CodeMentions]:
    """
    Return where the files under `root` mention each lock. Every file is read once.

    Args:
        locks: The language of each lock's holder; "" if it is unknown.
    """
    spellings = {lock: list(_list_spellings(lock.name)) for lock in locks}
    search = _Search({way.text for ways in spellings.values() for way in ways})
    deadline, is_cut_short = now() + MAX_SEARCH_S, False
    for path, is_secondary in search.walk(root):
        if is_cut_short := now() > deadline:
            break
        search.read(path, is_secondary=is_secondary)
    return {
        lock: CodeMentions(
            places=_select_places(lock.name, search.list_hits(spellings[lock], language)),
            searched_files=search.searched_files,
            skipped_files=search.skipped_files,
            is_cut_short=is_cut_short,
            missing_language="" if is_cut_short or language in search.languages else language,
        )
        for lock, language in locks.items()
    }


def _list_spellings(name: bytes) -> Iterator[_Spelling]:
    """
    Yield the parts of a name that source may contain, those that reach farthest into it first.

    A client may add a namespace and the program an ID, so `tickets/seat-7` may be `"seat-" + n`.
    """
    last = min(len(name), _MAX_BEGINNING_BYTES)
    namespace_ends = [match.start() for match in _NAMESPACE_END.finditer(name, 0, last)]
    starts = [0, *namespace_ends[:_MAX_NAMESPACES]]
    word_ends = (match.start() for match in _WORD_END.finditer(name))
    ends = {len(name), *starts, *takewhile(lambda end: end < last, word_ends)}
    for end in sorted(ends, reverse=True):
        for start in starts:
            text = name[start:end]
            if start and not _LETTER.search(text):
                continue  # a number such as "42" is in every program
            if end == len(name) or len(_LETTER_OR_DIGIT.findall(text)) >= _MIN_BEGINNING_CHARS:
                yield from [_Spelling(text, start, end)] if text else []


def _select_places(name: bytes, found: Sequence[_Found]) -> tuple[Mention, ...]:
    """
    Return the lines with the most of a name: first the program's, then those of the rest.

    The program's longest beginning is always among them. For `/invoice/acme`, the string "acme"
    may be the lock under a namespace, or only a tenant in a list. On a line about locks, a
    beginning may follow a namespace, as in `lock(f"invoice/{tenant}")` for `/locks/invoice/acme`.
    """
    own = [(way, hit) for way, hit in found if not hit.is_secondary]
    beginnings = [(way, hit) for way, hit in own if _is_beginning(name, way, hit)]
    beginning = _keep_first_spelling(beginnings)
    farthest = _keep_first_spelling(own)
    if beginning and beginning[0] not in farthest:
        is_likelier = farthest[0][1].lacks_lock_word < beginning[0][1].lacks_lock_word
        first, second = (farthest, beginning) if is_likelier else (beginning, farthest)
        farthest = first[: MAX_CANDIDATES - 1] + second
    # A test may spell out a name that the program puts together, and must not hide that line.
    others = _keep_first_spelling([(way, hit) for way, hit in found if not (own and way.start)])
    best = farthest + [(way, hit) for way, hit in others if hit.is_secondary]
    return tuple(_to_mention(name, way, hit) for way, hit in best[:MAX_CANDIDATES])


def _is_beginning(name: bytes, spelling: _Spelling, hit: _Hit) -> bool:
    if spelling.start == 0:
        return True
    # "invoice/" awaits the rest of a name, whereas `lock("invoice")` is another lock.
    is_unfinished = spelling.end < len(name) and not spelling.text[-1:].isalnum()
    return is_unfinished and not hit.lacks_lock_word


def _keep_first_spelling(found: Sequence[_Found]) -> list[_Found]:
    return [(way, hit) for way, hit in found if way == found[0][0]]


def _to_mention(name: bytes, spelling: _Spelling, hit: _Hit) -> Mention:
    text = spelling.text.decode(errors="replace")
    if spelling.end < len(name):
        return Mention(hit.file, hit.line, beginning=text)
    return Mention(hit.file, hit.line, ending=text if spelling.start else "")


@dataclass
class _Search:
    """Collects the best lines for each of some texts."""

    texts: set[bytes]
    hits: dict[bytes, dict[str, list[_Hit]]] = field(default_factory=dict)
    """For each text, the best lines in each language."""
    languages: set[str] = field(default_factory=set)
    """The languages of all the files."""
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
        language = language_of_file(path)
        self.languages.add(language)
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
                by_language = self.hits.setdefault(text, {})
                by_language[language] = _keep_best([*by_language.get(language, ()), hit])

    def list_hits(self, spellings: Iterable[_Spelling], language: str) -> list[_Found]:
        """Return the best lines for each spelling, in the files that a language can use."""
        found = []
        for way in spellings:
            hits = (hit for best in self.hits.get(way.text, {}).values() for hit in best)
            usable = [hit for hit in hits if may_belong_to(hit.file, language)]
            found += [(way, hit) for hit in _keep_best(usable)]
        return found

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
