"""Readers for the example deployment files in docs/operating."""

from __future__ import annotations

import configparser
import json
from collections.abc import Iterator
from typing import Any

from tests.project.docs.pages import OPERATING

PROGRAM = "/opt/lockdoctor/bin/lockdoctor"


def text(name: str) -> str:
    """Return the content of a file in docs/operating."""
    return (OPERATING / name).read_text(encoding="utf-8")


def statements(name: str) -> Iterator[str]:
    """Return the file's lines, without blanks and comments."""
    lines = (line.strip() for line in text(name).splitlines())
    return (line for line in lines if line and not line.startswith("#"))


def cron_command() -> str:
    """Return the command of the cron entry, after the schedule and the user."""
    *_, line = statements("lockdoctor.cron")
    return line.split(None, 6)[6]


def unit(name: str) -> configparser.ConfigParser:
    """Parse a systemd unit or drop-in."""
    parser = configparser.ConfigParser(strict=False, interpolation=None, delimiters=("=",))
    parser.optionxform = str  # type: ignore[assignment,method-assign]  # names keep their case
    parser.read_string(text(name))
    return parser


DASHBOARD = OPERATING / "grafana-dashboard.json"


def dashboard() -> dict[str, Any]:
    document: dict[str, Any] = json.loads(DASHBOARD.read_text(encoding="utf-8"))
    return document
