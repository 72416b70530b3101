"""Runs command lines as a user does, and keeps what they print as pages."""

from __future__ import annotations

import io
import shlex
import sys
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from tests.golden.record.machine import stable
from tests.golden.record.readable import content, readable
from tests.support.fakes.cluster import FakeClock, FakeCluster

EVERY_S = 300.0
"""
Commands begin so long after one another, whatever each takes. So a command that becomes faster
changes no other one. A new command belongs at the end of its story.
"""


class Terminal(io.StringIO):
    """What somebody types at a terminal."""

    def isatty(self) -> bool:
        """It is one."""
        return True


class Shell:
    """The shell of a user, on the machine of machine.py."""

    def __init__(
        self, clock: FakeClock, cluster: FakeCluster, capture: pytest.CaptureFixture[str]
    ) -> None:
        """Begin with no page."""
        self.clock = clock
        self.cluster = cluster
        self.pages: dict[str, str] = {}
        """All that was printed, by the name of the page."""
        self._capture = capture
        self._began_at = clock.now()

    def run(self, page: str, line: str, *, typed: str | None = None) -> None:
        """Run a command line, at a terminal if something is typed, and add its output to a page."""
        words = shlex.split(line)
        self._capture.readouterr()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(sys, "argv", words)
            if typed is not None:
                patch.setattr(sys, "stdin", Terminal(typed))
                patch.setattr(sys.stdout, "isatty", lambda: True)
                patch.setattr(sys.stderr, "isatty", lambda: True)
            status = main(words[1:])
        out, err = self._capture.readouterr()
        self.add(page, f"$ {line}", readable(out))
        if err:
            self.add(page, "--- standard error", err)
        self.add(page, f"--- exit status {status}", "")
        self._began_at += EVERY_S
        assert self.clock.now() <= self._began_at
        self.clock.advance(self._began_at - self.clock.now())

    def show(self, page: str, *files: str) -> None:
        """Add files to a page: who may read them, and their content."""
        for file in map(Path, files):
            self.add(page, f"--- {file}, mode {file.stat().st_mode & 0o777:o}", content(file))

    def add(self, page: str, title: str, text: str) -> None:
        """Add a text below a title to a page."""
        self.pages[page] = self.pages.get(page, "") + stable(f"{title}\n{text.strip()}\n")
