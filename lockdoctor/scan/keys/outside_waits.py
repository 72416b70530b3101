"""
Find out whether the holder of a finding is itself waiting for a lock that was not scanned.

A worker holds /pay/orders, and waits on the same session for the leaked /stock/eu. A run that reads
only /pay/ must not free the worker's lock, any more than a run that reads both prefixes.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from itertools import islice

from lockdoctor.core.analysis.across_runs.history_record import list_revision_times
from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.evidence.queue import MIN_WAIT_AGE_S, HolderWaits
from lockdoctor.core.inference.earlier_waiters import find_recent_revision
from lockdoctor.core.interfaces import Cluster
from lockdoctor.core.locks.grouping import QueueId, group_into_locks, queue_of_key
from lockdoctor.core.locks.locks import Hold, Lock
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


async def read_outside_waits(
    cluster: Cluster, request: ScanRequest, data: ScanData, report: Report
) -> dict[Hold, OutsideWait]:
    """Return the holds whose session is queued behind a stuck hold outside the prefixes."""
    # As under the prefixes, a queue that keeps moving blocks nobody. etcd stores no times, so a
    # hold counts as stuck if its key existed at a revision that is known to be old enough.
    times = [*data.prior_runs.latest_revision_times, *list_revision_times(data.prefixes)]
    old_revision = find_recent_revision(times, data.ended_at, MIN_WAIT_AGE_S)
    queues: dict[QueueId, Lock | None] = {}

    async def read_lock(name: bytes) -> Lock | None:
        """Return the lock in whose queue a key is; None if there is none, or it is denied."""
        policy = request.policy
        with contextlib.suppress(AccessDeniedError):
            for key in await read_single_key(cluster, name):
                queue = queue_of_key(key, policy.recipes)
                if queue.recipe in FIFO_RECIPES and queue not in queues:
                    keys = await read_queue(cluster, queue, policy.recipes)
                    locks = group_into_locks(keys, b"", policy)
                    queues[queue] = next(filter(can_deadlock, locks), None)
                return queues.get(queue)
        return None

    waits = {}
    for lock, name in islice(_list_outside_keys(report), None if request.may_write else MAX_KEYS):
        other = await read_lock(name)
        if other is None or other.keys[0].create_revision > old_revision:
            continue
        if waiter := next((key for key in other.waiters if key.key == name), None):
            # `analyze_waits` draws the same line: only a lasting wait that blocks others is proven.
            is_proven = lock.is_blocking and waiter.create_revision <= old_revision
            wait = HolderWaits(other.name, is_attempt=not is_proven)
            waits[lock.lock.keys[0].hold] = OutsideWait(wait, other.keys[0].create_revision)
    return waits


def _list_outside_keys(report: Report) -> Iterator[tuple[LockReport, bytes]]:
    """Yield each stuck lock, with each unscanned key of its holder that may be in a queue."""
    for lock in report.lock_groups:
        trace = lock.holder_trace if lock.has_finding else None
        # One key on the lease is the lock's own.
        if trace is None or len(trace.attached_keys) <= 1 or lock.leak is None:
            continue
        # A deadlock can only be broken by freeing a holder that waits.
        if lock.verdict.kind in DEADLOCK_VERDICTS:
            continue
        # A key in a queue is named after its lease: in hex by Go, and in decimal by Vitess.
        suffixes = b"%x" % trace.lease_id, b"%d" % trace.lease_id
        for name in trace.attached_keys:
            if name.endswith(suffixes) and not name.startswith(report.prefixes):
                yield lock, name
