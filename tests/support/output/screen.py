"""The messages and the labeled lines of a scan's screen, as values."""

from lockdoctor.output.messages.block import fold_blocks, unflagged_lines
from lockdoctor.output.messages.summary import (
    MAX_MESSAGES,
    alarm_messages,
    block_messages,
    remark_messages,
)


def report_messages(report, limit=MAX_MESSAGES):
    yield from alarm_messages(report)
    yield from block_messages(fold_blocks(report), limit)
    yield from remark_messages(report)


def holder_lines(report):
    lines = [line for message in report_messages(report) for line in message.lines]
    return [line for line in (*lines, *unflagged_lines(report)) if line.label != "Also"]


def code_lines(report):
    return [line for line in holder_lines(report) if line.label in {"Code", "Fix"}]
