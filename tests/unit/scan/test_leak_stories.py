"""Leaks and their healthy look-alikes on the fake cluster, with default settings only."""

from __future__ import annotations

from base64 import b64encode
from functools import partial
from itertools import count
from uuid import UUID

import pytest
from msgspec.structs import replace

from lockdoctor.evidence.groups import LocksPileUp, RegisteredRepeatedly
from lockdoctor.evidence.holds import ReleasedAfter
from lockdoctor.evidence.sessions import SessionLeak
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.locks.policy import Limits, Policy
from lockdoctor.model.prior_runs import ClockAnchor
from lockdoctor.model.verdict import Confidence, Severity, VerdictKind
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanMode, ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock, FakeCluster

SCAN = ScanRequest(prefixes=(b"/l/",), policy=Policy(), window_s=60.0, sessions=True)
CHECK = replace(
    SCAN,
    policy=Policy(is_alerting=True),
    window_s=0.0,
    mode=ScanMode.CHECK,
    uses_verdict_cache=True,
)
MINUTE = 60.0


class Story:
    """A cluster, its clients, and the runs that share one history."""

    def __init__(self, directory):
        """Start with an empty cluster."""
        self.clock = FakeClock()
        self.cluster = FakeCluster(self.clock)
        self.is_running = True
        self._history = directory / "history"

    def run(self, request=SCAN, after_s=0.0):
        """Let time pass, then scan or check."""
        self.clock.advance(after_s)
        now = self.clock.now()
        mark = ClockAnchor(wall_at=now, boot_id="boot", steady_at=now)
        with open_history(self._history, mark) as history:
            return run(scan(request, ScanEnvironment(self.cluster, self.clock, history=history)))

    def lock(self, name=b"/l/job", ttl_s=60):
        """Open a session and queue it for a lock."""
        lease_id = self.cluster.session(ttl_s)
        return self.cluster.put(b"%s/%x" % (name, lease_id), lease_id=lease_id)

    def time_out(self, after_s=5.0, *, closes=True):
        """Queue a session that gives up later."""
        key = self.lock()
        self.later(after_s, partial(self.cluster.delete, key.key))
        if closes:
            self.later(after_s, partial(self.cluster.revoke, key.lease_id))

    def later(self, seconds, action):
        """Do something once."""
        self.cluster.at(self.cluster.now + seconds, action)

    def every(self, seconds, action):
        """Do something now and again, until the service is killed."""
        if self.is_running:
            action()
            self.later(seconds, partial(self.every, seconds, action))

    def kill(self):
        """Stop every client without letting it clean up."""
        self.is_running = False
        for lease_id in self.cluster.lease_ids:
            self.cluster.stop_renewing(lease_id)


@pytest.fixture
def story(tmp_path):
    return Story(tmp_path)


def kinds(report):
    return [verdict.kind for verdict in report.findings]


def evidence(report, kind):
    (only,) = (item for v in report.findings for item in v.evidence if isinstance(item, kind))
    return only


def test_lone_holder_is_a_finding_in_scan_and_a_warning_in_check_after_an_hour(story):
    story.lock()

    assert kinds(story.run()) == [VerdictKind.SUSPECTED_LEAK]
    checks = [story.run(CHECK, after_s=14.9 * MINUTE) for _ in range(5)]
    assert [kinds(check) for check in checks] == [[]] * 3 + [[VerdictKind.SUSPECTED_LEAK]] * 2
    assert kinds(story.run(CHECK, after_s=8 * 24 * 60 * MINUTE)) == [VerdictKind.SUSPECTED_LEAK]


@pytest.mark.parametrize("ttl_s", [2, 3, 60])
def test_client_that_renews_every_second_is_seen_to_renew(story, ttl_s):
    key = story.lock(ttl_s=ttl_s)
    story.every(1.0, partial(story.cluster.keep_alive, key.lease_id))

    assert kinds(story.run()) == [VerdictKind.SUSPECTED_LEAK]


