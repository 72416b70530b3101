"""A sleep that ends early when the scan is asked to stop."""

import asyncio

from lockdoctor.core.interfaces import Clock, StopRequest


async def sleep_unless_stopped(clock: Clock, stop: StopRequest, seconds: float) -> None:
    """Sleep for `seconds`, but return immediately if sampling is asked to end."""
    sleep = asyncio.ensure_future(clock.sleep(max(0.0, seconds)))
    stopped = asyncio.ensure_future(stop.wait_sampling_end())
    _, pending = await asyncio.wait({sleep, stopped}, return_when=asyncio.FIRST_COMPLETED)
    for task in pending:
        task.cancel()
