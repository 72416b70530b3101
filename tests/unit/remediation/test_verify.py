"""Whether a leak comes back: the same lock, another lease, renewed."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from lockdoctor.errors import ClusterUnreachableError
from lockdoctor.interfaces import StopRequest
from lockdoctor.locks.actions import Action
from tests.support.factories.remediation import ORDERS, Room, key_of, tell


def test_a_process_that_still_runs_takes_the_lock_again() -> None:
    """A lease that had not waited holds and renews: the leak is back."""

    async def story(room: Room) -> None:
        room.leak()
        treatment = await room.treat(await room.plan())
        room.cluster.at(room.clock.now() + 5, room.leak)
        (relapse,) = await room.watch(treatment, 30.0)

        assert relapse.key in room.keys
        assert (relapse.lock, relapse.was_waiting) == (ORDERS, False)
        assert relapse.renewals >= 1
        assert 20 < relapse.held_s <= 25.5
        assert not replace(treatment, relapses=(relapse,)).is_fine

    tell(story)


def test_a_waiter_that_got_the_lock_may_be_at_work() -> None:
    """It is told, but it is no sign that the leak is back."""

    async def story(room: Room) -> None:
        room.leak()
        waiter = room.leak()
        treatment = await room.treat(await room.plan())
        (relapse,) = await room.watch(treatment, 30.0)

        assert (relapse.lease_id, relapse.was_waiting) == (waiter, True)
        assert replace(treatment, relapses=(relapse,)).is_fine

    tell(story)


def test_workers_that_give_the_lock_back_are_no_relapse() -> None:
    """A lock that changes hands is healthy; so is one that nobody wants, or that is running out."""

    async def story(room: Room) -> None:
        for name in (b"/l/worked", b"/l/free", b"/l/crashed"):
            room.leak(name)
        treatment = await room.treat(await room.plan())
        worker = room.session()
        for second in range(40):
            at = room.clock.now() + second
            room.cluster.at(at, lambda: room.lock(worker, b"/l/worked"))
            room.cluster.at(at + 0.9, lambda: room.cluster.delete(key_of(worker, b"/l/worked")))
        crashed = room.leak(b"/l/crashed")
        room.cluster.stop_renewing(crashed)

        assert await room.watch(treatment, 30.0) == ()

    tell(story)


def test_a_quarantine_is_not_watched() -> None:
    """The lock is still held."""

    async def story(room: Room) -> None:
        room.leak()
        treatment = await room.treat(await room.plan(action=Action.QUARANTINE))

        began_at = room.clock.now()
        assert await room.watch(treatment, 30.0) == ()
        assert room.clock.now() - began_at < 1

    tell(story)


def test_a_cluster_that_fails_ends_the_watch() -> None:
    """What was done is done; the watch tells what it saw, and why it ended."""

    async def story(room: Room) -> None:
        room.leak()
        treatment = await room.treat(await room.plan())
        failure = ClusterUnreachableError("gone")
        room.cluster.at(room.clock.now() + 2, lambda: setattr(room.cluster, "unreachable", failure))
        room.stop = StopRequest()

        verified = await room.verify(treatment, 30.0)

        assert (verified.relapses, verified.stopped, verified.is_fine) == ((), "gone", False)

    tell(story)


def give_up_repeatedly(room, seconds):
    """Start one waiter a second, which gives up after 3s."""
    for second in range(seconds):
        lease_id, at = room.session(60), room.clock.now() + second
        room.cluster.at(at, lambda lease_id=lease_id: room.lock(lease_id))
        room.cluster.at(at + 3, lambda lease_id=lease_id: room.cluster.delete(key_of(lease_id)))


@pytest.mark.parametrize("ttl_s", [9, 600], ids=["keepalive seen", "no keepalive yet"])
def test_the_next_request_leaks_the_lock_again(ttl_s):
    async def story(room):
        room.leak()
        waiter = room.session(ttl_s)
        room.lock(waiter)
        treatment = await room.treat(await room.plan())
        give_up_repeatedly(room, 20)
        verified = await room.verify(treatment, 30.0)

        (relapse,) = verified.relapses
        assert (relapse.lease_id, relapse.was_waiting, relapse.gave_up) == (waiter, True, 20)
        assert relapse.is_blocking
        assert not verified.is_fine

    tell(story)


@pytest.mark.parametrize(("seconds", "is_fine"), [(8.0, True), (30.0, False)])
def test_patient_waiters_fail_the_verification_only_beyond_the_limit(seconds, is_fine):
    async def story(room):
        for _ in range(3):
            room.leak()
        verified = await room.verify(await room.treat(await room.plan()), seconds)

        (relapse,) = verified.relapses
        assert (relapse.waiters, relapse.gave_up, verified.is_fine) == (1, 0, is_fine)

    tell(story)


def test_a_busy_lock_is_fine_although_its_last_holder_was_kept_alive():
    async def story(room):
        room.leak()
        treatment = await room.treat(await room.plan())
        for turn in range(4):
            lease_id, at = room.session(3), room.clock.now() + 1 + 8 * turn
            room.cluster.at(at, lambda lease_id=lease_id: room.lock(lease_id))
            room.cluster.at(
                at + 7.9, lambda lease_id=lease_id: room.cluster.delete(key_of(lease_id))
            )
        verified = await room.verify(treatment, 30.0)

        (lock,) = verified.verified
        assert (lock.ended_holds, lock.is_usual_hold, verified.is_fine) == (3, True, True)

    tell(story)


def test_a_holder_without_a_keepalive_yet_is_not_called_ok():
    async def story(room):
        room.leak()
        room.lock(room.session(600))
        verified = await room.verify(await room.treat(await room.plan()), 5.0)

        (lock,) = verified.verified
        assert lock.lease_id is not None
        assert not lock.is_usual_hold

    tell(story)
