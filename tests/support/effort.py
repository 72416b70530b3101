"""Selects the tests, examples and combinations of `make test`. Longer runs try them all."""

from collections.abc import Collection, Sequence
from functools import cache
from pathlib import Path
from typing import Any

import pytest
from hypothesis import settings

from tests.support.paths import TESTS

QUICK = (
    "unit",
    "golden",
    "project/docs/test_cli_reference.py",
    "project/docs/test_pages.py",
    "project/release",
    "project/test_layout.py",
    "project/test_packaging.py",
    "project/test_setup.py",
    "integration/etcd/test_contract.py",
    "integration/etcd/test_writer.py",
    "e2e/test_leak_to_revoke.py",
)
"""What `make test` runs. It must pass on a busy machine, without Go, a browser or root."""

NOT_QUICK = {"benchmark", "go", "slow"}
"""Markers that leave a test to CI or the release checks."""

COSTLY = Path(__file__).with_name("costly_tests.txt")
"""Lists the tests under QUICK that `make test` leaves to CI only because of their CPU time."""

LATER_CASES = "[1:]"
"""After a name in COSTLY, keeps the first case of a parametrized test in `make test`."""

ALL_EXAMPLES = 100
"""Examples per property with `--hypothesis-profile thorough`."""

FEW_EXAMPLES = 25


@cache
def may_be_quick(module: Path) -> bool:
    return any(module.is_relative_to(TESTS / path) for path in QUICK)


def read_costly_tests() -> list[str]:
    lines = COSTLY.read_text(encoding="utf-8").splitlines()
    return [line for line in lines if line and not line.startswith("#")]


def select_part(tests: Sequence[pytest.Item], part: str) -> list[pytest.Item]:
    """
    Return the tests of one part.

    `portable` is all that can run on any machine. `quick`, which `make test` runs, is that without
    the costly tests, and `rest` is everything that `quick` leaves out.
    """
    portable = [
        test
        for test in tests
        if may_be_quick(test.path) and NOT_QUICK.isdisjoint(m.name for m in test.iter_markers())
    ]
    if part == "portable":
        return portable
    costly, seen, quick = set(read_costly_tests()), set(), set()
    for test in portable:
        name = test.nodeid.partition("[")[0].removeprefix("tests/")
        if name not in costly and not (name in seen and name + LATER_CASES in costly):
            quick.add(test)
        seen.add(name)
    return [test for test in tests if (test in quick) == (part == "quick")]


def examples(thorough: int) -> settings:
    """Return Hypothesis settings that scale a thorough run's example count to the profile."""
    return settings(max_examples=max(1, thorough * settings().max_examples // ALL_EXAMPLES))


def pairs(firsts: Collection[str], seconds: Collection[str]) -> list[Any]:
    """Return all pairs as parameters, marked slow except for a subset that covers each value."""
    fewer = min(len(firsts), len(seconds))
    return [
        pytest.param(first, second, marks=[pytest.mark.slow] if (row - column) % fewer else [])
        for row, first in enumerate(firsts)
        for column, second in enumerate(seconds)
    ]
