"""
Searches the text files of --source for the names of locks, in any language and without a parser.

Nothing here shows that a line acquires the lock, so a result is only a mention.
"""

import bisect
import os
import re
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache, cached_property
from itertools import chain, takewhile
from pathlib import Path
from typing import NamedTuple

from lockdoctor.core.evidence.code import MAX_CANDIDATES
from lockdoctor.core.evidence.leads import CodeMentions, Mention
from lockdoctor.core.locks.locks import LockId
from lockdoctor.core.report.code_list import MAX_DETAILED_PLACES
from lockdoctor.lint.source_files import language_of_file, may_belong_to
from lockdoctor.source.by_text.statements import (
    Statement,
    count_definitions,
    find_grouped_constant,
    find_owner,
    list_aliases,
    list_uses,
)
from lockdoctor.source.tree import LARGE_FILE_BYTES, Holder, SourceTree, measure_file, read_text

_MIN_BEGINNING_CHARS = 3
"""A beginning with fewer letters and digits, such as `/` or `v1/`, is in every program."""

_MAX_BEGINNING_BYTES = 256
"""A key can be a megabyte long, and all its beginnings together grow with the square of that."""

_MAX_FILTER_TEXTS = 16
"""Up to this many texts are faster to look for one by one than all of a file's strings."""

_MAX_NAMESPACES = 8
"""How many places in a name are tried as the end of a namespace."""

_MAX_USES = 2
"""How many uses of one constant are shown."""

_USES_S = 2.0
"""The extra time for finding the uses of constants, if the search for texts has used up its own."""

_NAMESPACE_END = re.compile(rb"(?<=.)(?=/)|(?<=[/:])")
"""Where a prefix that a client adds can end."""
_TOOZ_NAMESPACES = re.compile(rb"(/tooz/locks)([a-z]+-)?")
"""tooz adds no separator, and OpenStack's services add their name: /tooz/lockscinder-volume."""
_ONLY_SAYS_LOCK = re.compile(rb"(?i)(?:/tooz)?\W*locks?\W*")
"""A part such as `/locks/`, which all of a program's locks share even if the scan sees only one."""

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

_GO_PACKAGE = re.compile(rb"^package (\w+)", re.MULTILINE)


class _Hit(NamedTuple):
    """A line that contains a text, or uses a constant that does."""

    file: str
    line: int
    is_about_locks: bool
    is_secondary: bool = False
    """It is in a test, in vendored code or in a document."""
    is_unquoted: bool = False
    is_list: bool = False
    constant: bytes = b""
    """The name of the constant that the line defines, if it defines one."""
    definition: _Hit | None = None
    """The line that defines the constant, if this line only uses it."""

    def rank(self, holder: Holder) -> tuple[bool, bool, bool, bool, bool]:
        """Sort first the line that is most likely to acquire a holder's lock."""
        is_elsewhere = not holder.runs(self.file)
        is_off_topic = not self.is_about_locks
        return self.is_secondary, self.is_unquoted, is_off_topic, is_elsewhere, self.is_list


class _Spelling(NamedTuple):
    """A part of a lock's name that source may contain, and where in the name it is."""

    text: bytes
    start: int
    end: int

    def contains(self, other: _Spelling) -> bool:
        return self != other and self.start <= other.start and other.end <= self.end


class _Part(NamedTuple):
    """A part of a name that the source contains, with its best lines."""

    spelling: _Spelling
    hits: list[_Hit]
    is_last: bool
    """Whether it reaches the end of the name."""
    more_hits: Sequence[_Hit] = ()
    """The lines after the best, for a long list."""

    @property
    def is_constant(self) -> bool:
        return any(hit.definition for hit in self.hits)

    @property
    def is_generic(self) -> bool:
        return not self.is_last and _ONLY_SAYS_LOCK.fullmatch(self.spelling.text) is not None

    @property
    def is_beginning(self) -> bool:
        """
        Whether the program seems to build names that begin with it.

        On a line about locks, it may follow a namespace: `lock(f"invoice/{tenant}")` for
        `/locks/invoice/acme`. But `lock("invoice")` is another lock.
        """
        is_unfinished = not self.is_last and not self.spelling.text[-1:].isalnum()
        return self.spelling.start == 0 or (is_unfinished and self.hits[0].is_about_locks)

    @property
    def is_convincing(self) -> bool:
        """
        Whether it seems to say which lock this is.

        For `/invoice/acme`, the string "acme" may be the lock under a namespace, or only a tenant.
        """
        return self.hits[0].is_about_locks or (self.is_constant and not self.is_last)

    @property
    def rank(self) -> tuple[bool, bool, bool, bool]:
        """Sorts first the part whose lines are most likely to acquire the lock."""
        is_about_locks = self.hits[0].is_about_locks
        is_id = not (self.is_convincing or self.is_beginning)
        return is_id and self.hits[0].is_list, self.is_generic, not is_about_locks, is_id


