"""End-to-end leak scenarios and their healthy look-alikes on the fake cluster."""

from base64 import b64encode
from functools import partial
from itertools import count
from uuid import UUID

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.groups import LocksPileUp, RegisteredRepeatedly
from lockdoctor.core.evidence.holds import ReleasedAfter
from lockdoctor.core.evidence.sessions import SessionLeak
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.verdict import Confidence, Severity, VerdictKind
from lockdoctor.output.messages.all_clear import state_all_clear
from lockdoctor.output.terminal.summary import scan_parts
from lockdoctor.scan.request import ScanMode
from tests.support.factories.output import page
from tests.support.output.screen import report_messages
from tests.support.scan.scans import finding_kinds
from tests.support.scan.scenario import CHECK, MINUTE, SCAN


def evidence(report, kind):
    (only,) = (item for v in report.findings for item in v.evidence if isinstance(item, kind))
    return only


def test_lone_holder_is_a_finding_in_scan_and_a_warning_in_check_after_an_hour(scenario):
    scenario.lock()

    assert finding_kinds(scenario.run()) == [VerdictKind.SUSPECTED_LEAK]
    checks = [scenario.run(CHECK, after_s=14.9 * MINUTE) for _ in range(5)]
    assert [finding_kinds(check) for check in checks] == [[]] * 3 + [
        [VerdictKind.SUSPECTED_LEAK]
    ] * 2
    assert finding_kinds(scenario.run(CHECK, after_s=8 * 24 * 60 * MINUTE)) == [
        VerdictKind.SUSPECTED_LEAK
    ]


@pytest.mark.parametrize("ttl_s", [2, 3, 60])
def test_keepalive_every_second_is_detected(scenario, ttl_s):
    key = scenario.lock(ttl_s=ttl_s)
    scenario.every(1.0, partial(scenario.cluster.keep_alive, key.lease_id))

    assert finding_kinds(scenario.run()) == [VerdictKind.SUSPECTED_LEAK]


def test_waiters_that_gave_up_before_the_scan_are_counted(scenario):
    scenario.lock()
    for number in range(5):
        scenario.later(2.0 * number, partial(scenario.time_out, 1.5))
    (lock,) = scenario.run(after_s=30.0).all_locks

    assert (lock.gave_up_count, lock.is_blocking) == (5, True)


def test_waiters_that_gave_up_behind_the_previous_holder_are_not_counted(scenario):
    previous, _ = scenario.lock(), scenario.lock()
    scenario.time_out()
    scenario.later(10.0, partial(scenario.cluster.revoke, previous.lease_id))
    (lock,) = scenario.run(after_s=30.0).all_locks

    assert (lock.gave_up_count, lock.is_blocking) == (0, False)


def test_check_warns_about_waiters_that_come_and_go_between_checks(scenario):
    scenario.lock()
    scenario.run(CHECK)
    assert scenario.run(CHECK, after_s=MINUTE).findings == ()  # its verdict is now cached
    scenario.later(20.0, partial(scenario.every, MINUTE, scenario.time_out))
    checks = [scenario.run(CHECK, after_s=5 * MINUTE) for _ in range(4)]

    assert not any(lock.lock.waiters for check in checks for lock in check.all_locks)
    assert [finding_kinds(check) for check in checks] == [[]] * 2 + [
        [VerdictKind.BLOCKED_QUEUE]
    ] * 2


@pytest.mark.parametrize("was_released", [True, False])
def test_queue_of_long_jobs_warns_however_they_ended(scenario, was_released):
    scenario.run(CHECK)
    jobs = [scenario.lock() for _ in range(5)]
    scenario.run(CHECK)
    for job in jobs[:3]:
        scenario.run(CHECK, after_s=20 * MINUTE)
        if was_released:
            scenario.cluster.delete(job.key)
        else:
            scenario.cluster.stop_renewing(job.lease_id)
        scenario.run(CHECK, after_s=2 * MINUTE)
    check = scenario.run(CHECK, after_s=25 * MINUTE)
    (lock,) = scenario.run(replace(SCAN, prefixes=(b"/l/job/",))).all_locks  # as `show` reads it

    assert finding_kinds(check) == [VerdictKind.BLOCKED_QUEUE]
    assert not any(isinstance(item, ReleasedAfter) for item in lock.verdict.evidence)


