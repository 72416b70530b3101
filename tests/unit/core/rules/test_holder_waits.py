"""When a session's wait for another lock counts, and which lock is named."""

import pytest

from lockdoctor.core.evidence.queue import HolderWaits
from lockdoctor.core.rules.holder_waits import TimedQueue, Waits
from tests.support.factories.reports import a_key, a_lock

WORKER = 0xA1


def awaited(name=b"/stock", *, held_s=0.0, waited_s=0.0, limit_s=None, looks_leaked=False):
    """Return a lock for which the worker waits."""
    lock = a_lock(name, waiters=1)
    return TimedQueue(
        lock, held_s, {lock.waiters[0].key: waited_s}, [WORKER], limit_s, looks_leaked
    )


@pytest.mark.parametrize(
    ("queue", "blockers"),
    [
        (awaited(held_s=29.9, waited_s=29.9), {}),
        (awaited(waited_s=30), {WORKER: []}),
        (awaited(held_s=30), {WORKER: [10]}),
        (awaited(looks_leaked=True), {WORKER: [10]}),
    ],
)
def test_wait_counts_if_it_has_lasted_or_the_hold_ahead_is_stuck(queue, blockers):
    waits, attempt = Waits([queue], min_age_s=30), HolderWaits(b"/stock", is_attempt=True)

    stuck_holds, long_waiters = waits.find_blockers()
    assert {session: [] for session in long_waiters} | stuck_holds == blockers
    assert waits.map_tried_locks() == dict.fromkeys(blockers, attempt)


@pytest.mark.parametrize(("job", "leak"), [(b"/a", b"/b"), (b"/b", b"/a")])
def test_lock_within_its_limit_does_not_hide_a_wait_for_a_stuck_one(job, leak):
    waits = Waits([awaited(job, held_s=60, limit_s=600), awaited(leak, held_s=60)], min_age_s=30)

    assert waits.map_tried_locks()[WORKER].lock == leak


@pytest.mark.parametrize(
    ("has_waiter", "held_s", "waited_s", "is_lasting"),
    [(True, 1, 30, True), (True, 30, 29, False), (False, 30, 30, True), (False, 29, 30, False)],
)
def test_lock_whose_waiters_gave_up_has_a_lasting_wait_only_behind_a_stuck_hold(
    has_waiter, held_s, waited_s, is_lasting
):
    holder = a_key(lock=b"/orders", lease_id=WORKER)
    orders = a_lock(b"/orders", holder=holder, waiters=int(has_waiter))
    own = TimedQueue(orders, 60, {key.key: 0.0 for key in orders.waiters}, [], None)

    waits = Waits([own, awaited(held_s=held_s, waited_s=waited_s)], min_age_s=30)

    assert waits.map_lasting_waits() == ({orders.id: HolderWaits(b"/stock")} if is_lasting else {})
