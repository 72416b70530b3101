"""Add what --source shows to a report: lint's results, the identifier search, and text matches."""

import math
import time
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
from lockdoctor.core.evidence.coverage import CoverageGap, SourcePart
from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.leads import CodeCallers, CodeLead, CodeMentions, Fit
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Lock, LockId, Recipe
from lockdoctor.core.model.verdict import SESSION_LEAKS, Verdict, VerdictKind, first_evidence
from lockdoctor.core.report.code_list import CodeList
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.unknown_keys import select_traced_keys
from lockdoctor.errors import format_install_hint
from lockdoctor.processes.local.script_name import language_of_program
from lockdoctor.source.by_identifier.languages import find_grammar, has_parsers
from lockdoctor.source.by_lint.evidence import (
    add_lint_evidence,
    find_holder,
    find_holder_verdict,
    match_name,
    replace_verdict,
)
from lockdoctor.source.by_lint.loading import map_sessions
from lockdoctor.source.by_lint.owners import Owners
from lockdoctor.source.by_lint.session_map import CallerSite, SessionMap
from lockdoctor.source.by_lint.trace import CodeAnswer
from lockdoctor.source.code_search import CodeSearch, WantedLock
from lockdoctor.source.stacks import add_stacks
from lockdoctor.source.tree import NO_LIMIT, RunLimit, SourceTree

_LINT_OUT_OF_TIME = CoverageGap(
    what=SourcePart("--source"),
    count=None,
    why="lint ran out of time, so leaks and fixes may be missed. Use a longer --timeout",
)


class Source:
    """The directory of --source."""

    def __init__(self, path: Path, warn: Callable[[str], None], max_s: float = math.inf) -> None:
        """
        Lint the directory. If that takes longer than `max_s`, go on without lint's results.

        Raises:
            ConfigError: The source cannot be read.
        """
        self._path = path
        self._sessions: SessionMap | None = None
        self._gaps: tuple[CoverageGap, ...] = ()
        limit = RunLimit(ends_at=time.monotonic() + max_s)
        try:
            self._sessions = map_sessions(path, warn, limit.ends_at)
        except ImportError:
            pass  # the identifier search needs the `lint` extra too, so one warning covers both
        except TimeoutError:
            self._gaps = (_LINT_OUT_OF_TIME,)
        self._owners: Owners | None = None
        self._callers = self._sessions.callers if self._sessions else ()
        if not has_parsers() and any(map(find_grammar, SourceTree(path, limit).program_paths)):
            warn(
                "--source only searches the text: finding the functions needs the `lint` extra."
                f" {format_install_hint('lint')}"
            )

    def add_evidence(self, report: Report) -> Report:
        """Return the report with lint's evidence. A run stores some of that, and reads no file."""
        if self._gaps or self._sessions is None:
            return report
        self._owners = Owners(report, self._sessions)
        return add_lint_evidence(report, self._owners)

    def add_lists(
        self, report: Report, limit: RunLimit = NO_LIMIT, *, for_every_lock: bool = False
    ) -> Report:
        """
        Search the files, and return the report with the places for its locks and leases.

        Args:
            for_every_lock: Whether the user has named the locks. Otherwise only suspects, lost
                locks and unrecognized keys get a list.
        """
        verdicts = _select_verdicts(report)
        selected = [lock for lock in report.all_locks if for_every_lock or lock.lock.id in verdicts]
        listed_ids = {lock.lock.id for lock in (*selected, *filter(_is_lost, report.all_locks))}
        wanted = [
            self._describe_lock(lock, verdicts.get(lock.lock.id), report)
            for lock in report.all_locks
            if lock.lock.id in listed_ids
        ]
        leaks = (verdict for verdict in report.session_verdicts if verdict.kind in SESSION_LEAKS)
        leaked = [lease for verdict in leaks for lease in verdict.leases]
        sessions = self._keep_own_places(report.session_code, leaked)
        report = replace(report, session_code=sessions)
        languages = _list_leaking_languages(report)
        search = CodeSearch(self._path, self._sessions or SessionMap(), limit)
        gaps = (*report.coverage_gaps, *self._gaps)
        report = replace(report, source_root=search.directory, coverage_gaps=gaps)
        if not (wanted or languages):
            return report
        scanned = (lock.lock.name for lock in report.all_locks)
        found = search.run(wanted, scanned, languages)
        locks = (
            _add_mentions(lock, verdicts.get(lock.lock.id), found.mentions.get(lock.lock.id))
            for lock in report.all_locks
        )
        lists = {}
        for lock in (lock.lock for lock in wanted):
            leases = [key.lease_id for key in lock.keys[:1]]
            if (listed := self._keep_own_places(found.lists[lock.id], leases)) != CodeList():
                lists[lock.id] = listed
        if self._owners and report.processes:
            # After a lost lock, a stack would be the next holder's.
            lists = add_stacks(selected, lists, self._owners)
        sessions = sessions.with_places([*sessions.places, *found.grants])
        return replace(
            report,
            lock_groups=tuple(locks),
            lock_code=lists,
            session_code=self._keep_own_places(sessions, leaked),
            coverage_gaps=(*report.coverage_gaps, *found.gaps),
        )

    def _keep_own_places(self, listed: CodeList, leases: Sequence[LeaseId]) -> CodeList:
        """Remove the Go places that none of these leases' processes contains, and their fix."""
        if not ((owners := self._owners) and leases):
            return listed
        by_process = {owners.find(lease): lease for lease in leases}.values()
        listed = listed.with_places(
            place
            for place in listed.places
            if any(owners.may_have(lease, place.file, place.function) for lease in by_process)
        )
        is_listed = any(place.function == listed.fixed_function for place in listed.places)
        return listed if is_listed else replace(listed, fix="")

    def _describe_lock(
        self, lock: LockReport, verdict: Verdict | None, report: Report
    ) -> WantedLock:
        holder = find_holder(lock, report, self._owners)
        if verdict is None:
            return WantedLock.by_name(lock.lock, holder, self._callers)
        return WantedLock(
            lock.lock,
            holder,
            report.lock_code.get(lock.lock.id, CodeList()),
            is_traced=any(isinstance(fact, CodeAnswer) for fact in verdict.evidence),
            needs_text_search=_needs_text_search(lock.lock, verdict, self._callers),
        )


