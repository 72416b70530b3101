"""
Decide whether a hold is stuck although its keepalives do not show that.

Many clients send none, and take a TTL that covers their longest job. If they forget to unlock, the
lock blocks others until it expires. Such a hold is leaked if it is over its limit, and suspect if
its TTL shows that it is old, or it stands out from brief turns (`core/analysis/brief_turns.py`).

Some keys are meant to expire, such as those that suppress duplicates. So these verdicts say that
keepalives are missing, and the write policy does not let a script act on them.
"""

from __future__ import annotations

from msgspec.structs import replace

from lockdoctor.core.evidence.holds import WarnsAfter
from lockdoctor.core.inference.sample_schedule import is_overdue
from lockdoctor.core.locks.locks import Renewal
from lockdoctor.core.model.verdict import Advice, UndeterminedReason, Verdict, VerdictKind
from lockdoctor.core.rules.lock_context import LockContext
from lockdoctor.core.rules.orphaned_leases import (
    build_leaked_verdict,
    is_over_limit,
    judge_suspect,
)
from lockdoctor.core.rules.outlier_rules import outlasts_age
from lockdoctor.core.rules.renewal_evidence import describe_missing_renewal

SUSPECT_AFTER_S = 60.0
"""A scan suspects a hold that its TTL dates once it is older than this, and than usual."""


def detect_unrenewed_hold(context: LockContext) -> Verdict | None:
    """Report a hold that will take long to expire, if it is over its limit, old or stands out."""
    if not context.can_leak_by_age or context.may_be_waiting:
        return None
    if context.thresholds.configured_limit_s is not None and context.is_within_limit:
        return None
    # A limit for a whole prefix also reaches keys that only have a lock's name.
    has_limit = context.has_own_limit or context.turns or not context.lock.basis.is_hint
    is_leaked = has_limit and is_over_limit(context)
    expiry = context.slow_expiry if is_leaked or context.stands_out or _is_old(context) else None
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


def _is_old(context: LockContext) -> bool:
    """Return whether a person should hear of a hold that its TTL dates. An alert waits longer."""
    age, record = context.hold.age, context.history.record
    if age is None or age.from_ttl_s is None or context.thresholds.is_alerting:
        return False
    # The TTL gives no upper bound, so a hold within the usual length is not called healthy either.
    return age.at_least_s > max(SUSPECT_AFTER_S, record.usual_max_s if record else 0.0)


def note_limit_ahead(context: LockContext, state: Verdict) -> Verdict:
    """Say when a hold reaches its limit, if a scan would suspect it by its TTL without one."""
    age, limit_s = context.hold.age, context.thresholds.configured_limit_s
    if limit_s is None or age is None or age.from_ttl_s is None or not context.can_leak_by_age:
        return state
    if (
        state.kind not in {VerdictKind.EXPIRING, VerdictKind.UNDETERMINED}
        or not context.slow_expiry
    ):
        return state
    if not (SUSPECT_AFTER_S < age.at_least_s < limit_s and outlasts_age(context, limit_s)):
        return state
    if state.undetermined_reason is UndeterminedReason.NO_RENEWAL_SEEN:  # it needs no keepalive
        reason, remedy = UndeterminedReason.LIMIT_NOT_PASSED, Advice.SCAN_AGAIN_PAST_LIMIT
        state = replace(state, reason=reason, remedy=remedy)
    return state.with_evidence(WarnsAfter(limit_s))


def detect_standout(context: LockContext) -> Verdict | None:
    """Suspect a hold that stands out and is kept alive, without waiting for more keepalives."""
    if not (context.stands_out and context.is_kept_alive and context.can_leak_by_age):
        return None
    verdict = None if is_over_limit(context) else judge_suspect(context)
    return replace(verdict, has_few_keepalives=True) if verdict else None
