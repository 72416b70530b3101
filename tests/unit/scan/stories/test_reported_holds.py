"""What the history has learned never hides a leak, and a leak that returns is counted."""

import contextlib
import sqlite3
from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.evidence.holds import ReportedBefore, UsualLength
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.locks import LockId, Recipe
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy, TreatSettings
from lockdoctor.core.model.hold_lengths import KEPT_REPORTED, HoldRecord, select_kept_holds
from lockdoctor.core.model.run_record import ForceReleasedHold
from lockdoctor.core.model.verdict import first_evidence
from lockdoctor.core.write_policy.reasons import TreatSkip
from lockdoctor.output.status import lock_status
from lockdoctor.remediation.plan.unattended import choose_locks_to_release
from lockdoctor.scan.request import ScanMode
from tests.support.factories.past_holds import a_past_hold
from tests.support.scan.repeated_scans import UNLIMITED as CHECK
from tests.support.scan.scans import NAME, REQUEST, job, leak, lock
from tests.support.scan.scenario import Scenario

MINUTE, DAY = 60.0, 86400.0


@pytest.fixture
def site(tmp_path):
    return Scenario(tmp_path, reads_metrics=True)


def count_checks_until_warning(site, request=CHECK):
    return next(number for number in range(1, 99) if site.check(request).findings)


def leak_and_restart(site, request=CHECK):
    """Leak the lock with a waiter, and restart gracefully 20m after the warning."""
    leases = leak(site.cluster), leak(site.cluster)
    checks = count_checks_until_warning(site, request)
    report = site.check(request, after_s=20 * MINUTE)
    for lease_id in leases:
        site.cluster.revoke(lease_id)
    after, *_ = [site.check(request) for _ in range(3)]
    return checks, report, after


def test_leak_that_restarts_keep_ending_warns_as_early_as_the_first(site):
    site.check()
    checks, reports, after = zip(*(leak_and_restart(site) for _ in range(7)), strict=True)
    facts = [first_evidence(report.findings, ReportedBefore) for report in reports]

    assert len(set(checks)) == 1
    assert [fact and fact.times for fact in facts] == [None, 2, 3, 4, 5, 6, 7]
    assert reports[-1].all_locks[0].may_be_leader
    # The run that is the first to miss the hold already knows how it ended.
    ended = after[-1].ended_holds[reports[-1].all_locks[0].lock.holder.hold]
    assert (ended.ending.value, ended.at_least_s >= 30 * MINUTE) == ("released", True)


def run_jobs(site, work_s):
    site.check()
    for _ in range(3):
        job(site.cluster, work_s)
        for after_s in (1, work_s - 60, 300):
            assert not site.check(after_s=after_s).findings


@pytest.mark.parametrize(("has_waiter", "minutes"), [(True, 15), (False, 105)])
def test_examples_delay_only_the_warning_for_a_hold_without_waiters(site, has_waiter, minutes):
    run_jobs(site, 50 * MINUTE)
    for _ in range(1 + has_waiter):
        leak(site.cluster)

    assert 5 * count_checks_until_warning(site) == minutes


LIMIT = Limits(max_hold_s=30.0)
TRIED_OUT = replace(REQUEST, policy=Policy(overrides=LIMIT))


def test_limit_that_a_scan_tries_out_leaves_a_usual_hold_its_excuse(site):
    run_jobs(site, 50 * MINUTE)
    leak(site.cluster)
    site.check(after_s=1)

    assert lock_status(site.check(TRIED_OUT).all_locks[0]) == "leaked"
    assert not site.check(after_s=70 * MINUTE).findings
    assert site.check(after_s=30 * MINUTE).findings


@pytest.mark.parametrize(
    ("policy", "has_waiter", "minutes", "ends_during_scan", "was_reported"),
    [
        (TRIED_OUT.policy, False, 20, True, False),
        (TRIED_OUT.policy, True, 5, False, False),
        (TRIED_OUT.policy, True, 20, False, True),  # check warns about the wait
        (Policy(tables=(ConfigTable(NAME, LIMIT),), overrides=LIMIT), False, 20, False, True),
        (Policy(overrides=LIMIT, is_alerting=True), False, 20, False, True),
    ],
)
def test_usual_hold_is_reported_only_by_the_limits_that_check_has(
    site, policy, has_waiter, minutes, ends_during_scan, was_reported
):
    run_jobs(site, 50 * MINUTE)
    leases = [leak(site.cluster) for _ in range(1 + has_waiter)]
    site.check(after_s=1)
    leak(site.cluster, b"/l/other", ttl_s=150)  # keeps the scan going
    end_s = minutes * MINUTE + (45 if ends_during_scan else 200)
    site.cluster.at(site.cluster.now + end_s, partial(site.cluster.revoke, leases[0]))
    site.check(replace(REQUEST, policy=policy, window_s=120.0), after_s=minutes * MINUTE)
    site.check()

    assert bool(site.record().reported) is was_reported


