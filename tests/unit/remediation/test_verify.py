"""`--verify`: detecting that a force-released lock leaks again."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.actions import Action
from lockdoctor.errors import ClusterUnreachableError
from tests.support.factories.remediation import (
    ORDERS,
    RemediationFixture,
    key_of,
    run_remediation_scenario,
)


def test_new_holder_with_keepalives_fails_verification() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        fixture.leak()
        treatment = await fixture.treat(await fixture.plan())
        fixture.cluster.at(fixture.clock.now() + 5, fixture.leak)
        (relapse,) = await fixture.watch(treatment, 30.0)

        assert relapse.key in fixture.keys
        assert (relapse.lock, relapse.was_waiting) == (ORDERS, False)
        assert relapse.renewals >= 1
        assert 20 < relapse.held_s <= 25.5
        assert not replace(treatment, relapses=(relapse,)).is_successful

    run_remediation_scenario(scenario)


def test_former_waiter_holding_the_lock_is_reported_but_passes() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        fixture.leak()
        waiter = fixture.leak()
        treatment = await fixture.treat(await fixture.plan())
        (relapse,) = await fixture.watch(treatment, 30.0)

        assert (relapse.lease_id, relapse.was_waiting) == (waiter, True)
        assert replace(treatment, relapses=(relapse,)).is_successful

    run_remediation_scenario(scenario)


def test_busy_free_and_expiring_locks_are_not_reported() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        for name in (b"/l/worked", b"/l/free", b"/l/crashed"):
            fixture.leak(name)
        treatment = await fixture.treat(await fixture.plan())
        worker = fixture.session()
        for second in range(40):
            at = fixture.clock.now() + second
            fixture.cluster.at(at, lambda: fixture.lock(worker, b"/l/worked"))
            fixture.cluster.at(
                at + 0.9, lambda: fixture.cluster.delete(key_of(worker, b"/l/worked"))
            )
        crashed = fixture.leak(b"/l/crashed")
        fixture.cluster.stop_renewing(crashed)

        assert await fixture.watch(treatment, 30.0) == ()

    run_remediation_scenario(scenario)


def test_quarantine_is_not_verified() -> None:
    """A quarantined lock is still held, so there is nothing to verify yet."""

    async def scenario(fixture: RemediationFixture) -> None:
        fixture.leak()
        treatment = await fixture.treat(await fixture.plan(action=Action.QUARANTINE))

        began_at = fixture.clock.now()
        assert await fixture.watch(treatment, 30.0) == ()
        assert fixture.clock.now() - began_at < 1

    run_remediation_scenario(scenario)


def test_unreachable_cluster_stops_and_fails_verification() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        fixture.leak()
        treatment = await fixture.treat(await fixture.plan())
        failure = ClusterUnreachableError("gone")
        fixture.cluster.at(
            fixture.clock.now() + 2, lambda: setattr(fixture.cluster, "unreachable", failure)
        )
        fixture.stop = StopRequest()

        verified = await fixture.verify(treatment, 30.0)

        assert (verified.relapses, verified.stopped, verified.is_successful) == ((), "gone", False)

    run_remediation_scenario(scenario)


def give_up_repeatedly(fixture, seconds):
    """Start one waiter a second, which gives up after 3s."""
    for second in range(seconds):
        lease_id, at = fixture.session(60), fixture.clock.now() + second
        fixture.cluster.at(at, lambda lease_id=lease_id: fixture.lock(lease_id))
        fixture.cluster.at(
            at + 3, lambda lease_id=lease_id: fixture.cluster.delete(key_of(lease_id))
        )


@pytest.mark.parametrize("ttl_s", [9, 600], ids=["keepalive seen", "no keepalive yet"])
def test_next_holder_that_makes_waiters_give_up_fails_verification(ttl_s):
    async def scenario(fixture):
        fixture.leak()
        waiter = fixture.session(ttl_s)
        fixture.lock(waiter)
        treatment = await fixture.treat(await fixture.plan())
        give_up_repeatedly(fixture, 20)
        verified = await fixture.verify(treatment, 30.0)

        (relapse,) = verified.relapses
        assert (relapse.lease_id, relapse.was_waiting, relapse.gave_up) == (waiter, True, 20)
        assert relapse.is_blocking
        assert not verified.is_successful

    run_remediation_scenario(scenario)


@pytest.mark.parametrize(("seconds", "is_fine"), [(8.0, True), (30.0, False)])
def test_patient_waiters_fail_verification_only_beyond_the_hold_limit(seconds, is_fine):
    async def scenario(fixture):
        for _ in range(3):
            fixture.leak()
        verified = await fixture.verify(await fixture.treat(await fixture.plan()), seconds)

        (relapse,) = verified.relapses
        assert (relapse.waiters, relapse.gave_up, verified.is_successful) == (1, 0, is_fine)

    run_remediation_scenario(scenario)


def test_busy_lock_passes_even_if_its_last_holder_was_kept_alive():
    async def scenario(fixture):
        fixture.leak()
        treatment = await fixture.treat(await fixture.plan())
        for turn in range(4):
            lease_id, at = fixture.session(3), fixture.clock.now() + 1 + 8 * turn
            fixture.cluster.at(at, lambda lease_id=lease_id: fixture.lock(lease_id))
            fixture.cluster.at(
                at + 7.9, lambda lease_id=lease_id: fixture.cluster.delete(key_of(lease_id))
            )
        verified = await fixture.verify(treatment, 30.0)

        (lock,) = verified.verified
        assert (lock.ended_holds, lock.is_usual_hold, verified.is_successful) == (3, True, True)

    run_remediation_scenario(scenario)


def test_holder_without_a_keepalive_yet_is_not_a_usual_hold():
    async def scenario(fixture):
        fixture.leak()
        fixture.lock(fixture.session(600))
        verified = await fixture.verify(await fixture.treat(await fixture.plan()), 5.0)

        (lock,) = verified.verified
        assert lock.lease_id is not None
        assert not lock.is_usual_hold

    run_remediation_scenario(scenario)
