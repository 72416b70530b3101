"""Deadlock verdicts, and how waits between locks affect other verdicts."""

from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from lockdoctor.core.analysis.analyze import analyze
from lockdoctor.core.analysis.scan_data import PrefixData, ScanData, SessionData
from lockdoctor.core.evidence.queue import (
    Blocks,
    CycleEdge,
    HolderWaits,
    WaitCycle,
)
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.inference.leadership import Leadership
from lockdoctor.core.locks.grouping import group_into_locks
from lockdoctor.core.locks.leases import LeadershipProbe, LeaseId, Sample
from lockdoctor.core.locks.locks import KeySnapshot, Kind, Lock, LockKey
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy, Scope
from lockdoctor.core.model.prior_runs import NO_PRIOR_RUNS, KeySightings, PriorRuns
from lockdoctor.core.model.verdict import (
    Advice,
    Confidence,
    Severity,
    Verdict,
    VerdictKind,
    first_evidence,
)
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.notes import CycleNote
from lockdoctor.core.report.report import ClusterInfo, Report
from lockdoctor.core.rules.deadlock_rules import analyze_waits, compute_min_wait_age_s
from lockdoctor.output.messages.block import Block
from lockdoctor.output.messages.groups import group_locks, summarize_findings
from lockdoctor.output.messages.next_steps import next_steps
from tests.support.factories.reports import a_lease_sample, a_lock, a_lock_report, a_verdict

RENEWED_TTLS = ((0.1, 58), (22.0, 57), (43.0, 56))
"""(time, remaining TTL) samples of a 60s lease that is renewed every 20s."""


def a_queue(name: bytes, *leases: int, since: int = 10) -> list[LockKey]:
    """Return the keys of a mutex, holder first."""
    return [
        LockKey(
            key=b"%s/%x" % (name, lease),
            create_revision=since + n,
            mod_revision=since + n,
            version=1,
            lease_id=LeaseId(lease),
        )
        for n, lease in enumerate(leases)
    ]


def a_run(
    *queues: list[LockKey],
    last: Sequence[list[LockKey]] | None = None,
    ending: Sequence[int] = (),
    attached: dict[int, tuple[bytes, ...]] | None = None,
    policy: Policy | None = None,
    past: PriorRuns = NO_PRIOR_RUNS,
    prefixes: Sequence[bytes] = (b"/l/",),
) -> Report:
    """Analyze a 45s scan in which every lease, except those in `ending`, was renewed twice."""
    first_keys = [key for queue in queues for key in queue]
    last_keys = [key for queue in (queues if last is None else last) for key in queue]
    samples: dict[LeaseId, list[Sample]] = {
        lease: [
            a_lease_sample(
                at=at,
                remaining_ttl_s=58 - int(at) if lease in ending else left,
                lease_id=lease,
                attached_keys=(attached or {}).get(lease),
            )
            for at, left in RENEWED_TTLS
        ]
        for lease in {key.lease_id for key in (*first_keys, *last_keys)}
    }
    everything = [sample for lease_samples in samples.values() for sample in lease_samples]
    return analyze(
        ScanData(
            started_at=0.0,
            ended_at=45.0,
            window_s=60.0,
            lookups=len(everything),
            interrupted=None,
            policy=policy or Policy(),
            cluster=ClusterInfo(
                cluster_id=1, version="3", endpoint="e", raft_term=2, revision=9, leader_changes=0
            ),
            loaded_prior_runs=past,
            prefixes=tuple(
                PrefixData(
                    prefix=prefix,
                    first=_snapshot(prefix, first_keys, 0.0),
                    last=_snapshot(prefix, last_keys, 45.0) if last_keys else None,
                    events=(),
                    first_locks=_first_locks(prefix, first_keys, policy or Policy()),
                )
                for prefix in prefixes
            ),
            samples=samples,
            unread={},
            leadership=Leadership.from_samples(everything, [LeadershipProbe(44.5, 2, 7)]),
            sessions=SessionData(),
            coverage_gaps=(),
        )
    )


def _first_locks(prefix: bytes, keys: list[LockKey], policy: Policy) -> list[Lock]:
    return group_into_locks(_snapshot(prefix, keys, 0.0).keys, prefix, policy)


def _snapshot(prefix: bytes, keys: list[LockKey], at: float) -> KeySnapshot:
    matching = sorted((key for key in keys if key.key.startswith(prefix)), key=lambda key: key.key)
    return KeySnapshot(asked_at=at, answered_at=at, revision=100, raft_term=2, keys=tuple(matching))


