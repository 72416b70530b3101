"""Tests for scans that build on prior runs, using a real history and the fake cluster."""

import contextlib
import sqlite3
import uuid
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.commands.check.health import CheckResult, Health
from lockdoctor.commands.check.metrics import MetricLimits
from lockdoctor.core.evidence.holds import SeenInEarlierRuns
from lockdoctor.core.inference.watch_events import WatchEvent
from lockdoctor.core.interfaces import MemberStatus
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.prior_runs import ClockAnchor
from lockdoctor.core.model.run_record import RunRecord
from lockdoctor.core.model.verdict import Confidence, Severity, VerdictKind
from lockdoctor.core.report.notes import HistoryNotPruned
from lockdoctor.core.report.report import Report
from lockdoctor.core.write_policy.request import SELECTABLE_VERDICTS
from lockdoctor.errors import WrongClusterError
from lockdoctor.history.reader import open_reader
from lockdoctor.history.sqlite_store import SqliteHistory, open_history
from lockdoctor.remediation.plan.model import Selection
from lockdoctor.remediation.plan.selection import select_candidates
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanMode
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.factories.history import a_clock
from tests.support.fakes.cluster import FakeClock, FakeCluster
from tests.support.scan.repeated_scans import ONE_LOOK, UNLIMITED, leak, looks, nothing


def test_two_checks_five_minutes_apart_prove_leak(tmp_path: Path) -> None:
    first, second = looks(tmp_path, leak, nothing)

    assert first.findings == ()
    assert first.past_runs == 0
    assert [finding.kind for finding in second.findings] == [VerdictKind.LEAKED_LOCK]
    assert second.renewals >= 4
    assert second.all_locks[0].age is not None
    assert 299.0 < second.all_locks[0].age.at_least_s < 302.0
    assert second.lookups == 1


@pytest.mark.parametrize("uses_verdict_cache", [True, False])
def test_every_check_finds_leak_regardless_of_remaining_ttl(
    tmp_path: Path,
    uses_verdict_cache: bool,  # noqa: FBT001 - a parameter of the test
) -> None:
    """The client renews a 30s lease every 20s, so checks 7s apart see every phase of it."""

    def leak_and_renew_late(cluster: FakeCluster) -> None:
        lease_id = cluster.session(30, renewed_every_s=20.0)
        cluster.put(b"/l/orders/%x" % lease_id, lease_id=lease_id)

    limited = Policy(overrides=Limits(max_hold_s=20.0), is_alerting=True)
    request = replace(ONE_LOOK, policy=limited, uses_verdict_cache=uses_verdict_cache)
    steps = [leak_and_renew_late, *[nothing] * 20]
    reports = looks(tmp_path, *steps, every_s=7.0, request=request)
    finding_kinds = [[finding.kind for finding in report.findings] for report in reports]

    assert finding_kinds == [[]] * 3 + [[VerdictKind.LEAKED_LOCK]] * 18
    assert not any(report.resolved for report in reports)


def test_second_scan_waits_for_one_keepalive_only(tmp_path: Path) -> None:
    """The history proves the hold's age, but not that the holder is still alive."""
    request = replace(ONE_LOOK, policy=Policy(overrides=Limits(max_hold_s=30.0)), window_s=60.0)
    first, second = looks(tmp_path, leak, lambda _: None, request=request)

    assert first.watched_s > 30
    assert second.watched_s < 23
    assert [finding.kind for finding in second.findings] == [VerdictKind.LEAKED_LOCK]


def test_long_hold_without_max_hold_is_not_a_finding(tmp_path: Path) -> None:
    """For example, two checks 5m30s apart during `etcdctl lock /my-lock/backup sleep 420`."""
    first, second = looks(tmp_path, leak, nothing, every_s=330.0, request=UNLIMITED)
    verdict = second.all_locks[0].verdict

    assert (first.findings, second.findings) == ((), ())
    assert (verdict.kind, verdict.confidence, verdict.severity) == (
        VerdictKind.SUSPECTED_LEAK,
        Confidence.POSSIBLE,
        Severity.OK,
    )
    assert select_candidates(second, Selection()).candidates == []


def a_hand_over() -> tuple[Callable[[FakeCluster], None], Callable[[FakeCluster], None]]:
    """Return two steps: queue a leaking client behind a holder, then release the holder."""
    first: list[bytes] = []

    def contend(cluster: FakeCluster) -> None:
        lease_id = cluster.session(60)
        first.append(b"/l/orders/%x" % lease_id)
        cluster.put(first[0], lease_id=lease_id)
        leak(cluster)

    def hand_over(cluster: FakeCluster) -> None:
        cluster.delete(first[0])

    return contend, hand_over


