"""Lease lookups over a real gRPC connection, also to members that hang or fail."""

import asyncio
import math
import random
import time
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from typing import Any

import grpc
import pytest

from lockdoctor.core.locks.leases import FailedSample, LeaseId, LeaseSample, NoSampleReason, hex_id
from lockdoctor.errors import ClusterTimeoutError
from lockdoctor.etcd.client import EtcdCluster, connect
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.etcd.throttle import BURST_S, INITIAL_IN_FLIGHT, MAX_CATCH_UP_S
from lockdoctor.etcd.ttl_batch import MAX_TIMEOUTS
from lockdoctor.runtime.clock import SystemClock
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.mock_member import RAFT_TERM, MockMember, serving, ttls_of
from tests.support.etcd.relay import Relay
from tests.support.etcd.servers import EtcdServer
from tests.support.eventually import eventually, run

IDS = [LeaseId(number) for number in range(0x7000, 0x7000 + 400)]


async def read(
    cluster: EtcdCluster, ids: Iterable[LeaseId] = IDS, *, with_keys: bool = False
) -> list[Any]:
    return [result async for result in cluster.read_leases(ids, with_keys=with_keys)]


@asynccontextmanager
async def connected_to(
    member: MockMember, max_rate: float = math.inf, **settings: Any
) -> AsyncIterator[EtcdCluster]:
    async with (
        serving(member) as address,
        connected(address, max_rate=max_rate, **settings) as cluster,
    ):
        yield cluster


def read_from(
    member: MockMember, ids: Iterable[LeaseId] = IDS, *, with_keys: bool = False, **settings: Any
) -> list[Any]:
    async def scenario() -> list[Any]:
        async with connected_to(member, **settings) as cluster:
            return await read(cluster, ids, with_keys=with_keys)

    return run(scenario(), within_s=30)


def assert_complete(samples: list[Any], ids: Iterable[LeaseId] = IDS) -> None:
    """Assert that each lease has exactly one sample, with the right TTLs and timestamps."""
    assert sorted(sample.lease_id for sample in samples) == sorted(ids)
    for sample in samples:
        assert isinstance(sample, LeaseSample)
        assert (sample.remaining_ttl_s, sample.granted_ttl_s) == ttls_of(sample.lease_id)
        assert sample.raft_term == RAFT_TERM
        assert sample.asked_at <= sample.answered_at


class HangingMember(MockMember):
    """Never answers about some leases, and records when the client gives those lookups up."""

    def __init__(self, hanging: Iterable[LeaseId]) -> None:
        super().__init__()
        self.hanging = set(hanging)
        self.given_up: set[int] = set()

    async def on_lookup(self, lookup: Any, context: Any) -> None:
        if lookup.ID in self.hanging:
            context.add_done_callback(lambda _: self.given_up.add(lookup.ID))
            await asyncio.Event().wait()


def test_each_lease_is_requested_once_from_a_member_with_a_leader() -> None:
    leader_flags = set()

    class Member(MockMember):
        async def on_lookup(self, _lookup: Any, context: Any) -> None:
            leader_flags.add(dict(context.invocation_metadata()).get("hasleader"))

    member = Member()
    samples = read_from(member)

    assert_complete(samples)
    assert sorted(member.lookups) == [(lease_id, False) for lease_id in IDS]
    assert {sample.attached_keys for sample in samples} == {None}
    assert leader_flags == {"true"}


class DenyingMember(MockMember):
    """Denies the keys of every nth lease."""

    def __init__(self, one_in: int) -> None:
        super().__init__()
        self.one_in = one_in

    async def on_lookup(self, lookup: Any, context: Any) -> None:
        if lookup.keys and lookup.ID % self.one_in == 0:
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, "etcdserver: permission denied")


@pytest.mark.parametrize(("one_in", "count"), [(1, 1), (1, 400), (2, 400)])
def test_denied_lookup_is_repeated_without_keys(one_in: int, count: int) -> None:
    samples = read_from(DenyingMember(one_in), IDS[:count], with_keys=True)

    assert_complete(samples, IDS[:count])
    for sample in samples:
        assert sample.attached_keys == ((b"a", b"b") if sample.lease_id % one_in else None)


