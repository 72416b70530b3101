"""Writes the short pages: of a scan, of a scan that goes on, and of one lock."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TextIO

from rich.console import RenderableType
from rich.padding import Padding
from rich.table import Table
from rich.text import Text

from lockdoctor.evidence.held import EarlierHolds
from lockdoctor.evidence.inference.renewals import RenewalTrace, charts
from lockdoctor.evidence.unseen import unseen_text
from lockdoctor.locks.leases import hex_id
from lockdoctor.pages.table.charts import LEADER_MARK, chart_lines, hold_lines, title
from lockdoctor.pages.table.layout import (
    NoWrapText,
    bullets,
    draw,
    grid,
    indented,
    lock_table,
    verdict_style,
    write,
)
from lockdoctor.pages.table.report import (
    MAX_FINDINGS,
    alarm_remedies,
    closing_parts,
    finding_parts,
    headline_style,
    listed,
    map_parts,
)
from lockdoctor.pages.text.headline import answer, verdict_phrase
from lockdoctor.pages.text.lock import (
    ATTACHED,
    MAX_QUEUED,
    NEW_LEADER,
    ORIGINS,
    attached_texts,
    chart_title,
    config_lines,
    origin_texts,
    queue_lines,
    usual_text,
)
from lockdoctor.pages.text.next_step import closing, closing_of_one, is_question, next_step
from lockdoctor.pages.text.remedies import unjudged_reason
from lockdoctor.pages.text.report import context, gone_text, note_text
from lockdoctor.pages.text.story import past_story
from lockdoctor.pages.text.summary import (
    SO_FAR,
    as_before,
    facts,
    held_since,
    idle_sessions,
    not_examined,
    other_locks,
    subject,
    watched,
)
from lockdoctor.verdicts.findings import Finding, LockReport, SessionReport, busiest
from lockdoctor.verdicts.notes import EmptyPrefix, Note, SimilarPrefix
from lockdoctor.verdicts.report import Report
from lockdoctor.wording import at_least, count, local_times, lock_title

# Writes the short page of a report: the answer, the facts, and the next command.


MAX_IN_FULL = 3
"""Maximum findings with their facts and their command; the others have one line each."""

MAX_REASONS = 3
"""Maximum reasons for undetermined locks, and maximum findings that have ended."""


def write_summary(
    report: Report,
    out: TextIO,
    *,
    width: int,
    colour: bool,
    first: str | None = None,
    shows_all: bool = False,
) -> None:
    """
    Write the short page of a report.

    Args:
        width: Columns; only command lines to copy are longer.
        first: The first line, instead of the answer.
        shows_all: Whether to list every finding.
    """
    write(_parts(report, first, shows_all=shows_all), out, width=width, colour=colour)


def _parts(report: Report, first: str | None, *, shows_all: bool) -> Iterator[RenderableType]:
    yield Text(answer(report) if first is None else first, style=headline_style(report))
    yield from alarm_remedies(report)
    findings, asked = report.located_findings, report.open_question
    only = Finding(asked.verdict, asked) if asked else findings[0] if len(findings) == 1 else None
    past = past_story(only) if only else None
    if past is not None:
        yield Text(past)
    yield Text(watched(report), style="dim")
    if only is not None:
        yield Text("")
        yield facts_grid(only, report, is_only=True)
    else:
        for number, finding in enumerate(findings[:MAX_IN_FULL], start=1):
            yield from _finding(number, finding, report)
    yield from _rest(findings[MAX_IN_FULL:], shows_all=shows_all)
    yield from map_parts(report, shows_all=shows_all)
    yield from _others(report)
    yield from closing_parts(closing(report))


def _finding(number: int, finding: Finding, report: Report) -> Iterator[RenderableType]:
    heading = f"\n{number}. {subject(finding)}: {verdict_phrase(finding)}"
    if finding.blocks:
        heading += f", blocks {count(finding.blocks, 'waiter')}"
    yield Text(heading, style=verdict_style(finding.verdict))
    yield facts_grid(finding, report)
    yield NoWrapText(f"  {next_step(finding, report.given).command}")


def facts_grid(finding: Finding, report: Report, *, is_only: bool = False) -> RenderableType:
    """Return the facts of a finding, one below the other."""
    found = facts(finding, report, is_only=is_only)
    return grid(((fact.about, Text(fact.text)) for fact in found), first="dim")


def _rest(findings: Sequence[Finding], *, shows_all: bool) -> Iterator[RenderableType]:
    """Yield one line for each other finding, the worst first."""
    shown = findings if shows_all else findings[: MAX_FINDINGS - MAX_IN_FULL]
    if not shown:
        return
    table = Table(box=None, pad_edge=False, padding=(0, 2, 0, 0), header_style="dim")
    table.add_column("Also", overflow="fold")
    table.add_column("Verdict", overflow="fold")
    table.add_column("Blocks", justify="right")
    table.add_column("Held at least", justify="right")
    for finding in shown:
        held = at_least(finding.lock.held_s) if finding.lock else ""
        style = verdict_style(finding.verdict)
        verdict = Text(verdict_phrase(finding), style=style)
        table.add_row(Text(subject(finding)), verdict, f"{finding.blocks:,}", held)
    yield Text("")
    yield table
    if len(findings) > len(shown):
        yield Text(f"and {len(findings) - len(shown):,} more: --all")


def _others(report: Report) -> Iterator[RenderableType]:
    """Yield all that is not a finding, in one line each."""
    lines = []
    if (locks := other_locks(report)) is not None and report.findings and not report.instances:
        lines.append(f"Other locks: {locks}")
    known = list(as_before(report))
    lines += known
    if not (known or report.findings or report.open_question or report.instances):
        lines += _busiest(report)
    if not report.findings and (report.open_question is None or report.undetermined[1:]):
        of_locks = [group for group in report.unjudged_groups if group.verdicts[0].lock]
        lines += map(unjudged_reason, of_locks[:MAX_REASONS])
    if (sessions := idle_sessions(report)) is not None:
        lines.append(sessions)
    lines += [f"Ended since the last run: {gone_text(each)}" for each in report.gone[:MAX_REASONS]]
    if more := len(report.gone[MAX_REASONS:]):
        lines.append(f"Ended since the last run: {count(more, 'more finding')}")
    if (unread := not_examined(report)) is not None:
        lines.append(f"Not examined: {unread}")
    lines += [note_text(note) for note in report.notes if note not in _in_first_line(report)]
    if lines:
        yield Text("")
        yield bullets(lines)


def _in_first_line(report: Report) -> Sequence[Note]:
    """Return the notes on prefixes without keys that the first line of the page has."""
    if report.findings:
        return ()
    empty = () if report.judged else map(EmptyPrefix, report.empty_prefixes[:1])
    return (*report.similar_prefixes, *empty)


def _busiest(report: Report) -> Iterator[str]:
    """Yield the lock to look at first if a queue is stuck."""
    lock = busiest(report.counted)
    if lock is None or not (lock.lock.waiters or lock.held_s):
        return
    title, held = lock_title(lock.lock), held_since(lock, report)
    if lock.lock.waiters:
        yield f"Most waiters: {title}, {count(len(lock.lock.waiters), 'waiter')}, held {held}"
    else:
        yield f"Held, without waiters: {title}, {held}"


# Draws what a scan knows while it still watches.


BESIDE = 6
"""Lines of the terminal for all else: the prompt, the headings and the progress."""


def preview(report: Report, terminal: TextIO, *, width: int, height: int, colour: bool) -> str:
    """Return the worst locks so far, as many as fit on the terminal."""
    lines = max(1, height - BESIDE)
    with local_times():
        drawn = draw(
            _so_far(report, width, lines), width=width, colour=colour, encoding=terminal.encoding
        )
    return "\n".join(drawn[: lines + 2])


def _so_far(report: Report, width: int, lines: int) -> Iterator[RenderableType]:
    yield Text(SO_FAR, style="bold")
    yield Text(watched(report), style="dim")
    for note in report.notes:
        if isinstance(note, SimilarPrefix | EmptyPrefix):
            yield Text(note_text(note), style="bold")
    if report.locks:
        yield lock_table(sorted(report.locks, key=_rank)[:lines], width)


def _rank(lock: LockReport) -> tuple[int, int]:
    """Rank the worst verdict first, then the longest queue."""
    return -lock.verdict.severity, -len(lock.lock.waiters)


# Writes the page of `lockdoctor show`: all facts on one lock or lease.


def show_parts(report: Report, width: int) -> Iterator[RenderableType]:
    """Yield the parts of the page for a width in columns."""
    yield Text(answer(report), style=headline_style(report))
    yield from alarm_remedies(report)
    first = next(iter(report.located_findings), None)
    past = past_story(first) if first else None
    if past is not None:
        yield Text(past)
    yield Text(context(report), style="dim")
    if first is not None:
        yield Text("")
        yield facts_grid(first, report, is_only=True)
    for lock in report.locks:
        yield from _lock(lock, report, width)
    for session in report.sessions:
        yield from _session(session, report, width)
    yield from listed("Not examined", list(map(unseen_text, report.unseen)))
    yield from listed("Notes", list(map(note_text, report.notes)))
    if first is not None and first.lock is not None and is_question(first):
        yield from _answers(first.lock)
    yield from closing_parts(closing_of_one(report))


def _lock(report: LockReport, run: Report, width: int) -> Iterator[RenderableType]:
    lock = report.lock
    title = f"{lock_title(lock)} ({lock.recipe.value}, {lock.kind.value})"
    yield Text(f"\n{title}", style="bold")
    if lock.holder is None:
        yield indented("This lock has no holder.")
    else:
        yield queue_table(report)
        if report.usual is not None:
            yield indented(usual_text(report.usual, report.age))
        yield from _holds(report, width)
        yield from _charts(report.holder_trace, run, width)
        yield from listed(ORIGINS, list(origin_texts(report, run)))
        yield from listed(ATTACHED, list(attached_texts(report)))
    for verdict in report.verdicts:
        yield from finding_parts(Finding(verdict, report), "\n", run.given)
        yield indented(f"What the verdict means: lockdoctor explain {verdict.kind.value}")


def _answers(lock: LockReport) -> Iterator[RenderableType]:
    """Yield how to answer the question about a lock for all later runs."""
    if lock.max_hold_s is None:
        yield Text("\nTo answer this for good, write into lockdoctor.toml", style="bold")
        yield from (NoWrapText(f"  {line}") for line in config_lines(lock.lock))
        yield indented(
            "TIME is the longest that a job takes: a longer hold is then a proven leak. If a leader"
            ' holds the lock for as long as it lives, write kind = "election" instead.'
        )


def _holds(report: LockReport, width: int) -> Iterator[RenderableType]:
    """Yield how long the lock was held before, where that was read."""
    found = [each for verdict in report.verdicts for each in verdict.evidence]
    earlier = next((each for each in found if isinstance(each, EarlierHolds) and each.met), None)
    if earlier is not None:
        yield Text(f"\n{title(earlier)}", style="bold")
        yield Text("\n".join(hold_lines(earlier, width)), no_wrap=True)


def _session(session: SessionReport, run: Report, width: int) -> Iterator[RenderableType]:
    yield Text(f"\nLease {hex_id(session.trace.lease_id)} (no keys)", style="bold")
    yield from _charts(session.trace, run, width)
    yield from finding_parts(Finding(session.verdict, None), "\n", run.given)


def queue_table(report: LockReport) -> RenderableType:
    """Return the holders and the waiters of a lock, in order."""
    table = Table.grid(padding=(0, 2))
    table.add_column(no_wrap=True)
    table.add_column(no_wrap=True)
    for _ in range(3):
        table.add_column(overflow="fold")
    table.add_row("", "lease", "held or waiting", "renewals", "remaining TTL", style="dim")
    for key in queue_lines(report):
        table.add_row(*key)
    hidden = len(report.lock.keys) - MAX_QUEUED
    if hidden > 0:
        table.add_row("", f"… {hidden:,} more")
    return Padding(table, (0, 0, 0, 2))


def _charts(trace: RenewalTrace | None, run: Report, width: int) -> Iterator[RenderableType]:
    for chart in charts(trace, run.started_at, run.started_at + run.watched_s):
        yield Text(f"\n{chart_title(chart)}", style="bold")
        yield Text("\n".join(chart_lines(chart, width)), no_wrap=True)
        if chart.leader_changes:
            yield indented(f"{LEADER_MARK} {NEW_LEADER}")
