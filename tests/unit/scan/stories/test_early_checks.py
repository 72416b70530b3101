"""A check that comes a few seconds early warns all the same, except about a limit."""

import pytest

from tests.support.scan.cron_jobs import CRON_S, CronJob

NAME = b"/l/orders"


def run_checks(cron: CronJob, intervals: int, early_s: float):
    """Check now and after each interval, the last time a bit early. Return the last two reports."""
    reports = [cron.check().report]
    for interval_s in [*[CRON_S] * (intervals - 1), CRON_S - early_s]:
        cron.cluster.clock.advance(interval_s)
        reports.append(cron.check().report)
    return reports[-2:]


@pytest.mark.parametrize(("early_s", "warns"), [(3, True), (29, True), (35, False)])
def test_third_check_warns_about_blocking_and_the_hold_sets_no_example(tmp_path, early_s, warns):
    cron = CronJob(tmp_path)
    cron.check()
    leases = cron.cluster.block(NAME)

    before, report = run_checks(cron, 2, early_s)
    cron.cluster.close_sessions(*leases)
    cron.cluster.clock.advance(CRON_S)
    ended = cron.check().report.ended_holds

    assert (bool(before.findings), bool(report.findings)) == (False, warns)
    assert report.all_locks[0].is_reported is warns
    assert any(past.was_reported for past in ended.values()) is warns


@pytest.mark.parametrize(("early_s", "warns"), [(3, True), (29, True), (35, False)])
def test_cached_suspect_warns_at_the_check_after_an_hour(tmp_path, early_s, warns):
    cron = CronJob(tmp_path)
    cron.cluster.join(NAME)

    before, report = run_checks(cron, 12, early_s)

    assert before.cached
    assert bool(report.findings) is warns


@pytest.mark.parametrize("limit", ["max_hold_s", "critical_hold_s", "max_wait_s"])
@pytest.mark.parametrize(("early_s", "warns"), [(3, False), (-3, True)])
def test_limit_has_no_slack(tmp_path, limit, early_s, warns):
    cron = CronJob(tmp_path)
    cron.set_limits(NAME, **{limit: 2 * CRON_S})
    cron.cluster.block(NAME)

    _, report = run_checks(cron, 2, early_s)

    assert bool(report.findings) is warns
    assert report.all_locks[0].is_reported is warns