@pytest.mark.parametrize("names", [1, 2])
def test_hold_as_young_as_leaks_that_restarts_ended_is_ok_with_a_caveat(scenario, names):
    scenario.reads_metrics = True  # which tells a closed session from an expired one
    scenario.run(CHECK)
    for _ in range(3):
        leaks = [scenario.lock(b"/l/job-%d" % number) for number in range(names)]
        scenario.run(CHECK)
        scenario.run(CHECK, after_s=20 * MINUTE)
        for leak in leaks:
            scenario.cluster.revoke(leak.lease_id)  # a graceful restart closes the session
        scenario.run(CHECK, after_s=MINUTE)
    for number in range(names):
        scenario.lock(b"/l/job-%d" % number)

    scan = scenario.run(SCAN, after_s=MINUTE)

    assert {lock.verdict.kind for lock in scan.all_locks} == {VerdictKind.HEALTHY}
    assert page(scan_parts(scan), 300).count("A restart that ends a leak") == 1


@pytest.mark.parametrize(("held_s", "is_revoked"), [(20 * MINUTE, True), (200 * MINUTE, False)])
def test_ended_leak_does_not_set_the_baseline_for_the_next_hold(scenario, held_s, is_revoked):
    """Neither a manual revoke nor an Unlock after hours counts as a normal hold."""
    first, _, _ = scenario.lock(), scenario.lock(), scenario.lock()
    scenario.run(CHECK)
    assert finding_kinds(scenario.run(CHECK, after_s=held_s)) == [VerdictKind.BLOCKED_QUEUE]
    cluster = scenario.cluster
    end = (
        partial(cluster.revoke, first.lease_id)
        if is_revoked
        else partial(cluster.delete, first.key)
    )
    scenario.later(5.0, end)
    scenario.run()
    scenario.run(CHECK, after_s=MINUTE)

    assert finding_kinds(scenario.run(CHECK, after_s=11 * MINUTE)) == [VerdictKind.BLOCKED_QUEUE]


@pytest.mark.parametrize("ttl_s", [5, 60])
def test_first_scan_waits_to_see_keyless_leases_grow(scenario, ttl_s):
    for _ in range(7):
        scenario.cluster.session(ttl_s)
    scenario.every(2.0, partial(scenario.cluster.session, ttl_s))
    report = scenario.run()

    assert finding_kinds(report) == [VerdictKind.LEAKED_SESSION]
    assert evidence(report, SessionLeak).rate_per_s == pytest.approx(0.5, abs=0.1)


@pytest.mark.parametrize(("sessions", "found"), [(49, []), (50, [VerdictKind.SESSION_PILE_UP])])
def test_stable_keyless_leases_are_a_finding_at_pile_up_threshold(scenario, sessions, found):
    for _ in range(sessions):
        scenario.cluster.session(60)
    report = scenario.run()

    assert [lease.verdict.kind for lease in report.sessions] == [
        VerdictKind.IDLE_SESSION
    ] * sessions
    assert finding_kinds(report) == finding_kinds(scenario.run(CHECK, after_s=5 * MINUTE)) == found


def per_request_leak(scenario):
    scenario.lock()
    scenario.every(1.0, partial(scenario.time_out, closes=False))


def test_per_request_leak_has_one_count_and_one_rate_tied_to_its_lock(scenario):
    per_request_leak(scenario)
    report = scenario.run(after_s=2 * MINUTE)
    leak = evidence(report, SessionLeak)

    assert len(report.session_verdicts) == 1
    assert leak.count == len(report.sessions) == pytest.approx(115 + report.watched_s, abs=3)
    assert (leak.rate_per_s, leak.locks) == (pytest.approx(1.0, abs=0.1), (b"/l/job",))


