"""Analyzes the directory of --source: where it creates sessions, and where it acquires locks."""

from collections.abc import Iterable, Mapping
from functools import partial
from posixpath import dirname

from msgspec.structs import replace

from lockdoctor.lint.engine import TOO_DEEP, Analysis, analyze_sources
from lockdoctor.lint.findings import SESSION_LEAK_RULES, LintRule, Violation
from lockdoctor.lint.go.packages import Module
from lockdoctor.lint.go.repetition import may_repeat
from lockdoctor.lint.source_files import Source
from lockdoctor.source.by_lint.caller_sites import LockCallers
from lockdoctor.source.by_lint.session_map import FileOutline, FunctionSpan, SessionMap
from lockdoctor.source.by_lint.session_sites import find_session_sites, outline_files


def map_source_sessions(sources: Iterable[Source]) -> SessionMap:
    """Find the calls that create sessions or acquire locks, and what becomes of each."""
    analysis = analyze_sources(sources)
    callers = LockCallers(analysis)
    leaks = tuple(finding for finding in analysis.findings if finding.rule in SESSION_LEAK_RULES)
    locking = {site.function.file for site in callers.sites}
    files = {
        path: outline
        for package in analysis.module.packages.values()
        for path, outline in outline_files(package.files, locking)
    }
    functions = {path: list(outline.functions) for path, outline in files.items()}
    for lock in analysis.python_locks:
        span = FunctionSpan(lock.function, lock.function_lines)
        functions.setdefault(lock.place.file, []).append(span)
    locks = SessionMap(
        callers=tuple(callers.describe_callers()),
        go_callers=frozenset(site.function.id for site in callers.outermost_sites),
        leaks=leaks,
        is_repeated=partial(_is_repeated, analysis),
        functions=functions,
        unread={gap.place.file: gap.reason for gap in analysis.not_analyzed}
        | {
            error.file: f"unknown syntax at line {error.line}"
            for error in analysis.syntax_errors[::-1]
        },
    )
    if any(gap.reason == TOO_DEEP for gap in analysis.not_analyzed):
        return locks  # with unknown sessions in the program, no stack can be traced to a call
    sites = sorted(find_session_sites(callers), key=lambda site: (site.place.file, site.place.line))
    with_site = {site.function_id for site in sites}
    return replace(
        locks,
        sites=tuple(sites),
        acquisitions=tuple(callers.list_acquisitions()),
        helpers=frozenset(callers.list_helpers()),
        other_leaks=tuple(leak for leak in leaks if leak.function_id not in with_site),
        files=files,
        programs=_map_programs(analysis.module, files),
        go_paths=tuple(
            file.path for package in analysis.module.packages.values() for file in package.files
        ),
    )


def _map_programs(module: Module, files: Mapping[str, FileOutline]) -> dict[str, frozenset[str]]:
    directories = {package: dirname(package.files[0].path) for package in module.packages.values()}
    mains = {dirname(path) for path, file in files.items() if file.is_main}
    return {
        directory: frozenset(
            directories[imported] for imported in module.list_dependencies(package)
        )
        for package, directory in directories.items()
        if directory in mains
    }


def _is_repeated(analysis: Analysis, leak: Violation) -> bool:
    """Return whether the call of a finding is in a loop or a handler, or is called from one."""
    sessions = (session for ownership in analysis.ownership for session in ownership.sessions)
    return leak.rule is LintRule.REPEATED_SESSION or any(
        may_repeat(analysis.module, session.function, session.call)
        for session in sessions
        if session.place == leak.place
    )
