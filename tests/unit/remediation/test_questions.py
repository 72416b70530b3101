"""Every question fits in six lines, whatever is known about its targets."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.evidence.holder_state import MIN_HANG_S, HolderFact, HolderState
from lockdoctor.core.evidence.holds import LimitSource
from lockdoctor.core.evidence.process_data import Frame
from lockdoctor.core.evidence.queue import HolderWaits
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.write_policy import reasons
from lockdoctor.output.messages.holder_facts import describe_holder_state
from lockdoctor.remediation import questions
from lockdoctor.remediation.plan.model import CycleSide, Doubt
from tests.support.commands.incident import unwrapped
from tests.support.effort import examples
from tests.support.factories.plans import a_plan, a_session_target, a_target, an_approved_hold
from tests.support.factories.reports import a_key

NAME, OTHER = b"/brindle/locks/account/A255481", b"/brindle/locks/account/A273019"
LONG_NAME = b"/brindle/tenants/eu-west-1/locks/account/3f9ba2af-2190-5215-a255-481a273019aa"
REGISTRATION = a_key(b"/services/billing-2")
SIDES = CycleSide(holds=(NAME,), waits_for=(OTHER,)), CycleSide(holds=(OTHER,), waits_for=(NAME,))
MAX_LINES, COLUMNS = 6, 100


def maybe(value, default=None):
    return st.sampled_from([default, value])


def a_stack(function, place):
    return tuple(Frame(f"acme/ovens.(*Oven).{function}{depth}", place) for depth in range(30))


SHORT_STACK, LONG_STACK = a_stack("send", "probe.go:45"), a_stack("x" * 300, "y" * 300 + ".go:45")
STACKS = st.sampled_from([(), SHORT_STACK, LONG_STACK])
STATES = st.builds(
    HolderState,
    fact=st.sampled_from([None, *HolderFact]),
    stack=STACKS,
    waited_s=st.sampled_from([15.0, 4000.0]),
) | st.builds(
    HolderState,
    fact=st.just(HolderFact.WAITING),
    stack=STACKS,
    waited_s=st.just(4000.0),
    may_have_busy_children=st.just(True),
)
HOLDS = st.builds(
    an_approved_hold,
    st.just(NAME),
    held_at_least_s=st.just(3725.0),
    status=st.sampled_from(["blocking", "leaked", "deadlock"]),
    doubts=st.lists(st.sampled_from(Doubt), unique=True).map(tuple),
    queued_for=maybe(HolderWaits(OTHER)),
    max_hold_s=st.sampled_from([None, 600.0, 86400.0]),
    limit_source=maybe(LimitSource("--max-hold", "[[prefix]]", 21600.0)),
    is_named_like_leader=st.booleans(),
)
PROCESSES = maybe("billing (pid 412) on worker-17, as of 14:09:35 UTC")
OBSTACLES = st.sampled_from(
    [
        reasons.SessionHasWork(leads=True, locks=2),
        reasons.TooManyKeys(3000, 10),
        reasons.KeysUnseen(None),
        reasons.ProductKeyOnLease(b"/service/billing/leader"),
    ]
)


@st.composite
def lock_targets(draw):
    hold = draw(HOLDS)
    target = a_target(
        draw(st.sampled_from([Action.REVOKE, Action.RELEASE, Action.QUARANTINE])),
        approved_holds=(hold,),
        process=draw(PROCESSES),
        logs=draw(maybe(("/var/log/billing.log",), ())),
        usual_length=draw(maybe("similar locks 0.1s", "")),
        other_work=draw(maybe((NAME, OTHER, OTHER), ())),
        others=draw(maybe((REGISTRATION,), ())),
        cycle=draw(maybe({NAME: hold.hold}, {})),
        is_session_shared=draw(st.booleans()),
        **{draw(st.sampled_from(["follows_waits", "needs_proof"])): draw(st.booleans())},
    )
    if target.cycle and draw(st.booleans()):
        cycle = {**target.cycle, OTHER: a_key(lock=OTHER)}
        target = replace(target, cycle=cycle, sides=SIDES, other_victim=draw(maybe(OTHER)))
    if draw(st.booleans()):
        return target
    question = reasons.CycleNeedsHow if target.cycle else reasons.LeaderNeedsHow
    if draw(st.booleans()):
        return replace(target, question=question(may_revoke=True), alternative=target)
    return replace(target, question=question(may_revoke=False), obstacle=draw(OBSTACLES))


SESSIONS = st.builds(lambda process: replace(a_session_target(), process=process), PROCESSES)
UNASKED = lock_targets().filter(lambda target: not target.question)


def ask(targets, columns=COLUMNS):
    """Return a question without the table before it, its lists of keys, and the answer's line."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(questions, "terminal_width", lambda: columns)
        dialog = questions.Dialog(
            a_plan(), lambda name: f"lockdoctor revoke {name.decode()} --how revoke"
        )
        question = dialog.build_question(targets, "[5/8] ")

    asked = question.prompt.rpartition("\n\n")[2].rpartition("\n")[0]
    return re.sub(r"\n *(This also deletes:\n.*|A restart would stop: .*(\n {20}.*)*)", "", asked)


