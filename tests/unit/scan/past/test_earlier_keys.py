"""The search of old revisions for other keys on a holder's lease."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.analysis.shared_sessions import is_session_shared
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.past.earlier_keys import MAX_READS, MAX_VALUE_BYTES, choose_revisions
from lockdoctor.scan.request import ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock, FakeCluster

REQUEST = ScanRequest(
    prefixes=(b"/l/",),
    policy=Policy(overrides=Limits(max_hold_s=1.0)),
    window_s=30.0,
    scans_sessions=False,
)


def is_shared(cluster):
    report = run(scan(REQUEST, ScanEnvironment(cluster, cluster.clock)))
    (lock,) = (lock for lock in report.lock_groups if lock.leak)
    return is_session_shared(lock)


def job(cluster, name, lease):
    cluster.delete(cluster.put(b"%s/%x" % (name, lease), lease_id=lease).key)


@given(st.integers(2, 10**9), st.integers(0, 10**9))
def test_chosen_revisions_are_few_distinct_and_exist(created, age):
    revisions = choose_revisions(created, created + age)

    assert len(set(revisions)) == len(revisions) <= MAX_READS
    assert all(2 <= revision < created + max(age, 1) for revision in revisions)


@given(st.lists(st.sampled_from([b"/l/a", b"/l/b"]), max_size=6), st.booleans())
def test_session_is_shared_exactly_if_it_did_the_last_job(jobs, is_own):
    cluster = FakeCluster(FakeClock())
    holder, other = cluster.session(6), cluster.session(6)
    for name in jobs:
        job(cluster, name, other)
    job(cluster, b"/l/b", holder if is_own else other)
    cluster.put(b"/l/a/%x" % holder, lease_id=holder)

    assert is_shared(cluster) is is_own


@pytest.mark.parametrize(("earlier", "is_found"), [(b"/l/a", True), (b"/l/b", False)])
def test_only_the_queue_is_searched_in_a_directory_with_data(earlier, is_found):
    cluster = FakeCluster(FakeClock())
    cluster.put(b"/l/state", b"x" * (MAX_VALUE_BYTES + 1))
    holder = cluster.session(6)
    job(cluster, earlier, holder)
    cluster.put(b"/l/a/%x" % holder, lease_id=holder)

    assert is_shared(cluster) is is_found
