"""Has a child process parse --source, and collects what it finds."""

from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.report.code_list import IdentifierPlaces, ListedPlace
from lockdoctor.source.by_identifier.isolation import run_isolated
from lockdoctor.source.by_identifier.languages import find_grammar, has_parsers
from lockdoctor.source.tree import Line, RunLimit, SourceTree, WantedName
lazy from lockdoctor.source.by_identifier.search import follow_names  # an extra


class ParsedSource(Struct, frozen=True):
    """What the child has found. A name or a line is missing if it failed before that."""

    places: Mapping[WantedName, IdentifierPlaces] = {}
    functions: Mapping[Line, str] = {}
    failure: str = ""
    """Why it did not finish, as the rest of a sentence."""

    def name_function(self, match: ListedPlace) -> ListedPlace:
        """Return a text match with the function that it is in."""
        return replace(match, function=self.functions.get(Line(match.file, match.line), ""))


def parse_source(
    root: Path,
    names: Sequence[WantedName],
    matches: Iterable[ListedPlace],
    limit: RunLimit,
) -> ParsedSource:
    """Follow the names, and find the function of each text match. This needs the `lint` extra."""
    lines = dict.fromkeys(
        Line(match.file, match.line) for match in matches if find_grammar(match.file)
    )
    if not ((names or lines) and has_parsers()):
        return ParsedSource()
    # A new tree has a new time limit, so a slow text search still leaves time for this one.
    has_time = SourceTree(root, limit).has_time
    output = run_isolated(partial(follow_names, root, names, list(lines)), has_time)
    places: dict[WantedName, IdentifierPlaces] = {}
    functions: dict[Line, str] = {}
    for result in output.results:
        match result:
            case WantedName() as name, IdentifierPlaces() as found:
                places[name] = found
            case Line() as line, str(function):
                functions[line] = function
    return ParsedSource(places, functions, output.failure)