def _lock(report: Report, name: bytes) -> LockReport:
    return next(lock for lock in report.all_locks if lock.lock.name == name)


def test_deadlock_is_reported_once_for_both_locks() -> None:
    report = a_run(a_queue(b"/l/a", 1, 2, 3), a_queue(b"/l/b", 2, 1))

    finding, *own = report.located_findings
    verdict = finding.verdict
    assert [other.verdict.kind for other in own] == [VerdictKind.SUSPECTED_LEAK] * 2
    assert (verdict.kind, verdict.severity) == (VerdictKind.DEADLOCK, Severity.CRITICAL)
    assert verdict.confidence is Confidence.PROVEN
    assert verdict.leases == (1, 2)
    assert (verdict.key, verdict.remedy) == (b"/l/a/1", Advice.CHECK_EACH_HOLDER)
    assert verdict.evidence == (
        WaitCycle(
            ring=(
                CycleEdge(LeaseId(2), b"/l/a", LeaseId(1), is_holder=True),
                CycleEdge(LeaseId(1), b"/l/b", LeaseId(2), is_holder=True),
            ),
            sessions=2,
            stood_s=45.0,
        ),
        Blocks(waiters=3, locks=0),
    )
    assert [lock.verdict.kind for lock in report.all_locks] == [VerdictKind.DEADLOCK] * 2
    assert finding.blocked_waiters == 3


@pytest.mark.parametrize(
    "first",
    [
        [a_queue(b"/l/a", 1), a_queue(b"/l/b", 2)],
        [a_queue(b"/l/a", 1, 2, since=5), a_queue(b"/l/b", 2, 1)],
    ],
    ids=["new waits", "acquired again"],
)
def test_cycle_that_has_not_stood_is_only_a_note(first: list[list[LockKey]]) -> None:
    report = a_run(*first, last=[a_queue(b"/l/a", 1, 2), a_queue(b"/l/b", 2, 1)])

    assert VerdictKind.DEADLOCK not in {finding.kind for finding in report.findings}
    assert report.notes == (CycleNote((b"/l/a", b"/l/b"), is_excused=False),)
    assert report.blocking == ()


def a_table(name: bytes, scope: Scope = Scope.NAME, **limits: float) -> ConfigTable:
    return ConfigTable(name, Limits(**limits), scope=scope)


JOB_A, JOB_B = a_table(b"/l/a", max_hold_s=46.0), a_table(b"/l/b", max_hold_s=46.0)


@pytest.mark.parametrize(
    ("policy", "is_excused"),
    [
        (Policy(tables=(JOB_A, JOB_B)), True),
        (Policy(tables=(a_table(b"/l/*", Scope.PATTERN, critical_hold_s=46.0),)), True),
        (Policy(tables=(JOB_A,)), False),
        (Policy(tables=(JOB_A, a_table(b"/l/b", max_hold_s=45.0))), False),
        (Policy(tables=(JOB_A,), overrides=Limits(max_hold_s=600.0)), False),
        (Policy(tables=(JOB_A, a_table(b"/l/", Scope.PREFIX, max_hold_s=600.0))), False),
    ],
    ids=["both", "pattern", "one", "at its limit", "flag", "prefix"],
)
def test_cycle_is_excused_only_while_each_hold_is_within_its_own_limit(
    policy: Policy, *, is_excused: bool
) -> None:
    queues = a_queue(b"/l/a", 1, 2), a_queue(b"/l/b", 2, 1)
    scan = a_run(*queues, policy=policy)

    (deadlock,) = (finding for finding in scan.findings if finding.kind is VerdictKind.DEADLOCK)
    assert deadlock.severity is (Severity.WARNING if is_excused else Severity.CRITICAL)
    for other in replace(policy, is_alerting=True), replace(policy, longer_limit_wins=True):
        report = a_run(*queues, policy=other)
        assert (VerdictKind.DEADLOCK in {finding.kind for finding in report.findings}) != is_excused
        assert (CycleNote((b"/l/a", b"/l/b"), is_excused=True) in report.notes) == is_excused


def test_no_limit_excuses_a_session_that_waits_for_itself() -> None:
    policy = Policy(tables=(JOB_A, a_table(b"/l/a/b", max_hold_s=600.0)))
    report = a_run(a_queue(b"/l/a/b", 7, since=5), a_queue(b"/l/a", 7), policy=policy)

    assert report.findings[0].kind is VerdictKind.SELF_DEADLOCK


