"""Ask a person about the families that could be long jobs, leaders or leaks."""

from __future__ import annotations

import contextlib
import textwrap
from collections.abc import Callable, Iterable
from typing import TextIO

from lockdoctor.commands.init.messages import explain_doubt, explain_neighbors, explain_suggestion
from lockdoctor.commands.init.proposals import Proposal
from lockdoctor.commands.init.tables import LEADER, LockTable
from lockdoctor.core.formatting import brief_name, safe
from lockdoctor.core.locks.durations import format_duration, parse_duration
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Limits, Scope
from lockdoctor.core.locks.recipes.hand_made import is_named_like_lock, possible_queue_of
from lockdoctor.errors import FileRefusedError
from lockdoctor.runtime.terminal import drop_typed_input, terminal_width, wait_for_input

_ANSWERS = {
    **dict.fromkeys(("j", "job", "jobs"), "j"),
    **dict.fromkeys(("l", "leader"), "l"),
    **dict.fromkeys(("k", "leak", "leaks"), "k"),
    **dict.fromkeys(("n", "not a lock"), "n"),
    **dict.fromkeys(("", "s", "skip"), "s"),
}

_LIMIT_FOR_LEAKS = (
    "With a limit, the next leak that blocks others is CRITICAL. Type a limit above the longest"
    " healthy hold that you expect."
)


class Interview:
    """A series of questions. Enter gives the safe answer, and so does the end of input."""

    def __init__(self, answers: TextIO, prompts: TextIO) -> None:
        self._answers, self._prompts = answers, prompts
        self._has_ended = False
        self._offered: set[bytes] = set()
        self._left_to_warn: set[bytes] = set()
        """The locks whose answer gave no table, such as a leak. No pattern may silence them."""

    def ask_about(
        self,
        proposals: Iterable[Proposal],
        verify: Callable[[LockTable], object],
        extend: Callable[[LockTable], LockTable | None],
    ) -> list[LockTable]:
        """
        Ask about each doubt, and return the tables that the answers call for.

        Args:
            verify: Raises FileRefusedError for a table that the config file cannot take.
            extend: Returns the same table for the lock's neighbors too, if it has any.
        """
        tables: list[LockTable] = []
        for proposal in proposals:
            is_answered = any(table.answers_for(proposal.family) for table in tables)
            if not proposal.doubt or is_answered or self._has_ended:
                continue
            self.say(f"\n{explain_doubt(proposal)}")
            table = self._ask_until_accepted(proposal, verify)
            if table is None:
                self._left_to_warn |= proposal.family.names
                continue
            wider = extend(table)
            tables.append(wider if wider and self._offer(wider) else table)
        return tables

    def _ask_until_accepted(
        self, proposal: Proposal, verify: Callable[[LockTable], object]
    ) -> LockTable | None:
        while table := self._ask_for_table(proposal):
            try:
                verify(table)
            except FileRefusedError as error:  # noqa: PERF203  # a person sets the pace
                self.say(safe(str(error)))
            else:
                break
        return table

    def _offer(self, table: LockTable) -> bool:
        """Ask whether an answer holds for a whole pattern. Each pattern is offered once."""
        pattern = table.family.subject
        if pattern in self._offered or not self._left_to_warn.isdisjoint(table.neighbors):
            return False
        self._offered.add(pattern)
        self.say(explain_neighbors(table))
        return self.confirm(f"Apply this to {brief_name(pattern)}?")

    def confirm(self, question: str) -> bool:
        """Ask a question that takes yes or no."""
        while True:
            answer = self._read(f"{question} [y/N] ").lower()
            if answer in {"y", "yes", "n", "no", ""}:
                return answer.startswith("y")

    def show(self, lines: Iterable[str], *, is_continued: bool = False) -> None:
        """Print lines of TOML as an indented block, or as the rest of the one above."""
        block = [*lines, ""]
        if block[0] and not is_continued:
            block.insert(0, "")
        self._prompts.writelines(f"  {line}".rstrip() + "\n" for line in block)

    def _ask_for_table(self, proposal: Proposal) -> LockTable | None:
        choice = self._ask_kind(proposal)
        if choice == "l":
            return LockTable(proposal.family, LEADER, "A leader: it is held by design.")
        if choice == "n":
            limits = Limits(kind=Kind.REGISTRATION)
            return LockTable(proposal.family, limits, "Not a lock: it is kept alive by design.")
        family, name = proposal.family, proposal.family.subject
        may_wait = family.is_plain_key and possible_queue_of(name) != name
        if may_wait and choice != "s" and not is_named_like_lock(name):
            self.say("Its name is random, and it may be a waiter. Such keys need a [[recipe]].")
            return None
        limit_s = None
        if choice == "j":
            limit_s = self._ask_limit(explain_suggestion(proposal), proposal.limit_s)
        elif choice == "k" and proposal.family.limit_s is None:
            # How long a leak lasted says nothing about a healthy hold, so nothing is suggested.
            limit_s = self._ask_limit(_LIMIT_FOR_LEAKS, None)
        if limit_s is None:
            return None
        comment = "A job" if choice == "j" else "It has leaked before"
        limits = Limits(max_hold_s=limit_s)
        # The kind allows `revoke --yes`, so it is kept from whatever may match a waiter.
        is_one_holder = family.scope is Scope.NAME and not may_wait
        if family.is_plain_key and is_one_holder and not family.has_own_table:
            limits["kind"] = Kind.LOCK
        return LockTable(proposal.family, limits, f"{comment}: a longer hold is a leak.")

    def _ask_kind(self, proposal: Proposal) -> str:
        ended = len(proposal.family.long_holds)
        question = ("What is it?", "What was it?", "What were they?")[min(ended, 2)]
        job, leak = ("jobs", "leaks") if ended > 1 else ("a job", "a leak")
        choices = {"j": job, "l": "a leader", "k": leak, "n": "not a lock", "s": "not sure"}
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

    def say(self, text: str) -> None:
        """Print text, wrapped to the terminal."""
        for line in text.split("\n"):
            wrapped = textwrap.fill(
                line, terminal_width(), break_long_words=False, break_on_hyphens=False
            )
            self._prompts.write(f"{wrapped}\n")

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
