"""Confirmation prompts. The user must type a name or a number, never just "y"."""

import contextlib
import enum
import sys
from collections.abc import Sequence
from typing import TextIO

from msgspec.structs import replace

from lockdoctor.core.formatting import count
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.remediation.plan.messages import format_target_name
from lockdoctor.remediation.plan.model import RevokePlan, Target
from lockdoctor.remediation.questions import (
    QUIT_WORDS,
    SKIP_WORDS,
    Dialog,
    EndSession,
    Question,
    group_targets,
    typable_name,
)
from lockdoctor.runtime.terminal import drop_typed_input, wait_for_input

NOTHING_CHANGED = "Nothing was changed."


class Answer(enum.Enum):
    """What the user decided at one prompt."""

    CONFIRM = enum.auto()
    REVOKE = enum.auto()
    """Of the two writes that a question offers, use the one that ends the session."""
    SKIP = enum.auto()
    SKIP_REST = enum.auto()


_REFUSALS = dict.fromkeys(SKIP_WORDS, Answer.SKIP) | dict.fromkeys(QUIT_WORDS, Answer.SKIP_REST)


def can_prompt() -> bool:
    """Return whether stdin and stderr are terminals, so that a user can answer a prompt."""
    return sys.stdin.isatty() and sys.stderr.isatty()


def confirm_plan(
    plan: RevokePlan, answers: TextIO, prompts: TextIO, end_session: EndSession = lambda _: None
) -> RevokePlan:
    """
    Ask the user to confirm a plan, and return it with only the confirmed targets.

    One question covers all selected targets; offered ones are asked about separately. All questions
    come before the first write, so Ctrl-C at any of them changes nothing.
    """
    groups, dialog = group_targets(plan), Dialog(plan, end_session)
    confirmed: list[Target] = []
    if len(groups) > 1:
        prompts.write("\nNothing changes until the last answer. q skips the remaining questions.\n")
    for index, group in enumerate(groups, start=1):
        number = f"[{index}/{len(groups)}] " if len(groups) > 1 else ""
        # Freeing one lock ends a deadlock, and its other holders then do their work.
        if any(target.shares_cycle(group[0]) for target in confirmed):
            name = format_target_name(group[0])
            prompts.write(
                f"\n{number}Skipping {name}: a run frees one lock of a cycle. Scan again.\n"
            )
            continue
        answer = ask(dialog.build_question(group, number), answers, prompts)
        if answer is Answer.SKIP_REST:
            break
        if answer is Answer.CONFIRM:
            confirmed += group
        elif answer is Answer.REVOKE:
            confirmed += filter(None, (target.alternative for target in group))
    if not confirmed:
        prompts.write(f"{NOTHING_CHANGED}\n")
    elif len(groups) > 1:
        prompts.write("\n")
    return replace(plan, targets=tuple(confirmed), offered=())


def confirm_restore(keys: Sequence[LockKey], answers: TextIO, prompts: TextIO) -> bool:
    """Ask the user to confirm a restore, by typing a single key's name or the number of keys."""
    typable = typable_name(keys[0].key) if len(keys) == 1 else ""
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
