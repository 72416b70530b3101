"""Fixtures for the tests that run commands in scenes."""

import functools

import pytest

from lockdoctor.cli import main
from tests.support.fakes import cluster as fakes


@pytest.fixture(autouse=True)
def _fast(monkeypatch):
    """Spare the 2,000 commands the CPU time that decides nothing."""
    monkeypatch.setattr(fakes, "POLL_S", 0.25)
    monkeypatch.setattr(main, "load_command", functools.cache(main.load_command))
