"""Contract tests for Cluster, run against both the fake cluster and a real etcd."""

# The write methods are documented on Writer.
import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any, Protocol

import grpc
import grpc.aio
import pytest

from lockdoctor.core.inference.watch_events import (
    KeyDeleted,
    KeyPut,
    WatchEvent,
    WatchGap,
    WatchProgress,
)
from lockdoctor.core.interfaces import Clock, Cluster
from lockdoctor.core.locks.leases import FailedSample, LeaseId, LeaseNotFound, LeaseSample, Sample
from lockdoctor.etcd.client import connect
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.runtime.clock import SystemClock
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.servers import EtcdServer
from tests.support.etcd.writer import Writer
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock, FakeCluster


class Backend(Protocol):
    """A cluster to read from, with methods to write to it."""

    @property
    def cluster(self) -> Cluster: ...
    @property
    def clock(self) -> Clock: ...
    async def grant(self, ttl_s: int) -> LeaseId: ...
    async def put(self, key: bytes, value: bytes = b"", lease_id: int = 0) -> int: ...
    async def delete(self, key: bytes) -> None: ...
    async def revoke(self, lease_id: LeaseId) -> None: ...
    async def keep_alive(self, lease_id: LeaseId) -> None: ...
    async def compact(self) -> None: ...


class FakeBackend:
    """The fake cluster."""

    def __init__(self) -> None:
        self.clock = FakeClock()
        self.cluster = FakeCluster(self.clock)

    async def grant(self, ttl_s: int) -> LeaseId:
        return self.cluster.grant(ttl_s)

    async def put(self, key: bytes, value: bytes = b"", lease_id: int = 0) -> int:
        return self.cluster.put(key, value, LeaseId(lease_id)).mod_revision

    async def delete(self, key: bytes) -> None:
        self.cluster.delete(key)

    async def revoke(self, lease_id: LeaseId) -> None:
        self.cluster.revoke(lease_id)

    async def keep_alive(self, lease_id: LeaseId) -> None:
        self.cluster.keep_alive(lease_id)

    async def compact(self) -> None:
        self.cluster.compact()


class RealBackend(Writer):
    """A real etcd server."""

    def __init__(self, cluster: Cluster, clock: Clock, channel: grpc.aio.Channel) -> None:
        super().__init__(channel)
        self.cluster = cluster
        self.clock = clock


Scenario = Callable[[Backend], Coroutine[Any, Any, None]]
ScenarioRunner = Callable[[Scenario], None]


REAL = pytest.param("etcd", marks=pytest.mark.etcd)


@pytest.fixture(params=["fake", REAL])
def run_scenario(request: pytest.FixtureRequest) -> ScenarioRunner:
    """Return a function that runs a scenario against the fixture's backend."""

    @asynccontextmanager
    async def fake() -> AsyncIterator[Backend]:
        yield FakeBackend()

    @asynccontextmanager
    async def real() -> AsyncIterator[Backend]:
        server: EtcdServer = request.getfixturevalue("etcd")
        clock = SystemClock()
        settings = ConnectionSettings(endpoints=(server.endpoint,))
        cluster = await connect(settings, clock)
        async with grpc.aio.insecure_channel(server.address) as channel:
            yield RealBackend(cluster, clock, channel)
        await cluster.close()
        assert cluster.notes == []

    async def run_on_backend(scenario: Scenario) -> None:
        async with (fake if request.param == "fake" else real)() as backend:
            await scenario(backend)

    return lambda scenario: run(run_on_backend(scenario))


async def read(backend: Backend, *lease_ids: int, with_keys: bool = True) -> list[Any]:
    ids = [LeaseId(number) for number in lease_ids]
    return [answer async for answer in backend.cluster.read_leases(ids, with_keys=with_keys)]


@contextmanager
def watching(backend: Backend, prefix: bytes, from_revision: int) -> Iterator[list[WatchEvent]]:
    """Collect watch events for the duration of the block."""
    events: list[WatchEvent] = []

    async def collect() -> None:
        async for event in backend.cluster.watch(prefix, from_revision):
            events.append(event)  # noqa: PERF401  # the test reads the list concurrently

    task = asyncio.ensure_future(collect())
    try:
        yield events
    finally:
        task.cancel()


