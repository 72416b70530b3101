"""The command `version`."""

from __future__ import annotations

import json
import platform
from importlib.metadata import version

import pytest

from lockdoctor import __version__
from lockdoctor.cli.main import main
from tests.integration.etcd_matrix import LINES


def test_the_document_has_what_a_report_of_a_fault_needs(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """Python, each library with its version, and the lines that the matrix tests."""
    assert main(["version", "-o", "json"]) == 0

    document = json.loads(capsys.readouterr().out)
    assert (document["lockdoctor"], document["python"]) == (__version__, platform.python_version())
    assert document["libraries"]["grpcio"] == version("grpcio")
    assert document["libraries"]["dnspython"] == version("dnspython")
    assert document["etcd_tested"] == list(LINES)
