"""Watches across restarts, failovers, compaction and cancellation."""

import asyncio
import gc
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import dropwhile
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest

from lockdoctor.core.inference.watch_events import KeyPut, WatchEvent, WatchGap, WatchProgress
from lockdoctor.errors import ClusterUnreachableError
from lockdoctor.etcd import watch
from lockdoctor.etcd.client import EtcdCluster
from tests.support.etcd.connections import connected, watchers, writing
from tests.support.etcd.servers import EtcdServer, EtcdServers, GrpcProxy
from tests.support.eventually import eventually, run

pytestmark = pytest.mark.etcd


@asynccontextmanager
async def watching(
    cluster: EtcdCluster, prefix: bytes, revision: int
) -> AsyncIterator[list[WatchEvent]]:
    """Collect watch events for the duration of the block."""
    events: list[WatchEvent] = []

    async def collect() -> None:
        async for event in cluster.watch(prefix, revision):
            events.append(event)  # noqa: PERF401  # the test reads the list concurrently

    task = asyncio.ensure_future(collect())
    try:
        yield events
    finally:
        task.cancel()
        await asyncio.wait({task})


def written(events: list[WatchEvent]) -> list[bytes]:
    return [event.key.key for event in events if isinstance(event, KeyPut)]


async def exhaust(events: AsyncIterator[WatchEvent]) -> None:
    async for _ in events:
        pass


def test_watch_loses_no_events_across_a_restart(
    etcd_binary: Path, tmp_path: Path, prefix: bytes
) -> None:

    async def scenario(server: EtcdServer) -> None:
        async with connected(server.endpoint, command_timeout_s=90) as cluster:
            async with watching(cluster, prefix, 1) as events:
                async with writing(server.address) as writer:
                    await writer.put(prefix + b"1")
                await eventually(lambda: len(written(events)) == 1, within_s=10)
                await asyncio.to_thread(server.restart)
                async with writing(server.address) as writer:
                    await writer.put(prefix + b"2")
                await eventually(lambda: len(written(events)) == 2, within_s=20)

            assert written(events) == [prefix + b"1", prefix + b"2"]
            assert not any(isinstance(event, WatchGap) for event in events)

    with EtcdServer(tmp_path, binary=etcd_binary) as server:
        run(scenario(server))


@pytest.mark.parametrize("how", ["kill", "freeze"])
def test_watch_fails_over_when_its_member_dies_or_freezes(
    etcd_binary: Path, tmp_path: Path, prefix: bytes, how: str
) -> None:

    async def scenario(servers: EtcdServers) -> None:
        async with connected(*servers.endpoints, dial_timeout_s=0.5) as cluster:
            watched = (await cluster.status()).endpoint
            lost = next(member for member in servers.members if member.endpoint == watched)
            other = next(member for member in servers.members if member is not lost)
            async with watching(cluster, prefix, 1) as events, writing(other.address) as writer:
                await writer.put(prefix + b"1")
                await eventually(lambda: len(written(events)) == 1, within_s=10)
                getattr(lost, how)()
                await asyncio.to_thread(other.wait_until_ready)
                await writer.put(prefix + b"2")
                await eventually(lambda: len(written(events)) == 2, within_s=30)

            assert written(events) == [prefix + b"1", prefix + b"2"]

    with EtcdServers(tmp_path, binary=etcd_binary) as servers:
        run(scenario(servers))


def test_compaction_while_disconnected_reports_one_gap(
    etcd_binary: Path, tmp_path: Path, prefix: bytes
) -> None:

    async def scenario(server: EtcdServer) -> None:
        async with connected(server.endpoint, command_timeout_s=90) as cluster:
            async with watching(cluster, prefix, 1) as events:
                async with writing(server.address) as writer:
                    await writer.put(prefix + b"1")
                await eventually(lambda: len(written(events)) == 1, within_s=10)
                await asyncio.to_thread(server.stop)
                # Write where the watch cannot see it: the same data directory, on another port.
                elsewhere = EtcdServer(server.directory, binary=server.binary)
                await asyncio.to_thread(elsewhere.start)
                async with writing(elsewhere.address) as writer:
                    for _ in range(3):
                        await writer.put(prefix + b"unseen")
                    await writer.compact()
                await asyncio.to_thread(elsewhere.stop)
                await asyncio.to_thread(server.start)
                async with writing(server.address) as writer:
                    await writer.put(prefix + b"2")
                await eventually(lambda: prefix + b"2" in written(events), within_s=80)

            assert sum(isinstance(event, WatchGap) for event in events) == 1

    with EtcdServer(tmp_path, binary=etcd_binary) as server:
        run(scenario(server), within_s=110)


