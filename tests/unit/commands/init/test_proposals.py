"""Which families get a limit, and which are left to a person."""

from collections.abc import Iterable
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.commands.init.family import Family, ReasonToAsk
from lockdoctor.commands.init.grouping import find_families, measure_history_s
from lockdoctor.commands.init.proposals import propose, propose_all
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.locks.locks import Kind, LockId, Recipe
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy, Scope
from lockdoctor.core.model.hold_lengths import HoldRecord, PastHold, family_of
from lockdoctor.core.report.findings import LockReport
from tests.support.factories.checks import a_healthy_lock, a_suspect
from tests.support.factories.past_holds import a_past_hold
from tests.support.factories.reports import NOON, a_report
from tests.support.factories.stored_runs import a_stored_check, a_week_of_checks

MINUTE_S, HOUR_S, DAY_S = 60.0, 3600.0, 86400.0


def jobs(number: int, length_s: float, **fields: Any) -> list[PastHold]:
    """Build released holds that end by noon, six hours apart."""
    ends = (NOON - (number - n) * 6 * HOUR_S for n in range(number))
    return [a_past_hold(n, length_s, ended_at=at, **fields) for n, at in enumerate(ends)]


def reported(*minutes: float, **fields: Any) -> list[PastHold]:
    return [
        a_past_hold(1000 + n, length * MINUTE_S, ended_at=NOON, was_reported=True, **fields)
        for n, length in enumerate(minutes)
    ]


def a_family(holds: Iterable[PastHold], *held: LockReport, history_s: float = 7 * DAY_S) -> Family:
    ordered = tuple(sorted(holds, key=lambda hold: hold.ended_at))
    name = b"/my-lock/orders"
    return Family(
        subject=name, names=frozenset({name}), holds=ordered, held=held, history_s=history_s
    )


def outcome(family: Family) -> tuple[ReasonToAsk | None, float | None]:
    """Return the doubt and the suggestion, or else the limit to write. A doubt gets no table."""
    proposed = propose(family, Policy())
    assert not (proposed.doubt and proposed.table)
    return proposed.doubt, proposed.table.get("max_hold_s", proposed.suggested_s)


@pytest.mark.parametrize(
    ("number", "length_s", "history_s", "limit_s"),
    [
        (3, 0.3, DAY_S, 10 * MINUTE_S),
        (3, 9.9 * MINUTE_S, DAY_S, 15 * MINUTE_S),
        (2, 0.3, DAY_S, None),
        (3, 0.3, DAY_S - 1, None),
    ],
)
def test_three_brief_holds_in_a_day_give_a_limit_without_a_question(
    number: int, length_s: float, history_s: float, limit_s: float | None
) -> None:
    assert outcome(a_family(jobs(number, length_s), history_s=history_s)) == (None, limit_s)


SUSPECT = a_suspect(b"/my-lock/orders", held_s=2 * HOUR_S)
YOUNG = a_suspect(b"/my-lock/orders", held_s=45.0)
BRIEF, JOBS = jobs(99, 0.1), reported(41, 44, 47)
FORCED = reported(300, 400, ending=Ending.FORCE_RELEASED)
LONG, HELD = ReasonToAsk.LONG_HOLDS, ReasonToAsk.HELD_LONGER

QUESTIONS = {
    "leader or leak": (a_family([], SUSPECT), ReasonToAsk.NEVER_RELEASED, None),
    "crashes": (
        a_family(jobs(9, 30.0, ending=Ending.EXPIRED), YOUNG),
        ReasonToAsk.NEVER_RELEASED,
        None,
    ),
    "reported jobs": (a_family(JOBS), LONG, 120),
    "jobs that end unseen": (a_family(reported(41, 44, ending=Ending.UNKNOWN)), LONG, 90),
    "the first job": (a_family(reported(20)), LONG, 40),
    "jobs that nobody waited for": (a_family(jobs(3, 10 * MINUTE_S)), LONG, 20),
    "jobs among brief holds": (a_family([*BRIEF, *JOBS]), LONG, 120),
    "a leak among brief holds": (a_family([*BRIEF, *reported(41)]), LONG, None),
    "a leak among jobs": (a_family(reported(41, 44, 177)), LONG, 90),
    "a slow job among jobs": (a_family(reported(41, 44, 175)), LONG, 360),
    "force-released leaks": (a_family([*BRIEF, *FORCED]), LONG, 10),
    "a job that runs now": (a_family(JOBS, a_suspect(held_s=47 * MINUTE_S)), LONG, 120),
    "a job that has outlasted all": (a_family(JOBS, a_suspect(held_s=48 * MINUTE_S)), LONG, None),
    "a job that has outlasted all but a leak": (
        a_family(reported(41, 44, 177), a_suspect(held_s=HOUR_S)),
        LONG,
        None,
    ),
    "a job of unknown length": (a_family(reported(20, at_most_s=None)), LONG, None),
    "a job of unknown length among measured holds": (
        a_family([*jobs(9, 70.0), *reported(1, at_most_s=None)]),
        LONG,
        None,
    ),
    "a longer job that was measured": (
        a_family([*jobs(1, 30 * MINUTE_S), *reported(20, at_most_s=None)]),
        LONG,
        60,
    ),
    "a long job between hourly checks": (a_family(reported(180, at_most_s=5 * HOUR_S)), LONG, 360),
    "a short job between hourly checks": (a_family(reported(60, at_most_s=3 * HOUR_S)), LONG, None),
    "an open leak among jobs": (a_family(JOBS, SUSPECT), LONG, None),
    "an open leak among brief holds": (a_family(BRIEF, SUSPECT), HELD, None),
    "a young suspect": (a_family(jobs(9, 30.0), a_suspect(held_s=30.0)), HELD, 10),
    "over the longest hold": (a_family(jobs(9, 30.0), a_suspect(held_s=31.0)), HELD, None),
    "a young suspect among brief holds": (a_family(BRIEF, YOUNG), HELD, None),
    "session leak": (
        a_family(BRIEF, replace(SUSPECT, leaks_sessions=True)),
        ReasonToAsk.LEAKS_SESSIONS,
        None,
    ),
}


