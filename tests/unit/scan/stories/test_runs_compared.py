"""Tests for how findings persist, repeat and resolve across runs that share a history."""

import tempfile
from collections.abc import Callable
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.evidence.holds import SeenInEarlierRuns
from lockdoctor.core.evidence.keys import SessionsIdle
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy
from lockdoctor.core.model.prior_runs import ClockAnchor
from lockdoctor.core.model.verdict import Confidence, Severity, VerdictKind
from lockdoctor.core.report.report import Report
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanMode, ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.effort import examples
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock, FakeCluster
from tests.support.scan.scans import finding_kinds

TTL_S = 60


def limited(**limits: float) -> Policy:
    return Policy(overrides=Limits(**limits))  # type: ignore[typeddict-item]


CHECK = ScanRequest(
    prefixes=(b"/l/",),
    policy=limited(max_hold_s=100.0),
    window_s=0.0,
    mode=ScanMode.CHECK,
    scans_sessions=True,
)
LENIENT = replace(CHECK, policy=replace(limited(max_hold_s=86_400.0), is_alerting=True))
SCAN = replace(CHECK, policy=Policy(), mode=ScanMode.SCAN, window_s=60.0)


Act = Callable[[FakeCluster], object]


def runs(directory: Path, *steps: tuple[Act, ScanRequest], every_s: float = 300.0) -> list[Report]:
    """For each step, apply its action, wait `every_s` seconds and run its request."""

    async def scenario() -> list[Report]:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        reports = []
        for action, request in steps:
            action(cluster)
            await clock.sleep(every_s)
            anchor = ClockAnchor(wall_at=clock.now(), boot_id="boot", steady_at=clock.now())
            with open_history(directory / "history", anchor) as history:
                reports.append(
                    await scan(request, ScanEnvironment(cluster, clock, history=history))
                )
        return reports

    return run(scenario())


def leak(cluster: FakeCluster) -> LeaseId:
    """Acquire a lock and keep its lease alive."""
    lease_id = cluster.session(TTL_S)
    cluster.put(b"/l/orders/%x" % lease_id, lease_id=lease_id)
    return lease_id


def release(cluster: FakeCluster) -> None:
    """Delete every lock's key; the sessions live on."""
    for key in list(cluster._keys):
        cluster.delete(key)


def nothing(_: FakeCluster) -> None:
    """Leave the cluster unchanged between two runs."""


def opening(count: int, opened: list[LeaseId] | None = None) -> Act:
    """Return an action that opens `count` sessions and never closes them."""

    def act(cluster: FakeCluster) -> None:
        new = [cluster.session(TTL_S) for _ in range(count)]
        if opened is not None:
            opened.extend(new)

    return act


def gone(report: Report) -> list[VerdictKind]:
    return [finding.kind for finding in report.resolved]


def streaks(report: Report) -> list[int]:
    """Return how many consecutive runs have seen each finding."""
    return [
        item.runs
        for finding in report.findings
        for item in finding.evidence
        if isinstance(item, SeenInEarlierRuns)
    ]


def test_scan_between_checks_neither_resolves_nor_resets_finding(tmp_path: Path) -> None:
    *_, manual, check = runs(
        tmp_path,
        (leak, CHECK),
        (nothing, CHECK),
        (nothing, CHECK),
        (nothing, SCAN),
        (nothing, CHECK),
    )

    assert gone(manual) == gone(check) == []
    assert (finding_kinds(check), streaks(check)) == ([VerdictKind.LEAKED_LOCK], [3])


def test_check_does_not_resolve_leak_suspected_by_scan(tmp_path: Path) -> None:

    def contended(cluster: FakeCluster) -> None:
        leak(cluster)
        leak(cluster)

    suspects, check = runs(tmp_path, (contended, SCAN), (nothing, LENIENT))

    assert finding_kinds(suspects) == [VerdictKind.SUSPECTED_LEAK]
    assert (finding_kinds(check), gone(check)) == ([], [])


def test_check_with_other_max_hold_does_not_reset_streak(tmp_path: Path) -> None:
    steps = [(leak, CHECK), (nothing, CHECK), (nothing, LENIENT), (nothing, CHECK)]
    *_, lenient, check = runs(tmp_path, *steps)

    assert (finding_kinds(lenient), gone(lenient)) == ([], [])
    assert (finding_kinds(check), streaks(check)) == ([VerdictKind.LEAKED_LOCK], [2])


def test_policy_change_does_not_resolve_finding(tmp_path: Path) -> None:

    def put(cluster: FakeCluster) -> None:
        cluster.put(b"/l/orders")

    def of(kind: Kind) -> ScanRequest:
        return replace(CHECK, policy=Policy(tables=(ConfigTable(b"/l/", Limits(kind=kind)),)))

    first, *others = runs(
        tmp_path,
        (put, of(Kind.LOCK)),
        (nothing, of(Kind.REGISTRATION)),
        (nothing, of(Kind.IGNORE)),
    )

    assert finding_kinds(first) == [VerdictKind.ETERNAL_LOCK]
    assert [gone(other) for other in others] == [[], []]


