"""Readers for the example deployment files in deploy and docs/operating."""

import configparser
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.project.docs.pages import OPERATING
from tests.support.paths import ROOT

PROGRAM = "/opt/lockdoctor/bin/lockdoctor"

DIRECTORIES = (
    OPERATING,
    *(ROOT / "deploy" / name for name in ("cron", "systemd", "nagios", "prometheus")),
)


def find_example(name: str) -> Path:
    """Return the path of the one example file with this name."""
    (path,) = (directory / name for directory in DIRECTORIES if (directory / name).exists())
    return path


def text(name: str) -> str:
    """Return the content of an example file."""
    return find_example(name).read_text(encoding="utf-8")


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


DASHBOARD = find_example("grafana-dashboard.json")


def dashboard() -> dict[str, Any]:
    document: dict[str, Any] = json.loads(DASHBOARD.read_text(encoding="utf-8"))
    return document