def test_compaction_at_the_start_revision_reports_a_gap(etcd: EtcdServer, prefix: bytes) -> None:
    """Older etcd releases drop a deletion at exactly the compacted revision."""

    async def scenario() -> None:
        async with connected(etcd.endpoint) as cluster, writing(etcd.address) as writer:
            await writer.put(prefix + b"0")
            await writer.delete(prefix + b"0")
            revision = await writer.put(prefix + b"1")
            await writer.delete(prefix + b"1")
            await writer.compact()
            async with watching(cluster, prefix, revision + 1) as events:
                await eventually(lambda: len(events) > 1, within_s=10)
                await writer.put(prefix + b"2")
                await eventually(lambda: bool(written(events)), within_s=10)

        assert written(events) == [prefix + b"2"]
        assert sum(isinstance(event, WatchGap) for event in events) == 1

    run(scenario())


def test_watch_fails_when_the_server_stays_down(
    etcd_binary: Path, tmp_path: Path, prefix: bytes
) -> None:

    async def scenario(server: EtcdServer) -> None:
        async with connected(server.endpoint, command_timeout_s=1.0) as cluster:
            events = cluster.watch(prefix, 1)
            assert isinstance(await events.__anext__(), WatchProgress)
            server.kill()
            with pytest.raises(ClusterUnreachableError, match="connection refused"):
                await exhaust(events)

    with EtcdServer(tmp_path, binary=etcd_binary) as server:
        run(scenario(server), within_s=20)


class EndsWhileWritten:
    """A grpc.aio call whose writes fail after the first few."""

    def __init__(self, call: Any, requests: int) -> None:
        """Wrap a real call, and allow `requests` writes."""
        self._call = call
        self._left = requests

    async def write(self, request: Any) -> None:
        """Fail as grpc.aio does when the call ends during a write."""
        self._left -= 1
        if self._left < 0:
            raise grpc.aio.AioRpcError(
                grpc.StatusCode.INTERNAL,
                grpc.aio.Metadata(),
                grpc.aio.Metadata(),
                details="Internal error from Core",
            )
        await self._call.write(request)

    def __getattr__(self, name: str) -> Any:
        """Delegate everything else to the real call."""
        return getattr(self._call, name)


def test_watch_resumes_when_its_stream_ends_during_a_write(etcd: EtcdServer, prefix: bytes) -> None:

    async def scenario() -> None:
        async with connected(etcd.endpoint) as cluster, writing(etcd.address) as writer:
            revision = (await cluster.status()).revision
            stub = cluster.connection._member.watch
            begin, calls = stub.Watch, iter([0])
            stub.Watch = lambda **options: EndsWhileWritten(begin(**options), next(calls, 1_000))
            async with watching(cluster, prefix, revision) as events:
                await writer.put(prefix + b"1")
                await eventually(lambda: len(written(events)) == 1, within_s=10)
                await writer.put(prefix + b"2")
                await eventually(lambda: len(written(events)) == 2, within_s=10)
            assert next(calls, None) is None

        assert written(events) == [prefix + b"1", prefix + b"2"]
        assert not any(isinstance(event, WatchGap) for event in events)

    run(scenario())


def test_watch_through_the_grpc_proxy_sends_no_progress_requests(
    etcd: EtcdServer, prefix: bytes
) -> None:
    """Early proxy releases panic on a progress request, and later ones log an error."""

    async def scenario(address: str) -> None:
        async with connected(address) as cluster, writing(etcd.address) as writer:
            revision = await writer.put(prefix[:-1] + b"0")
            async with watching(cluster, prefix, revision + 1) as events:
                await eventually(lambda: bool(events), within_s=10)
                await writer.put(prefix + b"1")
                await eventually(lambda: written(events) == [prefix + b"1"], within_s=10)
            first = events[0]
            assert isinstance(first, WatchProgress)
            assert first.revision >= revision

    with GrpcProxy(etcd) as proxy:
        run(scenario(proxy.address))
        assert proxy.is_running
    assert "not supported request" not in proxy.log.read_text()