@pytest.mark.parametrize("is_denied", [False, True])
def test_requests_stay_within_the_rate_limit(*, is_denied: bool) -> None:
    per_s = 500
    member = DenyingMember(1) if is_denied else MockMember()

    async def scenario() -> float:
        async with connected_to(member, per_s) as cluster:
            started_at = time.monotonic()
            await read(cluster, with_keys=True)
            await read(cluster, IDS[:1])  # waits until all earlier requests are paid for
            return time.monotonic() - started_at

    took_s = run(scenario(), within_s=30)

    assert len(member.lookups) == len(IDS) * (2 if is_denied else 1) + 1
    assert len(member.lookups) <= (took_s + MAX_CATCH_UP_S + BURST_S) * per_s + 2


class JumpingClock(SystemClock):
    """A clock that jumps ahead on every call, so no two calls return the same time."""

    def __init__(self) -> None:
        """Start at the system time."""
        super().__init__()
        self._steps = random.Random(7)  # noqa: S311
        self._hurry_s = 0.0

    def now(self) -> float:
        """Return seconds since the Unix epoch."""
        self._hurry_s += self._steps.uniform(0, 0.001)
        return super().now() + self._hurry_s


def test_rate_limit_that_clears_between_two_clock_reads_does_not_stall() -> None:

    async def scenario() -> None:
        async with serving(MockMember()) as address:
            settings = ConnectionSettings(endpoints=(address,))
            async with await connect(settings, JumpingClock(), 100) as cluster:
                assert_complete(await read(cluster))

    run(scenario(), within_s=30)


def test_result_is_not_held_back_while_the_next_lookup_waits_for_the_rate_limit() -> None:

    async def scenario() -> None:
        member = MockMember()
        async with connected_to(member, max_rate=1 / 3600) as cluster:
            samples = cluster.read_leases(IDS, with_keys=False)
            assert_complete([await samples.__anext__()], IDS[:1])
            await samples.aclose()  # type: ignore[attr-defined]  # it is a generator
        assert len(member.lookups) == 1

    run(scenario(), within_s=30)


def test_retried_lookup_has_the_timestamps_of_the_attempt_that_succeeded() -> None:
    clock = SystemClock()
    failed_at: dict[int, float] = {}

    class Member(MockMember):
        async def on_lookup(self, lookup: Any, context: Any) -> None:
            if lookup.ID % 10 == 3 and lookup.ID not in failed_at:
                failed_at[lookup.ID] = clock.now()
                await context.abort(grpc.StatusCode.UNAVAILABLE, "etcdserver: leader changed")

    async def scenario() -> list[Any]:
        async with (
            serving(Member()) as address,
            await connect(ConnectionSettings(endpoints=(address,)), clock) as cluster,
        ):
            return await read(cluster)

    samples = run(scenario(), within_s=30)

    assert_complete(samples)
    assert len(failed_at) == len(IDS) // 10
    assert all(sample.asked_at >= failed_at.get(sample.lease_id, 0) for sample in samples)


@pytest.mark.parametrize("cut_at", [1, INITIAL_IN_FLIGHT, 200])
def test_broken_connection_neither_loses_nor_duplicates_samples(cut_at: int) -> None:
    class Member(MockMember):
        relay: Relay

        async def on_lookup(self, _lookup: Any, _context: Any) -> None:
            if len(self.lookups) == cut_at:
                self.relay.cut()

    member = Member()

    async def scenario() -> None:
        async with serving(member) as address:
            with Relay(address) as member.relay:
                async with connected(member.relay.address) as cluster:
                    assert_complete(await read(cluster))

    run(scenario(), within_s=30)
    assert len(member.lookups) > len(IDS)


def test_silent_member_raises_a_cluster_timeout() -> None:
    with pytest.raises(ClusterTimeoutError, match="timed out"):
        read_from(HangingMember(IDS), command_timeout_s=0.4)


def test_few_unanswered_lookups_time_out_alone() -> None:
    lost = IDS[: MAX_TIMEOUTS - 4]

    results = read_from(HangingMember(lost), command_timeout_s=1.5)

    failed = {r.lease_id: r.reason for r in results if isinstance(r, FailedSample)}
    assert failed == dict.fromkeys(lost, NoSampleReason.TIMED_OUT)
    assert_complete([r for r in results if r.lease_id not in failed], set(IDS) - set(lost))


def test_rejected_token_is_renewed_once_for_all_lookups() -> None:
    class Member(MockMember):
        async def on_lookup(self, _lookup: Any, context: Any) -> None:
            if dict(context.invocation_metadata())["token"] == "token-1":
                text = "etcdserver: invalid auth token"
                await context.abort(grpc.StatusCode.UNAUTHENTICATED, text)

    member = Member()

    assert_complete(read_from(member, user="root", password="secret"))
    assert member.token_count == 2


