"""Renders the Helm chart."""

import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.paths import ROOT

CHART = ROOT / "deploy" / "chart"
HELM = os.environ.get("HELM") or shutil.which("helm")


def rendered(*args: str, chart: Path = CHART) -> dict[str, Any]:
    """Render the chart, and return its objects by kind."""
    if not HELM:
        pytest.skip("no helm in PATH")
    command = [HELM, "template", "lockdoctor", str(chart), *args]
    result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode == 0, result.stderr
    return {
        manifest["kind"]: manifest for manifest in yaml.safe_load_all(result.stdout) if manifest
    }
