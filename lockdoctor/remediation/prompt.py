"""The confirmation on a terminal: the user types a name or a number, never just "y"."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator, Sequence
from typing import NamedTuple, TextIO

from msgspec.structs import replace

from lockdoctor.formatting import count, lease_name, name, printable
from lockdoctor.locks.leases import hex_id
from lockdoctor.locks.locks import LockKey
from lockdoctor.output.terminal.table import MIN_NAME_WIDTH
from lockdoctor.remediation.messages import target_status
from lockdoctor.remediation.plan.messages import subject
from lockdoctor.remediation.plan.model import RevokePlan, Target
from lockdoctor.runtime.terminal import drop_typed_input, wait_for_input

MAX_ANSWER = 60
"""A longer name is not asked for; its lease ID is."""

NOTHING_CHANGED = "Nothing was changed."


class Question(NamedTuple):
    """A prompt, and the only answer that confirms."""

    prompt: str
    answer: str


def may_ask() -> bool:
    """Return whether a user can see a question and answer it."""
    return sys.stdin.isatty() and sys.stderr.isatty()


def confirm_plan(plan: RevokePlan, answers: TextIO, prompts: TextIO) -> RevokePlan:
    """
    Ask about a plan's targets together and about each offer, and return the confirmed plan.

    Every question comes before the first write, so Ctrl-C at any of them changes nothing.
    """
    groups = list(_groups(plan))
    confirmed: list[Target] = []
    if groups[1:]:
        prompts.write("\nEnter skips a question. Nothing is changed until you have answered all.\n")
    for number, group in enumerate(groups, start=1):
        position = f"[{number}/{len(groups)}] " if groups[1:] else ""
        if ask(_question(group, position), answers, prompts):
            confirmed += group
    if not confirmed:
        prompts.write(f"{NOTHING_CHANGED}\n")
    elif groups[1:]:
        prompts.write("\n")
    return replace(plan, targets=tuple(confirmed), offered=())


def confirm_restore(keys: Sequence[LockKey], answers: TextIO, prompts: TextIO) -> bool:
    """Ask whether to restore keys: one by its name, several by their number."""
    typable = _typable(keys[0].key) if len(keys) == 1 else ""
    question = Question(f"Type {len(keys)} to restore {count(len(keys), 'key')}: ", str(len(keys)))
    if typable:
        question = Question(f"Type {typable} to restore it: ", typable)
    is_confirmed = ask(question, answers, prompts)
    if not is_confirmed:
        prompts.write(f"{NOTHING_CHANGED}\n")
    return is_confirmed


def ask(question: Question, answers: TextIO, prompts: TextIO) -> bool:
    """
    Ask a question, and return whether the user typed its answer.

    Raises:
        KeyboardInterrupt: A signal arrived. The user has been told that nothing was changed.
    """
    drop_typed_input(answers)
    try:
        prompts.write(f"\n{question.prompt}")
        prompts.flush()
        wait_for_input(answers)
        line = answers.readline()
    except UnicodeDecodeError:
        line = "\ufffd\n"
    except KeyboardInterrupt:
        with contextlib.suppress(OSError):  # the terminal might be gone
            prompts.write(f"\nInterrupted. {NOTHING_CHANGED}\n")
        raise
    typed = line.strip()
    if typed == question.answer:
        return True
    if not line.endswith("\n"):  # Ctrl-D leaves the cursor behind the prompt
        prompts.write("\n")
    shown = name(typed.encode(errors="surrogateescape"))
    prompts.write(f"Skipped: expected {question.answer}, not {shown}.\n" if typed else "Skipped.\n")
    return False


def _groups(plan: RevokePlan) -> Iterator[Sequence[Target]]:
    """Yield what each question covers. Keyless leases have no names, so they share one."""
    if plan.targets:
        yield plan.targets
    yield from ([target] for target in plan.offered if target.approved_holds)
    if keyless := [target for target in plan.offered if not target.approved_holds]:
        yield keyless


def _question(targets: Sequence[Target], position: str) -> Question:
    first = targets[0]
    verb = max(targets, key=lambda target: bool(target.lease_id)).action.value.capitalize()
    if len(targets) > 1:
        statuses = ", ".join(sorted(set(map(target_status, targets))))
        noun = "lease" if verb == "Revoke" and all(t.lease_id for t in targets) else "target"
        heading = f"{position}{verb} {count(len(targets), noun)} ({statuses})?"
        return Question(f"{heading}\nType {len(targets)} to confirm: ", str(len(targets)))
    lease = f", {lease_name(first.lease_id)}" if first.approved_holds else ""
    heading = f"{position}{verb} {subject(first)} ({target_status(first)}{lease})?\n"
    if lock := _typable(first.approved_holds[0].lock.name) if first.approved_holds else "":
        is_in_table = not position and len(lock) <= MIN_NAME_WIDTH
        return Question(f"{'' if is_in_table else heading}Type the lock name to confirm: ", lock)
    if first.lease_id:
        return Question(f"{heading}Type the lease ID to confirm: ", hex_id(first.lease_id))
    return Question(f"{heading}Type 1 to confirm: ", "1")


def _typable(raw: bytes) -> str:
    """Return a name as text if it is easy to type, or else an empty string."""
    text = printable(raw)
    return text if text.isascii() and "\\" not in text and len(text) <= MAX_ANSWER else ""
