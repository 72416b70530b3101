"""A lock for each reason that a rule of `diagnose` can give."""

from msgspec.structs import replace

from lockdoctor.core.evidence.keys import LeasesLeftBehind
from lockdoctor.core.evidence.queue import EndingDetail, SimilarReleased, WaitersNotRenewed
from lockdoctor.core.evidence.short_holds import ShortHolds
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.inference.leadership import Leadership
from lockdoctor.core.inference.queue_activity import QueueActivity, WatchedEnd
from lockdoctor.core.inference.ttl_resets import build_trace
from lockdoctor.core.locks.leases import NO_LEASE, QUARANTINE_MARK
from lockdoctor.core.locks.locks import Kind, Recipe, Renewal
from lockdoctor.core.locks.policy import Thresholds
from lockdoctor.core.report.findings import Finding
from lockdoctor.core.rules import lease_rules, lock_rules, orphaned_leases, stuck_holds
from lockdoctor.core.rules.diagnose import STATE_RULES, diagnose
from lockdoctor.core.rules.lock_context import DanglingKey
from tests.support.factories.contexts import (
    CONTENDED,
    HOLDER,
    MUTEX,
    NEVER_RENEWED,
    RENEWED_TWICE,
    SEEN_ONCE,
    WAITER,
    a_lock_context,
    an_expired_lock,
    trace_at,
)
from tests.support.factories.past_holds import a_record
from tests.support.factories.reports import a_lease_sample, a_lock_report, a_trace
from tests.support.simulated_lease import LEASE, SimulatedLease

DAY = 86400.0
ELECTION = replace(MUTEX, recipe=Recipe.GO_ELECTION, kind=Kind.ELECTION)
REGISTRATION = replace(MUTEX, kind=Kind.REGISTRATION)
LEASELESS = replace(HOLDER, lease_id=NO_LEASE)
YOUNG = HoldAge(at_least_s=0.5, at_most_s=2.0)
OUTLIER = {"age": HoldAge(at_least_s=DAY), "record": a_record(), "history_s": 3 * DAY}
UNSAMPLED = {"trace": SEEN_ONCE, "renewals_of_hold": 0}
SHORT_HOLDS = ShortHolds(holds=9, median_s=0.2, is_own=True)
STOPPED = {"trace": trace_at(SimulatedLease(900, 0.0), 1.0, 400.0), "renewals_of_hold": 0}


def _sampled(*samples):
    """Build the trace of a 30s lease from (time, remaining TTL, raft term)."""
    built = [
        a_lease_sample(at=at, remaining_ttl_s=ttl, granted_ttl_s=30, lease_id=LEASE, raft_term=term)
        for at, ttl, term in samples
    ]
    return build_trace(LEASE, built, Leadership.from_samples(built))


def _expiry(trace):
    return WatchedEnd(HOLDER, 55.5, 90, EndingDetail.EXPIRED, trace=trace)


def _campaigning_twice():
    holder, waiter = (replace(key, value=b"a:8080", value_size=6) for key in (HOLDER, WAITER))
    return replace(ELECTION, holder=holder, waiters=(waiter,))


