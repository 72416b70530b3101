"""Reads and watches through etcd's gRPC proxy, nginx and HAProxy."""

import asyncio
import random

import pytest

from lockdoctor.core.inference.watch_events import KeyPut, WatchGap
from lockdoctor.core.locks.policy import Policy
from lockdoctor.etcd import watch
from lockdoctor.etcd.protos import prefix_range, rpc
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.load_balancers import BALANCERS, load_balancer
from tests.support.etcd.servers import GrpcProxy
from tests.support.eventually import eventually, run

pytestmark = pytest.mark.etcd


@pytest.fixture(scope="module")
def proxy(etcd):
    with GrpcProxy(etcd) as started:
        yield started


async def fill(writer, prefix, count, value):
    lease_id = await writer.grant(600)
    names = [prefix + b"%05d" % number for number in range(count)]
    for first in range(0, count, 100):
        await writer.put_all(names[first : first + 100], lease_id, value)
    return names


def after_each_range(cluster, hook):
    """Await hook(request, response) after every Range that the cluster sends."""
    stub = cluster.connection._member.kv
    send = stub.Range

    async def hooked(request, **options):
        response = await send(request, **options)
        await hook(request, response)
        return response

    stub.Range = hooked


def test_reads_of_unchanged_keys_are_not_cached_by_the_grpc_proxy(etcd, proxy, prefix):
    """A cached request, repeated as serializable, would be answered with an old header."""
    requests = []

    async def record(request, _response):
        requests.append(request)

    async def scenario():
        async with connected(proxy.address) as cluster, writing(etcd.address) as writer:
            names = await fill(writer, prefix, 700, b"v" * 500)
            await cluster.status()
            after_each_range(cluster, record)
            snapshot = await cluster.keys(prefix, Policy().may_matter)
            assert [key.key for key in snapshot.keys] == names
            assert await cluster.count_keys(prefix) == len(names)
            await cluster.read_revision(prefix)
            revision = await writer.put(prefix[:-1] + b"0")
        assert len(requests) > 4
        async with writing(proxy.address) as client:
            for request in requests:
                request.serializable = True
                assert (await client.kv.Range(request)).header.revision >= revision

    run(scenario())


@pytest.mark.parametrize("seed", range(6))
def test_keys_that_change_between_pages_are_read_at_the_first_revision(etcd, proxy, prefix, seed):
    """The result equals one direct read at that revision, and only small responses are cached."""
    rng = random.Random(seed)  # noqa: S311
    cached_sizes = []

    async def scenario():
        async with connected(proxy.address) as cluster, writing(etcd.address) as writer:
            names = await fill(writer, prefix, 700, b"v" * 100)

            async def change_keys(request, response):
                if request.revision > 0:
                    cached_sizes.append(response.ByteSize())
                    return
                for name in rng.sample(names, 3):
                    await writer.put(rng.choice([name, name + b"-new"]), b"changed")
                for name in rng.sample(names, 3):
                    await writer.delete(name)
                first = rng.randrange(len(names))
                end = prefix_range(prefix)[1] if seed % 2 else prefix + b"%05d" % (first + 150)
                await writer.kv.DeleteRange(rpc.DeleteRangeRequest(key=names[first], range_end=end))

            after_each_range(cluster, change_keys)
            snapshot = await cluster.keys(prefix)
            start, end = prefix_range(prefix)
            direct = await writer.kv.Range(
                rpc.RangeRequest(key=start, range_end=end, revision=snapshot.revision)
            )

        assert len(direct.kvs) == len(names)
        assert [(key.key, key.mod_revision, key.value) for key in snapshot.keys] == [
            (key.key, key.mod_revision, key.value) for key in direct.kvs
        ]
        assert 0 < max(cached_sizes) < 12 << 10

    run(scenario())


def test_oldest_key_read_bypasses_the_proxy_cache(etcd, proxy, prefix):
    async def scenario():
        async with connected(proxy.address) as cluster, writing(etcd.address) as writer:
            await writer.put(prefix + b"b")
            revision = await writer.put(prefix + b"a")
            for _ in range(2):
                newest = await writer.put(prefix[:-1] + b"0")
                snapshot = await cluster.oldest_keys(prefix, revision, limit=2)
                assert [key.key for key in snapshot.keys] == [prefix + b"b", prefix + b"a"]
                assert snapshot.revision >= newest

    run(scenario())


def test_grpc_proxy_is_detected_and_plain_etcd_is_not(etcd, proxy):
    async def is_proxy(address):
        async with connected(address) as cluster:
            return await cluster.connection.is_grpc_proxy()

    assert run(is_proxy(proxy.address))
    assert not run(is_proxy(etcd.address))


@pytest.mark.parametrize("name", BALANCERS)
def test_idle_watch_survives_a_balancer_timeout_and_compaction(
    etcd, tmp_path, prefix, name, monkeypatch
):
    """The balancer resets the silent stream, and etcd has compacted the prefix's last event."""
    monkeypatch.setattr(watch, "PROGRESS_INTERVAL_S", 0.1)
    monkeypatch.setattr(watch, "CONFIRM_S", 0.2)

    async def scenario(address):
        async with connected(address) as cluster, writing(etcd.address) as writer:
            stub, streams, events = cluster.connection._member.watch, [], []
            open_stream = stub.Watch
            stub.Watch = lambda **options: streams.append(open_stream(**options)) or streams[-1]
            revision = await writer.put(prefix + b"1")
            key_watch = watch.KeyWatch(cluster.connection, cluster._clock, prefix, revision)

            async def collect():
                async for event in key_watch.events():
                    events.append(event)  # noqa: PERF401  # read while it grows

            def written():
                assert not task.done(), task.exception()
                return [event.key.key for event in events if isinstance(event, KeyPut)]

            task = asyncio.ensure_future(collect())
            await eventually(written, within_s=20)
            for _ in range(3):
                revision = await writer.put(prefix[:-1] + b"0")
            await eventually(lambda: written() and key_watch._next_revision > revision, within_s=20)
            await writer.compact()
            opened = len(streams)
            await eventually(lambda: written() and len(streams) > opened, within_s=20)
            await writer.put(prefix + b"2")
            await eventually(lambda: len(written()) > 1, within_s=20)

            assert written() == [prefix + b"1", prefix + b"2"]
            assert not any(isinstance(event, WatchGap) for event in events)
            task.cancel()
            await asyncio.wait({task})

    with load_balancer(name, etcd, tmp_path, timeout_s=2) as address:
        run(scenario(address))


@pytest.mark.slow
@pytest.mark.parametrize("name", BALANCERS)
def test_leases_are_read_across_the_balancer_request_limit(etcd, tmp_path, name):
    """By default, nginx closes a connection after 1,000 requests."""

    async def scenario(address):
        async with connected(address) as cluster, writing(etcd.address) as writer:
            lease_ids = [await writer.grant(120) for _ in range(1200)]
            samples = [sample async for sample in cluster.read_leases(lease_ids, with_keys=False)]
        assert [sample.granted_ttl_s for sample in samples] == [120] * len(lease_ids)

    with load_balancer(name, etcd, tmp_path, timeout_s=20) as address:
        run(scenario(address))