@pytest.mark.parametrize("restart_after_s", [1.0, 8.0, 15.0])
def test_restart_of_the_leaking_service_is_a_recovery(scenario, restart_after_s):
    per_request_leak(scenario)
    before = scenario.run(after_s=MINUTE)
    scenario.clock.advance(restart_after_s)
    scenario.kill()
    after = scenario.run(after_s=3.0)

    assert after.findings == ()
    assert {finding.kind for finding in after.resolved} == set(finding_kinds(before))
    assert scenario.run(CHECK, after_s=10.0).findings == ()


def test_leaked_session_that_renews_late_is_not_called_ended(scenario):
    lease_id = scenario.cluster.grant(30)
    scenario.every(25.5, partial(scenario.cluster.keep_alive, lease_id))
    request = replace(SCAN, policy=Policy(overrides=Limits(max_idle_session_s=20.0)), window_s=3.0)
    reports = [scenario.run(request, after_s=after_s) for after_s in (8.0, 22.0, 8.0)]

    assert [finding_kinds(report) for report in reports[:2]] == [[], [VerdictKind.LEAKED_SESSION]]
    assert reports[2].resolved == ()


def test_new_etcd_leader_does_not_make_a_late_session_look_ended(scenario):
    lease_id = scenario.cluster.grant(60)
    scenario.every(30.0, partial(scenario.cluster.keep_alive, lease_id))
    scenario.later(10.0, scenario.cluster.change_leader)
    request = replace(SCAN, policy=Policy(overrides=Limits(max_idle_session_s=20.0)), window_s=0.0)
    reports = [scenario.run(request, after_s=after_s) for after_s in (1.0, 27.0, 3.0, 25.0)]

    assert finding_kinds(reports[2]) == [VerdictKind.LEAKED_SESSION]
    assert reports[3].resolved == ()


def test_leak_that_returns_after_a_restart_is_not_resolved(scenario):
    scenario.lock(ttl_s=15)
    scenario.run()
    scenario.kill()
    scenario.lock(ttl_s=15)
    after = scenario.run()

    assert (finding_kinds(after), after.resolved) == ([VerdictKind.SUSPECTED_LEAK], ())


def test_held_locks_with_unique_names_are_one_pile_up_finding(scenario):
    numbers = count()
    scenario.every(20.0, lambda: scenario.lock(b"/l/tick/%d" % next(numbers)))
    checks = [scenario.run(CHECK, after_s=5 * MINUTE) for _ in range(4)]

    assert [finding_kinds(check) for check in checks] == [[]] * 2 + [[VerdictKind.LOCK_PILE_UP]] * 2
    assert evidence(checks[-1], LocksPileUp).count == 61
    assert finding_kinds(scenario.run()) == [VerdictKind.LOCK_PILE_UP]


@pytest.mark.parametrize(("boot_id", "slack_s"), [("boot", 1.0), ("next boot", 11.0)])
def test_pile_up_grew_within_the_time_that_it_quotes(scenario, boot_id, slack_s):
    numbers = count()
    scenario.every(2.0, lambda: scenario.lock(b"/l/tick/%d" % next(numbers), ttl_s=15))
    first = scenario.run(after_s=5.0)
    scenario.boot_id = boot_id
    last = scenario.run(after_s=30.0)
    pile_up = evidence(last, LocksPileUp)

    assert pile_up.before == 3
    assert -0.1 < pile_up.over_s - (last.ended_at - first.started_at) < slack_s


