"""Choosing what to remediate unattended, tested at the boundary of each limit."""

from datetime import date
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.evidence.holds import SeenInEarlierRuns
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.core.locks.durations import DAY_S
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Basis, Kind
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy, TreatSettings
from lockdoctor.core.model.verdict import Accepted, Confidence, VerdictKind
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.write_policy.reasons import TreatSkip
from lockdoctor.remediation.plan.journal_entry import Entry
from lockdoctor.remediation.plan.unattended import (
    MAX_SAMPLED_LEASES,
    RemediationChoice,
    choose_locks_to_release,
    pick_leases_to_sample,
)
from tests.support.factories.past_holds import a_record
from tests.support.factories.reports import (
    HOLDER,
    NOON,
    a_key,
    a_lock,
    a_lock_report,
    a_report,
    a_trace,
    a_verdict,
    an_intent,
    an_outcome,
)

PREFIX = b"/my-lock/"
HELD_S = 1800.0
NO_WRITE_RESULTS = {Result.REFUSED, Result.FAILED, Result.ALREADY_GONE}


def a_remediation_rule(**fields: Any) -> TreatSettings:
    return TreatSettings(**{"how": Action.RELEASE, "min_held_s": HELD_S, **fields})


def a_policy(treatment: TreatSettings | None, *others: ConfigTable) -> Policy:
    return Policy(tables=(ConfigTable(PREFIX, {}, treatment), *others))


def a_leak(
    name: bytes = b"/my-lock/orders",
    *,
    held_s: float = HELD_S,
    runs: int = 3,
    foreign: bool = False,
    lease_id: int = HOLDER,
    **fields: Any,
) -> LockReport:
    lock = a_lock(name, holder=a_key(lock=name, lease_id=lease_id), foreign_holder=foreign)
    standing = SeenInEarlierRuns(runs=runs, for_s=600.0, since_at=NOON - 600)
    verdict = a_verdict(lock=lock, **{"evidence": (standing,), **fields})
    record = a_record(released=3)
    report = a_lock_report(lock, verdict, age=HoldAge(at_least_s=held_s))
    return replace(report, record=record)


def an_entry(at: float = NOON - 60, result: Result | None = Result.DONE, **fields: Any) -> Entry:
    defaults: dict[str, Any] = {
        "at": at,
        "treated_under": PREFIX,
        "cluster_id": a_report().cluster.cluster_id,
    }
    return Entry(an_intent(**defaults | fields), an_outcome(result=result) if result else None)


def choice(
    *leaks: LockReport, journal: tuple[Entry, ...] = (), **treatment: Any
) -> RemediationChoice:
    return choose_locks_to_release(
        a_report(*leaks), a_policy(a_remediation_rule(**treatment)), journal
    )


def why(result: RemediationChoice) -> list[TreatSkip]:
    assert not result.chosen
    return [skipped.why for skipped in result.skipped]


def test_leak_within_all_limits_is_chosen() -> None:
    (chosen,) = choice(a_leak()).chosen

    assert chosen.lock.lock.id == a_lock().id
    assert (chosen.prefix, chosen.treat.settings) == (PREFIX, a_remediation_rule())


@pytest.mark.parametrize(
    "record",
    [None, a_record(released=0), a_record(released=2), a_record(longest_s=DAY_S)],
    ids=["no previous hold", "a crash", "two deploys", "daily deploys"],
)
def test_lock_without_three_examples_is_skipped_unless_kind_is_configured(record: Any) -> None:
    """It may be a leader, whose holds also end now and then."""
    never = replace(a_leak(), record=record)
    now = replace(never, activity=replace(never.activity, releases=1))
    configured = Policy(tables=(ConfigTable(PREFIX, Limits(kind=Kind.LOCK), a_remediation_rule()),))

    assert why(choice(never)) == [TreatSkip.NEVER_RELEASED]
    assert why(choice(now)) == [TreatSkip.NEVER_RELEASED]
    assert len(choose_locks_to_release(a_report(never), configured, ()).chosen) == 1


def test_leak_without_a_remediation_rule_is_ignored() -> None:
    strict = ConfigTable(b"/my-lock/orders", {})

    assert choose_locks_to_release(a_report(a_leak()), Policy(), ()) == RemediationChoice((), ())
    assert choose_locks_to_release(a_report(a_leak()), a_policy(None), ()) == RemediationChoice(
        (), ()
    )
    assert choose_locks_to_release(
        a_report(a_leak()), a_policy(a_remediation_rule(), strict), ()
    ) == RemediationChoice((), ())


@pytest.mark.parametrize(
    "kind", [kind for kind in VerdictKind if kind is not VerdictKind.LEAKED_LOCK]
)
def test_verdicts_other_than_leaked_lock_are_ignored(kind: VerdictKind) -> None:
    lock = a_leak()
    verdict = a_verdict(kind, evidence=lock.verdict.evidence)

    assert choice(a_lock_report(lock.lock, verdict, age=lock.age)) == RemediationChoice((), ())


