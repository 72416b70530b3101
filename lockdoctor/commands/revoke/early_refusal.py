"""
Tell when `revoke LOCK --yes` will refuse, however long it samples.

Without --force or --verdict it acts only on a confirmed leak or a stalled holder, which both need a
limit, and on a deadlock, which needs a second key on the holder's lease.
"""

from __future__ import annotations

from lockdoctor.commands.revoke.options import RevokeFlags
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.remediation.plan.model import Selection


def may_refuse_early(flags: RevokeFlags, selection: Selection, policy: Policy) -> bool:
    """Return whether the flags and the config leave it to one sample to rule out any write."""
    widens = flags.force or flags.verdict or flags.pid or flags.local
    if not flags.yes or widens or flags.window is not None or selection.leases:
        return False
    return not any(_has_limit(name, policy) for name in (*selection.names, *selection.keys))


def is_refusal_certain(report: Report, policy: Policy) -> bool:
    """Return whether no lock in a report can become a target through further samples."""
    # Several locks can be deadlocked through sessions of one client, which only samples reveal.
    locks = report.all_locks
    return not locks[1:] and all(_is_plain_hold(lock, policy) for lock in locks)


def _is_plain_hold(lock: LockReport, policy: Policy) -> bool:
    trace, queue = lock.holder_trace, lock.lock
    if queue.kind is not Kind.LOCK or queue.foreign_holder or queue.sharers:
        return False
    return (
        trace is not None and len(trace.attached_keys) == 1 and not _has_limit(queue.name, policy)
    )


def _has_limit(name: bytes, policy: Policy) -> bool:
    thresholds = policy.thresholds_for(name)
    return thresholds.configured_limit_s is not None or thresholds.max_stall_s is not None