def test_locks_that_scans_of_other_prefixes_missed_do_not_pile_up(scenario):
    for number in (1, *range(10, 20), *range(20, 30)):
        scenario.lock(b"/l/shard/%d" % number, ttl_s=15)
    for prefix in (b"/l/shard/1/", b"/l/shard/1", b"/l/"):
        report = scenario.run(replace(SCAN, prefixes=(prefix,)), after_s=MINUTE)

    assert set(finding_kinds(report)) == {VerdictKind.SUSPECTED_LEAK}


def test_long_jobs_with_unique_names_do_not_pile_up(scenario):
    numbers = count()

    def job():
        key = scenario.lock(b"/l/order/%d" % next(numbers))
        scenario.later(8 * MINUTE, partial(scenario.cluster.revoke, key.lease_id))

    scenario.every(20.0, job)

    assert not any(scenario.run(CHECK, after_s=5 * MINUTE).findings for _ in range(8))


def test_new_lock_in_a_family_of_short_holds_is_healthy(scenario):
    numbers = count()

    def order():
        key = scenario.lock(b"/l/order/%d" % next(numbers))
        scenario.later(1.5, partial(scenario.cluster.revoke, key.lease_id))

    scenario.every(0.5, order)
    locks = scenario.run(after_s=2.2).all_locks

    assert not all(lock.is_released for lock in locks)
    assert {lock.verdict.kind for lock in locks} == {VerdictKind.HEALTHY}


@pytest.mark.parametrize(("job_s", "is_healthy"), [(2.0, False), (30.0, True)])
def test_family_clears_a_hold_of_unseen_start_only_by_its_maximum_age(scenario, job_s, is_healthy):
    def order():
        key = scenario.lock(b"/l/order/1")
        scenario.later(job_s, partial(scenario.cluster.revoke, key.lease_id))

    scenario.lock()  # its long TTL keeps the scan going
    scenario.later(1.0, order)
    scenario.later(2.0, partial(scenario.lock, b"/l/order/2/part"))
    scenario.later(3.0, partial(scenario.lock, b"/l/order/2"))  # waits for the key under it
    (blocked,) = (lock for lock in scenario.run().all_locks if lock.lock.name == b"/l/order/2")

    assert (blocked.verdict.kind is VerdictKind.HEALTHY) is is_healthy


@pytest.mark.parametrize(("job_s", "is_healthy"), [(2.0, False), (20.0, True)])
def test_release_clears_a_hold_of_unseen_start_only_by_its_maximum_age(scenario, job_s, is_healthy):
    def order():
        key = scenario.lock(b"/l/order")
        scenario.later(job_s, partial(scenario.cluster.revoke, key.lease_id))

    scenario.lock()  # its long TTL keeps the scan going
    scenario.later(1.0, order)
    scenario.later(job_s + 2.0, partial(scenario.lock, b"/l/order/part"))
    scenario.later(job_s + 3.0, partial(scenario.lock, b"/l/order"))  # waits for the key under it
    (blocked,) = (lock for lock in scenario.run().all_locks if lock.lock.name == b"/l/order")

    assert (blocked.verdict.kind is VerdictKind.HEALTHY) is is_healthy


@pytest.mark.parametrize(
    ("values", "is_alive", "is_duplicate"),
    [
        ([b"192.0.2.11:3031"] * 12, True, True),
        ([b"[2001:db8::1]:3031"] * 3, True, True),
        ([b"192.0.2.11:3031"] * 2, True, False),
        ([b"192.0.2.11:3031"] * 12, False, False),
        ([b"192.0.2.%d:3031" % host for host in range(12)], True, False),
        ([b"shop.internal:3031"] * 12, True, False),
        ([b"127.0.0.1:3031"] * 12, True, False),
    ],
)
def test_one_address_registered_repeatedly_is_a_finding(scenario, values, is_alive, is_duplicate):
    scenario.cluster.new_ids = count(0x694D7AEF9C2B3A01)
    for value in values:
        lease_id = scenario.cluster.session(10) if is_alive else scenario.cluster.grant(10)
        scenario.cluster.put(b"shop.rpc/%d" % lease_id, value, lease_id)
    report = scenario.run(replace(SCAN, prefixes=(b"shop.rpc/",)))

    assert finding_kinds(report) == [VerdictKind.DUPLICATE_REGISTRATION] * is_duplicate
    if is_duplicate:
        assert evidence(report, RegisteredRepeatedly).count == len(values)