def test_time_spent_waiting_does_not_count_toward_max_hold(tmp_path: Path) -> None:
    limited = replace(ONE_LOOK, policy=Policy(overrides=Limits(max_hold_s=480.0)))
    contend, hand_over = a_hand_over()
    waiting = [nothing] * 9
    reports = looks(
        tmp_path, contend, *waiting, hand_over, nothing, nothing, every_s=60.0, request=limited
    )

    assert [report.findings for report in reports[-3:]] == [(), (), ()]


def test_renewals_seen_while_waiting_do_not_shorten_scan_of_new_holder(tmp_path: Path) -> None:
    contend, hand_over = a_hand_over()
    request = replace(ONE_LOOK, policy=Policy(), window_s=60.0, mode=ScanMode.SHOW)
    reports = looks(
        tmp_path, contend, nothing, hand_over, nothing, nothing, every_s=2.0, request=request
    )

    kinds = [report.all_locks[0].verdict.kind for report in reports]
    assert kinds == [VerdictKind.SUSPECTED_LEAK] * 5
    assert reports[2].watched_s > 30.0


def test_check_without_max_hold_warns_after_ten_minutes_of_blocking(tmp_path: Path) -> None:

    def contend(cluster: FakeCluster) -> None:
        leak(cluster)
        leak(cluster)

    _, early, late = looks(tmp_path, contend, nothing, nothing, every_s=301.0, request=UNLIMITED)
    (finding,) = late.findings

    assert early.findings == ()
    assert (finding.kind, finding.severity) == (VerdictKind.BLOCKED_QUEUE, Severity.WARNING)
    assert select_candidates(late, Selection()).candidates == []


def test_long_lived_registration_is_not_a_finding(tmp_path: Path) -> None:
    """A single key that is empty or holds a UUID is not known to be a lock."""

    def register(cluster: FakeCluster) -> None:
        lease_id = cluster.session(60)
        for number in range(12):
            cluster.put(b"/l/workers/w%d" % number, lease_id=lease_id)
        url = b"/l/shop/providers/dubbo%3A%2F%2F10.0.0.7"
        cluster.put(url, str(uuid.uuid4()).encode(), cluster.session(60))

    reports = looks(tmp_path, register, nothing, nothing)

    assert [report.findings for report in reports] == [()] * 3
    verdicts = {lock.verdict.kind for lock in reports[2].all_locks}
    assert verdicts == {VerdictKind.UNDETERMINED, VerdictKind.HEALTHY}
    everything = Selection(verdicts=frozenset(SELECTABLE_VERDICTS))
    assert select_candidates(reports[2], everything).candidates == []


def test_repeated_finding_shows_how_many_runs_saw_it(tmp_path: Path) -> None:
    third = looks(tmp_path, leak, nothing, nothing)[2]

    assert any(
        isinstance(item, SeenInEarlierRuns) and item.runs == 2
        for item in third.findings[0].evidence
    )


def test_leak_is_reported_as_gone_after_its_lease_expires(tmp_path: Path) -> None:

    def stop(cluster: FakeCluster) -> None:
        for lease_id in list(cluster._leases):
            cluster.stop_renewing(LeaseId(lease_id))

    last = looks(tmp_path, leak, nothing, stop)[2]

    assert last.findings == ()
    assert [finding.kind for finding in last.resolved] == [VerdictKind.LEAKED_LOCK]


def test_leader_changes_between_checks_are_not_renewals(tmp_path: Path) -> None:

    def crash(cluster: FakeCluster) -> None:
        cluster.grant(60, 7)
        cluster.put(b"/l/dead/7", lease_id=LeaseId(7))

    reports = looks(
        tmp_path, crash, FakeCluster.change_leader, FakeCluster.change_leader, every_s=50.0
    )

    assert [report.renewals for report in reports] == [0, 0, 0]
    assert all(report.findings == () for report in reports)


def test_healthy_worker_causes_no_finding_in_fifty_checks(tmp_path: Path) -> None:

    def work(cluster: FakeCluster) -> None:
        lease_id = cluster.session(60)
        key = b"/l/job/%x" % lease_id

        def take() -> None:
            cluster.put(key, lease_id=lease_id)
            cluster.at(cluster._moment + 40.0, give_back)

        def give_back() -> None:
            cluster.delete(key)
            cluster.at(cluster._moment + 5.0, take)

        take()

    reports = looks(tmp_path, work, *[nothing] * 49)

    assert [report.findings for report in reports] == [()] * 50


