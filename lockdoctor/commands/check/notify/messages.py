"""Lay out a mail or chat message: changes first, and each alert with its own next steps."""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.commands.check.notify.advice import list_advice, list_facts, list_family_steps
from lockdoctor.commands.check.notify.chat_text import code_block, defuse, is_harmless
from lockdoctor.commands.check.notify.model import Alert, Change, Event, Message
from lockdoctor.commands.check.notify.paragraphs import (
    as_sentence,
    describe_family,
    describe_incident,
    describe_still_open,
    name_new_locks,
    write_paragraph,
)
from lockdoctor.commands.check.notify.state_machine import MAX_NAMED_LOCKS
from lockdoctor.core.formatting import and_more, count, safe
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.runtime.program import PROGRAM
lazy from lockdoctor.remediation.messages import describe_unattended  # only with --treat

MAX_MAIL_CHARS = 50_000
"""The maximum length of a mail's body: several hundred incidents."""

MAX_BODY_CHARS = 3000
"""The maximum length of a chat message's body, even if the service accepts more."""

MAX_FULL_ALERTS = 5
"""How many alerts of a message get a paragraph. The others get a line and their commands."""

MAX_STILL_OPEN = 5
"""How many unchanged open incidents a message lists at its end."""


class Text(NamedTuple):
    """A message, rendered as text."""

    title: str
    body: str
    included: Sequence[Alert]
    """The alerts that the text includes. Any others did not fit, and the next check sends them."""


def format_title(message: Message) -> str:
    """Return the headline of a message, which names the cluster."""
    cluster = message.cluster
    if re.fullmatch(r"[^,]+:\d+(,[^,]+:\d+)+", cluster):  # a list of endpoints: show only the first
        cluster = cluster.partition(",")[0]
    first = write_paragraph(message.alerts[0], message)
    return f"{first.label}{f' on {safe(cluster)}' if cluster else ''}: {first.headline}"


def format_mail(
    message: Message, remark: str = "", program: str = PROGRAM, access: str = ""
) -> Text:
    """
    Return the text for cron to mail.

    Args:
        remark: A closing paragraph.
        program: The shell command that starts lockdoctor, such as its full path.
        access: Who can use the check's history. It is shown if the commands use that history.
    """
    message = message.with_flags(lambda flags: replace(_select_mail_flags(flags), program=program))
    flags = message.check.report.user_flags.lockdoctor if message.check else ()
    has_steps = any(change.notification.finding for change in message.changes)
    if not has_steps or {"--config", "--history"}.isdisjoint(flags):
        access = ""

    def finish(text: str) -> str:
        return "\n\n".join((text, *filter(None, (access, remark, message.page_url))))

    return _fit(message, format_title(message), finish, MAX_MAIL_CHARS, is_chat=False)


def format_chat(
    message: Message,
    max_chars: int = MAX_BODY_CHARS,
    *,
    as_code: bool = False,
    with_title: bool = False,
) -> Text:
    """
    Return the text for a chat or mail service, with a body of at most `max_chars` characters.

    The body is empty if even the link to the web UI does not fit.

    Args:
        as_code: Put the body, except for the link, in a Markdown code block.
        with_title: Repeat the title at the start of the body, for a service that truncates titles.
    """
    title = defuse(format_title(message))

    def finish(text: str) -> str:
        text = defuse((f"{title}\n{text}" if with_title else text).strip("\n"))
        text = code_block(text) if as_code and text else text
        return "\n\n".join(filter(None, (text, message.page_url)))

    message = message.with_flags(UserFlags.for_other_machine)
    return _fit(message, title, finish, max_chars, is_chat=True)


def _fit(
    message: Message, title: str, finish: Callable[[str], str], max_chars: int, *, is_chat: bool
) -> Text:
    """
    Render as much of a message as fits in `max_chars`.

    The first alert always counts as included, because the title describes it.
    """
    first, *others = message.alerts

    def build(blocks: Sequence[str], included_count: int) -> str:
        return finish("\n".join((*blocks, *_describe_omitted(others[included_count:]))))

    def fits(blocks: Sequence[str], included_count: int) -> bool:
        return len(build(blocks, included_count)) <= max_chars

    lines = write_paragraph(first, message).lines
    details, own_command = _list_details(first, message, is_chat=is_chat)
    choices: Sequence[list[str]] = (
        [*lines, *details],
        [*lines[:1], *own_command],
        [*lines[:1]],
        [],
    )
    blocks = next((choice for choice in choices if fits(choice, 0)), None)
    if blocks is None:
        return Text(title, "", [first])
    # First give as many alerts as possible one line each. With the space that is left, add their
    # commands, and then expand them into full paragraphs.
    start, included = len(blocks), 0
    for alert in others:
        paragraph = write_paragraph(alert, message)
        line = f"\n{paragraph.label}: {as_sentence(paragraph.brief or paragraph.headline)}"
        if not fits([*blocks, line], included + 1):
            break
        blocks.append(line)
        included += 1
    with_commands, in_full = [], []
    for index, alert in enumerate(others[:included], start):
        details, own_command = _list_details(alert, message, is_chat=is_chat)
        label, headline, lines, _ = write_paragraph(alert, message)
        with_commands.append((index, [blocks[index], *own_command]))
        in_full.append((index, [f"\n{label}: {headline}", *lines, *details]))
    for index, form in (*with_commands, *in_full[: MAX_FULL_ALERTS - 1]):
        longer = [*blocks[:index], "\n".join(form), *blocks[index + 1 :]]
        if fits(longer, included):
            blocks = longer
    still_open = list(_describe_still_open(message))
    if still_open and fits([*blocks, "", *still_open], included):
        blocks += ["", *still_open]
    return Text(title, build(blocks, included), [first, *others[:included]])


