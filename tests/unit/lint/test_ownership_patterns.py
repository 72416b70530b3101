"""Ownership patterns for sessions, leases and locks, adapted from public Go code."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from lockdoctor.lint.engine import lint_sources
from lockdoctor.lint.source_files import Source
from tests.support.go_programs import SOURCES

FORMS = Path(__file__).with_name("ownership_patterns")
HELPERS = FORMS / "helpers.go"
FILES = sorted(path for path in FORMS.glob("*.go") if path != HELPERS)


@pytest.mark.parametrize("path", FILES, ids=[path.stem for path in FILES])
def test_findings_match_want_comments(path: Path) -> None:
    lines = path.read_text().splitlines()
    wanted = [
        (number, rule)
        for number, line in enumerate(lines, 1)
        for rule in "".join(re.findall(r"// want (.+)", line)).split()
    ]
    helpers = Source("form/helpers.go", HELPERS.read_bytes(), is_reported=False)
    report = lint_sources([Source("form/form.go", path.read_bytes()), helpers])

    assert [(finding.place.line, finding.rule.value) for finding in report.findings] == wanted


@pytest.mark.slow
@pytest.mark.go
@pytest.mark.skipif(not shutil.which("go") and not os.environ.get("CI"), reason="needs Go")
def test_every_form_compiles(tmp_path: Path) -> None:
    for name in ("go.mod", "go.sum"):
        shutil.copy(SOURCES / "examples" / name, tmp_path)
    for path in FILES:
        package_dir = tmp_path / path.stem
        package_dir.mkdir()
        shutil.copy(path, package_dir)
        shutil.copy(HELPERS, package_dir)
    command = ["go", "build", "-trimpath", "./..."]  # -trimpath shares the clients' build cache
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    assert done.stderr == ""