async def until(backend: Backend, holds: Callable[[], bool]) -> None:
    """Wait for a condition, using the backend's clock."""
    deadline = backend.clock.now() + 20
    while not holds():
        assert backend.clock.now() < deadline
        await backend.clock.sleep(0.02)


def test_status_of_a_single_member_shows_it_as_leader(run_scenario: ScenarioRunner) -> None:

    async def scenario(backend: Backend) -> None:
        before = backend.clock.now()
        status = await backend.cluster.status()

        assert before <= status.asked_at <= status.answered_at <= backend.clock.now()
        assert status.leader_id == status.member_id != 0
        assert status.cluster_id != 0
        assert status.raft_term >= 2
        assert status.revision >= 1
        assert status.version.startswith("3.")
        assert status.endpoint

    run_scenario(scenario)


def test_member_list_includes_the_responding_member(run_scenario: ScenarioRunner) -> None:

    async def scenario(backend: Backend) -> None:
        status = await backend.cluster.status()

        assert status.member_id in await backend.cluster.members()

    run_scenario(scenario)


def test_keys_are_sorted_with_revisions_lease_and_value(
    run_scenario: ScenarioRunner, prefix: bytes
) -> None:

    async def scenario(backend: Backend) -> None:
        lease_id = await backend.grant(60)
        await backend.put(prefix + b"b", b"value", lease_id)
        created = await backend.put(prefix + b"a")
        modified = await backend.put(prefix + b"a", b"again")
        await backend.put(prefix[:-1] + b"0", b"beside")

        snapshot = await backend.cluster.keys(prefix)

        first, second = snapshot.keys
        assert (first.key, first.value, first.version) == (prefix + b"a", b"again", 2)
        assert (first.create_revision, first.mod_revision) == (created, modified)
        assert not first.has_lease
        assert (second.key, second.lease_id) == (prefix + b"b", lease_id)
        assert snapshot.revision >= modified
        assert snapshot.raft_term >= 2
        assert snapshot.asked_at <= snapshot.answered_at

    run_scenario(scenario)


def test_empty_prefix_matches_every_key(run_scenario: ScenarioRunner, prefix: bytes) -> None:

    async def scenario(backend: Backend) -> None:
        await backend.put(b"\xff\xff" + prefix)
        await backend.put(b"\x00" + prefix)

        keys = {key.key for key in (await backend.cluster.keys(b"")).keys}

        assert {b"\xff\xff" + prefix, b"\x00" + prefix} <= keys

    run_scenario(scenario)


@pytest.mark.parametrize("end", [b"\xff", b"\xff\xff", b"\x00", b"\n[red]\x1b[31m", "ü".encode()])
def test_prefix_may_contain_arbitrary_bytes(
    run_scenario: ScenarioRunner, prefix: bytes, end: bytes
) -> None:

    async def scenario(backend: Backend) -> None:
        inside = [prefix + end, prefix + end + b"\x00", prefix + end + b"\xff"]
        for key in [*inside, prefix, prefix + b"\x01"]:
            await backend.put(key)

        snapshot = await backend.cluster.keys(prefix + end)

        assert [key.key for key in snapshot.keys] == sorted(inside)

    run_scenario(scenario)


def test_long_value_is_truncated_and_keeps_its_size(
    run_scenario: ScenarioRunner, prefix: bytes
) -> None:

    async def scenario(backend: Backend) -> None:
        await backend.put(prefix, b"v" * (1 << 20))

        (key,) = (await backend.cluster.keys(prefix)).keys

        assert (key.value, key.value_size) == (b"v" * 4096, 1 << 20)

    run_scenario(scenario)


def test_prefix_without_keys_returns_no_keys(run_scenario: ScenarioRunner, prefix: bytes) -> None:

    async def scenario(backend: Backend) -> None:
        assert (await backend.cluster.keys(prefix)).keys == ()

    run_scenario(scenario)


