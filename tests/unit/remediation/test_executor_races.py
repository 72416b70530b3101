"""Clients that race with a remediation, at every step between the plan and the write."""

from collections.abc import Callable

import pytest

from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.write_policy.reasons import Drift, HolderChanged
from lockdoctor.remediation.plan.model import Selection
from lockdoctor.remediation.plan.refusals import (
    KeyAdded,
    KeyGone,
    KeyRecreated,
    KeyRewritten,
    LeaderChangedSince,
    TtlChanged,
)
from tests.support.factories.remediation import (
    ORDERS,
    REVOKE_ACTIONS,
    RemediationFixture,
    key_of,
    only_result,
    run_remediation_scenario,
)

RELEASE = Selection(action=Action.RELEASE)


def release(fixture: RemediationFixture, lease: LeaseId) -> None:
    """Unlock as the holder."""
    fixture.cluster.delete(key_of(lease))


def release_to_waiter(fixture: RemediationFixture, lease: LeaseId) -> None:
    """Unlock as the holder, passing the lock to a waiter."""
    fixture.leak()
    release(fixture, lease)


def lock_again(fixture: RemediationFixture, lease: LeaseId) -> None:
    """Unlock and lock again, with the same key and lease."""
    release(fixture, lease)
    fixture.lock(lease)


def lock_again_behind_waiter(fixture: RemediationFixture, lease: LeaseId) -> None:
    """Unlock and lock again, after another client has joined the queue."""
    fixture.leak()
    lock_again(fixture, lease)


def write_again(fixture: RemediationFixture, lease: LeaseId) -> None:
    """Update the holder's key."""
    fixture.cluster.put(key_of(lease), b"alive", lease)


def change_lease(fixture: RemediationFixture, lease: LeaseId) -> None:
    """Move the holder's key to another lease."""
    fixture.cluster.put(key_of(lease), b"", fixture.session())


def grant_again(fixture: RemediationFixture, lease: LeaseId) -> None:
    """Revoke the lease, grant its ID again with another TTL, and lock again."""
    fixture.cluster.revoke(lease)
    fixture.cluster.grant(77, lease)
    fixture.lock(lease)


def elect(fixture: RemediationFixture, _: LeaseId) -> None:
    """Elect a new raft leader."""
    fixture.cluster.change_leader()


Race = Callable[[RemediationFixture, LeaseId], None]

RACES: dict[Race, set[type[Drift]]] = {
    release: {KeyGone, HolderChanged},
    release_to_waiter: {KeyGone, HolderChanged},
    lock_again: {KeyRecreated},
    lock_again_behind_waiter: {KeyRecreated, HolderChanged},
    write_again: {KeyRewritten},
    change_lease: {KeyRewritten, HolderChanged},
    grant_again: {TtlChanged, KeyRecreated},
    elect: {LeaderChangedSince},
}
"""The changes that the recheck must detect after each race."""


@pytest.mark.parametrize("action", REVOKE_ACTIONS, ids=lambda action: str(action.value))
@pytest.mark.parametrize("race", RACES)
def test_target_that_changed_since_the_plan_is_not_written_to(race: Race, action: Action) -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        plan = await fixture.plan(action=action)
        race(fixture, leaked)
        keys, leases = fixture.keys, fixture.leases
        treated = only_result(await fixture.treat(plan))

        # Release and quarantine only aim to remove the hold, so an unlock counts as success.
        is_done = race in {release, release_to_waiter} and action is not Action.REVOKE
        assert treated.result is (Result.ALREADY_GONE if is_done else Result.REFUSED)
        assert {type(change) for change in treated.changed} == (set() if is_done else RACES[race])
        assert (fixture.keys, fixture.leases) == (keys, leases)
        assert (fixture.key_writer.steps, fixture.journal.lines) == ([], [])

    run_remediation_scenario(scenario)


def test_key_added_to_the_lease_blocks_revoke_but_not_release() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        plan, release = await fixture.plan(), await fixture.plan(RELEASE)
        fixture.cluster.put(b"/elsewhere", lease_id=leaked)

        treated = only_result(await fixture.treat(plan))

        assert treated.changed == (KeyAdded(b"/elsewhere"),)
        assert only_result(await fixture.treat(release)).result is Result.DONE
        assert fixture.keys == {b"/elsewhere"}

    run_remediation_scenario(scenario)


