"""Runs blocking work in a daemon thread, so that it cannot delay the program's exit."""

import asyncio
import contextlib
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future

from lockdoctor.errors import ProcessReadError


async def run_in_thread[T](work: Callable[[], T], *, until: float, timeout_message: str = "") -> T:
    """
    Run `work` in a daemon thread and return its result, or re-raise its exception.

    asyncio's default executor is avoided because the program waits for its threads on exit, so a
    hung DNS lookup would block it.

    Args:
        until: The deadline, as a time.monotonic() value.
        timeout_message: What failed to happen, such as "the dump was not parsed". The error appends
            "in time".

    Raises:
        ProcessReadError: The deadline passed. The thread is abandoned, not stopped.
    """
    loop = asyncio.get_running_loop()
    outcome: Future[T] = Future()
    # asyncio.wrap_future would log a traceback if the loop closed just as the thread finished.
    finished = asyncio.Event()

    def run() -> None:
        try:
            outcome.set_result(work())
        except Exception as error:  # noqa: BLE001  # re-raised in the awaiting caller
            outcome.set_exception(error)
        with contextlib.suppress(RuntimeError):  # the loop has closed, so nobody is waiting
            loop.call_soon_threadsafe(finished.set)

    threading.Thread(target=run, daemon=True).start()
    try:
        await asyncio.wait_for(finished.wait(), until - time.monotonic())
        return outcome.result()
    except TimeoutError:
        raise ProcessReadError(
            f"{timeout_message} in time" if timeout_message else "timed out"
        ) from None
