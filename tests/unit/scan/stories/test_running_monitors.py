"""The limits of the rules that keep an alarm open. tests/simulation/monitors plays each alarm."""

from functools import partial
from itertools import pairwise

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.renewals import Renewed
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.policy import ConfigTable, Limits
from lockdoctor.core.locks.progress_page import PageSample
from lockdoctor.core.model.verdict import Severity, VerdictKind
from lockdoctor.errors import ProcessReadError
from lockdoctor.scan.continuous_scan import scan_continuously
from lockdoctor.scan.request import ScanMode
from tests.support.eventually import run
from tests.support.scan.progress import stalled
from tests.support.scan.scenario import CHECK, CRON_S, SCAN, Scenario

OK, WARNING, CRITICAL = Severity.OK, Severity.WARNING, Severity.CRITICAL


@pytest.fixture
def scenario(tmp_path):
    return Scenario(tmp_path)


def limited(request=CHECK, *, pile_up=None, **limits):
    policy = replace(request.policy, tables=(ConfigTable(b"/l/", Limits(**limits)),))
    overrides = Limits(pile_up=pile_up) if pile_up else Limits()
    return replace(request, policy=replace(policy, overrides=overrides))


def severity_of(report, kind):
    return max((one.severity for one in report.findings if one.kind is kind), default=OK)


@pytest.mark.parametrize("seen_by", [CHECK, replace(SCAN, window_s=0.0)], ids=["check", "scan"])
def test_leak_is_critical_for_ten_minutes_after_any_run_saw_a_waiter(scenario, seen_by):
    check = limited(max_hold_s=60.0)
    scenario.lock()
    for _ in range(3):
        scenario.run(check, CRON_S)
    scenario.time_out()
    scenario.run(limited(seen_by, max_hold_s=60.0))
    severities = []
    for after_s in (290.0, 290.0, 40.0):
        scenario.clock.advance(after_s)
        scenario.cluster.compact()
        severities.append(severity_of(scenario.run(check), VerdictKind.LEAKED_LOCK))

    assert severities == [CRITICAL, CRITICAL, WARNING]


LONG_JOB = limited(max_hold_s=86_400.0)


def leak_sessions(scenario, requests=12):
    """Let requests give up on a long job's lock until checks report it. Return their sessions."""
    scenario.lock()
    scenario.run(LONG_JOB)
    before = set(scenario.cluster.lease_ids)
    for number in range(requests):
        scenario.later(1 + 70 * number, partial(scenario.time_out, closes=False))
    assert check_sessions(scenario, 4)[-1] is WARNING
    return sorted(set(scenario.cluster.lease_ids) - before)


def check_sessions(scenario, times, request=LONG_JOB):
    reports = [scenario.run(request, CRON_S) for _ in range(times)]
    return [severity_of(report, VerdictKind.LEAKED_SESSION) for report in reports]


@pytest.mark.parametrize(("closed", "severity"), [(0, WARNING), (4, WARNING), (8, OK), (12, OK)])
def test_session_leak_lasts_while_most_that_gave_up_are_kept_alive(scenario, closed, severity):
    sessions = leak_sessions(scenario)
    scenario.cluster.compact()
    scenario.clock.advance(4 * 3600)
    assert check_sessions(scenario, 8)[-1] is WARNING
    for session in sessions[:closed]:
        scenario.cluster.revoke(session)

    assert check_sessions(scenario, 2) == [severity] * 2


def test_session_leak_ends_when_its_sessions_are_used_again(scenario):
    sessions = leak_sessions(scenario)
    for session in sessions:
        scenario.cluster.put(b"/workers/%x" % session, lease_id=session)

    assert check_sessions(scenario, 2)[-1] is OK


