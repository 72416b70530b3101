"""Every reason for an undetermined verdict, with a context that produces it."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.keys import Rewritten
from lockdoctor.core.evidence.renewals import ReadFailed
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.inference.leadership import Leadership
from lockdoctor.core.inference.ttl_resets import build_trace
from lockdoctor.core.locks.leases import NO_LEASE, LeaseNotFound, NoSampleReason
from lockdoctor.core.locks.locks import Basis, Kind
from lockdoctor.core.locks.policy import Thresholds
from lockdoctor.core.model.verdict import (
    Advice,
    Remedy,
    UndeterminedReason,
    VerdictKind,
    WatchLonger,
)
from lockdoctor.core.rules.diagnose import diagnose
from lockdoctor.core.rules.lock_context import LockContext
from tests.support.factories.contexts import (
    CONTENDED,
    HOLDER,
    MUTEX,
    RENEWED_ONCE,
    SEEN_ONCE,
    a_lock_context,
)
from tests.support.factories.reports import a_lease_sample
from tests.support.simulated_lease import LEASE

WITHOUT_LEASE = replace(
    MUTEX, kind=Kind.REGISTRATION, basis=Basis.LIKELY, holder=replace(HOLDER, lease_id=NO_LEASE)
)
BLOCKED = replace(CONTENDED, foreign_holder=True, foreign_kind=Kind.REGISTRATION)
NO_TTL = a_lease_sample(remaining_ttl_s=9_223_372_036)
STEADY = Leadership.from_samples([])
CHECK = Thresholds(is_alerting=True)
GONE = LeaseNotFound(lease_id=LEASE, asked_at=12.0, answered_at=12.0, raft_term=2)

CASES: dict[UndeterminedReason, tuple[LockContext, Remedy]] = {
    UndeterminedReason.KIND_UNKNOWN: (
        a_lock_context(replace(MUTEX, kind=Kind.UNKNOWN)),
        Advice.STATE_KIND,
    ),
    UndeterminedReason.QUEUE_CUT: (
        a_lock_context(replace(CONTENDED, queue_is_whole=False)),
        Advice.SCAN_WHOLE_LOCK,
    ),
    UndeterminedReason.NO_LEASE: (a_lock_context(WITHOUT_LEASE, trace=None), Advice.FIND_SERVICE),
    UndeterminedReason.READ_DENIED: (
        a_lock_context(trace=None, unread=NoSampleReason.DENIED),
        Advice.ALLOW_READING,
    ),
    UndeterminedReason.READ_TIMED_OUT: (
        a_lock_context(trace=None, unread=NoSampleReason.TIMED_OUT),
        Advice.SCAN_AGAIN,
    ),
    UndeterminedReason.READ_FAILED: (
        a_lock_context(trace=None, unread="etcdserver: too many requests"),
        Advice.SCAN_AGAIN,
    ),
    UndeterminedReason.RUN_ENDED: (
        a_lock_context(trace=None, was_cut_short=True),
        Advice.LET_RUN_END,
    ),
    UndeterminedReason.NOT_FOLLOWED: (a_lock_context(trace=None), Advice.SCAN_AGAIN),
    UndeterminedReason.NO_TTL: (
        a_lock_context(trace=build_trace(LEASE, [NO_TTL], STEADY)),
        Advice.SCAN_AGAIN,
    ),
    UndeterminedReason.LEASE_GONE: (
        a_lock_context(trace=build_trace(LEASE, [GONE], STEADY)),
        Advice.SCAN_AGAIN_KEY_ENDS,
    ),
    UndeterminedReason.BLOCKED_BY_OTHER_KIND: (
        a_lock_context(BLOCKED),
        Advice.FIND_PURPOSE_OF_BLOCKING_KEY,
    ),
    UndeterminedReason.LIMIT_NOT_PASSED: (
        a_lock_context(thresholds=Thresholds(max_hold_s=300.0)),
        Advice.SCAN_AGAIN_PAST_LIMIT,
    ),
    UndeterminedReason.NOT_OLD: (
        a_lock_context(thresholds=CHECK, trace=RENEWED_ONCE, renewals_of_hold=0),
        Advice.NOTHING_TO_DO_YOUNG,
    ),
    UndeterminedReason.FEW_RENEWALS: (
        a_lock_context(trace=RENEWED_ONCE, renewals_of_hold=1),
        WatchLonger(44),
    ),
    UndeterminedReason.NEW_LEADER: (
        a_lock_context(trace=replace(SEEN_ONCE, unconfirmed=2, term_changed=True)),
        Advice.SCAN_AGAIN_STEADY_LEADER,
    ),
    UndeterminedReason.TERM_UNCONFIRMED: (
        a_lock_context(trace=replace(SEEN_ONCE, unconfirmed=2)),
        Advice.LET_RUN_END,
    ),
    UndeterminedReason.NO_RENEWAL_SEEN: (a_lock_context(trace=SEEN_ONCE), WatchLonger(44)),
}


@pytest.mark.parametrize("reason", UndeterminedReason)
def test_each_undetermined_reason_has_a_context_and_a_remedy(reason: UndeterminedReason) -> None:
    """A new reason needs an entry in CASES."""
    context, remedy = CASES[reason]
    verdict = diagnose(context)[0]

    assert (verdict.kind, verdict.undetermined_reason) == (VerdictKind.UNDETERMINED, reason)
    assert verdict.remedy == remedy


@pytest.mark.parametrize(
    ("context", "evidence"),
    [
        (CASES[UndeterminedReason.READ_FAILED][0], ReadFailed("etcdserver: too many requests")),
        (CASES[UndeterminedReason.RUN_ENDED][0], ReadFailed(NoSampleReason.RUN_ENDED)),
        (CASES[UndeterminedReason.NO_TTL][0], ReadFailed(NoSampleReason.NO_TTL)),
    ],
)
def test_unread_lease_reports_why_the_read_failed(context: LockContext, evidence: Evidence) -> None:
    assert diagnose(context)[0].evidence[0] == evidence


def test_key_rewritten_with_an_unsampled_lease_is_undetermined() -> None:
    verdict = diagnose(a_lock_context(trace=None, rewrites=1, renewals_of_hold=0))[0]

    assert (verdict.undetermined_reason, verdict.remedy) == (
        UndeterminedReason.NOT_FOLLOWED,
        Advice.SCAN_AGAIN,
    )
    assert verdict.evidence[0] == Rewritten(1, 43.0)


@pytest.mark.parametrize(
    ("at_least_s", "reason"),
    [(299.9, UndeterminedReason.NOT_OLD), (300.0, UndeterminedReason.FEW_RENEWALS)],
)
def test_check_reason_is_not_old_until_five_minutes_then_few_renewals(
    at_least_s: float, reason: UndeterminedReason
) -> None:
    context = a_lock_context(
        thresholds=CHECK, age=HoldAge(at_least_s=at_least_s), renewals_of_hold=0
    )

    assert diagnose(context)[0].undetermined_reason is reason
