"""The locks of a snapshot are judged while look-ups wait: this must change no report."""

from __future__ import annotations

import uuid
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.locks.policy import Limits, Policy
from lockdoctor.verdicts.judge_prefix import EarlyReports
from lockdoctor.verdicts.report.report import Report
from tests.fakes.cluster import FakeCluster
from tests.scan.steps.test_with_history import ONE_LOOK, looks, nothing

CLAIM = uuid.UUID("a3c9f1e0-a1b2-11f0-8000-0242ac120002").bytes
"""As python-etcd3 writes it: the time of the client is in it."""

EVERY_S = 12.0
"""The time from one snapshot to the next, in seconds."""


def a_lock(cluster: FakeCluster, name: bytes) -> None:
    """A lock of Go's client."""
    lease = cluster.session(30)
    cluster.put(b"%s/%x" % (name, lease), b"", lease)


def a_queue(cluster: FakeCluster, name: bytes) -> None:
    """The same with a waiter."""
    a_lock(cluster, name)
    a_lock(cluster, name)


def an_abandoned_queue(cluster: FakeCluster, name: bytes) -> None:
    """The same, but no client renews the leases."""
    for _ in range(2):
        lease = cluster.grant(8)
        cluster.put(b"%s/%x" % (name, lease), b"", lease)


def a_lost_lease(cluster: FakeCluster, name: bytes) -> None:
    """A lock whose lease is gone, but not its key: it is looked up twice."""
    lease = cluster.grant(30)
    cluster.put(b"%s/%x" % (name, lease), b"", lease)
    cluster.lose(lease)


def a_claim(cluster: FakeCluster, name: bytes) -> None:
    """A lock of python-etcd3."""
    cluster.put(name, CLAIM, cluster.session(30))


def two_locks(cluster: FakeCluster, name: bytes) -> None:
    """Two locks on one lease."""
    lease = cluster.session(30)
    for number in range(2):
        cluster.put(b"%s%d/%x" % (name, number, lease), b"", lease)


def a_denied_lock(cluster: FakeCluster, name: bytes) -> None:
    """A lock whose lease this user may not look up."""
    lease = cluster.session(30)
    cluster.put(b"%s/%x" % (name, lease), b"", lease)
    cluster.denied_leases.add(lease)


def an_expired_lock(cluster: FakeCluster, name: bytes) -> None:
    """A lock whose lease etcd does not end."""
    cluster.is_unable_to_revoke = True
    lease = cluster.grant(2)
    cluster.put(b"%s/%x" % (name, lease), b"", lease)


def a_plain_key(cluster: FakeCluster, name: bytes) -> None:
    """A key without a lease."""
    cluster.put(name, b"v")


PARTS = (
    *(a_lock, a_queue, an_abandoned_queue, a_lost_lease, a_claim, two_locks, a_denied_lock),
    *(an_expired_lock, a_plain_key),
)


@settings(max_examples=50)
@given(
    parts=st.lists(st.sampled_from(PARTS), min_size=1, max_size=12),
    limits=st.sampled_from([Limits(), Limits(max_hold_s=15.0), Limits(max_ttl_s=20.0)]),
    new_leader_after_s=st.floats(0.0, 0.02),
)
def test_no_report_depends_on_when_a_lock_was_judged(
    parts: list[Callable[[FakeCluster, bytes], None]], limits: Limits, new_leader_after_s: float
) -> None:
    """It is the same as if all locks were judged at the end, with and without a history."""

    def begin(cluster: FakeCluster) -> None:
        for number, add in enumerate(parts):
            add(cluster, b"/l/%03d" % number)
        cluster.at(cluster.now + EVERY_S + new_leader_after_s, cluster.change_leader)

    def snapshots() -> list[Report]:
        request = replace(ONE_LOOK, policy=Policy(overrides=limits))
        with TemporaryDirectory() as folder:
            return looks(Path(folder), begin, nothing, nothing, every_s=EVERY_S, request=request)

    with patch("tests.fakes.cluster.TOGETHER", 2):  # so that look-ups take a while
        with patch.object(EarlyReports, "judge"):
            at_the_end = snapshots()

        assert snapshots() == at_the_end