@pytest.mark.parametrize(("family", "doubt", "minutes"), QUESTIONS.values(), ids=QUESTIONS)
def test_person_is_asked_and_enter_accepts_no_limit_from_an_open_hold_or_an_outlier(
    family: Family, doubt: ReasonToAsk, minutes: int | None
) -> None:
    assert outcome(family) == (doubt, minutes and minutes * MINUTE_S)


@pytest.mark.parametrize(
    ("limits", "doubt", "limit_s"),
    [
        ({"max_hold_s": 45 * MINUTE_S}, LONG, 2 * HOUR_S),
        ({"max_hold_s": 47 * MINUTE_S}, None, None),
        ({"kind": Kind.ELECTION}, None, None),
    ],
)
def test_family_with_a_table_is_asked_about_only_after_a_hold_over_its_limit(
    limits: Limits, doubt: ReasonToAsk | None, limit_s: float | None
) -> None:
    assert outcome(replace(a_family(JOBS), settings=limits)) == (doubt, limit_s)


@pytest.mark.parametrize(
    ("holds", "sentence"),
    [
        (reported(2, 3), "The longest job that finished took 3m."),
        ([*reported(3), *FORCED], "The longest job that finished took 3m."),
        (reported(3, ending=Ending.EXPIRED), "The longest job that ended took 3m."),
        (reported(3, 50), "Apart from one hold of 50m, the longest job that finished took 3m."),
    ],
)
def test_suggestion_names_the_job_that_it_comes_from(holds: list[PastHold], sentence: str) -> None:
    assert propose(a_family(holds), Policy()).reason == sentence


def test_nobody_is_asked_about_a_lock_that_never_warns() -> None:
    family = a_family(jobs(1, 2.0), a_healthy_lock())

    assert outcome(family) == (None, None)


HOLDS = st.builds(
    lambda number, length_s, gap_s, **fields: a_past_hold(
        number, length_s, at_most_s=length_s + gap_s, ended_at=number * HOUR_S, **fields
    ),
    number=st.integers(0, 200),
    length_s=st.floats(0, 4 * HOUR_S),
    gap_s=st.floats(0, 20 * MINUTE_S),
    ending=st.sampled_from([*Ending, *[Ending.RELEASED] * 9]),
    was_reported=st.booleans(),
)


@given(st.lists(HOLDS, max_size=12), st.floats(0, 2 * DAY_S), st.floats(0, 5 * HOUR_S))
def test_limit_without_a_question_is_short_and_follows_no_reported_hold(
    holds: list[PastHold], history_s: float, scale: float
) -> None:
    factor = scale / DAY_S
    holds = [
        replace(hold, at_least_s=hold.at_least_s * factor, at_most_s=hold.at_most_s * factor)
        for hold in holds
    ]
    doubt, limit_s = outcome(a_family(holds, history_s=history_s))

    if limit_s and not doubt:
        assert max(hold.at_least_s for hold in holds) < limit_s <= 15 * MINUTE_S
        assert not any(hold.was_reported for hold in holds)


@given(st.lists(HOLDS, min_size=1, max_size=12), st.floats(0, 9 * HOUR_S))
def test_suggestion_ignores_the_open_hold_and_accuses_one_possible_job_at_most(
    holds: list[PastHold], held_s: float
) -> None:
    family = a_family(holds, a_suspect(held_s=held_s))
    _, limit_s = outcome(family)

    if limit_s is not None:
        unforced = [hold for hold in holds if hold.ending is not Ending.FORCE_RELEASED]
        assert limit_s == outcome(a_family(holds, a_suspect(held_s=0.0)))[1] >= 10 * MINUTE_S
        assert held_s <= max(hold.at_least_s for hold in unforced)
        assert held_s < limit_s
        assert sum(hold.at_least_s >= limit_s for hold in unforced) <= 1


