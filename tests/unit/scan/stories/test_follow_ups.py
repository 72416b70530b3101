"""Commands that follow a scan reuse its proof, unless something has changed."""

import sqlite3
from contextlib import closing

import pytest
from msgspec.structs import replace

from lockdoctor.core.model.recent_runs import REUSED_FOR_S
from lockdoctor.history.records.recent_runs import MAX_RECENT_RUNS
from lockdoctor.output.messages.next_steps import next_steps
from lockdoctor.output.status import lock_status
from tests.support.output.screen import holder_lines
from tests.support.scan.incidents import (
    A_KEEPALIVE_S,
    AT_ONCE_S,
    LIMITED,
    LIST,
    LOCAL,
    LOCK,
    SCAN,
    SHOW,
    LeakIncident,
    Search,
    revoke,
    session_leaks,
    status,
)
from tests.support.scan.scans import leak
from tests.support.scan.scenario import CHECK


@pytest.fixture
def incident(tmp_path):
    return LeakIncident(tmp_path)


FOLLOW_UPS = {
    "show": (SHOW, "suspect"),
    "list": (LIST, "suspect"),
    "scan --local": (LOCAL, "suspect"),
    "scan --max-hold": (LIMITED, "leaked"),
    "revoke LOCK": (revoke(target=["/l/job"]), "suspect"),
    "revoke --prefix": (revoke(prefix=["/l/"]), "suspect"),
}


@pytest.mark.parametrize("after_s", [0.1, 19.0, REUSED_FOR_S - 30])
@pytest.mark.parametrize("name", FOLLOW_UPS)
def test_follow_up_answers_at_once_and_dates_what_it_repeats(incident, name, after_s):
    first = incident.run(SCAN)
    report = incident.run(FOLLOW_UPS[name][0], after_s)

    assert (first.reused, status(report)) == (None, FOLLOW_UPS[name][1])
    assert report.watched_s < AT_ONCE_S
    assert report.reused.until_at == pytest.approx(first.ended_at)
    assert 0 <= report.reused.keepalive_ago_s < 23


@pytest.mark.parametrize("name", FOLLOW_UPS)
def test_follow_up_repeats_give_ups_and_session_growth(incident, name):
    incident.leak_per_request()
    first = incident.run(SCAN)
    incident.cluster.compact()  # or old revisions would show give-ups too
    request = FOLLOW_UPS[name][0]
    second = incident.run(SHOW)
    report = incident.run(request)

    assert report.watched_s < AT_ONCE_S
    assert report.all_locks[0].gave_up_count >= second.all_locks[0].gave_up_count
    assert second.all_locks[0].gave_up_count >= first.all_locks[0].gave_up_count > 30
    assert report.all_locks[0].leaks_sessions
    if name.startswith("scan"):
        (leak_now,) = session_leaks(report)
        assert (leak_now.count, leak_now.locks) == (len(report.sessions), (LOCK,))
        assert leak_now.rate_per_s == pytest.approx(1.0, abs=0.1)
        assert (report.reused.leak, report.reused.until_at) == (None, pytest.approx(first.ended_at))
    else:
        assert ([report.reused.leak], session_leaks(report)) == (session_leaks(first), [])


def test_give_ups_do_not_fall_when_the_same_scan_is_repeated(incident):
    incident.leak_per_request()
    (before,) = incident.run(SCAN).all_locks
    incident.cluster.compact()
    report = incident.run(SCAN)

    (now,) = report.all_locks
    assert report.reused is None
    assert now.gave_up_count == before.gave_up_count + now.activity.gave_up


@pytest.mark.parametrize(
    "commands",
    [
        (SCAN, SCAN),
        (SCAN, LIMITED, LIMITED),
        (SCAN, LIMITED, SCAN),
        (SCAN, LOCAL, LIMITED, LOCAL),
        (CHECK, CHECK, LIMITED),
        (SCAN, replace(SHOW, may_follow_up=False)),
        (SCAN, revoke(prefix=["/l/"], yes=True)),
        (SCAN, revoke(target=["/l/job"], yes=True, dry_run=True)),
        (SCAN, revoke(target=["/l/job"], plan="plan.json")),
        (SCAN, revoke(target=["/l/job"], window=60.0)),
    ],
)
def test_repeated_scan_and_unattended_revoke_wait_for_a_new_keepalive(incident, commands):
    *_, report = [incident.run(request, 21.0) for request in commands]

    assert report.reused is None
    assert report.all_locks[0].holder_trace.renewals_since(report.started_at)


def reacquire(incident):
    key = incident.cluster.put(LOCK + b"/%x" % incident.lease_id, lease_id=incident.lease_id).key
    incident.cluster.delete(key)
    incident.cluster.put(key, lease_id=incident.lease_id)


CHANGES = {
    "the same session locked again": (reacquire, 3.0),
    "the process was killed": (LeakIncident.kill, 25.0),
    "a new etcd leader reset the TTL": (lambda it: (it.kill(), it.cluster.change_leader()), 8.0),
    "a restore reset the TTL": (
        lambda it: (it.kill(), it.clock.advance(30.0), it.cluster.restore()),
        8.0,
    ),
    "another cluster": (lambda it: setattr(it.cluster, "cluster_id", 7), 3.0),
    "over ten minutes passed": (lambda _: None, REUSED_FOR_S + 1),
}


