"""The write that each kind of target gets without --how, and that no row of the table is idle."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.evidence.process_data import SessionState
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.write_policy import write as policy
from lockdoctor.core.write_policy.facts import CycleFound, Facts, LeaseFacts, OtherKey, Role
from lockdoctor.core.write_policy.reasons import CycleUnchecked, UncheckedCause
from lockdoctor.core.write_policy.request import Caller, Request
from lockdoctor.core.write_policy.rules import ASK, OK, REFUSE, Outcome
from lockdoctor.core.write_policy.write import DEFAULT_WRITES, PROMPT_ONLY, choose_write

LEASE = LeaseId(7)
LEAK = Facts(
    key=b"/l/job/7", lock=b"/l/job", lease_id=LEASE, verdict=VerdictKind.LEAKED_LOCK, is_proven=True
)
REGISTRATION = OtherKey(b"/services/web-1", is_outside=True)
CYCLE = CycleFound({})
COMPANION = OtherKey(b"/l/job/holders", is_outside=False, role=Role.COMPANION)
WAIT = OtherKey(b"/l/mail/7", is_outside=False, role=Role.WAIT)
SELF_WAIT, JOB, SHORT_JOB, LEADER, PRODUCT = (
    OtherKey(b"/l/x/7", is_outside=False, role=role)
    for role in (Role.SELF_WAIT, Role.HOLD, Role.HEALTHY_HOLD, Role.LEADER, Role.PRODUCT)
)
BY_NAME = Request(names=(LEAK.lock,), force=True)
"""With --force, so that only the table decides."""
BY_ID = Request(leases=(LEASE,), force=True)
DROPPED, KEPT = SessionState.DROPPED, SessionState.KEPT


def a_lease(*others, holds_ever=None, selected=1):
    is_one = holds_ever and holds_ever == 1
    return LeaseFacts(key_count=selected + len(others), other_keys=others, has_had_one_hold=is_one)


def leak(**facts):
    return [replace(LEAK, **facts)]


def in_cycle(*others, expected="leak or deadlock", **facts):
    return leak(cycle_search=CYCLE, **facts), a_lease(*others), BY_NAME, expected, "refuse"


CASES = {
    # the selected keys, their lease, the request; the result at a prompt, and in a script
    "keyless lease": ([Facts(lease_id=LEASE)], LeaseFacts(), BY_ID, "revoke", "revoke"),
    "keyless lease of --sessions": (
        [Facts(lease_id=LEASE)],
        LeaseFacts(),
        Request(force=True),
        "revoke",
        "revoke",
    ),
    "leader's key without a lease": (
        leak(lease_id=NO_LEASE, is_election=True),
        LeaseFacts(),
        BY_NAME,
        "release",
        "release",
    ),
    "lease ID of one hold": (leak(), a_lease(holds_ever=9), BY_ID, "revoke", "revoke"),
    "lease ID of two holds": (leak() * 2, a_lease(selected=2), BY_ID, "refuse", "refuse"),
    "lease ID of a waiter": (leak(is_waiter=True), a_lease(holds_ever=1), BY_ID, *["refuse"] * 2),
    "lease ID of a replica": (leak(), a_lease(REGISTRATION), BY_ID, "refuse", "refuse"),
    "lease ID in a cycle": (leak(), a_lease(WAIT), BY_ID, "refuse", "refuse"),
    "only hold ever": (leak(), a_lease(holds_ever=1), BY_NAME, "revoke", "revoke"),
    "leader on its own lease": (
        leak(is_election=True),
        a_lease(holds_ever=1),
        BY_NAME,
        "revoke",
        "revoke",
    ),
    "dropped session": (leak(session_state=DROPPED), a_lease(), BY_NAME, "revoke", "release"),
    "dropped session with a second key": (
        leak(session_state=DROPPED),
        a_lease(REGISTRATION),
        BY_NAME,
        "release",
        "refuse",
    ),
    "only hold of a kept session": (
        leak(session_state=KEPT),
        a_lease(holds_ever=1),
        BY_NAME,
        "release",
        "release",
    ),
    "lease per hold": (leak(has_lease_per_hold=True), a_lease(), BY_NAME, "revoke", "revoke"),
    "lease per hold, but reused": (
        leak(has_lease_per_hold=True),
        a_lease(holds_ever=2),
        BY_NAME,
        "release",
        "release",
    ),
    "lease per hold, with a second key": (
        leak(has_lease_per_hold=True),
        a_lease(REGISTRATION),
        BY_NAME,
        "release",
        "refuse",
    ),
    "first hold of a reused session": (
        leak(is_shared_in_source=True),
        a_lease(holds_ever=1),
        BY_NAME,
        "release",
        "release",
    ),
    "cycle": in_cycle(WAIT),
    "between retries": in_cycle(),
    "cycle with a verdict": (
        leak(is_in_cycle=True),
        a_lease(),
        BY_NAME,
        "leak or deadlock",
        "refuse",
    ),
    "self-deadlock": (leak(), a_lease(SELF_WAIT), BY_NAME, "leak or deadlock", "refuse"),
    "leader's name in a cycle": in_cycle(WAIT, is_named_like_leader=True),
    "replica in a cycle": in_cycle(WAIT, REGISTRATION, SHORT_JOB),
    "replica with a job in a cycle": in_cycle(JOB, expected="only leak"),
    "leading replica in a cycle": in_cycle(LEADER, expected="only leak"),
    "product's session in a cycle": in_cycle(PRODUCT, expected="only leak"),
    "cycle at --max-keys": in_cycle(*[REGISTRATION] * 9),
    "cycle over --max-keys": (
        *in_cycle(*[REGISTRATION] * 10)[:3],
        "only leak",
        "refuse for several reasons",
    ),
    "other lock of a session in a cycle": (
        leak(is_wait_mutual=True),
        a_lease(),
        BY_NAME,
        "release",
        "refuse",
    ),
    "leader": (leak(is_election=True), a_lease(), BY_NAME, "release or revoke", "refuse"),
    "leader's name": (
        leak(is_named_like_leader=True),
        a_lease(),
        BY_NAME,
        "release or revoke",
        "refuse",
    ),
    "leader on a replica": (
        leak(is_election=True),
        a_lease(REGISTRATION, JOB),
        BY_NAME,
        "only release",
        "refuse",
    ),
    "companion key": (leak(), a_lease(COMPANION), BY_NAME, "release 1", "refuse"),
    "hidden keys": (leak(), LeaseFacts(key_count=None), BY_NAME, "release", "refuse"),
    "two leaks on a session": (leak() * 2, a_lease(selected=2), BY_NAME, "release", "release"),
    "no proof": (leak(), a_lease(), BY_NAME, "release", "release"),
    "an earlier hold": (leak(), a_lease(holds_ever=2), BY_NAME, "release", "release"),
}


def describe(write):
    if write.outcome is Outcome.REFUSE:
        return "refuse" if len(write.reasons) == 1 else "refuse for several reasons"
    if write.question:
        words = [write.question.words[action] for action in write.question.list_actions()]
        return " or ".join(words) if write.alternative else f"only {words[0]}"
    asks = "ask " if write.outcome is Outcome.ASK else ""
    return f"{asks}{write.action.value} {len(write.others) or ''}".strip()


def decide(selected, lease, request):
    """Return the result at a prompt, and in a script."""
    callers = (Caller.PROMPT, Caller.SCRIPT)
    return [describe(choose_write(selected, lease, replace(request, caller=it))) for it in callers]


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_default_write(case):
    assert decide(*case[:3]) == list(case[3:])


def list_mutants():
    """Yield the table without each row, with its other action, and with each other response."""
    for index, row in enumerate(DEFAULT_WRITES):
        other = Action.RELEASE if row.action is Action.REVOKE else Action.REVOKE
        variants = {"other action": [row._replace(action=other)]}
        if row is not DEFAULT_WRITES[-1]:
            variants["removed"] = []
        for name, response in {"ok": OK, "ask": ASK, "refuse": REFUSE, "only": PROMPT_ONLY}.items():
            if response != row.response:
                variants[name] = [row._replace(response=response)]
        for name, rows in variants.items():
            table = (*DEFAULT_WRITES[:index], *rows, *DEFAULT_WRITES[index + 1 :])
            yield pytest.param(table, id=f"{row.fits.__name__}: {name}")


@pytest.mark.parametrize("table", list(list_mutants()))
def test_every_change_to_a_row_fails_a_case(monkeypatch, table):
    monkeypatch.setattr(policy, "DEFAULT_WRITES", table)

    assert any(decide(*case[:3]) != list(case[3:]) for case in CASES.values())


LEASES = st.builds(
    lambda others, holds_ever: a_lease(*others, holds_ever=holds_ever),
    st.lists(st.sampled_from([REGISTRATION, COMPANION, WAIT]), unique=True),
    st.sampled_from([None, 1, 2]),
) | st.just(LeaseFacts(key_count=None))
FLAGS = ("is_election", "has_lease_per_hold", "is_shared_in_source")
SEARCHES = st.sampled_from([None, CYCLE, CycleUnchecked(UncheckedCause.TIMED_OUT)])
HOLDS = st.builds(leak, cycle_search=SEARCHES, **dict.fromkeys(FLAGS, st.booleans()))


@given(HOLDS, LEASES, st.sampled_from(Caller), st.booleans(), st.booleans())
def test_default_deletes_no_key_of_another_hold(selected, lease, caller, force, whole_prefix):
    request = Request(caller=caller, force=force, whole_prefix=whole_prefix)

    write = choose_write(selected, lease, request)

    if write.outcome <= Outcome.ASK:
        assert set(write.others) <= ({COMPANION.key} if caller is Caller.PROMPT else set())
        assert write.action is Action.RELEASE or lease.key_count == 1


@given(HOLDS, LEASES, st.sampled_from([Caller.SCRIPT, Caller.TREAT]), st.booleans())
def test_no_state_of_a_session_lets_a_script_delete_more(selected, lease, caller, force):
    request = Request(caller=caller, force=force)

    unknown, dropped, kept = (
        choose_write([replace(selected[0], session_state=state)], lease, request)
        for state in (SessionState.NOT_KNOWN, DROPPED, KEPT)
    )

    assert dropped == unknown
    assert kept.outcome >= unknown.outcome
    assert kept.action in {unknown.action, Action.RELEASE}


@given(HOLDS, LEASES)
def test_alternative_is_what_how_revoke_would_do(selected, lease):
    request = Request(caller=Caller.PROMPT, names=(LEAK.lock,))

    write = choose_write(selected, lease, request)

    explicit = choose_write(selected, lease, replace(request, action=Action.REVOKE))
    if write.alternative:
        assert write.alternative == explicit._replace(outcome=Outcome.ASK)


@pytest.mark.parametrize("caller", Caller)
@pytest.mark.parametrize("action", [None, *(Action.REVOKE, Action.RELEASE)])
def test_waits_may_come_and_go_only_if_a_person_chose_to_end_the_session(caller, action):
    request = replace(BY_NAME, caller=caller, action=action)

    write = choose_write(leak(), a_lease(holds_ever=1), request)

    assert write.follows_waits is (caller is Caller.PROMPT and action is Action.REVOKE)
