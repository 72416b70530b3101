"""Confirmation prompts. The user must type a name or a number, never just "y"."""

from __future__ import annotations

import contextlib
import enum
import sys
import textwrap
from collections.abc import Iterator, Sequence
from functools import partial
from typing import NamedTuple, TextIO

from msgspec.structs import replace

from lockdoctor.core.formatting import count, display_name, lease_name, lower_bound, printable
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.leases import hex_id
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.output.messages.findings import HOW_TO_TELL
from lockdoctor.output.terminal.table import list_shared_directories
from lockdoctor.remediation.cautions import (
    describe_sessions,
    list_doubts,
    list_effects,
    list_holders,
    list_warnings,
    may_suggest_release,
)
from lockdoctor.remediation.messages import target_status
from lockdoctor.remediation.plan.messages import format_target_name
from lockdoctor.remediation.plan.model import Doubt, RevokePlan, Target
from lockdoctor.runtime.terminal import drop_typed_input, terminal_width, wait_for_input

MAX_ANSWER_LENGTH = 60
"""The longest name that the user is asked to type. Beyond it, a lease ID or a number is used."""

NOTHING_CHANGED = "Nothing was changed."


class Answer(enum.Enum):
    """What the user decided at one prompt."""

    CONFIRM = enum.auto()
    REVOKE = enum.auto()
    """Of the two writes that a question offers, use the one that ends the session."""
    SKIP = enum.auto()
    SKIP_REST = enum.auto()


_REFUSALS = {
    **dict.fromkeys(("", "n", "no"), Answer.SKIP),
    **dict.fromkeys(("q", "quit"), Answer.SKIP_REST),
}


class Question(NamedTuple):
    """A prompt, and the answers that count as confirmation."""

    prompt: str
    answer: str
    short_answers: Sequence[str] = ()
    """Other accepted answers: the name as the plan's table shows it, without the common prefix."""
    revoke_answer: str = ""
    """The answer that confirms a target's alternative instead, if the question offers that."""


def can_prompt() -> bool:
    """Return whether stdin and stderr are terminals, so that a user can answer a prompt."""
    return sys.stdin.isatty() and sys.stderr.isatty()


def confirm_plan(plan: RevokePlan, answers: TextIO, prompts: TextIO) -> RevokePlan:
    """
    Ask the user to confirm a plan, and return it with only the confirmed targets.

    One question covers all selected targets; offered ones are asked about separately. All questions
    come before the first write, so Ctrl-C at any of them changes nothing.
    """
    groups = list(_group_targets(plan))
    confirmed: list[Target] = []
    if groups[1:]:
        introduction, questions = _build_series(groups, plan)
        prompts.write(f"\n{_wrap(introduction)}")
    else:
        questions = [_build_only_question(group, plan) for group in groups]
    for group, question in zip(groups, questions, strict=True):
        answer = ask(question, answers, prompts)
        if answer is Answer.SKIP_REST:
            break
        if answer is Answer.CONFIRM:
            confirmed += group
        elif answer is Answer.REVOKE:
            confirmed += filter(None, (target.alternative for target in group))
    if not confirmed:
        prompts.write(f"{NOTHING_CHANGED}\n")
    elif groups[1:]:
        prompts.write("\n")
    return replace(plan, targets=tuple(confirmed), offered=())


def confirm_restore(keys: Sequence[LockKey], answers: TextIO, prompts: TextIO) -> bool:
    """Ask the user to confirm a restore, by typing a single key's name or the number of keys."""
    typable = _typable_name(keys[0].key) if len(keys) == 1 else ""
    question = Question(f"Type {len(keys)} to restore {count(len(keys), 'key')}: ", str(len(keys)))
    if typable:
        question = Question(f"Type {typable} to restore it: ", typable)
    is_confirmed = ask(question, answers, prompts) is Answer.CONFIRM
    if not is_confirmed:
        prompts.write(f"{NOTHING_CHANGED}\n")
    return is_confirmed


def ask(question: Question, answers: TextIO, prompts: TextIO) -> Answer:
    """
    Ask a question until the user types the expected answer, or declines.

    Raises:
        KeyboardInterrupt: A signal arrived. The user has been told that nothing was changed.
    """
    prompt = f"\n{question.prompt}"
    while True:
        line = read_answer(prompt, answers, prompts)
        if line.strip() in (question.answer, *question.short_answers):
            return Answer.CONFIRM
        if question.revoke_answer and line.strip() == question.revoke_answer:
            return Answer.REVOKE
        if not line.endswith("\n"):  # Ctrl-D, which leaves the cursor on the prompt's line
            prompts.write("\n")
            return Answer.SKIP_REST
        if refusal := _REFUSALS.get(line.strip().lower()):
            return refusal
        expected = " or ".join(filter(None, (question.answer, question.revoke_answer)))
        prompt = f"No match. Press Enter to skip, or type {expected} to confirm: "


def read_answer(prompt: str, answers: TextIO, prompts: TextIO) -> str:
    """Print a prompt, and return the typed line. It has no newline if the input has ended."""
    # Input that was typed before the question appeared must not confirm it.
    drop_typed_input(answers)
    try:
        prompts.write(prompt)
        prompts.flush()
        wait_for_input(answers)
        return answers.readline()
    except UnicodeDecodeError:
        return "\ufffd\n"
    except KeyboardInterrupt:
        with contextlib.suppress(OSError):  # the terminal might be gone
            prompts.write(f"\nInterrupted. {NOTHING_CHANGED}\n")
        raise