def _list_leaking_languages(report: Report) -> set[str]:
    """Return the languages in which to look for a session leak that lint cannot explain."""
    verdicts = [verdict for verdict in report.session_verdicts if verdict.kind in SESSION_LEAKS]
    if not verdicts or any(place.is_finding for place in report.session_code.places):
        return set()
    leases = {lease for verdict in verdicts for lease in verdict.leases}
    languages = {
        "Go" if process.leases else language_of_program(process.program)
        for process in report.local_processes or ()
        if not leases.isdisjoint(process.leases | process.reply_leases)
    }
    return languages or {""}


def _select_verdicts(report: Report) -> dict[LockId, Verdict]:
    """Return the verdict of each lock whose code is wanted: a suspect, or an unrecognized key."""
    keys = select_traced_keys(report.unknown_rows, report.possible_locks)
    unknown = {key.lock.id for key in keys}
    verdicts = (
        (lock.lock.id, lock.verdict if lock.lock.id in unknown else find_holder_verdict(lock))
        for lock in report.all_locks
    )
    return {key: verdict for key, verdict in verdicts if verdict}


def _is_lost(lock: LockReport) -> bool:
    return any(verdict.kind is VerdictKind.LOST_LOCK for verdict in lock.verdicts)


def _add_mentions(
    lock: LockReport, verdict: Verdict | None, found: CodeMentions | None
) -> LockReport:
    """Return a lock with the result of the text search as evidence, unless there is better."""
    if verdict is None or found is None or any(map(_is_answer, verdict.evidence)):
        return lock
    found = _drop_listed_calls(replace(found, places=found.places[:MAX_CANDIDATES]), verdict)
    # If the search found nothing, say so only if there is nothing better to show. A lead is
    # better, and so is the reason why the holder's process could not be traced to a call.
    if not found.places and (_has_lead(verdict) or first_evidence([verdict], CodeUndecided)):
        return lock
    return replace_verdict(lock, verdict, verdict.with_evidence(found))


def _needs_text_search(lock: Lock, verdict: Verdict, callers: Iterable[CallerSite]) -> bool:
    """Return whether neither a lock's process nor its name has led to the call that acquires it."""
    if any(isinstance(fact, LeakingCode | StillRunning) for fact in verdict.evidence):
        return False
    if lock.recipe is Recipe.GO_MUTEX:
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
