"""Later runs judge what a scan saw of the sessions again, under their own settings."""

from functools import partial
from random import Random

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.recent_runs import REUSED_FOR_S
from lockdoctor.core.model.verdict import Confidence, VerdictKind
from tests.support.scan.incidents import AT_ONCE_S, LOCK, SCAN, LeakIncident, session_leaks
from tests.support.scan.scenario import CHECK

WORLDS = 12


def limited(**limits):
    """Return a scan with these limits, which makes it a follow-up."""
    return replace(SCAN, policy=Policy(overrides=Limits(**limits)), options=frozenset({"new"}))


def verdicts(report):
    found = (*report.session_verdicts, *(lock.verdict for lock in report.all_locks))
    return [(verdict.kind, verdict.severity, verdict.confidence) for verdict in found]


def confidences(report):
    return [verdict.confidence for verdict in report.session_verdicts]


def draw_limits(random):
    choices = {
        "pile_up": (2, 8, 30, 1000),
        "max_idle_session_s": (20.0, 3600.0),
        "max_hold_s": (30.0, 3600.0),
    }
    return {
        name: random.choice(values) for name, values in choices.items() if random.random() < 0.5
    }


def play(directory, seed, *, follows_up):
    """Scan a random incident, and again with other limits. Its traffic ends before that."""
    random = Random(seed)  # noqa: S311  # test data
    directory.mkdir()
    incident = LeakIncident(directory)
    for _ in range(random.choice((0, 2, 5, 10))):
        incident.cluster.session(60)
    request = random.choice(
        [
            partial(incident.time_out, closes=False),
            partial(incident.time_out, closes=True),
            partial(incident.cluster.session, 60),
        ]
    )
    incident.every(random.choice((2.0, 7.0, 30.0)), request)
    incident.run(replace(limited(**draw_limits(random)), options=frozenset()))
    incident.clock.advance(random.choice((0.0, 10.0, 50.0)))
    incident.is_running = False
    second = replace(limited(**draw_limits(random)), may_follow_up=follows_up)
    return incident.run(second, random.choice((6.0, 40.0)))


@pytest.mark.parametrize("seed", range(WORLDS))
def test_follow_up_has_the_verdicts_of_a_full_scan_with_the_same_settings(tmp_path, seed):
    follow_up = play(tmp_path / "a", seed, follows_up=True)
    full = play(tmp_path / "b", seed, follows_up=False)

    assert verdicts(follow_up) == verdicts(full)


@pytest.mark.parametrize(("before", "after"), [(5, 1000), (1000, 5)])
def test_pool_is_judged_by_the_limit_of_the_follow_up(tmp_path, before, after):
    incident = LeakIncident(tmp_path)
    for _ in range(8):
        incident.cluster.session(60)
    first = incident.run(replace(limited(pile_up=before), options=frozenset()))
    report = incident.run(limited(pile_up=after))

    assert [bool(run.session_verdicts) for run in (first, report)] == [before < 8, after < 8]
    assert report.watched_s < AT_ONCE_S


@pytest.mark.parametrize(
    ("pile_up", "kind"), [(10, VerdictKind.SESSION_PILE_UP), (1000, VerdictKind.LEAKED_SESSION)]
)
def test_growth_is_as_severe_as_the_limit_of_the_follow_up_says(tmp_path, pile_up, kind):
    incident = LeakIncident(tmp_path)
    incident.leak_per_request()
    incident.run(replace(limited(pile_up=1010 - pile_up), options=frozenset()))
    report = incident.run(limited(pile_up=pile_up))

    assert [verdict.kind for verdict in report.session_verdicts] == [kind]
    assert report.watched_s < AT_ONCE_S


@pytest.mark.parametrize("prefix", [b"/l/", b"/other/"])
def test_growth_that_a_scan_saw_counts_in_the_next_ones_under_any_prefix(tmp_path, prefix):
    incident = LeakIncident(tmp_path)
    incident.cluster.put(b"/other/key")
    incident.leak_per_request()
    first = incident.run(SCAN)
    incident.is_running = False  # the traffic pauses
    reports = [first, *(incident.run(replace(SCAN, prefixes=(prefix,)), 40.0) for _ in range(2))]

    assert [confidences(report) for report in reports] == [[Confidence.LIKELY]] * 3
    for report in reports:
        (leak,) = session_leaks(report)
        assert (leak.count, leak.locks) == (len(report.sessions), (LOCK,))


def test_growth_lapses_with_the_scan_that_saw_it_however_many_follow(tmp_path):
    incident = LeakIncident(tmp_path)
    incident.every(3.0, partial(incident.cluster.session, 60))
    incident.run(SCAN)
    incident.is_running = False  # the service has finished scaling up
    reports = [incident.run(SCAN, REUSED_FOR_S * 0.6) for _ in range(2)]

    assert [confidences(report) for report in reports] == [[Confidence.LIKELY], []]


def test_growth_that_a_scan_saw_raises_no_alarm_in_a_check(tmp_path):
    incident = LeakIncident(tmp_path)
    incident.every(3.0, partial(incident.cluster.session, 60))
    incident.run(SCAN)
    incident.is_running = False

    assert incident.run(CHECK, 30.0).session_verdicts == ()


def test_sessions_that_were_closed_since_the_scan_are_no_leak(tmp_path):
    incident = LeakIncident(tmp_path)
    incident.leak_per_request()
    incident.run(SCAN)
    incident.is_running = False
    incident.clock.advance(6.0)
    for lease_id in incident.cluster.lease_ids - {incident.lease_id}:
        incident.cluster.revoke(lease_id)
    report = incident.run(limited(max_hold_s=30.0))

    assert (report.session_verdicts, report.all_locks[0].leaks_sessions) == ((), False)


@pytest.mark.parametrize("give_ups", [2, 3])
def test_lock_and_session_leak_agree_on_whether_they_belong_together(tmp_path, give_ups):
    incident = LeakIncident(tmp_path)
    for at_s in range(give_ups):
        incident.later(4.0 + at_s, partial(incident.time_out, closes=False))
    report = incident.run(SCAN)

    (leak,) = session_leaks(report)
    assert bool(leak.locks) is report.all_locks[0].leaks_sessions is (give_ups == 3)


@pytest.mark.parametrize("closes", [False, True])
def test_sessions_that_waited_under_another_prefix_are_counted_once_they_gave_up(tmp_path, closes):
    incident = LeakIncident(tmp_path)
    incident.lock(b"/other/job")
    incident.later(4.0, partial(incident.every, 1.0, partial(incident.time_out, closes=closes)))
    other = replace(SCAN, prefixes=(b"/other/",))
    first = incident.run(other)
    keyless = len(incident.cluster.lease_ids) - len(incident.cluster.key_names)
    second = incident.run(other)

    assert len(first.sessions) == pytest.approx(keyless, abs=1)
    assert confidences(second) == ([] if closes else [Confidence.LIKELY])


@pytest.mark.parametrize("is_used", [False, True])
def test_brief_hold_that_a_scan_watched_resets_the_idle_time_in_later_checks(tmp_path, is_used):
    incident = LeakIncident(tmp_path)
    session = incident.cluster.session(60)
    check = replace(CHECK, policy=Policy(overrides=Limits(max_idle_session_s=300.0)))
    incident.run(check)
    if is_used:
        key = b"/l/pool/%x" % session
        incident.later(205.3, partial(incident.cluster.put, key, lease_id=session))
        incident.later(205.31, partial(incident.cluster.delete, key))
    incident.run(SCAN, 200.0)

    assert confidences(incident.run(check, 150.0)) == ([] if is_used else [Confidence.PROVEN])
