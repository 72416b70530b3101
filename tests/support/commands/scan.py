"""Running `lockdoctor scan`, and reading the document that it writes."""

from __future__ import annotations

import base64
import contextlib
import io
import json
import os
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import pytest

from lockdoctor.cli.main import main

PROGRAM = (sys.executable, "-m", "lockdoctor")
MAX_SCAN_S = 120.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Scanned:
    """What one run left behind."""

    status: int
    stdout: str
    stderr: str

    @property
    def document(self) -> dict[str, Any]:
        """The report of a run with --format json."""
        document: dict[str, Any] = json.loads(self.stdout)
        return document

    @property
    def verdicts(self) -> dict[bytes, str]:
        """The verdict that names each lock's state, by the lock's name."""
        return {_bytes(lock): lock["verdict"] for lock in self.document["locks"]}

    @property
    def findings(self) -> list[str]:
        """The verdicts of WARNING or worse."""
        return [finding["verdict"] for finding in self.document["findings"]]

    def lock(self, name: bytes) -> dict[str, Any]:
        """Everything about one lock."""
        found: dict[str, Any] = next(
            lock for lock in self.document["locks"] if _bytes(lock) == name
        )
        return found

    def finding(self, verdict: str) -> dict[str, Any]:
        """The only finding with this verdict."""
        (found,) = (f for f in self.document["findings"] if f["verdict"] == verdict)
        return dict(found)


def start_scan(endpoint: str, prefix: bytes, *flags: str) -> subprocess.Popen[str]:
    """Start a scan in a process of its own; it knows of no other unless a flag says so."""
    words = [*PROGRAM, *_words(endpoint, prefix, *flags)]
    return subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def finish_scan(running: subprocess.Popen[str]) -> Scanned:
    """Wait for a scan; whatever it found, it never shows a traceback."""
    try:
        stdout, stderr = running.communicate(timeout=MAX_SCAN_S)
    finally:
        running.kill()
    assert "Traceback" not in stderr
    return Scanned(status=running.returncode, stdout=stdout, stderr=stderr)


def scan(endpoint: str, prefix: bytes, *flags: str) -> Scanned:
    """Scan within this process, and have the report as JSON."""
    return Scanned(**run_here(_words(endpoint, prefix, "--format", "json", *flags)))


def run_here(words: Sequence[str | bytes], **environ: str) -> dict[str, Any]:
    """
    Run a command line within this process, which saves the start of another.

    It gives the exit status and both outputs. Only one thread at a time may do so.
    """
    out, err = io.StringIO(), io.StringIO()
    with pytest.MonkeyPatch.context() as patch:
        for name, value in environ.items():
            patch.setenv(name, value)
        with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err):
            status = main(list(map(os.fsdecode, words)))
    assert "Traceback" not in err.getvalue()
    return {"status": status, "stdout": out.getvalue(), "stderr": err.getvalue()}


def _words(endpoint: str, prefix: bytes, *flags: str) -> list[str]:
    words = ["scan", "--endpoints", endpoint, "--prefix-hex", prefix.hex(), *flags]
    if not any(flag.startswith("--history") for flag in flags):
        words.append("--no-history")
    return words


def _bytes(lock: dict[str, Any]) -> bytes:
    return base64.b64decode(lock["name_base64"])
