"""Run command lines as a user does, and collect their output for golden files."""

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
The interval between the starts of two commands, however long each takes.

A command that gets faster therefore changes no other recording. Add new commands at the end of
their story.
"""


class Terminal(io.StringIO):
    """Typed input that claims to come from a terminal."""

    def isatty(self) -> bool:
        """Return True."""
        return True


class Shell:
    """A user's shell on the deterministic host from machine.py."""

    def __init__(
        self, clock: FakeClock, cluster: FakeCluster, capture: pytest.CaptureFixture[str]
    ) -> None:
        """Start with no recorded output."""
        self.clock = clock
        self.cluster = cluster
        self.pages: dict[str, str] = {}
        """The recorded output, by golden file name."""
        self._capture = capture
        self._began_at = clock.now()

    def run(self, page: str, line: str, *, typed: str | None = None) -> None:
        """Run a command line, at a terminal if something is typed, and add its output to a page."""
        argv = shlex.split(line)
        self._capture.readouterr()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(sys, "argv", argv)
            if typed is not None:
                patch.setattr(sys, "stdin", Terminal(typed))
                patch.setattr(sys.stdout, "isatty", lambda: True)
                patch.setattr(sys.stderr, "isatty", lambda: True)
            status = main(argv[1:])
        out, err = self._capture.readouterr()
        self.add(page, f"$ {line}", readable(out))
        if err:
            self.add(page, "--- standard error", err)
        self.add(page, f"--- exit status {status}", "")
        self._began_at += EVERY_S
        assert self.clock.now() <= self._began_at
        self.clock.advance(self._began_at - self.clock.now())

    def show(self, page: str, *files: str) -> None:
        """Append the mode and the content of each file to a page."""
        for file in map(Path, files):
            self.add(page, f"--- {file}, mode {file.stat().st_mode & 0o777:o}", content(file))

    def add(self, page: str, title: str, text: str) -> None:
        """Append a title and a text to a page."""
        self.pages[page] = self.pages.get(page, "") + stable(f"{title}\n{text.strip()}\n")
