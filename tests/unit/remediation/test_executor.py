"""Planning and executing a remediation on a fake cluster."""

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.locks.locks import Recipe
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.write_policy.reasons import (
    KeysUnseen,
    LeaseNotForced,
    NotFlagged,
    OutsideKeys,
    TooManyKeys,
    UnselectedKeys,
)
from lockdoctor.remediation.plan.model import Selection
from lockdoctor.remediation.plan.refusals import KeyGone, LeaseGoneAlready, NotFound
from tests.support.factories.remediation import (
    ORDERS,
    RemediationFixture,
    key_of,
    only_result,
    run_remediation_scenario,
)

RELEASE = Selection(action=Action.RELEASE)
QUARANTINE = Selection(action=Action.QUARANTINE)


def test_revoking_leaked_holder_passes_the_lock_to_the_next_waiter() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked, waiter, last = fixture.leak(), fixture.leak(), fixture.leak()
        plan = await fixture.plan()

        (target,) = plan.targets
        (approved_hold,) = target.approved_holds
        assert (target.lease_id, target.verdict) == (leaked, VerdictKind.LEAKED_LOCK)
        assert (approved_hold.waiters, approved_hold.next_key) == (2, key_of(waiter))
        assert any("kept alive" in sentence for sentence in target.evidence)
        assert fixture.key_writer.steps == []

        treatment = await fixture.treat(plan)

        treated = only_result(treatment)
        assert treatment.is_successful
        assert treated.result is Result.DONE
        assert fixture.key_writer.steps == ["delete", "revoke"]
        assert fixture.keys == {key_of(waiter), key_of(last)}
        assert leaked not in fixture.leases
        (queue,) = treated.queues
        assert (queue.holder, queue.lease_id, queue.was_waiting) == (key_of(waiter), waiter, True)
        assert treated.took_s > 0

    run_remediation_scenario(scenario)


def test_release_deletes_the_lock_key_and_keeps_the_lease() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        fixture.cluster.put(b"/elsewhere", lease_id=leaked)
        treated = only_result(await fixture.treat(await fixture.plan(RELEASE)))

        assert treated.result is Result.DONE
        assert (fixture.keys, leaked in fixture.leases) == ({b"/elsewhere"}, True)
        assert [queue.holder for queue in treated.queues] == [None]

    run_remediation_scenario(scenario)


def test_quarantine_keeps_queue_position_until_its_lease_expires() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked, waiter = fixture.leak(), fixture.leak()
        plan = await fixture.plan(QUARANTINE, quarantine_s=60)
        treated = only_result(await fixture.treat(plan))

        assert treated.result is Result.DONE
        assert treated.undo_until is not None
        assert 59 <= treated.undo_until - fixture.clock.now() <= 60
        assert fixture.keys == {key_of(leaked), key_of(waiter)}
        held = await fixture.key_writer.key(key_of(leaked))
        assert held is not None
        assert held.create_revision == plan.targets[0].holds[0].create_revision
        assert held.lease_id not in {leaked, waiter}

        await fixture.clock.sleep(62)
        assert await fixture.key_writer.key(key_of(leaked)) is None
        assert leaked in fixture.leases

    run_remediation_scenario(scenario)


def test_undo_moves_quarantined_key_back_to_its_lease() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        fixture.leak()
        treated = only_result(await fixture.treat(await fixture.plan(QUARANTINE)))
        assert treated.entry_id is not None

        undone = await fixture.undo(treated.entry_id)
        again = await fixture.undo(treated.entry_id)

        assert (undone.result, again.result) == (Result.DONE, Result.ALREADY_GONE)
        await fixture.clock.sleep(120)
        held = await fixture.key_writer.key(key_of(leaked))
        assert held is not None
        assert held.lease_id == leaked
        assert [entry.intent.action for entry in fixture.journal.entries()] == [
            Action.QUARANTINE,
            Action.UNDO,
        ]

    run_remediation_scenario(scenario)


def test_undo_is_refused_once_the_old_lease_or_the_key_is_gone() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        treated = only_result(await fixture.treat(await fixture.plan(QUARANTINE)))
        assert treated.entry_id is not None
        fixture.cluster.revoke(leaked)
        early = await fixture.undo(treated.entry_id)
        await fixture.clock.sleep(62)
        late = await fixture.undo(treated.entry_id)

        assert (early.result, early.changed) == (Result.REFUSED, (LeaseGoneAlready(),))
        assert (late.result, late.changed) == (Result.REFUSED, (KeyGone(key_of(leaked)),))

    run_remediation_scenario(scenario)


