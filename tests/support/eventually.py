"""Async test helpers that wait with a timeout."""

import asyncio
import time
from collections.abc import Callable, Coroutine
from typing import Any

PAUSE_S = 0.02


async def eventually(condition: Callable[[], bool], *, within_s: float) -> None:
    """Poll a condition while other tasks run, and fail if it is not true in time."""
    deadline = time.monotonic() + within_s
    while not condition():
        assert time.monotonic() < deadline, f"not within {within_s} s"
        await asyncio.sleep(PAUSE_S)


def run[T](coroutine: Coroutine[Any, Any, T], *, within_s: float | None = None) -> T:
    """Run a coroutine. Give no limit on the fake clock: pytest's timeout ends a test that hangs."""
    return asyncio.run(asyncio.wait_for(coroutine, within_s))
