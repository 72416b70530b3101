"""Print what `init` has to say, and read a person's answers."""

import sys
from collections.abc import Iterator, Sequence
from typing import TextIO

from rich.text import Text

from lockdoctor.commands.init.cron_line import Instruction
from lockdoctor.commands.init.facts import format_length
from lockdoctor.commands.init.family import Family, estimate_s
from lockdoctor.commands.init.grouping import MAX_RUN_GAP_S
from lockdoctor.commands.init.toml_text import format_settings
from lockdoctor.core.formatting import at_least, display_name, duration, format_hold_time
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.run_notes import empty_prefix_text
from lockdoctor.output.rows import EMPTY_CELL
from lockdoctor.output.terminal.layout import NoWrapText, write_renderables
from lockdoctor.output.terminal.table import Column, PlainTable
from lockdoctor.remediation.prompt import read_answer
from lockdoctor.runtime import terminal

MAX_LISTED_LOCKS = 10


def show(out: TextIO, *lines: str | PlainTable) -> None:
    """Print lines. Prose is wrapped; an indented line is not, so that it can be pasted."""
    parts: list[Text | PlainTable] = []
    for line in lines:
        if isinstance(line, str):
            parts.append(NoWrapText(line) if line.startswith("  ") else Text(line))
        else:
            parts.append(line)
    if out is sys.stdout:
        terminal.write_rendered(parts, "the result")
    else:
        color = terminal.should_use_color(out)
        write_renderables(parts, out, width=terminal.terminal_width(), color=color)


def show_steps(out: TextIO, steps: Sequence[Instruction]) -> None:
    """Print each sentence above its command; only an excuse if a command cannot be pasted."""
    if not all(step.command.isprintable() for step in steps):
        excuse = "Cannot print the settings for cron, because a path is not printable UTF-8."
        steps = [Instruction(f"{excuse} Rename that file or directory, and run init again.")]
    if steps:
        show(out, "")
    for number, (sentence, command) in enumerate(steps, start=1):
        show(out, sentence)
        if command:
            show(out, f"  {command}", *([""] if len(steps) > number else []))


class Dialog:
    """A series of prompts. Enter gives the safe answer. The end of input is never a yes."""

    def __init__(self, answers: TextIO, prompts: TextIO) -> None:
        self._answers, self._prompts = answers, prompts
        self._explained: set[str] = set()
        self.has_answers = False
        """Whether a question has been answered, if only with Enter."""
        self.has_ended = False

    def say(self, *lines: str) -> None:
        """Print text where the prompts are."""
        show(self._prompts, *lines)

    def explain(self, text: str) -> None:
        """Print an explanation, unless an earlier question had it."""
        if text not in self._explained:
            self._explained.add(text)
            self.say(text)

    def confirm(self, question: str, *, default: bool | None = False, why: str = "") -> bool:
        """Ask for a yes or a no. Without a default, Enter asks again, and says `why` once."""
        keys = {True: "Y/n", False: "y/N", None: "y/n"}[default]
        while True:
            answer = self.read(f"{question} [{keys}] ").lower()
            if self.has_ended:
                return False
            if answer in {"y", "yes", "n", "no"}:
                return answer.startswith("y")
            if not answer and default is not None:
                return default
            if why and not answer:
                self.explain(why)
            self.say("Type y or n.")

    def read(self, prompt: str) -> str:
        """Return a line without its spaces; "" once the input has ended."""
        if self.has_ended:
            return ""
        line = read_answer(prompt, self._answers, self._prompts)
        if not line.endswith("\n"):
            self._prompts.write("\n")
            self.has_ended = True
            return ""
        self.has_answers = True
        return line.strip()


def render_families(
    families: Sequence[Family], report: Report, history_s: float
) -> Iterator[str | PlainTable]:
    """Yield where the facts come from, and a row for each family."""
    scan = f"a scan of {duration(report.watched_s)}" if report.window_s else "one sample"
    source = f"{at_least(history_s)} of history and {scan}" if history_s > MAX_RUN_GAP_S else scan
    if not families:
        yield f"From {source}: no lock needs a setting."
        yield from (f"Note: {empty_prefix_text(prefix)}." for prefix in report.empty_prefixes)
        return
    yield f"From {source}:\n"
    yield PlainTable(
        [
            Column("FAMILY", [display_name(family.subject) for family in families]),
            Column("HOLDS", [f"{family.released:,}" for family in families], is_numeric=True),
            Column("LONGEST", list(map(_format_longest, families)), is_numeric=True),
            Column("PROPOSAL", list(map(_format_proposal, families))),
        ],
        keeps_names=True,
    )


def _format_longest(family: Family) -> str:
    """Return the length of the longest hold, whether or not it has ended."""
    longest = max(family.holds, key=estimate_s, default=None)
    if longest and estimate_s(longest) >= family.held_s:
        return format_length(longest)
    return format_hold_time(family.held_s) if family.held_s >= 1 else EMPTY_CELL


def _format_proposal(family: Family) -> str:
    if family.doubt:
        return family.doubt.value
    return ", ".join(format_settings(family.table)) or family.reason