def test_lease_list_includes_keyless_but_not_revoked_leases(
    run_scenario: ScenarioRunner, prefix: bytes
) -> None:

    async def scenario(backend: Backend) -> None:
        keyless, keyed, ended = [await backend.grant(60) for _ in range(3)]
        await backend.put(prefix, lease_id=keyed)
        await backend.revoke(ended)

        listed = await backend.cluster.leases()

        assert {keyless, keyed} <= listed.lease_ids
        assert ended not in listed.lease_ids
        assert listed.asked_at <= listed.answered_at

    run_scenario(scenario)


def test_lease_sample_has_the_ttl_and_sorted_attached_keys(
    run_scenario: ScenarioRunner, prefix: bytes
) -> None:

    async def scenario(backend: Backend) -> None:
        lease_id = await backend.grant(60)
        for name in (b"c", b"a", b"b"):
            await backend.put(prefix + name, lease_id=lease_id)
        await backend.put(prefix + b"b")

        (sample,) = await read(backend, lease_id)

        assert isinstance(sample, LeaseSample)
        assert sample.granted_ttl_s == 60
        assert 50 <= sample.remaining_ttl_s <= 59
        assert sample.attached_keys == (prefix + b"a", prefix + b"c")
        assert sample.raft_term >= 2
        assert sample.asked_at <= sample.answered_at

    run_scenario(scenario)


def test_attached_keys_are_none_unless_requested(
    run_scenario: ScenarioRunner, prefix: bytes
) -> None:

    async def scenario(backend: Backend) -> None:
        lease_id = await backend.grant(60)
        await backend.put(prefix, lease_id=lease_id)

        (without,) = await read(backend, lease_id, with_keys=False)
        await backend.delete(prefix)
        (keyless,) = await read(backend, lease_id, with_keys=True)

        assert (without.attached_keys, keyless.attached_keys) == (None, ())

    run_scenario(scenario)


def test_short_ttl_is_raised_to_two_seconds(run_scenario: ScenarioRunner) -> None:
    """The minimum TTL in etcd is 1.5 election timeouts."""

    async def scenario(backend: Backend) -> None:
        (sample,) = await read(backend, await backend.grant(1))

        assert sample.granted_ttl_s == 2

    run_scenario(scenario)


def test_unknown_or_negative_lease_id_is_not_found(run_scenario: ScenarioRunner) -> None:

    async def scenario(backend: Backend) -> None:
        samples = await read(backend, 0x7777, -7)

        assert {sample.lease_id for sample in samples} == {0x7777, -7}
        assert all(isinstance(sample, LeaseNotFound) for sample in samples)

    run_scenario(scenario)


def test_lease_without_keepalive_expires_with_its_keys(
    run_scenario: ScenarioRunner, prefix: bytes
) -> None:

    async def scenario(backend: Backend) -> None:
        started_at = backend.clock.now()
        lease_id = await backend.grant(2)
        await backend.put(prefix, lease_id=lease_id)
        answers: list[Sample | FailedSample] = []

        while not answers or not isinstance(answers[-1], LeaseNotFound):
            answers += await read(backend, lease_id)
            await backend.clock.sleep(0.1)

        alive = [answer for answer in answers if isinstance(answer, LeaseSample)]
        assert alive
        assert all(answer.remaining_ttl_s <= 1 for answer in alive)
        assert answers[-1].answered_at >= started_at + 1.9
        assert (await backend.cluster.keys(prefix)).keys == ()

    run_scenario(scenario)


def test_keepalive_resets_the_remaining_ttl(run_scenario: ScenarioRunner) -> None:
    """The server rounds down, so the remaining TTL stays below the granted TTL."""

    async def scenario(backend: Backend) -> None:
        lease_id = await backend.grant(5)
        await backend.clock.sleep(2.1)
        (before,) = await read(backend, lease_id)
        await backend.keep_alive(lease_id)
        (after,) = await read(backend, lease_id)

        assert before.remaining_ttl_s <= 2
        assert after.remaining_ttl_s > before.remaining_ttl_s
        assert after.remaining_ttl_s <= 4
        assert after.raft_term == before.raft_term

    run_scenario(scenario)


