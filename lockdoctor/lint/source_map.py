"""Analyzes the directory of --source: where it creates sessions, and where it acquires locks."""

from __future__ import annotations

from collections.abc import Iterable

from lockdoctor.lint.engine import TOO_DEEP, analyze_sources
from lockdoctor.lint.findings import SESSION_LEAK_RULES
from lockdoctor.lint.session_map import FileOutline, SessionMap, SessionSite
from lockdoctor.lint.session_sites import find_session_sites, outline_files
from lockdoctor.lint.source_files import Source


def map_source_sessions(sources: Iterable[Source]) -> SessionMap:
    """Find the calls in Go source that create sessions, and what becomes of each session."""
    analysis = analyze_sources(sources)
    if any(gap.reason == TOO_DEEP for gap in analysis.not_analyzed):
        return SessionMap()  # with unknown sessions in the program, no call can be named
    leaks = [finding for finding in analysis.findings if finding.rule in SESSION_LEAK_RULES]
    ignored = {entry.finding for entry in analysis.ignored}
    found = [*leaks, *analysis.superseded, *ignored]
    found = [finding for finding in found if finding.rule in SESSION_LEAK_RULES]
    sites: list[SessionSite] = []
    for ownership in analysis.ownership:
        sites += find_session_sites(ownership.package, ownership.sessions, found, ignored)
    outlines: dict[str, FileOutline] = {}
    for package in analysis.module.packages.values():
        outlines.update(outline_files(package.files))
    with_site = {(site.place.file, site.function) for site in sites}
    others = (leak for leak in leaks if (leak.place.file, leak.function) not in with_site)
    return SessionMap(
        sites=tuple(sorted(sites, key=lambda site: (site.place.file, site.place.line))),
        other_leaks=tuple(others),
        files=outlines,
    )
