"""A busy mutex gets stuck after a scan has begun, while another lock keeps the scan running."""

from functools import partial

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.keys import OtherKeys
from lockdoctor.core.model.verdict import VerdictKind, first_evidence
from lockdoctor.scan.request import ScanMode
from tests.support.fakes.cluster import START
from tests.support.scan.scans import REQUEST, finding_kinds, job, lock, scanned, with_limit

HOLD_S, STUCK_AFTER_S = 0.7, 3.0


def take_turns(cluster, name, shared_session=None):
    """Acquire and release a mutex repeatedly, then keep it."""
    session = shared_session or cluster.session(60)
    key = lock(cluster, name, session)
    if cluster.now > START + STUCK_AFTER_S:
        cluster.put(b"/state" + name, lease_id=session)
        return

    def release():
        cluster.delete(key)
        if not shared_session:
            cluster.revoke(session)
        take_turns(cluster, name, shared_session)

    cluster.at(cluster.now + HOLD_S, release)


def get_stuck(cluster, *, locks=1, other_job_s=50.0, reuses_session=False):
    job(cluster, other_job_s, ttl_s=170, name=b"/l/backup")
    for number in range(locks):
        take_turns(
            cluster, b"/l/orders-%d" % number, cluster.session(60) if reuses_session else None
        )


@pytest.mark.parametrize("reuses_session", [False, True])
def test_new_holder_that_stays_is_suspect_with_current_ttl_and_other_keys(reuses_session):
    report = scanned(partial(get_stuck, reuses_session=reuses_session))

    (stuck,) = (found for found in report.all_locks if found.verdict.is_finding)
    assert stuck.verdict.kind is VerdictKind.SUSPECTED_LEAK
    assert report.ended_at - stuck.holder_trace.last.asked_at < 2
    assert first_evidence(stuck.verdicts, OtherKeys).keys == (b"/state/l/orders-0",)


def test_more_stuck_locks_than_are_charted_are_all_suspect():
    report = scanned(partial(get_stuck, locks=50))

    assert finding_kinds(report) == [VerdictKind.SUSPECTED_LEAK] * 50


@pytest.mark.parametrize("other_job_s", range(20, 27))  # around the new holder's first keepalive
def test_new_holder_does_not_prolong_the_scan(other_job_s):
    alone = scanned(partial(get_stuck, locks=0, other_job_s=other_job_s))
    beside = scanned(partial(get_stuck, other_job_s=other_job_s))

    assert beside.watched_s == pytest.approx(alone.watched_s, abs=0.2)


def test_new_holder_over_its_limit_is_leaked_except_for_an_unattended_revoke():
    request = with_limit(30.0)

    assert finding_kinds(scanned(get_stuck, request)) == [VerdictKind.LEAKED_LOCK]
    assert finding_kinds(scanned(get_stuck, replace(request, mode=ScanMode.REVOKE))) == []


def test_lease_that_is_not_charted_is_sampled_once_per_keepalive():
    report = scanned(get_stuck, replace(REQUEST, max_charted_holders=0))

    (stuck,) = (found for found in report.all_locks if found.verdict.is_finding)
    assert len(stuck.holder_trace.samples) == 1 + stuck.holder_trace.renewals
