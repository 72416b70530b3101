"""Rules for the tests themselves."""

from __future__ import annotations

import re

from tests.support.paths import TESTS

TEST_MODULE = re.compile(r"\btests(\.\w+)*(\.| import )test_\w+")


def test_no_module_imports_a_test_module():
    importers = [
        str(path.relative_to(TESTS))
        for path in TESTS.rglob("*.py")
        if TEST_MODULE.search(path.read_text(encoding="utf-8"))
    ]

    assert importers == []
