"""Selects the tests, examples and combinations of `make test`. Longer runs try them all."""

from __future__ import annotations

from collections.abc import Collection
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
"""Markers that leave a test to CI."""

ALL_EXAMPLES = 100
"""Examples per property with `--hypothesis-profile thorough`."""

FEW_EXAMPLES = 25


@cache
def may_be_quick(module: Path) -> bool:
    return any(module.is_relative_to(TESTS / path) for path in QUICK)


def is_quick(test: pytest.Item) -> bool:
    markers = {marker.name for marker in test.iter_markers()}
    return may_be_quick(test.path) and markers.isdisjoint(NOT_QUICK)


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
