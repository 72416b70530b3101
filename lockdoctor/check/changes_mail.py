"""The text of `check --changes`: a short mail with the news first, and one command."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence

from lockdoctor.analysis.report import Report
from lockdoctor.check.health import Health
from lockdoctor.check.notify_findings import UNKNOWN_SUBJECT
from lockdoctor.check.notify_state import Change, ChangeKind, Message
from lockdoctor.check.summary import summarize_hold
from lockdoctor.formatting import and_more, brief_name, format_past_time, safe
from lockdoctor.model.notifications import StoredNotification
from lockdoctor.output.messages.suggested_commands import scan_command, show_command

MAX_LINES = 5
"""How many further changes, and how many open findings, a mail lists."""

_WORDS = {
    ChangeKind.NEW: "new",
    ChangeKind.WORSE: "escalated",
    ChangeKind.GONE: "resolved",
    ChangeKind.REMINDER: "still open",
}

_SELECTING_FLAGS = frozenset({"--config", "--cluster", "--endpoints"})


def format_mail(
    message: Message, still_open: Sequence[StoredNotification], report: Report | None, note: str
) -> str:
    """
    Return the mail about one cluster.

    Args:
        still_open: The findings that were announced earlier, and are not due for a reminder.
        report: None if the check failed.
        note: A last remark; may be empty.
    """
    first, *others = changes = sorted(message.changes, key=_news_first_key)
    lines = [
        *_lead_lines(first, message),
        *_limit([_change_line(change, message.at) for change in others], "more change"),
        *_limit(
            [_open_line(row.text, row.since_at, message.at) for row in still_open],
            "more open finding",
        ),
    ]
    command = _find_command(changes, report)
    paragraphs = ("\n".join(lines), command and f"  {command}", note, message.page_url)
    return "\n\n".join(filter(None, paragraphs)) + "\n"


def _news_first_key(change: Change) -> int:
    """Sort new and escalated findings first, then resolved ones, reminders and remarks."""
    if _is_remark(change):
        return 3
    return {ChangeKind.GONE: 1, ChangeKind.REMINDER: 2}.get(change.kind, 0)


def _is_remark(change: Change) -> bool:
    """Return whether a change is no finding, but a warning or a report of --treat."""
    return change.notification.severity is Health.OK


def _lead_lines(change: Change, message: Message) -> Iterator[str]:
    """Yield the headline, which names the cluster, and the facts behind it."""
    cluster = message.cluster
    if re.fullmatch(r"[^,]+:\d+(,[^,]+:\d+)+", cluster):  # unnamed: one endpoint identifies it
        cluster = cluster.partition(",")[0]
    where = f" on {safe(cluster)}" if cluster else ""
    notification, finding = change.notification, change.notification.finding
    since = format_past_time(change.since_at, message.at)
    word = (
        f"still open since {since}" if change.kind is ChangeKind.REMINDER else _WORDS[change.kind]
    )
    if _is_remark(change):
        yield f"NOTE{where}:"
        yield notification.text
    elif change.kind is ChangeKind.GONE:
        yield f"RESOLVED{where}: {_resolved_text(change)}"
        if notification.lock_name is not None or notification.subject == UNKNOWN_SUBJECT:
            yield f"First reported at {since}. Last report: {_sentence(notification.text)}"
    elif notification.subject == UNKNOWN_SUBJECT:
        yield f"UNKNOWN{where}: the check is failing ({word})"
        yield _sentence(notification.text)
    elif finding and (hold := summarize_hold(finding)):
        yield f"{change.label}{where}: {hold.title} is {hold.status} ({word})"
        yield _sentence(hold.facts[0].upper() + hold.facts[1:])
        if finding.lock and finding.lock.may_be_leader:
            yield "If it is a leader or a long job, record that with `lockdoctor init`."
    else:
        yield f"{change.label}{where}: {notification.text.rstrip('.')} ({word})"
        if finding is None:  # an etcd alarm has a remedy instead of a command
            yield from notification.steps
        elif notification.source_lock is not None:
            name = brief_name(notification.source_lock)
            yield f"Waiters on {name} give up without closing their sessions."


def _resolved_text(change: Change) -> str:
    """Say what is no longer reported, without claiming that the code was fixed."""
    notification = change.notification
    if notification.subject == UNKNOWN_SUBJECT:
        return "the check works again"
    if notification.lock_name is None:
        return notification.text.rstrip(".")
    return brief_name(notification.lock_name)


def _change_line(change: Change, now: float) -> str:
    text = change.notification.text
    if _is_remark(change):
        return text
    if change.kind is ChangeKind.GONE:
        return f"Resolved: {_resolved_text(change)}."
    if change.kind is ChangeKind.REMINDER:
        return _open_line(text, change.since_at, now)
    return f"{_WORDS[change.kind].capitalize()}, {change.label}: {_sentence(text)}"


def _open_line(text: str, since_at: float, now: float) -> str:
    return f"Still open since {format_past_time(since_at, now)}: {_sentence(text)}"


def _sentence(text: str) -> str:
    """End a text with a period, unless it ends in a command or a question."""
    return text if text.endswith((".", "?", "`")) else f"{text}."


def _limit(lines: Sequence[str], noun: str) -> Iterator[str]:
    yield from lines[:MAX_LINES]
    if lines[MAX_LINES:]:
        yield and_more(len(lines) - MAX_LINES, noun)


def _find_command(changes: Iterable[Change], report: Report | None) -> str | None:
    """Return the command that shows the first finding with its evidence and next steps."""
    finding = next(filter(None, (change.notification.finding for change in changes)), None)
    if finding is None or report is None:
        return None
    flags = report.user_flags
    # The reader's shell does not have the variables of the crontab.
    if _SELECTING_FLAGS.isdisjoint(flags.lockdoctor):
        flags = flags.for_other_machine()
    if finding.lock:
        return show_command(finding.lock.lock, flags)
    return scan_command(report.prefixes, flags)
