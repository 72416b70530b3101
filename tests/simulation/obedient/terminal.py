"""Run a real command, and read its output as a person does, relying on few of its words."""

import io
import re
import shlex
import sys
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

import pytest

from lockdoctor.cli.main import main
from tests.simulation.obedient.services import Service

MAX_PROMPTS = 60

_STEP = re.compile(
    r"(?:^ *|: +`?|^  \d  .*?  )"  # on its own line, after a label, or in a numbered step
    r"lockdoctor ((?:scan|show|list|revoke|init|check)\b.*?)(?=`|  | \(|$)",
    re.MULTILINE,
)
_CRON_LINE = re.compile(r"\*/5 \* \* \* \* .*?lockdoctor (check.*)")
_CONFIG_FLAG = re.compile(r"^ +--config |add th\w+\s+--config", re.MULTILINE)
_OPTIONAL_LINE = re.compile(r"\b(?:if|unless)\b[^.:]*\bline\b", re.IGNORECASE)
_UNCHECKED = re.compile(r"will not check|No \[\[prefix]] in the file covers|for another cluster")
_GRANT = re.compile(r"etcdctl role grant-permission \S+ (\w+) (?:--prefix )?-- '?([^\s`']*)")
_PASSWORD_FILE = re.compile(r"> (\S*etcd-password[^\s)]*)")


class Output(NamedTuple):
    """What one command printed, with what was typed."""

    words: Sequence[str]
    text: str
    status: int

    @property
    def commands(self) -> list[list[str]]:
        """Return the printed commands."""
        return list(map(shlex.split, _STEP.findall(re.sub(r" \\\n *", " ", self.text))))

    @property
    def steps(self) -> list[list[str]]:
        """Return the printed commands, less --local, which would read this host's processes."""
        return [[word for word in words if word != "--local"] for words in self.commands]

    @property
    def cron_line(self) -> list[str]:
        """Return the arguments of the printed cron line, if there is one."""
        printed = _CRON_LINE.search(self.text)
        return shlex.split(printed[1]) if printed else []

    @property
    def is_cron_line_optional(self) -> bool:
        """Return whether the text says that an existing line may be enough."""
        return bool(_OPTIONAL_LINE.search(self._prose))

    @property
    def asks_for_config_flag(self) -> bool:
        """Return whether the text says to add --config to the existing lines."""
        return bool(_CONFIG_FLAG.search(self.text))

    @property
    def warns_of_unchecked_lock(self) -> bool:
        """Return whether the text says that cron does not check a lock."""
        return bool(_UNCHECKED.search(self._prose))

    @property
    def says_to_scan_again(self) -> bool:
        """Return whether `revoke` left a lock for after another scan."""
        return "Scan again." in self._prose

    @property
    def grants(self) -> list[tuple[str, str]]:
        """Return the permission and the prefix of each printed etcdctl grant."""
        return _GRANT.findall(self._prose)

    @property
    def password_files(self) -> list[Path]:
        """Return the files in which the user is told to save a password."""
        return [Path(path) for path in _PASSWORD_FILE.findall(self.text)]

    @property
    def _prose(self) -> str:
        return " ".join(self.text.split())


def find_named(text: str, services: Iterable[Service]) -> list[Service]:
    """Return the services whose locks a text names, in its order."""
    words = re.findall(r"[\w-]+", text)
    named = (service for service in services if service.word in words)
    return sorted(named, key=lambda service: words.index(service.word))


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
