"""Add what --source shows to a report: first lint's results, then those of a text search."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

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
from lockdoctor.core.locks.locks import Recipe
from lockdoctor.core.model.verdict import SESSION_LEAKS, Verdict, first_evidence
from lockdoctor.core.report.code_list import CodeList, ListedPlace, put_callers_first
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.unknown_keys import select_traced_keys
from lockdoctor.lint.linter import map_any_source
from lockdoctor.lint.tracing.places import list_lock_places
from lockdoctor.lint.tracing.session_map import CallerSite
from lockdoctor.processes.local.script_name import language_of_program
from lockdoctor.source.lint_evidence import (
    add_lint_evidence,
    find_holder,
    find_holder_verdict,
    match_name,
    match_python_name,
    replace_verdict,
)
from lockdoctor.source.text_places import MentionQuotes, list_lease_grants
from lockdoctor.source.text_search import find_mentions


def load_source(path: Path, warn: Callable[[str], None]) -> Callable[[Report], Report]:
    """
    Lint the --source directory, and return a function that adds the result to a report.

    Raises:
        ConfigError: The source cannot be read.
    """
    sessions = map_any_source(path, warn)
    root = str(path if path.is_dir() else path.parent)

    def add_code(report: Report) -> Report:
        if sessions is not None:
            report = add_lint_evidence(report, sessions)
        report = _add_mentions(report, path, sessions.callers if sessions else ())
        report = _add_lease_grants(report, path)
        lists = {key: replace(listed, root=root) for key, listed in report.code_lists.items()}
        return replace(report, code_lists=lists)

    return add_code


def _add_mentions(report: Report, path: Path, callers: Sequence[CallerSite]) -> Report:
    """
    Add the places where the source text mentions the name of a suspect or unrecognized key.

    This is the fallback for keys that could not be traced to a call that acquires them.
    """
    unknown = {
        key.lock.id for key in select_traced_keys(report.unknown_rows, report.possible_locks)
    }
    verdicts = {
        lock.lock.id: lock.verdict if lock.lock.id in unknown else find_holder_verdict(lock)
        for lock in report.all_locks
    }
    unanswered = {
        lock.lock.id: find_holder(lock, report)
        for lock in report.all_locks
        if (verdict := verdicts[lock.lock.id]) and _needs_text_search(lock, verdict, callers)
    }
    if not unanswered:
        return report
    mentions = find_mentions(path, unanswered, {lock.lock.name for lock in report.all_locks})
    lists, quotes = dict(report.code_lists), MentionQuotes()

    def add_to(lock: LockReport) -> LockReport:
        verdict, found = verdicts[lock.lock.id], mentions.get(lock.lock.id)
        if not (verdict and found):
            return lock
        listed = lists.get(lock.lock.id, CodeList())
        matches = quotes.list_places(found, lock.lock.name)
        lists[lock.lock.id] = _join_matches(listed, matches, _list_python_calls(lock, callers))
        if any(map(_is_answer, verdict.evidence)):
            return lock
        found = _drop_listed_calls(replace(found, places=found.places[:MAX_CANDIDATES]), verdict)
        # If the search found nothing, say so only if there is nothing better to show. A lead is
        # better, and so is the reason why the holder's process could not be traced to a call.
        if not found.places and (_has_lead(verdict) or first_evidence([verdict], CodeUndecided)):
            return lock
        return replace_verdict(lock, verdict, verdict.with_evidence(found))

    return replace(report, lock_groups=tuple(map(add_to, report.all_locks)), code_lists=lists)


def _needs_text_search(lock: LockReport, verdict: Verdict, callers: Iterable[CallerSite]) -> bool:
    """Return whether neither a lock's process nor its name has led to the call that acquires it."""
    if any(isinstance(fact, LeakingCode | StillRunning) for fact in verdict.evidence):
        return False
    if lock.lock.recipe is Recipe.GO_MUTEX:
        has_calls = _has_lead(verdict) or any(map(_is_answer, verdict.evidence))
        return not (has_calls and match_name(lock, callers).is_name_spelled)
    # In Python, the call may be in a helper. Only the text search finds the helper's callers.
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


def _list_python_calls(lock: LockReport, callers: Iterable[CallerSite]) -> list[ListedPlace]:
    """List the Python calls that fit a lock, even those that would fit every name."""
    return list_lock_places(match_python_name(lock, callers))


def _join_matches(
    listed: CodeList, matches: Sequence[ListedPlace], unlisted: Iterable[ListedPlace]
) -> CodeList:
    """
    Add text matches after the calls in a list, but before a helper that one of them calls.

    Args:
        unlisted: Calls that are worth a place only as such a helper.
    """
    lines = {(place.file, place.line) for place in listed.places}
    matches = [match for match in matches if (match.file, match.line) not in lines]
    helpers = [
        place
        for place in (*listed.places, *unlisted)
        if not place.is_finding and any(f"{place.function}(" in match.quote for match in matches)
    ]
    calls = (place for place in listed.places if place not in helpers)
    return listed.with_places([*calls, *put_callers_first(matches, helpers)])


def _add_lease_grants(report: Report, path: Path) -> Report:
    """Add the lines that create a session or a lease, if lint cannot explain a session leak."""
    verdicts = [verdict for verdict in report.session_verdicts if verdict.kind in SESSION_LEAKS]
    listed = report.code_lists.get(None, CodeList())
    if not verdicts or any(place.is_finding for place in listed.places):
        return report
    leases = {lease for verdict in verdicts for lease in verdict.leases}
    languages = {
        "Go" if process.leases else language_of_program(process.program)
        for process in report.local_processes or ()
        if not leases.isdisjoint(process.leases | process.reply_leases)
    }
    listed = listed.with_places([*listed.places, *list_lease_grants(path, languages or {""})])
    return replace(report, code_lists={**report.code_lists, None: listed})
