"""Run a real command, and read its output as a person does: without relying on any label."""

from __future__ import annotations

import io
import re
import shlex
import sys
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

import pytest

from lockdoctor.cli.main import main
from tests.simulation.obedient.services import Service

MAX_PROMPTS = 60

_STEP = re.compile(
    r"(?:^ *|: +`?)lockdoctor ((?:scan|show|list|revoke|init|check)\b.*?)(?=`|  | \(|$)",
    re.MULTILINE,
)
_CRON_LINE = re.compile(r"\*/5 \* \* \* \* .*?lockdoctor (check.*)")
_CRON_FLAGS = re.compile(r"^ +(--config .*)", re.MULTILINE)


class Output(NamedTuple):
    """What one command printed, with what was typed."""

    words: Sequence[str]
    text: str
    status: int

    @property
    def steps(self) -> list[list[str]]:
        """Return the printed commands, less --local, which would read this host's processes."""
        commands = map(shlex.split, _STEP.findall(self.text.replace("\\\n", "")))
        return [[word for word in words if word != "--local"] for words in commands]

    def update_cron_line(self, line: list[str]) -> list[str]:
        """Return the printed cron line, or else the given one with the flags that it lacks."""
        if printed := _CRON_LINE.search(self.text):
            return shlex.split(printed[1])
        if (flags := _CRON_FLAGS.search(self.text)) and "--config" not in line:
            return line + shlex.split(flags[1])
        return line


def find_named(text: str, services: Iterable[Service]) -> list[Service]:
    """Return the services whose locks a text names, in its order."""
    named = (service for service in services if service.word in text)
    return sorted(named, key=lambda service: text.index(service.word))


class _Terminal(io.StringIO):
    """Standard input, output and error at once."""

    def __init__(self, answer: Callable[[str], str]) -> None:
        super().__init__()
        self._answer = answer
        self._answered_at = [0]

    def isatty(self) -> bool:
        return True

    def readline(self, _size: int = -1) -> str:
        assert len(self._answered_at) < MAX_PROMPTS, self.getvalue()
        line = self._answer(self.getvalue()[self._answered_at[-1] :]) + "\n"
        self.write(line)
        self._answered_at.append(self.tell())
        return line


def run_command(words: Sequence[str], answer: Callable[[str], str] | None = None) -> Output:
    """
    Run lockdoctor on a terminal, or as cron does if nobody is there to answer.

    Args:
        answer: Is given what was printed since its last answer, and returns the line to type.
    """
    stream = _Terminal(answer) if answer else io.StringIO()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "argv", ["lockdoctor", *words])
        for name in ("stdin", "stdout", "stderr"):
            patch.setattr(sys, name, stream)
        status = main(words)
    return Output(words, stream.getvalue(), status)
