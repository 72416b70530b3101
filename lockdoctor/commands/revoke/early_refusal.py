"""
Detect when `revoke LOCK --yes` is certain to refuse, so that it need not keep sampling.

Without --force or --verdict, the command frees only a confirmed leak or a self-deadlock. The first
requires a configured limit, and the second another key on the holder's lease. One sample is enough
to show that there is neither.
"""

from lockdoctor.commands.revoke.options import RevokeFlags
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.remediation.plan.model import Selection


def may_refuse_early(flags: RevokeFlags, selection: Selection, policy: Policy) -> bool:
    """Return whether these flags and this config could make a refusal certain after one sample."""
    widens = flags.force or flags.verdict or flags.pid or flags.local
    if not flags.yes or widens or flags.window is not None or selection.leases:
        return False
    return not any(_has_limit(name, policy) for name in (*selection.names, *selection.keys))


def is_refusal_certain(report: Report, policy: Policy) -> bool:
    """Return whether no lock in the report can become a target, however long the scan runs."""
    # With several locks, keep sampling: they may be deadlocked through different sessions of one
    # client, which one sample cannot show.
    locks = report.all_locks
    return len(locks) <= 1 and all(_is_plain_hold(lock, policy) for lock in locks)


def _is_plain_hold(lock: LockReport, policy: Policy) -> bool:
    trace, queue = lock.holder_trace, lock.lock
    if queue.kind is not Kind.LOCK or queue.foreign_holder or queue.sharers:
        return False
    return (
        trace is not None and len(trace.attached_keys) == 1 and not _has_limit(queue.name, policy)
    )


def _has_limit(name: bytes, policy: Policy) -> bool:
    return policy.thresholds_for(name).configured_limit_s is not None
