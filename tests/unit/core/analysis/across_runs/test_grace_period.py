"""When the grace period of a worker that holds /l/orders begins and ends, run by run."""

import math

import pytest
from msgspec.structs import replace

from lockdoctor.core.analysis.across_runs.grace_period import (
    mark_grace_periods,
    track_blocked_holds,
)
from lockdoctor.core.evidence.queue import HolderWaits
from lockdoctor.core.evidence.renewals import NotRenewed
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.cached_verdicts import CachedVerdict, CacheUpdate
from lockdoctor.core.model.prior_runs import NO_PRIOR_RUNS
from lockdoctor.core.model.verdict import Advice, VerdictKind
from lockdoctor.core.rules.holder_waits import Blockers
from tests.support.factories.reports import NOON, a_lock, a_lock_report, a_trace, a_verdict
from tests.support.factories.scans import scan_data_of

LIMIT_S = 600.0
DATA = scan_data_of([], policy=Policy(overrides=Limits(max_hold_s=LIMIT_S)))
LOCK = a_lock(b"/l/orders")
WORKER, REPORT = LOCK.holder, a_lock_report(LOCK)
WAIT = HolderWaits(b"/l/stock")
LEAK, LATER_LEAK = 5, 50
"""The create revisions of the holds that the worker waits for."""


class Runs:
    """Runs that share a history."""

    def __init__(self, held_s=2 * LIMIT_S):
        self.held_since = NOON - held_s
        self.now, self.blocked, self.report = NOON, {}, None

    def run(self, after_s=0.0, *reports, behind=(), long_waiters=(), **data):
        """Return whether a later run, by default of the leaked lock, grants a grace period."""
        self.now += after_s
        prior_runs = replace(NO_PRIOR_RUNS, blocked_holds=self.blocked)
        scan = replace(DATA, ended_at=self.now, loaded_prior_runs=prior_runs, **data)
        reports = reports or ([] if scan.cached else [REPORT])
        age = replace(REPORT.age, at_least_s=self.now - self.held_since)
        reports = [replace(report, age=age) for report in reports]
        blockers = Blockers({WORKER.lease_id: behind} if behind else {}, long_waiters)
        self.blocked = track_blocked_holds(reports, blockers, scan)
        marked = list(mark_grace_periods(reports, self.blocked, scan))
        self.report = marked[0] if marked else None
        return any(report.is_in_grace_period for report in marked)

    def has_whole_period_left(self):
        return [self.run(), self.run(LIMIT_S - 1), self.run(1)] == [True, True, False]


@pytest.fixture
def blocked():
    """Runs whose last one saw the worker wait for a leak."""
    runs = Runs()
    assert not runs.run(behind=[LEAK])
    return runs


def test_period_lasts_one_limit_from_the_first_run_without_the_wait(blocked):
    blocked.run(2 * LIMIT_S, behind=[LEAK])
    blocked.now += 2 * LIMIT_S

    assert blocked.has_whole_period_left()


def test_hold_that_never_waited_gets_no_period(blocked):
    next_hold = a_lock(LOCK.name, holder=replace(WORKER, create_revision=99))

    assert not Runs().run()
    assert not blocked.run(60, a_lock_report(next_hold))


def test_lock_without_a_holder_gets_no_period(blocked):
    free = replace(REPORT, lock=replace(LOCK, name=b"/l/free", holder=None))

    assert blocked.run(60, free, REPORT)
    assert not blocked.report.is_in_grace_period


def test_released_hold_is_forgotten(blocked):
    assert not blocked.run(60, replace(REPORT, is_released=True))
    assert blocked.blocked == {}


def test_period_begins_only_when_the_waiters_ahead_of_the_worker_are_done(blocked):
    blocked.run(60, replace(REPORT, waits_for=WAIT))
    blocked.now += LIMIT_S

    assert blocked.has_whole_period_left()


def test_wait_for_a_reader_gives_a_period():
    runs = Runs()
    runs.run(awaited_readers={WORKER.hold: b"reader"})
    runs.now += LIMIT_S

    assert runs.has_whole_period_left()


def test_check_that_caches_the_verdict_keeps_the_wait_and_begins_the_period(blocked):
    verdict = CachedVerdict(Kind.LOCK, VerdictKind.HEALTHY, NOON, NOON, math.inf, math.inf, 2)
    cached = CacheUpdate(turn=1, skipped=[(WORKER, verdict)])
    blocked.run(60, behind=[LEAK], cached=cached)
    blocked.run(LIMIT_S, cached=cached)

    assert blocked.run(LIMIT_S - 1)
    assert not blocked.run(1)


def test_later_wait_does_not_restart_the_period(blocked):
    blocked.run(60)
    blocked.run(LIMIT_S, behind=[LATER_LEAK])

    assert not blocked.run(60)


