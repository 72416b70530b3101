"""A finding is fixed only if the problem was seen not to recur. Otherwise it has only ended."""

from functools import partial
from itertools import count

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.run_record import ForceReleasedHold
from lockdoctor.output.messages.resolved import list_resolved_lines
from tests.support.scan.scenario import CHECK, MINUTE, SCAN

ENDED, RELEASED_SINCE = False, True
"""The values of `is_fixed`. No text says fixed, since a restart of the same code looks alike."""


def outcomes(report):
    assert "fixed" not in " ".join(list_resolved_lines(report)).lower()
    return sorted({found.is_fixed for found in report.resolved})


def ended_leak(scenario, name=b"/l/job"):
    """Report a leak, and revoke its lease."""
    key = scenario.lock(name)
    assert scenario.run().findings
    scenario.cluster.revoke(key.lease_id)
    return key


def work(scenario, name=b"/l/job", for_s=1.5):
    scenario.later(for_s, partial(scenario.cluster.revoke, scenario.lock(name).lease_id))


def test_force_released_leak_has_only_ended_until_a_later_hold_is_released(scenario):
    key = scenario.lock()
    (lock,) = scenario.run().all_locks
    scenario.cluster.revoke(key.lease_id)
    freed_at = scenario.clock.now()
    with scenario.open_history() as history:
        history.note_freed(scenario.cluster.cluster_id, [ForceReleasedHold(key.hold, lock.lock.id)])
    ended, idle = scenario.run(after_s=MINUTE), scenario.run(after_s=MINUTE)
    scenario.every(1.0, partial(work, scenario, for_s=0.9))
    fixed, later = scenario.run(), scenario.run()

    assert list(map(outcomes, (ended, idle, fixed, later))) == [[ENDED], [], [RELEASED_SINCE], []]
    assert ended.resolved[0].force_released_at == pytest.approx(freed_at)
    assert fixed.resolved[0].releases == fixed.all_locks[0].activity.releases


def test_release_of_the_reported_hold_itself_is_no_fix(scenario):
    key = scenario.lock()
    scenario.run()
    scenario.later(0.5, partial(scenario.cluster.delete, key.key))

    assert outcomes(scenario.run()) == [ENDED]


def test_waiter_that_gives_up_is_no_fix(scenario):
    request = replace(
        CHECK, policy=Policy(overrides=Limits(max_wait_s=60.0, max_hold_s=9e9), is_alerting=True)
    )
    _, waiter = scenario.lock(), scenario.lock()
    scenario.run(request)
    assert scenario.run(request, after_s=2 * MINUTE).findings
    scenario.cluster.revoke(waiter.lease_id)

    assert RELEASED_SINCE not in outcomes(scenario.run(request, after_s=MINUTE))


def test_new_leak_in_a_scan_without_a_window_is_no_fix(scenario):
    ended_leak(scenario)
    scenario.lock()

    assert outcomes(scenario.run(replace(SCAN, window_s=0.0))) == [ENDED]


@pytest.mark.parametrize(
    ("name", "outcome"), [(b"/l/order/2", ENDED), (b"/l/other", RELEASED_SINCE)]
)
def test_leak_under_a_new_name_prevents_the_fix_only_in_its_family(scenario, name, outcome):
    ended_leak(scenario, b"/l/order/1")
    scenario.lock(name)
    numbers = count(10)
    scenario.every(1.0, lambda: work(scenario, b"/l/order/%d" % next(numbers)))

    assert outcomes(scenario.run()) == [outcome]


def test_releases_of_another_family_are_no_fix(scenario):
    ended_leak(scenario)
    scenario.every(1.0, partial(work, scenario, b"/l/other", 0.9))

    assert outcomes(scenario.run()) == [ENDED]


def test_releases_in_the_family_before_the_leak_ends_are_no_fix(scenario):
    key = scenario.lock(b"/l/order/1")
    scenario.run()
    work(scenario, b"/l/order/2", 0.5)
    scenario.later(1.5, partial(scenario.cluster.revoke, key.lease_id))

    assert outcomes(scenario.run()) == [ENDED]


