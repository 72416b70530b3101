"""Contract tests for KeyWriter, run against both the fake writer and a real etcd."""

from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.core.interfaces import MAX_KEYS_PER_WRITE, Cluster, KeyWriter
from lockdoctor.core.locks.actions import WriteOutcome
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId, LeaseNotFound, LeaseSample
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.etcd.writer import EtcdWriter
from lockdoctor.runtime.clock import SystemClock
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.servers import EtcdServer
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock, FakeCluster
from tests.support.fakes.key_writer import FakeKeyWriter


class Backend:
    """A key writer, its cluster, and a way to write as another client."""

    def __init__(
        self,
        key_writer: KeyWriter,
        cluster: Cluster,
        put: Callable[[bytes, bytes, LeaseId], Coroutine[Any, Any, object]],
    ) -> None:
        """Store the collaborators."""
        self.key_writer = key_writer
        self.cluster = cluster
        self.put = put

    async def hold(self, key: bytes, lease_id: LeaseId = NO_LEASE, value: bytes = b"") -> LockKey:
        """Write a key as another client, and return it."""
        await self.put(key, value, lease_id)
        lock_key = await self.key_writer.key(key)
        assert lock_key is not None
        return lock_key

    async def keys_on(self, lease_id: LeaseId) -> tuple[bytes, ...] | None:
        """Return the keys attached to a lease, or None if the lease is gone."""
        (sample,) = [r async for r in self.cluster.read_leases([lease_id], with_keys=True)]
        return sample.attached_keys if isinstance(sample, LeaseSample) else None


Scenario = Callable[[Backend], Coroutine[Any, Any, None]]
ScenarioRunner = Callable[[Scenario], None]


@pytest.fixture(params=["fake", pytest.param("etcd", marks=pytest.mark.etcd)])
def run_scenario(request: pytest.FixtureRequest) -> ScenarioRunner:
    """Run a scenario against each backend."""

    @asynccontextmanager
    async def fake() -> AsyncIterator[Backend]:
        clock = FakeClock()
        cluster = FakeCluster(clock)

        async def put(key: bytes, value: bytes, lease_id: LeaseId) -> None:
            cluster.put(key, value, lease_id)

        yield Backend(FakeKeyWriter(cluster, clock), cluster, put)

    @asynccontextmanager
    async def real() -> AsyncIterator[Backend]:
        server: EtcdServer = request.getfixturevalue("etcd")
        async with connected(server.endpoint) as cluster, writing(server.address) as writer:
            key_writer = EtcdWriter(cluster.connection, SystemClock())
            yield Backend(key_writer, cluster, writer.put)

    async def run_on_backend(scenario: Scenario) -> None:
        async with (fake if request.param == "fake" else real)() as backend:
            await scenario(backend)

    return lambda scenario: run(run_on_backend(scenario))


def test_key_is_read_with_revisions_lease_and_value(
    run_scenario: ScenarioRunner, prefix: bytes
) -> None:

    async def scenario(backend: Backend) -> None:
        lease_id = await backend.key_writer.grant(60)
        lock_key = await backend.hold(prefix + b"a", lease_id, b"value")

        assert (lock_key.value, lock_key.value_size, lock_key.lease_id) == (b"value", 5, lease_id)
        assert lock_key.create_revision == lock_key.mod_revision > 1
        assert await backend.key_writer.key(prefix) is None

    run_scenario(scenario)


def test_delete_removes_the_key_but_not_its_lease_or_other_keys(
    run_scenario: ScenarioRunner, prefix: bytes
) -> None:

    async def scenario(backend: Backend) -> None:
        lease_id = await backend.key_writer.grant(60)
        hold = await backend.hold(prefix + b"a", lease_id)
        await backend.hold(prefix + b"ab", lease_id)

        written = await backend.key_writer.delete([hold])

        assert written.outcome is WriteOutcome.DONE
        assert written.asked_at <= written.answered_at
        assert await backend.keys_on(lease_id) == (prefix + b"ab",)

    run_scenario(scenario)


def test_reacquired_key_is_not_deleted_or_moved(
    run_scenario: ScenarioRunner, prefix: bytes
) -> None:
    """A session that unlocks and locks again writes the same key on the same lease."""

    async def scenario(backend: Backend) -> None:
        lease_id = await backend.key_writer.grant(60)
        old = await backend.hold(prefix, lease_id)
        await backend.key_writer.delete([old])
        new = await backend.hold(prefix, lease_id)

        assert (await backend.key_writer.delete([old])).outcome is WriteOutcome.UNMET
        assert (await backend.key_writer.move([old], NO_LEASE)).outcome is WriteOutcome.UNMET
        assert await backend.key_writer.key(prefix) == new

    run_scenario(scenario)


def test_modified_key_is_not_deleted_or_moved(run_scenario: ScenarioRunner, prefix: bytes) -> None:
    """A leader that proclaims a new value is still alive."""

    async def scenario(backend: Backend) -> None:
        lease_id = await backend.key_writer.grant(60)
        old = await backend.hold(prefix, lease_id, b"1")
        new = await backend.hold(prefix, lease_id, b"2")

        assert new.create_revision == old.create_revision
        assert (await backend.key_writer.delete([old])).outcome is WriteOutcome.UNMET
        assert (await backend.key_writer.move([old], NO_LEASE)).outcome is WriteOutcome.UNMET
        assert await backend.key_writer.key(prefix) == new

    run_scenario(scenario)


