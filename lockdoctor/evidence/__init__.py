"""The evidence behind a verdict: data with its numbers, which the outputs word."""

from __future__ import annotations

from msgspec import Struct


class Evidence(Struct, frozen=True):
    """One fact that was read; every output can word it."""