@pytest.mark.parametrize("action", REVOKE_ACTIONS, ids=lambda action: str(action.value))
@pytest.mark.parametrize("race", [race for race in RACES if race is not elect])
def test_guarded_write_catches_a_race_after_the_recheck(race: Race, action: Action) -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        plan = await fixture.plan(action=action)
        after: list[tuple[set[bytes], set[LeaseId]]] = []
        before = fixture.leases

        def faster(step: str) -> None:
            if step in {"delete", "move"} and not after:
                for_quarantine = fixture.leases - before
                race(fixture, leaked)
                after.append((fixture.keys, fixture.leases - for_quarantine))

        fixture.key_writer.before = faster
        treated = only_result(await fixture.treat(plan))

        assert treated.result in {Result.REFUSED, Result.ALREADY_GONE}
        assert (fixture.keys, fixture.leases) == after[0]
        (entry,) = fixture.journal.entries()
        assert entry.result is treated.result
        assert entry.possibly_deleted_keys == ()

    run_remediation_scenario(scenario)


def test_session_that_relocks_after_the_delete_is_not_revoked() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        plan = await fixture.plan()

        def relock() -> None:
            if not fixture.keys and "delete" in fixture.key_writer.steps:
                fixture.lock(leaked)

        for step in range(1000):  # often enough to land between any two requests
            fixture.cluster.at(fixture.clock.now() + step / 4000, relock)
        treated = only_result(await fixture.treat(plan))

        assert treated.result is Result.PARTLY
        assert treated.changed == (KeyAdded(key_of(leaked)),)
        assert fixture.key_writer.steps == ["delete"]
        assert fixture.keys == {key_of(leaked)}
        (entry,) = fixture.journal.entries()
        assert [key.key for key in entry.possibly_deleted_keys] == [key_of(leaked)]

    run_remediation_scenario(scenario)


def test_key_attached_just_before_the_revoke_is_deleted_with_it() -> None:
    """This race cannot be closed, because etcd has no conditional revoke."""

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        plan = await fixture.plan()

        def last_moment(step: str) -> None:
            if step == "revoke":
                fixture.lock(leaked)

        fixture.key_writer.before = last_moment
        treated = only_result(await fixture.treat(plan))

        assert treated.result is Result.DONE
        assert fixture.keys == set()

    run_remediation_scenario(scenario)


def test_waiter_that_became_the_holder_is_refused() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked, waiter = fixture.leak(), fixture.leak()
        plan = await fixture.plan(leases=(waiter,), force=True)
        fixture.cluster.delete(key_of(leaked))

        treated = only_result(await fixture.treat(plan))

        assert treated.changed == (HolderChanged(ORDERS, key_of(waiter)),)

    run_remediation_scenario(scenario)


@pytest.mark.parametrize("action", REVOKE_ACTIONS, ids=lambda action: str(action.value))
def test_target_that_is_already_gone_succeeds_without_a_journal_entry(action: Action) -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        plan = await fixture.plan(action=action)
        fixture.cluster.revoke(leaked)

        treatment = await fixture.treat(plan)

        assert only_result(treatment).result is Result.ALREADY_GONE
        assert treatment.is_successful
        assert fixture.journal.lines == []

    run_remediation_scenario(scenario)


@pytest.mark.parametrize("unreadable", ["lease", "keys"])
def test_lease_is_not_revoked_if_the_last_read_of_its_keys_fails(unreadable):
    async def scenario(fixture):
        leaked = fixture.leak()
        plan = await fixture.plan()

        def deny(step):
            if step != "delete":
                return
            fixture.cluster.put(b"/data", b"", leaked)
            fixture.cluster.denied_leases = {leaked} if unreadable == "lease" else set()
            fixture.cluster.attached_keys_denied = True

        fixture.key_writer.before = deny
        treated = only_result(await fixture.treat(plan))

        assert (treated.result, fixture.keys) == (Result.PARTLY, {b"/data"})

    run_remediation_scenario(scenario)


def test_key_attached_while_the_other_keys_are_reread_stops_the_revoke() -> None:
    """The lease's key list must be the last read, because only it shows a new key."""

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        fixture.cluster.put(b"/planned", lease_id=leaked)
        plan = await fixture.plan(outside_keys=True)

        def attach(step: str) -> None:
            if step == "key" and "delete" in fixture.key_writer.steps:
                fixture.cluster.put(b"/new", lease_id=leaked)

        fixture.key_writer.before = attach
        treated = only_result(await fixture.treat(plan))

        assert treated.changed == (KeyAdded(b"/new"),)
        assert fixture.keys == {b"/planned", b"/new"}

    run_remediation_scenario(scenario)
