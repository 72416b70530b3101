"""Ask a person about the families that could be leaders or leaks."""

from __future__ import annotations

import contextlib
import textwrap
from collections.abc import Iterable, Iterator
from typing import TextIO

from lockdoctor.formatting import brief_name, lower_bound, safe
from lockdoctor.init.config_text import LEADER, LockTable
from lockdoctor.init.messages import explain_doubt
from lockdoctor.init.proposals import Proposal
from lockdoctor.locks.durations import format_duration, parse_duration
from lockdoctor.locks.policy import Limits
from lockdoctor.runtime.terminal import drop_typed_input, terminal_width, wait_for_input

_CHOICES = {
    "l": ("leader", "[l] a leader: never report it for its age"),
    "j": ("job", "[j] a job: set a limit"),
    "s": ("skip", "[s] skip"),
}


class Interview:
    """A series of questions. Enter gives the safe answer, and so does the end of input."""

    def __init__(self, answers: TextIO, prompts: TextIO) -> None:
        self._answers, self._prompts = answers, prompts
        self._has_ended = False
        self._explained = set[str]()

    def ask_about(self, proposals: Iterable[Proposal]) -> Iterator[LockTable]:
        """Ask about each doubt, and yield the tables that the answers call for."""
        for proposal in proposals:
            if not proposal.doubt or self._has_ended:
                continue
            choice = self._ask_kind(proposal)
            if choice == "l":
                yield LockTable(proposal.family, LEADER, "A leader: it is held by design.")
            elif choice == "j" and (limit_s := self._ask_limit(proposal)):
                limits = Limits(max_hold_s=limit_s)
                yield LockTable(proposal.family, limits, "A job: a longer hold is a leak.")

    def confirm(self, question: str) -> bool:
        """Ask a question that takes yes or no."""
        self._prompts.write("\n")
        while True:
            answer = self._read(f"{question} [y/N] ").lower()
            if answer in {"y", "yes", "n", "no", ""}:
                return answer.startswith("y")

    def _ask_kind(self, proposal: Proposal) -> str:
        keys = [key for key in _CHOICES if key != "l" or proposal.may_be_leader]
        self._say(f"\n{explain_doubt(proposal)} What is it?")
        while True:
            if not self._explained.issuperset(keys):
                self._say("  " + "   ".join(_CHOICES[key][1] for key in keys))
                self._explained.update(keys)
            answer = self._read(f"[{'/'.join(keys[:-1])}/S] ").lower() or "s"
            if any(answer in {key, _CHOICES[key][0]} for key in keys):
                return answer[0]
            self._explained.clear()

    def _ask_limit(self, proposal: Proposal) -> float | None:
        """Ask for a limit until the answer is one; None at the end of input."""
        default = format_duration(proposal.limit_s or 0.0)
        while True:
            answer = self._read(f"Report it as leaked after how long? [{default}] ")
            if self._has_ended:
                return None
            try:
                limit_s = parse_duration(answer or default)
            except ValueError as error:
                self._say(f"{safe(str(error))}.")
                continue
            if limit_s < 1:
                self._say("The limit must be at least 1s.")
                continue
            for lock in proposal.family.held[:1]:
                if lock.held_s >= limit_s:
                    self._say(
                        f"{brief_name(lock.lock.name)} has been held for"
                        f" {lower_bound(lock.held_s)}, so the next check reports it as leaked."
                    )
            return limit_s

    def _say(self, text: str) -> None:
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