def test_waiters_that_gave_up_before_the_scan_are_counted(story):
    story.lock()
    for number in range(5):
        story.later(2.0 * number, partial(story.time_out, 1.5))
    (lock,) = story.run(after_s=30.0).all_locks

    assert (lock.gave_up, lock.is_blocking) == (5, True)


def test_waiters_that_gave_up_behind_the_previous_holder_are_not_counted(story):
    previous, _ = story.lock(), story.lock()
    story.time_out()
    story.later(10.0, partial(story.cluster.revoke, previous.lease_id))
    (lock,) = story.run(after_s=30.0).all_locks

    assert (lock.gave_up, lock.is_blocking) == (0, False)


def test_check_warns_about_waiters_that_no_check_ever_meets(story):
    story.lock()
    story.run(CHECK)
    assert story.run(CHECK, after_s=MINUTE).findings == ()  # its verdict is now cached
    story.later(20.0, partial(story.every, MINUTE, story.time_out))
    checks = [story.run(CHECK, after_s=5 * MINUTE) for _ in range(4)]

    assert not any(lock.lock.waiters for check in checks for lock in check.all_locks)
    assert [kinds(check) for check in checks] == [[]] * 2 + [[VerdictKind.BLOCKED_QUEUE]] * 2


@pytest.mark.parametrize("was_released", [True, False])
def test_only_a_released_hold_makes_the_next_one_usual(story, was_released):
    first, _, _ = story.lock(), story.lock(), story.lock()
    story.run(CHECK)
    story.run(CHECK, after_s=20 * MINUTE)
    if was_released:
        story.cluster.delete(first.key)
    else:
        story.cluster.stop_renewing(first.lease_id)
    story.run(CHECK, after_s=2 * MINUTE)
    check = story.run(CHECK, after_s=25 * MINUTE)
    (lock,) = story.run(replace(SCAN, prefixes=(b"/l/job/",))).all_locks  # as `show` reads it

    assert kinds(check) == ([] if was_released else [VerdictKind.BLOCKED_QUEUE])
    assert any(isinstance(item, ReleasedAfter) for item in lock.verdict.evidence) is was_released


@pytest.mark.parametrize(("held_s", "is_revoked"), [(20 * MINUTE, True), (200 * MINUTE, False)])
def test_leak_that_was_ended_does_not_make_the_next_one_usual(story, held_s, is_revoked):
    """Neither a revoke by hand nor an Unlock after hours is an example to follow."""
    first, _, _ = story.lock(), story.lock(), story.lock()
    story.run(CHECK)
    assert kinds(story.run(CHECK, after_s=held_s)) == [VerdictKind.BLOCKED_QUEUE]
    cluster = story.cluster
    end = (
        partial(cluster.revoke, first.lease_id)
        if is_revoked
        else partial(cluster.delete, first.key)
    )
    story.later(5.0, end)
    story.run()
    story.run(CHECK, after_s=MINUTE)

    assert kinds(story.run(CHECK, after_s=11 * MINUTE)) == [VerdictKind.BLOCKED_QUEUE]


@pytest.mark.parametrize("ttl_s", [5, 60])
def test_first_scan_waits_to_see_keyless_leases_grow(story, ttl_s):
    for _ in range(7):
        story.cluster.session(ttl_s)
    story.every(2.0, partial(story.cluster.session, ttl_s))
    report = story.run()

    assert kinds(report) == [VerdictKind.LEAKED_SESSION]
    assert evidence(report, SessionLeak).rate_per_s == pytest.approx(0.5, abs=0.1)


@pytest.mark.parametrize(("sessions", "found"), [(49, []), (50, [VerdictKind.SESSION_PILE_UP])])
def test_keyless_leases_that_do_not_grow_are_a_finding_from_pile_up_on(story, sessions, found):
    for _ in range(sessions):
        story.cluster.session(60)
    report = story.run()

    assert report.session_counts == {VerdictKind.IDLE_SESSION: sessions}
    assert kinds(report) == kinds(story.run(CHECK, after_s=5 * MINUTE)) == found


def per_request_leak(story):
    story.lock()
    story.every(1.0, partial(story.time_out, closes=False))


