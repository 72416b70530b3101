"""Planning: which locks in a report become targets, and why the others are refused."""

from datetime import date
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.queue import HolderWaits
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.leases import FailedSample, LeaseId, LeaseNotFound
from lockdoctor.core.locks.locks import Basis, Kind, Recipe
from lockdoctor.core.locks.recipes.declaration import parse_user_recipe
from lockdoctor.core.locks.recipes.registry import load_built_in_recipes
from lockdoctor.core.model.verdict import Accepted, Confidence, VerdictKind
from lockdoctor.core.write_policy.reasons import (
    AcceptedFinding,
    HolderIsWaiting,
    KeysUnseen,
    KeysUnseenNeedHow,
    KindUnknown,
    NotFlagged,
    QueuePositionLost,
    RefusalReason,
    UnselectedKeys,
)
from lockdoctor.core.write_policy.request import SELECTABLE_VERDICTS
from lockdoctor.core.write_policy.rules import NAMED_VERDICTS
from lockdoctor.remediation.plan.drift import CurrentState, find_target_changes
from lockdoctor.remediation.plan.model import (
    ApprovedHold,
    Doubt,
    Selection,
    Target,
    count_by_verdict,
)
from lockdoctor.remediation.plan.refusals import KeyGone, KeyRecreated, LeaseGoneAlready
from lockdoctor.remediation.plan.selection import select_candidates
from tests.support.factories.plans import a_plan, a_target
from tests.support.factories.reports import (
    HOLDER,
    NOON,
    a_key,
    a_lease_sample,
    a_lock,
    a_lock_report,
    a_report,
    a_verdict,
)
from tests.support.remediation.planning import planned, reasons, the_candidate

ETERNAL = Selection(verdicts=frozenset({VerdictKind.ETERNAL_LOCK}))


def test_leaked_holder_is_planned_with_queue_and_evidence_but_no_value() -> None:
    """The value is left out because it may be a secret."""
    lock = a_lock(holder=a_key(value=b"secret"), waiters=2)
    target = planned(the_candidate(a_lock_report(lock)))

    assert isinstance(target, Target)
    assert (target.action, target.lease_id, target.granted_ttl_s) == (Action.RELEASE, HOLDER, 60)
    (approved_hold,) = target.approved_holds
    assert approved_hold == ApprovedHold(
        lock=lock.id,
        hold=replace(a_key(), value_size=len(b"secret")),
        is_holder=True,
        held_at_least_s=45.2,
        waiters=2,
        next_key=lock.waiters[0].key,
        status="leaked",
        doubts=(Doubt.LEADER,),
    )
    assert (target.verdict, target.confidence, target.held_at_least_s) == (
        VerdictKind.LEAKED_LOCK,
        Confidence.PROVEN,
        45.2,
    )
    assert target.evidence == tuple(item.sentence() for item in a_verdict(lock=lock).evidence)


@pytest.mark.parametrize(
    "kind", [kind for kind in VerdictKind if kind not in {VerdictKind.LEAKED_LOCK, *NAMED_VERDICTS}]
)
def test_other_verdicts_are_not_selected_and_need_force_when_named(kind: VerdictKind) -> None:
    report = a_report(a_lock_report(a_lock(), a_verdict(kind)))

    assert select_candidates(report, Selection()).candidates == []
    for named in (Selection(leases=(HOLDER,)), Selection(keys=(a_key().key,))):
        (candidate,) = select_candidates(report, named).candidates
        (reason,) = reasons(planned(candidate, named))
        assert (type(reason), reason.verdict) == (NotFlagged, kind)
        assert isinstance(planned(candidate, replace(named, force=True)), Target)


CERTAIN = {basis for basis in Basis if basis.is_certain}


