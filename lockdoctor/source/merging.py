"""Merges the places that lint, the identifier search and the text search find for one lock."""

from collections.abc import Collection, Iterable, Sequence

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.evidence.leads import Mention
from lockdoctor.core.report.code_list import (
    CodeList,
    FunctionId,
    IdentifierPlaces,
    ListedPlace,
    Role,
)
from lockdoctor.lint.source_files import language_of_file
from lockdoctor.source.by_identifier.languages import UNPARSED_SUFFIXES
from lockdoctor.source.tree import WantedName


class LintPlaces(Struct, frozen=True):
    """What lint knows about one lock."""

    listed: CodeList = CodeList()
    ruled_out: Collection[FunctionId] = ()
    """The functions whose calls lint has compared with the name or the process."""
    general_calls: Sequence[ListedPlace] = ()
    """Calls that fit any name. They are listed only if the identifier search leads through them."""
    helpers: Collection[FunctionId] = ()
    """The functions that return a held lock. The identifier search can mistake one for a holder."""


def merge_places(
    lint: LintPlaces, followed: IdentifierPlaces, matches: Iterable[ListedPlace]
) -> CodeList:
    """
    Return a lock's one list.

    lint's findings come first, and the other places follow by their role. Among holders, one that
    is on the lock's stack comes first, and then those whose strings reach farthest into the name.
    A tie keeps each search's own order, with lint's before the identifier search's.
    """
    listed = lint.listed
    frames = [frame for stack in listed.stacks for frame in stack.frames]
    best_reach = max((place.reached_bytes for place in listed.places), default=0)

    def rank(place: ListedPlace) -> tuple[int, bool, int]:
        is_holder = place.role is Role.HOLDER
        # Leaks in calls that fit the name less well could push out all those that fit it best.
        fits_less = is_holder and place.reached_bytes < best_reach
        if place.is_finding and (place.function == listed.fixed_function or not fits_less):
            return 0, False, 0
        is_running = is_holder and any(map(place.is_in_function_of, frames))
        return place.role, not is_running, -place.reached_bytes

    return listed.with_places(sorted([*_join_calls(lint, followed), *matches], key=rank))


def _join_calls(lint: LintPlaces, followed: IdentifierPlaces) -> list[ListedPlace]:
    """List each function once. lint knows its release, and the identifier search its role."""
    known = {place.function_id for place in lint.listed.places}
    # The process can point to `main` for its session, and the identifier search for the name.
    callers = {place.function_id for place in lint.listed.places if place.role is not Role.TRACED}
    added = [place for place in followed.holders if place.function_id not in callers]
    added = [place for place in added if place.function_id not in lint.ruled_out]
    helpers = [place for place in added if place.function_id in lint.helpers]
    added = [place for place in added if place not in helpers]
    if added or not known:  # otherwise lint has followed the helpers too
        helpers += followed.helpers
    reaches = {place.function_id: place.reached_bytes for place in reversed(followed.holders)}
    helper_ids = {place.function_id for place in helpers}

    def update(place: ListedPlace) -> ListedPlace:
        if place.role is not Role.HOLDER:
            return place
        if place.function_id in helper_ids:
            return replace(place, role=Role.HELPER, reached_bytes=0)
        reached_bytes = max(place.reached_bytes, reaches.get(place.function_id, 0))
        return replace(place, reached_bytes=reached_bytes)

    if known.isdisjoint(helper_ids):  # otherwise lint describes the helper that matters
        described = {place.function_id: place for place in reversed(lint.general_calls)}
        added += [described.get(place.function_id, place) for place in helpers]
    return list(map(update, [*lint.listed.places, *added]))


def select_mentions(
    mentions: Iterable[Mention], name: WantedName, followed: IdentifierPlaces
) -> list[Mention]:
    """Return the text matches that are worth a place beside those of the identifier search."""

    def adds_something(mention: Mention) -> bool:
        part = mention.beginning.encode()
        reached = name.text.find(part) + len(part.rstrip(b"/:-_.")) if part else len(name.text)
        if mention.file.endswith(UNPARSED_SUFFIXES):
            is_possible = name.holder.language in {"", language_of_file(mention.file)}
            return is_possible and reached >= followed.reached_bytes
        # That search may only have the prefix, and a setting, an annotation or a subclass the rest.
        return reached > followed.reached_bytes

    return list(filter(adds_something, mentions) if followed.reached_bytes else mentions)
