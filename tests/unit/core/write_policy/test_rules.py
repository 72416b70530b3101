"""Each rule of the write policy on both sides, and what must hold for all facts and requests."""

from datetime import date

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import fields, replace

from lockdoctor.core.evidence.process_data import SessionState
from lockdoctor.core.evidence.queue import HolderWaits
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.policy import TreatSettings
from lockdoctor.core.model.verdict import Accepted, VerdictKind
from lockdoctor.core.write_policy import reasons, rules
from lockdoctor.core.write_policy.facts import (
    CycleFound,
    Facts,
    LeaseFacts,
    OtherKey,
    Role,
    TreatFacts,
)
from lockdoctor.core.write_policy.reasons import NotTreated, TreatSkip
from lockdoctor.core.write_policy.request import SELECTABLE_VERDICTS, Caller, Request
from lockdoctor.core.write_policy.rules import KEY_RULES, SESSION_RULES, Outcome, decide
from tests.support.effort import examples

KEY, LOCK, LEASE = b"/l/job/a1", b"/l/job", 0xA1
LEAK = Facts(
    key=KEY,
    lock=LOCK,
    lease_id=LEASE,
    held_s=60.0,
    verdict=VerdictKind.LEAKED_LOCK,
    status="leaked",
    is_proven=True,
)
SESSION = Facts(
    lease_id=LEASE,
    verdict=VerdictKind.LEAKED_SESSION,
    has_session_leak=True,
    is_in_session_leak=True,
    is_leak_likely=True,
    is_over_idle_limit=True,
)
FOREIGN = reasons.ForeignLimit("lockdoctor.toml")
ACCEPTED = Accepted(date(2999, 1, 1), "known")
SUSPECT = {"verdict": VerdictKind.SUSPECTED_LEAK, "status": "blocking", "is_proven": False}
UNKNOWN = {"verdict": VerdictKind.UNDETERMINED, "status": "unknown", "is_proven": False}
OUTSIDE, INSIDE = OtherKey(b"/services/a", is_outside=True), OtherKey(b"/l/b", is_outside=False)
COMPANION, PRODUCT = (OUTSIDE._replace(role=role) for role in (Role.COMPANION, Role.PRODUCT))
WAIT, SELF_WAIT = (INSIDE._replace(role=role) for role in (Role.WAIT, Role.SELF_WAIT))
BLOCKING = {"statuses": frozenset({"blocking"})}
PENDING = {**SUSPECT, "pending_limit_s": 3600.0}
TREATABLE = TreatFacts(
    settings=TreatSettings(how=Action.REVOKE, min_held_s=1.0, min_runs=1),
    is_kind_configured=True,
    has_seen_keepalive=True,
)


def revoked(*others, key_count=2, **more):
    lease = LeaseFacts(action_revokes=True, key_count=key_count, other_keys=others, **more)
    return {"lease": lease}


def outcomes(facts, **flags):
    """Return the outcomes by name and by prefix, each at a prompt and in a script."""
    by_name = {"names": (LOCK,)} if facts.key else {"leases": (LEASE,)}
    requests = (
        Request(caller=caller, **scope, **flags)
        for scope in (by_name, {})
        for caller in (Caller.PROMPT, Caller.SCRIPT)
    )
    return " ".join(decide(facts, request).outcome.name.lower() for request in requests)


ALLOWED, REFUSED = "allow allow allow allow", "refuse refuse refuse refuse"
ASKED, OFFERED = "ask refuse ask refuse", "ask refuse ask skip"
FOR_READER = HolderWaits(b"/go-etcd-lock-rw/readers/am9i/1000")
ONLY_BY_FORCE, ONLY_BY_NAME = "refuse refuse skip skip", "allow allow skip skip"
ASKED_BY_NAME, REFUSED_BY_PREFIX = "ask refuse skip skip", "allow allow refuse refuse"
OFFERED_BY_PREFIX, ASKED_ONLY_BY_NAME = "allow allow ask skip", "ask refuse refuse refuse"

