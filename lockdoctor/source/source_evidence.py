"""Add what --source shows to a report: lint's results, the trail of each name, and text matches."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from lockdoctor.core.evidence.code import (
    MAX_CANDIDATES,
    CodeDoubt,
    CodeUndecided,
    LeakingCode,
    StillRunning,
)
from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.leads import CodeCallers, CodeLead, CodeMentions, Fit
from lockdoctor.core.locks.locks import Kind, LockId, Recipe
from lockdoctor.core.model.verdict import SESSION_LEAKS, Verdict, first_evidence
from lockdoctor.core.report.code_list import CodeList, ListedPlace, TrailPlaces
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.unknown_keys import select_traced_keys
from lockdoctor.errors import format_install_hint
from lockdoctor.processes.local.script_name import language_of_program
from lockdoctor.source.lint_evidence import (
    add_lint_evidence,
    find_holder,
    find_holder_verdict,
    match_name,
    replace_verdict,
)
from lockdoctor.source.merging import add_trail, select_mentions
from lockdoctor.source.text_matches import list_lease_grants, list_mentions
from lockdoctor.source.text_search import find_mentions, measure_shared_bytes
from lockdoctor.source.tracing.loading import map_any_source
from lockdoctor.source.tracing.session_map import CallerSite
from lockdoctor.source.trail.languages import find_grammar, has_parsers
from lockdoctor.source.tree import Holder, SourceTree

if TYPE_CHECKING:
    from lockdoctor.source.trail.search import TrailSearch


def load_source(path: Path, warn: Callable[[str], None]) -> Callable[[Report], Report]:
    """
    Lint the --source directory, and return a function that adds the result to a report.

    Raises:
        ConfigError: The source cannot be read.
    """
    sessions = map_any_source(path, warn)
    start_trail = _import_trail(path, warn)
    callers = sessions.callers if sessions else ()

    def add_code(report: Report) -> Report:
        if sessions is not None:
            report = add_lint_evidence(report, sessions)
        tree = SourceTree(path)
        report = _CodeSearch(tree, start_trail(tree) if start_trail else None, callers).add_to(
            report
        )
        return replace(report, source_root=str(path if path.is_dir() else path.parent))

    return add_code


def _import_trail(path: Path, warn: Callable[[str], None]) -> type[TrailSearch] | None:
    """Return the search that parses the source; None without the `lint` extra."""
    if not has_parsers():
        if any(map(find_grammar, SourceTree(path).program_paths)):
            warn(
                "--source only searches the text: finding the functions needs the `lint` extra."
                f" {format_install_hint('lint')}"
            )
        return None
    from lockdoctor.source.trail.search import TrailSearch  # noqa: PLC0415  # an extra

    return TrailSearch


class _CodeSearch:
    """Searches the source for what lint has not found."""

    def __init__(
        self, tree: SourceTree, trail: TrailSearch | None, callers: Sequence[CallerSite]
    ) -> None:
        self._tree, self._trail, self._callers = tree, trail, callers
        # Thousands of locks can share the same few lines.
        self._name_function = cache(self._add_function_name)

    def add_to(self, report: Report) -> Report:
        """Return the report with the places for suspects, unrecognized keys and leases."""
        verdicts = _select_verdicts(report)
        if verdicts:
            report = self._add_locks(report, verdicts)
        return replace(report, session_code=self._add_lease_grants(report))

    def _add_locks(self, report: Report, verdicts: Mapping[LockId, Verdict]) -> Report:
        locks = {lock.lock.id: lock for lock in report.all_locks if lock.lock.id in verdicts}
        holders = {key: find_holder(lock, report) for key, lock in locks.items()}
        names = sorted({lock.lock.name for lock in report.all_locks})
        unanswered = {
            key: holders[key]
            for key, lock in locks.items()
            if _needs_text_search(lock, verdicts[key], self._callers)
        }
        # The text search goes first, since its results are evidence, and time may run out.
        mentions = find_mentions(self._tree, unanswered, names) if unanswered else {}
        lists = dict(report.lock_code)
        for key, lock in locks.items():
            listed, found = lists.get(key, CodeList()), mentions.get(key, CodeMentions())
            trail = self._follow(key.name, holders[key], names)
            places = add_trail(listed.places, trail, lock, verdicts[key], self._callers)
            matches = list_mentions(select_mentions(found.places, key.name, trail, holders[key]))
            if self._trail and not places and lock.lock.kind is Kind.LOCK:
                helpers = self._trail.list_helpers(holders[key])
                places = [replace(helper, is_helper=True) for helper in helpers]
            lists[key] = listed.with_places([*places, *map(self._name_function, matches)])
            if key in mentions:
                locks[key] = _add_mentions(lock, verdicts[key], found)
        return replace(
            report,
            lock_groups=tuple(locks.get(lock.lock.id, lock) for lock in report.all_locks),
            lock_code={key: it for key, it in lists.items() if it.places or it.stack},
        )

    def _follow(self, name: bytes, holder: Holder, names: Sequence[bytes]) -> TrailPlaces:
        if self._trail is None or not self._tree.has_time():
            return TrailPlaces()
        return self._trail.list_places(name, holder, measure_shared_bytes(name, names))

    def _add_lease_grants(self, report: Report) -> CodeList:
        """Add the lines that create a session or a lease, if lint cannot explain a session leak."""
        verdicts = [verdict for verdict in report.session_verdicts if verdict.kind in SESSION_LEAKS]
        listed = report.session_code
        if not verdicts or any(place.is_finding for place in listed.places):
            return listed
        leases = {lease for verdict in verdicts for lease in verdict.leases}
        languages = {
            "Go" if process.leases else language_of_program(process.program)
            for process in report.local_processes or ()
            if not leases.isdisjoint(process.leases | process.reply_leases)
        }
        grants = list_lease_grants(self._tree, languages or {""})
        return listed.with_places([*listed.places, *map(self._name_function, grants)])

    def _add_function_name(self, match: ListedPlace) -> ListedPlace:
        if self._trail is None or not self._tree.has_time():
            return match
        return replace(match, function=self._trail.find_function_name(match.file, match.line))


def _select_verdicts(report: Report) -> dict[LockId, Verdict]:
    """Return the verdict of each lock whose code is wanted: a suspect, or an unrecognized key."""
    keys = select_traced_keys(report.unknown_rows, report.possible_locks)
    unknown = {key.lock.id for key in keys}
    verdicts = (
        (lock.lock.id, lock.verdict if lock.lock.id in unknown else find_holder_verdict(lock))
        for lock in report.all_locks
    )
    return {key: verdict for key, verdict in verdicts if verdict}


def _add_mentions(lock: LockReport, verdict: Verdict, found: CodeMentions) -> LockReport:
    """Return a lock with the result of the text search as evidence, unless there is better."""
    if any(map(_is_answer, verdict.evidence)):
        return lock
    found = _drop_listed_calls(replace(found, places=found.places[:MAX_CANDIDATES]), verdict)
    # If the search found nothing, say so only if there is nothing better to show. A lead is
    # better, and so is the reason why the holder's process could not be traced to a call.
    if not found.places and (_has_lead(verdict) or first_evidence([verdict], CodeUndecided)):
        return lock
    return replace_verdict(lock, verdict, verdict.with_evidence(found))


def _needs_text_search(lock: LockReport, verdict: Verdict, callers: Iterable[CallerSite]) -> bool:
    """Return whether neither a lock's process nor its name has led to the call that acquires it."""
    if any(isinstance(fact, LeakingCode | StillRunning) for fact in verdict.evidence):
        return False
    if lock.lock.recipe is Recipe.GO_MUTEX:
        has_calls = _has_lead(verdict) or any(map(_is_answer, verdict.evidence))
        return not (has_calls and match_name(lock, callers).is_name_spelled)
    # In Python, the call may be in a helper, whose callers lint does not list.
    lead = first_evidence([verdict], CodeLead)
    return lead is None or lead.fit is not Fit.NAME


def _is_answer(fact: Evidence) -> bool:
    """Return whether a process named some calls, or was built from different source code."""
    if not isinstance(fact, CodeUndecided):
        return False
    return bool(fact.candidates or fact.handed_on) or fact.why is CodeDoubt.OTHER_SOURCE


def _has_lead(verdict: Verdict) -> bool:
    return any(isinstance(fact, CodeLead | CodeCallers) for fact in verdict.evidence)


def _drop_listed_calls(mentions: CodeMentions, verdict: Verdict) -> CodeMentions:
    """Remove the lines that a verdict already lists as calls that acquire the lock."""
    calls = first_evidence([verdict], CodeCallers) or CodeCallers()
    listed = {(call.file, call.line) for call in calls.callers}
    places = (place for place in mentions.places if (place.file, place.line) not in listed)
    return replace(mentions, places=tuple(places))
