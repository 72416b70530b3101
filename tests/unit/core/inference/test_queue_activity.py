"""Counting a queue's releases, give-ups and handovers from watch events."""

from lockdoctor.core.evidence.queue import EndingDetail
from lockdoctor.core.inference.queue_activity import HoldStart, QueueActivity, replay_events
from lockdoctor.core.inference.watch_events import (
    KeyDeleted,
    KeyPut,
    WatchEvent,
    WatchGap,
    WatchProgress,
)
from lockdoctor.core.locks.grouping import QueueId, group_into_locks
from lockdoctor.core.locks.locks import LockKey, Recipe
from lockdoctor.core.locks.policy import Policy
from tests.support.factories.reports import a_key

QUEUE = QueueId(b"/l/q", Recipe.GO_MUTEX)


def contender(lease: int) -> LockKey:
    """Return a key whose create revision, and so its queue position, is its lease ID."""
    return a_key(lock=b"/l/q", lease_id=lease, create_revision=lease)


def joined(lease: int) -> KeyPut:
    return KeyPut(seen_at=1.0, key=contender(lease))


def left(lease: int) -> KeyDeleted:
    return KeyDeleted(seen_at=2.0, key=contender(lease).key, revision=99)


def activity_of(keys: list[LockKey], *events: WatchEvent) -> QueueActivity:
    replayed = replay_events(group_into_locks(keys, b"/l/", Policy()), events, 0.0)
    return replayed.active.get(QUEUE, replayed.idle)


def test_queue_without_key_events_has_no_activity() -> None:
    activity = activity_of([contender(1), contender(2)], WatchProgress(seen_at=42.0, revision=5))

    assert (activity.ends, activity.gave_up, activity.watched_s) == (0, 0, 42.0)


def test_holder_leaving_is_a_handover() -> None:
    activity = activity_of([contender(1), contender(2)], left(1))

    assert (activity.ends, activity.hand_overs, activity.gave_up) == (1, 1, 0)


def test_waiter_leaving_counts_as_giving_up() -> None:
    activity = activity_of([contender(1), contender(2)], left(2))

    assert (activity.ends, activity.gave_up) == (0, 1)
    assert activity.gave_up_at == {2: 2.0}


def test_waiters_that_come_and_go_behind_one_holder_are_not_handovers() -> None:
    activity = activity_of([contender(1)], joined(2), joined(3), left(2), joined(4), left(3))

    assert (activity.gave_up, activity.hand_overs) == (2, 0)


def test_lock_acquired_after_a_release_is_a_handover() -> None:
    activity = activity_of([contender(1)], left(1), joined(2))

    assert (activity.ends, activity.hand_overs) == (1, 1)


def test_rewritten_key_is_not_activity() -> None:
    again = a_key(lock=b"/l/q", lease_id=1, create_revision=1, version=2)
    activity = activity_of([contender(1)], KeyPut(seen_at=1.0, key=again))

    assert activity == QueueActivity(watched_s=1.0)


def test_events_after_a_watch_gap_are_not_counted() -> None:
    activity = activity_of([contender(1)], WatchGap(seen_at=1.0, why="compacted"), left(1))

    assert activity.ends == 0
    assert activity.has_gap


def test_lock_created_during_the_scan_is_counted() -> None:
    activity = replay_events([], [joined(1), left(1)], 0.0).active[QUEUE]

    assert activity.ends == 1


def test_foreign_holder_blocks_the_queue_until_it_leaves() -> None:
    foreign = a_key(b"/l/q/x/y", create_revision=1, value=b"z")
    blocked = activity_of([foreign, contender(5), contender(6)], left(6))
    freed = activity_of(
        [foreign, contender(5)], KeyDeleted(seen_at=1.0, key=foreign.key, revision=9)
    )

    assert (blocked.gave_up, blocked.releases) == (1, 0)
    assert freed.hand_overs == 1


def test_readers_release_and_the_last_one_hands_over() -> None:

    def rw(kind: bytes, number: int) -> LockKey:
        key = b"/rw/%s/%d" % (kind, 1_763_942_400_000_000_000 + number)
        return a_key(key, lease_id=number, create_revision=number)

    def gone(key: LockKey) -> KeyDeleted:
        return KeyDeleted(seen_at=2.0, key=key.key, revision=99)

    keys = [rw(b"read", 1), rw(b"read", 2), rw(b"write", 3), rw(b"read", 4)]
    (lock,) = group_into_locks(keys, b"/", Policy())

    def counted_rw(*left: LockKey) -> tuple[int, int, int]:
        activity = replay_events([lock], list(map(gone, left)), 0.0).for_lock(lock)
        return activity.ends, activity.hand_overs, activity.gave_up

    assert counted_rw(keys[1]) == (1, 0, 0)
    assert counted_rw(keys[1], keys[0]) == (2, 1, 0)
    assert counted_rw(keys[2]) == (0, 0, 1)


def test_replay_handles_20_000_waiters_giving_up() -> None:
    """Each event must take constant time, or this would run for minutes."""
    many = range(1, 20_001)
    activity = activity_of(
        [contender(number) for number in many], *(left(n) for n in reversed(many))
    )

    assert (activity.gave_up, activity.ends, activity.hand_overs) == (19_999, 1, 0)


def test_replay_handles_20_000_handovers() -> None:
    many = range(1, 20_001)
    activity = activity_of([contender(number) for number in many], *map(left, many))

    assert (activity.gave_up, activity.ends, activity.hand_overs) == (0, 20_000, 19_999)


def test_keys_of_two_sessions_deleted_in_one_revision_are_flagged() -> None:
    """A lease expiry or revoke cannot do that."""
    last = KeyDeleted(seen_at=3.0, key=contender(2).key, revision=100)
    keys = [contender(1), contender(2)]

    together, apart = activity_of(keys, left(1), left(2)), activity_of(keys, left(1), last)

    assert [(hold.key, hold.how) for hold in together.ended] == [
        (contender(1), EndingDetail.DELETED_WITH_OTHERS),
        (contender(2), EndingDetail.DELETED_WITH_OTHERS),
    ]
    assert [hold.how for hold in apart.ended] == [EndingDetail.UNKNOWN] * 2
    assert (together.releases, apart.releases) == (2, 0)


def test_hold_begins_at_its_put_or_at_the_previous_release() -> None:
    acquired, moved_up = (
        activity_of([], joined(1)),
        activity_of([contender(1), contender(2)], left(1)),
    )

    assert acquired.began == {contender(1).hold: HoldStart(1.0, contender(1).mod_revision)}
    assert moved_up.began == {contender(2).hold: HoldStart(2.0, 99)}


def test_hold_start_is_unknown_while_an_older_nested_key_may_block() -> None:
    """Go's Mutex `q` also waits for the keys of the lock `q/inner`."""
    inner = a_key(lock=b"/l/q/inner", lease_id=7, create_revision=1)

    assert activity_of([inner], joined(2)).began == {}
    assert activity_of([inner, contender(2), contender(3)], left(2)).began == {}


def test_key_that_leaves_behind_a_nested_lock_neither_released_nor_gave_up() -> None:
    inner = a_key(lock=b"/l/q/inner", lease_id=7, create_revision=1)
    activity = activity_of([inner], joined(2), left(2))

    assert (activity.ends, activity.gave_up, activity.ended) == (0, 0, ())
