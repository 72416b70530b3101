"""When a hold that is kept alive is leaked, likely leaked or suspect, and how severe that is."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.holds import (
    ClaimedAge,
    FarBeyondPast,
    Held,
    KeptOut,
    LimitSource,
    WarnsAfter,
)
from lockdoctor.core.evidence.queue import GaveUp, NoHandOver, Waiters
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.inference.queue_activity import QueueActivity
from lockdoctor.core.locks.durations import DAY_S
from lockdoctor.core.locks.locks import Kind, Seniority
from lockdoctor.core.locks.policy import Thresholds
from lockdoctor.core.model.verdict import Advice, Confidence, Severity, VerdictKind
from lockdoctor.core.rules.orphaned_leases import (
    detect_leaked_lock,
    detect_likely_leak,
    detect_suspected_leak,
)
from lockdoctor.core.rules.renewal_evidence import describe_renewals
from tests.support.analysis.verdicts import state
from tests.support.factories.contexts import (
    CONTENDED,
    MUTEX,
    NEVER_RENEWED,
    RENEWED_TWICE,
    SEEN_ONCE,
    a_lock_context,
    changed,
)
from tests.support.factories.past_holds import a_record

RENEWED = describe_renewals(RENEWED_TWICE)
HELD = Held(at_least_s=43.0, at_most_s=None)
LEAKED = a_lock_context(thresholds=Thresholds(max_hold_s=43.0))
OUTLIER = a_lock_context(age=HoldAge(at_least_s=DAY_S), record=a_record(), history_s=3 * DAY_S)


def test_leaked_lock_evidence_lists_age_renewals_and_queue() -> None:
    activity = QueueActivity(watched_s=43.0, gave_up=2)
    age = HoldAge(at_least_s=43.0, at_most_s=50.0, claimed_s=44.0)
    limits = Thresholds(max_hold_s=43.0)
    context = a_lock_context(
        CONTENDED, age=age, thresholds=limits, activity=activity, waited_s=(7.0, 9.0)
    )
    verdict = state(context._replace(lock=replace(CONTENDED, waiters=CONTENDED.waiters * 2)))

    assert (verdict.kind, verdict.remedy) == (VerdictKind.LEAKED_LOCK, Advice.FREE_AND_FIX)
    assert verdict.evidence == (
        Held(at_least_s=43.0, at_most_s=50.0),
        ClaimedAge(claimed_s=44.0),
        RENEWED,
        NoHandOver(43.0),
        Waiters(2, longest_at_least_s=9.0),
        GaveUp(2, watched_s=43.0),
    )


def test_suspected_leak_lists_its_evidence_and_advises_a_limit() -> None:
    verdict = state(a_lock_context(CONTENDED, waited_s=(43.0,)))

    assert verdict.remedy is Advice.STATE_LIMIT
    assert verdict.evidence == (
        RENEWED,
        NoHandOver(43.0),
        Waiters(1, longest_at_least_s=43.0),
        HELD,
    )


@pytest.mark.parametrize(
    ("renewals", "limits", "kind"),
    [
        (1, Thresholds(max_hold_s=3600.0), VerdictKind.SUSPECTED_LEAK),
        (0, Thresholds(max_hold_s=3600.0), VerdictKind.UNDETERMINED),
        (1, Thresholds(), VerdictKind.UNDETERMINED),
        (2, Thresholds(), VerdictKind.SUSPECTED_LEAK),
    ],
)
def test_blocking_lock_needs_two_renewals_or_one_with_max_hold(
    renewals: int, limits: Thresholds, kind: VerdictKind
) -> None:
    context = a_lock_context(
        CONTENDED, renewals_of_hold=renewals, thresholds=limits, waited_s=(43.0,)
    )

    assert state(context).kind is kind


@pytest.mark.parametrize(
    ("rule", "context"),
    [
        (detect_leaked_lock, LEAKED),
        (detect_likely_leak, OUTLIER),
        (detect_suspected_leak, a_lock_context()),
    ],
    ids=["leaked", "likely", "suspect"],
)
@pytest.mark.parametrize(
    ("changes", "is_orphaned"),
    [
        pytest.param({}, True, id="renewed"),
        pytest.param(
            {"trace": SEEN_ONCE, "renewals_of_hold": 0, "rewrites": 2}, True, id="rewritten"
        ),
        pytest.param({"renewals_of_hold": 0}, False, id="renewed before the hold"),
        pytest.param({"trace": NEVER_RENEWED}, False, id="overdue"),
        pytest.param({"lock": replace(MUTEX, kind=Kind.ELECTION)}, False, id="leader"),
        pytest.param({"lock": replace(MUTEX, queue_is_whole=False)}, False, id="partly scanned"),
        pytest.param({"age": None}, False, id="not held"),
    ],
)
def test_only_a_lock_that_is_kept_alive_can_be_orphaned(rule, context, changes, is_orphaned):
    assert (rule(changed(context, **changes)) is not None) is is_orphaned


@pytest.mark.parametrize(
    ("changes", "severity"),
    [
        ({}, Severity.WARNING),
        ({"lock": CONTENDED}, Severity.CRITICAL),
        ({"activity": QueueActivity(gave_up=1)}, Severity.CRITICAL),
        ({"activity": QueueActivity(expired_waiters=1)}, Severity.CRITICAL),
        ({"gave_up_earlier": 1, "gave_up_recently": True}, Severity.CRITICAL),
        ({"gave_up_earlier": 1, "blocking_for_s": 40.0}, Severity.WARNING),
    ],
    ids=["nobody", "waits", "gave up", "expired", "gave up recently", "gave up long ago"],
)
def test_leaked_lock_is_critical_while_someone_wants_it(changes, severity):
    """Callers with a timeout can leave the queue empty at the moment of a check."""
    verdict = state(changed(LEAKED, **changes))

    assert (verdict.kind, verdict.severity) == (VerdictKind.LEAKED_LOCK, severity)


def test_leaked_lock_cites_the_source_of_its_limit():
    source = LimitSource("[[prefix]]")

    assert source in state(changed(LEAKED, limit_source=source)).evidence


@pytest.mark.parametrize(
    ("context", "remedy"), [(LEAKED, Advice.ASK_HOLDER), (OUTLIER, Advice.STATE_LIMIT)]
)
def test_key_that_may_be_a_waiter_is_no_more_than_a_suspect(context, remedy):
    """Deleting a waiter's key would let it enter beside the holder."""
    oldest = state(changed(context, lock=replace(MUTEX, seniority=Seniority.OLDEST)))
    later = state(changed(context, lock=replace(MUTEX, seniority=Seniority.LATER)))

    assert oldest == state(context)
    assert (later.kind, later.confidence) == (VerdictKind.SUSPECTED_LEAK, Confidence.POSSIBLE)
    assert later.remedy is remedy


