"""Joins the places that lint, the trail and the text search have found for one lock."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

from msgspec.structs import replace

from lockdoctor.core.evidence.code import CodeUndecided, LeakingCode, StillRunning
from lockdoctor.core.evidence.leads import Mention
from lockdoctor.core.locks.locks import Recipe
from lockdoctor.core.model.verdict import Verdict
from lockdoctor.core.report.code_list import ListedPlace, TrailPlaces
from lockdoctor.core.report.findings import LockReport
from lockdoctor.lint.source_files import language_of_file
from lockdoctor.source.lint_evidence import match_name, match_python_name
from lockdoctor.source.tracing.call_list import list_lock_places
from lockdoctor.source.tracing.session_map import CallerSite
from lockdoctor.source.trail.languages import UNPARSED_SUFFIXES
from lockdoctor.source.tree import Holder


def add_trail(
    listed: Sequence[ListedPlace],
    trail: TrailPlaces,
    lock: LockReport,
    verdict: Verdict,
    callers: Sequence[CallerSite],
) -> list[ListedPlace]:
    """
    Return lint's places for a lock, followed by those that only the trail has found.

    Args:
        callers: All the calls that lint knows to acquire some lock.
    """
    known = {*map(_identify, listed), *_list_ruled_out(lock, verdict, callers)}
    holders = [place for place in trail.holders if _identify(place) not in known]
    if not holders:
        return list(listed)  # lint has followed the helpers too
    # lint says more about a helper than the trail does, such as how it releases the lock.
    python_calls = list_lock_places(match_python_name(lock, callers))
    by_function = {_identify(place): place for place in reversed([*listed, *python_calls])}
    helpers = [by_function.get(_identify(place), place) for place in trail.helpers]
    helpers.sort(key=lambda place: place not in listed)  # a scan must still show lint's
    first = [place for place in listed if place.is_finding or place not in helpers]
    return [*first, *holders, *(replace(place, is_helper=True) for place in helpers)]


def _list_ruled_out(
    lock: LockReport, verdict: Verdict, callers: Sequence[CallerSite]
) -> Iterable[tuple[str, str]]:
    """Return the Go functions that lint has compared with a lock's name or with its process."""
    if lock.lock.recipe is not Recipe.GO_MUTEX:
        return ()
    is_traced = any(
        isinstance(fact, LeakingCode | StillRunning | CodeUndecided) for fact in verdict.evidence
    )
    if not (is_traced or match_name(lock, callers).is_name_spelled):
        return ()
    sites = [site for site in callers if site.place.file.endswith(".go")]
    passing = {(it.place.file, it.function) for site in sites for it in site.name_sources}
    return {(site.place.file, site.function) for site in sites} | passing


def _identify(place: ListedPlace) -> tuple[str, str]:
    # A dump's name for a function literal is that of its function, and `.func1`.
    return place.file, place.function.partition(".")[0]


def select_mentions(
    mentions: Collection[Mention], name: bytes, trail: TrailPlaces, holder: Holder
) -> list[Mention]:
    """Return the text matches that are worth a place beside the holders that the trail found."""
    if not trail.holders:
        return list(mentions)

    def adds_something(mention: Mention) -> bool:
        part = mention.beginning.encode()
        reached_bytes = name.find(part) + len(part.rstrip(b"/:-_.")) if part else len(name)
        if mention.file.endswith(UNPARSED_SUFFIXES):
            is_possible = holder.language in {"", language_of_file(mention.file)}
            return is_possible and reached_bytes >= trail.reached_bytes
        # The trail may only have the prefix, and a setting, an annotation or a subclass the rest.
        return reached_bytes > trail.reached_bytes

    return list(filter(adds_something, mentions))