def test_hold_over_the_limit_of_a_scan_sets_no_example_unless_it_is_usual(site):
    site.check()
    job(site.cluster, 8 * MINUTE)
    site.check(after_s=1)
    site.check(TRIED_OUT)
    site.check()

    assert [past.is_healthy for past in site.record().holds] == [False]


def test_young_suspect_of_a_scan_is_not_reported(site):
    site.check()
    lease_id = leak(site.cluster)
    assert site.check(REQUEST, after_s=1).findings
    site.cluster.revoke(lease_id)
    site.check()

    assert [(past.was_reported, past.is_healthy) for past in site.record().holds] == [(False, True)]


def test_hold_that_only_scans_saw_blocking_for_10m_is_reported_and_counted_at_once(site):
    leases = leak(site.cluster), leak(site.cluster)
    site.check(REQUEST)
    site.check(REQUEST, after_s=10 * MINUTE)
    site.cluster.revoke(leases[0])
    report = site.check(REQUEST, after_s=1)

    assert first_evidence(report.findings, ReportedBefore).times == 2


@pytest.mark.parametrize(
    ("has_waiter", "limits", "held_s", "was_reported"),
    [
        (True, {}, 560.0, False),
        (True, {}, 590.0, True),
        (True, {}, 615.0, True),
        (False, {}, 615.0, False),
        (True, {"max_wait_s": 900.0}, 615.0, False),
        (True, {"max_hold_s": 900.0}, 615.0, False),
        (False, {"max_hold_s": 600.0}, 615.0, True),
        (False, {"suspect_after_s": 600.0}, 615.0, True),
    ],
)
def test_hold_that_reaches_the_warning_and_ends_within_one_scan_is_reported(
    site, has_waiter, limits, held_s, was_reported
):
    request = replace(REQUEST, policy=Policy(tables=(ConfigTable(NAME, Limits(**limits)),)))
    site.check()
    leases = [leak(site.cluster) for _ in range(1 + has_waiter)]
    site.cluster.at(site.cluster.now + held_s, partial(site.cluster.revoke, leases[0]))
    site.check(replace(request, window_s=0.0), after_s=1)
    leak(site.cluster, b"/l/other", ttl_s=90)  # keeps the scan going
    site.check(replace(request, window_s=90.0), after_s=held_s - 20)

    (past,) = site.record().holds
    assert (past.was_reported, past.is_healthy) == (was_reported, not was_reported)


def test_treat_says_that_reported_holds_set_no_example(site):
    treat = TreatSettings(how=Action.RELEASE, min_held_s=600.0, min_runs=1)
    policy = Policy(
        tables=(ConfigTable(b"/l/", Limits(max_hold_s=600.0), treat),), is_alerting=True
    )
    request = replace(CHECK, policy=policy)
    site.check(request)
    report = [leak_and_restart(site, request)[1] for _ in range(4)][-1]

    choice = choose_locks_to_release(report, policy, (), renewed=())

    assert [skipped.why for skipped in choice.skipped] == [TreatSkip.ONLY_REPORTED_RELEASES]


def test_releases_that_a_scan_saw_after_a_leak_count_for_the_next_check(site):
    leases = leak(site.cluster), leak(site.cluster)
    count_checks_until_warning(site)
    for lease_id in leases:
        site.cluster.revoke(lease_id)
    leak(site.cluster, b"/l/other")  # keeps the scan going
    for after_s in (5, 10):
        site.cluster.at(site.cluster.now + after_s, partial(job, site.cluster, 0.2))
    site.check(REQUEST, after_s=1)

    assert [found.releases for found in site.check(after_s=1).resolved] == [2]


def brief_holds_then(cluster, last, *, waits_s):
    """Release the lock 12 times and acquire it again. One session then keeps trying."""
    for number in range(12):
        cluster.at(cluster.now + 1 + number, partial(job, cluster, 0.2))
    cluster.at(cluster.now + 15, last)
    lease_id = cluster.session(60)

    def try_lock():
        key = lock(cluster, NAME, lease_id)
        cluster.at(cluster.now + waits_s, partial(cluster.delete, key))

    for second in range(16, 400, 4):
        cluster.at(cluster.now + second, try_lock)


