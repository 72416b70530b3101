"""Run `lockdoctor scan` and read its JSON report."""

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
    """The exit status and the output of a scan."""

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
        """The verdict of each lock, by lock name."""
        return {_bytes(lock): lock["verdict"] for lock in self.document["locks"]}

    @property
    def findings(self) -> list[str]:
        """The verdict of each finding."""
        return [finding["verdict"] for finding in self.document["findings"]]

    def lock(self, name: bytes) -> dict[str, Any]:
        """Return the report's entry for a lock."""
        entry: dict[str, Any] = next(
            lock for lock in self.document["locks"] if _bytes(lock) == name
        )
        return entry

    def finding(self, verdict: str) -> dict[str, Any]:
        """Return the only finding with this verdict."""
        (finding,) = (f for f in self.document["findings"] if f["verdict"] == verdict)
        return dict(finding)


def start_scan(endpoint: str, prefix: bytes, *flags: str) -> subprocess.Popen[str]:
    """Start a scan in a subprocess. It uses no history unless a flag names one."""
    args = [*PROGRAM, *_scan_args(endpoint, prefix, *flags)]
    return subprocess.Popen(args, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def finish_scan(running: subprocess.Popen[str]) -> Scanned:
    """Wait for a scan, assert that it printed no traceback, and return its result."""
    try:
        stdout, stderr = running.communicate(timeout=MAX_SCAN_S)
    finally:
        running.kill()
    assert "Traceback" not in stderr
    return Scanned(status=running.returncode, stdout=stdout, stderr=stderr)


def scan(endpoint: str, prefix: bytes, *flags: str) -> Scanned:
    """Run a scan with JSON output in this process."""
    return Scanned(**run_in_process(_scan_args(endpoint, prefix, "--format", "json", *flags)))


def run_in_process(args: Sequence[str | bytes], **environ: str) -> dict[str, Any]:
    """
    Run a command line in this process, and return its exit status, stdout and stderr.

    This avoids the startup cost of a subprocess, but is not thread-safe.
    """
    out = io.TextIOWrapper(io.BytesIO(), encoding="utf-8", write_through=True)  # has a `buffer`
    err = io.StringIO()
    with pytest.MonkeyPatch.context() as patch:
        for name, value in environ.items():
            patch.setenv(name, value)
        with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err):
            status = main(list(map(os.fsdecode, args)))
    assert "Traceback" not in err.getvalue()
    return {"status": status, "stdout": out.buffer.getvalue().decode(), "stderr": err.getvalue()}


def _scan_args(endpoint: str, prefix: bytes, *flags: str) -> list[str]:
    args = ["scan", "--endpoints", endpoint, "--prefix-hex", prefix.hex(), *flags]
    if not any(flag.startswith("--history") for flag in flags):
        args.append("--no-history")
    return args


def _bytes(lock: dict[str, Any]) -> bytes:
    return base64.b64decode(lock["name_base64"])