KEY_CASES = {
    # rule: the facts and flags of its risk, its outcomes, and the nearest facts without the risk
    "too_young": ({"held_s": 59.9}, {"min_held_s": 60.0}, ONLY_BY_FORCE, {}),
    "new_holder": ({"is_new_holder": True}, {}, "refuse refuse allow allow", {}),
    "product_key": ({"is_product_key": True}, {}, REFUSED_BY_PREFIX, {}),
    "data_under_a_lock": ({"has_lock_under_name": True}, {}, REFUSED, {}),
    "unknown_kind": ({"may_be_data": True}, {}, REFUSED, {}),
    "guessed_lock": ({"is_guessed_lock": True, "is_kind_likely": True}, {}, OFFERED, {}),
    "guessed_other_kind": ({"is_kind_likely": True}, {}, ONLY_BY_NAME, {}),
    "kind_from_another_config": ({"foreign_kind": FOREIGN}, {}, ASKED, {}),
    "waiter": ({"is_waiter": True}, {}, ONLY_BY_NAME, {}),
    "possible_waiter": ({"may_be_waiter": True}, {}, ONLY_BY_NAME, {}),
    "within_limit": (PENDING, BLOCKING, ONLY_BY_FORCE, SUSPECT),
    "age_unknown": ({**PENDING, "may_be_over_limit": True}, {}, ASKED_BY_NAME, {}),
    "in_cycle": ({"is_in_cycle": True}, {}, OFFERED, {}),
    "in_young_cycle": (
        {"cycle_search": CycleFound({})},
        {"action": Action.RELEASE},
        "allow allow ask refuse",
        {"is_wait_mutual": True},
    ),
    "no_finding": (UNKNOWN, {}, ONLY_BY_FORCE, {}),
    "not_kept_alive": ({**UNKNOWN, "has_stopped": True}, {}, ASKED_BY_NAME, {}),
    "nearly_declared": ({"nearly_declared_by": b"/l/Job"}, {}, REFUSED, {}),
    "few_keepalives": ({"has_few_keepalives": True}, {}, OFFERED, {}),
    "unselected_leak": (SUSPECT, {}, OFFERED, {}),
    "unselected_finding": ({"verdict": VerdictKind.ETERNAL_LOCK}, {}, ASKED_BY_NAME, {}),
    "allowed_elsewhere": ({"allowed_by_cluster": "prod"}, {}, REFUSED, {}),
    "limit_from_another_config": ({"foreign_limit": FOREIGN}, {}, ASKED, {}),
    "writer_behind_reader": ({"waits_for": FOR_READER}, {}, REFUSED, {}),
    "holder_is_waiting": ({"waits_for": HolderWaits(b"/l/b")}, {}, ASKED, {}),
    "holder_has_queued": (
        {"waits_for": HolderWaits(b"/l/b", is_attempt=True)},
        {},
        ASKED,
        {},
    ),
    "named_like_leader": ({"is_named_like_leader": True}, {}, OFFERED_BY_PREFIX, {}),
    "waits_unseen": ({"is_unwatched": True}, {}, "allow allow ask refuse", {}),
    "grace_period": ({"is_in_grace_period": True}, {}, OFFERED_BY_PREFIX, {}),
    "prefix_of_another_lock": ({"neighbor_of": b"/l/j"}, {}, OFFERED_BY_PREFIX, {}),
    "accepted": ({"accepted": ACCEPTED}, {}, ONLY_BY_FORCE, {}),
    "changed_hands": ({"has_changed_hands": True}, {}, REFUSED, {}),
    "impossible_write": (revoked(alarm="CORRUPT"), {}, REFUSED, revoked(alarm="NOSPACE")),
    "unlisted_keys": (revoked(key_count=None), {}, REFUSED, {"lease": LeaseFacts(key_count=None)}),
    "too_many_keys": (revoked(key_count=11), {}, REFUSED, revoked(key_count=10)),
    "keys_outside": (
        revoked(OUTSIDE),
        {},
        ASKED_ONLY_BY_NAME,
        {"lease": LeaseFacts(other_keys=(OUTSIDE,))},
    ),
    "other_keys": (
        revoked(INSIDE),
        {},
        ASKED_ONLY_BY_NAME,
        {"lease": LeaseFacts(other_keys=(INSIDE,))},
    ),
    "product_key_on_lease": (
        revoked(PRODUCT),
        {},
        REFUSED,
        {"lease": LeaseFacts(other_keys=(PRODUCT,))},
    ),
}
SESSION_CASES = {
    "impossible_write": (revoked(alarm="CORRUPT"), REFUSED),
    "session_without_leak": (
        {"has_session_leak": False, "is_in_session_leak": False},
        ASKED_BY_NAME,
    ),
    "use_unseen": ({"has_missed_writes": True}, ONLY_BY_NAME),
    "session_not_abandoned": ({"is_over_idle_limit": False}, OFFERED),
    "limit_from_another_config": ({"foreign_limit": FOREIGN}, ASKED),
    "unlisted_keys": (revoked(key_count=None), REFUSED),
}


