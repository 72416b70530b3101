"""The labeled blocks under a table: messages, fields and next steps."""

from collections.abc import Iterable, Iterator, Sequence

from msgspec import Struct
from rich.cells import cell_len, set_cell_size
from rich.console import Console, ConsoleOptions, RenderableType
from rich.segment import Segment
from rich.text import Text

from lockdoctor.core.report.code_list import (
    MAX_DETAILED_PLACES,
    MAX_SCAN_PLACES,
    split_places,
)
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.clients import HolderLine
from lockdoctor.output.messages.code_lines import CODE, count_places, format_place
from lockdoctor.output.messages.incident_steps import number_steps
from lockdoctor.output.messages.steps import Step
from lockdoctor.output.messages.summary import Message
from lockdoctor.output.messages.unclassified import TITLE, list_unclassified
from lockdoctor.output.terminal.layout import (
    MIN_TEXT_WIDTH,
    LabeledText,
    NoWrapText,
    wrap_shell_command,
)
from lockdoctor.output.terminal.table import (
    GUTTER,
    TONE_STYLES,
)

INDENT = "  "
MIN_FACT_WIDTH = 30
"""If a place leaves less room, its fact goes on the next line."""
MIN_COMMAND_WIDTH = 50
"""If the labels leave a longer command less room, each command goes under its label."""
MAX_LABEL_WIDTH = 45
"""A longer step label gets its own line, so that it does not narrow all the commands."""
STACKED_INDENT = len("  1    ")
COMMAND_STYLE = "bold cyan"
LINE_LABEL_WIDTH = len("  Holder:  ")


def _lay_out_places(rows: Sequence[Sequence[str]], console: Console, width: int) -> Iterator[str]:
    """
    Align rows that end in a FILE:LINE, a function and a fact. Only the fact wraps.

    An editor can open FILE:LINE only if it is in one piece.
    """
    placed = [row[:-1] for row in rows if row[-3]] or [row[:-1] for row in rows]
    widths = [max(map(cell_len, cells)) + GUTTER for cells in zip(*placed, strict=True)]
    for row in rows:
        *cells, fact = row
        head = "".join(map(set_cell_size, cells, widths, strict=True))
        if not cells[-1]:  # a place outside any function, or only a sentence
            head = set_cell_size(head, sum(widths[: -1 if cells[-2] else -2]))
        if head.strip() and width - cell_len(head) < min(cell_len(fact), MIN_FACT_WIDTH):
            if cell_len(head.rstrip()) > width:  # the terminal would break the function's name
                head, fact = set_cell_size(head, sum(widths[:-1])), f"{cells[-1]}  {fact}"
            yield head.rstrip()
            head = " " * sum(widths[:-2]) + INDENT
        room = max(MIN_TEXT_WIDTH, width - cell_len(head))
        for line in Text(fact).wrap(console, room, overflow="fold"):
            yield head + line.plain
            head = " " * cell_len(head)


class PlaceList(Struct, frozen=True):
    """A Code line's places, one per line."""

    label: str
    """The label, including its padding."""
    line: HolderLine
    max_places: int
    style: str = "none"

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> Iterator[Text]:
        line, label = self.line, self.label
        shown, hidden = split_places(line.places, self.max_places)
        more = count_places(hidden)
        if hidden and self.max_places < MAX_DETAILED_PLACES:
            more += " (see --details)"
        rows = [("", "", f"{line.subject}:")] if line.subject else []
        rows += map(format_place, shown)
        rows += (("", "", text) for text in (more, line.remark) if text)
        for text in _lay_out_places(rows, console, options.max_width - cell_len(label)):
            yield NoWrapText.assemble((label, self.style), text)
            label = " " * cell_len(label)


def message_parts(
    messages: Iterable[Message], max_places: int = MAX_SCAN_PLACES
) -> Iterator[RenderableType]:
    """Yield the messages with their colored labels aligned."""
    messages = list(messages)
    if messages:
        yield Text("")
    width = max((len(message.label) + GUTTER for message in messages), default=0)
    for message in messages:
        yield LabeledText(message.label.ljust(width), message.text, TONE_STYLES[message.tone])
        yield from render_aligned(message.lines, max_places)
        if message.lines and message is not messages[-1]:
            yield Text("")


def line_parts(lines: Sequence[HolderLine], max_places: int) -> list[RenderableType]:
    """Render Holder and Code lines that belong to no message, as a paragraph."""
    return [Text(""), *render_aligned(lines, max_places)] if lines else []


