"""A scan samples until the waits between holders have stood or ended, and no longer."""

from functools import partial

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.queue import HolderWaits
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.verdict import Severity, VerdictKind, first_evidence
from lockdoctor.core.report.notes import CycleNote
from tests.support.scan.scans import finding_kinds
from tests.support.scan.scenario import CHECK, MINUTE, SCAN, Scenario

TTL_S = 6
"""Short, so that the keepalives alone would end a scan long before a wait has stood."""

DEADLOCK = VerdictKind.DEADLOCK
UNCONFIRMED = CycleNote((b"/l/x", b"/l/y"), is_excused=False)


class Replicas(Scenario):
    """Three processes with one session each."""

    def __init__(self, directory):
        super().__init__(directory)
        self.sessions = [self.cluster.session(TTL_S) for _ in range(3)]

    def queue(self, name, *replicas):
        """Queue the replicas for a lock, and return their keys."""
        leases = (self.sessions[replica] for replica in replicas)
        return [self.cluster.put(b"%s/%x" % (name, lease), lease_id=lease) for lease in leases]

    def take_turns(self, name, *replicas):
        """Let each replica hold a lock for half a second, and queue again at once."""
        keys = self.queue(name, *replicas)

        def pass_on():
            key = keys.pop(0)
            self.cluster.delete(key.key)
            keys.append(self.cluster.put(key.key, lease_id=key.lease_id))

        self.later(0.5, partial(self.every, 0.5, pass_on))

    def get_busy(self):
        """Take turns on three locks, in orders that form a cycle at every moment."""
        for name, order in ((b"a", (0, 1, 2)), (b"b", (1, 2, 0)), (b"c", (2, 0, 1))):
            self.take_turns(b"/l/" + name, *order)

    def deadlock(self):
        """Let two replicas wait for each other's lock."""
        return [*self.queue(b"/l/x", 0, 1), *self.queue(b"/l/y", 1, 0)]


@pytest.fixture
def replicas(tmp_path):
    return Replicas(tmp_path)


def test_busy_replicas_get_no_finding_and_do_not_prolong_a_scan(replicas):
    replicas.get_busy()
    report = replicas.run()

    assert (report.findings, report.notes, report.blocking) == ((), (), ())
    assert report.watched_s < 10
    assert [replicas.run(CHECK, after_s=40).findings for _ in range(3)] == [()] * 3


def test_leak_on_a_busy_session_is_the_only_finding(replicas):
    replicas.get_busy()
    replicas.queue(b"/l/leaked", 0, 1, 2)
    (finding,) = replicas.run().findings

    assert (finding.lock.name, finding.kind) == (b"/l/leaked", VerdictKind.SUSPECTED_LEAK)
    assert first_evidence([finding], HolderWaits) is None


@pytest.mark.parametrize("is_busy", [False, True])
def test_deadlock_is_critical_in_one_scan_and_a_later_one_does_not_wait_again(replicas, is_busy):
    replicas.deadlock()
    if is_busy:
        replicas.get_busy()
    report, again = replicas.run(), replicas.run()

    assert (
        finding_kinds(report)
        == finding_kinds(again)
        == [DEADLOCK, *[VerdictKind.SUSPECTED_LEAK] * 2]
    )
    assert report.severity is Severity.CRITICAL
    assert {edge.waits_for for edge in report.findings[0].reason.ring} == {b"/l/x", b"/l/y"}
    assert 30 <= report.watched_s < 35
    assert again.watched_s < 10


@pytest.mark.parametrize(("after_s", "expected"), [(29, []), (31, [DEADLOCK])])
def test_second_check_reports_a_cycle_that_has_stood(replicas, after_s, expected):
    replicas.deadlock()
    replicas.get_busy()

    assert finding_kinds(replicas.run(CHECK)) == []
    assert finding_kinds(replicas.run(CHECK, after_s=after_s)) == expected


def test_first_check_names_a_cycle_of_locks_that_were_never_released(replicas):
    replicas.deadlock()

    assert replicas.run(CHECK).notes == (UNCONFIRMED,)
    assert replicas.run(CHECK, after_s=MINUTE).notes == ()


def test_scan_ends_when_its_cycle_breaks(replicas):
    for key in replicas.deadlock():
        replicas.later(12, partial(replicas.cluster.delete, key.key))
    report = replicas.run()

    assert report.findings == ()
    assert 12 <= report.watched_s < 14


@pytest.mark.parametrize(
    ("window_s", "is_revoke", "is_deadlock"),
    [(5, False, True), (4, False, False), (20, True, False)],
)
def test_short_window_decides_a_report_but_never_a_write(
    replicas, window_s, is_revoke, is_deadlock
):
    replicas.deadlock()
    policy = Policy(min_deadlock_s=30 if is_revoke else 5, overrides=Limits(max_hold_s=1.0))
    report = replicas.run(replace(SCAN, window_s=window_s, policy=policy))

    assert (DEADLOCK in finding_kinds(report)) == is_deadlock
    assert (UNCONFIRMED in report.notes) != is_deadlock
    if not is_deadlock:  # no step and no script frees a lock whose holder may be stuck
        assert [bool(first_evidence([leak], HolderWaits)) for leak in report.findings] == [True] * 2


def test_lock_behind_a_leak_is_known_to_be_stuck_in_one_scan(replicas):
    replicas.queue(b"/l/leaked", 0, 1)
    replicas.queue(b"/l/stuck", 1, 2)
    report = replicas.run()

    assert [row.lock.name for row in report.blocking] == [b"/l/leaked", b"/l/stuck"]
    assert report.watched_s >= 30
