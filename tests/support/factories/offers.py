"""Holds with any evidence or excuse, and the `revoke` steps that a report offers for them."""

import zlib
from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.holder_state import HolderFact, HolderState
from lockdoctor.core.evidence.holds import Held
from lockdoctor.core.evidence.process_data import SessionState
from lockdoctor.core.evidence.renewals import NotRenewed
from lockdoctor.core.evidence.short_holds import SlowExpiry
from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Seniority
from lockdoctor.core.model.verdict import Confidence, Severity, VerdictKind
from lockdoctor.core.report.findings import LockReport
from lockdoctor.output.messages.next_steps import next_steps
from lockdoctor.output.messages.steps import Step
from tests.support.factories.processes import leaking_code
from tests.support.factories.reports import (
    NOON,
    a_key,
    a_lease_sample,
    a_lock,
    a_lock_report,
    a_report,
    a_verdict,
)

NOT_RENEWED = NotRenewed(30.0, 30.0, 60, NOON + 75)
_SUSPECT = VerdictKind.SUSPECTED_LEAK


def a_hold(
    name: str,
    kind: VerdictKind = VerdictKind.SUSPECTED_LEAK,
    *evidence: Evidence,
    waiters: int = 0,
    lease_id: int | None = None,
    **fields: Any,
) -> LockReport:
    """Build the report on the mutex /l/NAME. By default, its session is its own and is alive."""
    path = f"/l/{name}".encode()
    lease = LeaseId(zlib.crc32(path) if lease_id is None else lease_id)
    lock = a_lock(path, holder=a_key(lock=path, lease_id=lease), waiters=waiters)
    is_suspect = kind is VerdictKind.SUSPECTED_LEAK
    verdict = a_verdict(
        kind,
        lock=lock,
        severity=Severity.CRITICAL if kind is VerdictKind.LEAKED_LOCK else None,
        confidence=Confidence.POSSIBLE if is_suspect else Confidence.PROVEN,
        evidence=(Held(45.2, None), *evidence),
        has_blocked=is_suspect and waiters > 0,
    )
    sample = a_lease_sample(lease_id=lease, attached_keys=(lock.keys[0].key,))
    trace = RenewalTrace(lease_id=lease, samples=(sample,), renewals=3)
    return replace(a_lock_report(lock, verdict, prefix=b"/l/", trace=trace), **fields)


def a_leak(name: str, *evidence: Evidence, **fields: Any) -> LockReport:
    """Build a hold that is over its limit."""
    return a_hold(name, VerdictKind.LEAKED_LOCK, *evidence, **fields)


def with_lock(hold: LockReport, **fields: Any) -> LockReport:
    return replace(hold, lock=replace(hold.lock, **fields))


def with_verdict(hold: LockReport, **fields: Any) -> LockReport:
    return replace(hold, verdicts=(replace(hold.verdict, **fields),))


def with_trace(hold: LockReport, **fields: Any) -> LockReport:
    trace = replace(hold.holder_trace, **fields)
    return replace(hold, traces={trace.lease_id: trace})


def with_lease_keys(hold: LockReport, *keys: bytes) -> LockReport:
    """Set the keys on the holder's lease. With none, the etcd user may not list them."""
    sample = replace(hold.holder_trace.last, attached_keys=keys or None)
    return with_trace(hold, samples=(sample,))


HOLDS_BY_SITUATION: dict[str, Callable[[str], LockReport]] = {
    "over-limit": lambda name: a_leak(name, max_hold_s=30.0, leaks_sessions=True),
    "over-limit-or-leads": lambda name: a_leak(name, max_hold_s=30.0),
    "exited": lambda name: with_trace(
        a_hold(name, VerdictKind.BLOCKED_QUEUE, NOT_RENEWED, waiters=2),
        has_client_exited=True,
        renewals=0,
    ),
    "dropped": lambda name: a_hold(
        name,
        session_state=SessionState.DROPPED,
        holder_state=HolderState(fact=HolderFact.SESSION_DROPPED),
    ),
    "returned": lambda name: a_hold(name, _SUSPECT, leaking_code(rule="lock-not-released")),
    "hung": lambda name: a_hold(
        name, waiters=3, holder_state=HolderState(fact=HolderFact.WAITING, waited_s=840.0)
    ),
    "ran": lambda name: a_hold(name, holder_state=HolderState(fact=HolderFact.RAN)),
    "long-hold": lambda name: a_hold(name, waiters=1),
    "long-ttl": lambda name: a_hold(name, _SUSPECT, SlowExpiry(3000.0, NOON + 3000)),
    "before-limit": lambda name: a_hold(name, waiters=1, max_hold_s=600.0),
    "waiting": lambda name: with_lock(a_hold(name), seniority=Seniority.LATER),
    "named": lambda name: a_hold(f"{name}/leader", waiters=1),
    "stopped": lambda name: with_verdict(
        a_hold(name, VerdictKind.BLOCKED_QUEUE, NOT_RENEWED, waiters=1), reason=NOT_RENEWED
    ),
    "slow": lambda name: a_hold(name, VerdictKind.BLOCKED_QUEUE, waiters=4),
}
"""Builds a hold of a given name, for each group that a report can have outside a cycle."""


def offers(*holds: LockReport, **fields: Any) -> list[Step]:
    """Return the `revoke` steps of a report on these holds."""
    report = a_report(*holds, prefixes=(b"/l/",), **fields)
    return [step for step in next_steps(report) if step.is_revoke]


def offered(*holds: LockReport, **fields: Any) -> list[str]:
    """Return the arguments of each `revoke` command that a report on these holds offers."""
    return [step.command.removeprefix("lockdoctor revoke ") for step in offers(*holds, **fields)]
