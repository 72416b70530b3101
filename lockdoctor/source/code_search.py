"""Builds the `Code` lists of some locks: searches the text, follows each name, and merges."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.core.evidence.coverage import CoverageGap, SourcePart
from lockdoctor.core.evidence.leads import CodeMentions
from lockdoctor.core.formatting import count
from lockdoctor.core.locks.locks import CONTENDED_KINDS, Lock, LockId, Recipe
from lockdoctor.core.report.code_list import CodeList, IdentifierPlaces, ListedPlace
from lockdoctor.source.by_identifier.isolation import OUT_OF_TIME
from lockdoctor.source.by_identifier.parsing import ParsedSource, parse_source
from lockdoctor.source.by_lint.call_list import list_lock_places
from lockdoctor.source.by_lint.evidence import match_name, match_python_name
from lockdoctor.source.by_lint.session_map import CallerSite, SessionMap
from lockdoctor.source.by_text.matches import list_constants, list_lease_grants, list_mentions
from lockdoctor.source.by_text.search import find_mentions, measure_shared_bytes
from lockdoctor.source.merging import LintPlaces, merge_places, select_mentions
from lockdoctor.source.tree import Holder, RunLimit, SourceTree, WantedName


class WantedLock(NamedTuple):
    """A lock to build a list for."""

    lock: Lock
    holder: Holder
    listed: CodeList
    """lint's places, with any fix and stack."""
    is_traced: bool = False
    """Whether lint has compared its calls with the holder's process."""
    needs_text_search: bool = True

    @classmethod
    def by_name(cls, lock: Lock, holder: Holder, callers: Iterable[CallerSite]) -> WantedLock:
        """Return a lock that is no suspect. It gets lint's calls, but no fix and no evidence."""
        own = [site for site in callers if holder.may_contain(site.place.file)]
        matches = match_name(lock, own)
        is_answered = lock.recipe is Recipe.GO_MUTEX and matches.is_name_spelled
        listed = CodeList().with_places(list_lock_places(matches))
        return cls(lock, holder, listed, needs_text_search=not is_answered)


class FoundCode(NamedTuple):
    """The result of a search."""

    lists: Mapping[LockId, CodeList]
    mentions: Mapping[LockId, CodeMentions]
    """The text search's own result, for the locks that needed one."""
    grants: Sequence[ListedPlace]
    gaps: Sequence[CoverageGap]


class CodeSearch(NamedTuple):
    """A source tree, with what lint knows about it."""

    root: Path
    sessions: SessionMap
    limit: RunLimit

    @property
    def directory(self) -> str:
        """The directory that paths are relative to, if they are not under the current one."""
        return str(self.root if self.root.is_dir() else self.root.parent)

    def run(
        self,
        locks: Sequence[WantedLock],
        scanned: Iterable[bytes],
        grant_languages: Collection[str] = (),
    ) -> FoundCode:
        """
        Return each lock's list.

        Args:
            scanned: The names of all the locks that the run saw, to tell which parts they share.
            grant_languages: Also list the calls that grant leases in these; "" stands for any.
        """
        tree, scanned = SourceTree(self.root, self.limit), sorted(set(scanned))
        unanswered = {lock.lock.id: lock.holder for lock in locks if lock.needs_text_search}
        mentions = find_mentions(tree, unanswered, scanned) if unanswered else {}
        grants = list_lease_grants(tree, grant_languages) if grant_languages else []
        names = [
            WantedName(lock.lock.name, lock.holder, measure_shared_bytes(lock.lock.name, scanned))
            for lock in locks
        ]
        lines = dict.fromkeys(line for found in mentions.values() for line in found.places)
        matches = [*list_mentions(lines), *list_constants(lines), *grants]
        parsed = parse_source(self.root, names, matches, self.limit)
        lists = {
            wanted.lock.id: self._build_list(wanted, name, mentions.get(wanted.lock.id), parsed)
            for wanted, name in zip(locks, names, strict=True)
        }
        gaps = _list_gaps(tree, parsed, self.limit)
        return FoundCode(lists, mentions, list(map(parsed.name_function, grants)), gaps)

    def _build_list(
        self, wanted: WantedLock, name: WantedName, text: CodeMentions | None, parsed: ParsedSource
    ) -> CodeList:
        followed = parsed.places.get(name, IdentifierPlaces())
        # A helper that can lock any name says nothing beside lint's calls, or about a plain key.
        is_lock = wanted.lock.kind in CONTENDED_KINDS
        if not followed.reached_bytes and (wanted.listed.places or not is_lock):
            followed = IdentifierPlaces()
        mentions = select_mentions(text.places, name, followed) if text else []
        matches = map(parsed.name_function, list_mentions(mentions))
        listed = merge_places(self._ask_lint(wanted), followed, matches)
        if not any(place.function for place in listed.places):
            listed = listed.with_places([*listed.places, *list_constants(mentions)])
        # If the search was cut short, a gap says so once for all locks.
        if text and not (text.places or text.is_cut_short or wanted.listed.places):
            return replace(listed, remark=text.sentence() if listed.places else text.describe())
        return listed

    def _ask_lint(self, wanted: WantedLock) -> LintPlaces:
        lock, source = wanted.lock, self.sessions
        listed = wanted.listed.with_places(map(source.identify, wanted.listed.places))
        if lock.recipe is not Recipe.GO_MUTEX:
            calls = list_lock_places(match_python_name(lock, source.callers))
            return LintPlaces(listed, general_calls=list(map(source.identify, calls)))
        is_compared = wanted.is_traced or match_name(lock, source.callers).is_name_spelled
        return LintPlaces(listed, source.go_callers if is_compared else (), helpers=source.helpers)


def _list_gaps(tree: SourceTree, parsed: ParsedSource, limit: RunLimit) -> list[CoverageGap]:
    """Return one gap if the text search of a tree, or the parsing, has left something out."""
    skipped = max((found.skipped_files for found in parsed.places.values()), default=0)
    failure = parsed.failure or (OUT_OF_TIME if tree.is_cut_short else "")
    if not failure and skipped:
        failure = f"skipped {count(skipped, 'large file')} to save memory"
    if not failure:
        return []
    why = f"the search {failure}, so functions may be missing. Try a smaller directory"
    if limit.is_interrupted():
        why = "the search was interrupted, so functions may be missing"
    return [CoverageGap(what=SourcePart("--source"), count=None, why=why)]
