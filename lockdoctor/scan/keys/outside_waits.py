"""
Find out whether the holder of a finding is itself waiting for a lock that was not scanned.

A worker holds /pay/orders, and waits on the same session for the leaked /stock/eu. A run that reads
only /pay/ must not free the worker's lock, any more than a run that reads both prefixes.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

from lockdoctor.core.analysis.across_runs.history_record import list_revision_times
from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.evidence.queue import MIN_WAIT_AGE_S, HolderWaits
from lockdoctor.core.inference.earlier_waiters import find_recent_revision
from lockdoctor.core.inference.ttl_resets import find_last_keys
from lockdoctor.core.interfaces import Cluster
from lockdoctor.core.locks.grouping import QueueId, group_into_locks, queue_of_key
from lockdoctor.core.locks.locks import Hold, LockKey
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.verdict import DEADLOCK_VERDICTS
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.core.rules.deadlock_rules import OutsideWait
from lockdoctor.core.rules.wait_graph import FIFO_RECIPES, can_deadlock
from lockdoctor.errors import AccessDeniedError
from lockdoctor.scan.keys.lock_chain import read_queue, read_single_key
from lockdoctor.scan.request import ScanRequest

MAX_KEYS = 50
"""How many keys a run looks up, worst findings first. A run that may write looks up all of them."""


class _Queue(NamedTuple):
    """The head of a queue that was not scanned."""

    holder: LockKey
    is_stuck: bool
    """Whether that key already held the lock at the old revision."""


async def read_outside_waits(
    cluster: Cluster, request: ScanRequest, data: ScanData, report: Report
) -> dict[Hold, OutsideWait]:
    """Return the holds whose session is queued behind a stuck hold outside the prefixes."""
    # etcd stores no times. A hold or a wait has lasted if it existed at a revision that is old
    # enough, or as old as the evidence of a run with a window.
    times = [*data.prior_runs.latest_revision_times, *list_revision_times(data.prefixes)]
    # A few seconds are enough to refuse a write, but not to give a leak a grace period.
    old_times = (timed for timed in times if timed.answered_at <= data.ended_at - MIN_WAIT_AGE_S)
    grace_revision = max((timed.revision for timed in old_times), default=0)
    if data.window_s:
        since = min(data.started_at, data.followed_since)
        times = [timed for timed in times if timed.answered_at >= since]
    old_revision = find_recent_revision(times, data.ended_at, MIN_WAIT_AGE_S)
    queues: dict[QueueId, _Queue | None] = {}
    waits = {}
    outside_keys = _list_outside_keys(report, data)
    for lock, name in islice(outside_keys, None if request.may_write else MAX_KEYS):
        with contextlib.suppress(AccessDeniedError):
            for key in await read_single_key(cluster, name):
                queue_id = queue_of_key(key, request.policy.recipes)
                if queue_id not in queues:
                    queues[queue_id] = await _read(cluster, queue_id, request.policy, old_revision)
                queue = queues[queue_id]
                if queue is None or key.create_revision <= queue.holder.create_revision:
                    continue
                # As in `analyze_waits`, a wait in a moving queue counts only if it has lasted and
                # blocks others.
                has_lasted = key.create_revision <= old_revision
                if queue.is_stuck or (has_lasted and lock.lock.waiters):
                    wait = HolderWaits(
                        queue_id.name, is_attempt=not (has_lasted and lock.is_blocking)
                    )
                    revision = queue.holder.create_revision
                    blockers = (revision,) if queue.is_stuck and revision <= grace_revision else ()
                    waits[lock.lock.keys[0].hold] = OutsideWait(wait, blockers)
    return waits


async def _read(
    cluster: Cluster, queue_id: QueueId, policy: Policy, old_revision: int
) -> _Queue | None:
    """Read a lock's queue; None if it has no waiters, or they wait by design, as in an election."""
    if queue_id.recipe not in FIFO_RECIPES:
        return None
    keys = await read_queue(cluster, queue_id, policy.recipes)
    if len(keys) <= 1 or not any(map(can_deadlock, group_into_locks(keys, b"", policy))):
        return None
    holder = keys[0]
    if holder.create_revision > old_revision:
        return _Queue(holder, is_stuck=False)
    then = await cluster.oldest_keys(holder.key.rpartition(b"/")[0] + b"/", old_revision, 1)
    # If that revision was compacted, assume the worse, which protects the waiter.
    return _Queue(holder, is_stuck=then is None or holder.hold in {key.hold for key in then.keys})


def _list_outside_keys(report: Report, data: ScanData) -> Iterator[tuple[LockReport, bytes]]:
    """Yield each stuck lock, with each unscanned key of its holder that may be in a queue."""
    for lock in report.lock_groups:
        holder = lock.lock.holder
        if holder is None or not lock.has_finding:
            continue
        names = find_last_keys(data.samples.get(holder.lease_id, ()))
        # One key on the lease is the lock's own.
        if len(names) <= 1 or lock.leak is None:
            continue
        # A deadlock can only be broken by freeing a holder that waits.
        if lock.verdict.kind in DEADLOCK_VERDICTS:
            continue
        # A key in a queue is named after its lease: in hex by Go, and in decimal by Vitess.
        suffixes = b"%x" % holder.lease_id, b"%d" % holder.lease_id
        for name in names:
            if name.endswith(suffixes) and not name.startswith(report.prefixes):
                yield lock, name
