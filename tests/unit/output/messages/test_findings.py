"""A session leak says that nothing ties it to a lock only if nothing does."""

from functools import partial

import pytest

from lockdoctor.output.messages.findings import finding_text
from tests.support.fakes.cluster import START, FakeCluster
from tests.support.scan.scans import cluster_now, leak, lock, scanned


def give_up(cluster: FakeCluster) -> None:
    key = lock(cluster, b"/l/orders", cluster.session(10))
    cluster.at(cluster_now(cluster) + 1, partial(cluster.delete, key))


@pytest.mark.parametrize(("gave_up", "idle"), [(1, 3), (2, 3), (2, 60), (0, 60)])
def test_no_tie_is_denied_if_a_session_gave_up_on_a_lock(gave_up: int, idle: int) -> None:
    def clients(cluster: FakeCluster) -> None:
        leak(cluster, ttl_s=10)
        for _ in range(idle):
            cluster.session(10)
        for number in range(gave_up):
            cluster.at(START + 1.5 + number, partial(give_up, cluster))

    report = scanned(clients)
    (finding,) = (finding for finding in report.located_findings if finding.lock is None)

    assert ("Nothing ties them" in finding_text(finding, report)) is (gave_up == 0)


def test_no_tie_is_denied_if_only_old_revisions_show_the_give_up() -> None:
    def clients(cluster: FakeCluster) -> None:
        leak(cluster, ttl_s=10)
        cluster.delete(lock(cluster, b"/l/orders", cluster.session(10)))
        for _ in range(60):
            cluster.session(10)

    report = scanned(clients)
    (finding,) = (finding for finding in report.located_findings if finding.lock is None)

    assert report.all_locks[0].gave_up_earlier == 1
    assert "Nothing ties them" not in finding_text(finding, report)