def _describe_omitted(alerts: Sequence[Alert]) -> Iterator[str]:
    # Count reminders separately from changes. Some of the reminders are not due yet, so the next
    # check may not send them.
    reminders = sum(alert.event is Event.STILL_OPEN for alert in alerts)
    if changes := len(alerts) - reminders:
        yield f"\n{count(changes, 'more change')} will follow with the next check."
    if reminders:
        yield and_more(reminders, "more open incident")


def _describe_still_open(message: Message) -> Iterator[str]:
    """Yield a line for each unchanged incident, without the locks that --treat has acted on."""
    remediation = message.check.remediation if message.check else None

    def is_treated(change: Change) -> bool:
        name = change.notification.lock_name
        return bool(remediation and name and list(remediation.results_for_lock(name)))

    if remediation and remediation.action_count:
        yield "The next check will confirm what --treat did."
    alerts = []
    for alert in message.still_open:
        changes = [change for change in alert.changes if not is_treated(change)]
        if changes:
            alerts.append(replace(alert, changes=changes))
    yield from (describe_still_open(alert, message.at) for alert in alerts[:MAX_STILL_OPEN])
    if len(alerts) > MAX_STILL_OPEN:
        yield and_more(len(alerts) - MAX_STILL_OPEN, "more open incident")


def _list_details(alert: Alert, message: Message, *, is_chat: bool) -> tuple[list[str], list[str]]:
    """
    Return the lines to print under an open alert, in a full and a short version.

    The full version has the advice and the other locks of the family. The short version has only
    the steps that inspect and free the locks. In a mail, both list the new locks that they do not
    describe. A chat message has no room for that.
    """
    if message.check is None or alert.event.is_end:
        return [], []

    def screen(lines: Iterable[str]) -> list[str]:
        return [line for line in lines if not is_chat or is_harmless(line)]

    def indent(lines: Iterable[str]) -> list[str]:
        return [f"  {line}" for line in screen(lines)]

    lead, for_all = alert.lead, indent(list_family_steps(alert, message.check.report))
    details = [f"  {line}" for line in _explain_untreated(lead, message)]
    details += indent(list_advice(lead, message))
    details += describe_family(alert, lambda change: screen(list_facts(change, message)))
    short = indent(list_advice(lead, message, is_brief=True))
    if not is_chat:
        details += name_new_locks(alert.changes[MAX_NAMED_LOCKS:])
        short += name_new_locks(alert.changes[1:])
    return [*details, *for_all, *describe_incident(alert)], [*short, *for_all]


def _explain_untreated(change: Change, message: Message) -> Iterator[str]:
    """Yield why --treat skipped a finding's lock, whose reader may expect it to be freed."""
    remediation = message.check.remediation if message.check else None
    name = change.notification.lock_name
    if remediation is None or name is None or change.notification.finding is None:
        return
    refused = tuple(refusal for refusal in remediation.refused if refusal.lock == name)
    skipped = tuple(skip for skip in remediation.skipped if skip.lock.lock.name == name)
    own = replace(remediation, results=(), refused=refused, skipped=skipped, failure=None)
    yield from describe_unattended(own)


def _select_mail_flags(flags: UserFlags) -> UserFlags:
    """
    Return the flags for the commands in a mail.

    The reader's shell has neither cron's working directory nor the crontab's variables, so the
    commands must work without them.
    """
    if {"--config", "--endpoints"}.isdisjoint(flags.lockdoctor):
        return flags.for_page()
    config = ("--config", flags.config) if flags.config else ()
    others = flags.without("--config")
    if flags.history:
        others = others.without("--history")
    return replace(flags, lockdoctor=(*config, *others.lockdoctor, *flags.history))
