"""Paths of the project and of the test data."""

from pathlib import Path

TESTS = Path(__file__).parents[1]
ROOT = TESTS.parent
CLIENTS = TESTS / "support" / "clients"
DATA = TESTS / "support" / "data"
PROFILES = DATA / "profiles"
"""Goroutine profiles of real programs; the README there says how they were made."""
CAPTURES = DATA / "captures"
