"""The screen for several findings: the answer, the locks by explanation, the code, the steps."""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import batched, islice
from typing import NamedTuple

from msgspec import Struct
from rich.cells import cell_len, set_cell_size
from rich.console import Console, ConsoleOptions, RenderableType
from rich.text import Text

from lockdoctor.core.evidence.process_data import LogLocation
from lockdoctor.core.formatting import ALL_FLAG_HINT, and_more, safe
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.all_clear import describe_declared_jobs
from lockdoctor.output.messages.block import Block
from lockdoctor.output.messages.clients import format_log
from lockdoctor.output.messages.code_lines import STACK, may_have_code
from lockdoctor.output.messages.code_summary import CodeFamily
from lockdoctor.output.messages.group_remarks import Remarks
from lockdoctor.output.messages.groups import Group, explain_group, summarize_findings
from lockdoctor.output.messages.holder_cells import HolderCell, list_holder_cells
from lockdoctor.output.messages.incident_steps import point_to_show
from lockdoctor.output.messages.summary import count_others, describe_sampling
from lockdoctor.output.rows import (
    EMPTY_CELL,
    MAX_ROWS,
    LockRow,
    common_start,
    format_limit,
    format_usual_length,
    last_segments,
    lock_rows,
)
from lockdoctor.output.status import verdict_tone
from lockdoctor.output.terminal.blocks import INDENT, LabeledText, lay_out_places
from lockdoctor.output.terminal.layout import NoWrapText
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

MAX_REMARKS = 4
"""How many remarks a group gets without --all."""


LABEL_WIDTH = len("CRITICAL") + GUTTER

_SACRIFICES = ("LEASE", "TTL", "LOG", "HOLDER", "TTL HISTORY", "USUAL")
"""The columns that a narrow table loses, in this order. Two of them have shorter stand-ins."""

_STAND_INS = {"PID": "HOLDER", "HISTORY": "TTL HISTORY"}

_STACK_CAUTION = "A stack may be other work of that process: `show LOCK` says more."


class _Row(NamedTuple):
    lock: LockRow
    holder: HolderCell
    stack: str


class FindingsTable(Struct, frozen=True):
    """The answer, and one table with a sentence above each group's rows."""

    report: Report
    groups: Sequence[Group]
    shows_all: bool
    others: Sequence[RenderableType]
    """What goes between the table and its footer."""

    def __rich_console__(self, _: Console, options: ConsoleOptions) -> Iterator[RenderableType]:
        report, by_group = self.report, self._list_rows()
        rows = [*own for own in by_group]
        stems = [it.lock.name if it.lock.stem is None else f"{it.lock.stem}*" for it in rows]
        logs = _find_log_directory([*row.holder.logs for row in rows])
        # A whole name can be pasted, so shorten it only if that makes room for something new.
        layouts = {
            directory: _fit(_build_columns(rows, directory, logs), options.max_width)
            for directory in ("", *list_shared_directories(stems)[:1])
        }
        directory, columns = max(layouts.items(), key=lambda it: _rate(it[1], options.max_width))
        titles = {column.title for column in columns}
        places = {"Locks are under": directory, "Logs are in": logs}
        where = (f"{what} {path}." for what, path in places.items() if path)
        yield Text(summarize_findings(self.groups, report), "bold")
        yield Text(" ".join([describe_sampling(report), *where]) + "\n")
        table = PlainTable(columns, keeps_names=True)
        lines = map(NoWrapText.assemble, table.lines(options.max_width))
        yield next(lines)
        remarks, shared = Remarks(report), _find_shared_stacks(rows)
        for group, own in zip(self.groups, by_group, strict=True):
            if group is not self.groups[0]:
                yield Text("")
            label, style = group.verdict.severity.name, TONE_STYLES[verdict_tone(group.verdict)]
            yield LabeledText(label.ljust(LABEL_WIDTH), explain_group(group, report), style)
            for row in own:
                yield next(lines)
                if row.stack and (row.holder.name, row.stack) not in shared:
                    yield _format_stack(row.stack)
            yield from self._remark_parts(group, own, remarks)
        yield from self.others
        footer = list(_footer_parts(rows, titles, logs, options.max_width))
        others, total = count_others(report), len(report.flagged_locks)
        if len(rows) < total and not others:
            others = f"{total:,} locks; {ALL_FLAG_HINT}."
        also = describe_declared_jobs(report), "" if self.shows_all else others
        footer += map(Text, filter(None, also))
        yield from [Text(""), *footer] if footer else ()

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
        return [list(map(self._complete, rows[index])) for index in sorted(rows)]

    def _complete(self, row: LockRow) -> _Row:
        report = self.report
        cells = list(list_holder_cells([row.report] if row.report else row.folded, report))
        holder = cells[0] if len({cell.name for cell in cells}) == 1 else HolderCell("several")
        code = (
            Block.of_lock(row.report, report).code if row.report and may_have_code(report) else ()
        )
        stacks = (line.text.partition("\n")[0] for line in code if line.label == STACK)
        return _Row(row, holder, next(stacks, ""))

    def _remark_parts(
        self, group: Group, rows: Sequence[_Row], remarks: Remarks
    ) -> Iterator[RenderableType]:
        shown: list[LockReport] = [row.lock.report for row in rows if row.lock.report]
        texts = list(dict.fromkeys(remarks.describe(group, shown)))
        if texts[MAX_REMARKS:] and not self.shows_all:
            more = and_more(len(texts) - MAX_REMARKS + 1, "more remark", ALL_FLAG_HINT)
            texts[MAX_REMARKS - 1 :] = [more]
        yield from (LabeledText(" " * LABEL_WIDTH, text) for text in texts)
        if step := point_to_show(group, self.report):
            yield NoWrapText(f"{' ' * LABEL_WIDTH}{step.label}: {step.command}")


