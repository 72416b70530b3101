"""Analyzes the directory of --source: where it creates sessions, and where it acquires locks."""

from __future__ import annotations

from collections.abc import Iterable

from lockdoctor.lint.engine import TOO_DEEP, Analysis, analyze_sources
from lockdoctor.lint.findings import SESSION_LEAK_RULES, LintRule, Violation
from lockdoctor.lint.go.repetition import may_repeat
from lockdoctor.lint.source_files import Source
from lockdoctor.lint.tracing.caller_sites import LockCallers
from lockdoctor.lint.tracing.session_map import SessionMap
from lockdoctor.lint.tracing.session_sites import find_session_sites, outline_files


def map_source_sessions(sources: Iterable[Source]) -> SessionMap:
    """Find the calls that create sessions or acquire locks, and what becomes of each."""
    analysis = analyze_sources(sources)
    callers = LockCallers(analysis)
    lock_callers = tuple(callers.describe_callers())
    leaks = _list_leaks(analysis)
    if any(gap.reason == TOO_DEEP for gap in analysis.not_analyzed):
        # With unknown sessions in the program, no stack can be traced to a call.
        return SessionMap(callers=lock_callers, leaks=leaks)
    sites = sorted(find_session_sites(callers), key=lambda site: (site.place.file, site.place.line))
    with_site = {site.function_id for site in sites}
    locking = {site.function.file for site in callers.sites}
    return SessionMap(
        sites=tuple(sites),
        callers=lock_callers,
        other_leaks=tuple(leak for leak in leaks if leak.function_id not in with_site),
        leaks=leaks,
        files={
            path: outline
            for package in analysis.module.packages.values()
            for path, outline in outline_files(package.files, locking)
        },
        go_paths=tuple(
            file.path for package in analysis.module.packages.values() for file in package.files
        ),
    )


def _list_leaks(analysis: Analysis) -> tuple[Violation, ...]:
    """Return the findings that can explain an open session. Only a call that repeats piles up."""
    leaks = [finding for finding in analysis.findings if finding.rule in SESSION_LEAK_RULES]
    places = {leak.place for leak in leaks}
    repeated = {
        session.place
        for ownership in analysis.ownership
        for session in ownership.sessions
        if session.place in places and may_repeat(analysis.module, session.function, session.call)
    }
    # Even if no caller is in sight, waiters that fail to lock are usually many.
    leaks.sort(key=lambda leak: leak.rule is LintRule.SESSION_NOT_CLOSED)
    leaks.sort(
        key=lambda leak: not (leak.place in repeated or leak.rule is LintRule.REPEATED_SESSION)
    )
    return tuple(leaks)
