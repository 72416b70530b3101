"""Scans of elections: a candidate that waits behind its own key."""

from __future__ import annotations

from functools import partial

import pytest

from lockdoctor.analysis.report import Report
from lockdoctor.evidence.queue import SameCandidate
from lockdoctor.model.verdict import Confidence, VerdictKind
from tests.support.fakes.cluster import FakeCluster
from tests.unit.scan.test_single_scan import scanned


def campaign(cluster: FakeCluster, value: bytes) -> bytes:
    """Campaign as Go's Election does, on a session of its own."""
    session = cluster.session(10)
    return cluster.put(b"/l/leader/%x" % session, value, lease_id=session).key


def campaigns(*values: bytes) -> Report:
    """Scan an election whose candidates have these values, the leader's first."""
    return scanned(lambda cluster: list(map(partial(campaign, cluster), values)))


@pytest.mark.parametrize("values", [(b"a:8080", b"a:8080"), (b"a:8080", b"b:8080", b"a:8080")])
def test_a_candidate_behind_its_own_key_is_a_likely_self_deadlock(values: tuple[bytes]) -> None:
    """A campaign failed without Resign, and the next one waits. Fault B8."""
    (report,) = campaigns(*values).all_locks
    verdict = report.verdict

    assert (verdict.kind, verdict.confidence) == (VerdictKind.SELF_DEADLOCK, Confidence.LIKELY)
    assert verdict.key == report.lock.waiters[-1].key
    assert SameCandidate() in verdict.evidence
    assert VerdictKind.HEALTHY not in {each.kind for each in report.verdicts}


@pytest.mark.parametrize(
    "values",
    [
        (b"a:8080", b"b:8080"),
        (b"a:8080", b"b:8080", b"b:8080"),
        (b"a:8080", b"a:8080", b"a:8080"),
        (b'{"model": "llama"}', b'{"model": "llama"}'),
        (b"a" * 5000, b"a" * 5000),
    ],
)
def test_values_that_name_no_candidate_say_nothing(values: tuple[bytes]) -> None:
    """Others' values, one value of all, a service's, and values that were not read whole."""
    assert [each.verdict.kind for each in campaigns(*values).all_locks] == [VerdictKind.HEALTHY]


def test_a_candidate_that_was_restarted_waits_for_its_old_lease() -> None:
    """The leader's lease expires, because its process has ended."""

    def restarted(cluster: FakeCluster) -> None:
        dead = cluster.grant(60)
        cluster.put(b"/l/leader/%x" % dead, b"a:8080", lease_id=dead)
        campaign(cluster, b"a:8080")

    assert VerdictKind.SELF_DEADLOCK not in {each.kind for each in scanned(restarted).findings}