def test_per_request_leak_has_one_count_and_one_rate_tied_to_its_lock(story):
    per_request_leak(story)
    report = story.run(after_s=2 * MINUTE)
    leak = evidence(report, SessionLeak)

    assert len(report.session_verdicts) == 1
    assert leak.count == len(report.sessions) == pytest.approx(115 + report.watched_s, abs=3)
    assert (leak.rate_per_s, leak.locks) == (pytest.approx(1.0, abs=0.1), (b"/l/job",))


@pytest.mark.parametrize("restart_after_s", [1.0, 8.0, 15.0])
def test_restart_of_the_leaking_service_is_a_recovery(story, restart_after_s):
    per_request_leak(story)
    before = story.run(after_s=MINUTE)
    story.clock.advance(restart_after_s)
    story.kill()
    after = story.run(after_s=3.0)

    assert after.findings == ()
    assert {finding.kind for finding in after.gone} == set(kinds(before))
    assert story.run(CHECK, after_s=10.0).findings == ()


def test_leak_that_returns_after_a_restart_is_not_resolved(story):
    story.lock(ttl_s=15)
    story.run()
    story.kill()
    story.lock(ttl_s=15)
    after = story.run()

    assert (kinds(after), after.gone) == ([VerdictKind.SUSPECTED_LEAK], ())


def test_held_locks_with_ever_new_names_are_one_finding(story):
    numbers = count()
    story.every(20.0, lambda: story.lock(b"/l/tick/%d" % next(numbers)))
    checks = [story.run(CHECK, after_s=5 * MINUTE) for _ in range(4)]

    assert [kinds(check) for check in checks] == [[]] * 2 + [[VerdictKind.LOCK_PILE_UP]] * 2
    assert evidence(checks[-1], LocksPileUp).count == 61
    assert kinds(story.run()) == [VerdictKind.LOCK_PILE_UP]


def test_long_jobs_with_ever_new_names_do_not_pile_up(story):
    numbers = count()

    def job():
        key = story.lock(b"/l/order/%d" % next(numbers))
        story.later(8 * MINUTE, partial(story.cluster.revoke, key.lease_id))

    story.every(20.0, job)

    assert not any(story.run(CHECK, after_s=5 * MINUTE).findings for _ in range(8))


def test_new_lock_in_a_family_of_short_holds_is_healthy(story):
    numbers = count()

    def order():
        key = story.lock(b"/l/order/%d" % next(numbers))
        story.later(1.5, partial(story.cluster.revoke, key.lease_id))

    story.every(0.5, order)
    locks = story.run(after_s=2.2).all_locks

    assert not all(lock.is_released for lock in locks)
    assert {lock.verdict.kind for lock in locks} == {VerdictKind.HEALTHY}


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
def test_one_address_registered_repeatedly_is_a_finding(story, values, is_alive, is_duplicate):
    story.cluster.new_ids = count(0x694D7AEF9C2B3A01)
    for value in values:
        lease_id = story.cluster.session(10) if is_alive else story.cluster.grant(10)
        story.cluster.put(b"shop.rpc/%d" % lease_id, value, lease_id)
    report = story.run(replace(SCAN, prefixes=(b"shop.rpc/",)))

    assert kinds(report) == [VerdictKind.DUPLICATE_REGISTRATION] * is_duplicate
    if is_duplicate:
        assert evidence(report, RegisteredRepeatedly).count == len(values)


@pytest.mark.parametrize("whole_queue", [False, True], ids=["scan", "show"])
@pytest.mark.parametrize("after_s", [20.05, 20.2, 20.299, 20.5, 20.95])
def test_queue_of_leases_without_keepalives_is_blocked(story, after_s, whole_queue):
    def attempt():
        story.cluster.stop_renewing(story.lock(ttl_s=15).lease_id)

    story.every(1.0, attempt)
    report = story.run(replace(SCAN, whole_queue=whole_queue), after_s=after_s)

    assert kinds(report) == [VerdictKind.BLOCKED_QUEUE]


