"""The trail's entry point: loads each language's files once, and follows any number of names."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable
from functools import cache, cached_property

from lockdoctor.core.report.code_list import ListedPlace, TrailPlaces
from lockdoctor.source.trail.acquirers import Acquirer, Trail
from lockdoctor.source.trail.functions import find_function
from lockdoctor.source.trail.languages import find_grammar
from lockdoctor.source.trail.project import Project
from lockdoctor.source.trail.ranking import list_general_helpers, list_places
from lockdoctor.source.trail.spelling import Name
from lockdoctor.source.trail.syntax import File
from lockdoctor.source.tree import Holder, SourceTree, read_text

_MAX_AVERAGE_LINE_BYTES = 200
"""A file with longer lines is minified or generated, and nobody would read it."""

_MIN_LINES = 10
"""A shorter file counts as this long, so that one long string does not make it minified."""


class TrailSearch:
    """Follows the names of locks through one source tree."""

    def __init__(self, tree: SourceTree) -> None:
        self._tree = tree
        self._results: dict[Hashable, TrailPlaces] = {}
        self._read = cache(self._read_file)
        self._load = cache(self._load_language)
        self.list_helpers = cache(self._list_helpers)

    def list_places(self, text: bytes, holder: Holder, shared_bytes: int) -> TrailPlaces:
        """
        Return the places for a lock's name, in the language of its holder if that is known.

        Args:
            shared_bytes: The length of the beginning that most of the scanned locks share.
        """
        name, trails = Name(text, shared_bytes), self._list_trails(holder)
        # The locks of a family differ only in an ID that no string spells, so they share a result.
        parts = tuple(trail.list_parts(name) for trail in trails)
        key = parts, holder, name.shared_bytes, name.last_separator
        if key not in self._results:
            found: list[Acquirer] = []
            spelling = [
                (max(it[0][0]), trail) for it, trail in zip(parts, trails, strict=True) if it
            ]
            for _, trail in sorted(spelling, key=lambda pair: -pair[0]):
                found += trail.find_acquirers(name, found)
            scripts = list(filter(holder.runs, self._tree.program_paths))
            self._results[key] = list_places(found, name, scripts)
        return self._results[key]

    def _list_helpers(self, holder: Holder) -> list[ListedPlace]:
        """Return the functions that can acquire any lock, for a name that the source lacks."""
        trails = self._list_trails(holder)
        return list_general_helpers(it for trail in trails for it in trail.find_general_helpers())

    def find_function_name(self, path: str, line: int) -> str:
        """Return the name of the function that contains a line; "" if that is not known."""
        file = self._read(path)
        lines = file.content.split(b"\n", line)[:line] if file else []
        if file is None or len(lines) < line:
            return ""
        end = len(b"\n".join(lines).rstrip())
        return find_function(file.find_node(max(0, end - 1), end)).label

    def _list_trails(self, holder: Holder) -> list[Trail]:
        return [
            self._load(language) for language in self._paths if holder.language in {"", language}
        ]

    @cached_property
    def _paths(self) -> dict[str, list[str]]:
        """The program's files in each language."""
        by_language = defaultdict(list)
        for path in self._tree.program_paths:
            if grammar := find_grammar(path):
                by_language[grammar.language].append(path)
        return by_language

    def _load_language(self, language: str) -> Trail:
        return Trail(Project(filter(None, map(self._read, self._paths[language]))))

    def _read_file(self, path: str) -> File | None:
        grammar = find_grammar(path)
        content = read_text(path) if grammar and self._tree.has_time() else None
        if grammar is None or not content:
            return None
        lines = max(_MIN_LINES, content.count(b"\n"))
        is_minified = len(content) > _MAX_AVERAGE_LINE_BYTES * lines
        return None if is_minified else File(path, content, grammar, self._tree.has_time)
