"""The watch for leases in use has seen every write when it has caught up, or says why not."""

import pytest

from lockdoctor.core.evidence.coverage import CoverageGapReason
from lockdoctor.errors import ClusterError
from lockdoctor.scan.leases import lease_use_watch
from lockdoctor.scan.leases.lease_use_watch import EVENT_OVERHEAD_BYTES, LeaseUseWatch
from tests.support.eventually import run
from tests.support.fakes.cluster import POLL_S, FakeClock, FakeCluster

KEY = b"/billing/job"


async def watch_two_jobs(cluster):
    """Run a job on each of two sessions just before the watch must catch up."""
    watch = LeaseUseWatch(cluster, cluster.clock, cluster.revision)
    await cluster.clock.sleep(POLL_S / 2)  # the fake's watch has just found nothing
    for lease in (cluster.session(15), cluster.session(15)):
        cluster.put(KEY, b"", lease), cluster.delete(KEY)
    await watch.catch_up()
    await watch.close()
    return len(watch.used_at), watch.gap


def test_writes_that_are_in_transit_are_waited_for():
    assert run(watch_two_jobs(FakeCluster(FakeClock()))) == (2, None)


def test_role_that_may_not_watch_every_key_leaves_a_gap():
    cluster = FakeCluster(FakeClock())
    cluster.denied_prefixes.add(b"")

    assert run(watch_two_jobs(cluster)) == (0, CoverageGapReason.KEYS_HIDDEN)


@pytest.mark.parametrize(("spare_bytes", "sessions"), [(0, 1), (1, 2)])
def test_names_and_deletes_count_toward_the_limit(monkeypatch, spare_bytes, sessions):
    job_bytes = 2 * (EVENT_OVERHEAD_BYTES + len(KEY))
    monkeypatch.setattr(lease_use_watch, "MAX_WATCHED_BYTES", job_bytes + spare_bytes)

    result = run(watch_two_jobs(FakeCluster(FakeClock())))

    assert result == (sessions, CoverageGapReason.TOO_MANY_WRITES)


def test_watch_that_fails_leaves_a_gap(monkeypatch):
    cluster = FakeCluster(FakeClock())

    def fail(*_):
        raise ClusterError("the watch was closed")

    monkeypatch.setattr(cluster, "watch", fail)

    assert run(watch_two_jobs(cluster)) == (0, "the watch was closed")
