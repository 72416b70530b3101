"""Analyzes the directory of --source: where it creates sessions, and where it acquires locks."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

from lockdoctor.lint.engine import TOO_DEEP, Analysis, analyze_sources
from lockdoctor.lint.findings import SESSION_LEAK_RULES, LintRule, Violation
from lockdoctor.lint.go.repetition import may_repeat
from lockdoctor.lint.source_files import Source
from lockdoctor.source.by_lint.caller_sites import LockCallers
from lockdoctor.source.by_lint.session_map import SessionMap
from lockdoctor.source.by_lint.session_sites import find_session_sites, outline_files


def map_source_sessions(sources: Iterable[Source]) -> SessionMap:
    """Find the calls that create sessions or acquire locks, and what becomes of each."""
    analysis = analyze_sources(sources)
    callers = LockCallers(analysis)
    lock_callers = tuple(callers.describe_callers())
    leaks = tuple(finding for finding in analysis.findings if finding.rule in SESSION_LEAK_RULES)
    is_repeated = partial(_is_repeated, analysis)
    if any(gap.reason == TOO_DEEP for gap in analysis.not_analyzed):
        # With unknown sessions in the program, no stack can be traced to a call.
        return SessionMap(callers=lock_callers, leaks=leaks, is_repeated=is_repeated)
    sites = sorted(find_session_sites(callers), key=lambda site: (site.place.file, site.place.line))
    with_site = {site.function_id for site in sites}
    locking = {site.function.file for site in callers.sites}
    return SessionMap(
        sites=tuple(sites),
        callers=lock_callers,
        acquisitions=tuple(callers.list_acquisitions()),
        helpers=frozenset(callers.list_helpers()),
        other_leaks=tuple(leak for leak in leaks if leak.function_id not in with_site),
        leaks=leaks,
        is_repeated=is_repeated,
        files={
            path: outline
            for package in analysis.module.packages.values()
            for path, outline in outline_files(package.files, locking)
        },
        go_paths=tuple(
            file.path for package in analysis.module.packages.values() for file in package.files
        ),
    )


def _is_repeated(analysis: Analysis, leak: Violation) -> bool:
    """Return whether the call of a finding is in a loop or a handler, or is called from one."""
    sessions = (session for ownership in analysis.ownership for session in ownership.sessions)
    return leak.rule is LintRule.REPEATED_SESSION or any(
        may_repeat(analysis.module, session.function, session.call)
        for session in sessions
        if session.place == leak.place
    )
