"""Find the command that starts this lockdoctor from cron or sudo, whose PATH may not lead to it."""

from __future__ import annotations

import re
import shutil
import sys
from pathlib import Path

PROGRAM = "lockdoctor"
"""The first word of a suggested command."""

_PROGRAM_WORD = re.compile(rf"(?:^|(?<=\| )){PROGRAM}(?= )")
"""Matches that word, also after a pipe. The quoted arguments of a command contain no bar."""


def with_program(command: str, program: str) -> str:
    """Return a suggested command that starts lockdoctor in another way, such as by its path."""
    return _PROGRAM_WORD.sub(lambda _: program, command)


def find_program() -> list[str]:
    """Return the words that start this lockdoctor without the help of PATH."""
    script = shutil.which(sys.argv[0]) if Path(sys.argv[0]).name.startswith("lockdoctor") else None
    if script is None:
        return [sys.executable, "-m", "lockdoctor"]
    # The single file finds its Python in PATH. Symlinks stay: an upgrade may change their target.
    path = str(Path(script).absolute())
    return [sys.executable, path] if script.endswith(".pyz") else [path]
