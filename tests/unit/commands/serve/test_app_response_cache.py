"""Requests that share one render of a response."""

import asyncio
import gc
import threading
from types import SimpleNamespace

import pytest

from lockdoctor.commands.serve.app import ResponseCache
from tests.support.eventually import run


@pytest.mark.parametrize("has_other_request", [True, False])
def test_render_that_fails_after_a_canceled_request_logs_no_traceback(
    *, has_other_request: bool, caplog: pytest.LogCaptureFixture
) -> None:
    may_fail = threading.Event()

    def render() -> bytes:
        may_fail.wait(60)
        raise ValueError("broken")

    async def scenario() -> None:
        cache = ResponseCache(SimpleNamespace(version=1))
        canceled = asyncio.ensure_future(cache.get(("page",), render))
        await asyncio.sleep(0)  # it starts to wait
        canceled.cancel()
        await asyncio.wait([canceled])
        may_fail.set()
        if has_other_request:
            with pytest.raises(ValueError, match="broken"):
                await cache.get(("page",), render)
        else:
            await asyncio.wait(cache._responses.values())

    run(scenario())
    gc.collect()  # asyncio logs an unretrieved error when its task is freed

    assert [record for record in caplog.records if record.name == "asyncio"] == []