def find_mentions(
    tree: SourceTree, locks: Mapping[LockId, Holder], scanned: Iterable[bytes] = ()
) -> dict[LockId, CodeMentions]:
    """
    Return where the files of a source mention each lock, or use a constant that does.

    Args:
        scanned: The names of all the locks that the scan saw, to tell which parts they share.
    """
    spellings = {lock: list(_list_spellings(lock.name)) for lock in locks}
    texts = {way.text for ways in spellings.values() for way in ways}
    search = _Search(tree, texts, set(locks.values()))
    search.run()
    # Thousands of locks can share one beginning.
    names, list_hits = sorted(scanned), cache(search.list_hits)
    mentions = {}
    for lock, holder in locks.items():
        parts = [
            _Part(way, hits[:MAX_CANDIDATES], way.end == len(lock.name), hits[MAX_CANDIDATES:])
            for way in spellings[lock]
            if (hits := list_hits(way.text, holder))
        ]
        is_missing = holder.language not in search.languages and not tree.is_cut_short
        mentions[lock] = CodeMentions(
            places=_select_places(parts, measure_shared_bytes(lock.name, names)),
            searched_files=search.searched_files,
            skipped_files=search.skipped_files + tree.unlisted_files,
            is_cut_short=tree.is_cut_short,
            missing_language=holder.language if is_missing else "",
        )
    return mentions


def measure_shared_bytes(name: bytes, names: Sequence[bytes]) -> int:
    """Return the length of the beginning that a name shares with most of some sorted names."""
    if len(names) <= 1:
        return 0
    for length in range(min(len(name), _MAX_BEGINNING_BYTES), 0, -1):
        # Names with one beginning are neighbors, so more than half of them must reach this index.
        index = bisect.bisect_left(names, name[:length]) + len(names) // 2
        if index < len(names) and names[index].startswith(name[:length]):
            return length
    return 0


def _list_spellings(name: bytes) -> Iterator[_Spelling]:
    """
    Yield the parts of a name that source may contain, those that reach farthest into it first.

    A client may add a namespace and the program an ID, so `tickets/seat-7` may be `"seat-" + n`.
    """
    last = min(len(name), _MAX_BEGINNING_BYTES)
    namespace_ends = [match.start() for match in _NAMESPACE_END.finditer(name, 0, last)]
    if tooz := _TOOZ_NAMESPACES.match(name):
        namespace_ends = sorted({*namespace_ends, tooz.end(1), tooz.end()})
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


def _select_places(parts: Sequence[_Part], shared_bytes: int) -> tuple[Mention, ...]:
    """
    Return the lines with the most of a name: first the program's, then those of the rest.

    The first MAX_CANDIDATES are the best of each part. The program's other lines follow.

    Args:
        parts: Those that reach farthest into the name come first.
        shared_bytes: The length of the beginning that most of the scanned locks share.
    """
    own = [
        part._replace(hits=hits)
        for part in parts
        if (hits := [hit for hit in part.hits if not hit.is_secondary])
    ]
    chosen = _choose_parts(own, shared_bytes)
    lines: list[tuple[_Part, _Hit]] = []
    for index, part in enumerate(chosen, 1):
        room = MAX_CANDIDATES - len(lines) - len(chosen[index:])  # each part gets a line
        listed = {(hit.file, hit.line) for _, hit in lines}
        lines += [(part, hit) for hit in part.hits if (hit.file, hit.line) not in listed][:room]
    # A test may spell out a name that the program puts together, and must not hide that line.
    for part in [part for part in parts if not (own and part.spelling.start)][:1]:
        lines += [(part, hit) for hit in part.hits if hit.is_secondary]
    lines[MAX_CANDIDATES:] = []
    for part in chosen:
        listed = {(hit.file, hit.line) for _, hit in lines}
        # After `lock("site")`, a line such as `row["site"]` is only noise.
        rest = [hit for hit in (*part.hits, *part.more_hits) if not hit.is_secondary]
        rest = [hit for hit in rest if hit.is_about_locks] or rest
        lines += [(part, hit) for hit in rest if (hit.file, hit.line) not in listed]
    return tuple(_to_mention(part, hit) for part, hit in lines[:MAX_DETAILED_PLACES])


