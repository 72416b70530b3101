"""
Decide whether a lock is held by an orphaned lease: one that is renewed, but no longer used.

A client that forgets to unlock keeps renewing its lease in the background, so the lock never
expires. To etcd, a long job looks the same. So how sure the verdict is depends on what else is
known. Take a lock that has been held for 20m, and whose TTL keeps being reset:

    also known                          rule                     verdict
    the user allows 5m (`max_hold`)     detect_leaked_lock       leaked, confirmed
    many earlier holds took seconds     detect_likely_leak       a likely leak
    nothing                             detect_suspected_leak    a suspect

Each rule returns None if it does not apply, and `diagnose` sets their order. The resets come from
`core/inference/ttl_resets.py`. For an orphaned lease that has no key, see `session_rules.py`.
"""

import math

from msgspec.structs import replace

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.holds import (
    FarBeyondPast,
    KeptOut,
    WarnsAfter,
)
from lockdoctor.core.evidence.queue import (
    NoHandOver,
)
from lockdoctor.core.model.verdict import Advice, Confidence, Severity, Verdict, VerdictKind
from lockdoctor.core.rules.lock_context import LockContext
from lockdoctor.core.rules.outlier_rules import (
    compute_warning_age_s,
    detect_history_outlier,
    detect_long_blocking,
    is_old_suspect,
    outlasts_age,
)

MIN_RENEWALS_TO_SUSPECT = 2
"""How many keepalives a scan must prove before it suspects a lock that has no configured limit."""


def detect_leaked_lock(context: LockContext) -> Verdict | None:
    """Report a hold that is kept alive and has lasted longer than the configured limit."""
    if not (context.is_kept_alive and context.can_leak_by_age and _count_keepalives(context)):
        return None
    if context.hold.age is None or not is_over_limit(context) or context.may_be_waiting:
        return None
    return build_leaked_verdict(context)


def build_leaked_verdict(context: LockContext) -> Verdict:
    """Build the verdict on a hold that is over its limit. It is critical if it blocks others."""
    critical_s = context.thresholds.critical_hold_s
    is_past_critical = critical_s is not None and context.held_at_least_s >= critical_s
    # Callers with a timeout can queue and give up between two checks, so an empty queue does not
    # mean that nobody needs the lock.
    is_wanted = context.is_blocking or context.queue.gave_up_recently
    never_released = NoHandOver(context.held_at_least_s)
    return context.build_verdict(
        VerdictKind.LEAKED_LOCK,
        Severity.CRITICAL if is_wanted or is_past_critical else Severity.WARNING,
        [
            *context.hold_evidence(),
            *context.renewal_evidence(),
            never_released,
            *context.queue_evidence(),
            *context.abandoned_key_evidence(),
            *context.other_keys_evidence(),
            *([context.limit_source] if context.limit_source else []),
        ],
        Advice.FREE_AND_FIX,
        reason=never_released,
    )


def is_over_limit(context: LockContext) -> bool:
    """Return whether the hold is proven to have lasted longer than the configured limit."""
    limit_s = context.thresholds.configured_limit_s
    return limit_s is not None and context.held_at_least_s >= limit_s


def detect_likely_leak(context: LockContext) -> Verdict | None:
    """Report a likely leak: a hold that is kept alive far longer than any in the lock's history."""
    if context.thresholds.configured_limit_s is not None or not _is_never_released(context):
        return None
    outlier = None if context.may_be_waiting else detect_history_outlier(context)
    return _build_leak_verdict(context, [], Severity.WARNING, outlier) if outlier else None


def detect_suspected_leak(context: LockContext) -> Verdict | None:
    """
    Report a possible leak: a lock that is kept alive, never released, and not shown to be healthy.

    The verdict is the same in every command; only its severity differs. A user who runs `scan`
    wants to know now. `check` and `serve` wait until the hold is old, because most such holds are
    jobs in progress. So does `scan` for a hold during which `init` saved the lock's limit.

    If a limit is configured, there are two cases:

    - A hold that is not yet over its limit is reported only if it blocks others.
    - A hold that is over its limit is normally handled by `detect_leaked_lock`. It reaches this
      rule only if its key could be either a waiter or a separate lock (see `Seniority`).
    """
    return classify_suspect(context) if _is_never_released(context) else None


def classify_suspect(context: LockContext) -> Verdict | None:
    """Return the verdict on a suspected leak; None if it is under its limit and blocks nobody."""
    thresholds = context.thresholds
    awaits_limit = thresholds.configured_limit_s is not None and not is_over_limit(context)
    if awaits_limit and not context.has_blocked:
        return None
    evidence: list[Evidence] = []
    if context.queue.blocking_for_s and not context.is_blocking:
        # No waiter is blocked in this run, but this hold blocked one earlier.
        evidence.append(KeptOut(context.queue.blocking_for_s))
    if detect_long_blocking(context):
        # detect_blocked_queue reports this hold in every command, so do not warn twice.
        return _build_leak_verdict(context, [], Severity.OK)
    if is_old_suspect(context) or context.warns_early:
        return _build_leak_verdict(context, evidence, Severity.WARNING)
    # The hold is too young for an alert. Report the age at which it will warn, unless warnings are
    # turned off (infinity) or the lease will be about to expire by then.
    if math.isfinite(age_s := compute_warning_age_s(context)) and outlasts_age(context, age_s):
        evidence.append(WarnsAfter(age_s))
    return _build_leak_verdict(context, evidence, Severity.OK)


def _is_never_released(context: LockContext) -> bool:
    """Return whether the current hold is kept alive, and so has not been released."""
    if not (context.is_kept_alive and context.can_leak_by_age and context.hold.age):
        return False
    # One keepalive is enough in two cases:
    # - In a check. It samples once per run, so one keepalive covers the whole interval between
    #   runs.
    # - In a scan with a limit, which waits for only one keepalive.
    needs_one = context.thresholds.is_alerting or context.thresholds.configured_limit_s is not None
    return _count_keepalives(context) >= (1 if needs_one else MIN_RENEWALS_TO_SUSPECT)


def _count_keepalives(context: LockContext) -> int:
    """Count the proven keepalives of this hold, including rewrites of its key on a new lease."""
    return context.hold.renewals + context.hold.rewrites


def _build_leak_verdict(
    context: LockContext,
    leading_evidence: list[Evidence],
    severity: Severity,
    outlier: FarBeyondPast | None = None,
) -> Verdict:
    """Build a suspected leak: likely if the hold is an outlier, and otherwise possible."""
    never_released = NoHandOver(context.held_at_least_s)
    advice = Advice.ASK_HOLDER if is_over_limit(context) else Advice.SCAN_AGAIN_PAST_LIMIT
    if context.thresholds.configured_limit_s is None:
        advice = Advice.STATE_LIMIT
    verdict = context.build_verdict(
        VerdictKind.SUSPECTED_LEAK,
        severity,
        [
            *filter(None, [outlier]),
            *leading_evidence,
            *context.renewal_evidence(),
            never_released,
            *context.queue_evidence(),
            *context.hold_evidence(),
            *([context.hold.creator_ended] if context.hold.creator_ended else []),
            *context.abandoned_key_evidence(),
            *context.other_keys_evidence(),
        ],
        advice,
        confidence=Confidence.LIKELY if outlier else Confidence.POSSIBLE,
        reason=outlier or never_released,
    )
    return replace(verdict, has_blocked=context.has_blocked)
