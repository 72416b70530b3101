"""Property test: a busy, healthy lock is never reported as a likely leak."""

from dataclasses import dataclass, field
from functools import partial

from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.verdict import Confidence, VerdictKind
from tests.support.effort import examples
from tests.support.fakes.cluster import START, FakeCluster
from tests.support.scan.scans import scanned

NAME = b"/l/busy"
LEAKS = {VerdictKind.LEAKED_LOCK, VerdictKind.SUSPECTED_LEAK}


@dataclass
class Load:
    """A stream of workers that each queue for the lock, run a job and release it."""

    gaps_s: list[float]
    """Intervals between arrivals, repeated cyclically."""
    jobs_s: list[float]
    """Hold durations, repeated cyclically."""
    patience_s: float
    """How long a waiter waits before it gives up and closes its session."""
    ttl_s: int
    scanned_at_s: float
    """How long after the first arrival the scan starts."""
    queue: list[LeaseId] = field(default_factory=list)

    def begin(self, cluster: FakeCluster) -> None:
        """Schedule all arrivals."""
        at, number = START, 0
        while at < START + self.scanned_at_s + 70.0:
            cluster.at(at, partial(self._arrive, cluster, self.jobs_s[number % len(self.jobs_s)]))
            at += self.gaps_s[number % len(self.gaps_s)]
            number += 1

    def _arrive(self, cluster: FakeCluster, job_s: float) -> None:
        lease = cluster.session(self.ttl_s)
        cluster.put(NAME + b"/%x" % lease, lease_id=lease)
        self.queue.append(lease)
        self.jobs[lease] = job_s
        if self.queue[0] == lease:
            self._take(cluster)
        else:
            cluster.at(cluster.now + self.patience_s, partial(self._give_up, cluster, lease))

    def _take(self, cluster: FakeCluster) -> None:
        lease = self.queue[0]
        cluster.at(cluster.now + self.jobs[lease], partial(self._release, cluster, lease))

    def _release(self, cluster: FakeCluster, lease: LeaseId) -> None:
        self.queue.remove(lease)
        cluster.revoke(lease)
        if self.queue:
            self._take(cluster)

    def _give_up(self, cluster: FakeCluster, lease: LeaseId) -> None:
        if lease in self.queue[1:]:
            self.queue.remove(lease)
            cluster.revoke(lease)

    jobs: dict[LeaseId, float] = field(default_factory=dict)


LOADS = st.builds(
    Load,
    gaps_s=st.lists(st.floats(0.2, 8.0), min_size=1, max_size=4),
    jobs_s=st.lists(st.floats(0.05, 29.0), min_size=1, max_size=4),
    patience_s=st.sampled_from([0.1, 1.0, 5.0, 20.0, 10_000.0]),
    ttl_s=st.sampled_from([2, 3, 5, 10, 30, 60]),
    scanned_at_s=st.floats(20.0, 400.0),
)


@examples(60)
@given(LOADS)
def test_busy_lock_with_jobs_under_30s_is_never_a_likely_leak(load: Load) -> None:
    for lock in scanned(load.begin, after_s=load.scanned_at_s).all_locks:
        verdict = lock.verdict
        if verdict.kind in LEAKS:
            assert verdict.confidence is Confidence.POSSIBLE
            assert not lock.activity.releases