def render_aligned(lines: Sequence[HolderLine], max_places: int) -> list[RenderableType]:
    """Render the lines about one subject, with their texts in one column."""
    width = max((len(f"{INDENT}{line.label}: ") for line in lines), default=0)
    return [render_line(line, max_places, width) for line in lines]


def render_line(
    line: HolderLine, max_places: int = MAX_SCAN_PLACES, label_width: int = 0
) -> RenderableType:
    """Render an indented Holder, Code or Fix line."""
    label = f"{INDENT}{line.label}: ".ljust(max(LINE_LABEL_WIDTH, label_width))
    if line.places:
        return PlaceList(label, line, max_places)
    if line.is_command:
        return NoWrapText(label + line.text)
    return LabeledText(label, line.text, keeps_words=line.label == CODE)


class StepList(Struct, frozen=True):
    """A renderable list of next steps. Commands are never wrapped, so that they can be pasted."""

    steps: Sequence[Step]

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> Iterator[Segment]:
        if not self.steps:
            return
        yield Segment.line()
        label_width = max(cell_len(f"{INDENT}{step.label}:") for step in self.steps) + GUTTER
        text_width = options.max_width - label_width
        for step in self.steps:
            label = f"{INDENT}{step.label}:"
            with_note = f"{step.command}   ({step.note})" if step.note else step.command
            if step.text:
                paragraph = LabeledText(label.ljust(label_width), step.text)
                # On a narrow terminal, give up the alignment to leave more room for the text.
                if text_width < MIN_TEXT_WIDTH:
                    paragraph = LabeledText(INDENT, f"{step.label}: {step.text}")
                yield from paragraph.__rich_console__(console, options)
            elif cell_len(with_note) <= text_width:
                yield Segment(f"{set_cell_size(label, label_width)}{with_note}\n")
            elif max(cell_len(step.command), cell_len(f"({step.note})")) <= text_width:
                yield Segment(f"{set_cell_size(label, label_width)}{step.command}\n")
                yield Segment(f"{' ' * label_width}({step.note})\n")
            else:
                yield from _render_stacked(step, console, options)


def _render_stacked(step: Step, console: Console, options: ConsoleOptions) -> Iterator[Segment]:
    """Render a label on its own line, and its command indented under it."""
    label = f"{step.label} ({step.note}):" if step.note else f"{step.label}:"
    yield from LabeledText(INDENT, label).__rich_console__(console, options)
    yield Segment(f"{INDENT * 2}{step.command}\n")


class NumberedSteps(Struct, frozen=True):
    """The steps of a report with several findings. A long command is broken with backslashes."""

    steps: Sequence[Step]

    def __rich_console__(self, _: Console, options: ConsoleOptions) -> Iterator[Text]:
        labels = []
        for number, step in number_steps(self.steps):
            note = f" ({step.note})" if step.note else ""
            labels.append(f"{INDENT}{number:1}  {step.label}{note}")
        widths = (width for width in map(cell_len, labels) if width <= MAX_LABEL_WIDTH)
        column = max(widths, default=0) + GUTTER
        longest = max((cell_len(step.command) for step in self.steps), default=0)
        is_narrow = options.max_width - column < min(longest, MIN_COMMAND_WIDTH)
        if labels:
            yield Text("\nNext", "bold")
        for label, step in zip(labels, self.steps, strict=True):
            is_stacked = is_narrow or cell_len(label) > MAX_LABEL_WIDTH
            yield from [Text(label)] if is_stacked else ()
            head = " " * STACKED_INDENT if is_stacked else set_cell_size(label, column)
            # Continuation lines use the room under the labels: a dozen ports would fill the screen.
            room = options.max_width - STACKED_INDENT
            lines = wrap_shell_command(step.command, room, cell_len(head) - STACKED_INDENT)
            yield NoWrapText.assemble(
                head, (f"\n{' ' * STACKED_INDENT}".join(lines), COMMAND_STYLE)
            )


def unclassified_parts(
    report: Report, max_keys: int, in_table: Sequence[LockReport] = ()
) -> list[RenderableType]:
    """Render the list of leased keys of unknown kind that are not in the table, and its step."""
    if not (report.unclassified_keys and max_keys):
        return []
    rows, steps = list_unclassified(report, max_keys, in_table)
    if not rows:
        return []
    width = max(cell_len(name) for name, _ in rows) + GUTTER
    lines = (f"{INDENT}{set_cell_size(name, width)}{detail}".rstrip() for name, detail in rows)
    return [Text(f"\n{TITLE}"), *map(Text, lines), StepList(steps)]
