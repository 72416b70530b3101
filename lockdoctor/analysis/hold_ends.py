"""Find the holds that ended during a run, and whether their clients released them."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple

from lockdoctor.analysis.scan_data import PrefixData, ScanData
from lockdoctor.evidence.queue import EndOfHold
from lockdoctor.inference.hold_end import classify_hold_end, was_released
from lockdoctor.inference.queue_activity import EndedHold, Move, Queues, apply_event
from lockdoctor.inference.watch_events import KeyDeleted, KeyPut, WatchGap
from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.locks import CONTENDED_KINDS, LockKey
from lockdoctor.locks.recipes.grouping import QueueId, build_released_lock, queue_of_key
from lockdoctor.model.hold_lengths import CompleteHolds
from lockdoctor.model.run_record import (
    HoldEnd,
)

MAX_BRIEF_HOLD_S = 1.0
"""
A key that is deleted within this time of being written cannot have expired.

etcd grants at least two seconds, and clients renew after a third of the TTL. So a hold of a few
milliseconds counts as released without a sample of its lease.
"""


class EndedHolds(NamedTuple):
    """The holds that ended during a run."""

    complete: dict[QueueId, CompleteHolds]
    """For each queue, the statistics of the holds that also began during the run."""
    begun_earlier: list[HoldEnd]
    """The holds that began before the run."""


class _DeletedHold(NamedTuple):
    """A hold whose key the watch saw deleted."""

    queue: QueueId
    key: LockKey
    seen_at: float
    revision: int
    began_at: float | None
    """None if the hold began before the run."""
    written_at: float | None
    """When its client wrote the key; None if that was before the run."""


@dataclass(slots=True)
class _WatchLog:
    """What the watch events of one prefix show about ended holds."""

    ends: list[_DeletedHold] = field(default_factory=list)
    last_put_revisions: dict[LeaseId, int] = field(default_factory=dict)
    """For each lease, the last revision that put a key on it. The lease still existed then."""
    mixed: set[int] = field(default_factory=set)
    """The revisions that deleted keys of several leases, which no expiry or revoke does."""


def collect_ended_holds(data: ScanData) -> EndedHolds:
    """Collect the holds of locks and elections that ended during a run."""
    ended = EndedHolds({}, [])
    for prefix in data.prefixes:
        if not any(isinstance(event, KeyDeleted) for event in prefix.events):
            continue
        log = _replay_watch(data, prefix)
        for end in log.ends:
            # The key is gone, so derive its kind from the queue. Keep only locks and elections.
            if build_released_lock(end.queue, data.policy).kind in CONTENDED_KINDS:
                _add_ended_hold(ended, end, _was_released_by_client(end, log, data))
    return ended


def _add_ended_hold(ended: EndedHolds, end: _DeletedHold, is_released: bool | None) -> None:  # noqa: FBT001 - it has three values
    """
    Add one hold to `ended`. A hold that began during the run and expired is dropped.

    Args:
        is_released: True if a client released the hold, False if it expired, None if unknown.
    """
    if end.began_at is None:  # it began before the run, so its length is not known here
        ended.begun_earlier.append(HoldEnd(end.key.hold, end.seen_at, is_released))
    elif is_released is not False:
        lasted_s, revision = end.seen_at - end.began_at, end.revision
        released = int(is_released is True)
        single = CompleteHolds(
            holds=1,
            shortest_s=lasted_s,
            longest_s=lasted_s,
            first_end_revision=revision,
            last_end_revision=revision,
            released=released,
            longest_released_s=released * lasted_s,
        )
        total = ended.complete.get(end.queue)
        ended.complete[end.queue] = total.merge(single) if total else single


def _replay_watch(data: ScanData, prefix: PrefixData) -> _WatchLog:
    """Replay a prefix's watch events up to the first gap, and record the holds that ended."""
    registry, log = data.policy.recipes, _WatchLog()
    first_locks, _ = data.locks[prefix.prefix]
    queues = Queues(first_locks, prefix.first.answered_at, registry)
    # By key: when it became the holder, and when its client wrote it.
    began_at: dict[bytes, float] = {}
    written_at: dict[bytes, float] = {}
    for event in prefix.events:
        if isinstance(event, WatchGap):
            break
        if isinstance(event, KeyPut):
            log.last_put_revisions[event.key.lease_id] = event.revision
        for move, queue, key, _ in apply_event(queues, event):
            # TOOK acquires a free lock at once; a key that QUEUED acquires it later, when it is
            # MOVED_UP.
            if move in {Move.TOOK, Move.QUEUED}:
                written_at[key.key] = event.seen_at
            if move in {Move.TOOK, Move.MOVED_UP}:
                began_at[key.key] = event.seen_at
            if move not in {Move.ENDED, Move.GAVE_UP}:
                continue
            times = began_at.pop(key.key, None), written_at.pop(key.key, None)
            # A key can also block the queues of other locks. Count its hold only in its own.
            is_own = isinstance(event, KeyDeleted) and queue_of_key(key, registry) == queue
            if move is Move.ENDED and is_own:
                log.ends.append(_DeletedHold(queue, key, event.seen_at, event.revision, *times))
    # The revisions that deleted keys of several leases, which only a client's write can do.
    log.mixed = queues.multi_lease_revisions
    return log


def _was_released_by_client(end: _DeletedHold, log: _WatchLog, data: ScanData) -> bool | None:
    """Return True if a client released a hold, False if it expired, and None if that is unknown."""
    lease_id, written_at = end.key.lease_id, end.written_at
    # The key cannot have expired if it had no lease, or if the lease was used again later.
    if not end.key.has_lease or log.last_put_revisions.get(lease_id, 0) > end.revision:
        return True
    # Nor if it was deleted sooner after its write than etcd's shortest TTL allows.
    if written_at is not None and end.seen_at - written_at <= MAX_BRIEF_HOLD_S:
        return True
    # One write deleted it along with keys of other leases, which no expiry or revoke does.
    with_others = end.revision in log.mixed
    ended = EndedHold(end.key, end.seen_at, with_others=with_others)
    trace = data.traces.get(lease_id)
    is_released = was_released(ended, trace)
    if is_released and end.key.hold in data.prior_runs.flagged:
        # Closing a session and `etcdctl lease revoke` look the same. A leak that an operator
        # revoked must not make the next leak look usual, so here the lease has to outlive the key.
        # If it did not, the answer is unknown (None), not expired.
        return classify_hold_end(ended, trace) is EndOfHold.DELETED or None
    return is_released
