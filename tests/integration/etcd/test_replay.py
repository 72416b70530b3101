"""The replay of a real etcd's history is whole, or there is none."""

import pytest

from lockdoctor.etcd import replay
from tests.benchmarks.writes import leak_locks
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.servers import EtcdServer, GrpcProxy
from tests.support.eventually import run

pytestmark = pytest.mark.etcd

WRITES = 1500
"""More revisions than etcd replays in one round."""


@pytest.fixture
def server(etcd_binary, tmp_path):
    with EtcdServer(tmp_path, binary=etcd_binary) as server:
        yield server


async def lock_twice(server, writes=0):
    """Hold one key twice on one lease, with other writes between. Return the lease."""
    async with writing(server.address) as writer:
        lease_id = await writer.grant(600)
        await writer.put(b"/l/a", lease_id=lease_id)
        await writer.put(b"/l/a", b"the same hold", lease_id=lease_id)
        await writer.delete(b"/l/a")
        for _ in range(writes):
            await writer.put(b"\x00other")
        await writer.put(b"/l/a", lease_id=lease_id)
        return lease_id


async def count_holds(endpoint, lease_id, **login):
    async with connected(endpoint, **login) as cluster:
        uses = await cluster.replay_history()
    return None if uses is None else sum(lease == lease_id for lease, _ in uses)


def test_replay_has_each_hold_until_a_compaction(server):
    async def compact():
        async with writing(server.address) as writer:
            await writer.compact()

    lease_id = run(lock_twice(server, WRITES))
    assert run(count_holds(server.endpoint, lease_id)) == 2

    run(compact())
    assert run(count_holds(server.endpoint, lease_id)) is None


@pytest.mark.parametrize("span", [1, 2, 3])
def test_transaction_at_the_end_of_a_span_is_read_whole(server, monkeypatch, span):
    lease_id = run(lock_twice(server))
    for prefix in (b"/a/", b"/b/", b"/c/"):
        leak_locks(server.address, prefix, 5, lease_id)
    run(lock_twice(server))
    monkeypatch.setattr(replay, "SPAN", span)

    assert run(count_holds(server.endpoint, lease_id)) == 2 + 3 * 5


@pytest.mark.parametrize(
    ("limit", "value"), [("MAX_REVISION", 5), ("MAX_DATABASE_BYTES", 1000), ("TIMEOUT_S", 0)]
)
def test_cluster_past_a_limit_is_not_replayed(server, monkeypatch, limit, value):
    lease_id = run(lock_twice(server))
    monkeypatch.setattr(replay, limit, value)

    assert run(count_holds(server.endpoint, lease_id)) is None


def test_no_watch_is_opened_through_the_grpc_proxy(server, monkeypatch):
    lease_id = run(lock_twice(server))
    # etcd's count of watchers cannot tell: the proxy opens two of its own, soon after it starts.
    monkeypatch.setattr(replay, "KeyWatch", lambda *_: pytest.fail("a watch was opened"))

    with GrpcProxy(server) as proxy:
        assert run(count_holds(proxy.address, lease_id)) is None


def test_only_a_role_that_reads_every_key_gets_a_replay(server):
    async def enable_auth():
        async with writing(server.address) as writer:
            await writer.allow("root", "secret", None)
            await writer.allow("reader", "secret", b"/l/")
            await writer.demand_users()

    lease_id = run(lock_twice(server))
    run(enable_auth())

    counts = [
        run(count_holds(server.endpoint, lease_id, user=user, password="secret"))
        for user in ("root", "reader")
    ]

    assert counts == [2, None]
