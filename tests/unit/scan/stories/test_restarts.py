"""A restart raises no alert, but repeated losses and waiters that are not kept alive do."""

from functools import partial

import pytest
from msgspec.structs import replace

from lockdoctor.core.analysis.across_runs.repeated_losses import count_events
from lockdoctor.core.evidence.queue import WaitersNotRenewed
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.verdict import VerdictKind, first_evidence
from lockdoctor.output.status import lock_status
from tests.support.scan.scenario import CHECK, MINUTE, SCAN

LOST, EXPIRING_WAITERS = VerdictKind.LOST_LOCK, VerdictKind.EXPIRING_WAITERS


def kinds_found_in(*reports):
    return {verdict.kind for report in reports for verdict in report.findings}


def campaign(scenario, *, is_kept_alive=True, ttl_s=60):
    lease_id = (scenario.cluster.session if is_kept_alive else scenario.cluster.grant)(ttl_s)
    scenario.cluster.put(b"/l/leader/%x" % lease_id, b"host-%x" % lease_id, lease_id)
    return lease_id


def restart(scenario):
    """Kill the leader and its standby, and start new ones."""
    for lease_id in scenario.cluster.lease_ids:
        scenario.cluster.stop_renewing(lease_id)
    campaign(scenario, ttl_s=15), campaign(scenario, ttl_s=15)


@pytest.mark.parametrize(
    ("times", "events"), [([], 0), ([0, 600], 1), ([0, 601], 2), ([0, 400, 800, 1200, 1600], 3)]
)
def test_losses_within_ten_minutes_of_the_first_are_one_event(times, events):
    assert count_events(times) == events


@pytest.mark.parametrize("has_history", [True, False])
def test_restart_is_no_finding_in_serve_or_in_the_next_check(scenario, has_history):
    restart(scenario)
    scenario.later(280.0, partial(restart, scenario))
    reports = scenario.serve(330.0, has_history=has_history)

    assert kinds_found_in(*reports, scenario.run(CHECK, after_s=MINUTE)) == set()
    assert "lost" not in {lock_status(lock) for report in reports for lock in report.all_locks}
    assert LOST in {verdict.kind for verdict in reports[-1].all_locks[0].verdicts}


@pytest.mark.slow
@pytest.mark.parametrize("has_history", [True, False])
def test_serve_alerts_at_the_third_event_in_an_hour(scenario, has_history):
    began_at = scenario.clock.now()
    for at_s in (0.0, 15.0, 50.0, 670.0, 1290.0):
        scenario.later(at_s, partial(restart, scenario))
    reports = scenario.serve(1350.0, has_history=has_history)
    alerts = [report.ended_at - began_at for report in reports if report.findings]

    assert (kinds_found_in(*reports), 1290 < alerts[0] < 1310) == ({LOST}, True)
    assert kinds_found_in(scenario.run(CHECK, after_s=MINUTE)) == ({LOST} if has_history else set())


def test_check_alerts_while_scans_saw_three_events_in_the_last_hour(scenario):
    restart(scenario)
    checks = []
    for _ in range(3):
        scenario.clock.advance(11 * MINUTE)
        scenario.lock(b"/l/slow", ttl_s=120)  # keeps the scan going
        scenario.later(20.0, partial(restart, scenario))
        assert LOST in kinds_found_in(scenario.run())
        checks.append(LOST in kinds_found_in(scenario.run(CHECK, after_s=3 * MINUTE)))
    checks += [LOST in kinds_found_in(scenario.run(CHECK, after_s=20 * MINUTE)) for _ in range(2)]

    assert checks == [False, False, True, True, False]


def test_holds_that_vanish_between_checks_are_not_lost(scenario):
    """Their holders could have released them."""
    for _ in range(5):
        restart(scenario)
        assert (
            kinds_found_in(scenario.run(CHECK, MINUTE), scenario.run(CHECK, 10 * MINUTE)) == set()
        )


