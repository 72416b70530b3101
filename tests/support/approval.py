"""Compares texts with their stored files; `pytest FOLDER --update` rewrites these."""

from __future__ import annotations

import difflib
from collections.abc import Collection, Mapping
from pathlib import Path

import pytest

from tests.support.paths import ROOT

SUFFIX = ".txt"


class Approval:
    """The files of one folder, each with the text that was approved."""

    def __init__(self, folder: Path, config: pytest.Config) -> None:
        """Take the folder of the tests, which --update names."""
        self._folder = folder
        self._hint = f"pytest {folder.relative_to(ROOT)} --update"
        self._capture = config.pluginmanager.getplugin("capturemanager")
        self._updates = config.getoption("update")

    def require(self, pages: Mapping[str, str]) -> None:
        """Fail where a page differs from its file, in any character; or rewrite the file."""
        changes = []
        for name, page in pages.items():
            file = self._folder / f"{name}{SUFFIX}"
            approved = file.read_text(encoding="utf-8") if file.exists() else ""
            changes.append(difference(approved, page, name))
            if changes[-1] and self._updates:
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_text(page, encoding="utf-8")
        self._settle("\n".join(filter(None, changes)))

    def require_no_others(self, names: Collection[str], below: str = "") -> None:
        """Fail where a file has no page any more; or delete it."""
        files = sorted((self._folder / below).rglob(f"*{SUFFIX}"))
        left = {str(file.relative_to(self._folder).with_suffix("")): file for file in files}
        for name in names:
            left.pop(name, None)
        if self._updates:
            for file in left.values():
                file.unlink()
        self._settle("\n".join(f"no test writes {name}{SUFFIX}" for name in left))

    def _settle(self, changes: str) -> None:
        if changes and not self._updates:
            pytest.fail(f"{changes}\nIf this is meant: {self._hint}", pytrace=False)
        if changes:
            with self._capture.global_and_fixture_disabled():
                print(f"\n{changes}")  # noqa: T201  # what is approved is shown


def difference(approved: str, page: str, name: str) -> str:
    """Return what changed, line by line; empty where nothing did."""
    old, new = approved.splitlines(), page.splitlines()
    lines = difflib.unified_diff(old, new, f"{name}, approved", f"{name}, now", lineterm="", n=1)
    return "\n".join(lines) or ("" if approved == page else f"{name}: its last line break changed")
