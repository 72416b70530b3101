"""The check for changes since the plan, which runs just before a target is remediated."""

from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.leases import FailedSample, LeaseId, LeaseNotFound
from lockdoctor.core.locks.locks import Lock, LockKey, Recipe
from lockdoctor.core.write_policy.reasons import Drift, HolderChanged, KeysUnseen
from lockdoctor.remediation.plan.drift import CurrentState, find_target_changes
from lockdoctor.remediation.plan.model import Target
from lockdoctor.remediation.plan.refusals import (
    KeyAdded,
    KeyGone,
    KeyRecreated,
    KeyRewritten,
    LeaderChangedSince,
    LeaseGoneAlready,
    TtlChanged,
)
from tests.support.factories.plans import ORDERS, a_plan, a_target, an_approved_hold
from tests.support.factories.reports import HOLDER, NOON, a_key, a_lease_sample, a_lock

KEY = a_key()
OTHER = a_key(lease_id=0xA1, create_revision=11)
GONE = LeaseNotFound(lease_id=HOLDER, asked_at=NOON, answered_at=NOON, raft_term=2)


def now(**changed: Any) -> CurrentState:
    """Return the state that `a_target()` was planned in, with the given fields overridden."""
    return CurrentState(
        **{
            "raft_term": 2,
            "lease": a_lease_sample(attached_keys=(KEY.key,)),
            "keys": {KEY.key: KEY},
            "locks": [a_lock()],
            **changed,
        }
    )


def one_key(**fields: Any) -> dict[bytes, LockKey]:
    return {KEY.key: replace(KEY, **fields)}


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        ({"raft_term": 3}, LeaderChangedSince(2, 3)),
        ({"lease": GONE}, LeaseGoneAlready()),
        (
            {"lease": a_lease_sample(granted_ttl_s=30, attached_keys=(KEY.key,))},
            TtlChanged(60, 30),
        ),
        ({"lease": a_lease_sample(attached_keys=None)}, KeysUnseen(None)),
        ({"lease": a_lease_sample(attached_keys=(KEY.key, b"/x"))}, KeyAdded(b"/x")),
        ({"keys": {}}, KeyGone(KEY.key)),
        ({"keys": one_key(create_revision=11)}, KeyRecreated(KEY.key)),
        ({"keys": one_key(mod_revision=11)}, KeyRewritten(KEY.key)),
        ({"keys": one_key(lease_id=LeaseId(5))}, KeyRewritten(KEY.key)),
        ({"locks": [a_lock(holder=OTHER)]}, HolderChanged(ORDERS, OTHER.key)),
        ({"locks": [a_lock(b"/my-lock/other")]}, HolderChanged(ORDERS, None)),
    ],
)
def test_each_change_since_the_plan_is_detected(changed: dict[str, Any], expected: Drift) -> None:
    assert find_target_changes(a_target(), a_plan(), now(**changed)) == (expected,)


@pytest.mark.parametrize(
    ("target", "changed"),
    [
        (a_target(), {"raft_term": None}),
        (a_target(), {"lease": FailedSample(lease_id=HOLDER, reason="denied")}),
        (a_target(Action.RELEASE), {"lease": a_lease_sample(attached_keys=(KEY.key, b"/x"))}),
        (a_target(Action.RELEASE), {"lease": a_lease_sample(attached_keys=None)}),
        (a_target(), {"locks": [replace(a_lock(holder=OTHER), sharers=(KEY,))]}),
        (a_target(), {"locks": [a_lock(recipe=Recipe.GO_ELECTION)]}),
    ],
    ids=[
        "no term",
        "lease not read",
        "another key on the lease",
        "keys not shown",
        "shared hold",
        "an election by now",
    ],
)
def test_differences_irrelevant_to_the_action_are_ignored(
    target: Target, changed: dict[str, Any]
) -> None:
    assert find_target_changes(target, a_plan(), now(**changed)) == ()


def test_revoke_requires_other_keys_on_the_lease_to_be_unchanged() -> None:
    target = a_target(others=(OTHER,))
    lease = a_lease_sample(attached_keys=(KEY.key, OTHER.key))

    assert find_target_changes(target, a_plan(), now(lease=lease)) == (KeyGone(OTHER.key),)
    assert (
        find_target_changes(
            target, a_plan(), now(lease=lease, keys={k.key: k for k in (KEY, OTHER)})
        )
        == ()
    )


def test_waiter_that_became_the_holder_is_a_change() -> None:
    target = a_target(approved_holds=(an_approved_hold(is_holder=False),))

    assert find_target_changes(target, a_plan(), now()) == (HolderChanged(ORDERS, KEY.key),)
    assert (
        find_target_changes(
            target, a_plan(), now(locks=[replace(a_lock(holder=OTHER), waiters=(KEY,))])
        )
        == ()
    )


@pytest.mark.parametrize(("holder", "is_same"), [(b"/my-lock/x", True), (b"/my-lock/x/1", False)])
def test_single_key_lock_is_matched_even_if_its_recipe_changed(
    holder: bytes,
    is_same: bool,  # noqa: FBT001
) -> None:
    """A new lease or sibling key can change the recipe. A queue with that name is another lock."""
    key = a_key(b"/my-lock/x")
    hold = an_approved_hold(b"/my-lock/x", hold=key)
    hold = replace(hold, lock=hold.lock._replace(recipe=Recipe("patroni")))
    lock: Lock = a_lock(b"/my-lock/x", holder=a_key(holder), recipe=Recipe.SINGLE_KEY)
    state = now(lease=a_lease_sample(attached_keys=(key.key,)), keys={key.key: key}, locks=[lock])

    detected = find_target_changes(a_target(approved_holds=(hold,)), a_plan(), state)
    assert detected == (() if is_same else (HolderChanged(b"/my-lock/x", None),))


@pytest.mark.parametrize(
    ("action", "changed", "is_gone"),
    [
        (Action.REVOKE, {"keys": {}, "lease": GONE}, True),
        (Action.REVOKE, {"keys": {}}, False),
        (Action.REVOKE, {"lease": GONE}, False),
        (Action.RELEASE, {"keys": {}}, True),
        (Action.RELEASE, {}, False),
    ],
)
def test_target_is_gone_without_its_keys_and_for_revoke_its_lease(
    action: Action,
    changed: dict[str, Any],
    is_gone: bool,  # noqa: FBT001
) -> None:
    assert now(**changed).is_gone(a_target(action)) is is_gone
