"""The watch of a prefix, held against a later reading of its keys."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from lockdoctor.inference.queue_activity import KeyPut, WatchEvent, WatchGap, WatchProgress
from lockdoctor.interfaces import StopRequest
from lockdoctor.locks.policy import Policy
from lockdoctor.scan.key_watcher import CATCH_UP_S, KeyEventCollector
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock, FakeCluster


class LateCluster(FakeCluster):
    """Another member than that of the watch reports the revision; its events are on their way."""

    late_s = 0.0

    async def watch(self, prefix: bytes, from_revision: int) -> AsyncIterator[WatchEvent]:
        """Report the revision of each event before the event."""
        async for event in super().watch(prefix, from_revision):
            if isinstance(event, KeyPut):
                yield WatchProgress(seen_at=event.seen_at, revision=event.revision)
                await self._clock.sleep(self.late_s)
            yield event


@pytest.mark.parametrize(("late_s", "is_missed"), [(CATCH_UP_S / 2, False), (9.0, True)])
def test_an_event_after_its_revision_is_awaited(late_s: float, *, is_missed: bool) -> None:
    """Else a report would have the new holder, and a queue in which it never came."""

    async def story() -> tuple[WatchEvent, ...]:
        clock = FakeClock()
        cluster = LateCluster(clock)
        cluster.late_s = late_s
        cluster.put(b"/l/a/1", lease_id=cluster.session(60))
        first = await cluster.keys(b"/l/")
        watch = KeyEventCollector(
            cluster, b"/l/", first, Policy().may_matter, lambda _: None, StopRequest()
        )
        cluster.put(b"/l/a/2", lease_id=cluster.session(60))
        await clock.sleep(0.5)
        await watch.catch_up(await cluster.keys(b"/l/"), clock)
        await watch.close()
        return watch.events

    events = run(story())

    assert any(isinstance(event, KeyPut) for event in events) is not is_missed
    assert any(isinstance(event, WatchGap) for event in events) is is_missed