def test_declared_leader_is_no_part_of_a_cycle() -> None:
    policy = Policy(tables=(ConfigTable(b"/l/a", Limits(kind=Kind.ELECTION), scope=Scope.NAME),))
    report = a_run(a_queue(b"/l/a", 1, 2), a_queue(b"/l/b", 2, 1), policy=policy)

    assert [finding.kind for finding in report.findings] == [VerdictKind.SUSPECTED_LEAK]


def test_cycle_with_an_expiring_session_is_not_a_deadlock() -> None:
    """The cycle breaks when the lease expires."""
    report = a_run(a_queue(b"/l/a", 1, 2), a_queue(b"/l/b", 2, 1), ending=[2])

    assert VerdictKind.DEADLOCK not in {finding.kind for finding in report.findings}


def test_each_lock_of_a_deadlock_keeps_its_leaked_lock_verdict() -> None:
    policy = Policy(overrides=Limits(max_hold_s=10.0))
    report = a_run(a_queue(b"/l/a", 1, 2), a_queue(b"/l/b", 2, 1), policy=policy)

    assert [(finding.kind, finding.lock.name) for finding in report.findings] == [
        (VerdictKind.DEADLOCK, b"/l/a"),
        (VerdictKind.LEAKED_LOCK, b"/l/a"),
        (VerdictKind.LEAKED_LOCK, b"/l/b"),
    ]
    assert not any(lock.waits_for for lock in report.all_locks)


def test_leaks_with_waiters_in_opposite_orders_are_no_deadlock() -> None:
    report = a_run(a_queue(b"/l/a", 9, 1, 2), a_queue(b"/l/b", 8, 2, 1))

    assert [finding.kind for finding in report.findings] == [VerdictKind.SUSPECTED_LEAK] * 2


def test_chain_of_waits_is_attributed_to_its_root_lock() -> None:
    report = a_run(a_queue(b"/l/a", 1, 2), a_queue(b"/l/b", 2, 3), a_queue(b"/l/c", 3, 4, 5))

    assert [(row.level, row.lock.name, row.total_waiters) for row in report.blocking] == [
        (0, b"/l/a", 4),
        (1, b"/l/b", None),
        (2, b"/l/c", None),
    ]
    root, *others = report.findings
    assert (root.lock, root.severity) == (_lock(report, b"/l/a").lock.id, Severity.WARNING)
    assert (root.kind, root.confidence) == (VerdictKind.SUSPECTED_LEAK, Confidence.POSSIBLE)
    assert root.evidence[-1] == Blocks(waiters=4, locks=2)
    assert [other.confidence for other in others] == [Confidence.POSSIBLE] * 2
    assert {other.remedy for other in others} == {Advice.FREE_OTHER_LOCK_FIRST}
    assert HolderWaits(lock=b"/l/b") in _lock(report, b"/l/c").verdict.evidence


def test_session_waiting_behind_its_own_key_is_a_self_deadlock() -> None:
    """Go's Mutex waits for every older key under its prefix, even one of the same session."""
    inner, outer = a_queue(b"/l/a/b", 7, since=5), a_queue(b"/l/a", 7)
    report = a_run(inner, outer)

    verdict = report.findings[0]
    assert (verdict.kind, verdict.confidence) == (VerdictKind.SELF_DEADLOCK, Confidence.PROVEN)
    assert (verdict.leases, verdict.remedy) == ((7,), Advice.NEVER_LOCK_ABOVE)
    assert _lock(report, b"/l/a").verdict is verdict


def test_leaked_lock_is_critical_only_with_waiters() -> None:
    policy = Policy(overrides=Limits(max_hold_s=10.0))
    report = a_run(a_queue(b"/l/a", 1), a_queue(b"/l/b", 2, 3), policy=policy)

    assert _lock(report, b"/l/a").verdict.severity is Severity.WARNING
    assert _lock(report, b"/l/b").verdict.severity is Severity.CRITICAL


def test_deadlock_is_found_across_prefixes() -> None:
    """The prefixes are read one after another, but every hold exists in both key reads."""
    report = a_run(a_queue(b"/l/a", 1, 2), a_queue(b"/m/b", 2, 1), prefixes=(b"/l/", b"/m/"))

    verdict = report.findings[0]
    assert (verdict.kind, verdict.confidence) == (VerdictKind.DEADLOCK, Confidence.PROVEN)