def rewrite_every_five_seconds(story):
    """Hold a lock as Teleport does."""
    value = b64encode(UUID(int=1, version=4).bytes)
    story.every(5.0, lambda: story.cluster.put(b"/l/.locks/job", value, story.cluster.grant(10)))


@pytest.mark.parametrize(
    ("limits", "kind"),
    [(Limits(), VerdictKind.SUSPECTED_LEAK), (Limits(max_hold_s=12.0), VerdictKind.LEAKED_LOCK)],
)
def test_rewrite_on_a_new_lease_is_a_keepalive(story, limits, kind):
    rewrite_every_five_seconds(story)
    check = replace(CHECK, policy=Policy(overrides=limits, is_alerting=True))

    assert kinds(story.run(replace(SCAN, policy=Policy(overrides=limits)), after_s=1.0)) == [kind]
    assert kinds(story.run(check, after_s=61 * MINUTE)) == [kind]


def test_update_of_a_key_on_its_old_lease_is_no_keepalive(story):
    key = story.lock(ttl_s=600)
    story.cluster.stop_renewing(key.lease_id)
    check = replace(CHECK, policy=Policy(overrides=Limits(max_hold_s=12.0), is_alerting=True))
    story.run(check, after_s=5.0)
    story.cluster.put(key.key, lease_id=key.lease_id)

    assert story.run(check, after_s=MINUTE).findings == ()


def test_explicit_window_is_used_up_on_a_suspect_and_shows_a_late_release(story):
    key = story.lock(ttl_s=10)
    assert story.run().watched_s < 12.0
    story.later(45.0, partial(story.cluster.delete, key.key))
    report = story.run(replace(SCAN, full_window=True))

    assert [lock.verdict.kind for lock in report.all_locks] == [VerdictKind.HEALTHY]
    assert 40.0 < report.watched_s < 50.0


def test_suspect_is_never_more_than_possible_without_a_history(story):
    story.lock(), story.lock()
    (finding,) = story.run().findings

    assert (finding.severity, finding.confidence) == (Severity.WARNING, Confidence.POSSIBLE)


def test_dead_waiters_of_the_restarted_process_are_not_lost_locks(story):
    story.lock(ttl_s=15)
    for number in range(3):
        story.later(1.0 + number, partial(story.lock, ttl_s=15))
    story.run(replace(SCAN, whole_queue=True), after_s=5.0)
    story.kill()

    assert story.run(replace(SCAN, whole_queue=True)).findings == ()


def test_verbose_log_says_what_the_scan_waits_for(story, caplog):
    caplog.set_level("DEBUG", logger="lockdoctor.sampler")
    key = story.lock()
    story.run()

    assert f"{key.lease_id:016x} (lock) needs 2 TTL resets" in caplog.messages[0]
    assert caplog.messages[-1].startswith(f"lease {key.lease_id:016x}: decided")


def _acquire_right_after_first_read(story, then):
    """Acquire a free lock between the scan's two reads of the keys."""
    read_keys = story.cluster.keys

    async def keys(*args):
        story.cluster.keys = read_keys
        snapshot = await read_keys(*args)
        then(story.lock())
        return snapshot

    story.cluster.keys = keys


def test_lock_acquired_during_scan_of_empty_prefix_is_healthy_once_released(story):
    _acquire_right_after_first_read(
        story, lambda key: story.later(2.0, partial(story.cluster.revoke, key.lease_id))
    )
    report = story.run()

    assert [lock.verdict.kind for lock in report.all_locks] == [VerdictKind.HEALTHY]
    assert report.watched_s < 5


def test_lock_acquired_during_scan_of_empty_prefix_and_never_released_is_suspected(story):
    _acquire_right_after_first_read(story, lambda _: None)
    report = story.run()

    assert [lock.verdict.kind for lock in report.all_locks] == [VerdictKind.SUSPECTED_LEAK]
    assert report.watched_s <= SCAN.window_s


def test_scan_of_prefix_that_stays_empty_does_not_wait(story):
    report = story.run()

    assert (report.all_locks, report.watched_s < 1) == ((), True)
