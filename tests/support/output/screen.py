"""The messages and the labeled lines of a scan's screen, as values."""

from lockdoctor.output.messages.block import (
    list_blocks,
    unflagged_lines,
)
from lockdoctor.output.messages.several_findings import (
    explain_findings,
    has_traced_locks,
    list_traced_locks,
)
from lockdoctor.output.messages.summary import (
    alarm_messages,
    block_messages,
    remark_messages,
)


def report_messages(report):
    yield from alarm_messages(report)
    if report.flagged_locks[1:]:
        is_traced = has_traced_locks(report)
        yield from explain_findings(
            list_blocks(report), is_traced=is_traced, shows_all=False, shows_usual=False
        )
        yield from block_messages([it for it in list_blocks(report) if not it.finding.lock])
    else:
        yield from block_messages(list_blocks(report))
    yield from remark_messages(report)


def holder_lines(report):
    is_traced = report.flagged_locks[1:] and has_traced_locks(report)
    traced = list_traced_locks(report, shows_all=False) if is_traced else ()
    lines = [line for _, details in traced for line in details]
    lines += [line for message in report_messages(report) for line in message.lines]
    return [line for line in (*lines, *unflagged_lines(report)) if line.label != "Also"]


def code_lines(report):
    return [line for line in holder_lines(report) if line.label in {"Code", "Stack", "Fix"}]