@pytest.mark.parametrize("rule", KEY_RULES, ids=lambda rule: rule.find_risk.__name__)
def test_rule_for_keys_objects_to_its_risk_and_not_to_the_nearest_case(rule):
    risk, flags, expected, nearest = KEY_CASES[rule.find_risk.__name__]
    risky, named = replace(LEAK, **risk), Request(names=(LOCK,), **flags)

    assert rule.find_risk(risky, named) is not None
    assert outcomes(risky, **flags) == expected
    assert outcomes(replace(LEAK, **nearest), **flags) == ALLOWED
    is_forced = decide(risky, replace(named, force=True)).outcome is Outcome.ALLOW
    assert is_forced == (bool(rule.forceable_in) or expected.startswith("allow allow"))


PID_CASES = {"session_of_another_process": {"pid": 8}, "session_in_use": {"was_in_use": True}}


@pytest.mark.parametrize("force", [False, True])
@pytest.mark.parametrize("risk", [*PID_CASES.values(), {"pid": None}], ids=str)
def test_pid_skips_a_session_of_another_process_or_in_use_even_with_force(risk, force):
    own, flags = replace(SESSION, pid=7), {"pids": frozenset({7}), "force": force}

    assert outcomes(replace(own, **risk), **flags) == ONLY_BY_NAME
    assert outcomes(own, **flags) == ALLOWED
    without_pid = outcomes(replace(own, **risk), force=force)
    assert without_pid == (ONLY_BY_NAME if "was_in_use" in risk else ALLOWED)


def test_kept_session_is_skipped_even_with_force_unless_it_is_named_or_over_its_limit():
    over_limit = replace(SESSION, session_state=SessionState.KEPT)
    kept = replace(over_limit, is_over_idle_limit=False)

    assert (outcomes(kept), outcomes(kept, force=True)) == (ASKED_BY_NAME, ONLY_BY_NAME)
    assert outcomes(over_limit) == ALLOWED


def test_pid_lets_only_a_prompt_ask_without_a_leak():
    idle = Facts(lease_id=LEASE, verdict=VerdictKind.IDLE_SESSION, pid=7)

    assert (outcomes(idle, pids=frozenset({7})), outcomes(idle)) == (OFFERED, ASKED_BY_NAME)


@pytest.mark.parametrize(
    "rule",
    [
        rule
        for rule in SESSION_RULES
        if rule.find_risk.__name__ not in {*PID_CASES, "session_not_dropped"}
    ],
    ids=lambda rule: rule.find_risk.__name__,
)
def test_rule_for_keyless_leases_objects_to_its_risk_and_not_to_a_leaked_session(rule):
    risk, expected = SESSION_CASES[rule.find_risk.__name__]
    risky = replace(SESSION, **risk)

    assert rule.find_risk(risky, Request()) is not None
    assert (outcomes(risky), outcomes(SESSION)) == (expected, ALLOWED)
    assert outcomes(risky, force=True) == (ALLOWED if rule.forceable_in else expected)


