"""Draw the `watch` screen: a header line, the lock table, events, and the key hints."""

from collections import Counter
from collections.abc import Iterator, Sequence
from functools import partial

from rich.cells import cell_len
from rich.console import RenderableType
from rich.text import Text

from lockdoctor.commands.watch.state import Size, Sort, UiState
from lockdoctor.core.evidence.sessions import SessionLeak, format_growth_rate
from lockdoctor.core.formatting import clock_time, display_name, format_time, printable, safe
from lockdoctor.core.model.verdict import first_evidence
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.events import FoldedEvent
from lockdoctor.output.messages.findings import finding_headline
from lockdoctor.output.messages.groups import explain_group, group_locks
from lockdoctor.output.messages.run_notes import similar_prefix_text
from lockdoctor.output.messages.steps import Step
from lockdoctor.output.messages.summary import Message, alarm_messages
from lockdoctor.output.rows import count_kinds, format_kind_counts, lock_row
from lockdoctor.output.status import Tone, lock_status, lock_tone, verdict_tone
from lockdoctor.output.terminal.blocks import message_parts
from lockdoctor.output.terminal.charts import ttl_chart, ttl_title
from lockdoctor.output.terminal.layout import render_lines, wrap_shell_command
from lockdoctor.output.terminal.show import lock_field_parts, queue_parts
from lockdoctor.output.terminal.table import TONE_STYLES, elide, lock_table
from lockdoctor.output.ttl_history import ttl_history

MIN_SIZE = Size(60, 14)

CHART_SPAN_TTLS = 2
"""The time span of an opened lock's TTL chart, as a multiple of the granted TTL."""

MIN_EVENT_ROWS = 4
"""The smallest useful events section: a blank line, the heading and two events."""

HELP = (
    ("Up Down, j k", "select a lock (also PgUp PgDn, g G)"),
    ("Enter", "open the selected lock"),
    ("Esc", "go back, or clear the filter"),
    ("/", "filter by name, status or lease ID"),
    ("s", "sort by severity, hold time, waiters, name"),
    ("p", "pause or resume the screen"),
    ("r", "show the revoke command (never runs it)"),
    ("?", "show or hide this help"),
    ("q", "quit"),
)


