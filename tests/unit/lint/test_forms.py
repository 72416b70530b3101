"""Forms of owners from public code, retold: who ends a session, lease or lock, and who does not."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from lockdoctor.lint.engine import Source, lint_sources
from tests.support.go_programs import SOURCES

FORMS = Path(__file__).with_name("forms")
HELPERS = FORMS / "helpers.go"
FILES = sorted(path for path in FORMS.glob("*.go") if path != HELPERS)


@pytest.mark.parametrize("path", FILES, ids=[path.stem for path in FILES])
def test_a_form_has_the_findings_that_its_comments_want(path: Path) -> None:
    """On the line and with the rule of each `// want`, and no others."""
    lines = path.read_text().splitlines()
    wanted = [
        (number, rule)
        for number, line in enumerate(lines, 1)
        for rule in "".join(re.findall(r"// want (.+)", line)).split()
    ]
    helpers = Source("form/helpers.go", HELPERS.read_bytes(), is_judged=False)
    report = lint_sources([Source("form/form.go", path.read_bytes()), helpers])

    assert [(each.place.line, each.rule.value) for each in report.findings] == wanted


@pytest.mark.slow
@pytest.mark.go
@pytest.mark.skipif(not shutil.which("go") and not os.environ.get("CI"), reason="needs Go")
def test_every_form_compiles(tmp_path: Path) -> None:
    """Each is a package of its own, with the functions that all use."""
    for name in ("go.mod", "go.sum"):
        shutil.copy(SOURCES / "examples" / name, tmp_path)
    for path in FILES:
        folder = tmp_path / path.stem
        folder.mkdir()
        shutil.copy(path, folder)
        shutil.copy(HELPERS, folder)
    command = ["go", "build", "-trimpath", "./..."]  # as the clients: Go compiles etcd's once
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    assert done.stderr == ""