@pytest.mark.parametrize(
    ("before", "after"),
    [([LEAK], [LEAK]), ([LATER_LEAK], [LATER_LEAK]), ([LATER_LEAK, LEAK], [LEAK])],
    ids=["same leak", "next holder leaked too", "oldest of two leaks"],
)
def test_run_that_does_not_read_the_blocker_does_not_use_up_the_period(blocked, before, after):
    blocked.run(60, behind=before)
    blocked.run(60)
    blocked.run(LIMIT_S, behind=after)

    assert blocked.has_whole_period_left()


@pytest.mark.parametrize("has_exited", [True, False])
def test_holder_without_keepalives_gets_a_period_unless_its_process_exited(blocked, has_exited):
    overdue = NotRenewed(29.0, 31.0, 60, NOON + 75.0)
    verdict = a_verdict(VerdictKind.EXPIRING, lock=LOCK, evidence=(overdue,))
    trace = replace(a_trace(), has_client_exited=has_exited)

    assert blocked.run(60, a_lock_report(LOCK, verdict, trace=trace)) != has_exited


@pytest.mark.parametrize("kind", [VerdictKind.DEADLOCK, VerdictKind.SELF_DEADLOCK])
def test_deadlocked_holder_gets_no_period(blocked, kind):
    assert not blocked.run(60, a_lock_report(LOCK, a_verdict(kind, lock=LOCK)))


def test_period_replaces_only_the_advice_to_revoke(blocked):
    advice = [Advice.FREE_AND_FIX, Advice.REVOKE_AND_FIX, Advice.WAIT_OR_REVOKE, Advice.SCAN_AGAIN]

    blocked.run(60, a_lock_report(LOCK, *(a_verdict(lock=LOCK, remedy=one) for one in advice)))

    remedies = [verdict.remedy for verdict in blocked.report.verdicts]
    assert remedies == [*[Advice.LET_HOLDER_FINISH] * 3, Advice.SCAN_AGAIN]


def test_wait_within_the_limit_earns_a_period_and_leaves_one_more():
    runs = Runs(held_s=LIMIT_S - 1)
    runs.run(behind=[LEAK])
    assert runs.has_whole_period_left()

    runs.run(behind=[LATER_LEAK])
    assert runs.has_whole_period_left()

    runs.run(behind=[LATER_LEAK + 1])
    assert not runs.run()


@pytest.mark.parametrize("job", [LEAK - 1, LEAK + 1], ids=["older job", "newer job"])
def test_wait_for_a_job_between_two_waits_for_one_leak_does_not_use_up_the_period(job):
    runs = Runs(held_s=LIMIT_S - 1)
    runs.run(behind=[LEAK])
    runs.run(60)
    runs.run(LIMIT_S, behind=[job])
    runs.run(60, behind=[job])
    runs.run(60)
    runs.run(LIMIT_S, behind=[LEAK])

    assert runs.has_whole_period_left()


@pytest.mark.parametrize(
    ("seen_after_s", "has_another"), [(LIMIT_S / 2, True), (LIMIT_S / 2 + 1, False)]
)
def test_run_has_half_a_limit_to_see_that_an_early_wait_has_ended(seen_after_s, has_another):
    runs = Runs(held_s=LIMIT_S)
    runs.run(behind=[LEAK])
    runs.run(seen_after_s)
    assert runs.blocked[WORKER.hold].blocker_revision == LEAK

    runs.run(LIMIT_S, behind=[LATER_LEAK])

    assert runs.run() is has_another


def test_new_wait_does_not_hide_that_the_old_leak_still_blocks_the_worker(blocked):
    blocked.run(60)  # it did not read the blocker
    blocked.run(LIMIT_S, behind=[LEAK, LATER_LEAK])

    assert blocked.has_whole_period_left()


@pytest.mark.parametrize(
    ("kind", "is_stored"), [(VerdictKind.LEAKED_LOCK, True), (VerdictKind.HEALTHY, False)]
)
def test_wait_during_the_run_is_stored_only_for_a_hold_over_its_limit(kind, is_stored):
    runs, report = Runs(), a_lock_report(LOCK, a_verdict(kind, lock=LOCK))

    runs.run(0, report, waiting_holds=frozenset({WORKER.hold}))

    assert (WORKER.hold in runs.blocked) is is_stored


@pytest.mark.parametrize("wait", [{"behind": [LEAK]}, {"long_waiters": {WORKER.lease_id}}])
def test_wait_during_a_run_does_not_use_up_the_period_of_a_later_wait(wait):
    runs, report = Runs(), a_lock_report(LOCK, a_verdict(VerdictKind.LEAKED_LOCK, lock=LOCK))
    assert runs.run(0, report, waiting_holds=frozenset({WORKER.hold}))

    runs.run(2 * LIMIT_S, **wait)

    assert runs.has_whole_period_left()


def test_wait_during_the_run_does_not_restart_a_period(blocked):
    report = a_lock_report(LOCK, a_verdict(VerdictKind.LEAKED_LOCK, lock=LOCK))
    blocked.run(60)

    assert not blocked.run(LIMIT_S, report, waiting_holds=frozenset({WORKER.hold}))
