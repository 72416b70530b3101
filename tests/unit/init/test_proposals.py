"""Which families get a limit, and which are left to a person."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.analysis.findings import LockReport
from lockdoctor.evidence.queue import Ending
from lockdoctor.init.families import Family, find_families, measure_history_s
from lockdoctor.init.proposals import Doubt, Proposal, propose, propose_all
from lockdoctor.locks.locks import Kind, LockId, Recipe
from lockdoctor.locks.policy import Limits, Policy, Rule, Scope
from lockdoctor.model.history_rows import StoredRun
from lockdoctor.model.hold_lengths import HoldRecord, PastHold, family_of
from lockdoctor.model.verdict import Severity
from tests.support.factories.checks import a_healthy_lock, a_suspect
from tests.support.factories.past_holds import a_past_hold
from tests.support.factories.reports import NOON, a_report

MINUTE_S, HOUR_S, DAY_S = 60.0, 3600.0, 86400.0


def jobs(
    number: int, length_s: float, every_s: float = 6 * HOUR_S, **fields: Any
) -> list[PastHold]:
    """Build released holds that end by noon, each followed by a free lock."""
    return [
        a_past_hold(
            n, length_s, **{"ended_at": NOON - (number - n) * every_s, "free_runs": 2} | fields
        )
        for n in range(number)
    ]


def a_family(holds: Iterable[PastHold], *held: LockReport, history_s: float = 7 * DAY_S) -> Family:
    ordered = tuple(sorted(holds, key=lambda hold: hold.ended_at))
    record = HoldRecord(ordered) if ordered else None
    return Family(subject=b"/my-lock/orders", record=record, held=held, history_s=history_s)


@pytest.mark.parametrize(
    ("length_s", "history_s", "limit_s"),
    [
        (0.3, DAY_S, 10 * MINUTE_S),
        (52 * MINUTE_S, DAY_S, 90 * MINUTE_S),
        (0.3, DAY_S - 1, None),
        (20 * MINUTE_S, DAY_S - 1, HOUR_S),
        (52 * MINUTE_S, DAY_S - 1, 90 * MINUTE_S),
    ],
)
def test_limit_follows_the_holds_and_a_short_history_tightens_no_default(
    length_s: float, history_s: float, limit_s: float | None
) -> None:
    proposal = propose(a_family(jobs(3, length_s), history_s=history_s))

    assert (proposal.limit_s, proposal.doubt) == (limit_s, None)


SUSPECT = a_suspect(b"/my-lock/orders", held_s=2 * HOUR_S)
LONG_EXPIRY = a_past_hold(99, 5 * HOUR_S, ending=Ending.EXPIRED, ended_at=NOON - 2 * DAY_S)

DOUBTS = {
    "leader or leak": (a_family([], SUSPECT), Doubt.NEVER_RELEASED),
    "crash loop": (a_family(jobs(9, 40 * MINUTE_S, ending=Ending.EXPIRED)), Doubt.NEVER_RELEASED),
    "two jobs": (a_family(jobs(2, 40 * MINUTE_S)), Doubt.FEW_EXAMPLES),
    "leader with daily deploys": (a_family(jobs(7, DAY_S, DAY_S)), Doubt.FEW_EXAMPLES),
    "leader that restarts often": (
        a_family(jobs(30, HOUR_S, HOUR_S, free_runs=0)),
        Doubt.NEVER_FREE,
    ),
    "leak after each deploy": (a_family(jobs(30, 110 * MINUTE_S, 2 * HOUR_S)), Doubt.MOSTLY_HELD),
    "leaks that end together": (a_family(jobs(30, HOUR_S, 0.0)), Doubt.MOSTLY_HELD),
    "held longer now": (a_family(jobs(99, 1.0), SUSPECT), Doubt.HELD_LONGER),
    "suspect, short history": (a_family(jobs(99, 1.0), SUSPECT, history_s=60), Doubt.HELD_LONGER),
    "leader between rollouts": (a_family([*jobs(5, 30.0), LONG_EXPIRY]), Doubt.WAS_HELD_LONGER),
    "one long job": (
        a_family([*jobs(30, 1.0), a_past_hold(99, HOUR_S, ended_at=NOON)]),
        Doubt.UNEVEN,
    ),
    "session leak": (
        a_family(jobs(99, 1.0), replace(SUSPECT, leaks_sessions=True)),
        Doubt.LEAKS_SESSIONS,
    ),
}


@pytest.mark.parametrize(("family", "doubt"), DOUBTS.values(), ids=DOUBTS)
def test_possible_leader_or_recurring_leak_is_left_to_a_person(
    family: Family, doubt: Doubt
) -> None:
    assert propose(family).doubt is doubt


@pytest.mark.parametrize(
    "family",
    [
        a_family([*jobs(40, 30.0), LONG_EXPIRY]),
        a_family([*jobs(3, 30.0), replace(LONG_EXPIRY, ending=Ending.FORCE_RELEASED)]),
        a_family(jobs(9, 30.0), a_suspect(b"/my-lock/orders", held_s=45.0)),
    ],
    ids=["one leak among many holds", "a revoked leak", "a young suspect"],
)
def test_past_leak_or_young_hold_does_not_prevent_a_limit(family: Family) -> None:
    proposal = propose(family)

    assert (proposal.limit_s, proposal.doubt) == (10 * MINUTE_S, None)


@pytest.mark.parametrize(("is_named", "limit_s"), [(True, 3 * HOUR_S), (False, 10 * MINUTE_S)])
def test_default_answer_allows_the_current_hold_only_of_a_lock_that_the_user_named(
    *, is_named: bool, limit_s: float
) -> None:
    family = replace(a_family(jobs(99, 1.0), SUSPECT), is_named=is_named)

    assert propose(family).limit_s == limit_s


def test_nobody_is_asked_about_a_lock_that_never_warns() -> None:
    family = a_family(jobs(1, 2.0), a_healthy_lock())

    assert propose(family) == Proposal(family=family)


HOLDS = st.builds(
    lambda number, length_s, gap_s, **fields: a_past_hold(
        number, length_s, at_most_s=length_s + gap_s, ended_at=number * HOUR_S, **fields
    ),
    number=st.integers(0, 200),
    length_s=st.floats(0, 4 * HOUR_S),
    gap_s=st.floats(0, 20 * MINUTE_S),
    ending=st.sampled_from([*Ending, *[Ending.RELEASED] * 9]),
    free_runs=st.integers(0, 2),
    was_reported=st.booleans(),
)


@given(st.lists(HOLDS, max_size=12), st.floats(0, 2 * DAY_S), st.floats(0, 5 * HOUR_S))
def test_limit_without_a_question_accuses_no_hold_that_was_seen(
    holds: list[PastHold], history_s: float, held_s: float
) -> None:
    proposal = propose(a_family(holds, a_suspect(held_s=held_s), history_s=history_s))

    if proposal.limit_s and not proposal.doubt:
        released = [hold.at_least_s for hold in holds if hold.ending is Ending.RELEASED]
        examples = [hold.longest_s for hold in holds if hold.is_example]
        assert len(examples) >= 3
        assert any(hold.free_runs for hold in holds)
        assert proposal.limit_s > max(held_s, *released)
        assert proposal.limit_s >= 0.99 * max(examples)
        assert proposal.limit_s >= HOUR_S or history_s >= DAY_S


def a_run(started_at: float, prefix: bytes = b"/my-lock/") -> StoredRun:
    counts = dict.fromkeys(("number", "cluster_id", "lineage", "revision", "raft_term"), 1)
    return StoredRun(
        **counts | dict.fromkeys(("holds", "findings", "sessions"), 0),
        command="check",
        prefixes=(prefix,),
        started_at=started_at,
        ended_at=started_at,
        severity=Severity.OK,
    )


def test_history_counts_only_the_time_between_close_runs_over_the_prefix() -> None:
    runs = [a_run(0), a_run(300), a_run(DAY_S), a_run(DAY_S + 300), a_run(600, b"/other/")]

    assert measure_history_s(runs, b"/my-lock/") == 600


WEEK_OF_RUNS = [a_run(NOON - 1800 * number) for number in range(336)]


def survey(
    *held: LockReport, busy: Iterable[bytes] = (), prefix: bytes = b"/my-lock/", rules: Any = ()
) -> dict[bytes, Proposal]:
    """Return the proposals by subject. Each `busy` lock has a week of brief holds."""
    holds: dict[LockId, list[PastHold]] = {}
    for name in busy:
        lock = LockId(name, Recipe.GO_MUTEX)
        holds.setdefault(family_of(lock), []).extend(jobs(20, 1.0, lock=lock))
    records = {family: HoldRecord(tuple(past)) for family, past in holds.items()}
    report, policy = a_report(*held, prefixes=(prefix,)), Policy(rules=tuple(rules))
    families = find_families(report, records, WEEK_OF_RUNS, policy)
    return {proposal.family.subject: proposal for proposal in propose_all(families)}


ORDERS = [b"/my-lock/t/7/orders/1", b"/my-lock/t/7/orders/2", b"/my-lock/t/8/orders/1"]


@pytest.mark.parametrize(
    ("prefix", "subjects"),
    [
        (b"/my-lock/", {b"/my-lock/t/*/orders/*", b"/my-lock/s3-sync"}),
        (b"/my-lock/t/7/", {b"/my-lock/t/7/orders/*"}),
        (b"/my-lock/t/7/orders/1/", {b"/my-lock/t/7/orders/1"}),
    ],
)
def test_table_is_a_pattern_only_for_several_names_and_stays_within_the_prefix(
    prefix: bytes, subjects: set[bytes]
) -> None:
    assert set(survey(busy=[*ORDERS, b"/my-lock/s3-sync"], prefix=prefix)) == subjects


@pytest.mark.parametrize(
    ("rules", "doubt"),
    [
        ([], Doubt.COVERS_OTHERS),
        ([Rule(b"/my-lock/leader", Limits(kind=Kind.ELECTION), scope=Scope.NAME)], None),
    ],
)
def test_pattern_that_also_matches_an_undeclared_leader_is_left_to_a_person(
    rules: list[Rule], doubt: Doubt | None
) -> None:
    leader = a_suspect(b"/my-lock/leader")
    proposals = survey(leader, busy=[b"/my-lock/1", b"/my-lock/2"], rules=rules)

    assert proposals[b"/my-lock/*"].doubt is doubt


def test_leader_under_a_limited_prefix_is_asked_about_and_the_jobs_are_left_alone() -> None:
    rules = [Rule(b"/my-lock/", Limits(max_hold_s=60.0))]
    proposals = survey(a_suspect(b"/my-lock/leader"), busy=ORDERS, rules=rules)

    assert proposals[b"/my-lock/leader"].doubt is Doubt.OVER_LIMIT
    assert proposals[b"/my-lock/t/*/orders/*"].limit_s is None


def test_member_of_a_regularly_released_family_is_not_offered_as_a_leader() -> None:
    proposals = survey(a_suspect(ORDERS[0]), a_suspect(b"/my-lock/leader"), busy=ORDERS)

    assert {subject: proposal.may_be_leader for subject, proposal in proposals.items()} == {
        b"/my-lock/leader": True,
        b"/my-lock/t/*/orders/*": False,
    }