EXAMPLES = {
    lock_rules.detect_eternal_lock: [a_lock_context(replace(MUTEX, holder=LEASELESS))],
    lock_rules.detect_eternal_registration: [
        a_lock_context(replace(REGISTRATION, holder=LEASELESS))
    ],
    lease_rules.detect_dangling_holder: [a_lock_context(dangling=DanglingKey(HOLDER, 9.0))],
    lease_rules.detect_overdue_lease: [a_lock_context(trace=_sampled((0.0, -3, 2), (9.0, -12, 2)))],
    lease_rules.classify_quarantined: [
        a_lock_context(trace=a_trace((0.0, 44), lease_id=QUARANTINE_MARK << 32 | 1))
    ],
    lease_rules.classify_finished_task: [
        a_lock_context(
            replace(
                MUTEX, layout="shedlock", renewal=Renewal.NEVER, holder=replace(HOLDER, version=2)
            ),
            **UNSAMPLED,
        )
    ],
    orphaned_leases.detect_leaked_lock: [a_lock_context(thresholds=Thresholds(max_hold_s=30.0))],
    lease_rules.detect_reset_by_elections: [
        a_lock_context(
            trace=_sampled((0.0, 17, 2), (31.0, 29, 3)),
            thresholds=Thresholds(max_hold_s=30.0),
            renewals_of_hold=0,
        )
    ],
    orphaned_leases.detect_likely_leak: [
        a_lock_context(**OUTLIER),
        a_lock_context(**OUTLIER, blocking_for_s=90.0),
    ],
    stuck_holds.detect_unrenewed_hold: [
        a_lock_context(**STOPPED, thresholds=Thresholds(max_hold_s=30.0)),
        a_lock_context(**STOPPED, short_holds=SHORT_HOLDS),
    ],
    stuck_holds.detect_much_longer_hold: [
        a_lock_context(short_holds=SHORT_HOLDS, renewals_of_hold=1)
    ],
    lease_rules.classify_slow_lease: [
        a_lock_context(replace(MUTEX, renewal=Renewal.NEVER), **UNSAMPLED),
        a_lock_context(replace(REGISTRATION, renewal=Renewal.RARE), **UNSAMPLED),
    ],
    lock_rules.detect_expiring: [
        a_lock_context(trace=NEVER_RENEWED, renewals_of_hold=0),
        an_expired_lock(NEVER_RENEWED),
    ],
    lock_rules.clear_if_released: [
        a_lock_context(is_released=True, activity=QueueActivity(watched_s=43.0, releases=2)),
        a_lock_context(is_released=True),
    ],
    lock_rules.clear_if_held_by_design: [
        a_lock_context(ELECTION),
        a_lock_context(REGISTRATION, **UNSAMPLED, rewrites=2),
        a_lock_context(REGISTRATION, **UNSAMPLED, is_new_hold=True),
    ],
    lock_rules.clear_if_within_limit: [
        a_lock_context(age=YOUNG, thresholds=Thresholds(max_hold_s=30.0))
    ],
    lock_rules.clear_if_usual_length: [
        a_lock_context(age=YOUNG, usual_max_s=60.0),
        a_lock_context(age=YOUNG, similar=SimilarReleased(8, 2.0)),
    ],
    orphaned_leases.detect_suspected_leak: [
        a_lock_context(),
        a_lock_context(CONTENDED),
        a_lock_context(blocking_for_s=30.0),
    ],
    lock_rules.report_undetermined: [a_lock_context(**UNSAMPLED)],
    lease_rules.detect_lost_lock: [a_lock_context(ended=(_expiry(RENEWED_TWICE),))],
    lock_rules.detect_duplicate_candidate: [a_lock_context(_campaigning_twice())],
    lock_rules.detect_stalled_holder: [
        a_lock_context(thresholds=Thresholds(progress=b"/jobs/", max_stall_s=9.0), stalled_s=43.0)
    ],
    lock_rules.detect_blocked_queue: [
        a_lock_context(CONTENDED, age=HoldAge(at_least_s=900.0), blocking_for_s=900.0),
        a_lock_context(
            CONTENDED, **UNSAMPLED, waited_s=(20.0,), thresholds=Thresholds(max_wait_s=9.0)
        ),
        a_lock_context(CONTENDED, **UNSAMPLED, ended=(_expiry(NEVER_RENEWED),) * 3),
        a_lock_context(CONTENDED, **STOPPED),
    ],
    lock_rules.detect_eternal_waiter: [
        a_lock_context(replace(MUTEX, waiters=(replace(WAITER, lease_id=NO_LEASE),)))
    ],
    lease_rules.detect_dangling_waiter: [
        a_lock_context(CONTENDED, dangling=DanglingKey(WAITER, 9.0))
    ],
    lease_rules.detect_expiring_waiters: [
        a_lock_context(
            replace(ELECTION, waiters=(WAITER,)), unrenewed_waiters=WaitersNotRenewed(43.0, 1)
        )
    ],
    lease_rules.detect_late_renewal: [
        a_lock_context(trace=trace_at(SimulatedLease(30, 0.0, renewals=[26.0]), 1.0, 25.9, 30.0))
    ],
    lease_rules.detect_long_ttl: [
        a_lock_context(thresholds=Thresholds(max_ttl_s=30.0)),
        a_lock_context(**STOPPED),
    ],
    lease_rules.detect_leases_left_behind: [
        a_lock_context(left_behind=LeasesLeftBehind(12, 12.0, 3600, 3014))
    ],
    lease_rules.detect_shared_lease: [
        a_lock_context(
            trace=a_trace(samples=[a_lease_sample(attached_keys=(HOLDER.key, b"/other"))])
        )
    ],
}


def apply_rule(rule, context):
    """Return a rule's verdict on a context, with the report on its lock."""
    state = next(verdict for other in STATE_RULES if (verdict := other(context)))
    verdict = rule(context) if rule in STATE_RULES else rule(context, state)
    report = a_lock_report(
        context.lock,
        *diagnose(context),
        trace=context.lease.trace,
        age=context.hold.age,
        activity=context.queue.activity,
    )
    return Finding(
        verdict,
        replace(
            report,
            waited_s=context.queue.waited_s,
            blocking_for_s=context.queue.blocking_for_s,
            max_hold_s=context.thresholds.configured_limit_s,
            is_released=context.hold.is_released,
        ),
    )