@pytest.mark.parametrize("confidence", list(Confidence)[1:])
def test_unproven_leak_is_skipped(confidence: Confidence) -> None:
    assert why(choice(a_leak(confidence=confidence))) == [TreatSkip.NOT_PROVEN]


@pytest.mark.parametrize("basis", list(Basis))
def test_lock_of_uncertain_kind_is_skipped(basis: Basis) -> None:
    leak = a_leak()
    kind = Kind.UNKNOWN if basis is Basis.UNKNOWN else Kind.LOCK
    result = choice(replace(leak, lock=replace(leak.lock, kind=kind, basis=basis)))

    assert bool(result.chosen) is basis.is_certain
    if not basis.is_certain:
        assert why(result) == [TreatSkip.NOT_PROVEN]


def test_hold_under_min_held_is_skipped() -> None:
    assert choice(a_leak(held_s=HELD_S)).chosen
    assert why(choice(a_leak(held_s=HELD_S - 0.1))) == [TreatSkip.HELD_TOO_BRIEFLY]


def test_leak_seen_in_too_few_runs_is_skipped() -> None:
    assert choice(a_leak(runs=3)).chosen
    assert why(choice(a_leak(runs=2))) == [TreatSkip.IN_TOO_FEW_RUNS]
    assert why(choice(a_leak(evidence=()), min_runs=2)) == [TreatSkip.IN_TOO_FEW_RUNS]
    assert choice(a_leak(evidence=()), min_runs=1).chosen


@pytest.mark.parametrize(
    ("ttl_s", "first_keepalive_s", "runs"),
    [(3600, -300.0, 11), (3600, 0.0, 10), (3600, 0.5, 10), (3600, 420.0, 3), (60, 420.0, 11)],
)
def test_runs_before_the_first_keepalive_of_a_long_lease_do_not_count(
    ttl_s: int, first_keepalive_s: float, runs: int
) -> None:
    """Eleven runs, one a minute, have reported the lock. The keepalive is timed from the first."""
    at = first_keepalive_s - 600.0
    samples = (at, ttl_s - 30), (at + 1.0, ttl_s - 1), (0.0, ttl_s - 30), (20.0, ttl_s - 1)
    leak = with_samples(a_leak(runs=11), *samples, granted_ttl_s=ttl_s)

    assert choice(leak, min_runs=runs).chosen
    assert why(choice(leak, min_runs=runs + 1)) == [TreatSkip.IN_TOO_FEW_RUNS]


def test_accepted_leak_is_ignored() -> None:
    accepted = a_leak(accepted=Accepted(date(2030, 1, 1), "known"))

    assert choice(accepted) == RemediationChoice((), ())


def test_foreign_key_under_the_lock_is_skipped() -> None:
    assert why(choice(a_leak(foreign=True))) == [TreatSkip.NO_CONTENDER]


def test_interrupted_run_chooses_nothing() -> None:
    report = a_report(a_leak(), interrupted="Ctrl-C")

    assert why(choose_locks_to_release(report, a_policy(a_remediation_rule()), ())) == [
        TreatSkip.RUN_CUT_SHORT
    ]


def test_longest_holds_are_chosen_up_to_max_per_run() -> None:
    leaks = [a_leak(b"/my-lock/%d" % n, held_s=HELD_S + n) for n in range(5)]

    result = choice(*leaks, max_per_run=2)

    names = [chosen.lock.lock.name for chosen in result.chosen]
    assert names == [b"/my-lock/4", b"/my-lock/3"]
    assert {skipped.why for skipped in result.skipped} == {TreatSkip.ENOUGH_IN_THIS_RUN}


@pytest.mark.parametrize("result", [None, *Result])
def test_daily_budget_counts_entries_that_may_have_written(result: Result | None) -> None:
    decision = choice(a_leak(), journal=(an_entry(result=result),), max_per_day=1)

    assert bool(decision.chosen) == (result in NO_WRITE_RESULTS)


def test_daily_budget_is_per_day_prefix_and_cluster() -> None:
    elsewhere = (
        an_entry(NOON - DAY_S),
        an_entry(treated_under=b"/jobs/"),
        an_entry(treated_under=None),
        an_entry(cluster_id=0xC2),
    )

    assert choice(a_leak(), journal=elsewhere, max_per_day=1).chosen
    for recent in (an_entry(NOON - DAY_S + 1), an_entry(NOON + 3600)):
        assert why(choice(a_leak(), journal=(recent,), max_per_day=1)) == [TreatSkip.ENOUGH_TODAY]


def with_samples(lock: LockReport, *samples: tuple[float, int], **fields: Any) -> LockReport:
    """Return the lock with its lease sampled at the given (seconds from noon, TTL) pairs."""
    lease_id = next(iter(lock.traces))
    trace = a_trace(*(samples or ((-330.0, 44), (1.0, 44))), lease_id=lease_id, **fields)
    return replace(lock, traces={lease_id: trace})