@pytest.mark.etcd
def test_lease_with_megabytes_of_keys_is_read_whole(etcd: EtcdServer, prefix: bytes) -> None:
    keys = sorted(prefix + b"k" * 200 + b"%05d" % number for number in range(10_000))

    async def scenario() -> None:
        async with writing(etcd.address) as writer:
            lease_id = await writer.grant(60)
            for start in range(0, len(keys), 100):
                await writer.put_all(keys[start : start + 100], lease_id)
            async with connected(etcd.endpoint) as cluster:
                ids = [*map(LeaseId, range(1, 50)), lease_id, *map(LeaseId, range(50, 99))]
                samples = [a async for a in cluster.read_leases(ids, with_keys=True)]
                assert len(samples) == 99
                (sample,) = [a for a in samples if isinstance(a, LeaseSample)]
                assert sample.attached_keys == tuple(keys)
                assert cluster.notes == []
            await writer.revoke(lease_id)

    run(scenario())


def test_every_requested_lease_gets_exactly_one_result(run_scenario: ScenarioRunner) -> None:

    async def scenario(backend: Backend) -> None:
        ids = [await backend.grant(60) for _ in range(5)] + [LeaseId(n) for n in range(1, 500)]

        samples = await read(backend, *ids)

        assert sorted(sample.lease_id for sample in samples) == sorted(ids)

    run_scenario(scenario)


def test_cluster_stays_usable_after_closing_read_leases_early(
    run_scenario: ScenarioRunner,
) -> None:

    async def scenario(backend: Backend) -> None:
        answers = backend.cluster.read_leases(map(LeaseId, range(1, 200)), with_keys=False)
        assert await answers.__anext__()
        await answers.aclose()  # type: ignore[attr-defined]  # both are generators

        assert await backend.cluster.status()

    run_scenario(scenario)


def test_watch_delivers_past_and_new_events_in_order(
    run_scenario: ScenarioRunner, prefix: bytes
) -> None:

    async def scenario(backend: Backend) -> None:
        lease_id = await backend.grant(60)
        first = await backend.put(prefix + b"a", b"1", lease_id)
        with watching(backend, prefix, first) as events:
            await backend.put(prefix[:-1] + b"0")
            second = await backend.put(prefix + b"a", b"2", lease_id)
            await backend.put(prefix + b"b", lease_id=lease_id)
            await backend.delete(prefix + b"b")
            await backend.revoke(lease_id)
            await until(backend, lambda: sum(isinstance(e, KeyDeleted) for e in events) == 2)

        changes = [event for event in events if isinstance(event, KeyPut | KeyDeleted)]
        assert [event.revision for event in changes] == sorted(event.revision for event in changes)
        put_1, put_2, put_3, deleted_1, deleted_2 = changes
        assert isinstance(put_1, KeyPut)
        assert isinstance(put_2, KeyPut)
        assert isinstance(put_3, KeyPut)
        assert (put_1.key.value, put_1.revision, put_1.key.lease_id) == (b"1", first, lease_id)
        assert (put_2.key.value, put_2.revision) == (b"2", second)
        assert put_2.key.create_revision == first
        assert put_3.key.key == prefix + b"b"
        assert (deleted_1.key, deleted_2.key) == (prefix + b"b", prefix + b"a")

    run_scenario(scenario)


def test_idle_watch_reports_progress_past_unrelated_writes(
    run_scenario: ScenarioRunner, prefix: bytes
) -> None:

    async def scenario(backend: Backend) -> None:
        beside = await backend.put(prefix[:-1] + b"0")
        with watching(backend, prefix, beside + 1) as events:
            await until(
                backend,
                lambda: any(
                    isinstance(event, WatchProgress) and event.revision >= beside
                    for event in events
                ),
            )

    run_scenario(scenario)


def test_watch_from_a_compacted_revision_reports_a_gap_and_continues(
    run_scenario: ScenarioRunner, prefix: bytes
) -> None:

    async def scenario(backend: Backend) -> None:
        first = await backend.put(prefix + b"a")
        await backend.put(prefix + b"a")
        await backend.put(prefix + b"a")
        await backend.compact()
        with watching(backend, prefix, first) as events:
            await until(backend, lambda: bool(events))
            await backend.put(prefix + b"b")
            await until(
                backend,
                lambda: any(isinstance(e, KeyPut) and e.key.key == prefix + b"b" for e in events),
            )

        assert isinstance(events[0], WatchGap)

    run_scenario(scenario)
