"""The `lockdoctor version` command."""

import json
import platform
from importlib.metadata import version

import pytest

from lockdoctor import __version__
from lockdoctor.cli.main import main
from tests.integration.etcd_matrix import LINES


def test_json_lists_python_libraries_and_tested_etcd_versions(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main(["version", "-o", "json"]) == 0

    document = json.loads(capsys.readouterr().out)
    assert (document["lockdoctor"], document["python"]) == (__version__, platform.python_version())
    assert document["libraries"]["grpcio"] == version("grpcio")
    assert document["libraries"]["dnspython"] == version("dnspython")
    assert document["etcd_tested"] == list(LINES)