def test_concurrent_reads_are_independent() -> None:

    async def scenario() -> None:
        async with connected_to(MockMember()) as cluster:
            first = cluster.read_leases(IDS, with_keys=False)
            begun = [await first.__anext__()]
            abandoned = cluster.read_leases(IDS, with_keys=False)
            assert await abandoned.__anext__()
            await abandoned.aclose()  # type: ignore[attr-defined]  # it is a generator
            assert_complete(await read(cluster))
            assert_complete(begun + [sample async for sample in first])

    run(scenario(), within_s=30)


def test_slow_consumer_does_not_widen_the_timestamps_of_samples() -> None:
    class SkippingClock(SystemClock):
        skipped_s = 0.0

        def now(self) -> float:
            return super().now() + self.skipped_s

    async def scenario() -> None:
        clock, member, ids = SkippingClock(), MockMember(), IDS[:INITIAL_IN_FLIGHT]
        async with (
            serving(member) as address,
            await connect(ConnectionSettings(endpoints=(address,)), clock) as cluster,
        ):
            idle_count = len(asyncio.all_tasks())  # each call has a task, here and in the member
            samples = cluster.read_leases(ids, with_keys=False)
            first = await samples.__anext__()
            await eventually(lambda: len(asyncio.all_tasks()) <= idle_count, within_s=10)
            resumed_at = clock.now()
            clock.skipped_s = 3600
            rest: list[Any] = [sample async for sample in samples]
        assert_complete([first, *rest], ids)
        assert max(sample.answered_at for sample in rest) <= resumed_at

    run(scenario(), within_s=30)


def test_failed_lookup_names_its_lease() -> None:
    class Member(MockMember):
        async def on_lookup(self, lookup: Any, context: Any) -> None:
            if IDS[3] == lookup.ID:
                await context.abort(grpc.StatusCode.DATA_LOSS, "odd")

    (failed,) = (result for result in read_from(Member()) if isinstance(result, FailedSample))

    assert f"look up lease {hex_id(IDS[3])}" in str(failed.reason)


def test_canceled_read_gives_up_its_lookups_and_keeps_the_connection() -> None:
    """Ctrl-C cancels a read that hangs."""

    async def scenario() -> None:
        member = HangingMember(IDS)
        async with connected_to(member, command_timeout_s=3600.0) as cluster:
            reading = asyncio.ensure_future(read(cluster))
            await eventually(lambda: len(member.lookups) == INITIAL_IN_FLIGHT, within_s=10)
            reading.cancel()
            await eventually(lambda: len(member.given_up) == INITIAL_IN_FLIGHT, within_s=10)
            member.hanging.clear()
            assert_complete(await read(cluster))
            assert reading.cancelled()

    run(scenario(), within_s=30)


@pytest.mark.etcd
def test_successful_lookup_needs_no_task_besides_that_of_grpc(etcd: EtcdServer) -> None:
    """With a second task each, two cores cannot sample 100,000 leases within a check's timeout."""
    task_count = 0

    def create_task(loop: Any, coroutine: Any, **options: Any) -> asyncio.Task[Any]:
        nonlocal task_count
        task_count += 1
        return asyncio.Task(coroutine, loop=loop, **options)

    async def scenario() -> None:
        async with connected(etcd.endpoint) as cluster:
            asyncio.get_running_loop().set_task_factory(create_task)
            assert len(await read(cluster)) == len(IDS)
            assert task_count <= len(IDS)

    run(scenario(), within_s=30)


@pytest.mark.etcd
def test_sample_timestamps_bound_the_true_lease_deadline(etcd: EtcdServer) -> None:

    async def scenario() -> None:
        async with (
            connected(etcd.endpoint, max_rate=1e9) as cluster,
            writing(etcd.address) as writer,
        ):
            clock_started = await cluster.status()
            leases = [await writer.grant(30) for _ in range(200)]
            granted_by = (await cluster.status()).asked_at
            async for sample in cluster.read_leases(leases, with_keys=False):
                assert isinstance(sample, LeaseSample)
                assert sample.asked_at + sample.remaining_ttl_s <= granted_by + 30
                latest = sample.answered_at + sample.remaining_ttl_s + 1
                assert latest >= clock_started.answered_at + 30

    run(scenario())