def require_fit(text):
    lines = [line for line in text.splitlines() if not line.startswith("Log: ")]  # a list too
    assert len(lines) <= MAX_LINES, text
    assert max(map(len, lines)) <= COLUMNS


@examples(2000)
@given(lock_targets().map(lambda it: [it]) | st.lists(UNASKED | SESSIONS, min_size=1, max_size=5))
def test_question_has_at_most_six_lines_besides_its_keys_and_the_answer(targets):
    require_fit(ask(targets))


def a_go_target(state, name=NAME, action=Action.RELEASE, **fields):
    hold = an_approved_hold(name, status="blocking", holder_state=state)
    fields = {"process": "billing (pid 412)", "logs": ("/var/log/billing.log",), **fields}
    return a_target(action, approved_holds=(hold,), usual_length="usually 0.1s", **fields)


@examples(1000)
@given(
    STATES,
    st.sampled_from([NAME, LONG_NAME]),
    st.sampled_from([Action.REVOKE, Action.RELEASE, Action.QUARANTINE]),
    st.sampled_from(["billing (pid 412)", "billing-reconciliation-worker (pid 4194303)"]),
    st.sampled_from([{}, {"needs_proof": True}, {"is_session_shared": True}, {"own_waiters": 3}]),
)
def test_fact_and_stack_fit_beside_any_write(state, name, action, process, fields):
    text = ask([a_go_target(state, name, action, process=process, **fields)])

    require_fit(text)
    # Only a function with a long name can leave no room for a call.
    max_frames = 0 if state.stack == LONG_STACK else 1
    fact = describe_holder_state(state, max_frames).partition(", but")[0].rstrip(".")
    assert fact in unwrapped(text)
    assert "two holders" in unwrapped(text)


@given(STATES, st.sampled_from([NAME, LONG_NAME]))
def test_fact_and_stack_fit_beside_the_choice_for_a_cycle(state, name):
    cycle = {name: a_key(lock=name), OTHER: a_key(lock=OTHER)}
    target = a_go_target(state, name, cycle=cycle, sides=SIDES)
    question = reasons.CycleNeedsHow(may_revoke=True)

    text = ask([replace(target, question=question, alternative=target)])

    require_fit(text)
    assert ("held for life" in unwrapped(text)) is state.is_probable_leak


@pytest.mark.parametrize("columns", [60, 80, 200])
def test_stack_is_as_long_as_in_the_scan_if_it_fits_whatever_the_terminal(columns):
    short, long = (HolderState(stack=stack) for stack in (SHORT_STACK, LONG_STACK))

    assert describe_holder_state(short) in unwrapped(ask([a_go_target(short)], columns))
    assert describe_holder_state(long, 2) in unwrapped(ask([a_go_target(long)], columns))


@pytest.mark.parametrize(
    ("state", "caution"),
    [
        (HolderState(fact=HolderFact.SESSION_DROPPED), "held for life"),
        (HolderState(fact=HolderFact.MUTEX_DROPPED), "held for life"),
        (HolderState(fact=HolderFact.WAITING, waited_s=MIN_HANG_S), "slow job"),
        (HolderState(fact=HolderFact.RAN), "retry loop"),
        (HolderState(fact=HolderFact.WAITING, waited_s=MIN_HANG_S - 1), None),
        (HolderState(fact=HolderFact.WAITING, waited_s=900.0, may_have_busy_children=True), None),
        (HolderState(fact=HolderFact.WAITS_FOR_LOCK), None),
        (None, None),
    ],
)
def test_each_fact_gets_only_its_own_caution(state, caution):
    text = unwrapped(ask([a_go_target(state)]))

    found = [words for words in ("held for life", "slow job", "retry loop") if words in text]
    assert found == ([caution] if caution else [])


def test_question_about_a_sessions_locks_gives_each_its_own_fact():
    ran, dropped = (HolderState(fact=fact) for fact in (HolderFact.RAN, HolderFact.MUTEX_DROPPED))
    holds = an_approved_hold(NAME, holder_state=ran), an_approved_hold(OTHER, holder_state=dropped)

    lines = ask([a_target(approved_holds=holds)]).splitlines()

    assert f"{NAME.decode()}: {describe_holder_state(ran)}" in lines
    assert f"{OTHER.decode()}: {describe_holder_state(dropped)}" in lines


def test_waiter_in_the_holders_process_is_said_to_be_unblocked():
    text = unwrapped(ask([a_go_target(None, own_waiters=1)]))

    assert "This unblocks the next waiter, in the same process as the holder." in text
