"""Render a finding's next steps as HTML, with a copy button for each command."""

import re
from collections.abc import Iterable

from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.output.html.builder import (
    Markup,
    collapsed_section,
    definition_list,
    join_markup,
    tag,
)
from lockdoctor.output.messages.steps import Step


def folded_step_list(steps: Iterable[Step], user_flags: UserFlags) -> Markup:
    """Build the list of steps. Those after the first command go in a collapsed section."""
    steps = list(steps)
    shown = next((number for number, step in enumerate(steps, 1) if step.command), len(steps))
    # One visible command of several choices would look like the one to run.
    if sum(step.is_revoke for step in steps[shown - 1 : shown + 1]) > 1:
        return step_list(steps, user_flags)
    first = step_list(steps[:shown], user_flags)
    if not (rest := steps[shown:]):
        return first
    labels = " · ".join(dict.fromkeys(step.label for step in rest if step.label))
    return join_markup((first, collapsed_section(labels or "More", step_list(rest, user_flags))))


def step_list(steps: Iterable[Step], user_flags: UserFlags) -> Markup:

    def label(step: Step) -> Markup:
        return join_markup((step.label, tag("small", step.note) if step.note else None))

    def content(step: Step) -> Markup:
        command = code_block(step.command, user_flags) if step.command else None
        return join_markup((step.text, command))

    return definition_list(((label(step), content(step)) for step in steps), "steps")


def code_block(text: str, user_flags: UserFlags) -> Markup:
    """
    Build a command with its copy button. It wraps only at spaces, never after a hyphen.

    The connection flags that every command repeats are dimmed, to highlight the part that differs.
    """
    repeated = {*user_flags.lockdoctor, *user_flags.etcdctl}
    words = re.split(r"(\s+)", text)
    spans = (
        word if word.isspace() else tag("span", word, class_="dim" if word in repeated else None)
        for word in words
    )
    button = tag("button", "Copy", type="button", class_="copy")
    return tag("div", tag("pre", *spans), button, class_="command")