@pytest.mark.parametrize(
    ("edit", "severity"), [({"max_wait_s": 9e4}, WARNING), ({"pile_up": 500}, OK)], ids=str
)
def test_only_a_new_pile_up_ends_a_session_leak_that_has_stopped_growing(scenario, edit, severity):
    leak_sessions(scenario)
    scenario.cluster.compact()
    scenario.clock.advance(4 * 3600)
    assert check_sessions(scenario, 8)[-1] is WARNING

    assert check_sessions(scenario, 2, limited(max_hold_s=86_400.0, **edit)) == [severity] * 2


def test_scan_does_not_take_over_the_session_leak_that_a_monitor_follows(scenario):
    leak_sessions(scenario)
    scenario.cluster.compact()
    scenario.clock.advance(4 * 3600)
    assert check_sessions(scenario, 8)[-1] is WARNING

    assert check_sessions(scenario, 1, limited(SCAN, max_hold_s=86_400.0)) == [OK]


def test_keepalives_of_a_killed_holder_are_in_the_past_tense(scenario):
    scenario.lock(ttl_s=590)
    scenario.later(250.0, scenario.kill)

    reports = scenario.serve(620.0, limited(max_hold_s=60.0), mode=ScanMode.SERVE)

    evidence = (fact for one in reports for lock in one.all_locks for fact in lock.verdict.evidence)
    said = [fact.sentence().partition(":")[0] for fact in evidence if isinstance(fact, Renewed)]
    assert (said[0], said[-1]) == ("The lease is kept alive", "The lease was kept alive")


PROGRESS = limited(progress=b"/progress/", max_stall_s=120.0)


@pytest.mark.parametrize("works_for_s", [0.0, 3000.0], ids=["new history", "old history"])
def test_stall_is_reported_by_the_second_check_whatever_the_history(scenario, works_for_s):
    scenario.lock()
    scenario.every(10.0, partial(scenario.cluster.put, b"/progress/done"))
    assert not any(stalled(scenario.check(PROGRESS)) for _ in range(int(works_for_s / CRON_S)))
    scenario.clock.advance(30.0)
    scenario.cluster.put(b"/progress/done")
    scenario.is_running = False

    first, second = (stalled(scenario.check(PROGRESS)) for _ in range(2))

    assert (first, [verdict.confidence.value for verdict in second]) == ([], ["likely"])


def serve_with_page(scenario, read, for_s):
    """Serve a leader whose progress page `read` returns, and return the reports."""

    async def read_page(url):
        asked_at, content = scenario.clock.now(), await read()
        times = {"asked_at": asked_at, "answered_at": scenario.clock.now()}
        return PageSample(
            url=url, url_digest="page", content_digest=content, error_status=None, **times
        )

    async def collect():
        states = scan_continuously(
            scenario.cluster, scenario.clock, request, stop, read_page=read_page
        )
        return [state.report async for state in states if state.report]

    request, stop = limited(progress_url="http://leader.invalid", max_stall_s=20.0), StopRequest()
    request = replace(request, mode=ScanMode.SERVE, uses_verdict_cache=False)
    scenario.lock(b"/l/leader")
    scenario.later(for_s, stop.end_sampling)
    return run(collect())


def test_slow_progress_page_delays_no_report(scenario):
    async def read():
        await scenario.clock.sleep(5.0)
        return "7 jobs"

    reports = serve_with_page(scenario, read, 90.0)

    times = [report.ended_at for report in reports[:-2]]
    assert max(later - earlier for earlier, later in pairwise(times)) < 3
    assert stalled(reports[-2])


def test_unreadable_progress_page_is_a_failure_for_as_long_as_it_lasts_and_no_stall(scenario):
    began_at = scenario.clock.now()

    async def read():
        if 10 < scenario.clock.now() - began_at < 50:
            raise ProcessReadError("it refused the connection")
        return str(scenario.clock.now())

    reports = serve_with_page(scenario, read, 70.0)

    failed_s = [one.ended_at - began_at for one in reports if one.coverage_gaps]
    assert (failed_s[0], failed_s[-1]) == pytest.approx((10, 50), abs=4)
    assert not any(map(stalled, reports))