def test_leaseless_key_is_released_when_its_verdict_is_selected() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        key = fixture.cluster.put(ORDERS + b"/694d7a1b2c3d4e5f")
        waiter = fixture.lock(fixture.session())
        unnamed = await fixture.plan(keys=(key.key,))
        plan = await fixture.plan(verdicts=frozenset({VerdictKind.ETERNAL_LOCK}))

        assert unnamed.refused[0].reasons == (NotFlagged(VerdictKind.ETERNAL_LOCK, "no-lease"),)
        assert plan.targets[0].action is Action.RELEASE
        assert only_result(await fixture.treat(plan)).result is Result.DONE
        assert fixture.keys == {waiter.key}

    run_remediation_scenario(scenario)


@pytest.mark.parametrize("waits", [True, False])
def test_eternal_lock_is_released_whether_or_not_its_waiter_left(
    waits: bool,  # noqa: FBT001
) -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        key = fixture.cluster.put(ORDERS + b"/694d7a1b2c3d4e5f")
        waiter = fixture.lock(fixture.session())
        plan = await fixture.plan(verdicts=frozenset({VerdictKind.ETERNAL_LOCK}))
        if not waits:
            fixture.cluster.delete(waiter.key)

        assert only_result(await fixture.treat(plan)).result is Result.DONE
        assert key.key not in fixture.keys

    run_remediation_scenario(scenario)


def test_leaseless_patroni_leader_can_be_released() -> None:
    """The recheck must find the lock, although the key alone does not identify Patroni."""

    async def scenario(fixture: RemediationFixture) -> None:
        member = b'{"conn_url": "postgres://b", "api_url": "http://b"}'
        fixture.cluster.put(b"/l/pg/leader", b"node-a")
        fixture.cluster.put(b"/l/pg/config", b"{}")
        fixture.cluster.put(b"/l/pg/members/node-b", member, fixture.session())
        plan = await fixture.plan(
            keys=(b"/l/pg/leader",), verdicts=frozenset({VerdictKind.ETERNAL_LOCK})
        )

        assert [approved_hold.lock.recipe for approved_hold in plan.targets[0].approved_holds] == [
            Recipe("patroni")
        ]
        assert only_result(await fixture.treat(plan)).result is Result.DONE
        assert fixture.keys == {b"/l/pg/config", b"/l/pg/members/node-b"}

    run_remediation_scenario(scenario)


def test_undo_leaves_a_leaseless_key_without_a_lease() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        key = fixture.cluster.put(ORDERS + b"/694d7a1b2c3d4e5f")
        fixture.lock(fixture.session())
        verdicts = frozenset({VerdictKind.ETERNAL_LOCK})
        treated = only_result(
            await fixture.treat(await fixture.plan(QUARANTINE, verdicts=verdicts))
        )
        assert treated.entry_id is not None

        assert (await fixture.undo(treated.entry_id)).result is Result.DONE
        back = await fixture.key_writer.key(key.key)
        assert back is not None
        assert (back.lease_id, back.create_revision) == (NO_LEASE, key.create_revision)

    run_remediation_scenario(scenario)


REASONS: list[
    tuple[dict[str, Any], Callable[[RemediationFixture, LeaseId], object], type, dict[str, Any]]
] = [
    (
        {},
        lambda fixture, lease: fixture.cluster.put(b"/elsewhere", lease_id=lease),
        OutsideKeys,
        {"outside_keys": True},
    ),
    (
        {},
        lambda fixture, lease: fixture.lock(lease, b"/l/another"),
        UnselectedKeys,
        {"force": True},
    ),
    (
        {"max_keys": 1, "outside_keys": True},
        lambda fixture, lease: fixture.cluster.put(b"/elsewhere", lease_id=lease),
        TooManyKeys,
        {"max_keys": 2},
    ),
]


@pytest.mark.parametrize(("flags", "more", "reason", "named"), REASONS)
def test_each_refusal_is_overridden_by_its_flag(
    flags: dict[str, Any],
    more: Callable[[RemediationFixture, LeaseId], object],
    reason: type,
    named: dict[str, Any],
) -> None:
    """A release needs no flag, because it deletes only the lock key."""

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        more(fixture, leaked)
        for second in range(300):  # the session's second lock is busy, and never held for long
            at = fixture.clock.now() + second + 0.7
            fixture.cluster.at(at, lambda: fixture.cluster.delete(b"/l/another/%x" % leaked))
            fixture.cluster.at(at + 0.01, lambda: more(fixture, leaked))
        refused = await fixture.plan(**flags)
        planned = await fixture.plan(**{**flags, **named})
        release = await fixture.plan(RELEASE)

        assert [type(refusal_reason) for refusal_reason in refused.refused[0].reasons] == [reason]
        assert refused.targets == ()
        assert [len(target.others) for target in planned.targets] == [1]
        assert [target.others for target in release.targets] == [()]

    run_remediation_scenario(scenario)


def test_unreadable_attached_keys_allow_release_but_not_revoke() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        fixture.leak()
        fixture.cluster.attached_keys_denied = True

        plan = await fixture.plan()

        assert isinstance(plan.refused[0].reasons[0], KeysUnseen)
        assert len((await fixture.plan(RELEASE)).targets) == 1

    run_remediation_scenario(scenario)


