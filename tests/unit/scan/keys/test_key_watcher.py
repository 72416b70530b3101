"""Tests for reconciling watch events with a later read of the keys."""

from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from lockdoctor.core.inference.watch_events import KeyPut, WatchEvent, WatchGap, WatchProgress
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.policy import Policy
from lockdoctor.errors import WrongClusterError
from lockdoctor.scan.keys.key_watcher import CATCH_UP_TIMEOUT_S, KeyWatcher
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock, FakeCluster


class LateCluster(FakeCluster):
    """
    A cluster whose progress notifications overtake its watch events.

    This happens when the revision comes from a different member than the watch.
    """

    late_s = 0.0

    async def watch(self, prefix: bytes, from_revision: int) -> AsyncIterator[WatchEvent]:
        """Report each put's revision `late_s` seconds before the put itself."""
        async for event in super().watch(prefix, from_revision):
            if isinstance(event, KeyPut):
                yield WatchProgress(seen_at=event.seen_at, revision=event.revision)
                await self._clock.sleep(self.late_s)
            yield event


@pytest.mark.parametrize(("late_s", "is_missed"), [(CATCH_UP_TIMEOUT_S / 2, False), (9.0, True)])
def test_late_event_is_awaited_or_reported_as_gap(late_s: float, *, is_missed: bool) -> None:
    """Otherwise a report could show a new holder that never joined the queue."""

    async def scenario() -> tuple[WatchEvent, ...]:
        clock = FakeClock()
        cluster = LateCluster(clock)
        cluster.late_s = late_s
        cluster.put(b"/l/a/1", lease_id=cluster.session(60))
        first = await cluster.keys(b"/l/")
        watch = KeyWatcher(
            cluster, b"/l/", first, Policy().may_matter, lambda _: None, StopRequest()
        )
        cluster.put(b"/l/a/2", lease_id=cluster.session(60))
        await clock.sleep(0.5)
        await watch.catch_up(await cluster.keys(b"/l/"), clock)
        await watch.close()
        return watch.events

    events = run(scenario())

    assert any(isinstance(event, KeyPut) for event in events) is not is_missed
    assert any(isinstance(event, WatchGap) for event in events) is is_missed


def test_revision_that_goes_back_after_the_first_read_means_replaced_data() -> None:
    """Otherwise the watch counts as caught up after a restore, and its old keys keep aging."""

    async def scenario() -> None:
        cluster = FakeCluster(FakeClock())
        first = await cluster.keys(b"/l/")
        watch = KeyWatcher(
            cluster, b"/l/", first, Policy().may_matter, lambda _: None, StopRequest()
        )
        for writes in (0, 3, 3):
            watch.add_checkpoint(replace(first, revision=first.revision + writes))
        with pytest.raises(WrongClusterError):
            watch.add_checkpoint(replace(first, revision=first.revision + 2))
        await watch.close()

    run(scenario())
