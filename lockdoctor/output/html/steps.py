"""Render a finding's next steps as HTML, with a copy button for each command."""

import re
from collections.abc import Sequence

from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.output.html.builder import (
    Markup,
    definition_list,
    join_markup,
    tag,
)
from lockdoctor.output.messages.incident_steps import number_steps
from lockdoctor.output.messages.steps import Step


def step_list(steps: Sequence[Step], user_flags: UserFlags, *, is_numbered: bool = False) -> Markup:
    """Build a list of steps, each with its label. The numbers are the same as in a terminal."""

    def label(number: str, step: Step) -> Markup:
        mark = tag("b", number) if is_numbered else None
        return join_markup((mark, step.label, tag("small", step.note) if step.note else None))

    def content(step: Step) -> Markup:
        command = code_block(step.command, user_flags) if step.command else None
        return join_markup((step.text, command))

    fields = ((label(number, step), content(step)) for number, step in number_steps(steps))
    return definition_list(fields, "steps numbered" if is_numbered else "steps")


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