def test_one_key_read_proves_a_deadlock_that_a_prior_run_saw() -> None:
    queues = [a_queue(b"/l/a", 1, 2), a_queue(b"/l/b", 2, 1)]
    sightings = KeySightings(
        first_answered_at=-3600.0, last_asked_at=-60.0, held_first_answered_at=-3600.0
    )
    prior_runs = replace(
        NO_PRIOR_RUNS, holds={key.hold: sightings for queue in queues for key in queue}
    )
    report = a_run(*queues, last=[], past=prior_runs)

    verdict = report.findings[0]
    assert (verdict.kind, verdict.confidence) == (VerdictKind.DEADLOCK, Confidence.PROVEN)
    cycle = verdict.evidence[0]
    assert isinstance(cycle, WaitCycle)
    assert cycle.stood_s >= 3600


def test_lost_lock_verdict_ignores_what_the_current_holder_blocks() -> None:
    """The verdict is about the previous holder."""
    first, second = a_queue(b"/l/a", 1, 2), a_queue(b"/l/b", 2, 3)
    reports = []
    for name, (holder, waiter) in ((b"/l/a", first), (b"/l/b", second)):
        lock = replace(a_lock(name, holder=holder), waiters=(waiter,))
        report = a_lock_report(lock, a_verdict(VerdictKind.LOST_LOCK, lock=lock))
        reports.append(replace(report, waited_s=(45.0,)))

    analyzed, tree, *_ = analyze_waits(reports, {}, Policy(), window_s=60.0, compared_s=45.0)
    assert (analyzed, len(tree)) == (reports, 2)


def test_deadlock_is_a_finding_although_its_first_lock_was_lost_before() -> None:
    report = a_run(a_queue(b"/l/a", 1, 2), a_queue(b"/l/b", 2, 1))
    lost = [
        replace(lock, verdicts=(a_verdict(VerdictKind.LOST_LOCK, lock=lock.lock),))
        for lock in report.all_locks
    ]

    waits = analyze_waits(lost, {}, Policy(), window_s=60.0, compared_s=45.0)

    kinds = [finding.kind for finding in replace(report, lock_groups=tuple(waits.reports)).findings]
    assert kinds == [VerdictKind.DEADLOCK, VerdictKind.LOST_LOCK, VerdictKind.LOST_LOCK]


@pytest.mark.parametrize(("name", "may_revoke"), [(b"/l/b", True), (b"/l/b-leader", False)])
def test_steps_offer_init_for_the_whole_cycle_and_depose_no_leader(
    name: bytes, *, may_revoke: bool
) -> None:
    report = a_run(a_queue(b"/l/a", 1, 2), a_queue(name, 2, 1))

    steps = next_steps(report)
    own = (step for lock in report.flagged_locks for step in Block.of_lock(lock, report).steps)

    freed = sorted(step.command.split()[2] for step in own if step.is_revoke)
    assert freed == (["/l/a", "/l/b"] if may_revoke else ["/l/a"])
    assert "lockdoctor init /l/" in [step.command for step in steps]


@pytest.mark.parametrize("kept", [slice(1), slice(1, 2), slice(1, 3)])
def test_report_on_any_locks_of_a_deadlock_lists_it_once(kept: slice) -> None:
    """`show` reduces its report to the lock that it was given."""
    report = a_run(a_queue(b"/l/a", 1, 2), a_queue(b"/l/b", 2, 3), a_queue(b"/l/c", 3, 1))

    reduced = replace(report, lock_groups=report.lock_groups[kept])

    assert [finding.kind for finding in reduced.findings].count(VerdictKind.DEADLOCK) == 1


def test_two_deadlocks_share_one_sentence_and_are_counted_apart() -> None:
    pairs = ((1, 2), (2, 1), (3, 4), (4, 3))
    report = a_run(*(a_queue(b"/l/%d" % pair[0], *pair) for pair in pairs))

    (group,) = group_locks(report)

    assert summarize_findings([group], report) == "2 possible deadlocks."


LEAKED, SUSPECT, HEALTHY = VerdictKind.LEAKED_LOCK, VerdictKind.SUSPECTED_LEAK, VerdictKind.HEALTHY


def a_hold(
    name: bytes,
    *leases: int,
    kind: VerdictKind = SUSPECT,
    held_s: float = 45.0,
    waited_s: float = 45.0,
) -> LockReport:
    """Return the report on a mutex for which somebody has waited."""
    holder, *waiters = a_queue(name, *leases)
    lock = replace(a_lock(name, holder=holder), waiters=tuple(waiters))
    severity = Severity.OK if kind is HEALTHY else Severity.WARNING
    verdict = a_verdict(kind, lock=lock, severity=severity, confidence=Confidence.LIKELY)
    report = a_lock_report(lock, verdict, age=HoldAge(at_least_s=held_s))
    return replace(report, waited_s=(waited_s,) * len(waiters), gave_up_earlier=1)