def test_leaked_sessions_that_give_way_to_new_ones_are_no_fix(scenario):
    request = replace(SCAN, policy=Policy(overrides=Limits(max_idle_session_s=30.0)))
    old = [scenario.cluster.session(10) for _ in range(5)]
    assert scenario.run(request).findings
    for lease_id in old:
        scenario.cluster.revoke(lease_id)
        scenario.cluster.session(10)

    assert outcomes(scenario.run(replace(request, window_s=0.0))) == [ENDED]


def test_checks_call_it_fixed_after_two_releases_between_them(scenario):
    key = scenario.lock()
    scenario.run(CHECK)
    assert scenario.run(CHECK, after_s=61 * MINUTE).findings
    scenario.cluster.revoke(key.lease_id)
    session, checks = scenario.cluster.session(60), []
    for _ in range(3):
        checks.append(scenario.run(CHECK, 5 * MINUTE))
        job = scenario.cluster.put(b"/l/job/%x" % session, lease_id=session)
        checks.append(scenario.run(CHECK, 5 * MINUTE))
        scenario.cluster.delete(job.key)
    checks.append(scenario.run(CHECK, 5 * MINUTE))

    assert list(map(outcomes, checks)) == [[ENDED], [], [], [], [], [], [RELEASED_SINCE]]


def test_check_counts_the_releases_that_a_scan_saw_after_the_leak_ended(scenario):
    key = scenario.lock()
    scenario.run(CHECK)
    assert scenario.run(CHECK, after_s=61 * MINUTE).findings
    scenario.later(0.5, partial(scenario.cluster.revoke, key.lease_id))
    scenario.lock(b"/l/slow", ttl_s=15)  # keeps the scan going
    for at_s in (2.0, 4.0):
        scenario.later(at_s, partial(work, scenario, for_s=0.5))
    scenario.run()
    (found,) = scenario.run(CHECK, after_s=MINUTE).resolved

    assert (found.is_fixed, found.releases) == (True, 2)


def test_finding_whose_hold_is_expiring_ends_when_the_hold_does(scenario):
    scenario.lock()
    scenario.run()
    scenario.kill()
    look = replace(SCAN, window_s=0.0)

    assert [outcomes(scenario.run(look, after_s)) for after_s in (25.0, MINUTE)] == [[], [ENDED]]


def test_releases_more_than_a_day_after_the_end_are_no_fix(scenario):
    ended_leak(scenario)
    scenario.run(), scenario.run(after_s=25 * 60 * MINUTE)
    scenario.every(1.0, partial(work, scenario, for_s=0.9))

    assert outcomes(scenario.run()) == []


def test_waiter_that_expires_during_a_sample_of_the_dead_holder_does_not_end_the_scan(scenario):
    holder, waiter = scenario.lock(ttl_s=10), scenario.lock(ttl_s=10)
    scenario.run()
    assert scenario.run(CHECK, after_s=16 * MINUTE).findings
    scenario.kill()
    scenario.cluster.keep_alive(waiter.lease_id)
    scenario.clock.advance(3.0)
    scenario.cluster.keep_alive(holder.lease_id)
    scenario.cluster.latency_s = 0.45  # so that a sample of the holder is usually in flight
    report = scenario.run(after_s=0.6)

    assert (outcomes(report), report.findings) == ([ENDED], ())


def test_later_leak_that_a_restart_ended_counts_as_no_release(scenario):
    first = scenario.lock()
    scenario.run(CHECK)
    assert scenario.run(CHECK, after_s=61 * MINUTE).findings
    scenario.cluster.revoke(first.lease_id)
    again = scenario.lock()
    scenario.run(replace(SCAN, window_s=0.0))
    scenario.run(replace(SCAN, window_s=0.0), after_s=61 * MINUTE)
    scenario.later(0.5, partial(scenario.cluster.delete, again.key))
    scenario.run()

    (found,) = scenario.run(CHECK, after_s=MINUTE).resolved

    assert found.releases == 0
