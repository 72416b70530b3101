"""Run `lockdoctor revoke` and read its JSON output."""

import base64
import json
import os
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.support.commands.scan import PROGRAM, run_in_process

MAX_S = 120.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """The exit status and the output of a command."""

    status: int
    stdout: str
    stderr: str

    @property
    def document(self) -> dict[str, Any]:
        """The parsed output of a run with `--format json`."""
        document: dict[str, Any] = json.loads(self.stdout)
        return document

    @property
    def targets(self) -> list[dict[str, Any]]:
        """The result for each remediated target."""
        targets: list[dict[str, Any]] = self.document["treatment"]["targets"]
        return targets

    @property
    def planned(self) -> list[dict[str, Any]]:
        """The targets of the plan."""
        targets: list[dict[str, Any]] = self.document["plan"]["targets"]
        return targets

    @property
    def refused(self) -> list[str]:
        """The kind of every refusal reason in the plan."""
        plan = self.document["plan"]
        return [reason["kind"] for refusal in plan["refused"] for reason in refusal["reasons"]]


class Operator:
    """Runs commands against an etcd, with a private journal and history."""

    def __init__(self, directory: Path, *endpoints: str) -> None:
        """Keep the journal and the history in this directory."""
        self.journal = directory / "journal.jsonl"
        self._directory = directory
        self._endpoints = ",".join(endpoints)

    @property
    def _state(self) -> dict[str, str]:
        return {"XDG_STATE_HOME": str(self._directory), "LOCKDOCTOR_JOURNAL": str(self.journal)}

    def start(self, *args: str | bytes, command: str = "revoke") -> subprocess.Popen[str]:
        """Start a command in a subprocess."""
        return subprocess.Popen(
            [*PROGRAM, *command.split(), "--endpoints", self._endpoints, *args],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            env=os.environ | self._state,
        )

    def revoke(self, *args: str | bytes) -> Run:
        """Run `revoke --format=json` in this process."""
        return self.here("--format=json", *args)

    def here(self, *args: str | bytes, command: str = "revoke") -> Run:
        """Run a command in this process, which avoids the startup cost."""
        args = (*command.split(), "--endpoints", self._endpoints, *args)
        return Run(**run_in_process(args, **self._state))

    @property
    def has_journaled(self) -> bool:
        """Whether the journal has content. Unlike `lines`, this works during a write to it."""
        return self.journal.exists() and self.journal.stat().st_size > 0

    @property
    def lines(self) -> list[dict[str, Any]]:
        """The parsed lines of the journal."""
        text = self.journal.read_text(encoding="utf-8") if self.journal.exists() else ""
        return [json.loads(line) for line in text.splitlines()]


def finish(running: subprocess.Popen[str]) -> Run:
    """Wait for a subprocess, assert that it printed no traceback, and return its result."""
    try:
        stdout, stderr = running.communicate(timeout=MAX_S)
    finally:
        running.kill()
    assert "Traceback" not in stderr
    return Run(status=running.returncode, stdout=stdout, stderr=stderr)


def field_bytes(record: dict[str, Any], field: str) -> bytes:
    """Decode the exact bytes of a field from its `_base64` companion."""
    return base64.b64decode(record[f"{field}_base64"])
