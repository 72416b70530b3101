"""Tests for detecting an election candidate that waits behind its own key."""

from __future__ import annotations

from functools import partial

import pytest

from lockdoctor.analysis.report import Report
from lockdoctor.evidence.queue import SameCandidate
from lockdoctor.model.verdict import Confidence, VerdictKind
from tests.support.fakes.cluster import FakeCluster
from tests.support.scan.scans import scanned


def campaign(cluster: FakeCluster, value: bytes) -> bytes:
    """Campaign as Go's Election does, on a session of its own."""
    session = cluster.session(10)
    return cluster.put(b"/l/leader/%x" % session, value, lease_id=session).key


def campaigns(*values: bytes) -> Report:
    """Scan an election with one candidate per value; the first is the leader."""
    return scanned(lambda cluster: list(map(partial(campaign, cluster), values)))


@pytest.mark.parametrize("values", [(b"a:8080", b"a:8080"), (b"a:8080", b"b:8080", b"a:8080")])
def test_candidate_behind_its_own_key_is_likely_self_deadlock(values: tuple[bytes]) -> None:
    """This happens when a campaign fails without Resign and the process campaigns again."""
    (report,) = campaigns(*values).all_locks
    verdict = report.verdict

    assert (verdict.kind, verdict.confidence) == (VerdictKind.SELF_DEADLOCK, Confidence.LIKELY)
    assert verdict.key == report.lock.waiters[-1].key
    assert SameCandidate() in verdict.evidence
    assert VerdictKind.HEALTHY not in {other.kind for other in report.verdicts}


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
def test_values_that_identify_no_duplicate_candidate_are_healthy(values: tuple[bytes]) -> None:
    """Covers other candidates' values, a value shared by all, and truncated values."""
    assert [lock.verdict.kind for lock in campaigns(*values).all_locks] == [VerdictKind.HEALTHY]


def test_restarted_candidate_behind_its_expiring_key_is_not_self_deadlock() -> None:

    def restarted(cluster: FakeCluster) -> None:
        dead = cluster.grant(60)
        cluster.put(b"/l/leader/%x" % dead, b"a:8080", lease_id=dead)
        campaign(cluster, b"a:8080")

    assert VerdictKind.SELF_DEADLOCK not in {
        finding.kind for finding in scanned(restarted).findings
    }