@pytest.mark.parametrize(
    ("facts", "flags", "expected"),
    [
        ({**SUSPECT, "is_new_holder": True}, {}, ONLY_BY_FORCE),
        ({"verdict": VerdictKind.DEADLOCK}, {}, ONLY_BY_NAME),
        ({"verdict": VerdictKind.DEADLOCK, "is_proven": False}, {}, ASKED_BY_NAME),
        (SUSPECT, {"force": True}, "allow allow ask skip"),
        (SUSPECT, {"verdicts": frozenset({VerdictKind.SUSPECTED_LEAK})}, ONLY_BY_FORCE),
        (
            {**SUSPECT, "is_strong_suspect": True},
            {"verdicts": frozenset({VerdictKind.SUSPECTED_LEAK})},
            ALLOWED,
        ),
        ({}, BLOCKING, ONLY_BY_FORCE),
        (
            {**SUSPECT, "is_strong_suspect": True},
            {"verdicts": frozenset({VerdictKind.LEAKED_LOCK})},
            ONLY_BY_FORCE,
        ),
        ({**PENDING, "has_stopped": True}, {}, ASKED_BY_NAME),
        ({**PENDING, "has_stopped": True}, BLOCKING, ONLY_BY_FORCE),
        ({**UNKNOWN, "has_stopped": True, "nearly_declared_by": b"/l/Job"}, {}, ASKED_BY_NAME),
        ({"has_stopped": True}, {}, ALLOWED),
        ({"lease": LeaseFacts(key_count=11)}, {"action": Action.RELEASE}, ALLOWED),
        ({"lease": LeaseFacts(key_count=11)}, {}, "allow refuse allow refuse"),
        ({**UNKNOWN, "has_stopped": True, "waits_for": FOR_READER}, {}, ONLY_BY_FORCE),
        (revoked(COMPANION), {}, "allow refuse allow refuse"),
        (revoked(WAIT), {}, ASKED_ONLY_BY_NAME),
        ({"verdict": VerdictKind.SELF_DEADLOCK, **revoked(SELF_WAIT)}, {}, ONLY_BY_NAME),
        ({"verdict": VerdictKind.SELF_DEADLOCK, **revoked(SELF_WAIT, WAIT)}, {}, ASKED_BY_NAME),
        (revoked(PRODUCT), {"outside_keys": True}, ALLOWED),
        ({"waits_for": HolderWaits(b"/l/b")}, {"force": True}, "allow allow ask refuse"),
        ({"waits_for": HolderWaits(b"/l/b", True)}, {"force": True}, "allow allow ask refuse"),
        (
            {"waits_for": HolderWaits(b"/l/b", True)},
            {"action": Action.RELEASE},
            "allow allow ask refuse",
        ),
        (revoked(OUTSIDE), {"outside_keys": True}, ALLOWED),
        ({"is_quarantine_futile": True}, {"action": Action.QUARANTINE}, REFUSED),
    ],
)
def test_rules_combine(facts, flags, expected):
    assert outcomes(replace(LEAK, **facts), **flags) == expected


def decide_each_risk(**flags):
    """Return the decision on a leaked lock with each risk, by the name of its rule."""
    return {
        name: decide(replace(LEAK, **risk), Request(**own_flags, **flags))
        for name, (risk, own_flags, _, _) in KEY_CASES.items()
    }


def list_risks(outcome, **flags):
    return {name for name, found in decide_each_risk(**flags).items() if found.outcome is outcome}


WRITE_RISKS = {
    "impossible_write",
    "unlisted_keys",
    "too_many_keys",
    "keys_outside",
    "product_key_on_lease",
}
DATA_RISKS = {"data_under_a_lock", "unknown_kind"}


