"""
Treat a session's repeated attempts to acquire a lock as one long wait.

A client that calls Lock in a loop with a 5s timeout creates a new key each time. None of its keys
gets old, but the client is still stuck waiting. A client that polls with TryLock creates keys in
the same way, but each exists for only one round trip, so it does not count as waiting.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

MIN_WAIT_S = 0.5
"""The minimum time in a queue that counts as waiting. Go's TryLock leaves immediately."""

MAX_PAUSE_S = 15.0
"""A session that has not been queued for this long has stopped retrying."""


class Attempt(NamedTuple):
    """The period during which one key was seen waiting."""

    joined_at: float
    left_at: float


def measure_retrying_s(attempts: Sequence[Attempt], now: float) -> float:
    """
    Return how long a session has been retrying a lock; 0 if it made one attempt or has stopped.

    The result is the longest period, ending now, for most of which the session was queued.

    Args:
        attempts: Oldest first. For an attempt that is still in progress, `left_at` is `now`.
    """
    if len(attempts) <= 1 or now - attempts[-1].left_at > MAX_PAUSE_S:
        return 0.0
    queued_s = retrying_s = 0.0
    for joined_at, left_at in reversed(attempts):
        queued_s += left_at - joined_at
        # Ignore the pause since the last attempt. Otherwise the result could drop to 0 during each
        # pause, and come back with the next attempt.
        if 2 * queued_s > attempts[-1].left_at - joined_at:
            retrying_s = now - joined_at
    return retrying_s
