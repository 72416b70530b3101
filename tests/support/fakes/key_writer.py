"""A KeyWriter for the fake cluster, with fault injection at every step."""

from collections.abc import Callable, Sequence

from msgspec.structs import replace

from lockdoctor.core.interfaces import MAX_KEYS_PER_WRITE
from lockdoctor.core.locks.actions import WriteOutcome, WriteResult
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.errors import AccessDeniedError, ClusterError, WrongClusterError
from tests.support.fakes.cluster import FakeClock, FakeCluster

Act = Callable[[], WriteOutcome]


class FakeKeyWriter:
    """
    A KeyWriter that writes to a FakeCluster.

    Steps are named after the methods. Set the public attributes to inject faults.
    """

    def __init__(self, cluster: FakeCluster, clock: FakeClock) -> None:
        self.before: Callable[[str], object] = lambda _: None
        """Called just before etcd applies a step, so that a test can race with it."""
        self.lost: set[str] = set()
        """Steps that are applied, but whose response is lost."""
        self.swallowed: set[str] = set()
        """Steps that are neither applied nor answered."""
        self.answer = WriteOutcome.UNCLEAR
        """The outcome reported for a lost or swallowed step."""
        self.late: dict[str, float] = {}
        """Steps that time out and are applied this many seconds later."""
        self.refused: dict[str, ClusterError | WrongClusterError] = {}
        """Steps that etcd refuses."""
        self.steps: list[str] = []
        """Every write that reached etcd, in order."""
        self.touched: list[tuple[str, LockKey]] = []
        """Every key that a write deleted or changed, as it was before."""
        self._cluster = cluster
        self._clock = clock

    async def key(self, key: bytes, revision: int | None = None) -> LockKey | None:
        """Read one key, as it is now or was at an old revision."""
        if revision is not None:
            old = await self._cluster.oldest_keys(key, revision, limit=revision)
            return next((found for found in (old.keys if old else ()) if found.key == key), None)
        await self._cluster._answer()
        self.before("key")
        return self._cluster._keys.get(key)

    async def may_delete(self, _key: bytes) -> bool:
        """Return False if a delete would be refused for lack of permission."""
        return not isinstance(self.refused.get("delete"), AccessDeniedError)

    async def delete(self, keys: Sequence[LockKey]) -> WriteResult:
        """Delete the keys if none of them has changed."""

        def act() -> WriteOutcome:
            if not self._are_unchanged(keys):
                return WriteOutcome.UNMET
            for key in keys:
                self._cluster.delete(key.key)
            return WriteOutcome.DONE

        return await self._write("delete", act, keys)

    async def move(self, keys: Sequence[LockKey], to: LeaseId) -> WriteResult:
        """Attach the keys to another lease if none of them has changed."""

        def act() -> WriteOutcome:
            if not self._are_unchanged(keys):
                return WriteOutcome.UNMET
            if to != NO_LEASE and to not in self._cluster._leases:
                return WriteOutcome.NO_LEASE
            for key in keys:
                self._cluster.put(key.key, key.value, to)
            return WriteOutcome.DONE

        return await self._write("move", act, keys)

    async def create(self, keys: Sequence[LockKey], lease_id: LeaseId) -> WriteResult:
        """Create the keys if none of them exists."""

        def act() -> WriteOutcome:
            if any(key.key in self._cluster._keys for key in keys):
                return WriteOutcome.UNMET
            if lease_id != NO_LEASE and lease_id not in self._cluster._leases:
                return WriteOutcome.NO_LEASE
            for key in keys:
                self._cluster.put(key.key, key.value, lease_id)
            return WriteOutcome.DONE

        return await self._write("create", act, keys)

    async def grant(self, ttl_s: int, lease_id: LeaseId | None = None) -> LeaseId:
        """Grant a lease."""
        await self._cluster._answer()
        self.before("grant")
        self._refuse("grant")
        return self._cluster.grant(ttl_s, lease_id)

    async def revoke(self, lease_id: LeaseId) -> WriteResult:
        """Revoke a lease, which deletes its keys."""

        def act() -> WriteOutcome:
            if lease_id not in self._cluster._leases:
                return WriteOutcome.NO_LEASE
            self._cluster.revoke(lease_id)
            return WriteOutcome.DONE

        return await self._write("revoke", act)

    async def _write(
        self, step: str, act: Act, keys: Sequence[LockKey] | None = None
    ) -> WriteResult:
        if keys is not None and not 0 < len(keys) <= MAX_KEYS_PER_WRITE:
            raise ValueError(f"{len(keys)} keys in one write")
        asked_at, _ = await self._cluster._answer()
        self.before(step)
        self._refuse(step)
        answered = WriteResult(
            outcome=WriteOutcome.UNCLEAR, asked_at=asked_at, answered_at=self._clock.now()
        )
        if step in self.late:
            self._cluster.at(self._clock.now() + self.late[step], lambda: self._act(step, act))
            return replace(answered, error_message="timed out")
        answered = replace(answered, outcome=self.answer)
        if step in self.swallowed:
            return replace(answered, error_message="timed out")
        effect = self._act(step, act)
        if step in self.lost:
            return replace(answered, error_message="timed out")
        return replace(answered, outcome=effect)

    def _act(self, step: str, act: Act) -> WriteOutcome:
        before = dict(self._cluster._keys)
        effect = act()
        now = self._cluster._keys
        self.touched += [(step, key) for name, key in before.items() if now.get(name) != key]
        self.steps.append(step)
        return effect

    def _refuse(self, step: str) -> None:
        if step in self.refused:
            raise self.refused[step]

    def _are_unchanged(self, keys: Sequence[LockKey]) -> bool:
        return all(self._is_unchanged(key) for key in keys)

    def _is_unchanged(self, key: LockKey) -> bool:
        now = self._cluster._keys.get(key.key)
        return now is not None and (now.create_revision, now.mod_revision, now.lease_id) == (
            key.create_revision,
            key.mod_revision,
            key.lease_id,
        )