@pytest.mark.parametrize("force", [False, True])
@pytest.mark.parametrize("caller", [Caller.PROMPT, Caller.SCRIPT])
def test_whole_prefix_frees_only_known_locks_and_no_waiter_or_young_hold(caller, force):
    flags = {"whole_prefix": True, "caller": caller, "force": force}
    guesses = {"guessed_lock", "guessed_other_kind", "kind_from_another_config"}
    refused = {"product_key", *guesses, *DATA_RISKS, *WRITE_RISKS}
    cycles = {"in_cycle", "in_young_cycle"} if caller is Caller.SCRIPT and not force else set()

    assert list_risks(Outcome.REFUSE, **flags) == refused | cycles
    assert list_risks(Outcome.SKIP, **flags) == {"too_young", "waiter"}


def test_force_by_name_deletes_no_data_and_no_young_or_new_hold():
    kept = {"too_young", "new_holder", "guessed_lock", "kind_from_another_config"}

    assert list_risks(Outcome.REFUSE, names=(LOCK,), force=True) == kept | DATA_RISKS | WRITE_RISKS


def test_force_under_a_prefix_selects_no_other_lock_and_no_key_of_a_product():
    assert list_risks(Outcome.SKIP, force=True) == list_risks(Outcome.SKIP)
    assert "product_key" in list_risks(Outcome.REFUSE, force=True)


@pytest.mark.parametrize("force", [False, True])
def test_prefix_does_not_offer_a_flagged_job_within_its_limit_even_with_force(force):
    job = replace(LEAK, **PENDING, is_flagged=True)
    request = Request(caller=Caller.PROMPT, force=force)

    assert decide(job, request).outcome is Outcome.SKIP
    assert decide(replace(job, may_be_over_limit=True), request).outcome is Outcome.ASK


def test_only_a_risk_that_asks_needs_an_answer():
    decisions = decide_each_risk(caller=Caller.PROMPT)
    del decisions["writer_behind_reader"]  # such a holder also waits, which asks
    for decision in decisions.values():
        assert decision.needs_answer == (decision.outcome is Outcome.ASK)


def test_each_risk_gives_one_reason():
    for name, decision in decide_each_risk(names=(LOCK,)).items():
        # A product's key is one of the lease's other keys too.
        expected = (decision.outcome is Outcome.REFUSE) + (name == "product_key_on_lease")
        assert len(decision.reasons) == expected, name


@pytest.mark.parametrize("scope", [{}, {"whole_prefix": True}])
@pytest.mark.parametrize("doubt", [SUSPECT, {"is_proven": False}, {"has_few_keepalives": True}])
def test_new_holder_that_is_no_confirmed_leak_is_skipped(doubt, scope):
    facts = replace(LEAK, is_new_holder=True, **doubt)

    assert decide(facts, Request(caller=Caller.PROMPT, **scope)).outcome is Outcome.SKIP


def test_verdict_flag_does_not_select_a_hold_within_its_limit():
    assert rules.is_selected(replace(LEAK, **SUSPECT), Request(**BLOCKING))
    assert not rules.is_selected(replace(LEAK, **PENDING), Request(**BLOCKING))