def _choose_parts(parts: Sequence[_Part], shared_bytes: int) -> list[_Part]:
    """Return the farthest part, the longest beginning and a constant between them, best first."""
    beginnings = [part for part in parts if part.is_beginning]
    constants = [part for part in parts if part.is_constant and not part.is_last]
    farthest = [*parts[:1], *beginnings[:1], *constants[:1]]

    def is_hidden(part: _Part, other: _Part) -> bool:
        if other.spelling.contains(part.spelling):
            return True
        if other.spelling.end <= part.spelling.end:
            return False
        # What most locks share leads to the helper that they all use, and not to this lock.
        if part.is_generic:
            return other.is_convincing or other.is_constant
        return part.spelling.end <= shared_bytes and other.is_convincing

    shown = (part for part in parts if part in farthest)
    shown = (part for part in shown if not any(is_hidden(part, other) for other in farthest))
    return sorted(shown, key=lambda part: part.rank)


def _to_mention(part: _Part, hit: _Hit) -> Mention:
    text, is_inside = part.spelling.text.decode(errors="replace"), part.spelling.start > 0
    return Mention(
        hit.file,
        hit.line,
        beginning="" if part.is_last else text,
        ending=text if part.is_last and is_inside else "",
        is_middle=is_inside and not part.is_last,
        constant_file=hit.definition.file if hit.definition else "",
        constant_line=hit.definition.line if hit.definition else None,
    )


@dataclass
class _Constant:
    """Collects the uses of a constant, and tells them from those of others with its name."""

    definition: _Hit
    owner: bytes
    """The type or object that contains it, if any."""
    imported_uses: dict[_Hit, bytes] = field(default_factory=dict)
    """The uses in other files, each with its qualifier."""
    rival_modules: set[bytes] = field(default_factory=set)
    """The other modules that define a constant of this name."""

    @cached_property
    def module(self) -> bytes:
        return _name_module(self.definition.file, read_text(self.definition.file) or b"")

    def find_uses(self, path: str, content: bytes) -> dict[_Hit, bytes]:
        """Return the lines of a file that use it, each with its qualifier."""
        source = self.definition
        owners = {self.module, self.owner, *list_aliases(content, self.module)}
        uses = list_uses(content, source.constant, owners)
        return {
            _Hit(
                path, line, use.is_about_locks, is_list=use.is_list, definition=source
            ): use.qualifier
            for line, use in uses.items()
            if (path, line) != (source.file, source.line)
        }

    def search_other_file(self, path: str, content: bytes) -> None:
        """Note a file's own constant of this name, or else its uses if it names this module."""
        name = self.definition.constant
        if path == self.definition.file or name.partition(b".")[0] not in content:
            return
        if count_definitions(content, name):
            self.rival_modules.add(_name_module(path, content))
        elif self.module in content:
            self.imported_uses |= self.find_uses(path, content)

    def list_certain_uses(self) -> list[_Hit]:
        """Return the uses in other files that cannot mean another constant."""
        if self.module in self.rival_modules:  # two packages can each have a constants.py
            return []
        uses = self.imported_uses.items()
        return [use for use, qualifier in uses if qualifier or not self.rival_modules]


