"""What a holder's fact says, and which group it puts its lock in."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.evidence.holder_state import MIN_HANG_S, HolderFact, HolderState, StartedGroup
from lockdoctor.core.evidence.process_data import Frame
from lockdoctor.core.report.findings import SessionWaits
from lockdoctor.output.messages.groups import group_locks, summarize_findings
from lockdoctor.output.messages.holder_facts import (
    describe_holder_in_full,
    describe_holder_state,
    format_stack,
    wrap_lines,
)
from lockdoctor.output.messages.situations import Situation
from tests.support.factories.offers import HOLDS_BY_SITUATION, a_hold
from tests.support.factories.report_examples import a_deadlock, leaked_sessions
from tests.support.factories.reports import a_report

STACK = (
    Frame("example.org/plant/probe.(*Probe).send", "probe.go:45", "/src/probe"),
    Frame("main.preheat", "ovens.go:57", "/src"),
)
CALLS = "send (probe.go:45) < preheat (ovens.go:57)"

DROPPED = HolderState(fact=HolderFact.SESSION_DROPPED)
MUTEX_DROPPED = HolderState(fact=HolderFact.MUTEX_DROPPED)
HUNG = HolderState(fact=HolderFact.WAITING, waited_s=MIN_HANG_S, stack=STACK)
RAN = HolderState(fact=HolderFact.RAN, stack=STACK)

HTTP, GROUP = "for an HTTP reply", "for a WaitGroup"
SELECT, SEND = "on several channels", "to send on a channel"
QUERIES = StartedGroup(3, HTTP, (Frame("main.query", "bank.go:32"),))
SENDER = StartedGroup(1, SEND, (Frame("main.feed.func1", "bank.go:9"),))


def situations(*locks, **fields):
    return [group.situation for group in group_locks(a_report(*locks, **fields))]


@pytest.mark.parametrize(
    ("state", "text"),
    [
        (None, ""),
        (HolderState(), ""),
        (DROPPED, "Session dropped."),
        (MUTEX_DROPPED, "Mutex dropped."),
        (HolderState(stack=STACK), f"In {CALLS}."),
        (RAN, f"Ran during the scan, now in {CALLS}."),
        (replace(RAN, stack=()), "Ran during the scan."),
        (replace(RAN, fact=HolderFact.WAITS_FOR_LOCK), f"Waiting for another lock in {CALLS}."),
        (replace(HUNG, waited_s=899.0), f"Waiting 14m+ in {CALLS}."),
        (replace(HUNG, waited_s=9.0, wait=HTTP), f"Waiting {HTTP} in {CALLS}."),
        (replace(HUNG, wait=GROUP), f"Waiting 60s+ {GROUP} in {CALLS}. Others may do the work."),
        (
            replace(HUNG, wait=SELECT, timer_s=839.7),
            f"Waiting 60s+ {SELECT} in {CALLS}. A timer is due in 14m.",
        ),
        (replace(RAN, timer_s=0.2), f"Ran during the scan, now in {CALLS}."),
        (replace(RAN, age_s=41.2), f"Ran 41s ago, now in {CALLS}."),
        (replace(HUNG, age_s=41.2), f"Waiting 60s+ in {CALLS}, as of 41s ago."),
        (
            replace(HUNG, wait=GROUP, started=(QUERIES,)),
            (
                f"Waiting 60s+ {GROUP} in {CALLS}.\n"
                f"It started 3 goroutines that wait {HTTP} in query (bank.go:32)."
            ),
        ),
        (
            replace(HUNG, wait=GROUP, started=(QUERIES, SENDER, QUERIES)),
            (
                f"Waiting 60s+ {GROUP} in send (probe.go:45). It started 3 goroutines that"
                f" wait {HTTP} in query (bank.go:32), and 1 {SEND} in feed (bank.go:9),"
                " and 3 more."
            ),
        ),
        (
            replace(HUNG, started=(StartedGroup(2, "", (), has_run=True),), has_more_started=True),
            f"Waiting 60s+ in {CALLS}.\nIt started 2 goroutines that ran, and more.",
        ),
    ],
)
def test_fact_is_followed_by_its_stack(state, text):
    assert describe_holder_state(state) == text


@pytest.mark.parametrize(
    ("function", "name"),
    [
        ("main.run.func1", "run.func1"),
        ("gopkg.in/pool%2ev2.(*Pool[...]).Get", "Get"),
        ("example.org/jobs.With[go.shape.*example.org/a.B]", "With"),
        ("example.org/vats.(*Store[...]).Age[...].1", "Age.func1"),
        ("main.\x1b[2J{0}", "\\x1b[2J{0}"),
    ],
)
def test_function_is_named_without_its_package_and_escaped(function, name):
    assert format_stack([Frame(function, "a.go:1")]) == f"{name} (a.go:1)"


def test_closure_is_dropped_only_if_its_function_is_next_and_show_has_every_call():
    names = "bake.func2", "bake", "retry", "serve.func1", "serve", "loop.func1", "main"
    state = HolderState(stack=tuple(Frame(f"main.{name}", "") for name in names))

    assert describe_holder_state(state) == "In bake.func2 < bake < retry < serve."
    assert describe_holder_in_full(state) == f"In {' < '.join(names)}."


NAMES = st.text("abcdefgh", min_size=3, max_size=20)
FRAMES = st.builds(lambda name, file: Frame(f"main.{name}", f"{file[:12]}.go:123"), NAMES, NAMES)
WAITS = st.sampled_from([HTTP, GROUP, SELECT, SEND])


@given(
    st.lists(FRAMES, min_size=1, max_size=12),
    st.lists(st.builds(StartedGroup, st.integers(1, 999), WAITS, st.tuples(FRAMES)), max_size=5),
    WAITS,
)
def test_facts_take_two_lines_and_keep_both_innermost_calls(stack, started, wait):
    state = replace(HUNG, stack=tuple(stack), wait=wait, started=tuple(started))

    text = describe_holder_state(state)

    assert len(wrap_lines(text)) <= 2
    assert all(frame.place in text for frame in (stack[0], *(g.stack[0] for g in started[:1])))


def test_names_from_a_binary_are_bounded_and_keep_the_line():
    text = format_stack([Frame("main." + "f" * 9000, "\n" * 9000 + "a.go:17")])

    assert len(text) < 100
    assert text.isprintable()
    assert text.endswith("a.go:17)")


@pytest.mark.parametrize(
    ("state", "situation"),
    [
        (DROPPED, Situation.DROPPED),
        (MUTEX_DROPPED, Situation.DROPPED),
        (HUNG, Situation.HUNG),
        (RAN, Situation.RAN),
        (replace(HUNG, waited_s=MIN_HANG_S - 1), Situation.LONG_HOLD),
        (replace(HUNG, may_have_busy_children=True), Situation.LONG_HOLD),
        (HolderState(fact=HolderFact.WAITS_FOR_LOCK), Situation.LONG_HOLD),
        (HolderState(stack=STACK), Situation.LONG_HOLD),
        (replace(HUNG, waited_s=MIN_HANG_S - 1, timer_s=MIN_HANG_S - 1), Situation.RAN),
        (replace(HUNG, waited_s=MIN_HANG_S - 1, timer_s=MIN_HANG_S), Situation.LONG_HOLD),
        (replace(HUNG, timer_s=1.0), Situation.HUNG),  # the timeout of a hang
    ],
)
def test_fact_regroups_a_plain_long_hold(state, situation):
    assert situations(a_hold("a", holder_state=state)) == [situation]


@pytest.mark.parametrize("state", [MUTEX_DROPPED, HUNG, RAN])
def test_fact_moves_no_lock_that_has_a_limit_a_cycle_or_a_leaders_name(state):
    kinds = "over-limit", "over-limit-or-leads", "before-limit", "named", "exited"
    locks = [HOLDS_BY_SITUATION[kind](kind[::-1]) for kind in kinds]
    locks += [*a_deadlock().lock_groups[:2], a_hold("retried")]
    waits = SessionWaits(retry_cycles=[[b"/l/retried", b"/l/other"]])

    with_facts = [replace(lock, holder_state=state) for lock in locks]

    assert situations(*with_facts, session_waits=waits) == situations(*locks, session_waits=waits)


def test_waiters_that_leak_sessions_say_nothing_about_the_holder():
    assert situations(a_hold("a", waiters=3, leaks_sessions=True)) == [Situation.LONG_HOLD]


def test_leaks_come_first_and_holds_that_ran_last():
    states = {"ran": RAN, "plain": None, "hung": HUNG, "mutex": MUTEX_DROPPED, "session": DROPPED}
    locks = [a_hold(name, holder_state=state) for name, state in states.items()]
    report = a_report(*locks, session_verdicts=(leaked_sessions(),))

    names = [lock.lock.name for group in group_locks(report) for lock in group.locks]

    assert names == [b"/l/mutex", b"/l/session", b"/l/hung", b"/l/plain", b"/l/ran"]
    assert summarize_findings(group_locks(report), report) == (
        "2 probable leaks, 1 possible hang, 2 long holds and a session leak."
    )
