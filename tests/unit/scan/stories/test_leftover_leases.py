"""The leases that python-etcd3 leaves to expire add no wait, and hide no session leak."""

import uuid
from functools import partial

import pytest
from msgspec.structs import replace

from lockdoctor.core.model.verdict import VerdictKind
from tests.support.fakes.cluster import START
from tests.support.scan.scans import REQUEST, finding_kinds, scanned

PYTHON = uuid.UUID("c232ab00-9414-11ec-b3c8-9f6bdeced846").bytes
LOCKS, ELSEWHERE = (replace(REQUEST, prefixes=(prefix,)) for prefix in (b"/locks/", b"/jobs/"))
LEAKS = {VerdictKind.LEAKED_SESSION, VerdictKind.SESSION_PILE_UP}


def repeat(cluster, action, every_s, from_s=0.0, until_s=400.0):
    for number in range(int((until_s - from_s) / every_s)):
        cluster.at(START + from_s + number * every_s, action)


def python_service(cluster, ttl_s=60, every_s=0.7):
    def take_turn():
        cluster.put(b"/locks/report", PYTHON, cluster.grant(ttl_s))
        cluster.at(cluster.now + 0.3, partial(cluster.delete, b"/locks/report"))

    repeat(cluster, take_turn, every_s)


@pytest.mark.parametrize("after_s", [3, 30, 180.1])
@pytest.mark.parametrize("every_s", [0.7, 4.0])
@pytest.mark.parametrize("ttl_s", [10, 60, 600])
def test_scan_of_a_healthy_python_service_is_brief(ttl_s, every_s, after_s):
    report = scanned(partial(python_service, ttl_s=ttl_s, every_s=every_s), LOCKS, after_s=after_s)

    assert (report.findings, report.watched_s < 8) == ((), True)


@pytest.mark.parametrize("idle_sessions", [0, 2])
def test_scan_of_another_prefix_is_brief_once_the_leases_run_down(idle_sessions):
    def setup(cluster):
        for _ in range(idle_sessions):
            cluster.session(60)
        python_service(cluster)

    assert scanned(setup, ELSEWHERE, after_s=90).watched_s < 4


@pytest.mark.parametrize("request_", [LOCKS, ELSEWHERE])
@pytest.mark.parametrize(("every_s", "age_s"), [(1, 26), (1, 120), (8, 120)])
def test_session_leak_with_the_same_ttl_is_still_found(request_, every_s, age_s):
    def setup(cluster):
        python_service(cluster)
        repeat(cluster, partial(cluster.session, 60), every_s, from_s=150 - age_s)

    assert LEAKS.intersection(finding_kinds(scanned(setup, request_, after_s=150)))


@pytest.mark.parametrize("after_s", range(100, 120, 4))
def test_pile_up_that_renews_in_step_is_still_found(after_s):
    def setup(cluster):
        python_service(cluster)
        for _ in range(60):
            cluster.session(60)

    assert finding_kinds(scanned(setup, LOCKS, after_s=after_s)) == [VerdictKind.SESSION_PILE_UP]


@pytest.mark.parametrize("after_s", [5, 25, 45])
def test_leak_that_resumes_after_a_restart_is_still_found(after_s):
    def setup(cluster):
        old = []
        repeat(cluster, lambda: old.append(cluster.session(60)), 1, until_s=90)
        cluster.at(START + 90, lambda: [cluster.stop_renewing(lease) for lease in old])
        repeat(cluster, partial(cluster.session, 60), 3, from_s=90 + after_s - 4)

    report = scanned(setup, ELSEWHERE, after_s=90 + after_s)

    assert sum(session.trace.renewals > 0 for session in report.sessions) >= 3
