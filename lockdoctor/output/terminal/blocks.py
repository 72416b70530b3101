"""The labeled blocks under a table: messages, fields and next steps."""

import textwrap
from collections.abc import Iterable, Iterator, Sequence

from msgspec import Struct
from rich.cells import cell_len, set_cell_size
from rich.console import Console, ConsoleOptions, RenderableType
from rich.segment import Segment
from rich.style import Style
from rich.text import Text

from lockdoctor.core.report.code_list import (
    MAX_DETAILED_PLACES,
    MAX_SCAN_PLACES,
    ListedPlace,
    split_places,
)
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.clients import HolderLine
from lockdoctor.output.messages.code_lines import CODE, count_places, format_place
from lockdoctor.output.messages.steps import Purpose, Step
from lockdoctor.output.messages.summary import Message
from lockdoctor.output.messages.unclassified import TITLE, list_unclassified
from lockdoctor.output.terminal.layout import NoWrapText, wrap_shell_command
from lockdoctor.output.terminal.table import (
    GUTTER,
    TONE_STYLES,
)

INDENT = "  "
MIN_TEXT_WIDTH = 20
MIN_FACT_WIDTH = 40
"""If a place leaves less room, its fact goes on the next line."""
MIN_COMMAND_WIDTH = 50
"""If the labels leave a longer command less room, each command goes under its label."""
STACKED_INDENT = len("  1    ")
COMMAND_STYLE = "bold cyan"
LINE_LABEL_WIDTH = len("  Holder:  ")


class LabeledText(Struct, frozen=True):
    """A label, followed by text that wraps with a hanging indent."""

    label: str
    """The label, including its padding. Its width sets the indent."""
    text: str | Text
    style: str = "none"
    """The rich style of the label."""
    keeps_words: bool = False
    """Whether an overlong word, such as a path and line, is left for the terminal to wrap."""

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> Iterator[Segment]:
        indent = cell_len(self.label)
        width = max(MIN_TEXT_WIDTH, options.max_width - indent)
        text = Text(self.text) if isinstance(self.text, str) else self.text
        lines = list(text.wrap(console, width, overflow="fold"))
        if self.keeps_words and any(len(word) > width for word in text.plain.split()):
            whole = textwrap.wrap(text.plain, width, break_long_words=False, break_on_hyphens=False)
            lines = list(map(Text, whole))
        for index, line in enumerate(lines):
            yield Segment(" " * indent) if index else Segment(self.label, Style.parse(self.style))
            yield from line.render(console)
            yield Segment.line()


class PlaceLimit:
    """How many places each Code line of one screen lists."""

    def __init__(self, max_places: int = MAX_SCAN_PLACES) -> None:
        self._max_places = max_places
        self._needs_hint = max_places < MAX_DETAILED_PLACES

    def lay_out(self, label: str, line: HolderLine, style: str = "none") -> PlaceList:
        """Return a line's list. The first that leaves places out says how to see them."""
        shown, hidden = split_places(line.places, self._max_places)
        count = count_places(hidden)
        if hidden and self._needs_hint:
            self._needs_hint = False
            _, never_shown = split_places(line.places, MAX_DETAILED_PLACES)
            which = "them" if hidden[1:] else "it"
            count += f"; --details lists {'more' if never_shown else which}"
        return PlaceList(label, line, shown, count, style)


class PlaceList(Struct, frozen=True):
    """A Code line's places, one per line, with their functions and facts aligned."""

    label: str
    """The label, including its padding."""
    line: HolderLine
    shown: Sequence[ListedPlace]
    hidden: str
    """The count of the other places."""
    style: str = "none"

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> Iterator[Segment]:
        label = self.label
        for head, text in self._lay_out(options.max_width - cell_len(label)):
            yield Segment(label, Style.parse(self.style))
            label = " " * cell_len(label)
            # Only the text wraps. An editor can open FILE:LINE only if it is in one piece.
            room = max(MIN_TEXT_WIDTH, options.max_width - cell_len(label + head))
            first, *others = Text(text).wrap(console, room, overflow="fold")
            yield Segment(f"{head}{first.plain}\n")
            yield from (Segment(f"{label}{' ' * cell_len(head)}{it.plain}\n") for it in others)

    def _lay_out(self, width: int) -> Iterator[tuple[str, str]]:
        """Yield each line as the start that must stay whole, and the text after it."""
        line, rows = self.line, list(map(format_place, self.shown))
        location_width = max(cell_len(location) for location, _, _ in rows) + GUTTER
        function_width = max(cell_len(function) for _, function, _ in rows) + GUTTER
        heads = [
            set_cell_size(location, location_width)
            + (set_cell_size(function, function_width) if function else "")
            for location, function, _ in rows
        ]
        needed = (min(cell_len(fact), MIN_FACT_WIDTH) for _, _, fact in rows)
        is_narrow = any(
            cell_len(head) + need > width for head, need in zip(heads, needed, strict=True)
        )
        if line.subject:
            yield "", f"{line.subject}:"
        for head, (location, function, text) in zip(heads, rows, strict=True):
            if not is_narrow:
                yield head, text
                continue
            title, below = f"{location}{' ' * GUTTER}{function}", [text]
            if cell_len(title) + GUTTER + cell_len(text) <= width:  # it fits without the alignment
                yield title.rstrip() + " " * GUTTER, text
                continue
            if cell_len(title) > width:  # the terminal would break the function's name
                title, below = location, [function, text]
            yield title, ""
            if any(below):
                yield INDENT, (" " * GUTTER).join(filter(None, below))
        for text in filter(None, [self.hidden, line.remark]):
            yield "", text


