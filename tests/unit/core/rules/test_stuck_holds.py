"""When a hold is stuck although its keepalives do not show that."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.renewals import NotRenewed
from lockdoctor.core.evidence.short_holds import ShortHolds, SlowExpiry
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.inference.queue_activity import QueueActivity
from lockdoctor.core.locks.locks import Basis, Kind, Renewal, Seniority
from lockdoctor.core.locks.policy import Thresholds
from lockdoctor.core.model.verdict import Advice, Severity, VerdictKind, first_evidence
from lockdoctor.core.rules.stuck_holds import detect_much_longer_hold, detect_unrenewed_hold
from tests.support.analysis.verdicts import state
from tests.support.factories.contexts import (
    CONTENDED,
    HOLDER,
    MUTEX,
    RENEWED_ONCE,
    SEEN_ONCE,
    a_lock_context,
    changed,
    trace_at,
)
from tests.support.simulated_lease import SimulatedLease

SHORT_HOLDS = ShortHolds(holds=9, median_s=0.2, is_own=True)
TEN_MINUTES = SimulatedLease(600, 0.0)
UNRENEWED = a_lock_context(trace=trace_at(TEN_MINUTES, 1.0, 44.0), renewals_of_hold=0)
OVER_LIMIT = changed(UNRENEWED, thresholds=Thresholds(max_hold_s=43.0))
LONG_HOLD = changed(UNRENEWED, short_holds=SHORT_HOLDS)
RENEWED_LONG_HOLD = changed(LONG_HOLD, trace=RENEWED_ONCE, renewals_of_hold=1)


@pytest.mark.parametrize(
    ("context", "kind", "severity"),
    [
        (OVER_LIMIT, VerdictKind.LEAKED_LOCK, Severity.WARNING),
        (changed(OVER_LIMIT, lock=CONTENDED), VerdictKind.LEAKED_LOCK, Severity.CRITICAL),
        (LONG_HOLD, VerdictKind.SUSPECTED_LEAK, Severity.WARNING),
        (
            changed(LONG_HOLD, thresholds=Thresholds(is_alerting=True)),
            VerdictKind.SUSPECTED_LEAK,
            Severity.OK,
        ),
    ],
)
def test_only_a_person_may_act_on_an_unrenewed_hold(context, kind, severity):
    """Its key may be meant to stay until it expires."""
    verdict = state(context)

    assert (verdict.kind, verdict.severity) == (kind, severity)
    assert (verdict.has_few_keepalives, verdict.remedy) == (True, Advice.REVOKE_AND_FIX)
    assert first_evidence([verdict], SlowExpiry).ends_at == pytest.approx(600.0, abs=1.0)


@pytest.mark.parametrize("context", [OVER_LIMIT, LONG_HOLD], ids=["over limit", "stands out"])
@pytest.mark.parametrize(
    "changes",
    [
        {"lock": replace(MUTEX, kind=Kind.REGISTRATION)},
        {"lock": replace(MUTEX, seniority=Seniority.LATER)},
        {"thresholds": Thresholds(max_hold_s=43.1)},
        {"trace": trace_at(SimulatedLease(600, 0.0, renewals=[20.0]), 19.0, 44.0)},
        {"trace": trace_at(TEN_MINUTES, 1.0, 700.0)},
        {"trace": None},
    ],
    ids=["registration", "may be a waiter", "under limit", "kept alive", "gone", "not sampled"],
)
def test_look_alike_of_an_unrenewed_hold_is_left_to_other_rules(context, changes):
    assert detect_unrenewed_hold(changed(context, **changes)) is None


@pytest.mark.parametrize(
    ("changes", "is_leaked"),
    [({}, False), ({"has_own_limit": True}, True), ({"short_holds": SHORT_HOLDS}, True)],
)
def test_limit_of_a_prefix_spares_a_key_that_is_only_named_like_a_lock(changes, is_leaked):
    context = changed(OVER_LIMIT, lock=replace(MUTEX, basis=Basis.NAME), **changes)

    assert (state(context).kind is VerdictKind.LEAKED_LOCK) is is_leaked


@pytest.mark.parametrize(
    ("lease", "at", "flagged", "is_stuck"),
    [
        (TEN_MINUTES, 538.5, (), True),
        (TEN_MINUTES, 539.5, (), False),
        (TEN_MINUTES, 590.0, (HOLDER.hold,), True),
        (SimulatedLease(600, 0.0, renewals=[20.0]), 590.0, (HOLDER.hold,), False),
        (SimulatedLease(60, 0.0), 44.0, (HOLDER.hold,), False),
    ],
    ids=["61s left", "60s left", "open finding", "restarted holder", "default TTL"],
)
def test_last_minute_of_a_lease_keeps_a_finding_but_starts_none(lease, at, flagged, is_stuck):
    context = changed(OVER_LIMIT, trace=trace_at(lease, 1.0, at), flagged=flagged)

    assert state(context).kind is (VerdictKind.LEAKED_LOCK if is_stuck else VerdictKind.EXPIRING)


@pytest.mark.parametrize(
    ("at", "renewal", "is_missing"),
    [(44.0, Renewal.USUAL, False), (300.0, Renewal.USUAL, True), (300.0, Renewal.NEVER, False)],
)
def test_keepalive_is_called_missing_only_if_one_was_due(at, renewal, is_missing):
    lock = replace(MUTEX, renewal=renewal)
    verdict = state(changed(OVER_LIMIT, lock=lock, trace=trace_at(TEN_MINUTES, 1.0, at)))

    assert verdict.kind is VerdictKind.LEAKED_LOCK
    assert (first_evidence([verdict], NotRenewed) is not None) is is_missing


@pytest.mark.parametrize("context", [LONG_HOLD, RENEWED_LONG_HOLD], ids=["unrenewed", "renewed"])
@pytest.mark.parametrize(
    ("changes", "is_suspect"),
    [
        ({"age": HoldAge(at_least_s=15.1)}, True),
        ({"age": HoldAge(at_least_s=15.0)}, False),
        ({"usual_max_s": 43.0}, True),
        ({"usual_max_s": 43.1}, False),
        ({"short_holds": None}, False),
    ],
)
def test_hold_stands_out_from_brief_turns_after_15s_unless_usual(context, changes, is_suspect):
    assert (state(changed(context, **changes)).kind is VerdictKind.SUSPECTED_LEAK) is is_suspect


def test_hold_like_one_that_was_just_released_does_not_stand_out():
    activity = QueueActivity(watched_s=90.0, releases=9, longest_hold_s=40.0)
    age = HoldAge(at_least_s=43.0, at_most_s=44.0)
    context = changed(LONG_HOLD, activity=activity, age=age, is_new_hold=True)

    assert state(context).kind is VerdictKind.HEALTHY


@pytest.mark.parametrize(("renewals", "has_few_keepalives"), [(1, True), (2, False)])
def test_much_longer_hold_has_few_keepalives_until_it_is_a_suspect_anyway(
    renewals, has_few_keepalives
):
    verdict = state(changed(RENEWED_LONG_HOLD, renewals_of_hold=renewals))

    assert (verdict.kind, verdict.has_few_keepalives) == (
        VerdictKind.SUSPECTED_LEAK,
        has_few_keepalives,
    )


@pytest.mark.parametrize(
    "changes",
    [
        {"trace": SEEN_ONCE},
        {"lock": replace(MUTEX, kind=Kind.UNKNOWN)},
        {"thresholds": Thresholds(max_hold_s=43.0)},
        {"thresholds": Thresholds(max_hold_s=43.1)},
    ],
    ids=["no keepalive", "no lock", "over limit", "under limit"],
)
def test_much_longer_hold_must_be_a_renewed_lock_that_is_not_left_to_its_limit(changes):
    assert detect_much_longer_hold(changed(RENEWED_LONG_HOLD, **changes)) is None