@pytest.mark.parametrize("basis", list(Basis))
def test_script_needs_a_certain_kind_however_it_selects_a_leak(basis: Basis) -> None:
    lock = a_lock(kind=Kind.UNKNOWN if basis is Basis.UNKNOWN else Kind.LOCK, basis=basis)
    report = a_report(a_lock_report(lock, a_verdict(lock=lock)))
    named = (Selection(keys=(a_key().key,)), Selection(leases=(HOLDER,)))

    for selection in (Selection(), *named, Selection(whole_prefix=True)):
        candidates = select_candidates(report, selection).candidates
        plans = [planned(candidate, selection) for candidate in candidates]
        assert any(isinstance(plan, Target) for plan in plans) is (basis in CERTAIN)


@pytest.mark.parametrize("kind", [kind for kind in VerdictKind if kind in SELECTABLE_VERDICTS])
@pytest.mark.parametrize("basis", list(Basis))
def test_selection_by_verdict_requires_certain_kind(basis: Basis, kind: VerdictKind) -> None:
    lock = a_lock(kind=Kind.UNKNOWN if basis is Basis.UNKNOWN else Kind.LOCK, basis=basis)
    report = a_report(a_lock_report(lock, a_verdict(kind, lock=lock)))
    wanted = Selection(verdicts=frozenset({kind}))
    plans = [
        planned(candidate, wanted) for candidate in select_candidates(report, wanted).candidates
    ]

    assert any(isinstance(plan, Target) for plan in plans) is (basis in CERTAIN)
    if basis is Basis.LIKELY:
        assert not count_by_verdict(select_candidates(report, Selection()).left_alone)


def test_locks_with_unselected_verdict_are_counted() -> None:
    """The count lets an empty plan tell the user which --verdict to add."""
    suspected = a_lock_report(a_lock(), a_verdict(VerdictKind.SUSPECTED_LEAK))
    healthy = a_lock_report(a_lock(b"/my-lock/b"), a_verdict(VerdictKind.HEALTHY))
    report = a_report(suspected, healthy)

    assert count_by_verdict(select_candidates(report, Selection()).left_alone) == {
        VerdictKind.SUSPECTED_LEAK: 1
    }
    assert not select_candidates(
        report, Selection(verdicts=frozenset(SELECTABLE_VERDICTS))
    ).left_alone
    assert not select_candidates(report, Selection(leases=(HOLDER,))).left_alone


def test_leaseless_waiter_is_selected_only_by_name_and_never_selects_the_holder() -> None:
    waiting = a_key(b"/my-lock/orders/694d7a1b2c3d4e5f", lease_id=0, create_revision=20)
    lock = replace(a_lock(), waiters=(waiting,))
    verdict = a_verdict(VerdictKind.ETERNAL_LOCK, lock=lock, key=waiting.key, leases=())
    report, named = a_lock_report(lock, verdict), replace(ETERNAL, keys=(waiting.key,))
    target = planned(the_candidate(report, selection=named), named)

    assert select_candidates(a_report(report), ETERNAL).candidates == []
    assert isinstance(target, Target)
    assert (target.action, target.holds) == (Action.RELEASE, (waiting,))
    assert not target.approved_holds[0].is_holder


@pytest.mark.parametrize("kind", list(VerdictKind))
def test_key_of_unknown_kind_is_refused_until_kind_is_configured(kind: VerdictKind) -> None:
    key = a_key(b"/my-lock/x")
    lock = a_lock(b"/my-lock/x", holder=key, recipe=Recipe.SINGLE_KEY, kind=Kind.UNKNOWN)
    named = Selection(keys=(key.key,), verdicts=frozenset(SELECTABLE_VERDICTS), force=True)
    for selection in (named, replace(named, keys=(), whole_prefix=True)):
        guessed = the_candidate(
            a_lock_report(lock, a_verdict(kind, lock=lock)), selection=selection
        )
        configured = replace(lock, kind=Kind.LOCK, basis=Basis.POLICY)
        known = the_candidate(
            a_lock_report(configured, a_verdict(kind, lock=configured)), selection=selection
        )

        assert reasons(planned(guessed, selection)) == (KindUnknown(key.key),)
        assert isinstance(planned(known, selection), Target)


