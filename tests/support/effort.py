"""How much `make test` tries: a part of the examples and combinations. Longer runs try all."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

import pytest
from hypothesis import settings

ALL_EXAMPLES = 100
"""Of a property, with `--hypothesis-profile thorough`."""

FEW_EXAMPLES = 25


def examples(thorough: int) -> settings:
    """Return the settings of a property that a thorough run tries with this many examples."""
    return settings(max_examples=max(1, thorough * settings().max_examples // ALL_EXAMPLES))


def pairs(firsts: Collection[str], seconds: Collection[str]) -> list[Any]:
    """Return all pairs as parameters; those that are not slow have each value once at least."""
    fewer = min(len(firsts), len(seconds))
    return [
        pytest.param(first, second, marks=[pytest.mark.slow] if (row - column) % fewer else [])
        for row, first in enumerate(firsts)
        for column, second in enumerate(seconds)
    ]