def test_write_to_a_missing_key_is_unmet(run_scenario: ScenarioRunner, prefix: bytes) -> None:

    async def scenario(backend: Backend) -> None:
        hold = await backend.hold(prefix)
        assert (await backend.key_writer.delete([hold])).outcome is WriteOutcome.DONE

        assert (await backend.key_writer.delete([hold])).outcome is WriteOutcome.UNMET
        assert (await backend.key_writer.move([hold], NO_LEASE)).outcome is WriteOutcome.UNMET

    run_scenario(scenario)


def test_delete_of_several_keys_is_atomic(run_scenario: ScenarioRunner, prefix: bytes) -> None:

    async def scenario(backend: Backend) -> None:
        kept = await backend.hold(prefix + b"a")
        changed = await backend.hold(prefix + b"b")
        await backend.hold(prefix + b"b")

        assert (await backend.key_writer.delete([kept, changed])).outcome is WriteOutcome.UNMET
        assert await backend.key_writer.key(kept.key) == kept

    run_scenario(scenario)


def test_write_accepts_keys_up_to_the_limit_and_rejects_more(
    run_scenario: ScenarioRunner, prefix: bytes
) -> None:

    async def scenario(backend: Backend) -> None:
        names = [b"%s%d" % (prefix, n) for n in range(MAX_KEYS_PER_WRITE + 1)]
        holds = [await backend.hold(name) for name in names]

        with pytest.raises(ValueError, match="in one write"):
            await backend.key_writer.delete(holds)
        assert (await backend.key_writer.move(holds[1:], NO_LEASE)).outcome is WriteOutcome.DONE
        assert (await backend.key_writer.delete(holds[:1])).outcome is WriteOutcome.DONE

    run_scenario(scenario)


def test_move_to_another_lease_and_back_keeps_value_and_create_revision(
    run_scenario: ScenarioRunner, prefix: bytes
) -> None:

    async def scenario(backend: Backend) -> None:
        old, quarantine = await backend.key_writer.grant(60), await backend.key_writer.grant(30)
        hold = await backend.hold(prefix, old, b"value")

        assert (await backend.key_writer.move([hold], quarantine)).outcome is WriteOutcome.DONE
        moved = await backend.key_writer.key(prefix)
        assert moved is not None
        assert replace(moved, mod_revision=0, version=0) == replace(
            hold, mod_revision=0, version=0, lease_id=quarantine
        )
        assert (await backend.keys_on(old), await backend.keys_on(quarantine)) == ((), (prefix,))

        assert (await backend.key_writer.move([moved], old)).outcome is WriteOutcome.DONE
        assert (await backend.keys_on(old), await backend.keys_on(quarantine)) == ((prefix,), ())

    run_scenario(scenario)


def test_move_can_detach_a_key_from_its_lease(run_scenario: ScenarioRunner, prefix: bytes) -> None:

    async def scenario(backend: Backend) -> None:
        lease_id = await backend.key_writer.grant(60)
        hold = await backend.hold(prefix, lease_id, b"value")

        assert (await backend.key_writer.move([hold], NO_LEASE)).outcome is WriteOutcome.DONE

        moved = await backend.key_writer.key(prefix)
        assert moved is not None
        assert (moved.lease_id, moved.value) == (NO_LEASE, b"value")

    run_scenario(scenario)


def test_write_to_a_revoked_lease_changes_nothing(
    run_scenario: ScenarioRunner, prefix: bytes
) -> None:

    async def scenario(backend: Backend) -> None:
        hold = await backend.hold(prefix)
        ended = await backend.key_writer.grant(60)
        await backend.key_writer.revoke(ended)

        assert (await backend.key_writer.move([hold], ended)).outcome is WriteOutcome.NO_LEASE
        missing = replace(hold, key=prefix + b"missing")
        assert (await backend.key_writer.create([missing], ended)).outcome is WriteOutcome.NO_LEASE
        assert await backend.key_writer.key(prefix) == hold
        assert await backend.key_writer.key(missing.key) is None

    run_scenario(scenario)


def test_create_succeeds_only_if_the_key_is_absent(
    run_scenario: ScenarioRunner, prefix: bytes
) -> None:
    """A client that acquired the lock in the meantime keeps it."""

    async def scenario(backend: Backend) -> None:
        lease_id = await backend.key_writer.grant(60)
        hold = await backend.hold(prefix, lease_id, b"value")
        assert (await backend.key_writer.create([hold], NO_LEASE)).outcome is WriteOutcome.UNMET
        await backend.key_writer.delete([hold])

        assert (await backend.key_writer.create([hold], lease_id)).outcome is WriteOutcome.DONE

        back = await backend.key_writer.key(prefix)
        assert back is not None
        assert (back.value, back.lease_id) == (b"value", lease_id)
        assert back.create_revision > hold.create_revision

    run_scenario(scenario)


def test_revoke_deletes_all_attached_keys(run_scenario: ScenarioRunner, prefix: bytes) -> None:

    async def scenario(backend: Backend) -> None:
        lease_id = await backend.key_writer.grant(60)
        await backend.hold(prefix + b"a", lease_id)
        await backend.hold(prefix + b"b", lease_id)

        assert (await backend.key_writer.revoke(lease_id)).outcome is WriteOutcome.DONE
        assert (await backend.key_writer.revoke(lease_id)).outcome is WriteOutcome.NO_LEASE
        assert (await backend.cluster.keys(prefix)).keys == ()
        (sample,) = [r async for r in backend.cluster.read_leases([lease_id], with_keys=True)]
        assert isinstance(sample, LeaseNotFound)

    run_scenario(scenario)