def test_named_lease_or_key_that_is_not_leaked_is_refused() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        fixture.leak()
        waiter, leader, stranger = fixture.leak(), fixture.session(), fixture.session()
        fixture.cluster.put(b"/l/election/%x" % leader, b"candidate", leader)
        fixture.cluster.put(b"/elsewhere", lease_id=stranger)

        plan = await fixture.plan(leases=(waiter, leader, stranger), keys=(b"/l/nothing",))

        assert plan.targets == ()
        reasons = {refusal.lease_id: refusal.reasons for refusal in plan.refused}
        assert reasons[waiter] == (NotFlagged(None, "waiting"),)
        assert reasons[leader] == (
            NotFlagged(VerdictKind.HEALTHY, "leader"),
            LeaseNotForced((b"/l/election",)),
        )
        assert reasons[stranger] == (NotFound(1),)
        assert reasons[NO_LEASE] == (NotFound(None),)

        forced = await fixture.plan(leases=(waiter, leader, stranger), force=True)
        assert [target.lease_id for target in forced.targets] == [waiter, leader]
        assert [target.approved_holds[0].is_holder for target in forced.targets] == [False, True]

    run_remediation_scenario(scenario)


def test_oldest_holds_are_planned_up_to_max() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leases = [fixture.leak(b"/l/%d" % n) for n in (3, 1, 2)]

        plan = await fixture.plan(max_targets=2)

        assert [target.lease_id for target in plan.targets] == leases[:2]
        assert plan.beyond_most == 1

    run_remediation_scenario(scenario)


def test_young_hold_is_counted_or_refused_if_named() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()

        left = await fixture.plan(min_held_s=3600)
        named = await fixture.plan(min_held_s=3600, leases=(leaked,))

        assert (left.targets, left.too_young) == ((), 1)
        assert (named.targets, len(named.refused)) == ((), 1)

    run_remediation_scenario(scenario)


def test_two_locks_of_one_session_are_one_target() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        lease = fixture.leak(b"/l/a")
        fixture.lock(lease, b"/l/b")
        plan = await fixture.plan()

        assert [len(target.approved_holds) for target in plan.targets] == [2]
        assert only_result(await fixture.treat(plan)).result is Result.DONE
        assert fixture.keys == set()

    run_remediation_scenario(scenario)


def test_many_keys_are_deleted_in_batches_before_the_revoke() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        lease = fixture.session()
        for n in range(90):
            fixture.lock(lease, b"/l/%d" % n)
        plan = await fixture.plan(max_keys=100)

        assert only_result(await fixture.treat(plan)).result is Result.DONE
        assert fixture.key_writer.steps == ["delete"] * 3 + ["revoke"]
        assert fixture.keys == set()

    run_remediation_scenario(scenario)


def test_session_leak_is_revoked_except_for_leases_with_keys() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        for n in range(60):
            fixture.cluster.at(fixture.clock.now() + n / 5, fixture.session)
        in_use = fixture.leak(b"/l/other")
        plan = await fixture.plan(sessions=True, force=True, max_targets=100, prefixes=())

        assert len(plan.targets) > 10
        assert in_use not in {target.lease_id for target in plan.targets}
        treatment = await fixture.treat(plan)
        assert treatment.is_successful
        assert in_use in fixture.leases

    run_remediation_scenario(scenario)


def test_idle_sessions_are_revoked_only_with_force() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        pooled = [fixture.session() for _ in range(3)]

        plan = await fixture.plan(sessions=True)
        named = await fixture.plan(leases=(pooled[0],))
        forced = await fixture.plan(sessions=True, force=True)
        release = await fixture.plan(RELEASE, leases=(pooled[0],))

        assert (plan.targets, plan.refused) == ((), ())
        assert named.refused[0].reasons == (NotFlagged(VerdictKind.IDLE_SESSION),)
        assert [target.lease_id for target in forced.targets] == pooled
        assert (release.targets, len(release.refused)) == ((), 1)

    run_remediation_scenario(scenario)


def test_session_that_gave_up_and_is_used_again_is_not_planned_even_when_named() -> None:
    """A pool legitimately keeps the session of a waiter that gave up."""

    async def scenario(fixture: RemediationFixture) -> None:
        def waits(session: LeaseId) -> None:
            key = b"/l/orders/%x" % session
            fixture.cluster.put(key, lease_id=session)
            fixture.cluster.at(fixture.clock.now() + 3.0, partial(fixture.cluster.delete, key))

        fixture.leak(b"/l/orders")
        session = fixture.session()
        waits(session)
        plan = await fixture.plan(sessions=True)
        waits(session)
        named = await fixture.plan(sessions=True, leases=(session,))

        assert plan.targets == ()
        assert named.refused[0].reasons == (NotFlagged(VerdictKind.IDLE_SESSION),)

    run_remediation_scenario(scenario)
