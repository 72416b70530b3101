"""Tests for detecting an election candidate that waits behind its own key."""

from functools import partial

import pytest

from lockdoctor.core.evidence.queue import SameCandidate
from lockdoctor.core.model.verdict import Confidence, VerdictKind
from lockdoctor.core.report.duplicate_candidates import (
    RepeatedValue,
    confirm_duplicate,
    find_repeated_values,
)
from lockdoctor.core.report.report import Report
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


@pytest.mark.parametrize(
    ("values", "confidence", "shown"),
    [
        ((b"3f9a1c07", b"3f9a1c07", b"8be24d51"), Confidence.LIKELY, ["3f9a1c07"]),
        ((b"u:pw@db", b"u:pw@db"), Confidence.LIKELY, [""]),
        ((b"worker", b"worker", b"worker"), Confidence.LIKELY, []),
        ((b"3f9a1c07", b"8be24d51", b"8be24d51"), Confidence.PROVEN, []),
    ],
)
def test_leader_whose_value_is_repeated_is_not_proven_healthy(values, confidence, shown):
    (report,) = campaigns(*values).all_locks

    assert (report.verdict.kind, report.verdict.confidence) == (VerdictKind.HEALTHY, confidence)
    assert find_repeated_values([report]) == [RepeatedValue(b"/l/leader", text) for text in shown]


@pytest.mark.parametrize(
    ("values", "pids", "kind", "is_noted"),
    [
        ((b"a", b"a", b"b"), (7, 7, 8), VerdictKind.SELF_DEADLOCK, False),
        ((b"a:8080", b"a:8080"), (7, 7), VerdictKind.SELF_DEADLOCK, False),
        ((b"a", b"a", b"a"), (7, 8, 7), VerdictKind.SELF_DEADLOCK, False),
        ((b"a", b"a", b"b"), (7, 8, 7), VerdictKind.HEALTHY, False),
        ((b"a", b"a"), (7, None), VerdictKind.HEALTHY, True),
        ((b"a", b"a"), (None, None), VerdictKind.HEALTHY, True),
    ],
)
def test_repeated_value_is_self_deadlock_if_one_process_has_both_keys(values, pids, kind, is_noted):
    (report,) = campaigns(*values).all_locks
    owners = {key.lease_id: pid for key, pid in zip(report.lock.keys, pids, strict=True) if pid}

    judged = confirm_duplicate(report, owners)

    assert (judged.verdict.kind, judged.has_finding) == (kind, kind is not VerdictKind.HEALTHY)
    assert (SameCandidate(in_one_process=True) in judged.verdict.evidence) is judged.has_finding
    assert bool(find_repeated_values([judged])) is is_noted