def test_closing_or_canceling_a_watch_logs_nothing(
    etcd: EtcdServer, prefix: bytes, capfd: pytest.CaptureFixture[str]
) -> None:

    async def scenario() -> None:
        complaints: list[object] = []

        def note_complaint(_: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
            if str(context.get("exception")) != "Event loop is closed":  # an earlier test's
                complaints.append(context)

        asyncio.get_running_loop().set_exception_handler(note_complaint)
        async with connected(etcd.endpoint) as cluster:
            revision = (await cluster.status()).revision
            events = cluster.watch(prefix, revision)
            assert isinstance(await events.__anext__(), WatchProgress)
            await events.aclose()  # type: ignore[attr-defined]  # it is a generator
            async with watching(cluster, prefix, revision):
                await asyncio.sleep(0)
            async with watching(cluster, prefix, revision) as received:
                await eventually(lambda: bool(received), within_s=10)
        gc.collect()
        assert complaints == []

    run(scenario())
    assert capfd.readouterr().err == ""


def test_cancellation_is_never_lost_during_watch_setup(etcd: EtcdServer, prefix: bytes) -> None:

    async def scenario() -> None:
        async with connected(etcd.endpoint) as cluster:
            revision = (await cluster.status()).revision
            for steps in range(200):
                task = asyncio.ensure_future(exhaust(cluster.watch(prefix, revision)))
                for _ in range(steps // 4):
                    await asyncio.sleep(0)
                task.cancel()
                ended, _ = await asyncio.wait({task}, timeout=5)
                assert ended, f"after {steps // 4} steps"

    run(scenario())


class Lagging:
    """A Watch call whose events stay on the server, as behind a backlog. Markers pass them."""

    def __init__(self, call, **created):
        """Overwrite fields in the header of the first response."""
        self._call = call
        self._created = created
        self._is_created = False
        self.broken = asyncio.Event()

    async def read(self):
        """Return only the responses without events, until the stream is broken."""
        while self._is_created:
            response = await self._call.read()
            if self.broken.is_set():
                return grpc.aio.EOF
            if not response.events:
                return response
        response, self._is_created = await self._call.read(), True
        for name, value in self._created.items():
            setattr(response.header, name, value)
        return response

    def __getattr__(self, name):
        return getattr(self._call, name)


@pytest.mark.parametrize(
    ("created", "confirm_s", "reports_progress"),
    [({}, 600, True), ({"revision": 10**7}, 0, False), ({"member_id": 1}, 0, True)],
    ids=["briefly late", "large backlog", "another member confirms the marker"],
)
def test_marker_that_overtakes_events_does_not_skip_them(
    etcd, prefix, monkeypatch, created, confirm_s, reports_progress
):
    monkeypatch.setattr(watch, "PROGRESS_INTERVAL_S", 0.02)
    monkeypatch.setattr(watch, "CONFIRM_S", confirm_s)

    async def scenario():
        async with connected(etcd.endpoint) as cluster, writing(etcd.address) as writer:
            names = [prefix + b"%d" % number for number in range(4)]
            revisions = [await writer.put(name) for name in names]
            member, polls = cluster.connection._member, []
            open_stream, read = member.watch.Watch, member.kv.Range
            lagging = Lagging(open_stream(), **created)
            first = iter([lagging])
            member.watch.Watch = lambda **options: next(first, None) or open_stream(**options)
            member.kv.Range = lambda request, **options: polls.append(1) or read(request, **options)
            async with watching(cluster, prefix, revisions[0]) as events:
                await eventually(lambda: len(polls) > 5, within_s=20)
                assert bool(events) == reports_progress
                lagging.broken.set()
                await writer.put(prefix[:-1] + b"0")  # causes a marker, which ends the read
                await eventually(lambda: names[-1] in written(events), within_s=20)
        assert written(events) == names

    run(scenario())


class InTransit:
    """A Watch call on a slow link: responses arrive in order, but only when allowed."""

    def __init__(self, call):
        """Hold back all responses but the first."""
        self._call = call
        self._is_created = False
        self.is_flowing = asyncio.Event()
        self.is_broken = False

    async def read(self):
        """Return the responses in order."""
        response = await self._call.read()
        if self._is_created:
            await self.is_flowing.wait()
        self._is_created = True
        return grpc.aio.EOF if self.is_broken else response

    def __getattr__(self, name):
        return getattr(self._call, name)


@pytest.mark.parametrize("is_broken", [False, True], ids=["arrives", "stream breaks"])
@pytest.mark.parametrize("is_replay", [False, True], ids=["live", "replay"])
def test_event_in_transit_is_neither_overtaken_by_progress_nor_skipped(
    etcd, prefix, monkeypatch, is_replay, is_broken
):
    monkeypatch.setattr(watch, "PROGRESS_INTERVAL_S", 0.1)
    monkeypatch.setattr(watch, "CONFIRM_S", 0)

    async def scenario():
        async with connected(etcd.endpoint) as cluster, writing(etcd.address) as writer:
            member, polls = cluster.connection._member, []
            open_stream, read = member.watch.Watch, member.kv.Range
            slow = InTransit(open_stream())
            first = iter([slow])
            member.watch.Watch = lambda **options: next(first, None) or open_stream(**options)
            member.kv.Range = lambda request, **options: polls.append(1) or read(request, **options)
            start = await writer.put(prefix[:-1] + b"0") + 1
            if is_replay:
                await writer.put(prefix + b"1")
            async with watching(cluster, prefix, start) as events:
                if not is_replay:
                    slow.is_flowing.set()
                    await eventually(lambda: bool(events), within_s=20)
                    slow.is_flowing.clear()
                    await writer.put(prefix + b"1")
                last = await writer.put(prefix[:-1] + b"0")
                polls.clear()
                await eventually(lambda: len(polls) > 3, within_s=20)
                assert [event for event in events if event.revision >= start] == []

                slow.is_broken = is_broken
                slow.is_flowing.set()
                await eventually(
                    lambda: written(events) and events[-1].revision >= last, within_s=20
                )
        assert written(events) == [prefix + b"1"]

    run(scenario())


class SlowRound:
    """A Watch call on a busy etcd: the replay's first round is slow, and the next never comes."""

    ROUND_S = 0.5

    def __init__(self, call):
        """Wrap a real call."""
        self._call = call

    async def read(self):
        """Return the responses in order, but only the first event."""
        response = await self._call.read()
        if response.events:
            await asyncio.sleep(self.ROUND_S)
            del response.events[1:]
        return response

    def __getattr__(self, name):
        return getattr(self._call, name)


def test_no_progress_is_reported_in_the_pause_after_a_slow_round(etcd, prefix, monkeypatch):
    monkeypatch.setattr(watch, "PROGRESS_INTERVAL_S", 0.05)

    async def scenario():
        async with connected(etcd.endpoint) as cluster, writing(etcd.address) as writer:
            revisions = [await writer.put(prefix + name) for name in (b"1", b"2")]
            stub = cluster.connection._member.watch
            open_stream = stub.Watch
            stub.Watch = lambda **options: SlowRound(open_stream(**options))
            async with watching(cluster, prefix, revisions[0]) as events:
                await eventually(
                    lambda: written(events) and isinstance(events[-1], WatchProgress), within_s=20
                )
        put, progress, *_ = dropwhile(lambda event: isinstance(event, WatchProgress), events)
        assert progress.seen_at - put.seen_at > SlowRound.ROUND_S / 2

    run(scenario())


def test_markers_leave_no_watchers_behind(etcd_binary, tmp_path, prefix, monkeypatch):
    monkeypatch.setattr(watch, "PROGRESS_INTERVAL_S", 0.02)

    async def scenario(server):
        async with (
            connected(server.endpoint) as cluster,
            writing(server.address) as writer,
            watching(cluster, prefix, 1) as events,
        ):
            for _ in range(5):
                revision = await writer.put(prefix[:-1] + b"0")
                await eventually(
                    lambda at=revision: events and events[-1].revision == at, within_s=20
                )
            await eventually(lambda: watchers(server) == 1, within_s=20)

    with EtcdServer(tmp_path, binary=etcd_binary) as server:
        run(scenario(server))


@pytest.mark.parametrize(
    ("is_proxied", "has_auth", "opens_watch"),
    [(True, True, False), (True, False, True), (False, True, True)],
)
def test_no_watch_is_opened_only_with_a_login_through_a_grpc_proxy(
    etcd_binary, tmp_path, is_proxied, has_auth, opens_watch
):
    """Once another client's token has expired, a new watcher makes that proxy flood etcd."""
    login = {"user": "root", "password": "secret"} if has_auth else {}

    async def scenario(server, address):
        async with writing(server.address) as writer:
            await writer.put(b"/locks/1")
            if has_auth:
                await writer.allow("root", "secret", None)
                await writer.demand_users()
        async with (
            connected(address, **login) as cluster,
            watching(cluster, b"/locks/", 1) as events,
        ):
            await eventually(lambda: events, within_s=20)
            assert (watchers(server) > own_watchers) is opens_watch
            assert isinstance(events[0], KeyPut if opens_watch else WatchGap)

    with EtcdServer(tmp_path, binary=etcd_binary) as server, GrpcProxy(server) as proxy:
        # The proxy has one watcher of its own, which tells it when etcd loses its leader.
        run(eventually(lambda: watchers(server), within_s=20))
        own_watchers = watchers(server)
        run(scenario(server, proxy.address if is_proxied else server.address))