def message_parts(
    messages: Iterable[Message], limit: PlaceLimit | None = None, min_width: int = 0
) -> Iterator[RenderableType]:
    """Yield the messages with their colored labels aligned."""
    messages = list(messages)
    if messages:
        yield Text("")
    width = max([min_width, *(len(message.label) + GUTTER for message in messages)])
    for message in messages:
        yield LabeledText(message.label.ljust(width), message.text, TONE_STYLES[message.tone])
        yield from render_aligned(message.lines, limit)
        if message.lines and message is not messages[-1]:
            yield Text("")


def line_parts(lines: Sequence[HolderLine], limit: PlaceLimit) -> list[RenderableType]:
    """Render Holder and Code lines that belong to no message, as a paragraph."""
    return [Text(""), *render_aligned(lines, limit)] if lines else []


def render_aligned(lines: Sequence[HolderLine], limit: PlaceLimit | None) -> list[RenderableType]:
    """Render the lines about one subject, with their texts in one column."""
    width = max((len(f"{INDENT}{line.label}: ") for line in lines), default=0)
    return [render_line(line, limit, width) for line in lines]


def render_line(
    line: HolderLine, limit: PlaceLimit | None = None, label_width: int = 0
) -> RenderableType:
    """Render an indented Holder, Code or Fix line."""
    label = f"{INDENT}{line.label}: ".ljust(max(LINE_LABEL_WIDTH, label_width))
    if line.places:
        return (limit or PlaceLimit()).lay_out(label, line)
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
        label_width = max(map(_measure_label, self.steps))
        text_width = options.max_width - label_width
        for step in self.steps:
            label = f"{INDENT}{step.label}:"
            if step.text:
                paragraph = LabeledText(label.ljust(label_width), step.text)
                # On a narrow terminal, give up the alignment to leave more room for the text.
                if text_width < MIN_TEXT_WIDTH:
                    paragraph = LabeledText(INDENT, f"{step.label}: {step.text}")
                yield from paragraph.__rich_console__(console, options)
            elif _measure(step) <= text_width:
                yield Segment(f"{set_cell_size(label, label_width)}{_join_note(step)}\n")
            elif max(cell_len(step.command), cell_len(f"({step.note})")) <= text_width:
                yield Segment(f"{set_cell_size(label, label_width)}{step.command}\n")
                yield Segment(f"{' ' * label_width}({step.note})\n")
            else:
                yield from _render_stacked(step, console, options)


def _join_note(step: Step) -> str:
    return f"{step.command}   ({step.note})" if step.note else step.command


def _measure(step: Step) -> int:
    return cell_len(_join_note(step))


def _measure_label(step: Step) -> int:
    return cell_len(f"{INDENT}{step.label}:") + GUTTER


def _render_stacked(step: Step, console: Console, options: ConsoleOptions) -> Iterator[Segment]:
    """Render a label on its own line, and its command indented under it."""
    label = f"{step.label} ({step.note}):" if step.note else f"{step.label}:"
    yield from LabeledText(INDENT, label).__rich_console__(console, options)
    yield Segment(f"{INDENT * 2}{step.command}\n")


class NumberedSteps(Struct, frozen=True):
    """The steps of a report with several findings. A long command is broken with backslashes."""

    steps: Sequence[Step]

    def __rich_console__(self, _: Console, options: ConsoleOptions) -> Iterator[Text]:
        labels, number = [], 0
        for step in self.steps:
            is_extra = step.purpose is Purpose.DUMP and number > 0  # it is part of the first step
            number += not is_extra
            note = f" ({step.note})" if step.note else ""
            labels.append(f"{INDENT}{' ' if is_extra else number}  {step.label}{note}")
        column = max(map(cell_len, labels), default=0) + GUTTER
        longest = max((cell_len(step.command) for step in self.steps), default=0)
        is_stacked = options.max_width - column < min(longest, MIN_COMMAND_WIDTH)
        if labels:
            yield Text("\nNext", "bold")
        for label, step in zip(labels, self.steps, strict=True):
            yield from [Text(label)] if is_stacked else ()
            head = " " * STACKED_INDENT if is_stacked else set_cell_size(label, column)
            width, indent = options.max_width, STACKED_INDENT + len(INDENT)
            lines = wrap_shell_command(step.command, width, cell_len(head), indent)
            yield NoWrapText.assemble(head, ("\n".join(lines), COMMAND_STYLE))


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