def test_history_makes_a_leak_likely_only_without_a_limit():
    limited = changed(OUTLIER, thresholds=Thresholds(max_hold_s=2 * DAY_S))

    assert isinstance(state(OUTLIER).reason, FarBeyondPast)
    assert detect_likely_leak(limited) is None


def test_hold_under_its_limit_is_suspect_only_once_it_has_blocked():
    context = a_lock_context(thresholds=Thresholds(max_hold_s=43.1))
    verdict = state(changed(context, gave_up_earlier=1))

    assert detect_suspected_leak(context) is None
    assert (verdict.kind, verdict.has_blocked) == (VerdictKind.SUSPECTED_LEAK, True)
    assert verdict.remedy is Advice.SCAN_AGAIN_PAST_LIMIT


def test_suspect_cites_earlier_blocking_only_if_nobody_waits_now():
    assert KeptOut(30.0) in state(a_lock_context(blocking_for_s=30.0)).evidence
    assert KeptOut(30.0) not in state(a_lock_context(CONTENDED, blocking_for_s=30.0)).evidence


def test_check_suspects_after_one_keepalive_and_says_when_it_will_warn():
    limits = Thresholds(is_alerting=True, suspect_after_s=900.0)
    verdict = state(a_lock_context(thresholds=limits, renewals_of_hold=1))

    assert (verdict.kind, verdict.severity) == (VerdictKind.SUSPECTED_LEAK, Severity.OK)
    assert verdict.evidence == (WarnsAfter(900.0), RENEWED, NoHandOver(43.0), HELD)
    assert not verdict.has_blocked