@pytest.mark.parametrize(("removed", "counts"), [(1, [3]), (2, [])])
def test_registrations_that_were_removed_during_the_scan_are_not_counted(scenario, removed, counts):
    scenario.cluster.new_ids = count(0x694D7AEF9C2B3A01)
    scenario.lock()  # its long TTL keeps the scan going
    for number in range(4):
        lease_id = scenario.cluster.session(10)
        key = scenario.cluster.put(b"/l/shop.rpc/%d" % lease_id, b"192.0.2.11:3031", lease_id)
        if number < removed:
            scenario.later(15.0, partial(scenario.cluster.delete, key.key))
    facts = (fact for verdict in scenario.run().findings for fact in verdict.evidence)

    assert [fact.count for fact in facts if isinstance(fact, RegisteredRepeatedly)] == counts


@pytest.mark.parametrize("whole_queue", [False, True], ids=["scan", "show"])
@pytest.mark.parametrize("after_s", [20.05, 20.2, 20.299, 20.5, 20.95])
def test_queue_of_leases_without_keepalives_is_blocked(scenario, after_s, whole_queue):
    def attempt():
        scenario.cluster.stop_renewing(scenario.lock(ttl_s=15).lease_id)

    scenario.every(1.0, attempt)
    mode = ScanMode.SHOW if whole_queue else ScanMode.SCAN
    report = scenario.run(replace(SCAN, mode=mode), after_s=after_s)

    assert finding_kinds(report) == [VerdictKind.BLOCKED_QUEUE]


def rewrite_every_five_seconds(scenario):
    """Hold a lock as Teleport does."""
    value = b64encode(UUID(int=1, version=4).bytes)
    scenario.every(
        5.0, lambda: scenario.cluster.put(b"/l/.locks/job", value, scenario.cluster.grant(10))
    )


@pytest.mark.parametrize(
    ("limits", "kind"),
    [(Limits(), VerdictKind.SUSPECTED_LEAK), (Limits(max_hold_s=12.0), VerdictKind.LEAKED_LOCK)],
)
def test_rewrite_on_a_new_lease_is_a_keepalive(scenario, limits, kind):
    rewrite_every_five_seconds(scenario)
    check = replace(CHECK, policy=Policy(overrides=limits, is_alerting=True))

    assert finding_kinds(
        scenario.run(replace(SCAN, policy=Policy(overrides=limits)), after_s=1.0)
    ) == [kind]
    assert finding_kinds(scenario.run(check, after_s=61 * MINUTE)) == [kind]


def test_rewrites_count_although_a_check_of_another_prefix_always_runs_first(scenario):
    rewrite_every_five_seconds(scenario)
    check = replace(CHECK, policy=Policy(overrides=Limits(max_hold_s=60.0), is_alerting=True))
    other = replace(check, prefixes=(b"/other/",))
    scenario.run(other, after_s=6.0)
    scenario.run(check, after_s=6.0)
    scenario.run(other, after_s=5 * MINUTE)

    assert finding_kinds(scenario.run(check)) == [VerdictKind.LEAKED_LOCK]


def test_key_update_on_same_lease_is_not_a_keepalive(scenario):
    key = scenario.lock(ttl_s=600)
    scenario.cluster.stop_renewing(key.lease_id)
    check = replace(CHECK, policy=Policy(overrides=Limits(max_hold_s=12.0), is_alerting=True))
    scenario.run(check, after_s=5.0)
    scenario.cluster.put(key.key, lease_id=key.lease_id)

    (lock,) = scenario.run(check, after_s=MINUTE).all_locks

    assert lock.slow_expiry is not None
    assert lock.verdict.has_few_keepalives


