"""Tests for the number of lookups spent on expiring waiters and keyless leases."""

import random
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.leases import FailedSample, LeaseId, Sample
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.fakes.cluster import START, FakeClock, FakeCluster
from tests.support.scan.lookup_counts import SCAN, Counted, counted, take

AT_ONCE = 100
TTLS_S = (2, 3, 5, 10, 15, 30)


class CountingCluster(FakeCluster):
    """A cluster that counts lookups per lease."""

    def __init__(self, clock: FakeClock) -> None:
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


def seeded_rng(seed: int) -> random.Random:
    return random.Random(seed)  # noqa: S311 - repeatable, no secret


def idle(cluster: FakeCluster, rng: random.Random) -> None:
    """Grant a keyless lease and let it expire."""
    cluster.grant(rng.choice(TTLS_S))


def new(cluster: FakeCluster, rng: random.Random) -> None:
    """Grant a keyless lease during the scan and let it expire."""
    cluster.at(START + rng.uniform(0, 40), lambda: cluster.grant(rng.choice(TTLS_S)))


def waiter(cluster: FakeCluster, rng: random.Random) -> None:
    """Queue a waiter and let its lease expire."""
    lease_id = cluster.grant(rng.choice(TTLS_S))
    cluster.put(b"/l/orders/%x" % lease_id, lease_id=lease_id)


def dropped_out(cluster: FakeCluster, rng: random.Random) -> None:
    """Queue a waiter that deletes its key and lets its lease expire."""
    lease_id = cluster.grant(rng.choice(TTLS_S))
    key = b"/l/orders/%x" % lease_id
    cluster.put(key, lease_id=lease_id)
    cluster.at(START + rng.uniform(0, 2), lambda: cluster.delete(key))


ENDS = pytest.mark.parametrize("ends", [idle, new, waiter, dropped_out])
Ends = Callable[[FakeCluster, random.Random], None]


@pytest.mark.slow
@ENDS
@pytest.mark.parametrize("sessions", [True, False])
def test_expiring_lease_takes_at_most_five_lookups(ends: Ends, *, sessions: bool) -> None:
    """The limit must hold even when a lookup is sent early to join a batch."""

    async def scenario(rng: random.Random) -> Counter[LeaseId]:
        clock = FakeClock()
        cluster = CountingCluster(clock)
        take(cluster, b"orders")
        for _ in range(20):
            ends(cluster, rng)
        await scan(replace(SCAN, scans_sessions=sessions), ScanEnvironment(cluster, clock))
        return cluster.asked

    for seed in range(12):
        assert max(run(scenario(seeded_rng(seed))).values()) <= 5


@ENDS
def test_hundred_simultaneous_expiries_take_at_most_five_lookups_each(ends: Ends) -> None:
    """The one kept-alive holder accounts for the other three lookups."""

    def setup(cluster: FakeCluster) -> None:
        take(cluster, b"orders")
        for _ in range(AT_ONCE):
            ends(cluster, seeded_rng(1))

    (only,) = counted(setup, SCAN)

    assert only.lookups <= 3 + 5 * AT_ONCE
    assert only.report.lookups == only.lookups


def test_no_sessions_flag_skips_lookups_of_keyless_leases() -> None:

    def setup(cluster: FakeCluster) -> None:
        take(cluster, b"orders")
        for _ in range(AT_ONCE):
            idle(cluster, seeded_rng(1))

    only: Counted = counted(setup, replace(SCAN, scans_sessions=False))[0]

    assert only.lookups == 3
