"""The messages and the labeled lines of a scan's screen, as values."""

from lockdoctor.output.messages.block import (
    Block,
    list_blocks,
    merge_lines,
    source_lines,
    unflagged_lines,
    unread_lines,
)
from lockdoctor.output.messages.groups import explain_group, group_locks, has_several_findings
from lockdoctor.output.messages.summary import (
    Message,
    alarm_messages,
    block_messages,
    brief_messages,
    remark_messages,
)
from lockdoctor.output.status import verdict_tone


def report_messages(report):
    """Yield the labeled paragraphs. With several findings, each group's sentence is one."""
    yield from alarm_messages(report)
    if is_several := has_several_findings(report):
        for group in group_locks(report):
            verdict = group.verdict
            yield Message(
                verdict.severity.name, verdict_tone(verdict), explain_group(group, report)
            )
        yield from brief_messages(report)
    else:
        yield from block_messages(list_blocks(report))
    yield from remark_messages(report, is_brief=is_several)


def holder_lines(report):
    """Return the Holder and Code lines. With several findings, `show LOCK` prints a lock's own."""
    locks = report.flagged_locks if has_several_findings(report) else ()
    blocks = (Block.of_lock(lock, report) for lock in locks)
    lines = merge_lines(((it, [*it.holder, *it.code]) for it in blocks), len(locks))
    lines += [line for message in report_messages(report) for line in message.lines]
    lines += [*unflagged_lines(report), *(unread_lines if locks else source_lines)(report)]
    return [line for line in lines if line.label != "Also"]


def code_lines(report):
    return [line for line in holder_lines(report) if line.label in {"Code", "Stack", "Fix"}]