def _find_log_directory(logs: Sequence[LogLocation]) -> str:
    """Return the directory of all log files, if they share one. A `journalctl` command has none."""
    paths = [log.words[0] for log in logs if not log.words[1:]]
    directory = common_start(paths).rpartition("/")[0] if paths else ""
    return safe(f"{directory}/") if directory else ""


def _build_columns(rows: Sequence[_Row], directory: str, log_directory: str) -> list[Column]:
    """Return every column that has something to show."""
    locks, holders = [row.lock for row in rows], [row.holder for row in rows]
    reports, history = [row.report or row.folded[0] for row in locks], history_column(locks)
    logs = (", ".join(format_log(log, log_directory) for log in it.logs) for it in holders)
    tones = [TONE_STYLES[row.tone] for row in locks]
    columns = [
        Column("LOCK", [row.name.removeprefix(directory) for row in locks]),
        Column("STATUS", [row.status for row in locks], styles=tones),
        Column("LEASE", [row.lease_text for row in locks]),
        Column("TTL", [row.ttl_text for row in locks]),
        history,
        Column("HISTORY", [cell[-SHORT_SPARKLINE:] for cell in history.cells]),
        Column("HELD", [row.held_text for row in locks], is_numeric=True),
        Column("LIMIT", [format_limit([it.report] if it.report else it.folded) for it in locks]),
        Column("USUAL", list(map(format_usual_length, reports))),
        # "0 now, " would cost a narrow table a column.
        Column("WAITERS", [row.facts.waiters_text.removeprefix("0 now, ") for row in locks]),
        Column("HOLDER", [holder.name for holder in holders]),
        Column("PID", [holder.pid or holder.name for holder in holders]),
        Column("LOG", list(logs)),
    ]
    filled = (it._replace(cells=[cell or EMPTY_CELL for cell in it.cells]) for it in columns)
    return [column for column in filled if set(column.cells) != {EMPTY_CELL}]


def _fit(columns: Sequence[Column], width: int) -> list[Column]:
    """Give up columns until the table fits. If it never does, long names get their own lines."""
    layouts = []
    for lost in (_SACRIFICES[:end] for end in range(len(_SACRIFICES) + 1)):
        hidden = {*lost, *(title for title, full in _STAND_INS.items() if full not in lost)}
        layouts.append([column for column in columns if column.title not in hidden])
    fitting = [it for it in layouts if total_width(it) <= width]
    fitting += (it for it in layouts if total_width([Column("LOCK", ()), *it[1:]]) <= width)
    return (fitting or [[it for it in layouts[-1] if it.title != "HISTORY"]])[0]