def _group_targets(plan: RevokePlan) -> Iterator[Sequence[Target]]:
    """
    Yield the targets of each question: the selected ones together, then each offered lock.

    Offered keyless leases have no names to type, so those with the same verdict share a question.
    The user can then revoke the few leaked sessions, and keep a large pool of idle ones.
    """
    if plan.targets:
        yield plan.targets
    yield from ([target] for target in plan.offered if target.approved_holds)
    keyless = [target for target in plan.offered if not target.approved_holds]
    for verdict in dict.fromkeys(target.verdict for target in keyless):
        yield [target for target in keyless if target.verdict is verdict]


def _build_only_question(targets: Sequence[Target], plan: RevokePlan) -> Question:
    """Build the question of a plan that has no other, with all of its cautions."""
    lines = [
        _build_heading(targets),
        *list_holders(targets),
        *list_doubts(targets),
        *_say_how_to_tell(plan),
        *list_warnings(targets, plan),
    ]
    return _build_question(targets, lines, plan)


def _build_series(
    groups: Sequence[Sequence[Target]], plan: RevokePlan
) -> tuple[list[str], list[Question]]:
    """Return the cautions that apply to every group, and a question with the rest for each."""
    effects = [list(list_effects(group, plan)) for group in groups]
    common = [text for text in effects[0] if all(text in own for own in effects)]
    hinted = (group for group in groups if may_suggest_release(group))
    first_hinted = next(hinted, None)
    questions = []
    for number, (group, own) in enumerate(zip(groups, effects, strict=True), start=1):
        cautions = [
            *list_doubts(group),
            *(text for text in own if text not in common),
            *describe_sessions(group, with_hint=group is first_hinted),
        ]
        # Each begins with "It", so they read as one paragraph. A choice of writes is a list.
        if len(group) == 1 and cautions and not group[0].question:
            cautions = [" ".join(cautions)]
        heading = f"[{number}/{len(groups)}] {_build_heading(group)}"
        questions.append(_build_question(group, [heading, *list_holders(group), *cautions], plan))
    how_to_answer = "Nothing changes until the last answer. q skips the remaining questions."
    return [*_say_how_to_tell(plan), *common, how_to_answer], questions


def _wrap(lines: Sequence[str]) -> str:
    fill = partial(textwrap.fill, break_long_words=False, break_on_hyphens=False)
    width = terminal_width()
    return "".join(
        f"{fill(line, width, subsequent_indent=_find_indent(line))}\n"
        for text in lines
        for line in text.splitlines()
    )


def _find_indent(line: str) -> str:
    return "  " if line.startswith("- ") else ""


def _build_question(targets: Sequence[Target], lines: Sequence[str], plan: RevokePlan) -> Question:
    """Build a question that shows some lines, and asks for a name, a lease ID or a number."""
    opening = f"{_wrap(lines)}Press Enter to skip, or type"
    first = targets[0]
    if first.question:
        words = [first.question.words[action] for action in first.question.list_actions()]
        prompt = f"{opening} {' or '.join(words)}: "
        return Question(prompt, words[0], revoke_answer="".join(words[1:]))
    lock = _typable_name(first.approved_holds[0].lock.name) if first.approved_holds else ""
    if targets[1:] or not (lock or first.lease_id):
        return Question(f"{opening} {len(targets)} to confirm: ", str(len(targets)))
    short = _list_short_names(first, plan)
    if not lock:
        return Question(f"{opening} the lease ID to confirm: ", hex_id(first.lease_id), short)
    return Question(f"{opening} the lock name to confirm: ", lock, short)


def _say_how_to_tell(plan: RevokePlan) -> Iterator[str]:
    """Yield how to recognize a long job, if any target may be one."""
    holds = (hold for target in (*plan.targets, *plan.offered) for hold in target.approved_holds)
    if any(Doubt.LONG_JOB in hold.doubts for hold in holds):
        yield HOW_TO_TELL


def _list_short_names(target: Target, plan: RevokePlan) -> list[str]:
    """Return what the plan's table may call a target, once a directory has moved to its caption."""
    names = [
        display_name(hold.lock.name)
        for planned in (*plan.targets, *plan.offered)
        for hold in planned.approved_holds
    ]
    return [
        short
        for hold in target.approved_holds[:1]
        for directory in list_shared_directories(names)
        if (short := display_name(hold.lock.name).removeprefix(directory))
        if short.lower() not in {*_REFUSALS, "y", "yes"}
    ]


def _build_heading(targets: Sequence[Target]) -> str:
    actions = {target.action for target in targets}
    verb = "Free" if Action.RELEASE in actions else targets[0].action.value.capitalize()
    if targets[1:]:
        statuses = ", ".join(sorted(set(map(target_status, targets))))
        return (
            f"{verb} {count(len(targets), 'lease' if verb == 'Revoke' else 'target')} ({statuses})?"
        )
    (target,) = targets
    facts = [target_status(target)]
    # Several locks of one session each have their own time, which the plan's table shows.
    if target.held_at_least_s and not target.approved_holds[1:]:
        facts.append(f"held {lower_bound(target.held_at_least_s)}")
    if target.usual_length:
        facts.append(target.usual_length)
    elif target.approved_holds:
        facts.append(lease_name(target.lease_id))
    return f"{verb} {format_target_name(target)} ({', '.join(facts)})?"


def _typable_name(raw: bytes) -> str:
    """Return a name as text if it is easy to type, or else an empty string."""
    text = printable(raw)
    is_easy = text.isascii() and "\\" not in text and len(text) <= MAX_ANSWER_LENGTH
    # An answer is stripped before it is compared, so a name with outer spaces could never match.
    # And if a lock is named "no", typing that must still decline.
    return text if is_easy and text == text.strip() and text.lower() not in _REFUSALS else ""