def test_unknown_key_on_named_lease_is_deleted_only_with_force() -> None:
    data = a_key(b"/my-lock/x")
    guess = a_lock(b"/my-lock/x", holder=data, recipe=Recipe.LEASED_KEY, kind=Kind.UNKNOWN)
    named = Selection(leases=(HOLDER,), action=Action.REVOKE)
    reports = (a_lock_report(guess, a_verdict(VerdictKind.UNDETERMINED, lock=guess)),)
    candidate = the_candidate(a_lock_report(), *reports, selection=named)
    keys = (a_key(), data)

    assert [contender.queued.key for contender in candidate.contenders] == [a_key()]
    assert reasons(planned(candidate, named, keys=keys)) == (UnselectedKeys(1, data.key),)
    target = planned(candidate, replace(named, force=True), keys=keys)
    assert isinstance(target, Target)
    assert target.others == (data,)


@pytest.mark.parametrize("kind", [Kind.UNKNOWN, Kind.REGISTRATION])
def test_foreign_key_that_blocks_a_queue_is_refused(kind: Kind) -> None:
    """Data stored under a mutex's prefix must not be deleted just because it blocks the mutex."""
    key = a_key(b"/my-lock/orders/config", lease_id=0, create_revision=1)
    lock = a_lock(holder=key, waiters=1, foreign_holder=True, foreign_kind=kind)
    verdict = a_verdict(VerdictKind.ETERNAL_LOCK, lock=lock)
    candidate = the_candidate(a_lock_report(lock, verdict), selection=ETERNAL)

    assert reasons(planned(candidate, ETERNAL)) == (KindUnknown(key.key),)


def test_accepted_finding_is_not_selected_and_is_refused_when_named() -> None:
    accepted = replace(a_verdict(), accepted=Accepted(until=date(2026, 12, 31), reason="known"))
    report = a_report(a_lock_report(a_lock(), accepted))
    named = Selection(leases=(HOLDER,))
    (candidate,) = select_candidates(report, named).candidates

    assert select_candidates(report, Selection()).candidates == []
    assert reasons(planned(candidate, named)) == (AcceptedFinding("2026-12-31", "known"),)


def test_holder_waiting_for_another_lock_is_refused() -> None:
    stuck = replace(a_lock_report(a_lock(), a_verdict()), waits_for=HolderWaits(b"/my-lock/first"))
    candidate = the_candidate(stuck)

    assert reasons(planned(candidate)) == (HolderIsWaiting(b"/my-lock/first"),)


@pytest.mark.parametrize("recipe", [Recipe.RW_MUTEX, Recipe.VITESS, Recipe("vitess-election")])
def test_queue_ordered_by_mod_revision_refuses_quarantine(recipe: Recipe) -> None:
    """A quarantine rewrites the key, which would move it to the back of the queue."""
    candidate = the_candidate(a_lock_report(a_lock(recipe=recipe)))

    quarantine = planned(candidate, Selection(action=Action.QUARANTINE))
    assert reasons(quarantine) == (QueuePositionLost(),)
    assert isinstance(planned(candidate, Selection(action=Action.RELEASE)), Target)


def test_custom_recipe_allows_quarantine_only_if_ordered_by_create_revision() -> None:
    table = {"name": "own-queue", "match": "/my-lock/{lock}/{lease:hex}", "kind": "lock"}
    lock = a_lock(recipe=Recipe("own-queue"), kind=Kind.LOCK)
    candidate = the_candidate(a_lock_report(lock))
    for holder, is_planned in (("lowest-create-revision", True), ("lowest-mod-revision", False)):
        recipe = parse_user_recipe(table | {"holder": holder}, ())
        quarantine = Selection(action=Action.QUARANTINE)
        outcome = planned(
            candidate, quarantine, registry=load_built_in_recipes().with_user_recipes((recipe,))
        )
        assert isinstance(outcome, Target) is is_planned


