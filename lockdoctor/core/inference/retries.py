"""
Count a session's attempts to acquire one lock as one wait.

A client that calls Lock with a timeout of 5s in a loop gets a new key each time, so no key is ever
old. It waits all the same. A client that polls with TryLock writes the same keys, but each for only
a round trip, and does not wait.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

MIN_WAIT_S = 0.5
"""The minimum time in a queue that counts as waiting. Go's TryLock leaves at once."""

MAX_PAUSE_S = 15.0
"""A session that has not been queued for this long has stopped retrying."""


class Attempt(NamedTuple):
    """The time for which one key was seen waiting."""

    joined_at: float
    left_at: float


def measure_retrying_s(attempts: Sequence[Attempt], now: float) -> float:
    """
    Return the longest time up to now for most of which a session was queued; 0 if it is no retry.

    Args:
        attempts: Oldest first. One that goes on ends now.
    """
    if len(attempts) <= 1 or now - attempts[-1].left_at > MAX_PAUSE_S:
        return 0.0
    queued_s = retrying_s = 0.0
    for joined_at, left_at in reversed(attempts):
        queued_s += left_at - joined_at
        # The current pause is left out, or the result would come and go with each attempt.
        if 2 * queued_s > attempts[-1].left_at - joined_at:
            retrying_s = now - joined_at
    return retrying_s