def render_frame(ui: UiState, now: float, *, color: bool) -> list[str]:
    """Render the screen, with at most one line per terminal row. `now` is a POSIX time."""
    columns, rows = ui.size
    render = partial(render_lines, width=columns, color=color)

    def block(parts: Iterator[RenderableType], max_rows: int) -> list[str]:
        renderables = list(parts)
        return render(renderables)[:max_rows] if renderables else []

    if columns < MIN_SIZE.columns or rows < MIN_SIZE.rows:
        message = f"Terminal too small. lockdoctor needs {MIN_SIZE.columns}x{MIN_SIZE.rows}."
        return render([Text(message)])[:rows]
    top = block(_top_parts(ui), rows // 3)
    # One row is reserved for the bottom line.
    body_rows = rows - len(top) - 1
    if ui.shows_help:
        lines = (Text.assemble((f"  {keys:14}", "bold"), action) for keys, action in HELP)
        body = block(lines, body_rows)
    else:
        command = block(_command_lines(ui.command, columns, body_rows - 3), body_rows - 3)
        # Below the locks goes the command if there is one, otherwise the events. An opened lock
        # reserves nothing for events; they get whatever rows it leaves.
        event_rows = 0 if ui.is_open else max(MIN_EVENT_ROWS, body_rows // 3)
        lock_rows = body_rows - (len(command) or event_rows)
        notes = [] if ui.is_open else block(_note_parts(ui), lock_rows // 3)
        lock_rows -= len(notes)
        body = block(_main_parts(ui, lock_rows), lock_rows) + notes
        body += command or block(_event_lines(ui, body_rows - len(body)), body_rows - len(body))
    return [*top, *body, *[""] * (body_rows - len(body)), *render([_bottom_line(ui, now)])]


def _top_parts(ui: UiState) -> Iterator[RenderableType]:
    """Yield the header line, the error if etcd is unreachable, and a blank line."""
    report, live_state = ui.report, ui.shown.live_state
    yield _header(report, ui.size.columns) if report else Text("Connecting to etcd...")
    if live_state and live_state.health.error:
        yield Text(safe(live_state.health.error), style="bold red")
    yield Text("")


def _header(report: Report, width: int) -> Text:
    """Return the endpoint, lock counts and time, dropping the least urgent parts to fit."""
    endpoint = Text(elide(safe(report.cluster.endpoint).removeprefix("http://"), 30), style="bold")
    statuses: Counter[tuple[str, Tone]] = Counter()
    for lock in report.recognized_groups:
        statuses[lock_status(lock), lock_tone(lock)] += lock.lock_count
    counts = [
        Text(f"{number:,} {status}", style=TONE_STYLES[tone])
        for (status, tone), number in statuses.items()
    ]
    total, keyless = Text(format_kind_counts(count_kinds(report))), _keyless_summary(report)
    # Show the report's time, not the current time: with many locks it can be seconds old.
    clock = Text(clock_time(report.ended_at), style="dim")
    listed = Text(", ").join(counts)
    full = Text(": ").join([total, listed]) if counts else total
    # Candidate layouts, from the most complete to the shortest.
    layouts = [(full, keyless, clock), (full, keyless), (listed or total, keyless)]
    layouts += [
        (Text(", ").join([*counts[:shown], Text("...")]), keyless)
        for shown in range(len(counts) - 1, 0, -1)
    ]
    lines = [Text("  ").join(part for part in (endpoint, *parts) if part) for parts in layouts]
    for line in lines:
        if line.cell_len <= width:
            return line
    return _truncate(lines[-1], width)


def _keyless_summary(report: Report) -> Text:
    """Return the header's count of keyless leases, highlighted if they are a session leak."""
    leak = first_evidence(report.session_verdicts, SessionLeak)
    lease_count = len(report.sessions)
    rate = f" ({format_growth_rate(leak.rate_per_s)})" if leak and leak.rate_per_s else ""
    style = TONE_STYLES[Tone.WARNING] if leak else ""
    return Text(f"{lease_count:,} keyless{rate}" if lease_count else "", style=style)


def _note_parts(ui: UiState) -> Iterator[RenderableType]:
    """Yield what no row shows: alarms, findings without a lock, and what the selected row means."""
    report, selected = ui.report, ui.selected_lock
    if report is None:
        return
    notes = list(alarm_messages(report))
    for finding in report.located_findings:
        if finding.lock is None:
            severity, tone = finding.verdict.severity, verdict_tone(finding.verdict)
            notes.append(Message(severity.name, tone, finding_headline(finding, report)))
    notes += [
        Message("NOTE", Tone.NEUTRAL, similar_prefix_text(similar))
        for similar in report.similar_prefixes
    ]
    for group in group_locks(report, [selected] if selected and selected.has_finding else []):
        label, tone = group.verdict.severity.name, verdict_tone(group.verdict)
        notes.append(Message(label, tone, f"> {explain_group(group, report)}"))
    yield from message_parts(notes)


def _main_parts(ui: UiState, max_rows: int) -> Iterator[RenderableType]:
    """Yield the main area: the opened lock, the lock table, or why there is nothing to show."""
    report, selected = ui.report, ui.selected_lock
    if report is None:
        return
    if selected is not None and ui.is_open:
        yield from _lock_detail_parts(selected, report, ui.size.columns, max_rows)
    elif ui.selected_id is not None and ui.is_open:
        yield Text(f"{display_name(ui.selected_id.name)} is free: it has no holder and no waiters.")
    elif selected is None:
        yield Text("No lock matches the filter." if ui.filter else "No lock is held.")
    else:
        yield from _table_lines(ui, report, max_rows - 1)


def _table_lines(ui: UiState, report: Report, max_rows: int) -> Iterator[Text]:
    """Yield the table heading and the rows around the selection. Only those are laid out."""
    selected = ui.selected_index
    first = max(0, min(selected - max_rows // 2, len(ui.locks) - max_rows))
    rows = [lock_row(lock, report.started_at) for lock in ui.locks[first : first + max_rows]]
    lines = lock_table(rows, may_have_caption=False).lines(ui.size.columns - 2)
    # The first line is the heading, so start one below the first row's index.
    for index, line in enumerate(lines, start=first - 1):
        line.rstrip()
        row = Text("> " if index == selected else "  ").append_text(line)
        if index == selected:
            # Highlight the cursor and the first column, which ends at two spaces.
            row.stylize("reverse", 0, 2 + len(line.plain.partition("  ")[0]))
        yield _truncate(row, ui.size.columns)


def _lock_detail_parts(
    lock: LockReport, report: Report, width: int, max_rows: int
) -> Iterator[RenderableType]:
    """Yield the detail view of one lock: its facts, its TTL chart and its queue."""
    yield from lock_field_parts(lock, report)
    trace = lock.holder_trace
    span_s = CHART_SPAN_TTLS * (trace.granted_ttl_s or 0) if trace else 0
    history = ttl_history(trace, max(report.started_at, report.ended_at - max(span_s, 60)))
    if history and history.samples[-1].at - history.samples[0].at >= 1:
        yield Text(f"\n{ttl_title(history)}")
        yield Text("\n".join(ttl_chart(history, width)), no_wrap=True)
    yield from queue_parts(lock, report, max_rows)


def _event_lines(ui: UiState, max_rows: int) -> Iterator[Text]:
    """Yield the latest events that concern the locks on screen, or the whole cluster."""
    if max_rows < MIN_EVENT_ROWS:
        return
    events: Sequence[FoldedEvent] = ui.shown.events
    if ui.is_open:
        events = [fold for fold in events if fold.last.lock in {ui.selected_id, None}]
    elif ui.filter:
        listed, text = {lock.lock.id for lock in ui.locks}, ui.filter.casefold()
        events = [
            fold
            for fold in events
            if (lock := fold.last.lock) is None
            or lock in listed
            or text in printable(lock.name).casefold()
        ]
    if events:
        yield Text("\nEVENTS", style="bold")
    # Two rows are taken by the blank line and the heading.
    for fold in events[2 - max_rows :]:
        line = Text.assemble((clock_time(fold.last.at), "dim"), f"  {fold.text()}")
        yield _truncate(line, ui.size.columns)


def _bottom_line(ui: UiState, now: float) -> Text:
    """Return the bottom line: pause, filter, position and sort order, then the key hints."""
    line = Text()
    if ui.is_paused:
        line.append(f"Paused since {format_time(now)}", style="reverse").append("  ")
    if ui.filter or ui.is_typing:
        typed = elide(safe(ui.filter), ui.size.columns // 3)
        line.append(f"Filter: {typed}{'_' if ui.is_typing else ''}  ", style="bold")
    if ui.is_typing:
        hints = "Enter keep  Esc clear"
    elif ui.is_open or ui.shows_help:
        hints = "Esc back  r revoke command  ? keys  q quit"
    else:
        hints = "Enter open  / filter  r revoke command  ? keys  q quit"
        if len(ui.locks) > 1:
            order = "" if ui.sort is Sort.WORST else f", {ui.sort.value}"
            line.append(f"{ui.selected_index + 1:,}/{len(ui.locks):,}{order}  ")
    if line.cell_len + len(hints) > ui.size.columns and not ui.is_typing:
        hints = "? keys  q quit"
    return _truncate(line.append(hints, style="dim"), ui.size.columns)


def _truncate(line: Text, width: int) -> Text:
    line.truncate(width, overflow="ellipsis")
    return line


def _command_lines(step: Step | None, width: int, max_rows: int) -> Iterator[Text]:
    """Yield the command that `r` asked for, wrapped so that it can be pasted into a shell."""
    if step is None:
        return
    yield Text("")
    yield _truncate(Text(f"{step.label}:", style="bold"), width)
    lines = wrap_shell_command(step.command, width)
    if len(lines) + 3 > max_rows or max(map(cell_len, lines)) > width:
        # Never show part of a command: it could be pasted and run.
        lines = ["The command is too long for this screen."]
    yield from map(Text, lines)
    yield Text("Esc hides it. q quits and prints it.", style="dim")