@pytest.mark.parametrize(
    ("facts", "flags", "expected"),
    [
        ({}, {"keys": (KEY,)}, Outcome.ALLOW),
        (UNKNOWN, {"keys": (KEY,), "force": True}, Outcome.ALLOW),
        (SUSPECT, {"keys": (KEY,)}, Outcome.REFUSE),
        ({}, {"names": (KEY,), "force": True}, Outcome.REFUSE),
        ({}, {"leases": (LEASE,), "force": True}, Outcome.REFUSE),
        ({"is_kind_likely": True}, {"keys": (KEY,), "force": True}, Outcome.REFUSE),
    ],
)
def test_key_with_a_lock_under_its_name_needs_lock_key_and_a_known_kind(facts, flags, expected):
    guarded = replace(LEAK, has_lock_under_name=True, **facts)

    assert decide(guarded, Request(caller=Caller.PROMPT, **flags)).outcome is expected


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ({"is_in_session_leak": False}, OFFERED),
        ({"is_leak_likely": False}, OFFERED_BY_PREFIX),
        ({"is_over_idle_limit": False, "is_abandoned": True}, "allow refuse allow skip"),
    ],
)
def test_script_revokes_a_session_only_if_it_is_part_of_a_leak_and_over_its_limit(facts, expected):
    assert outcomes(replace(SESSION, **facts)) == expected


def test_whole_prefix_does_not_select_more_keyless_leases():
    for risk, expected in SESSION_CASES.values():
        assert outcomes(replace(SESSION, **risk), whole_prefix=True) == expected


FORCE, TERMINAL = reasons.USE_FORCE, reasons.USE_TERMINAL


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        (PENDING, FORCE.flags),
        ({**PENDING, "may_be_waiter": True}, None),
        (UNKNOWN, FORCE.flags),
        ({**UNKNOWN, "is_sampled_once": True}, TERMINAL.flags),
        ({**SUSPECT, "has_few_keepalives": True}, TERMINAL.flags),
        ({**PENDING, "has_few_keepalives": True}, FORCE.flags),
        ({**PENDING, "may_be_over_limit": True}, TERMINAL.flags),
        (revoked(OUTSIDE), TERMINAL.flags),
        (revoked(COMPANION), TERMINAL.flags),
        (revoked(INSIDE), TERMINAL.flags),
        (revoked(key_count=11), None),
        (revoked(key_count=None), None),
    ],
)
def test_refused_script_is_pointed_to_the_mildest_override(facts, expected):
    (reason,) = decide(replace(LEAK, **facts), Request(names=(LOCK,))).reasons

    assert reason.find_way_out().flags == expected


def test_refusal_at_a_prompt_suggests_no_flag_that_would_skip_the_question():
    facts = replace(LEAK, **SUSPECT, **revoked(key_count=11))

    decision = decide(facts, Request(caller=Caller.PROMPT, names=(LOCK,)))

    assert decision.reasons == (reasons.TooManyKeys(11, 10),)


@pytest.mark.parametrize(
    ("facts", "treat", "expected"),
    [
        ({"verdict": VerdictKind.ETERNAL_LOCK}, {}, TreatSkip.NOT_PROVEN),
        ({"has_few_keepalives": True}, {}, TreatSkip.NOT_PROVEN),
        ({"may_be_data": True}, {}, TreatSkip.NOT_PROVEN),
        ({"is_kind_likely": True}, {}, TreatSkip.NOT_PROVEN),
        ({"is_in_grace_period": True}, {}, TreatSkip.IN_GRACE_PERIOD),
        ({}, {"is_kind_configured": False}, TreatSkip.NEVER_RELEASED),
        ({}, {"has_reported_releases": True}, None),
    ],
)
def test_treat_says_why_it_skips_a_lock(facts, treat, expected):
    lock = replace(LEAK, treat=replace(TREATABLE, **treat), **facts)

    decision = decide(lock, Request(caller=Caller.TREAT))

    assert decision.reasons == ((NotTreated(expected),) if expected else ())


def test_refusal_of_a_key_that_may_be_data_gives_no_advice_for_other_reasons():
    facts = replace(LEAK, is_guessed_lock=True, resembles_other_kind=True, **UNKNOWN)

    decision = decide(facts, Request(caller=Caller.PROMPT, names=(LOCK,)))

    assert decision.reasons == (reasons.KindUnknown(KEY),)


def rarely(value, default=None):
    """Most risks must be absent, or nearly every example would be refused."""
    return st.sampled_from([default] * 7 + [value])


