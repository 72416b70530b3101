"""What a marker on a watch's stream proves."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from lockdoctor.etcd.protos import kv, rpc
from lockdoctor.etcd.watch import _Stream
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock

WATCH_ID, MARKER_ID = 0, 1
EVENT = rpc.WatchResponse(watch_id=WATCH_ID, events=[kv.Event()])


def created(watch_id, revision):
    header = rpc.ResponseHeader(revision=revision)
    return rpc.WatchResponse(header=header, watch_id=watch_id, created=True)


@pytest.mark.parametrize(
    ("ahead", "progress"), [([], [20, 30]), ([EVENT], [0, 30])], ids=["silence", "an event"]
)
def test_marker_is_progress_only_if_no_event_came_before_its_confirmation(ahead, progress):
    """A busy etcd may have more events behind that confirmation. The next marker starts over."""

    async def scenario():
        responses, attempt = asyncio.Queue(), Mock()
        attempt.member.watch.Watch.return_value = Mock(read=responses.get, write=AsyncMock())
        stream = _Stream(attempt, FakeClock())
        responses.put_nowait(created(WATCH_ID, revision=10))
        await stream.begin(rpc.WatchRequest())
        results = []
        for events, revision in ((ahead, 20), ([], 30)):
            stream.send_marker(b"/locks/")
            for response in (*events, created(MARKER_ID, revision)):
                responses.put_nowait(response)
                last = await stream.read(timeout_s=60)
            results.append((stream.receive_marker(last), stream.progress_header.revision))
        await stream.close()
        return results

    assert run(scenario()) == [(revision > 0, revision) for revision in progress]
