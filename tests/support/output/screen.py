"""The messages and the labeled lines of a scan's screen, as values."""

from lockdoctor.output.messages.block import fold_blocks, merge_plain_blocks, unflagged_lines
from lockdoctor.output.messages.summary import (
    alarm_messages,
    block_messages,
    remark_messages,
)


def report_messages(report):
    yield from alarm_messages(report)
    yield from block_messages(merge_plain_blocks(fold_blocks(report)))
    yield from remark_messages(report)


def holder_lines(report):
    lines = [line for message in report_messages(report) for line in message.lines]
    return [line for line in (*lines, *unflagged_lines(report)) if line.label != "Also"]


def code_lines(report):
    return [line for line in holder_lines(report) if line.label in {"Code", "Fix"}]
