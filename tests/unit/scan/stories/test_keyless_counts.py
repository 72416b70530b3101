"""Every number of keyless leases in a report is a count that was true at its time."""

from functools import partial
from itertools import pairwise

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.sessions import SessionLeak
from lockdoctor.core.model.verdict import first_evidence
from lockdoctor.output.messages.keyless_leases import (
    summarize_keyless_leases,
)
from tests.support.commands.incident import unwrapped
from tests.support.fakes.cluster import START
from tests.support.scan.continuous_scans import observed
from tests.support.scan.scenario import CHECK, SCAN


def leak_of(report):
    return first_evidence(report.session_verdicts, SessionLeak)


def open_sessions(scenario, number):
    return [scenario.cluster.session(60) for _ in range(number)]


def test_checks_quote_the_previous_count_and_the_current_one(scenario):
    counts, leaks = [], []
    for _ in range(7):
        open_sessions(scenario, 50)
        report = scenario.run(CHECK, after_s=25.0)
        counts.append(len(report.sessions))
        leaks.append(leak_of(report))

    assert counts == list(range(50, 400, 50))
    assert [(leak.before, leak.count) for leak in leaks[1:]] == list(pairwise(counts))
    assert [leak.rate_per_s for leak in leaks[1:]] == pytest.approx([2.0] * 6, abs=0.1)


def test_slow_leak_is_measured_from_where_its_growth_began(scenario):
    open_sessions(scenario, 4)
    for _ in range(6):
        report = scenario.run(CHECK, after_s=300.0)
        open_sessions(scenario, 1)
    leak = leak_of(report)

    assert (leak.before, leak.count, round(leak.over_s / 300)) == (4, 9, 5)


@pytest.mark.parametrize(("added", "is_not_growing"), [(0, True), (1, False)])
def test_not_growing_needs_a_second_count_that_is_no_higher(scenario, added, is_not_growing):
    open_sessions(scenario, 60)
    scenario.run(CHECK)
    open_sessions(scenario, added)
    leak = leak_of(scenario.run(CHECK, after_s=300.0))

    assert (leak.is_not_growing, leak.rate_per_s) == (is_not_growing, 0.0)


@pytest.mark.parametrize("granted", [0, 2, 3])
def test_sessions_whose_keys_were_deleted_are_no_growth(scenario, granted):
    open_sessions(scenario, 60)
    keys = [scenario.lock(b"/l/%d" % number) for number in range(30)]
    for _ in range(2):
        scenario.run(CHECK, after_s=300.0)
    for key in keys:
        scenario.cluster.delete(key.key)
    open_sessions(scenario, granted)

    report = scenario.run(CHECK, after_s=300.0)

    assert leak_of(report).count == 90 + granted
    assert bool(leak_of(report).rate_per_s) is (granted == 3)
    assert bool(report.previous_keyless_count) is (granted == 3)


@pytest.mark.parametrize(("next_jobs", "is_growth"), [(30, True), (5, False)])
def test_sessions_of_jobs_that_outlast_a_check_are_growth(scenario, next_jobs, is_growth):
    open_sessions(scenario, 60)
    keys = [scenario.lock(b"/l/%d" % number) for number in range(30)]
    for _ in range(2):
        scenario.run(CHECK, after_s=300.0)
    for key in keys:
        scenario.cluster.delete(key.key)
    for number in range(next_jobs):
        scenario.lock(b"/l/next-%d" % number)

    report = scenario.run(CHECK, after_s=300.0)

    assert bool(leak_of(report).rate_per_s) is is_growth


def test_one_count_is_neither_growth_nor_its_absence(scenario):
    for _ in range(60):
        scenario.cluster.session(3)
    leak = leak_of(scenario.run(replace(SCAN, window_s=5.0)))

    assert (leak.count, leak.is_not_growing, leak.rate_per_s) == (60, False, 0.0)


def test_session_that_is_closed_or_locks_after_its_last_sample_is_not_counted(scenario):
    scenario.lock()
    closed, locking, _ = (scenario.cluster.session(6) for _ in range(3))
    scenario.later(20.0, partial(scenario.cluster.revoke, closed))
    scenario.later(20.0, partial(scenario.cluster.put, b"/l/b/%x" % locking, lease_id=locking))

    assert len(scenario.run().sessions) == 1


def test_session_whose_release_the_watch_missed_is_counted(scenario):
    released, _ = scenario.lock(b"/l/a"), scenario.lock(b"/l/b")

    def release_unseen():
        scenario.cluster.delete(released.key)
        scenario.cluster.compact()

    scenario.later(3.01, release_unseen)

    assert [session.trace.lease_id for session in scenario.run().sessions] == [released.lease_id]


@pytest.mark.parametrize(("locks_again", "sessions"), [(False, 1), (True, 0)])
def test_continuous_scan_counts_a_session_that_released_its_lock(scenario, locks_again, sessions):
    key = scenario.lock()
    scenario.later(3.0, partial(scenario.cluster.delete, key.key))
    if locks_again:
        scenario.later(6.0, partial(scenario.cluster.put, key.key, lease_id=key.lease_id))

    assert len(scenario.serve(10.0, has_history=False)[-1].sessions) == sessions


@pytest.mark.slow
def test_continuous_scan_quotes_true_counts_across_its_intervals():
    def leak_every_ten_seconds(cluster):
        for at_s in range(5, 700, 10):
            cluster.at(START + at_s, partial(cluster.session, 60))

    reports = [state.report for state in observed(leak_every_ten_seconds, 640.0) if state.report]
    leaks = [(report.ended_at - START, leak) for report in reports if (leak := leak_of(report))]

    assert leaks[-1][0] > 630
    for at_s, leak in leaks:
        assert leak.count == pytest.approx(at_s / 10, abs=1)
        assert leak.before == pytest.approx((at_s - leak.over_s) / 10, abs=1)


@pytest.mark.parametrize(("added", "growth"), [(6, ", up by 6 in "), (0, " not grown in ")])
def test_note_on_many_keyless_leases_has_their_growth_since_the_last_run(scenario, added, growth):
    open_sessions(scenario, 35)
    first = scenario.run()
    open_sessions(scenario, added)
    report = scenario.run(after_s=60.0)

    assert report.findings == ()
    assert growth in summarize_keyless_leases(report)
    assert report.previous_keyless_count == (pytest.approx(first.ended_at, abs=3), 35)


def test_few_keyless_leases_get_no_note_however_they_grew(scenario):
    scenario.run()
    open_sessions(scenario, 9)
    report = scenario.run(after_s=60.0)

    assert summarize_keyless_leases(report) == ""


def test_check_lists_a_lock_that_it_could_not_classify_but_no_keyless_lease(scenario):
    scenario.lock()
    open_sessions(scenario, 2)
    report = scenario.run(CHECK)

    assert [session.verdict.kind.value for session in report.sessions] == ["undetermined"] * 2
    (group,) = report.undetermined_groups
    assert [verdict.lock.name for verdict in group.verdicts] == [b"/l/job"]


@pytest.mark.parametrize(("earlier_count", "has_grown"), [(31, True), (98, False), (99, False)])
def test_pile_up_shows_the_previous_scans_count_if_it_grew(incident, earlier_count, has_grown):
    for added in (earlier_count, 99 - earlier_count):
        for _ in range(added):
            incident.cluster.session(15)
        screen = unwrapped(incident.run("scan /jobs/"))

    assert "possible session leak" in screen.lower()
    assert (f"up from {earlier_count}" in screen) is has_grown
    assert ("has not grown" in screen) is not has_grown