def test_release_is_reported_once_by_next_run_with_same_limits(tmp_path: Path) -> None:
    *_, manual, check, last = runs(
        tmp_path,
        *[(leak, CHECK), (nothing, CHECK), (release, LENIENT), (nothing, CHECK), (nothing, CHECK)],
    )

    assert gone(manual) == []
    assert (finding_kinds(check), gone(check)) == ([], [VerdictKind.LEAKED_LOCK])
    assert gone(last) == []


def test_reacquired_lock_resolves_finding_and_starts_new_streak(tmp_path: Path) -> None:

    def again(cluster: FakeCluster) -> None:
        (key,) = cluster._keys
        lease_id = cluster._keys[key].lease_id
        cluster.delete(key)
        cluster.put(key, lease_id=lease_id)

    *_, before, check, found_again, last = runs(
        tmp_path,
        *[(leak, CHECK), *[(nothing, CHECK)] * 2],
        *[(again, CHECK), *[(nothing, CHECK)] * 2],
    )

    assert streaks(before) == [2]
    assert (finding_kinds(check), gone(check)) == ([], [VerdictKind.LEAKED_LOCK])
    assert finding_kinds(found_again) == finding_kinds(last) == [VerdictKind.LEAKED_LOCK]
    assert (streaks(found_again), streaks(last)) == ([], [2])


def test_session_leak_is_not_resolved_while_unscanned_or_partly_alive(tmp_path: Path) -> None:
    opened: list[LeaseId] = []

    def crash(cluster: FakeCluster) -> None:
        for lease_id in opened[:5]:
            cluster.stop_renewing(lease_id)

    growing = [(opening(1), CHECK), *[(opening(2, opened), CHECK)] * 4]
    blind = replace(CHECK, scans_sessions=False)
    *_, leaked, unscanned, fewer = runs(tmp_path, *growing, (nothing, blind), (crash, CHECK))

    assert leaked.session_verdicts[0].leases == tuple(opened[:6])
    assert (finding_kinds(unscanned), gone(unscanned)) == ([], [])
    assert (finding_kinds(fewer), gone(fewer)) == ([], [])


def test_session_pile_up_excludes_pool_and_resolves_after_restart(tmp_path: Path) -> None:
    opened: list[LeaseId] = []
    pool: list[LeaseId] = []

    def restart(cluster: FakeCluster) -> None:
        for lease_id in opened:
            cluster.stop_renewing(lease_id)

    growing = [(opening(20, opened), CHECK) for _ in range(4)]
    *_, third, fourth, after = runs(
        tmp_path, (opening(5, pool), CHECK), *growing, (nothing, CHECK), (restart, CHECK)
    )

    (leaked,) = third.session_verdicts
    assert (leaked.kind, leaked.confidence) == (VerdictKind.SESSION_PILE_UP, Confidence.LIKELY)
    assert leaked.leases == tuple(opened[:60])
    (leaked,) = fourth.session_verdicts
    assert leaked.leases == tuple(opened)
    assert streaks(fourth) == [2]
    assert (finding_kinds(after), gone(after)) == ([], [VerdictKind.SESSION_PILE_UP])


@pytest.mark.parametrize("key", [b"/l/orders/%x", b"/elsewhere/%x"])
def test_idle_time_restarts_after_session_had_a_key(tmp_path: Path, key: bytes) -> None:
    request = replace(CHECK, policy=limited(max_idle_session_s=500.0))

    def take(cluster: FakeCluster) -> None:
        for lease_id in list(cluster._leases):
            cluster.put(key % lease_id, lease_id=lease_id)

    *_, last, later, latest = runs(
        tmp_path,
        *[(opening(1), request), (take, request), (release, request)],
        *[(nothing, request)] * 2,
    )

    assert (finding_kinds(last), finding_kinds(later)) == ([], [])
    (verdict,) = latest.session_verdicts
    assert isinstance(verdict.evidence[0], SessionsIdle)
    assert 599.0 < verdict.evidence[0].longest_at_least_s < 602.0


@given(
    keyless=st.lists(st.sets(st.integers(0, 5)), min_size=5, max_size=9),
    commands=st.lists(st.sampled_from([CHECK, SCAN, LENIENT]), min_size=9, max_size=9),
)
@examples(10)
def test_healthy_pool_causes_no_session_verdict_or_critical_finding(
    keyless: list[set[int]], commands: list[ScanRequest]
) -> None:
    pool: list[LeaseId] = []

    def begin(cluster: FakeCluster) -> None:
        pool.extend(cluster.session(TTL_S) for _ in range(6))
        for number in range(3):
            service = cluster.session(TTL_S)
            cluster.put(b"/services/%d" % number, b"10.0.0.1", service)
            cluster.session(TTL_S)

    def work(idle: set[int]) -> Act:
        def act(cluster: FakeCluster) -> None:
            if not pool:
                begin(cluster)
            for number, lease_id in enumerate(pool):
                key = b"/l/%d/%x" % (number, lease_id)
                cluster.delete(key)
                if number not in idle:
                    cluster.put(key, lease_id=lease_id)

        return act

    steps = [(work(idle), command) for idle, command in zip(keyless, commands, strict=False)]
    with tempfile.TemporaryDirectory() as directory:
        for report in runs(Path(directory), *steps, every_s=90.0):
            assert report.session_verdicts == ()
            assert report.severity < Severity.CRITICAL