def judge(
    *reports: LockReport,
    tried: Sequence[set[int]] = (),
    is_alerting: bool = False,
    window_s: float = 45.0,
) -> list[Verdict]:
    """Return each lock's verdict. `tried` has the sessions seen behind the first locks."""
    queued = dict(zip((report.lock.id for report in reports), tried, strict=False))
    policy = Policy(is_alerting=is_alerting)
    waits = analyze_waits(reports, queued, policy, window_s=window_s, compared_s=window_s)
    return [report.verdict for report in waits.reports]


@pytest.mark.parametrize(
    ("window_s", "min_s", "expected_s"), [(4.9, 5, 30), (5, 5, 5), (5, 30, 30)]
)
def test_short_window_replaces_the_30s_down_to_the_minimum(window_s, min_s, expected_s):
    assert compute_min_wait_age_s(window_s, Policy(min_deadlock_s=min_s)) == expected_s


@pytest.mark.parametrize(("stood_s", "kind"), [(29.9, SUSPECT), (30.0, VerdictKind.DEADLOCK)])
def test_cycle_is_a_deadlock_once_each_hold_and_wait_has_stood(stood_s, kind):
    other = a_hold(b"/l/b", 2, 1)
    held, _ = judge(a_hold(b"/l/a", 1, 2, held_s=stood_s), other)
    waited, _ = judge(a_hold(b"/l/a", 1, 2, waited_s=stood_s), other)

    assert {held.kind, waited.kind} == {kind}


@pytest.mark.parametrize("is_alerting", [False, True])
@pytest.mark.parametrize("steady", [(), (1,)], ids=["both time out", "one waits"])
def test_waits_that_time_out_are_a_fact_beside_each_lock_and_no_deadlock(steady, is_alerting):
    locks = a_hold(b"/l/a", 1), a_hold(b"/l/b", 2, *steady)

    verdicts = judge(*locks, tried=[{2}, {1}], is_alerting=is_alerting)

    assert [verdict.kind for verdict in verdicts] == [SUSPECT] * 2
    assert [first_evidence([it], HolderWaits).lock for it in verdicts] == [b"/l/b", b"/l/a"]


@pytest.mark.parametrize(
    ("tried", "mutual"),
    [
        ([{2}, {1}, {1}], [True, True, False]),
        ([{3}, {1}, {2}], [True, True, True]),
        ([{2}, {3}, set()], [False, False, False]),
        ([{1}, {2}, {3}], [False, False, False]),
    ],
    ids=["pair", "ring", "chain", "each before it acquired its own"],
)
def test_wait_is_mutual_only_if_it_leads_back_to_the_session(tried, mutual):
    locks = [a_hold(b"/l/%d" % lease, lease) for lease in (1, 2, 3)]
    queued = dict(zip((lock.lock.id for lock in locks), tried, strict=True))

    waits = analyze_waits(locks, queued, Policy(), window_s=45.0, compared_s=45.0)

    assert [lock.is_wait_mutual for lock in waits.reports] == mutual


def test_retries_of_a_third_session_leave_a_deadlock_proven():
    locks = a_hold(b"/l/a", 1, 2), a_hold(b"/l/b", 2, 1)

    assert judge(*locks, tried=[{2, 3}, {1}]) == judge(*locks)


@pytest.mark.parametrize("is_alerting", [False, True])
def test_wait_in_a_single_read_is_noted_except_by_a_check(is_alerting):
    """A check can tell the age of a wait from earlier checks."""
    locks = a_hold(b"/l/a", 1, 2, waited_s=0.0), a_hold(b"/l/b", 2, 3)

    _, behind = judge(*locks, is_alerting=is_alerting, window_s=0.0)

    assert (HolderWaits(b"/l/a") in behind.evidence) != is_alerting


@pytest.mark.parametrize("kind", [SUSPECT, LEAKED])
@pytest.mark.parametrize(("waited_s", "is_noted"), [(29.9, False), (30.0, True)])
def test_long_wait_in_a_moving_queue_is_noted(kind, waited_s, is_noted):
    locks = a_hold(b"/l/a", 1, 2, held_s=1.0, waited_s=waited_s), a_hold(b"/l/b", 2, 3, kind=kind)

    _, behind = judge(*locks)

    assert (HolderWaits(b"/l/a") in behind.evidence) == is_noted