@pytest.mark.parametrize("stops_at_s", [60.0, 290.0])
def test_leak_that_serve_flagged_is_not_lost_when_it_is_stopped(scenario, stops_at_s):
    scenario.lock(ttl_s=15)
    scenario.later(stops_at_s, scenario.kill)
    limited = Policy(overrides=Limits(max_hold_s=20.0), is_alerting=True)
    reports = scenario.serve(330.0, replace(CHECK, policy=limited))

    assert kinds_found_in(*reports) == {VerdictKind.LEAKED_LOCK}
    assert LOST not in {found.kind for report in reports for found in report.pending}


@pytest.mark.parametrize("after_s", [0.0, 10.0, 19.0, 30.0])
@pytest.mark.parametrize(("alive", "found"), [(0, {EXPIRING_WAITERS}), (1, set()), (3, set())])
def test_scan_reports_standbys_of_which_none_is_kept_alive(scenario, alive, found, after_s):
    campaign(scenario)
    for number in range(3):
        campaign(scenario, is_kept_alive=number < alive)
    report = scenario.run(after_s=after_s)

    assert (kinds_found_in(report), report.watched_s < 25) == (found, True)
    if found:
        assert first_evidence(report.findings, WaitersNotRenewed).waiters == 3


@pytest.mark.parametrize("limit_s", [None, 600.0])
def test_scan_says_that_the_waiters_of_a_lock_are_not_kept_alive(scenario, limit_s):
    scenario.lock()
    scenario.cluster.stop_renewing(scenario.lock().lease_id)
    limits = Limits(max_hold_s=limit_s) if limit_s else Limits()
    report = scenario.run(replace(SCAN, policy=Policy(overrides=limits)))

    assert first_evidence(report.findings, WaitersNotRenewed).waiters == 1


@pytest.mark.parametrize("after_s", [0.0, 15.0, 25.0, 38.0])
def test_standbys_that_renew_as_late_as_their_leader_are_not_reported(scenario, after_s):
    for lease_id in [campaign(scenario, is_kept_alive=False) for _ in range(3)]:
        scenario.every(40.0, partial(scenario.cluster.keep_alive, lease_id))

    assert (
        kinds_found_in(
            scenario.run(after_s=after_s), *(scenario.run(CHECK, 310.0) for _ in range(4))
        )
        == set()
    )


def test_etcd_election_between_checks_does_not_make_a_late_standby_look_dead(scenario):
    campaign(scenario)
    standby = campaign(scenario, is_kept_alive=False)
    scenario.every(40.0, partial(scenario.cluster.keep_alive, standby))
    scenario.later(100.0, scenario.cluster.change_leader)

    assert kinds_found_in(scenario.run(CHECK, 30.0), scenario.run(CHECK, 320.0)) == set()


def test_check_warns_of_expiring_standbys_from_the_second_run_until_one_is_kept_alive(scenario):
    campaign(scenario)
    scenario.every(61.0, partial(campaign, scenario, is_kept_alive=False))
    # The standby is 40s, 35s and 5s old.
    checks = [scenario.run(CHECK, after_s) for after_s in (40.0, 300.0, 274.0)]
    scenario.is_running = False
    campaign(scenario)
    checks += [scenario.run(CHECK, 300.0) for _ in range(2)]

    assert [bool(kinds_found_in(check)) for check in checks] == [False, True, True, True, False]
    assert kinds_found_in(*checks) == {EXPIRING_WAITERS}


def test_restarted_standby_is_no_finding_in_checks_that_follow_each_other_closely(scenario):
    campaign(scenario)
    standby = campaign(scenario)
    checks = [scenario.run(CHECK, 300.0) for _ in range(2)]
    scenario.cluster.stop_renewing(standby)

    assert kinds_found_in(*checks, scenario.run(CHECK, 25.0), scenario.run(CHECK, 10.0)) == set()


def test_serve_warns_of_expiring_standbys_once_the_second_is_overdue(scenario):
    began_at = scenario.clock.now()
    campaign(scenario)
    scenario.every(64.0, partial(campaign, scenario, is_kept_alive=False))
    reports = scenario.serve(310.0, has_history=False)

    first = next(number for number, report in enumerate(reports) if kinds_found_in(report))
    assert 64 + 20 < reports[first].ended_at - began_at < 64 + 60
    assert all(kinds_found_in(report) == {EXPIRING_WAITERS} for report in reports[first:])
