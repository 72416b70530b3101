"""Factories for `LockContext`, the input of the analysis rules."""

from typing import Any

from msgspec.structs import replace

from lockdoctor.core.evidence.queue import EndingDetail
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.inference.leadership import TERM_CONFIRM_DELAY_S, Leadership
from lockdoctor.core.inference.queue_activity import QueueActivity, WatchedEnd
from lockdoctor.core.inference.ttl_resets import RenewalTrace, build_trace
from lockdoctor.core.locks.leases import LeadershipProbe
from lockdoctor.core.locks.locks import Kind, Lock, Recipe
from lockdoctor.core.locks.policy import Thresholds
from lockdoctor.core.rules.lock_context import (
    HoldContext,
    LeaseContext,
    LockContext,
    QueueContext,
)
from tests.support.factories.reports import a_key
from tests.support.simulated_lease import LEASE, SimulatedLease, kept_alive

HOLDER = a_key(lock=b"/l/q", lease_id=LEASE, create_revision=10)
WAITER = a_key(lock=b"/l/q", lease_id=77, create_revision=20)
MUTEX = Lock(name=b"/l/q", recipe=Recipe.GO_MUTEX, kind=Kind.LOCK, holder=HOLDER)
CONTENDED = replace(MUTEX, waiters=(WAITER,))


def trace_at(life: SimulatedLease, *moments: float) -> RenewalTrace:
    """Return the renewal trace for samples at these times, with the raft term confirmed."""
    samples = [life.read(at, asked_s=0.01, answered_s=0.01) for at in moments]
    probe = LeadershipProbe(moments[-1] + 2 * TERM_CONFIRM_DELAY_S, samples[-1].raft_term)
    return build_trace(LEASE, samples, Leadership.from_samples(samples, [probe]))


RENEWED_TWICE = trace_at(kept_alive(60, phase_s=1.0, until=100.0), 0.0, 22.0, 43.0)
RENEWED_ONCE = trace_at(kept_alive(60, phase_s=1.0, until=100.0), 0.0, 22.0)
SEEN_ONCE = trace_at(kept_alive(60, phase_s=1.0, until=100.0), 0.0)
NEVER_RENEWED = trace_at(SimulatedLease(60, -5.0), 0.0, 22.0, 43.0)


_RENAMED = {"renewals_of_hold": "renewals", "is_new_hold": "is_new", "history_s": "span_s"}
"""Keyword arguments that would be ambiguous without the name of their group."""


def changed(context: LockContext, **changes: Any) -> LockContext:
    """Return a copy of a context with fields replaced, whichever group they belong to."""
    changes = {_RENAMED.get(name, name): value for name, value in changes.items()}
    for name in ("hold", "lease", "queue", "history", "progress"):
        group = getattr(context, name)
        own = {field: changes.pop(field) for field in group._fields if field in changes}
        changes[name] = group._replace(**own)
    return context._replace(**changes)


def a_context(lock: Lock, thresholds: Thresholds, **fields: Any) -> LockContext:
    """A context with only these fields set."""
    parts = HoldContext(None, 0), LeaseContext(None), QueueContext(QueueActivity())
    return changed(LockContext(lock, thresholds, *parts), **fields)


def an_expired_lock(trace: RenewalTrace) -> LockContext:
    """Build the context of a mutex that is free, because its holder's lease expired."""
    ended = WatchedEnd(HOLDER, trace.samples[-1].asked_at, 90, EndingDetail.EXPIRED)
    ends = (ended._replace(trace=trace),)
    return a_lock_context(is_released=True, age=None, trace=trace, ended=ends)


def a_lock_context(lock: Lock = MUTEX, **changes: Any) -> LockContext:
    """Build the context of a mutex that was held for 43s and renewed twice."""
    context = a_context(
        lock=lock,
        thresholds=Thresholds(),
        trace=RENEWED_TWICE,
        age=HoldAge(at_least_s=43.0),
        renewals_of_hold=2,
        activity=QueueActivity(watched_s=43.0),
        waited_s=tuple(0.0 for _ in lock.waiters),
        needed_window_s=43.5,
    )
    return changed(context, **changes)