@dataclass
class _Search:
    """Collects the best lines for each of some texts."""

    tree: SourceTree
    texts: set[bytes]
    holders: Collection[Holder]
    hits: dict[bytes, dict[Hashable, list[_Hit]]] = field(default_factory=dict)
    """For each text, the best lines in each language, and in each holder's script and program."""
    uses: dict[_Hit, list[_Hit]] = field(default_factory=dict)
    """For each line that defines a constant, the lines that use it."""
    program_files: list[str] = field(default_factory=list)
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

    def run(self) -> None:
        """Search every file for the texts, and then the program for the constants with them."""
        for path, is_secondary in _put_large_files_last(self.tree.walk()):
            if not self.tree.has_time():
                break
            self._search_file(path, is_secondary=is_secondary)
        best = (hits[:MAX_CANDIDATES] for groups in self.hits.values() for hits in groups.values())
        found = chain.from_iterable(best)
        self._find_uses({hit for hit in found if hit.constant and not hit.is_secondary})

    def _search_file(self, path: str, *, is_secondary: bool) -> None:
        """Search one file, or count it as skipped."""
        language = language_of_file(path)
        self.languages.add(language)
        content = read_text(path)
        if content is None:
            self.skipped_files += 1
            return
        self.searched_files += 1
        if not is_secondary:
            self.program_files.append(path)
        if len(self._shortest) > _MAX_FILTER_TEXTS or any(
            text in content for text in self._shortest
        ):
            for text, hit in self._find_lines(content, path, is_secondary=is_secondary):
                kind = path if any(holder.runs(path) for holder in self.holders) else language
                group = kind, *(holder.may_contain(path) for holder in self.holders)
                groups = self.hits.setdefault(text, {})
                groups[group] = _keep_best([*groups.get(group, ()), hit], Holder())

    def _find_lines(
        self, content: bytes, path: str, *, is_secondary: bool
    ) -> Iterator[tuple[bytes, _Hit]]:
        for pattern in (_QUOTED, _ELEMENT, _DEFAULT, _UNQUOTED):
            if self.texts.isdisjoint(pattern.findall(content)):
                continue
            lines = content.split(b"\n")
            for index, line in enumerate(lines):
                spans = {match[1]: match.span(1) for match in pattern.finditer(line)}
                for text in self.texts.intersection(spans):
                    statement = Statement.around(lines, index, *spans[text])
                    grouped = find_grouped_constant(lines, index) if path.endswith(".go") else b""
                    hit = _Hit(
                        path,
                        index + 1,
                        is_about_locks=statement.is_about_locks,
                        is_secondary=is_secondary,
                        is_unquoted=pattern is not _QUOTED,
                        is_list=statement.is_list,
                        constant=grouped
                        or statement.find_constant(is_code=bool(language_of_file(path))),
                    )
                    yield text, hit

    def _find_uses(self, definitions: Collection[_Hit]) -> None:
        """Find each constant's uses in its own file, or else in the program's other files."""
        exported: list[_Constant] = []
        for hit in definitions:
            content = (read_text(hit.file) if self.tree.has_time(_USES_S) else None) or b""
            if count_definitions(content, hit.constant) > 1:
                continue
            constant = _Constant(hit, find_owner(content, hit.line))
            uses = list(constant.find_uses(hit.file, content))
            if hit.constant[:1].islower():
                # Parameters have such names too, so some of several uses may be a parameter's.
                self.uses[hit] = uses if len(uses) == 1 else []
            elif uses:
                self.uses[hit] = uses
            else:
                exported.append(constant)
        for path in self.program_files:
            if not (exported and self.tree.has_time(_USES_S)):
                break
            usable = [
                candidate for candidate in exported if _can_import(path, candidate.definition.file)
            ]
            content = (read_text(path) if usable else None) or b""
            for constant in usable:
                constant.search_other_file(path, content)
        self.uses |= {candidate.definition: candidate.list_certain_uses() for candidate in exported}

    def list_hits(self, text: bytes, holder: Holder) -> list[_Hit]:
        """Return the best lines for a text in a holder's language, with constants followed."""
        if text not in self.hits:
            return []
        hits, found = [], _keep_best(chain.from_iterable(self.hits[text].values()), holder)
        for hit in found[:MAX_CANDIDATES]:
            uses = _keep_best(self.uses.get(hit, ()), holder)[:_MAX_USES]
            best = [use for use in uses if use.rank(holder) == uses[0].rank(holder)]
            hits += [
                use._replace(is_about_locks=use.is_about_locks or hit.is_about_locks)
                for use in best
            ] or [hit]
        return [*_keep_best(hits, holder), *found[MAX_CANDIDATES:]]


def _put_large_files_last(files: Iterable[tuple[str, bool]]) -> Iterator[tuple[str, bool]]:
    large = []
    for file in files:
        if measure_file(file[0]) < LARGE_FILE_BYTES:
            yield file
        else:
            large.append(file)
    yield from large


def _can_import(path: str, definition: str) -> bool:
    """Return whether a file can use a constant of another, such as a variable that YAML sets."""
    if language := language_of_file(path):
        return may_belong_to(definition, language)
    return path.rpartition(".")[2] == definition.rpartition(".")[2]


def _name_module(path: str, content: bytes) -> bytes:
    """Return the name by which other files import a file. In Go, that is its package's."""
    if path.endswith(".go") and (clause := _GO_PACKAGE.search(content)):
        return clause[1]
    file = Path(path).absolute()
    return os.fsencode(file.parent.name if file.stem in {"__init__", "index"} else file.stem)


def _keep_best(hits: Iterable[_Hit], holder: Holder) -> list[_Hit]:
    """Return as many hits as `show` lists, each on a line of its own."""
    by_line: dict[tuple[str, int], _Hit] = {}
    for hit in sorted(hits, key=lambda hit: (hit.rank(holder), hit.file, hit.line)):
        if holder.may_contain(hit.file):
            by_line.setdefault((hit.file, hit.line), hit)
    return list(by_line.values())[:MAX_DETAILED_PLACES]
