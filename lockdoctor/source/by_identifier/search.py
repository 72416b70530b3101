"""The identifier search's entry point: loads each language's files once, and follows many names."""

from bisect import bisect
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterator, Mapping, Sequence
from functools import cache, cached_property
from itertools import accumulate
from pathlib import Path

from msgspec.structs import replace

from lockdoctor.core.report.code_list import IdentifierPlaces
from lockdoctor.lint.lookups import cached_method
from lockdoctor.source.by_identifier.acquirers import Acquirer, AcquirerFinder
from lockdoctor.source.by_identifier.functions import find_function
from lockdoctor.source.by_identifier.languages import find_grammar
from lockdoctor.source.by_identifier.lock_calls import Chain, choose_chain
from lockdoctor.source.by_identifier.project import Project
from lockdoctor.source.by_identifier.ranking import (
    list_places,
    list_users,
    may_be_helper,
    rank_acquirers,
)
from lockdoctor.source.by_identifier.spelling import Name
from lockdoctor.source.by_identifier.syntax import File
from lockdoctor.source.tree import (
    LARGE_FILE_BYTES,
    Holder,
    Line,
    SourceTree,
    WantedName,
    measure_file,
    read_text,
)

MAX_PROJECT_BYTES = 50 << 20
"""How much source of one language is kept in memory. Beyond that, the largest files are skipped."""

_MAX_AVERAGE_LINE_BYTES = 200
"""A file with longer lines is minified or generated, and nobody would read it."""

_MIN_LINES = 10
"""A shorter file counts as this long, so that one long string does not make it minified."""


def follow_names(
    root: Path, names: Sequence[WantedName], mentions: Collection[Line]
) -> Iterator[tuple[WantedName, IdentifierPlaces] | tuple[Line, str]]:
    """Yield the places for each name, and then the function of each line that mentions one."""
    search = IdentifierSearch(root, [name.text for name in names], {line.file for line in mentions})
    yield from ((name, search.list_places(name)) for name in names)
    yield from ((line, search.find_function_name(*line)) for line in mentions)


class IdentifierSearch:
    """Follows the names of locks through one source tree. Run it with `run_isolated`."""

    def __init__(self, root: Path, names: Collection[bytes], mentioning: Collection[str]) -> None:
        """
        Prepare a search. Nothing is read yet.

        Args:
            names: All the names that will be followed. Only their strings are indexed.
            mentioning: The files with a text match, which are read however large the tree is.
        """
        self._tree = SourceTree(root)
        self._words = {word for name in names for word in Name(name, 0).words}
        self._mentioning = mentioning
        self._skipped_files: set[str] = set()
        self._results: dict[Hashable, IdentifierPlaces] = {}
        self._read = cache(_read_file)

    def list_places(self, wanted: WantedName) -> IdentifierPlaces:
        """Return the places for a lock's name, in the language of its holder if that is known."""
        name, holder = Name(wanted.text, wanted.shared_bytes), wanted.holder
        finders = self._list_finders(holder)
        # The locks of a family differ only in an ID that no string spells, so they share a result.
        parts = tuple(finder.list_parts(name) for finder in finders)
        key = parts, holder, name.shared_bytes, name.last_separator
        if key not in self._results:
            found: list[Acquirer] = []
            spelling = [
                (max(own_parts[0][0]), finder)
                for own_parts, finder in zip(parts, finders, strict=True)
                if own_parts
            ]
            for _, finder in sorted(spelling, key=lambda pair: -pair[0]):
                found += finder.find_acquirers(name, found)
            scripts = list(filter(holder.runs, self._tree.program_paths))
            places = self._list_ranked(rank_acquirers(found, name, scripts), name, holder)
            self._results[key] = replace(places, skipped_files=len(self._skipped_files))
        return self._results[key]

    def _list_ranked(
        self, acquirers: Sequence[Acquirer], name: Name, holder: Holder
    ) -> IdentifierPlaces:
        """List the acquirers. If the search has stopped at a helper, list its callers instead."""
        if not all(map(may_be_helper, acquirers)):
            return list_places(acquirers, name)
        helper = acquirers[0].chain if acquirers else self._find_helper(holder)
        if not helper:
            return IdentifierPlaces()
        reached_bytes = acquirers[0].reached_bytes if acquirers else 0
        finder = self._load(helper[0].function.file.grammar.language, holder.foreign_packages)
        users = finder.find_users(helper, name)
        start = max(reached_bytes, name.namespace_bytes)
        files = {user.function.file for user in users}
        # If AccountService names this lock, ContractService's calls are for another one.
        if mentioning := finder.find_mentioning(files, name, start):
            users = [user for user in users if user.function.file in mentioning]
            users.sort(key=lambda user: -mentioning[user.function.file])
            reached_bytes = max(mentioning.values())
        elif reached_bytes > name.namespace_bytes or len(acquirers) > 1:
            return list_places(acquirers, name)  # its callers would only pass it an ID
        return list_users(users, helper, reached_bytes)

    @cached_method
    def _find_helper(self, holder: Holder) -> Chain:
        """Return the function that most likely acquires all locks, for a name without a string."""
        finders = self._list_finders(holder)
        return choose_chain(chain for finder in finders for chain in finder.find_general_helpers())

    def find_function_name(self, path: str, line: int) -> str:
        """Return the name of the function that contains a line; "" if that is not known."""
        file = self._read(path)
        lines = file.content.split(b"\n", line)[:line] if file else []
        if file is None or len(lines) < line:
            return ""
        end = len(b"\n".join(lines).rstrip())
        return find_function(file.find_node(max(0, end - 1), end)).label

    def _list_finders(self, holder: Holder) -> list[AcquirerFinder]:
        languages = (language for language in self._paths if holder.language in {"", language})
        return [self._load(language, holder.foreign_packages) for language in languages]

    @cached_property
    def _paths(self) -> dict[str, list[str]]:
        """The program's files in each language."""
        by_language = defaultdict(list)
        for path in self._tree.program_paths:
            if grammar := find_grammar(path):
                by_language[grammar.language].append(path)
        return by_language

    @cached_method
    def _load(self, language: str, foreign_packages: frozenset[str]) -> AcquirerFinder:
        program = Holder(foreign_packages=foreign_packages)
        paths = list(filter(program.may_contain, self._paths[language]))
        kept = self._select_within_memory({path: measure_file(path) for path in paths})
        self._skipped_files.update(set(paths).difference(kept))
        return AcquirerFinder(Project(filter(None, map(self._read, sorted(kept))), self._words))

    def _select_within_memory(self, sizes: Mapping[str, int]) -> list[str]:
        """Return all files if they fit. Otherwise keep those with a text match, and small ones."""
        if sum(sizes.values()) <= MAX_PROJECT_BYTES:
            return list(sizes)
        paths = [
            path for path in sizes if path in self._mentioning or sizes[path] < LARGE_FILE_BYTES
        ]
        paths.sort(key=lambda path: (path not in self._mentioning, sizes[path]))
        return paths[: bisect(list(accumulate(map(sizes.__getitem__, paths))), MAX_PROJECT_BYTES)]


def _read_file(path: str) -> File | None:
    grammar = find_grammar(path)
    content = read_text(path) if grammar else None
    if grammar is None or not content:
        return None
    lines = max(_MIN_LINES, content.count(b"\n"))
    is_minified = len(content) > _MAX_AVERAGE_LINE_BYTES * lines
    return None if is_minified else File(path, content, grammar)
