"""Limits the examples and combinations that `make test` tries. Longer runs try them all."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

import pytest
from hypothesis import settings

ALL_EXAMPLES = 100
"""Examples per property with `--hypothesis-profile thorough`."""

FEW_EXAMPLES = 25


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