@pytest.mark.parametrize("request_", [SHOW, LOCAL], ids=["show", "scan"])
@pytest.mark.parametrize("name", CHANGES)
def test_change_is_sampled_anew(incident, name, request_):
    incident.run(SCAN)
    change, after_s = CHANGES[name]
    change(incident)
    report = incident.run(request_, after_s)

    assert report.reused is None
    assert report.watched_s > A_KEEPALIVE_S


def test_scan_too_short_for_two_keepalives_is_not_reused(incident):
    assert status(incident.run(replace(SCAN, window_s=25.0))) == "unknown"
    report = incident.run(SHOW)

    assert (status(report), report.reused) == ("suspect", None)


def test_keepalives_that_checks_proved_are_reused(incident):
    incident.cluster.change_leader()  # in its first raft term, a cluster may have been restored
    for _ in range(4):
        incident.run(CHECK, 60.0)
    report = incident.run(SHOW, 30.0)

    assert (status(report), report.watched_s < AT_ONCE_S) == ("suspect", True)


@pytest.mark.parametrize(
    ("after_s", "new_terms", "is_reused"), [(30.0, 0, True), (90.0, 0, False), (90.0, 1, True)]
)
def test_proof_older_than_the_ttl_is_not_reused_if_a_restore_cannot_be_ruled_out(
    incident, after_s, new_terms, is_reused
):
    incident.cluster.status_denied = True  # hides the raft log's length
    for _ in range(new_terms):
        incident.cluster.change_leader()
    incident.run(SCAN)

    assert (incident.run(SHOW, after_s).reused is not None) is is_reused


def test_new_lock_is_sampled_beside_a_proven_one(incident):
    incident.run(SCAN)
    leak(incident.cluster, b"/l/new")
    report = incident.run(revoke(prefix=["/l/"]))

    assert [lock_status(lock) for lock in report.all_locks] == ["suspect", "suspect"]


def test_session_leak_whose_process_was_killed_is_not_repeated(incident):
    incident.leak_per_request()
    assert session_leaks(incident.run(SCAN))
    incident.kill()
    report = incident.run(LOCAL, 25.0)

    assert (report.reused, session_leaks(report)) == (None, [])


def test_session_leak_that_began_after_the_scan_is_found(incident):
    incident.run(SCAN)
    incident.leak_per_request()

    assert session_leaks(incident.run(LIMITED, 15.0))


def test_steady_session_pool_does_not_delay_a_follow_up(incident):
    for _ in range(5):
        incident.cluster.session(60)
    incident.run(SCAN)

    assert incident.run(LOCAL).watched_s < AT_ONCE_S


def test_undecodable_facts_are_ignored(incident):
    incident.run(SCAN)
    with closing(sqlite3.connect(incident.history)) as database, database:
        database.execute("UPDATE run_facts SET facts = '{\"holds\": 7}'")

    assert status(incident.run(SHOW)) == "suspect"


def test_facts_outlast_more_runs_than_are_kept(incident, history_place):
    incident.history = history_place
    incident.leak_per_request()
    incident.run(SCAN)
    reports = [incident.run(SHOW) for _ in range(MAX_RECENT_RUNS + 2)]

    assert reports[0].reused.leak is not None
    assert {status(report) for report in reports} == {"blocking"}
    assert reports[-1].all_locks[0].leaks_sessions


def test_holder_is_remembered_for_as_long_as_its_hold(incident, history_place):
    incident.history = history_place
    found = incident.run(LOCAL, sources=[Search()])
    later = incident.run(SHOW, 3 * 3600.0)
    again = incident.run(SHOW, sources=[Search()])
    reacquire(incident)

    seen = later.seen_holders[incident.lease_id]
    assert (seen.process, seen.seen_at) == ("orders (pid 4711)", pytest.approx(found.ended_at))
    assert ["as of" in line.text for line in holder_lines(later)] == [True]
    assert not any("--local" in step.command for step in next_steps(later))
    assert not any("as of" in line.text for line in holder_lines(again))
    assert incident.run(SHOW).seen_holders == {}


def test_remembered_holder_does_not_hide_the_step_that_finds_the_others(incident):
    incident.run(LOCAL, sources=[Search()])
    leak(incident.cluster, b"/l/other")

    report = incident.run(SCAN)

    assert next_steps(report)[0].label == "Find the holders"
    assert "--local" in next_steps(replace(report, local_processes=()))[0].command


def test_holder_is_on_the_live_screen_long_before_the_verdict(incident):
    shown_at = []

    class Viewer:
        def update(self, progress):
            pass

        def show(self, report, _):
            shown_at.extend(report.watched_s for _ in holder_lines(report))

    report = incident.run(LOCAL, sources=[Search()], progress=Viewer())

    assert shown_at[0] < 2
    assert report.watched_s > 30
