"""Property test: whatever clients do during a remediation, only planned keys are touched."""

from collections.abc import Callable
from functools import partial

from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.locks.actions import Action, WriteOutcome, WriteResult
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.locks.locks import Hold, LockKey
from lockdoctor.remediation.executor import ExecutionOptions
from lockdoctor.remediation.plan.journal_entry import Line
from lockdoctor.remediation.plan.model import Selection
from tests.support.effort import examples
from tests.support.factories.remediation import (
    REVOKE_ACTIONS,
    RemediationFixture,
    key_of,
    run_remediation_scenario,
)
from tests.support.fakes.cluster import FakeClock, FakeCluster, FakeJournal
from tests.support.fakes.key_writer import FakeKeyWriter

SESSIONS = 3
LOCKS = (b"/l/a", b"/l/b")
REQUESTS = 20
"""Roughly the number of requests that remediating two targets takes."""

Move = Callable[[RemediationFixture, LeaseId, bytes], object]


def lock(fixture: RemediationFixture, lease: LeaseId, name: bytes) -> None:
    """Contend for a lock, unless the session already does or has been closed."""
    assert fixture.cluster.revision  # reading the revision runs any scheduled events
    if lease in fixture.leases and key_of(lease, name) not in fixture.keys:
        fixture.lock(lease, name)


def unlock(fixture: RemediationFixture, lease: LeaseId, name: bytes) -> None:
    """Release a lock."""
    fixture.cluster.delete(key_of(lease, name))


def relock(fixture: RemediationFixture, lease: LeaseId, name: bytes) -> None:
    """Release a lock and contend again, with the same key and lease."""
    unlock(fixture, lease, name)
    lock(fixture, lease, name)


def proclaim(fixture: RemediationFixture, lease: LeaseId, name: bytes) -> None:
    """Update the value of the session's lock key."""
    if key_of(lease, name) in fixture.keys and lease in fixture.leases:
        fixture.cluster.put(key_of(lease, name), b"alive", lease)


def register(fixture: RemediationFixture, lease: LeaseId, name: bytes) -> None:
    """Attach an unrelated key to the session's lease."""
    if lease in fixture.leases:
        fixture.cluster.put(b"/elsewhere" + name, b"", lease)


def close(fixture: RemediationFixture, lease: LeaseId, _: bytes) -> None:
    """Close the session."""
    if lease in fixture.leases:
        fixture.cluster.revoke(lease)


def arrive(fixture: RemediationFixture, _: LeaseId, name: bytes) -> None:
    """Contend for a lock with a new session."""
    fixture.leak(name)


MOVES: list[Move] = [lock, unlock, relock, proclaim, register, close, arrive]


class CrowdedCluster(FakeCluster):
    """A cluster that runs client actions before requests and tracks when a recheck began."""

    recheck_revision: int | None = None
    """The revision at which the latest recheck began."""

    def __init__(self, clock: FakeClock) -> None:
        super().__init__(clock)
        self.requests = 0
        self.crowd: dict[int, list[Callable[[], object]]] = {}
        """Client actions, by the number of the request that they precede."""

    async def _answer(self) -> tuple[float, float]:
        for move in self.crowd.get(self.requests, ()):
            move()
        self.requests += 1
        if self.recheck_revision is None:
            self.recheck_revision = self.revision
        return await super()._answer()


class WatchedKeyWriter(FakeKeyWriter):
    """A writer that records the revision of the last recheck before each revoke."""

    def __init__(self, cluster: CrowdedCluster, fixture: RemediationFixture) -> None:
        super().__init__(cluster, fixture.clock)
        self.windows: dict[LeaseId, int] = {}
        self.before = self._forget
        self._crowded_cluster = cluster

    async def revoke(self, lease_id: LeaseId) -> WriteResult:
        assert self._crowded_cluster.recheck_revision is not None
        self.windows[lease_id] = self._crowded_cluster.recheck_revision
        return await super().revoke(lease_id)

    def _forget(self, step: str) -> None:
        if step in {"delete", "revoke", "move"}:
            self._crowded_cluster.recheck_revision = None


class ResettingJournal(FakeJournal):
    """A journal whose writes mark the start of a new recheck."""

    def __init__(self, cluster: CrowdedCluster) -> None:
        super().__init__()
        self._cluster = cluster

    def write(self, line: Line) -> None:
        super().write(line)
        self._cluster.recheck_revision = None


Moves = list[tuple[int, Move, int, int]]
Faults = dict[str, str]

CONTENDER = st.tuples(st.integers(0, SESSIONS - 1), st.integers(0, len(LOCKS) - 1))
MOVE = st.tuples(
    st.integers(0, REQUESTS),
    st.sampled_from(MOVES),
    st.integers(0, SESSIONS - 1),
    st.integers(0, len(LOCKS) - 1),
)
ANSWER = st.sampled_from([outcome for outcome in WriteOutcome if outcome.needs_verification])
FAULT = st.dictionaries(
    st.sampled_from(["delete", "move", "revoke"]),
    st.sampled_from(["lost", "swallowed", "late"]),
    max_size=1,
)


@examples(200)
@given(
    action=st.sampled_from(REVOKE_ACTIONS),
    first=st.lists(CONTENDER, min_size=1, max_size=6, unique=True),
    moves=st.lists(MOVE, min_size=1, max_size=12),
    faults=FAULT,
    answer=ANSWER,
)
def test_only_planned_keys_are_touched(
    action: Action,
    first: list[tuple[int, int]],
    moves: Moves,
    faults: Faults,
    answer: WriteOutcome,
) -> None:
    """
    Release and quarantine touch only the planned holds.

    A revoke also deletes the lease's other planned keys, and any key attached after the last
    recheck began. docs/guides/revoking.md describes that race.
    """

    async def scenario(fixture: RemediationFixture) -> None:
        cluster = CrowdedCluster(fixture.clock)
        key_writer = WatchedKeyWriter(cluster, fixture)
        fixture.cluster, fixture.key_writer = cluster, key_writer
        fixture.journal = ResettingJournal(cluster)
        sessions = [fixture.session(60) for _ in range(SESSIONS)]
        for session, name in first:
            lock(fixture, sessions[session], LOCKS[name])
        plan = await fixture.plan(
            Selection(action=action, whole_prefix=True, outside_keys=True), window_s=0.0
        )
        key_writer.answer = answer
        for step, fault in faults.items():
            if fault == "late":
                fixture.key_writer.late[step] = 3.0
            else:
                getattr(fixture.key_writer, fault).add(step)
        for request, move, session, name in moves:
            acts = cluster.crowd.setdefault(cluster.requests + request, [])
            acts.append(partial(move, fixture, sessions[session], LOCKS[name]))
        await fixture.treat(plan, ExecutionOptions(pause_s=0.0, continue_on_error=True))
        await fixture.clock.sleep(5.0)  # let delayed writes apply

        shown = {_identity(key) for target in plan.targets for key in target.affected_keys}
        holds = {_identity(key) for target in plan.targets for key in target.holds}
        journaled = {
            key.hold for entry in fixture.journal.entries() for key in entry.possibly_deleted_keys
        }
        for step, key in key_writer.touched:
            if step == "revoke" and _identity(key) not in shown:
                assert key.mod_revision > key_writer.windows[key.lease_id]
            else:
                assert _identity(key) in (shown if step == "revoke" else holds)
                assert key.hold in journaled

    run_remediation_scenario(scenario)


def _identity(key: LockKey) -> tuple[Hold, int, LeaseId]:
    return key.hold, key.mod_revision, key.lease_id or NO_LEASE