def test_full_window_keeps_sampling_suspect_until_late_release(scenario):
    key = scenario.lock(ttl_s=10)
    assert scenario.run().watched_s < 12.0
    scenario.later(45.0, partial(scenario.cluster.delete, key.key))
    report = scenario.run(replace(SCAN, full_window=True))

    assert [lock.verdict.kind for lock in report.all_locks] == [VerdictKind.HEALTHY]
    assert 40.0 < report.watched_s < 50.0


def test_suspect_is_never_more_than_possible_without_a_history(scenario):
    scenario.lock(), scenario.lock()
    (finding,) = scenario.run().findings

    assert (finding.severity, finding.confidence) == (Severity.WARNING, Confidence.POSSIBLE)


def test_dead_waiters_of_the_restarted_process_are_not_lost_locks(scenario):
    scenario.lock(ttl_s=15)
    for number in range(3):
        scenario.later(1.0 + number, partial(scenario.lock, ttl_s=15))
    scenario.run(replace(SCAN, mode=ScanMode.SHOW), after_s=5.0)
    scenario.kill()

    assert scenario.run(replace(SCAN, mode=ScanMode.SHOW)).findings == ()


def test_verbose_log_says_what_the_scan_waits_for(scenario, caplog):
    caplog.set_level("DEBUG", logger="lockdoctor.sampler")
    key = scenario.lock()
    scenario.run()

    assert f"{key.lease_id:016x} (lock) needs 2 TTL resets" in caplog.messages[0]
    assert caplog.messages[-1].startswith(f"lease {key.lease_id:016x}: decided")


def _acquire_right_after_first_read(scenario, then):
    """Acquire a free lock between the scan's two reads of the keys."""
    read_keys = scenario.cluster.keys

    async def keys(*args):
        scenario.cluster.keys = read_keys
        snapshot = await read_keys(*args)
        then(scenario.lock())
        return snapshot

    scenario.cluster.keys = keys


def test_lock_acquired_during_scan_of_empty_prefix_is_healthy_once_released(scenario):
    _acquire_right_after_first_read(
        scenario, lambda key: scenario.later(2.0, partial(scenario.cluster.revoke, key.lease_id))
    )
    report = scenario.run()

    assert [lock.verdict.kind for lock in report.all_locks] == [VerdictKind.HEALTHY]
    assert report.watched_s < 5


def test_lock_acquired_during_scan_of_empty_prefix_and_never_released_is_suspected(scenario):
    _acquire_right_after_first_read(scenario, lambda _: None)
    report = scenario.run()

    assert [lock.verdict.kind for lock in report.all_locks] == [VerdictKind.SUSPECTED_LEAK]
    assert report.watched_s <= SCAN.window_s


@pytest.mark.parametrize("is_released", [True, False])
@pytest.mark.parametrize("was_waiting", [True, False])
def test_lock_that_changes_hands_before_its_first_sample_is_classified(
    scenario, was_waiting, is_released
):
    first = scenario.lock()
    waiter = scenario.lock() if was_waiting else None

    def hand_over(newcomer):
        scenario.cluster.revoke(first.lease_id)
        for key in filter(None, (waiter, newcomer)) if is_released else ():
            scenario.later(2.0, partial(scenario.cluster.revoke, key.lease_id))

    _acquire_right_after_first_read(scenario, hand_over)
    (lock,) = scenario.run().all_locks

    assert lock.verdict.kind is (VerdictKind.HEALTHY if is_released else VerdictKind.SUSPECTED_LEAK)


def _register(scenario, address=b"192.0.2.7:80"):
    lease_id = scenario.cluster.session(10)
    return scenario.cluster.put(b"/l/api.rpc/%d" % lease_id, address, lease_id)


