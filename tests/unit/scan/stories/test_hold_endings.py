"""What scans, checks and `serve` say about how holds ended, and what they learn from it."""

from functools import partial

import pytest
from msgspec.structs import replace

from lockdoctor.core.analysis.live_events import EventKind
from lockdoctor.core.evidence.holds import EarlierHolds, PastUnread
from lockdoctor.core.evidence.queue import Ending, HandedOver
from lockdoctor.core.inference.queue_activity import replay_events
from lockdoctor.core.inference.watch_events import KeyDeleted, KeyPut
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.grouping import group_into_locks
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy, TreatSettings
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.write_policy.reasons import TreatSkip
from lockdoctor.output.status import lock_status
from lockdoctor.remediation.plan.unattended import choose_locks_to_release
from lockdoctor.scan import continuous_scan
from lockdoctor.scan.request import ScanMode
from tests.support.fakes.cluster import START
from tests.support.scan.continuous_scans import observed
from tests.support.scan.repeated_scans import UNLIMITED as CHECK
from tests.support.scan.scans import NAME, REQUEST, job, leak, lock, scanned
from tests.support.scan.scenario import Scenario

WHOLE_WINDOW = replace(REQUEST, full_window=True)


@pytest.fixture
def site(tmp_path):
    return Scenario(tmp_path, reads_metrics=True)


@pytest.mark.parametrize(
    ("end", "times", "may_treat"),
    [
        ("stop_renewing", 1, False),
        ("stop_renewing", 3, False),
        ("revoke", 2, False),
        ("revoke", 3, True),
    ],
    ids=["a crash", "three crashes", "two deploys", "three jobs"],
)
def test_treat_needs_three_released_holds(site, end, times, may_treat):
    treat = TreatSettings(how=Action.RELEASE, min_held_s=600.0, min_runs=1)
    policy = Policy(
        tables=(ConfigTable(b"/l/", Limits(max_hold_s=600.0), treat),), is_alerting=True
    )
    request = replace(CHECK, policy=policy)
    site.check(request)
    holders = [leak(site.cluster) for _ in range(times + 1)]
    for lease_id in holders[:-1]:
        site.check(request)
        getattr(site.cluster, end)(lease_id)
    report = [site.check(request) for _ in range(4)][-1]

    choice = choose_locks_to_release(report, policy, (), renewed=holders)

    assert len(choice.chosen) == may_treat
    assert [skipped.why for skipped in choice.skipped] == (
        [] if may_treat else [TreatSkip.NEVER_RELEASED]
    )


@pytest.mark.parametrize("arrives_every_s", [0.0, 3.0])
def test_leases_that_run_out_are_no_releases(arrives_every_s):
    def dead_queue(cluster):
        def arrive(ttl_s):
            lock(cluster, NAME, cluster.grant(ttl_s))

        for number in range(6):
            ttl_s = 5 if arrives_every_s else 5 + 4 * number
            cluster.at(START + number * arrives_every_s, partial(arrive, ttl_s))

    (report,) = scanned(dead_queue).all_locks
    evidence = [fact for verdict in report.verdicts for fact in verdict.evidence]

    assert {end.how.ending for end in report.activity.ended} == {Ending.EXPIRED}
    assert report.activity.releases == 0
    assert not any(isinstance(fact, HandedOver) for fact in evidence)


@pytest.mark.parametrize("scans_sessions", [True, False])
def test_unlock_is_a_release_although_the_lease_then_runs_out(scans_sessions):
    def unlock_and_exit(cluster):
        key = lock(cluster, NAME, cluster.grant(10))
        cluster.at(START + 3, partial(cluster.delete, key))
        leak(cluster, b"/l/other")  # keeps the scan going

    report = scanned(unlock_and_exit, replace(REQUEST, scans_sessions=scans_sessions))

    assert [lock_status(each) for each in report.all_locks if each.lock.name == NAME] == ["active"]


