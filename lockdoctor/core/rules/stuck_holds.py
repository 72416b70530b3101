"""
Decide whether a hold is stuck although its keepalives do not show that.

Many clients send none, and take a TTL that covers their longest job. If they forget to unlock, the
lock blocks others until it expires. Such a hold is leaked if it is over its limit, and suspect if
it stands out from brief turns (`core/analysis/brief_turns.py`).

Some keys are meant to expire, such as those that suppress duplicates. So these verdicts say that
keepalives are missing, and the write policy does not let a script act on them.
"""

from __future__ import annotations

from msgspec.structs import replace

from lockdoctor.core.inference.sample_schedule import is_overdue
from lockdoctor.core.locks.locks import Renewal
from lockdoctor.core.model.verdict import Advice, Verdict
from lockdoctor.core.rules.lock_context import LockContext
from lockdoctor.core.rules.orphaned_leases import (
    build_leaked_verdict,
    is_over_limit,
    judge_suspect,
)
from lockdoctor.core.rules.renewal_evidence import describe_missing_renewal


def detect_unrenewed_hold(context: LockContext) -> Verdict | None:
    """Report a hold that will take long to expire, if it is over its limit or stands out."""
    if not context.can_leak_by_age or context.may_be_waiting:
        return None
    if context.thresholds.configured_limit_s is not None and context.is_within_limit:
        return None
    # A limit for a whole prefix also reaches keys that only have a lock's name.
    has_limit = context.has_own_limit or context.turns or not context.lock.basis.is_hint
    is_leaked = has_limit and is_over_limit(context)
    expiry = context.slow_expiry if is_leaked or context.stands_out else None
    if expiry is None:
        return None
    verdict = build_leaked_verdict(context) if is_leaked else judge_suspect(context)
    if verdict is None:
        return None
    verdict = verdict.with_evidence(expiry)
    trace = context.lease.trace
    if trace and trace.last and is_overdue(trace) and context.lock.renewal is Renewal.USUAL:
        verdict = verdict.with_evidence(describe_missing_renewal(trace, trace.last.granted_ttl_s))
    return replace(verdict, has_few_keepalives=True, remedy=Advice.REVOKE_AND_FIX)


def detect_standout(context: LockContext) -> Verdict | None:
    """Suspect a hold that stands out and is kept alive, without waiting for more keepalives."""
    if not (context.stands_out and context.is_kept_alive and context.can_leak_by_age):
        return None
    verdict = None if is_over_limit(context) else judge_suspect(context)
    return replace(verdict, has_few_keepalives=True) if verdict else None