def test_locked_history_during_prune_adds_note_and_keeps_run(tmp_path: Path) -> None:
    path = tmp_path / "history"

    class Reader(SqliteHistory):
        """A history that another run locks right after this run is recorded."""

        def record(self, run: RunRecord):
            ended = super().record(run)
            other.execute("BEGIN IMMEDIATE")
            return ended

    async def scenario() -> Report:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        leak(cluster)
        anchor = ClockAnchor(wall_at=clock.now(), boot_id="boot", steady_at=clock.now())
        with Reader(path, anchor, 0.1) as history:
            return await scan(ONE_LOOK, ScanEnvironment(cluster, clock, history=history))

    open_history(path, a_clock()).close()
    with contextlib.closing(sqlite3.connect(path, isolation_level=None)) as other:
        report = run(scenario())

    assert not [gap for gap in report.coverage_gaps if gap.is_failure]
    (note,) = [item for item in report.notes if isinstance(item, HistoryNotPruned)]
    assert f"The history {path} is in use by another run" in note.why
    assert health_of(replace(report, is_history_empty=False)) is Health.OK
    with open_reader(path, a_clock()) as reader:
        assert len(reader.runs()) == 1


def health_of(report: Report) -> Health:
    limits = MetricLimits(warning={}, critical={})
    return CheckResult(report=report, took_s=1.0, limits=limits, first_run_unknown=False).health


def test_cluster_change_during_scan_records_no_run(tmp_path: Path) -> None:

    async def scenario(after_s: float) -> int:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        leak(cluster)
        wrong = WrongClusterError("another cluster")
        cluster.at(clock.now() + after_s, lambda: setattr(cluster, "unreachable", wrong))
        anchor = ClockAnchor(wall_at=clock.now(), boot_id="boot", steady_at=clock.now())
        request = replace(ONE_LOOK, window_s=40.0)
        with (
            open_history(tmp_path / "history", anchor) as history,
            pytest.raises(WrongClusterError),
        ):
            await scan(request, ScanEnvironment(cluster, clock, history=history))
        with open_reader(tmp_path / "history", anchor) as reader:
            return len(reader.runs())

    for after_s in (0.0, 0.0025, 0.5, 10.0):
        assert run(scenario(after_s)) == 0


def test_cluster_change_seen_only_by_watch_aborts_scan() -> None:

    class Swapped(FakeCluster):
        async def watch(self, prefix: bytes, from_revision: int) -> AsyncIterator[WatchEvent]:
            async for event in super().watch(prefix, from_revision):
                yield event
                raise WrongClusterError("another cluster")

    async def scenario() -> float:
        clock = FakeClock()
        cluster = Swapped(clock)
        leak(cluster)
        began_at = clock.now()
        with pytest.raises(WrongClusterError):
            await scan(replace(ONE_LOOK, window_s=600.0), ScanEnvironment(cluster, clock))
        return clock.now() - began_at

    assert run(scenario()) < 10.0


def test_recreated_cluster_has_no_prior_runs(tmp_path: Path) -> None:
    """The cluster ID, lock name and revision all match; only the lease differs."""

    def take(cluster: FakeCluster) -> None:
        cluster.put(b"/l/orders", lease_id=cluster.session(60))

    def anew(cluster: FakeCluster) -> None:
        cluster.session(60)  # so that the lock's lease has another ID
        take(cluster)

    scanned_before = looks(tmp_path, take, nothing)
    (after,) = looks(tmp_path, anew, every_s=3600.0)

    assert scanned_before[-1].past_runs == 1
    assert after.past_runs == 0
    assert after.all_locks[0].age is not None
    assert after.all_locks[0].age.at_most_s is None


class LaggingMember(FakeCluster):
    """A member whose status still shows the raft term from before the last election."""

    async def status(self) -> MemberStatus:
        """Return the status of a member that has not applied the last entries."""
        return replace(await super().status(), raft_term=self._term_before)


def test_lagging_raft_term_does_not_discard_prior_runs(tmp_path: Path) -> None:
    reports = looks(tmp_path, leak, FakeCluster.change_leader, nothing, kind=LaggingMember)

    assert [report.past_runs for report in reports] == [0, 1, 2]