@pytest.mark.parametrize(
    ("looks", "seen"),
    [
        (((-330.0, 44), (1.0, 44)), False),  # two checks five minutes apart
        (((-60.0, 44), (0.0, 44)), False),
        (((-59.9, 44), (0.0, 44)), True),  # the previous check's last sample, and this check's
        (((-59.9, 44), (-0.1, 44)), False),  # both samples are from previous checks
    ],
)
def test_renewal_must_be_observed_not_inferred(
    looks: tuple[tuple[float, int], ...],
    seen: bool,  # noqa: FBT001
) -> None:
    """Observing one takes two samples less than a TTL apart, the later one from this run."""
    result = choice(with_samples(a_leak(), *looks))

    assert bool(result.chosen) is seen
    assert seen or why(result) == [TreatSkip.RENEWAL_UNSEEN]


def test_leases_are_sampled_and_only_renewed_ones_are_chosen() -> None:
    leaks = [
        with_samples(a_leak(b"/my-lock/%d" % n, held_s=HELD_S + n, lease_id=n)) for n in range(1, 4)
    ]
    report, policy = a_report(*leaks), a_policy(a_remediation_rule(max_per_run=1))

    first = choose_locks_to_release(report, policy, ())
    assert pick_leases_to_sample(first) == (3, 2, 1)

    again = choose_locks_to_release(report, policy, (), renewed={LeaseId(1), LeaseId(2)})
    (chosen,) = again.chosen
    assert chosen.facts.lease_id == 2
    assert [skipped.why for skipped in again.skipped] == [
        TreatSkip.RENEWAL_UNSEEN,
        TreatSkip.ENOUGH_IN_THIS_RUN,
    ]


def test_leases_that_would_not_be_remediated_are_not_sampled() -> None:
    skipped = [
        choice(with_samples(a_leak(runs=2))),
        choice(with_samples(a_leak()), journal=(an_entry(),), max_per_day=1),
        choice(a_leak()),
    ]

    assert [pick_leases_to_sample(result) for result in skipped] == [(), (), ()]


@pytest.mark.parametrize(("granted_ttl_s", "watched"), [(358, True), (359, False), (3600, False)])
def test_lease_with_long_ttl_is_not_sampled(
    granted_ttl_s: int,
    watched: bool,  # noqa: FBT001
) -> None:
    """Its keepalives are too far apart to observe within two minutes."""
    samples = ((-4000.0, 100), (0.0, 100))
    result = choice(with_samples(a_leak(), *samples, granted_ttl_s=granted_ttl_s))

    assert bool(pick_leases_to_sample(result)) is watched


def test_sampling_is_capped_to_the_longest_holds() -> None:
    leaks = [
        with_samples(a_leak(b"/my-lock/%d" % n, held_s=HELD_S + n, lease_id=n))
        for n in range(1, MAX_SAMPLED_LEASES + 9)
    ]

    assert pick_leases_to_sample(choice(*leaks)) == tuple(range(MAX_SAMPLED_LEASES + 8, 8, -1))


@given(
    leaks=st.lists(st.tuples(st.floats(0, 2 * HELD_S), st.integers(1, 5)), max_size=6),
    done=st.lists(st.tuples(st.floats(-2 * DAY_S, 0), st.none() | st.sampled_from(Result))),
    per_run=st.integers(1, 4),
    per_day=st.integers(1, 4),
)
def test_no_limit_is_ever_exceeded(
    leaks: list[tuple[float, int]],
    done: list[tuple[float, Result | None]],
    per_run: int,
    per_day: int,
) -> None:
    reports = [
        a_leak(b"/my-lock/%d" % n, held_s=held, runs=runs) for n, (held, runs) in enumerate(leaks)
    ]
    journal = tuple(an_entry(NOON + ago, result) for ago, result in done)

    result = choice(*reports, journal=journal, max_per_run=per_run, max_per_day=per_day)

    today = [e for e in journal if e.intent.at > NOON - DAY_S and e.result not in NO_WRITE_RESULTS]
    assert len(result.chosen) <= min(per_run, max(0, per_day - len(today)))
    assert len(result.chosen) + len(result.skipped) == len(leaks)
    for chosen in result.chosen:
        assert chosen.lock.age is not None
        assert chosen.lock.age.at_least_s >= HELD_S


def test_lock_that_the_policy_calls_a_leader_is_never_chosen():
    policy = Policy(tables=(ConfigTable(PREFIX, {"kind": Kind.ELECTION}, a_remediation_rule()),))
    report = a_report(a_leak())

    assert choose_locks_to_release(report, a_policy(a_remediation_rule()), (), {HOLDER}).chosen
    assert not choose_locks_to_release(report, policy, (), {HOLDER}).chosen


def test_runs_until_the_end_of_a_cycle_do_not_count():
    unblocked = replace(a_leak(runs=5), last_cycle_run=2)

    assert choice(unblocked, min_runs=3).chosen
    assert why(choice(unblocked, min_runs=4)) == [TreatSkip.IN_TOO_FEW_RUNS]


def test_lease_without_samples_has_shown_no_keepalive():
    result = choice(replace(a_leak(), traces={}))

    assert (why(result), pick_leases_to_sample(result)) == ([TreatSkip.RENEWAL_UNSEEN], ())
