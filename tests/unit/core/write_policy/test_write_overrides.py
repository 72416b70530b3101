"""A flag or a name widens a write only as far as it says."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.write_policy.facts import CycleFound, Facts, LeaseFacts, OtherKey, Role
from lockdoctor.core.write_policy.request import Caller, Request
from lockdoctor.core.write_policy.rules import Outcome, decide
from lockdoctor.core.write_policy.write import asks_about_each_lock, choose_write

LEASE = LeaseId(7)
LEAK = Facts(
    key=b"/l/job/7", lock=b"/l/job", lease_id=LEASE, verdict=VerdictKind.LEAKED_LOCK, is_proven=True
)
BY_NAME = Request(caller=Caller.PROMPT, names=(LEAK.lock,))


@pytest.mark.parametrize("is_outside", [True, False])
@pytest.mark.parametrize("flag", ["force", "outside_keys"])
def test_products_key_needs_the_override_for_where_it_is(flag, is_outside):
    product = OtherKey(b"/service/main/leader", is_outside, Role.PRODUCT)
    request = replace(BY_NAME, action=Action.REVOKE, **{flag: True})

    write = choose_write([LEAK], LeaseFacts(key_count=2, other_keys=(product,)), request)

    is_overridden = flag == ("outside_keys" if is_outside else "force")
    assert write.outcome is (Outcome.ALLOW if is_overridden else Outcome.REFUSE)


@pytest.mark.parametrize("cycle", [{}, {"is_in_cycle": True}, {"cycle_search": CycleFound({})}])
def test_named_locks_of_a_session_share_one_question_unless_one_is_in_a_cycle(cycle):
    assert asks_about_each_lock(Outcome.ASK, [LEAK, replace(LEAK, **cycle)], BY_NAME) is bool(cycle)


@pytest.mark.parametrize(("caller", "outcome"), [("PROMPT", "ASK"), ("SCRIPT", "REFUSE")])
@pytest.mark.parametrize("is_in_leak", [True, False])
def test_named_keyless_lease_must_itself_be_part_of_the_leak(caller, outcome, is_in_leak):
    facts = Facts(
        lease_id=LEASE,
        has_session_leak=True,
        is_in_session_leak=is_in_leak,
        is_over_idle_limit=True,
    )

    decision = decide(facts, Request(caller=Caller[caller], leases=(LEASE,)))

    assert decision.outcome is (Outcome.ALLOW if is_in_leak else Outcome[outcome])
