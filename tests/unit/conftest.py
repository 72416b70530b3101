"""Fixtures shared by the unit tests."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.commands.incident import Incident, open_incident
from tests.support.scan.scenario import Scenario


@pytest.fixture
def incident(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> Iterator[Incident]:
    """An empty fake cluster and history, to run whole commands against."""
    with open_incident(tmp_path, capfd) as opened:
        yield opened


@pytest.fixture
def scenario(tmp_path: Path) -> Scenario:
    """An empty fake cluster and history, to run scans and checks against for their reports."""
    return Scenario(tmp_path)
