"""Add what --source shows to a report: lint's results, the trail of each name, and text matches."""

from __future__ import annotations

from collections.abc import Callable, Iterable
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
from lockdoctor.core.locks.locks import Kind, LockId, Recipe
from lockdoctor.core.model.verdict import SESSION_LEAKS, Verdict, first_evidence
from lockdoctor.core.report.code_list import CodeList, ListedPlace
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
from lockdoctor.source.parsing import list_gaps, parse_source
from lockdoctor.source.text_matches import list_lease_grants, list_mentions
from lockdoctor.source.text_search import find_mentions, measure_shared_bytes
from lockdoctor.source.tracing.loading import map_any_source
from lockdoctor.source.tracing.session_map import CallerSite
from lockdoctor.source.trail.languages import find_grammar, has_parsers
from lockdoctor.source.tree import NO_LIMIT, RunLimit, SourceTree, WantedName


class Source:
    """The directory of --source."""

    def __init__(self, path: Path, warn: Callable[[str], None]) -> None:
        """
        Lint the directory.

        Raises:
            ConfigError: The source cannot be read.
        """
        self._path = path
        self._sessions = map_any_source(path, warn)
        if not has_parsers() and any(map(find_grammar, SourceTree(path).program_paths)):
            warn(
                "--source only searches the text: finding the functions needs the `lint` extra."
                f" {format_install_hint('lint')}"
            )

    def add_evidence(self, report: Report) -> Report:
        """Return the report with lint's evidence. A run stores some of that, and reads no file."""
        if self._sessions is not None:
            report = add_lint_evidence(report, self._sessions)
        root = self._path if self._path.is_dir() else self._path.parent
        return replace(report, source_root=str(root))

    def add_lists(self, report: Report, limit: RunLimit = NO_LIMIT) -> Report:
        """Search the files, and return the report with the places for its locks and leases."""
        callers = self._sessions.callers if self._sessions else ()
        verdicts = _select_verdicts(report)
        locks = {lock.lock.id: lock for lock in report.all_locks if lock.lock.id in verdicts}
        scanned = sorted({lock.lock.name for lock in report.all_locks})
        names = {
            key: WantedName(
                key.name, find_holder(lock, report), measure_shared_bytes(key.name, scanned)
            )
            for key, lock in locks.items()
        }
        unanswered = {
            key: names[key].holder
            for key, lock in locks.items()
            if _needs_text_search(lock, verdicts[key], callers)
        }
        tree = SourceTree(self._path, limit)
        mentions = find_mentions(tree, unanswered, scanned) if unanswered else {}
        grants = _list_lease_grants(tree, report)
        matches = (place for found in mentions.values() for place in list_mentions(found.places))
        parsed = parse_source(self._path, list(names.values()), [*matches, *grants], limit)
        lists = dict(report.lock_code)
        for key, lock in locks.items():
            listed, found = lists.get(key, CodeList()), mentions.get(key, CodeMentions())
            trail = parsed.find_trail(names[key])
            places = add_trail(listed.places, trail, lock, verdicts[key], callers)
            selected = select_mentions(found.places, key.name, trail, names[key].holder)
            if not places and lock.lock.kind is Kind.LOCK:
                places = [replace(helper, is_helper=True) for helper in trail.helpers]
            lists[key] = listed.with_places(
                [*places, *map(parsed.name_function, list_mentions(selected))]
            )
            if key in mentions:
                locks[key] = _add_mentions(lock, verdicts[key], found)
        sessions = report.session_code
        return replace(
            report,
            lock_groups=tuple(locks.get(lock.lock.id, lock) for lock in report.all_locks)
            if locks
            else report.lock_groups,
            lock_code={key: it for key, it in lists.items() if it.places or it.stack},
            session_code=sessions.with_places(
                [*sessions.places, *map(parsed.name_function, grants)]
            ),
            coverage_gaps=(*report.coverage_gaps, *list_gaps(tree, parsed, limit)),
        )


def _list_lease_grants(tree: SourceTree, report: Report) -> list[ListedPlace]:
    """List the lines that create a session or a lease, if lint cannot explain a session leak."""
    verdicts = [verdict for verdict in report.session_verdicts if verdict.kind in SESSION_LEAKS]
    if not verdicts or any(place.is_finding for place in report.session_code.places):
        return []
    leases = {lease for verdict in verdicts for lease in verdict.leases}
    languages = {
        "Go" if process.leases else language_of_program(process.program)
        for process in report.local_processes or ()
        if not leases.isdisjoint(process.leases | process.reply_leases)
    }
    return list_lease_grants(tree, languages or {""})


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
