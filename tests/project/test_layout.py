"""Rules for the tests themselves."""

import re
from pathlib import Path

import pytest

from tests.support.effort import LATER_CASES, QUICK, read_costly_tests
from tests.support.paths import ROOT, TESTS

TEST_MODULE = re.compile(r"\btests(\.\w+)*(\.| import )test_\w+")

UNIT = TESTS / "unit"
NAMED_FREELY = {"history", "lint"}
"""Packages whose stories are beside the tests of their modules."""


def mirrors_source(test: Path) -> bool:
    """Whether a path under tests/unit is named after a module, or is a story of a package."""
    if test.parent.name == "stories":
        return (ROOT / "lockdoctor" / test.parent.parent / "__init__.py").exists()
    modules = (ROOT / "lockdoctor" / test.parent).glob("*.py")
    return any(f"{test.stem}_".startswith(f"test_{module.stem}_") for module in modules)


def test_every_unit_test_is_named_after_a_module_or_is_a_story():
    tests = (path.relative_to(UNIT) for path in UNIT.rglob("test_*.py"))
    misplaced = [
        str(test)
        for test in tests
        if test.parts[0] not in NAMED_FREELY and not mirrors_source(test)
    ]

    assert misplaced == [], "use test_MODULE.py, test_MODULE_TOPIC.py or stories/test_BEHAVIOR.py"


@pytest.mark.parametrize(
    ("path", "is_accepted"),
    [
        ("config/test_file.py", True),
        ("config/test_file_limits.py", True),
        ("config/stories/test_example_file.py", True),
        ("config/test_files.py", False),
        ("config/test_example_file.py", False),
        ("scan/test_file.py", False),
        ("configuration/stories/test_example_file.py", False),
    ],
)
def test_name_must_match_a_whole_module_name_in_the_same_package(path, is_accepted):
    assert mirrors_source(Path(path)) is is_accepted


def test_no_module_imports_a_test_module():
    importers = [
        str(path.relative_to(TESTS))
        for path in TESTS.rglob("*.py")
        if TEST_MODULE.search(path.read_text(encoding="utf-8"))
    ]

    assert importers == []


def test_every_path_of_make_test_exists():
    assert [path for path in QUICK if not (TESTS / path).exists()] == []


def test_every_costly_test_exists():
    entries = (line.removesuffix(LATER_CASES).split("::") for line in read_costly_tests())
    missing = [
        f"{path}::{name}"
        for path, name in entries
        if not (TESTS / path).exists() or f"def {name}(" not in (TESTS / path).read_text("utf-8")
    ]

    assert missing == [], "rename or remove them in tests/support/costly_tests.txt"
