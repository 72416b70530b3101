"""The screen for several findings: the answer, and the locks by explanation, each with its note."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import batched, groupby, islice, zip_longest
from typing import NamedTuple

from msgspec import Struct
from rich.cells import cell_len, set_cell_size
from rich.console import Console, ConsoleOptions, RenderableType
from rich.text import Text

from lockdoctor.core.formatting import ALL_FLAG_HINT, and_more, shorten_middle
from lockdoctor.core.report.code_list import MAX_SCAN_PLACES
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.all_clear import describe_declared_jobs
from lockdoctor.output.messages.block import unflagged_lines, unread_lines
from lockdoctor.output.messages.candidates import list_candidates
from lockdoctor.output.messages.clients import Client, format_addresses, format_log
from lockdoctor.output.messages.groups import Group, explain_group, summarize_findings
from lockdoctor.output.messages.holder import find_holding_client
from lockdoctor.output.messages.holder_cells import HolderCell, list_holder_cells, name_briefly
from lockdoctor.output.messages.incident_steps import point_to_show
from lockdoctor.output.messages.lock_remarks import Remarks
from lockdoctor.output.messages.row_notes import (
    RowNote,
    build_finding_note,
    fit_notes,
)
from lockdoctor.output.messages.situations import Situation
from lockdoctor.output.messages.summary import (
    Message,
    alarm_messages,
    brief_messages,
    count_others,
    describe_sampling,
)
from lockdoctor.output.rows import (
    EMPTY_CELL,
    MAX_ROWS,
    LockRow,
    format_limit,
    format_usual_length,
    lock_rows,
)
from lockdoctor.output.status import verdict_tone
from lockdoctor.output.terminal.blocks import INDENT, line_parts, render_aligned
from lockdoctor.output.terminal.layout import LabeledText, NoWrapText
from lockdoctor.output.terminal.table import (
    GUTTER,
    SHORT_SPARKLINE,
    TONE_STYLES,
    Column,
    PlainTable,
    history_column,
    list_shared_directories,
    total_width,
)

LABEL_WIDTH = len("CRITICAL") + GUTTER

_SACRIFICES = ("LEASE", "TTL", "LOG", "HOLDER", "TTL HISTORY", "USUAL")
"""The columns that a narrow table loses, in this order. Two of them have shorter stand-ins."""

_STAND_INS = {"PID": "HOLDER", "HISTORY": "TTL HISTORY"}

_PID_WIDTH = 36
"""The most that PID shows of a holder without one, such as a process that an earlier run found."""

_MORE = "`show LOCK` says more."


class _Row(NamedTuple):
    lock: LockRow
    holder: HolderCell
    note: RowNote


class FindingsTable(Struct, frozen=True):
    """The answer, and one table with a sentence above each group's rows."""

    report: Report
    groups: Sequence[Group]
    shows_all: bool
    remarks: Sequence[Message]
    """The messages that follow the findings."""

    def __rich_console__(self, _: Console, options: ConsoleOptions) -> Iterator[RenderableType]:
        report, by_group = self.report, self._list_rows()
        rows = [*own for own in by_group]
        stems = [row.lock.name if row.lock.stem is None else f"{row.lock.stem}*" for row in rows]
        # A whole name can be pasted, so shorten it only if that makes room for something new.
        layouts = {
            directory: _fit(_build_columns(rows, directory), options.max_width)
            for directory in ("", *list_shared_directories(stems)[:1])
        }
        directory, columns = max(
            layouts.items(), key=lambda layout: _rate(layout[1], options.max_width)
        )
        where = f" Locks are under {directory}." if directory else ""
        yield Text(summarize_findings(self.groups, report), "bold")
        yield Text(f"{describe_sampling(report)}{where}\n")
        table = PlainTable(columns, keeps_names=True)
        lines = map(NoWrapText.assemble, table.lines(options.max_width))
        yield next(lines)
        notes = [note for own in by_group for note in dict.fromkeys(row.note for row in own)]
        findings = [finding for finding in report.located_findings if finding.lock is None]
        notes += (build_finding_note(finding, report) for finding in findings)
        if self.shows_all:
            fitted = [note.describe() for note in notes]
        else:
            fitted = fit_notes(notes, MAX_ROWS + len(findings))
        texts = iter(fitted)
        for group, own in zip(self.groups, by_group, strict=True):
            if group is not self.groups[0]:
                yield Text("")
            yield _format_heading(group, report)
            sizes = [len(list(same)) for _note, same in groupby(own, key=lambda row: row.note)]
            # Notes that differ in what was left out are equal by now.
            for text, same in groupby(sizes, key=lambda _size: next(texts)):
                yield from islice(lines, sum(same))
                yield from _note_parts(text)
            if step := point_to_show(group, report):
                yield NoWrapText(f"{INDENT}{step.label}: {step.command}")
        yield from self._message_parts(texts)
        titles = {column.title for column in columns}
        footer = list(_log_parts(rows, titles, report, options.max_width))
        is_whole = all(map(RowNote.is_whole, notes, fitted, strict=True))
        footer += map(Text, self._list_hints(rows, is_whole=is_whole))
        yield from [Text(""), *footer] if footer else ()

    def _message_parts(self, notes: Iterator[str]) -> Iterator[RenderableType]:
        """Yield one paragraph: the findings without a lock, each with its note, and the remarks."""
        report = self.report
        alarms = list(alarm_messages(report))
        messages = [*alarms, *brief_messages(report), *self.remarks]
        if messages:
            yield Text("")
        for message in messages:
            style = TONE_STYLES[message.tone]
            yield LabeledText(message.label.ljust(LABEL_WIDTH), message.text, style)
            yield from _note_parts("" if message in alarms else next(notes, ""))
            yield from render_aligned(message.lines, MAX_SCAN_PLACES)
        yield from line_parts([*unflagged_lines(report), *unread_lines(report)], MAX_SCAN_PLACES)

    def _list_hints(self, rows: Sequence[_Row], *, is_whole: bool) -> list[str]:
        """Return the last lines, which explain the cells, and say what the table leaves out."""
        others, total = count_others(self.report), len(self.report.flagged_locks)
        if len(rows) < total and not others:
            others = f"{total:,} locks; {ALL_FLAG_HINT}."
        rest = f"{'' if self.shows_all else others} {'' if is_whole else _MORE}".strip()
        cautions = dict.fromkeys(row.holder.caution for row in rows)
        return list(filter(None, [*cautions, describe_declared_jobs(self.report), rest]))

    def _list_rows(self) -> list[list[_Row]]:
        """Return each group's rows. Small groups get all theirs, and large ones share the rest."""
        report, room = self.report, MAX_ROWS
        rows: dict[int, list[LockRow]] = {}
        by_size = sorted(enumerate(self.groups), key=lambda pair: len(pair[1].locks))
        for index, group in by_size:
            # With only one row, a group would count its locks and name none.
            share = None if self.shows_all else max(2, room // (len(self.groups) - len(rows)))
            rows[index] = lock_rows(group.locks, share, report.sampled_since, report.creators)
            room -= len(rows[index])
        remarks = Remarks(report)
        return [
            _sort_by_note([self._complete(row, group, remarks) for row in rows[index]])
            for index, group in enumerate(self.groups)
        ]

    def _complete(self, row: LockRow, group: Group, remarks: Remarks) -> _Row:
        cells = list(list_holder_cells(row.locks, self.report))
        holder = cells[0] if len({cell.name for cell in cells}) == 1 else HolderCell("several")
        return _Row(row, holder, remarks.build_note(row, group))


def _sort_by_note(rows: Sequence[_Row]) -> list[_Row]:
    """Put rows with equal notes together. One without a note would seem to share the next row's."""
    by_note: dict[RowNote, list[_Row]] = defaultdict(list)
    for row in rows:
        by_note[row.note].append(row)
    return [*by_note[note] for note in sorted(by_note, key=lambda note: not note.describe())]


def _format_heading(group: Group, report: Report) -> LabeledText:
    """Return a group's severity and sentence. The sentence is colored if it is an answer."""
    style = TONE_STYLES[verdict_tone(group.verdict)]
    is_answer = group.situation.value <= Situation.HUNG.value
    text = Text(explain_group(group, report))
    text.stylize(style if is_answer else "none")
    return LabeledText(group.verdict.severity.name.ljust(LABEL_WIDTH), text, style)


def _note_parts(text: str) -> list[LabeledText]:
    return [LabeledText(INDENT, text, keeps_words=True)] if text else []


def _build_columns(rows: Sequence[_Row], directory: str) -> list[Column]:
    """Return every column that has something to show."""
    locks, holders = [row.lock for row in rows], [row.holder for row in rows]
    reports, history = [row.locks[0] for row in locks], history_column(locks)
    logs = (", ".join(map(format_log, holder.logs)) for holder in holders)
    tones = [TONE_STYLES[row.tone] for row in locks]
    columns = [
        Column("LOCK", [row.name.removeprefix(directory) for row in locks]),
        Column("STATUS", [row.status for row in locks], styles=tones),
        Column("LEASE", [row.lease_text for row in locks]),
        Column("TTL", [row.ttl_text for row in locks]),
        history,
        Column("HISTORY", [cell[-SHORT_SPARKLINE:] for cell in history.cells]),
        Column("HELD", [row.held_text for row in locks], is_numeric=True),
        Column("LIMIT", [format_limit(row.locks) for row in locks]),
        Column("USUAL", list(map(format_usual_length, reports))),
        # "0 now, " would cost a narrow table a column.
        Column("WAITERS", [row.facts.waiters_text.removeprefix("0 now, ") for row in locks]),
        Column("HOLDER", [holder.name for holder in holders]),
        Column(
            "PID", [holder.pid or shorten_middle(holder.name, _PID_WIDTH) for holder in holders]
        ),
        Column("LOG", list(logs)),
    ]
    filled = (
        column._replace(cells=[cell or EMPTY_CELL for cell in column.cells]) for column in columns
    )
    return [column for column in filled if set(column.cells) != {EMPTY_CELL}]


def _fit(columns: Sequence[Column], width: int) -> list[Column]:
    """Give up columns until the table fits. If it never does, long names get their own lines."""
    layouts = []
    for lost in (_SACRIFICES[:end] for end in range(len(_SACRIFICES) + 1)):
        hidden = {*lost, *(title for title, full in _STAND_INS.items() if full not in lost)}
        layouts.append([column for column in columns if column.title not in hidden])
    fitting = [layout for layout in layouts if total_width(layout) <= width]
    fitting += (
        layout for layout in layouts if total_width([Column("LOCK", ()), *layout[1:]]) <= width
    )
    return (fitting or [[column for column in layouts[-1] if column.title != "HISTORY"]])[0]


def _rate(columns: Sequence[Column], width: int) -> tuple[bool, int]:
    """Rank a layout by whether it fits, and then by the columns that no list can replace."""
    return total_width(columns) <= width, sum(column.title in _SACRIFICES[3:] for column in columns)


def _log_parts(
    rows: Sequence[_Row], titles: set[str], report: Report, width: int
) -> Iterator[RenderableType]:
    """List each process once, if the table has no room for its name, address or logs."""
    logs: dict[str, list[str]] = {}
    has_long_names = False
    for client in (client for row in rows for client in _list_clients(row, report)):
        if (local := client.local) is None:
            continue
        own_logs = () if "LOG" in titles else local.logs
        if local.addresses or own_logs or "HOLDER" not in titles:
            address = f" ({format_addresses(local)})" if local.addresses else ""
            logs[name_briefly(client) + address] = list(map(format_log, own_logs))
            has_long_names |= bool(address or local.location)
    label, entries = "Logs" if any(logs.values()) else "Holders", list(logs.items())[:MAX_ROWS]
    for line in _lay_out_logs(entries, width - LABEL_WIDTH, may_stack=has_long_names):
        yield NoWrapText.assemble((label.ljust(LABEL_WIDTH), "bold"), line)
        label = ""
    if more := len(logs) - len(entries):
        yield Text(" " * LABEL_WIDTH + and_more(more, "more", "`show LOCK` has a lock's"))


def _list_clients(row: _Row, report: Report) -> list[Client]:
    """Return the local processes that a row's HOLDER cell names."""
    lock = row.lock.locks[0]
    if not (row.holder.pid and lock.lock.holder):
        return []
    if client := find_holding_client(lock, report):
        return [client]
    return list(map(Client.of, list_candidates(report, [lock.lock.holder.lease_id])))


def _lay_out_logs(
    entries: Sequence[tuple[str, Sequence[str]]], width: int, *, may_stack: bool
) -> list[str]:
    """Put as many processes on a line as fit, as `ls` does, or else each log on its own line."""
    pairs = [(name, "  ".join(logs)) for name, logs in entries]
    for per_line in range(len(pairs), 0, -1):
        lines = _align([[*pair for pair in row] for row in batched(pairs, per_line, strict=False)])
        if max(map(cell_len, lines)) <= width:
            return lines
    if may_stack:  # a pod's name and its `kubectl logs` command each need most of a line
        return [line for name, logs in entries for line in (name, *(f"  {log}" for log in logs))]
    return _align([*zip_longest([name], logs, fillvalue="") for name, logs in entries])


def _align(table: Sequence[Sequence[str]]) -> list[str]:
    widths = [max(map(cell_len, cells)) + GUTTER for cells in zip_longest(*table, fillvalue="")]
    return ["".join(map(set_cell_size, cells, widths, strict=False)).rstrip() for cells in table]