@st.composite
def any_facts(draw):
    flags = [field.name for field in fields(Facts) if field.type is bool]
    stuck = [kind for kind in VerdictKind if kind in SELECTABLE_VERDICTS | rules.NAMED_VERDICTS]
    lease = LeaseFacts(
        action_revokes=draw(st.booleans()),
        key_count=draw(st.sampled_from([1, 1, 1, 1, 11, None])),
        other_keys=draw(rarely((draw(st.sampled_from([INSIDE, OUTSIDE])),), ())),
    )
    chosen = draw(st.lists(st.sampled_from(flags), max_size=4))
    base = draw(st.sampled_from([LEAK, LEAK, LEAK, SESSION]))
    return replace(
        base,
        verdict=draw(st.sampled_from([VerdictKind.LEAKED_LOCK] * 4 + stuck + [None])),
        status=draw(st.sampled_from(["suspect", "blocking"])),
        pending_limit_s=draw(rarely(3600.0)),
        waits_for=draw(rarely(HolderWaits(b"/l/b", draw(st.booleans())))),
        accepted=draw(rarely(ACCEPTED)),
        nearly_declared_by=draw(rarely(b"/l/Job")),
        foreign_limit=draw(rarely(FOREIGN)),
        foreign_kind=draw(rarely(FOREIGN)),
        lease=lease,
        **{name: not getattr(base, name) for name in chosen},
    )


def all_requests():
    """Yield every combination of a scope, a --verdict and the overrides."""
    scopes = [
        {},
        {"names": (LOCK,)},
        {"keys": (KEY,)},
        {"leases": (LEASE,)},
        {"whole_prefix": True},
    ]
    selections = [
        {},
        {"verdicts": SELECTABLE_VERDICTS},
        {"statuses": frozenset({"suspect", "blocking"})},
    ]
    overrides = [{}, {"force": True}, {"outside_keys": True, "max_keys": 20}]
    for scope in scopes:
        for selection in selections:
            yield from (Request(**scope, **selection, **override) for override in overrides)


REQUESTS = list(all_requests())


@examples(2000)
@given(any_facts())
def test_script_is_never_allowed_what_a_prompt_would_not_offer(facts):
    facts = replace(facts, is_beside_dropped=False)  # scripts ignore what memory shows
    for request in REQUESTS:
        if decide(facts, request).outcome is Outcome.ALLOW:
            assert decide(facts, replace(request, caller=Caller.PROMPT)).outcome <= Outcome.ASK
        else:
            assert decide(facts, request).reasons


@examples(2000)
@given(any_facts())
def test_treat_is_never_allowed_what_a_script_is_not(facts):
    treat = Request(caller=Caller.TREAT, keys=(KEY,))
    if decide(replace(facts, treat=TREATABLE), treat).outcome is Outcome.ALLOW:
        assert decide(facts, Request()).outcome is Outcome.ALLOW
        assert facts.is_confirmed_leak


def test_treat_is_allowed_a_confirmed_leak():
    treat = Request(caller=Caller.TREAT, keys=(KEY,))

    assert decide(replace(LEAK, treat=TREATABLE), treat).outcome is Outcome.ALLOW


@examples(2000)
@given(
    any_facts(),
    st.sampled_from(
        [
            {"is_waiter": True},
            {"may_be_waiter": True},
            {"waits_for": HolderWaits(b"/l/b")},
            revoked(INSIDE),  # such as the session's key in another queue, outside a deadlock
        ]
    ),
    st.sampled_from(Caller),
)
def test_waiter_is_deleted_only_by_name_or_with_an_override(facts, waiting, caller):
    facts = replace(facts, key=KEY, **waiting)
    for request in REQUESTS:
        outcome = decide(facts, replace(request, caller=caller)).outcome
        # Under a prefix, a prompt asks about a holder that waits.
        if outcome <= (Outcome.ALLOW if "waits_for" in waiting else Outcome.ASK):
            assert request.is_named or request.force or request.whole_prefix
