"""
Detect stuck holds without relying on a series of keepalives.

Many clients send no keepalives, and instead choose a TTL that covers their longest job. If such a
client forgets to unlock, the lock blocks others until it expires. The hold is leaked if it is over
its limit. It is suspect if its TTL shows that it is old, or if it is much longer than the short
holds of this lock or of similar keys (see `core/analysis/short_holds.py`).

Some keys are meant to stay until they expire. For example, a client may write a key with a TTL of
one day to avoid sending the same email twice. Such a key looks like a stuck hold. These verdicts
are therefore marked with `has_few_keepalives`, and the write policy does not let scripts act on
them.
"""

from msgspec.structs import replace

from lockdoctor.core.evidence.holds import WarnsAfter
from lockdoctor.core.inference.sample_schedule import is_overdue
from lockdoctor.core.locks.locks import Renewal
from lockdoctor.core.model.verdict import Advice, UndeterminedReason, Verdict, VerdictKind
from lockdoctor.core.rules.lock_context import LockContext
from lockdoctor.core.rules.orphaned_leases import (
    build_leaked_verdict,
    classify_suspect,
    is_over_limit,
)
from lockdoctor.core.rules.outlier_rules import outlasts_age
from lockdoctor.core.rules.renewal_evidence import describe_missing_renewal

SUSPECT_AFTER_S = 60.0
"""
The age at which a scan suspects a hold whose age is known from its TTL. The hold must also be
longer than usual for its family.
"""


def detect_unrenewed_hold(context: LockContext) -> Verdict | None:
    """
    Report a stuck hold that has no proven keepalives and will not expire soon.

    The hold is stuck if it is over its limit, if its TTL shows that it is old, or if it is much
    longer than the short holds of this lock or of similar keys.
    """
    if not context.can_leak_by_age or context.may_be_waiting:
        return None
    if context.thresholds.configured_limit_s is not None and context.is_within_limit:
        return None
    # A limit for a whole prefix also covers keys that are only named like locks, and that may be
    # meant to stay until they expire. Apply such a limit to those keys only if short holds confirm
    # that they are locks.
    has_limit = context.has_own_limit or context.short_holds or not context.lock.basis.is_hint
    is_leaked = has_limit and is_over_limit(context)
    expiry = (
        context.slow_expiry if is_leaked or context.is_much_longer or _is_old(context) else None
    )
    if expiry is None:
        return None
    verdict = build_leaked_verdict(context) if is_leaked else classify_suspect(context)
    if verdict is None:
        return None
    verdict = verdict.with_evidence(expiry)
    trace = context.lease.trace
    if trace and trace.last and is_overdue(trace) and context.lock.renewal is Renewal.USUAL:
        verdict = verdict.with_evidence(describe_missing_renewal(trace, trace.last.granted_ttl_s))
    return replace(verdict, has_few_keepalives=True, remedy=Advice.REVOKE_AND_FIX)


def _is_old(context: LockContext) -> bool:
    """
    Return whether the TTL shows that a hold is old enough for a scan to report it.

    This is always False in `check` and `serve`, which wait longer before they warn.
    """
    age, record = context.hold.age, context.history.record
    if age is None or age.from_ttl_s is None or context.thresholds.is_alerting:
        return False
    # A hold within the usual length is not reported. It is not called healthy either, because the
    # TTL gives only a lower bound on its age.
    return age.at_least_s > max(SUSPECT_AFTER_S, record.usual_max_s if record else 0.0)


def note_limit_ahead(context: LockContext, state: Verdict) -> Verdict:
    """
    Compare a hold without keepalives with its limit, if its TTL shows its age.

    If the hold is old, also add when it will exceed the limit. Without the limit, a scan would
    report that hold as suspect.
    """
    age, limit_s = context.hold.age, context.thresholds.configured_limit_s
    if limit_s is None or age is None or age.from_ttl_s is None or not context.can_leak_by_age:
        return state
    if (
        state.kind not in {VerdictKind.EXPIRING, VerdictKind.UNDETERMINED}
        or not context.slow_expiry
    ):
        return state
    if not (age.at_least_s < limit_s and outlasts_age(context, limit_s)):
        return state
    is_young = age.at_least_s <= SUSPECT_AFTER_S
    if is_young and context.thresholds.is_alerting:
        return state  # every check finds jobs that have just begun
    # Do not advise waiting for a keepalive: the limit applies to this hold even without one.
    if state.undetermined_reason is UndeterminedReason.NO_RENEWAL_SEEN:
        reason, remedy = UndeterminedReason.LIMIT_NOT_PASSED, Advice.SCAN_AGAIN_PAST_LIMIT
        state = replace(state, reason=reason, remedy=remedy)
    return state if is_young else state.with_evidence(WarnsAfter(limit_s))


def detect_much_longer_hold(context: LockContext) -> Verdict | None:
    """
    Suspect a kept-alive hold that is much longer than the short holds it is compared with.

    Unlike `detect_suspected_leak`, this rule does not wait for a second keepalive.
    """
    if not (context.is_much_longer and context.is_kept_alive and context.can_leak_by_age):
        return None
    verdict = None if is_over_limit(context) else classify_suspect(context)
    return replace(verdict, has_few_keepalives=True) if verdict else None
