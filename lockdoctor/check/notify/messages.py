"""Lay out a message for people: the news first, its next steps, then the other stories."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.analysis.user_flags import UserFlags
from lockdoctor.check.finding_details import notification_steps
from lockdoctor.check.notify.chat_text import code_block, defuse
from lockdoctor.check.notify.incidents import MAX_NAMED_LOCKS
from lockdoctor.check.notify.model import Event, Message, Story
from lockdoctor.check.notify.stories import as_sentence, describe_still_open, write_paragraph
from lockdoctor.formatting import and_more, count, safe
from lockdoctor.output.messages.steps import rescan_command

MAX_MAIL_CHARS = 50_000
"""The maximum length of a mail's body: several hundred incidents."""

MAX_BODY_CHARS = 3000
"""The maximum length of a chat message's body, even if the service accepts more."""

MAX_FULL_STORIES = 5
"""How many stories of a message get a paragraph. The others get a line."""

MAX_STILL_OPEN = 5
"""How many incidents that are not due a message lists."""


class Text(NamedTuple):
    """A message in words."""

    title: str
    body: str
    told: Sequence[Story]
    """The stories that it names. The others did not fit, and are still due."""


def format_title(message: Message) -> str:
    """Return the headline of a message, which names the cluster."""
    cluster = message.cluster
    if re.fullmatch(r"[^,]+:\d+(,[^,]+:\d+)+", cluster):  # unnamed: one endpoint identifies it
        cluster = cluster.partition(",")[0]
    first = write_paragraph(message.stories[0], message)
    return f"{first.label}{f' on {safe(cluster)}' if cluster else ''}: {first.headline}"


def format_mail(message: Message, remark: str = "") -> Text:
    """Return the text for cron to mail, with a last remark if one is given."""

    def finish(text: str) -> str:
        return "\n\n".join((text, *filter(None, (remark, message.page_url))))

    steps = _list_steps(message, _select_mail_flags)
    return _fit(message, format_title(message), steps, finish, MAX_MAIL_CHARS)


def format_chat(
    message: Message,
    max_chars: int = MAX_BODY_CHARS,
    *,
    as_code: bool = False,
    with_title: bool = False,
) -> Text:
    """
    Return the text for a chat or mail service. The body is empty if not even the link fits.

    Args:
        as_code: Put the body, except for the link, in a Markdown code block.
        with_title: Begin the body with the title, because the service shortens that.
    """
    title = defuse(format_title(message))

    def finish(text: str) -> str:
        text = defuse(f"{title * with_title}\n{text}".strip("\n"))
        text = code_block(text) if as_code and text else text
        return "\n\n".join(filter(None, (text, message.page_url)))

    # A command that `defuse` alters would name a different lock.
    steps = _list_steps(message, UserFlags.for_other_machine)
    steps = [step for step in steps if defuse(step) == step]
    return _fit(message, title, steps, finish, max_chars)


def _fit(
    message: Message, title: str, steps: Sequence[str], finish: Callable[[str], str], max_chars: int
) -> Text:
    """Return as much of a message as fits. The title alone tells the first story."""
    first, *others = message.stories

    def build(blocks: Sequence[str], told_count: int) -> str:
        return finish("\n".join((*blocks, *_describe_untold(others[told_count:]))))

    def fits(blocks: Sequence[str], told_count: int) -> bool:
        return len(build(blocks, told_count)) <= max_chars

    lines = list(write_paragraph(first, message).lines)
    indented = ["", *(f"  {step}" for step in steps)] if steps else []
    choices: Sequence[list[str]] = (lines + indented, lines[:1] + indented[:2], lines[:1], [])
    blocks = next((choice for choice in choices if fits(choice, 0)), None)
    if blocks is None:
        return Text(title, "", [first])
    told = 0
    for story in others:
        paragraph = write_paragraph(story, message)
        full = "\n".join((f"\n{paragraph.label}: {paragraph.headline}", *paragraph.lines))
        line = f"{paragraph.label}: {as_sentence(paragraph.brief or paragraph.headline)}"
        forms = [full, f"\n{line}"] if told < MAX_FULL_STORIES - 1 else [f"\n{line}"]
        forms = [line] if told >= MAX_FULL_STORIES else forms
        block = next((form for form in forms if fits([*blocks, form], told + 1)), None)
        if block is None:
            break
        blocks.append(block)
        told += 1
    still_open = list(_describe_still_open(message))
    if still_open and fits([*blocks, "", *still_open], told):
        blocks += ["", *still_open]
    return Text(title, build(blocks, told), [first, *others[:told]])


def _describe_untold(stories: Sequence[Story]) -> Iterator[str]:
    # A reminder also covers incidents that are not due yet, so no message need follow for those.
    reminders = sum(story.event is Event.STILL_OPEN for story in stories)
    if changes := len(stories) - reminders:
        yield f"\n{count(changes, 'more change')} will follow with the next check."
    if reminders:
        yield and_more(reminders, "more open incident")


def _describe_still_open(message: Message) -> Iterator[str]:
    stories = message.still_open
    yield from (describe_still_open(story, message.at) for story in stories[:MAX_STILL_OPEN])
    if stories[MAX_STILL_OPEN:]:
        yield and_more(len(stories) - MAX_STILL_OPEN, "more open incident")


def _list_steps(message: Message, select_flags: Callable[[UserFlags], UserFlags]) -> list[str]:
    """Return the next steps for the first story, and a command that lists what is only counted."""
    story, check = message.stories[0], message.check
    if check is None or story.event.is_end or story.event is Event.NOTE:
        return []
    report = replace(check.report, user_flags=select_flags(check.report.user_flags))
    steps = list(notification_steps(story.lead.notification, replace(check, report=report)))
    if story.changes[MAX_NAMED_LOCKS:]:
        steps.append(f"List them: {rescan_command(report)}")
    return steps


def _select_mail_flags(flags: UserFlags) -> UserFlags:
    """Return the flags for a shell without the crontab's directory and variables."""
    if {"--config", "--endpoints"}.isdisjoint(flags.lockdoctor):
        return flags.for_page()
    config = ("--config", flags.config) if flags.config else ()
    return replace(flags, lockdoctor=(*config, *flags.without("--config").lockdoctor))