@pytest.mark.parametrize("waits_s", [0.01, 1.0], ids=["TryLock", "timeout"])
def test_serve_judges_a_stuck_hold_after_brief_ones_as_check_does(site, waits_s):
    policy = Policy(overrides=Limits(max_wait_s=10.0), is_alerting=True)
    request = replace(CHECK, policy=policy)
    brief_holds_then(site.cluster, partial(leak, site.cluster), waits_s=waits_s)

    (served,) = site.serve(120.0, request, mode=ScanMode.SERVE)[-1].all_locks
    (checked,) = site.check(request, after_s=1).all_locks

    assert (lock_status(served), served.has_finding) == ("blocking", True)
    assert [v.kind for v in served.verdicts] == [v.kind for v in checked.verdicts]
    assert first_evidence(checked.verdicts, UsualLength).text == "0.2s"


@pytest.mark.parametrize(("for_s", "status"), [(20.0, "active"), (60.0, "blocking")])
def test_release_clears_the_next_hold_only_while_that_is_young(site, for_s, status):
    brief_holds_then(site.cluster, partial(leak, site.cluster), waits_s=1.0)

    assert lock_status(site.serve(for_s, mode=ScanMode.SERVE)[-1].all_locks[0]) == status


def tenant(number):
    return LockId(b"/t/%d" % number, Recipe.GO_MUTEX)


def count(spans, held_s=60.0, now=8 * DAY):
    """Count recurrences for tenant 0, after reported holds given as (tenant, end, length)."""
    holds = (
        a_past_hold(n, length_s, lock=tenant(name), ended_at=now - ago_s, was_reported=True)
        for n, (name, ago_s, length_s) in enumerate(spans)
    )
    return HoldRecord(tuple(select_kept_holds(holds))).count_recurrences(tenant(0), held_s, now)


@pytest.mark.parametrize(
    ("spans", "expected"),
    [
        ([(0, 7 * DAY + 1, 900)], None),
        ([(1, 30, 900)], None),  # it ended during the current hold: the same incident
        ([(0, 30, 900)], (2, b"")),  # a run found it gone only after the next one had begun
        ([(1, DAY, 900), (2, DAY + 300, 900), (3, DAY + 1000, 900)], (4, b"/t/*")),
        ([(1, 30, 900), (2, 600, 900)], (3, b"/t/*")),  # a chain of overlaps up to the current hold
        ([(1, DAY, 900), (2, 2 * DAY, 900)], (3, b"/t/*")),
    ],
)
def test_each_hold_counts_once_one_has_ended_before_the_current_hold(spans, expected):
    fact = count(spans)

    assert (fact and (fact.times, fact.family)) == expected


@given(st.integers(1, 3 * KEPT_REPORTED))
def test_count_of_recurrences_is_exact_or_says_that_it_is_not(earlier):
    fact = count([(0, 1000.0 * (n + 1), 900.0) for n in range(earlier)])

    assert min(earlier, KEPT_REPORTED) < fact.times <= earlier + 1
    assert fact.is_exact is (fact.times == earlier + 1)


@pytest.mark.parametrize(("request_", "was_reported"), [(CHECK, True), (REQUEST, False)])
def test_hold_that_only_0_5_0_warned_about_sets_no_example(site, request_, was_reported):
    site.check()
    leases = leak(site.cluster), leak(site.cluster)
    for _ in range(4):
        site.check(request_)
    with contextlib.closing(sqlite3.connect(site.history)) as database, database:
        database.execute("DELETE FROM reported_hold")
    for lease_id in leases:
        site.cluster.revoke(lease_id)
    site.check()

    assert [past.was_reported for past in site.record().holds] == [was_reported]


def test_hold_that_was_quarantined_and_restored_is_not_its_own_recurrence(site):
    leak(site.cluster), leak(site.cluster)
    count_checks_until_warning(site)
    (held,) = site.check().all_locks
    with site.open_history() as history:
        freed = ForceReleasedHold(held.lock.holder.hold, held.lock.id)
        history.note_freed(site.cluster.cluster_id, [freed])
    report = site.check()

    assert report.findings
    assert first_evidence(report.findings, ReportedBefore) is None