def test_history_counts_only_the_time_between_close_runs_over_the_prefix() -> None:
    runs = [
        a_stored_check(0),
        a_stored_check(300),
        a_stored_check(DAY_S),
        a_stored_check(DAY_S + 300),
        a_stored_check(600, b"/other/"),
    ]

    assert measure_history_s(runs, b"/my-lock/") == 600


def survey(
    *held: LockReport, busy: Iterable[bytes] = (), prefix: bytes = b"/my-lock/", tables: Any = ()
) -> dict[bytes, Family]:
    """Return the proposals by subject. Each `busy` lock has a week of brief holds."""
    holds: dict[LockId, list[PastHold]] = {}
    for name in busy:
        lock = LockId(name, Recipe.GO_MUTEX)
        holds.setdefault(family_of(lock), []).extend(jobs(20, 1.0, lock=lock))
    records = {family: HoldRecord(tuple(past)) for family, past in holds.items()}
    report, policy = a_report(*held, prefixes=(prefix,)), Policy(tables=tuple(tables))
    families = find_families(report, records, a_week_of_checks(NOON), policy)
    return {family.subject: family for family in propose_all(families, policy)}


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
    ("tables", "doubt"),
    [
        ([], ReasonToAsk.COVERS_OTHERS),
        ([ConfigTable(b"/my-lock/leader", Limits(kind=Kind.ELECTION), scope=Scope.NAME)], None),
    ],
)
def test_pattern_that_also_matches_an_undeclared_leader_is_left_to_a_person(
    tables: list[ConfigTable], doubt: ReasonToAsk | None
) -> None:
    leader = a_suspect(b"/my-lock/leader")
    proposals = survey(leader, busy=[b"/my-lock/1", b"/my-lock/2"], tables=tables)

    assert proposals[b"/my-lock/*"].doubt is doubt


def test_leader_under_a_limited_prefix_is_asked_about_and_the_jobs_are_left_alone() -> None:
    tables = [ConfigTable(b"/my-lock/", Limits(max_hold_s=60.0))]
    proposals = survey(a_suspect(b"/my-lock/leader"), busy=ORDERS, tables=tables)

    assert proposals[b"/my-lock/leader"].doubt is ReasonToAsk.OVER_LIMIT
    assert proposals[b"/my-lock/t/*/orders/*"].table == {}


def test_member_of_a_regularly_released_family_is_not_offered_as_a_leader() -> None:
    proposals = survey(a_suspect(ORDERS[0]), a_suspect(b"/my-lock/leader"), busy=ORDERS)

    assert {subject: proposal.may_be_leader for subject, proposal in proposals.items()} == {
        b"/my-lock/leader": True,
        b"/my-lock/t/*/orders/*": False,
    }


@pytest.mark.parametrize(
    ("limits", "limit_s"),
    [
        ({"suspect_after_s": 6 * HOUR_S}, None),
        ({"max_wait_s": HOUR_S}, None),
        ({"max_ttl_s": HOUR_S}, 10 * MINUTE_S),
    ],
)
def test_limit_without_a_question_overrides_no_setting(
    limits: Limits, limit_s: float | None
) -> None:
    proposals = survey(busy=[b"/my-lock/sync"], tables=[ConfigTable(b"/my-lock/", limits)])

    assert proposals[b"/my-lock/sync"].table.get("max_hold_s") == limit_s


def test_second_name_of_a_family_gives_a_pattern_although_the_first_has_a_table() -> None:
    tables = [ConfigTable(b"/my-lock/day-1", Limits(max_hold_s=HOUR_S), scope=Scope.NAME)]
    proposals = survey(busy=[b"/my-lock/day-1", b"/my-lock/day-2"], tables=tables)

    assert set(proposals) == {b"/my-lock/day-1", b"/my-lock/day-*"}


@pytest.mark.parametrize(("sibling_s", "limit_s"), [(1.0, 10 * MINUTE_S), (HOUR_S, None)])
def test_named_lock_gets_no_limit_if_a_sibling_had_a_long_hold(
    sibling_s: float, limit_s: float | None
) -> None:
    ours, sibling = (LockId(name, Recipe.GO_MUTEX) for name in ORDERS[:2])
    holds = (*jobs(20, 1.0, lock=ours), a_past_hold(99, sibling_s, lock=sibling, ended_at=NOON))
    report, records = a_report(prefixes=(ours.name + b"/",)), {family_of(ours): HoldRecord(holds)}
    (family,) = find_families(report, records, a_week_of_checks(NOON), Policy())

    assert outcome(family) == (None, limit_s)