def test_shared_holder_is_planned_without_a_next_holder() -> None:
    reader = a_key(b"/my-lock/rw/read/1", lease_id=0xB1, create_revision=11)
    lock = replace(a_lock(waiters=1), sharers=(reader,))
    named = Selection(leases=(LeaseId(0xB1),), force=True)
    target = planned(the_candidate(a_lock_report(lock), selection=named), named)

    assert isinstance(target, Target)
    (approved_hold,) = target.approved_holds
    assert (approved_hold.is_holder, approved_hold.waiters, approved_hold.next_key) == (
        True,
        1,
        None,
    )


def test_key_in_two_queues_is_selected_once_for_its_own_lock() -> None:
    nested_key = a_key(lock=b"/my-lock/orders/part", create_revision=5)
    own = a_lock(b"/my-lock/orders/part", holder=nested_key)
    other = a_lock(holder=nested_key, waiters=1, foreign_holder=True, foreign_kind=Kind.LOCK)
    reports = a_lock_report(other, a_verdict(lock=other)), a_lock_report(own, a_verdict(lock=own))
    for selection in (Selection(), Selection(keys=(nested_key.key,)), Selection(leases=(HOLDER,))):
        (contender,) = the_candidate(*reports, selection=selection).contenders
        assert contender.queued.report.lock.name == b"/my-lock/orders/part"


def test_holder_is_ordered_before_its_waiters() -> None:
    lock = a_lock(waiters=2)
    waiters = [waiter.lease_id for waiter in lock.waiters]
    named = Selection(leases=(waiters[1], HOLDER, waiters[0]))
    selected = select_candidates(a_report(a_lock_report(lock)), named)

    assert [candidate.lease_id for candidate in selected.candidates] == [HOLDER, *waiters]
    forced = replace(named, action=Action.REVOKE, force=True)
    targets = [planned(candidate, forced) for candidate in selected.candidates]
    assert [
        (hold.is_holder, hold.waiters, hold.next_key, hold.lock)
        for target in targets
        if isinstance(target, Target)
        for hold in target.approved_holds
    ] == [
        (True, 2, lock.waiters[0].key, lock.id),
        (False, 1, None, lock.id),
        (False, 0, None, lock.id),
    ]


@pytest.mark.parametrize(
    ("lease", "reason"),
    [
        (
            LeaseNotFound(lease_id=HOLDER, asked_at=NOON, answered_at=NOON, raft_term=2),
            LeaseGoneAlready(),
        ),
        (FailedSample(lease_id=HOLDER, reason="denied"), KeysUnseen("denied")),
        (
            a_lease_sample(attached_keys=None),
            KeysUnseenNeedHow(None),
        ),
    ],
)
def test_expired_or_unreadable_lease_is_refused(lease: Any, reason: RefusalReason) -> None:
    keys = () if isinstance(lease, LeaseNotFound) else (a_key(),)

    assert reasons(planned(the_candidate(a_lock_report()), lease=lease, keys=keys)) == (reason,)


def test_key_deleted_or_recreated_since_the_scan_is_refused() -> None:
    candidate = the_candidate(a_lock_report())
    recreated = a_key(create_revision=99)

    assert reasons(planned(candidate, keys=())) == (KeyGone(recreated.key),)
    assert reasons(planned(candidate, keys=(recreated,))) == (KeyRecreated(recreated.key),)


def test_unchanged_target_has_no_changes() -> None:
    target, lock = a_target(), a_lock()
    now = CurrentState(
        raft_term=2,
        lease=a_lease_sample(attached_keys=(a_key().key,)),
        keys={a_key().key: a_key()},
        locks=[lock],
    )

    assert find_target_changes(target, a_plan(target), now) == ()
    assert not now.is_gone(target)
