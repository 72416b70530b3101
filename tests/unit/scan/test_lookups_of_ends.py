"""How few look-ups the end of a lease takes, of a waiter's and of one without keys."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable

import pytest
from msgspec.structs import replace

from lockdoctor.locks.leases import FailedSample, LeaseId, Sample
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.fakes.cluster import START, FakeClock, FakeCluster
from tests.unit.scan.test_lookups import SCAN, Counted, counted, take

AT_ONCE = 100
TTLS_S = (2, 3, 5, 10, 15, 30)


class CountingCluster(FakeCluster):
    """Counts the look-ups of each lease."""

    def __init__(self, clock: FakeClock) -> None:
        """Count nothing yet."""
        super().__init__(clock)
        self.asked = Counter[LeaseId]()

    async def read_leases(
        self, lease_ids: Iterable[LeaseId], *, with_keys: bool
    ) -> AsyncIterator[Sample | FailedSample]:
        """Look up leases, and count them."""
        ids = list(lease_ids)
        self.asked.update(ids)
        async for answer in super().read_leases(ids, with_keys=with_keys):
            yield answer


def chances(seed: int) -> random.Random:
    """Return the same chances for the same seed."""
    return random.Random(seed)  # noqa: S311 - repeatable, no secret


def idle(cluster: FakeCluster, chance: random.Random) -> None:
    """Leave a lease without keys to run out."""
    cluster.grant(chance.choice(TTLS_S))


def new(cluster: FakeCluster, chance: random.Random) -> None:
    """Grant such a lease while the scan watches."""
    cluster.at(START + chance.uniform(0, 40), lambda: cluster.grant(chance.choice(TTLS_S)))


def waiter(cluster: FakeCluster, chance: random.Random) -> None:
    """Let a waiter's lease run out."""
    lease_id = cluster.grant(chance.choice(TTLS_S))
    cluster.put(b"/l/orders/%x" % lease_id, lease_id=lease_id)


def dropped_out(cluster: FakeCluster, chance: random.Random) -> None:
    """Let a waiter delete its key, while its lease runs out."""
    lease_id = cluster.grant(chance.choice(TTLS_S))
    key = b"/l/orders/%x" % lease_id
    cluster.put(key, lease_id=lease_id)
    cluster.at(START + chance.uniform(0, 2), lambda: cluster.delete(key))


ENDS = pytest.mark.parametrize("ends", [idle, new, waiter, dropped_out])
Ends = Callable[[FakeCluster, random.Random], None]


@pytest.mark.slow
@ENDS
@pytest.mark.parametrize("sessions", [True, False])
def test_the_end_of_a_lease_takes_at_most_five_look_ups(ends: Ends, *, sessions: bool) -> None:
    """Whenever other leases' look-ups are due, with which it is sent a moment early. Fault C2."""

    async def story(chance: random.Random) -> Counter[LeaseId]:
        clock = FakeClock()
        cluster = CountingCluster(clock)
        take(cluster, b"orders")
        for _ in range(20):
            ends(cluster, chance)
        await scan(replace(SCAN, sessions=sessions), ScanEnvironment(cluster, clock))
        return cluster.asked

    for seed in range(12):
        assert max(run(story(chances(seed))).values()) <= 5


@ENDS
def test_a_hundred_ends_at_once_take_five_look_ups_each(ends: Ends) -> None:
    """And the scan's one renewed holder takes three. Fault C2."""

    def layout(cluster: FakeCluster) -> None:
        take(cluster, b"orders")
        for _ in range(AT_ONCE):
            ends(cluster, chances(1))

    (only,) = counted(layout, SCAN)

    assert only.lookups <= 3 + 5 * AT_ONCE
    assert only.report.lookups == only.lookups


def test_without_sessions_keyless_leases_cost_nothing() -> None:
    """`--no-sessions` looks up the leases of locks only."""

    def layout(cluster: FakeCluster) -> None:
        take(cluster, b"orders")
        for _ in range(AT_ONCE):
            idle(cluster, chances(1))

    only: Counted = counted(layout, replace(SCAN, sessions=False))[0]

    assert only.lookups == 3
