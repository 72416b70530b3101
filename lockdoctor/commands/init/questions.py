"""Ask a person about the families that could be long jobs, leaders or leaks."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Mapping
from typing import TextIO

from msgspec.structs import replace

from lockdoctor.commands.init.answers import MAY_BE_WAITER, build_table
from lockdoctor.commands.init.config_file import ConfigFile
from lockdoctor.commands.init.messages import explain_doubt, explain_neighbors, explain_suggestion
from lockdoctor.commands.init.patterns import extend_to_neighbors
from lockdoctor.commands.init.proposals import Doubt, Proposal
from lockdoctor.commands.init.render import Paragraph, show
from lockdoctor.commands.init.tables import LockTable
from lockdoctor.core.formatting import brief_name, safe
from lockdoctor.core.locks.durations import format_duration, parse_duration
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.locks.recipes.hand_made import is_named_like_lock
from lockdoctor.errors import FileRefusedError
from lockdoctor.runtime.terminal import drop_typed_input, wait_for_input

_ANSWERS = {
    **dict.fromkeys(("j", "job", "jobs"), "j"),
    **dict.fromkeys(("l", "leader"), "l"),
    **dict.fromkeys(("k", "leak", "leaks", "deadlock"), "k"),
    **dict.fromkeys(("n", "not a lock"), "n"),
    **dict.fromkeys(("", "s", "skip"), "s"),
}

_KINDS = {"l": Kind.ELECTION, "n": Kind.REGISTRATION}

_HAS_LEAKED = "It has leaked before: a longer hold is a leak."
_LIMIT_FOR_LEAKS = (
    "With a limit, the next leak that blocks others is CRITICAL. Type a limit above the longest"
    " healthy hold that you expect."
)


class Interview:
    """A series of questions. Enter gives the safe answer, and so does the end of input."""

    def __init__(self, answers: TextIO, prompts: TextIO) -> None:
        self._answers, self._prompts = answers, prompts
        self._has_ended = False

    def ask_about(
        self,
        proposals: Iterable[Proposal],
        file: ConfigFile,
        policy: Policy,
        longest_s: Mapping[bytes, float],
    ) -> list[LockTable]:
        """
        Ask about each doubt, and return the tables that the answers call for.

        Args:
            policy: That of the file before the change.
            longest_s: The longest hold of each lock that the scan or the history has seen.
        """
        tables: list[LockTable] = []
        offered: set[bytes] = set()
        left_to_warn: set[bytes] = set()  # such as a leak, which no pattern may silence
        for proposal in proposals:
            is_answered = any(table.answers_for(proposal.family) for table in tables)
            if not proposal.doubt or is_answered or self._has_ended:
                continue
            self.say(f"\n{explain_doubt(proposal)}")
            while (table := self._ask_for_table(proposal)) and (error := _find_error(table, file)):
                self.say(error)
            if table is None:
                left_to_warn |= proposal.family.names
                continue
            wider = extend_to_neighbors(table, longest_s, policy)
            # The file refuses a pattern for a lock whose table by name would win over it.
            if wider and left_to_warn.isdisjoint(wider.neighbors) and not _find_error(wider, file):
                pattern = wider.family.subject
                if pattern not in offered:
                    offered.add(pattern)
                    self.say(explain_neighbors(wider))
                    table = (
                        wider if self.confirm(f"Apply this to {brief_name(pattern)}?") else table
                    )
            tables.append(table)
        return tables

    def confirm(self, question: str) -> bool:
        """Ask a question that takes yes or no."""
        while True:
            answer = self._read(f"{question} [y/N] ").lower()
            if answer in {"y", "yes", "n", "no", ""}:
                return answer.startswith("y")

    def _ask_for_table(self, proposal: Proposal) -> LockTable | None:
        family, choice = proposal.family, self._ask_kind(proposal)
        if choice in _KINDS:
            return build_table(family, Limits(kind=_KINDS[choice]))
        if choice == "s" or (choice == "k" and proposal.doubt is Doubt.DEADLOCK):
            return None  # a limit would excuse a real deadlock
        if family.may_wait and not is_named_like_lock(family.subject):
            self.say(MAY_BE_WAITER)
            return None
        limit_s = None
        if choice == "j":
            limit_s = self._ask_limit(explain_suggestion(proposal), proposal.limit_s)
        elif choice == "k" and family.limit_s is None:
            # How long a leak lasted says nothing about a healthy hold, so nothing is suggested.
            limit_s = self._ask_limit(_LIMIT_FOR_LEAKS, None)
        if limit_s is None:
            return None
        table = build_table(family, Limits(max_hold_s=limit_s))
        return replace(table, comment=_HAS_LEAKED) if choice == "k" else table

    def _ask_kind(self, proposal: Proposal) -> str:
        is_deadlock = proposal.doubt is Doubt.DEADLOCK
        ended = 0 if is_deadlock else len(proposal.family.long_holds)
        question = ("What is it?", "What was it?", "What were they?")[min(ended, 2)]
        job, leak = ("jobs", "leaks") if ended > 1 else ("a job", "a leak")
        choices = {"j": job, "l": "a leader", "k": leak, "n": "not a lock", "s": "not sure"}
        if is_deadlock:
            choices["k"] = "a deadlock"
        if not proposal.may_be_leader:
            del choices["l"]
        if not proposal.family.is_plain_key:
            del choices["n"]
        while True:
            self.say(
                f"{question}  " + "  ".join(f"[{key}] {text}" for key, text in choices.items())
            )
            answer = self._read(f"[{'/'.join(choices).replace('s', 'S')}] ").lower()
            if _ANSWERS.get(answer) in choices:
                return _ANSWERS[answer]

    def _ask_limit(self, remark: str, suggested_s: float | None) -> float | None:
        """Ask for a limit until the answer is one; None if the person gives none after all."""
        if remark:
            self.say(remark)
        default = format_duration(suggested_s) if suggested_s else "skip"
        while True:
            answer = self._read(f"Report it as leaked after how long? [{default}] ") or default
            if self._has_ended or _ANSWERS.get(answer.lower()) == "s":
                return None
            try:
                limit_s = parse_duration(answer)
            except ValueError as error:
                self.say(f"{safe(str(error))}.")
                continue
            if limit_s >= 1:
                return parse_duration(format_duration(limit_s))  # as the file will have it
            self.say("The limit must be at least 1s.")

    def say(self, *paragraphs: Paragraph) -> None:
        """Print text where the questions are."""
        show(self._prompts, *paragraphs)

    def _read(self, prompt: str) -> str:
        """Return a line without its spaces; "" once the input has ended."""
        if self._has_ended:
            return ""
        drop_typed_input(self._answers)  # such as the Enter that ended the scan
        self._prompts.write(prompt)
        self._prompts.flush()
        try:
            wait_for_input(self._answers)
            line = self._answers.readline()
        except KeyboardInterrupt:
            with contextlib.suppress(OSError):  # the terminal might be gone
                self._prompts.write("\nInterrupted. Nothing was changed.\n")
            raise
        except UnicodeDecodeError:
            return "\ufffd"
        if not line.endswith("\n"):
            self._prompts.write("\n")
            self._has_ended = True
            return ""
        return line.strip()


def _find_error(table: LockTable, file: ConfigFile) -> str | None:
    """Return why the file cannot take a table, if it cannot."""
    try:
        file.compose([table])
    except FileRefusedError as error:
        return safe(str(error))
    return None
