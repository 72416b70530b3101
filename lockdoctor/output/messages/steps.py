"""A suggested next step, which the terminal, mails and web pages all render."""

import enum
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from lockdoctor.core.report.report import Report
from lockdoctor.output.messages import suggested_commands as commands
from lockdoctor.output.messages.clients import HolderLine
from lockdoctor.output.messages.suggested_commands import Flags

MAX_STEP_CHARS = 1000
"""Longer commands are omitted. A monitoring system could truncate one and change its meaning."""

DEFAULT_WINDOW_S = 60

INSPECT = "Inspect it"


class Purpose(enum.Enum):
    """What a step is for. Code selects steps by this, since a label is only wording."""

    REVOKE = enum.auto()
    INSPECT = enum.auto()
    """Run `show` on the finding's own lock."""
    TRACE_SESSIONS = enum.auto()
    """Find the process that keeps keyless leases alive. A retry with more privileges is OTHER."""
    DUMP = enum.auto()
    """Run py-spy or jcmd."""
    FIX = enum.auto()
    OTHER = enum.auto()


class Step(NamedTuple):
    """
    One suggested next step: a label with a command or a sentence.

    All its texts are safe to print.
    """

    label: str
    """The label, without a trailing colon."""
    command: str = ""
    """A shell command, which can be pasted as is."""
    note: str = ""
    """A short remark on the command, without parentheses."""
    text: str = ""
    purpose: Purpose = Purpose.OTHER

    @property
    def is_revoke(self) -> bool:
        return self.purpose is Purpose.REVOKE


def line_steps(lines: Iterable[HolderLine]) -> list[Step]:
    """Convert Holder, Code and Fix lines to steps, so that they align with the other steps."""
    return [
        Step(line.label, line.text) if line.is_command else Step(line.label, text=line.text)
        for line in lines
    ]


def is_short(step: Step) -> bool:
    """Return whether a step's command is short enough to print."""
    return len(step.command) <= MAX_STEP_CHARS


def list_repeated_prefixes(report: Report) -> Sequence[bytes]:
    """Return the prefixes for repeating a scan; none if the config file lists several."""
    return () if len(report.prefixes) > 1 and not report.user_flags.prefixes else report.prefixes


def rescan_command(
    report: Report, flags: Flags | None = None, prefixes: Sequence[bytes] | None = None
) -> str:
    """Return the command that repeats a report's scan, optionally with other flags or prefixes."""
    prefixes = list_repeated_prefixes(report) if prefixes is None else prefixes
    return commands.scan_command(prefixes, report.user_flags.for_several_locks(), flags)
