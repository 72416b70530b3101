"""Rules for the tests themselves."""

from __future__ import annotations

import re

from tests.support.effort import QUICK
from tests.support.paths import TESTS

TEST_MODULE = re.compile(r"\btests(\.\w+)*(\.| import )test_\w+")


def test_no_module_imports_a_test_module():
    importers = [
        str(path.relative_to(TESTS))
        for path in TESTS.rglob("*.py")
        if TEST_MODULE.search(path.read_text(encoding="utf-8"))
    ]

    assert importers == []


def test_every_path_of_make_test_exists():
    assert [path for path in QUICK if not (TESTS / path).exists()] == []