@pytest.mark.parametrize("is_released", [False, True])
def test_first_lock_beside_a_registration_is_sampled(scenario, is_released):
    _register(scenario)
    scenario.later(20.0, partial(scenario.lock, ttl_s=10))
    if is_released:
        scenario.later(25.0, lambda: scenario.cluster.revoke(max(scenario.cluster.lease_ids)))

    report = scenario.run(replace(SCAN, full_window=True))

    assert {lock.lock.name: lock.verdict.kind for lock in report.all_locks} == {
        b"/l/job": VerdictKind.HEALTHY if is_released else VerdictKind.SUSPECTED_LEAK,
        **{key: VerdictKind.HEALTHY for key in scenario.cluster.key_names if b".rpc" in key},
    }


def test_scan_does_not_start_over_for_one_more_registration(scenario):
    _register(scenario)
    lease_id = scenario.cluster.session(120)
    name = b"/l/api.rpc/%d" % lease_id
    scenario.later(3.0, partial(scenario.cluster.put, name, b"192.0.2.9:80", lease_id))

    report = scenario.run()

    assert scenario.cluster.now - report.started_at < 10  # one TTL of the old registration
    assert state_all_clear(report)
    assert not list(report_messages(report))


def test_registrations_are_no_all_clear_for_a_lock_that_was_not_sampled(scenario):
    gone, _ = _register(scenario), _register(scenario)
    scenario.later(3.0, partial(scenario.cluster.revoke, gone.lease_id))
    scenario.later(20.0, partial(scenario.lock, ttl_s=10))

    (message,) = report_messages(scenario.run(replace(SCAN, full_window=True)))

    assert (message.label, message.text.partition(":")[0]) == ("UNKNOWN", "/l/job")


def test_scan_does_not_start_over_if_that_would_drop_a_change_of_an_old_key(scenario):
    key = _register(scenario)
    cluster = scenario.cluster
    scenario.later(5.0, lambda: cluster.put(key.key, key.value, cluster.session(10)))
    scenario.later(20.0, partial(scenario.lock, ttl_s=10))

    report = scenario.run(replace(SCAN, full_window=True))

    lock = next(lock for lock in report.all_locks if lock.lock.name == b"/l/job")
    assert len(lock.activity.joined_at) == 1


@pytest.mark.parametrize(
    ("value", "kind"), [(b"worker-1", "lock"), (b"192.0.2.7:80", "registration")]
)
def test_key_that_only_the_watch_saw_is_recognized_by_its_value_too(scenario, value, kind):
    scenario.lock()
    lease_id = scenario.cluster.session(10)
    name = b"/l/door-lock/%d" % lease_id
    scenario.later(5.0, partial(scenario.cluster.put, name, value, lease_id))
    scenario.later(7.0, partial(scenario.cluster.delete, name))

    kind_of = {lock.lock.name: lock.lock.kind.value for lock in scenario.run().all_locks}

    assert kind_of[name] == kind


def test_scan_of_prefix_that_stays_empty_does_not_wait(scenario):
    report = scenario.run()

    assert (report.all_locks, report.watched_s < 1) == ((), True)


def test_key_that_is_no_lock_does_not_restart_the_scan_of_an_empty_prefix(scenario):
    read_keys, reads = scenario.cluster.keys, []

    async def keys(*args):
        reads.append(await read_keys(*args))
        scenario.cluster.put(b"/l/note", b"text", scenario.cluster.grant(60))
        return reads[-1]

    scenario.cluster.keys = keys
    scenario.run(replace(SCAN, scans_sessions=False))

    assert len(reads) == 2


def test_prefix_whose_lock_is_free_at_both_ends_of_the_scan_is_not_called_empty(scenario):
    _acquire_right_after_first_read(scenario, lambda key: scenario.cluster.revoke(key.lease_id))
    report = scenario.run()

    assert [lock.activity.releases for lock in report.all_locks] == [1]
    assert report.empty_prefixes == ()
