"""The pre-commit hook and the GitHub action for `lockdoctor lint`."""

import os
import re
import subprocess
import sys
from pathlib import Path

import yaml

from lockdoctor.cli import main
from tests.support.lint.go_source import HEAD, function
from tests.support.paths import ROOT


def test_pre_commit_hook_parses_and_excludes_test_files() -> None:
    (hook,) = yaml.safe_load((ROOT / ".pre-commit-hooks.yaml").read_text())

    assert hook["additional_dependencies"] == [".[lint]"]
    assert callable(main._parse([*hook["entry"].split()[1:], "a.go"]))
    file_names = ["a_test.go", "test_a.py", "x/test_a.py", "a.go", "latest_a.py"]
    assert [name for name in file_names if not re.search(hook["exclude"], name)] == file_names[3:]


def test_action_annotates_a_leak(tmp_path: Path) -> None:
    (tmp_path / "leak.go").write_text(HEAD + function("\treturn nil"))
    program = tmp_path / "lockdoctor" / "bin" / "lockdoctor"
    program.parent.mkdir(parents=True)
    program.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m lockdoctor "$@"\n')
    program.chmod(0o755)
    action = yaml.safe_load((ROOT / ".github/actions/lint/action.yml").read_text())
    *_, step = action["runs"]["steps"]
    variables = {
        "RUNNER_TEMP": str(tmp_path),
        "OPTIONS": "--notes",
        "PATHS": "leak.go lockdoctor/..",
    }
    result = subprocess.run(
        ["bash", "-e", "-c", step["run"]],
        cwd=tmp_path,
        env=os.environ | variables | {"PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )

    assert (result.returncode, result.stderr) == (1, "")
    assert result.stdout.startswith("::error file=leak.go,line=14,")
    assert step["env"].keys() == {"OPTIONS", "PATHS"}
