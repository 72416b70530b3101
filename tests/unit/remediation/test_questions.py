"""Every question fits in six lines, whatever is known about its targets."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.evidence.holds import LimitSource
from lockdoctor.core.evidence.queue import HolderWaits
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.write_policy import reasons
from lockdoctor.remediation import questions
from lockdoctor.remediation.plan.model import CycleSide, Doubt
from tests.support.effort import examples
from tests.support.factories.plans import a_plan, a_session_target, a_target, an_approved_hold
from tests.support.factories.reports import a_key

NAME, OTHER = b"/brindle/locks/account/A255481", b"/brindle/locks/account/A273019"
REGISTRATION = a_key(b"/services/billing-2")
SIDES = CycleSide(holds=(NAME,), waits_for=(OTHER,)), CycleSide(holds=(OTHER,), waits_for=(NAME,))
MAX_LINES, COLUMNS = 6, 100


def maybe(value, default=None):
    return st.sampled_from([default, value])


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


@examples(2000)
@given(lock_targets().map(lambda it: [it]) | st.lists(UNASKED | SESSIONS, min_size=1, max_size=5))
def test_question_has_at_most_six_lines_besides_its_keys_and_the_answer(targets):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(questions, "terminal_width", lambda: COLUMNS)
        dialog = questions.Dialog(
            a_plan(), lambda name: f"lockdoctor revoke {name.decode()} --how revoke"
        )
        question = dialog.build_question(targets, "[5/8] ")

    asked = question.prompt.rpartition("\n\n")[2].rpartition("\n")[0]
    text = re.sub(r"\n *(This also deletes:\n.*|A restart would stop: .*(\n {20}.*)*)", "", asked)

    assert len(text.splitlines()) <= MAX_LINES, text
    assert max(map(len, text.splitlines())) <= COLUMNS