def _rate(columns: Sequence[Column], width: int) -> tuple[bool, int]:
    """Rank a layout by whether it fits, and then by the columns that it keeps."""
    return total_width(columns) <= width, sum(it.title in _SACRIFICES[2:] for it in columns)


def _footer_parts(
    rows: Sequence[_Row], titles: set[str], log_directory: str, width: int
) -> Iterator[RenderableType]:
    """Yield the processes and logs that the table has no room for, and explain its cells."""
    holders = {row.holder.name: row.holder for row in rows if row.holder.pid}.values()
    listed = [it for it in holders if "HOLDER" not in titles or (it.logs and "LOG" not in titles)]
    name_width = max((cell_len(holder.name) + GUTTER for holder in listed), default=0)
    entries = [
        set_cell_size(holder.name + (":" if log else ""), name_width) + log
        for holder in listed
        for log in [format_log(log, log_directory) for log in holder.logs] or [""]
    ]
    entry_width = max(map(cell_len, entries), default=0) + 2 * GUTTER
    label = "Logs" if any(holder.logs for holder in listed) else "Holders"
    for line in batched(entries, max(1, (width - LABEL_WIDTH) // entry_width), strict=False):
        text = "".join(set_cell_size(entry, entry_width) for entry in line)
        yield NoWrapText.assemble((label.ljust(LABEL_WIDTH), "bold"), text.rstrip())
        label = ""
    yield from map(Text, filter(None, dict.fromkeys(row.holder.caution for row in rows)))
    if any(row.stack for row in rows):
        yield LabeledText("Stacks".ljust(LABEL_WIDTH), Text(_STACK_CAUTION, "dim"), "bold")
        yield from (_format_stack(f"{name}: {stack}") for name, stack in _find_shared_stacks(rows))


def _find_shared_stacks(rows: Sequence[_Row]) -> dict[tuple[str, str], int]:
    """Find the stacks that fit several locks. Under a leak's row, a job's would look like work."""
    counts = Counter((row.holder.name, row.stack) for row in rows if row.stack)
    return {stack: count for stack, count in counts.items() if count > 1}


def _format_stack(stack: str) -> Text:
    return Text(INDENT + stack, "dim", no_wrap=True, overflow="ellipsis")


class CodeTable(Struct, frozen=True):
    """The `Code` list. If it does not fit, names are shortened. A path stays whole, to open it."""

    families: Sequence[CodeFamily]
    is_cut: bool

    def __rich_console__(
        self, console: Console, options: ConsoleOptions
    ) -> Iterator[RenderableType]:
        cells = [*_list_code_lines(family) for family in self.families]
        widths = (max(map(cell_len, column)) + GUTTER for column in zip(*cells, strict=True))
        tables = [cells]
        if sum(widths) > options.max_width:  # one long path would leave no room for any fact
            width = max(cell_len(last_segments(label)) for label, *_ in cells)
            tables = [[(set_cell_size(last_segments(it[0]), width), *it[1:])] for it in cells]
        hints = ["A hang keeps a lock even if its release is deferred."]
        hints += ["`show LOCK --source DIR` lists more."] if self.is_cut else []
        yield LabeledText("Code".ljust(LABEL_WIDTH), Text(" ".join(hints), "dim"), "bold")
        for table in tables:
            lines = lay_out_places(table, console, options.max_width - len(INDENT))
            yield from (NoWrapText(INDENT + line) for line in lines)


def _list_code_lines(family: CodeFamily) -> Iterator[tuple[str, str, str, str]]:
    """Yield a list's lines. Several labels take one line each, as far as there are lines."""
    labels = list(islice(family.labels, len(family.rows)))
    if more := len(family.labels) - len(labels):
        labels[-1] += f" +{more:,}"
    labels = [*(f"{label}," for label in labels[:-1]), labels[-1]]
    labels += [""] * (len(family.rows) - len(labels))
    return ((label, *row) for label, row in zip(labels, family.rows, strict=True))
