"""Waits outside the prefix on a real etcd, whose versions differ in what a listing leaves out."""

import time

import pytest

from tests.support.commands.revoke import Operator
from tests.support.etcd.connections import connected, writing
from tests.support.eventually import run

pytestmark = pytest.mark.etcd

NOW_NS = time.time_ns()


@pytest.mark.parametrize(
    ("ahead", "own", "value", "is_waiting"),
    [
        ("{:x}", "{:x}", b"", True),
        ("eu/{:x}", "{:x}", b"", True),
        ("locks/{}", "locks/{}", b"{}", True),
        (f"read/{NOW_NS}", f"write/{NOW_NS + 1}", b"", True),
        (f"read/{NOW_NS}", f"read/{NOW_NS + 1}", b"", False),
        ("{:x}", "{:x}", b"candidate", False),
    ],
    ids=["mutex", "nested", "vitess", "writer", "second reader", "election"],
)
def test_plan_names_the_lock_that_a_holder_waits_for(
    etcd, prefix, tmp_path, ahead, own, value, is_waiting
):
    async def queue():
        async with writing(etcd.address) as writer:
            blocker, worker = await writer.grant(600), await writer.grant(600)
            await writer.put(prefix + b"pay/orders/%x" % worker, b"", worker)
            for key, lease in ((ahead, blocker), (own, worker)):
                await writer.put(prefix + b"stock/" + key.format(lease).encode(), value, lease)

    run(queue())
    flags = "--window=0", "--whole-prefix", "--how=release", "--dry-run"

    plan = Operator(tmp_path, etcd.endpoint).here("--prefix", prefix + b"pay/", *flags)

    screen = " ".join(plan.stdout.split())
    awaited = f"{prefix.decode()}stock"
    assert "(lease" in screen
    assert (f"Its session also queues for {awaited}" in screen) == is_waiting
    assert ("so the holder may only be waiting." in screen) == is_waiting


def test_listing_of_a_queue_returns_the_oldest_names_without_values(etcd, prefix):
    async def list_names():
        async with writing(etcd.address) as writer, connected(etcd.endpoint) as cluster:
            for name in (b"c", b"a", b"b"):
                await writer.put(prefix + name, b"secret")
            return (await cluster.oldest_keys(prefix, 0, 2, keys_only=True)).keys

    keys = run(list_names())

    assert [(key.key, key.value) for key in keys] == [(prefix + b"c", b""), (prefix + b"a", b"")]


def test_count_at_the_creation_of_a_key_leaves_out_later_keys(etcd, prefix):
    async def count_then_and_now():
        async with writing(etcd.address) as writer, connected(etcd.endpoint) as cluster:
            for name in (b"lock", b"items/1"):
                await writer.put(prefix + name, b"")
            (oldest,) = (await cluster.oldest_keys(prefix, 0)).keys
            then = await cluster.count_keys(prefix, revision=oldest.create_revision)
            return then, await cluster.count_keys(prefix)

    assert run(count_then_and_now()) == (1, 2)
