"""Compares output with golden files. `pytest DIRECTORY --update` rewrites them."""

import difflib
from collections.abc import Collection, Mapping
from pathlib import Path

import pytest

from tests.support.paths import ROOT

SUFFIX = ".txt"


class Approval:
    """The golden files in one directory."""

    def __init__(self, directory: Path, config: pytest.Config) -> None:
        """Use the golden files in `directory`, and read `--update` from the pytest config."""
        self._directory = directory
        self._hint = f"pytest {directory.relative_to(ROOT)} --update"
        self._capture = config.pluginmanager.getplugin("capturemanager")
        self._updates = config.getoption("update")

    def require(self, outputs: Mapping[str, str]) -> None:
        """Fail if any output differs from its golden file. With `--update`, rewrite the file."""
        changes = []
        for name, output in outputs.items():
            file = self._directory / f"{name}{SUFFIX}"
            approved = file.read_text(encoding="utf-8") if file.exists() else ""
            changes.append(difference(approved, output, name))
            if changes[-1] and self._updates:
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_text(output, encoding="utf-8")
        self._report("\n".join(filter(None, changes)))

    def require_no_others(self, names: Collection[str], below: str = "") -> None:
        """Fail if a golden file is not in `names`. With `--update`, delete the file."""
        files = sorted((self._directory / below).rglob(f"*{SUFFIX}"))
        orphans = {str(file.relative_to(self._directory).with_suffix("")): file for file in files}
        for name in names:
            orphans.pop(name, None)
        if self._updates:
            for file in orphans.values():
                file.unlink()
        self._report("\n".join(f"no test writes {name}{SUFFIX}" for name in orphans))

    def _report(self, changes: str) -> None:
        if changes and not self._updates:
            pytest.fail(f"{changes}\nIf this is meant: {self._hint}", pytrace=False)
        if changes:
            with self._capture.global_and_fixture_disabled():
                print(f"\n{changes}")  # noqa: T201  # show what was updated


def difference(approved: str, output: str, name: str) -> str:
    """Return a unified diff, or an empty string if the texts are equal."""
    old, new = approved.splitlines(), output.splitlines()
    lines = difflib.unified_diff(old, new, f"{name}, approved", f"{name}, now", lineterm="", n=1)
    return "\n".join(lines) or (
        "" if approved == output else f"{name}: its last line break changed"
    )