@pytest.mark.parametrize(("work_s", "ttl_s"), [(0.3, 60), (1.5, 60), (8.0, 5)])
def test_every_closed_session_in_a_scan_is_a_release(work_s, ttl_s):
    def jobs(cluster):
        leak(cluster, b"/l/other")  # keeps the scan going
        for number in range(3):
            cluster.at(START + 1 + 10 * number, partial(job, cluster, work_s, ttl_s))

    report = next(each for each in scanned(jobs).all_locks if each.lock.name == NAME)

    assert (report.activity.ends, report.activity.releases) == (3, 3)


def test_holder_that_loses_its_key_at_the_end_of_a_scan_is_sampled_once_more():
    def crash(cluster):
        lease_id = leak(cluster, ttl_s=6)
        cluster.at(START + 20, partial(cluster.stop_renewing, lease_id))

    (report,) = scanned(crash, WHOLE_WINDOW).all_locks

    assert report.holder_trace.is_gone
    assert report.verdict.kind is VerdictKind.LOST_LOCK


@pytest.mark.parametrize("unlocks", [True, False])
def test_close_is_a_release_event(unlocks):
    def finish(cluster):
        lease_id = cluster.session(60)
        key = lock(cluster, NAME, lease_id)
        if unlocks:
            cluster.at(START + 5, partial(cluster.delete, key))
        cluster.at(START + 5.001, partial(cluster.revoke, lease_id))

    events = [event.kind for state in observed(finish, 10.0) for event in state.events]

    assert events == [EventKind.RELEASED]


def test_serve_stores_the_true_length_of_holds_that_span_its_intervals(site, monkeypatch):
    monkeypatch.setattr(continuous_scan, "RUN_DURATION_S", 30.0)
    for number in range(7):
        site.cluster.at(START + 5 + 13 * number, partial(job, site.cluster, 12.0))
    site.serve(100.0, mode=ScanMode.SERVE)

    bounds = site.record().measure(Ending.RELEASED)

    assert bounds.holds == site.record().released == 7
    assert 10.5 < bounds.shortest_s <= 12 <= bounds.longest_s < 13.5


@pytest.mark.parametrize(("end", "ending"), [("revoke", "released"), ("stop_renewing", "unknown")])
def test_check_tells_close_from_a_crash_by_the_count_of_expiries(site, end, ending):
    lease_id = leak(site.cluster)
    site.check()
    getattr(site.cluster, end)(lease_id)
    site.check()

    assert [past.ending.value for past in site.record().holds] == [ending]


def test_check_searches_old_revisions_only_for_waiters_that_gave_up(site):
    site.cluster.revoke(leak(site.cluster))
    leak(site.cluster), leak(site.cluster)

    def mentions_previous_holds(request):
        (report,) = site.check(request).all_locks
        return any(isinstance(fact, EarlierHolds | PastUnread) for fact in report.verdict.evidence)

    assert not mentions_previous_holds(CHECK)
    assert mentions_previous_holds(REQUEST)


@pytest.mark.parametrize(("taken_at_s", "is_released"), [(4.2, False), (12.0, True)])
def test_brief_hold_is_no_release_if_its_lease_may_have_aged_waiting(taken_at_s, is_released):
    def key(revision):
        return LockKey(
            key=b"/l/job",
            create_revision=revision,
            mod_revision=revision,
            version=1,
            lease_id=revision,
            value=b"",
            value_size=0,
        )

    events = [
        KeyDeleted(seen_at=4.0, revision=3, key=b"/l/job"),
        KeyPut(seen_at=taken_at_s, key=key(4)),
        KeyDeleted(seen_at=taken_at_s + 0.5, revision=5, key=b"/l/job"),
    ]
    locks = group_into_locks([key(2)], b"/l/", Policy())
    activity = replay_events(locks, events, 0.0, Policy().recipes).for_lock(locks[0])

    assert activity.ended[-1].is_released is is_released
