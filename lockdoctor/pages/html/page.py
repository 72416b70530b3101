"""Writes a report as one HTML page for a ticket, the findings first."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime, timezone
from importlib import resources
from typing import TextIO

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor import __version__
from lockdoctor.evidence.sessions import sessions_alike
from lockdoctor.evidence.unseen import unseen_text
from lockdoctor.pages.html.findings import accepted_text, article
from lockdoctor.pages.html.locks import Title, lock_table
from lockdoctor.pages.html.markup import Markup, facts, folded, items, joined, tag
from lockdoctor.pages.text.cluster_map import map_rows
from lockdoctor.pages.text.headline import answer
from lockdoctor.pages.text.processes import process_lines
from lockdoctor.pages.text.remedies import alarm_remedy
from lockdoctor.pages.text.report import context, gone_text, note_text
from lockdoctor.pages.text.unjudged import unjudged_text, unknown_text
from lockdoctor.verdicts.report.findings import Finding, LockReport
from lockdoctor.verdicts.report.report import Report
from lockdoctor.wording import IN_JSON, and_more, lock_title, name

MAX_FINDINGS = 50
"""Maximum locks with a finding that are shown in full; JSON has all of them."""

MAX_LINES = 100
"""Maximum lines of a list."""

_HEAD = """<!DOCTYPE html>
<html lang="en">
<head>
<meta charset="utf-8">
{title}
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<style>
{style}</style>
</head>
"""
"""The policy is for the browser: the page loads nothing, and runs no script."""


class Origin(Struct, frozen=True, kw_only=True):
    """Where a page is from."""

    command: str
    """The command line, without secrets."""
    subject: bytes | None = None
    """The lock or lease that the page is about; None for all below the report's prefixes."""


def write_page(report: Report, origin: Origin, out: TextIO) -> None:
    """Write the page; its commands work without the environment of this run."""
    report = replace(report, given=report.given.for_others())
    subjects = report.prefixes if origin.subject is None else (origin.subject,)
    names = ", ".join(name(each) for each in subjects if each) or "all keys"
    about = facts(origin_facts(origin, report.started_at, context(report)))
    header = tag("header", tag("h1", answer(report)), alarm_list(report), about)
    write_body(names, out, header, tag("main", *sections(report, origin.subject)))


def write_body(title: str, out: TextIO, *content: Markup) -> None:
    """Write a whole page that needs no other file."""
    style = resources.files(__package__).joinpath("page.css").read_text(encoding="utf-8")
    out.write(_HEAD.format(title=tag("title", f"lockdoctor: {title}"), style=style))
    out.write(tag("body", *content))
    out.write("\n</html>\n")


def origin_facts(origin: Origin, at: float, run: str = "") -> dict[str, str]:
    """Return the time and the origin of a page, and what it says of the run."""
    return {
        "Time": f"{datetime.fromtimestamp(at, timezone.utc):%Y-%m-%d %H:%M:%S} UTC",
        "Run": run,
        "Command": tag("code", origin.command),
        "Version": f"lockdoctor {__version__}",
    }


def alarm_list(report: Report) -> Markup:
    """Return the alarms of the cluster, each with what to do."""
    alarms = report.cluster.alarms or ()
    return items(f"{alarm.name}: {alarm_remedy(alarm)}" for alarm in alarms)


def sections(
    report: Report, subject: bytes | None = None, title: Title = lock_title
) -> Iterator[Markup]:
    """
    Yield the findings and the table of all locks, or all on one subject.

    Args:
        subject: The lock or lease that the report is about; None for all locks.
        title: Returns the name of a lock, or a link with it.
    """
    if subject is None:
        yield from _findings(report, title)
        changed = [each.sentence() for each in report.changes[-MAX_LINES:]]
        rows = list(map(": ".join, map_rows(report)))
        yield from _listed({"Changed in the last 24 h": changed, "On this etcd": rows})
        if report.known:
            yield joined((tag("h2", "All locks"), lock_table(report.known, title)))
    for lock in report.locks if subject is not None else ():
        yield lock_article(lock, report)
    for session in report.sessions if subject is not None else ():
        yield article([Finding(session.verdict, None)], report, session.trace)
    yield from _lists(report)


def lock_article(lock: LockReport, report: Report) -> Markup:
    """Return everything that the report has on one lock."""
    return article([Finding(verdict, lock) for verdict in lock.verdicts], report)


def _findings(report: Report, title: Title) -> Iterator[Markup]:
    """Yield the findings: those on one lock together, in the order of their worst."""
    groups: dict[object, list[Finding]] = {}
    for finding in report.located_findings:
        groups.setdefault(finding.lock.lock.id if finding.lock else finding, []).append(finding)
    if groups:
        yield tag("h2", "Findings")
    yield from (
        article(group, report, title=title) for group in list(groups.values())[:MAX_FINDINGS]
    )
    if len(groups) > MAX_FINDINGS:
        yield tag("p", and_more(len(groups) - MAX_FINDINGS, "more lock", IN_JSON))


def _lists(report: Report) -> Iterator[Markup]:
    lists: dict[str, Iterable[str]] = {
        "Accepted": map(accepted_text, report.accepted),
        "Ended since the last run": map(gone_text, report.gone),
        "Undetermined": map(unjudged_text, report.unjudged_groups),
        "Keys of unknown kind, not judged": map(unknown_text, report.unknown_groups),
        "Leases without keys": map(sessions_alike, report.session_groups),
        "Processes": (line for each in report.processes for line in process_lines(each)),
        "Not examined": map(unseen_text, report.unseen),
        "Notes": map(note_text, report.notes),
    }
    return _listed(lists)


def _listed(lists: Mapping[str, Iterable[str]]) -> Iterator[Markup]:
    for title, found in lists.items():
        lines = list(found)
        more = [and_more(len(lines) - MAX_LINES, "more line")] if lines[MAX_LINES:] else []
        if lines:
            yield folded(f"{title} ({len(lines):,})", items(lines[:MAX_LINES] + more))
