"""Comparing a hold with its lock's history: usual, suspected, likely leaked or blocking."""

import math
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.evidence.holds import (
    EarlierHolds,
    FarBeyondPast,
    HoldInRevisions,
    KeptOut,
    MovesByExpiry,
    ReleasedAfter,
    WarnsAfter,
)
from lockdoctor.core.evidence.processes import OpenerEnded
from lockdoctor.core.evidence.queue import EndingDetail
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.inference.queue_activity import QueueActivity, WatchedEnd
from lockdoctor.core.locks.policy import Policy, Thresholds
from lockdoctor.core.model.verdict import Confidence, Severity, Verdict, VerdictKind
from lockdoctor.core.rules.diagnose import diagnose
from lockdoctor.core.rules.lock_context import LockContext
from lockdoctor.core.rules.outlier_rules import (
    detect_expiry_driven_queue,
    detect_history_outlier,
    detect_long_blocking,
    has_reached_warning,
)
from tests.support.factories.contexts import NEVER_RENEWED, RENEWED_TWICE, a_context, changed
from tests.support.factories.past_holds import a_record
from tests.support.factories.reports import a_key, a_lock, a_trace
from tests.support.simulated_lease import LEASE

MINUTE, HOUR, DAY = 60.0, 3600.0, 86400.0
ALONE, CONTENDED = a_lock(), a_lock(waiters=1)
ENDED = OpenerEnded("orders", 1, ())


def a_case(held_s: float = 43.0, **changes: Any) -> LockContext:
    """Return the context of a renewed hold with no history."""
    context = a_context(
        lock=ALONE,
        thresholds=Thresholds(),
        trace=a_trace(),
        age=HoldAge(at_least_s=held_s),
        renewals_of_hold=2,
        activity=QueueActivity(watched_s=43.0),
    )
    return changed(context, **changes)


def with_history(held_s: float, history_s: float = 3 * DAY, **record: Any) -> LockContext:
    return a_case(held_s, record=a_record(**record), history_s=history_s)


def state(context: LockContext) -> tuple[VerdictKind, Severity, Confidence]:
    first: Verdict = diagnose(context)[0]
    return first.kind, first.severity, first.confidence


def test_possible_leak_with_a_waiter_warns_in_scan_but_not_in_check() -> None:
    warning = (VerdictKind.SUSPECTED_LEAK, Severity.WARNING, Confidence.POSSIBLE)
    in_check = a_case(lock=CONTENDED, thresholds=Thresholds(is_alerting=True))

    assert state(a_case(lock=CONTENDED)) == warning
    assert state(in_check) == (VerdictKind.SUSPECTED_LEAK, Severity.OK, Confidence.POSSIBLE)


@pytest.mark.parametrize(
    ("context", "is_leak"),
    [
        (with_history(12 * HOUR), True),
        (with_history(12 * HOUR - 1), False),
        (with_history(12 * HOUR, longest_s=24 * MINUTE), True),
        (with_history(12 * HOUR, longest_s=24 * MINUTE + 1), False),
        (with_history(12 * HOUR, released=19), False),
        (with_history(12 * HOUR, hours=4), False),
        (with_history(12 * HOUR, history_s=3 * DAY - 1), False),
        (changed(with_history(6 * HOUR, released=5, hours=3), creator_ended=ENDED), True),
        (changed(with_history(6 * HOUR - 1, released=5, hours=3), creator_ended=ENDED), False),
        (changed(with_history(6 * HOUR, released=4, hours=3), creator_ended=ENDED), False),
        (changed(with_history(6 * HOUR, released=5, hours=2), creator_ended=ENDED), False),
        (changed(with_history(6 * HOUR, longest_s=36 * MINUTE), creator_ended=ENDED), True),
        (changed(with_history(6 * HOUR, longest_s=36 * MINUTE + 1), creator_ended=ENDED), False),
        (with_history(30 * DAY, history_s=60 * DAY), True),
        (a_case(12 * HOUR, creator_ended=ENDED), False),
        (a_case(30 * DAY, creator_ended=ENDED), False),
    ],
)
def test_leak_is_likely_only_far_beyond_the_locks_history(
    context: LockContext, *, is_leak: bool
) -> None:
    assert bool(detect_history_outlier(context)) is is_leak
    likely = (VerdictKind.SUSPECTED_LEAK, Severity.WARNING, Confidence.LIKELY)
    assert (state(context) == likely) is is_leak


def test_evidence_has_the_deciding_numbers() -> None:
    leak = with_history(12 * HOUR, released=23, longest_s=90.0)

    assert detect_history_outlier(leak) == FarBeyondPast(released=23, longest_s=90.0)
    assert detect_long_blocking(a_case(9 * HOUR, blocking_for_s=4 * HOUR)) == KeptOut(4 * HOUR)


def an_end(how: EndingDetail = EndingDetail.EXPIRED, *, was_renewed: bool = False) -> WatchedEnd:
    """Return a hold that ended during the run, with the trace of its lease."""
    seen_at = 55.5 if how is EndingDetail.EXPIRED else 53.0  # the lease runs out at 55 s
    trace = RENEWED_TWICE if was_renewed else NEVER_RENEWED
    return WatchedEnd(a_key(lease_id=LEASE), seen_at, 90, how, trace=trace)


def unsampled(how: EndingDetail) -> WatchedEnd:
    """Return a hold that ended before its lease was sampled."""
    return an_end()._replace(how=how, trace=None)


@pytest.mark.parametrize(
    ("ended", "waiters", "is_dead"),
    [
        ([an_end()] * 3, 1, True),
        ([an_end()] * 4, 1, True),
        ([an_end()] * 2, 1, False),
        ([an_end()] * 3, 0, False),
        ([*[an_end(EndingDetail.DELETED)] * 2, *[an_end()] * 3], 1, False),
        ([*[an_end()] * 3, an_end(was_renewed=True)], 1, False),
        ([an_end(was_renewed=True)] * 3, 1, False),
        ([an_end(EndingDetail.DELETED)] * 3, 1, False),
        ([an_end()._replace(trace=None)] * 3, 1, False),
        ([*[an_end()] * 3, unsampled(EndingDetail.UNKNOWN)], 1, True),
        ([*[an_end()] * 3, unsampled(EndingDetail.RELEASED)], 1, False),
    ],
)
def test_queue_moves_by_expiry_only_if_no_holder_was_alive(
    ended: list[WatchedEnd], waiters: int, *, is_dead: bool
) -> None:
    context = a_case(lock=a_lock(waiters=waiters), ended=tuple(ended))
    evidence = detect_expiry_driven_queue(context)

    sampled = [end for end in ended if end.trace]
    expected = MovesByExpiry(holds=len(sampled) - 1, watched_s=43.0)  # the first began before
    assert evidence == (expected if is_dead else None)


@given(
    held_s=st.floats(0, 30 * DAY),
    longest_s=st.floats(0, 10 * DAY),
    history_s=st.floats(0, 30 * DAY),
    longer_s=st.floats(0, 10 * DAY),
)
def test_likely_leak_stays_likely_as_it_ages(
    held_s: float, longest_s: float, history_s: float, longer_s: float
) -> None:
    now = with_history(held_s, max(history_s, held_s), longest_s=longest_s)
    later = with_history(held_s + longer_s, max(history_s, held_s) + longer_s, longest_s=longest_s)

    if detect_history_outlier(now):
        assert detect_history_outlier(later)


LEAKED = with_history(12 * HOUR)
"""A hold that its history makes a likely leak."""


@pytest.mark.parametrize(
    ("context", "kind"),
    [
        (LEAKED, VerdictKind.SUSPECTED_LEAK),
        (changed(LEAKED, renewals_of_hold=1), VerdictKind.UNDETERMINED),
        (
            changed(LEAKED, renewals_of_hold=1, thresholds=Thresholds(is_alerting=True)),
            VerdictKind.SUSPECTED_LEAK,
        ),
        (
            changed(
                LEAKED,
                is_new_hold=True,
                age=HoldAge(at_least_s=5, at_most_s=6),
                activity=QueueActivity(releases=1),
            ),
            VerdictKind.HEALTHY,
        ),
        (LEAKED._replace(thresholds=Thresholds(max_hold_s=HOUR)), VerdictKind.LEAKED_LOCK),
        (LEAKED._replace(thresholds=Thresholds(max_hold_s=DAY)), VerdictKind.UNDETERMINED),
        (
            LEAKED._replace(thresholds=Thresholds(max_hold_s=DAY), lock=CONTENDED),
            VerdictKind.SUSPECTED_LEAK,
        ),
    ],
)
def test_max_hold_handover_and_renewals_take_precedence_over_history(
    context: LockContext, kind: VerdictKind
) -> None:
    assert state(context)[0] is kind


def test_blocked_queue_downgrades_the_suspected_leak_to_ok() -> None:
    verdicts = diagnose(a_case(9 * HOUR, lock=CONTENDED, blocking_for_s=3 * HOUR))

    assert [(verdict.kind, verdict.severity) for verdict in verdicts] == [
        (VerdictKind.BLOCKED_QUEUE, Severity.WARNING),
        (VerdictKind.SUSPECTED_LEAK, Severity.OK),
    ]


CHECK = Thresholds(is_alerting=True)
SUSPECT = (VerdictKind.SUSPECTED_LEAK, Severity.WARNING, Confidence.POSSIBLE)
QUIET_SUSPECT = (VerdictKind.SUSPECTED_LEAK, Severity.OK, Confidence.POSSIBLE)


@given(held_s=st.floats(1, 400 * DAY), is_contended=st.booleans(), is_scan=st.booleans())
def test_lock_without_history_is_suspected_at_any_age(held_s, is_contended, is_scan):
    lock = CONTENDED if is_contended else ALONE
    context = a_case(held_s, lock=lock, thresholds=Thresholds(is_alerting=not is_scan))

    assert state(context) == (SUSPECT if is_scan or held_s >= HOUR - 30 else QUIET_SUSPECT)


@pytest.mark.parametrize(
    ("suspect_after_s", "usual_max_s", "warns_at_s", "slack_s"),
    [
        (HOUR, 0.0, HOUR, 30),
        (MINUTE, 0.0, MINUTE, 3),
        (HOUR, 59 * MINUTE, HOUR, 30),
        (HOUR, DAY, DAY, 0),
    ],
)
def test_check_warns_about_an_uncontended_hold_at_the_announced_age(
    suspect_after_s, usual_max_s, warns_at_s, slack_s
):
    limits = Thresholds(is_alerting=True, suspect_after_s=suspect_after_s)
    before = a_case(warns_at_s - slack_s - 1, thresholds=limits, usual_max_s=usual_max_s)

    assert state(before) == QUIET_SUSPECT
    assert WarnsAfter(warns_at_s) in diagnose(before)[0].evidence
    assert (
        state(a_case(warns_at_s - slack_s, thresholds=limits, usual_max_s=usual_max_s)) == SUSPECT
    )


def test_suspect_after_off_silences_only_locks_without_waiters():
    off = a_case(9 * DAY, thresholds=Thresholds(is_alerting=True, suspect_after_s=math.inf))

    assert state(off) == QUIET_SUSPECT
    assert state(changed(off, blocking_for_s=10 * MINUTE))[0] is VerdictKind.BLOCKED_QUEUE


@pytest.mark.parametrize("thresholds", [CHECK, Thresholds()], ids=["check", "scan"])
@pytest.mark.parametrize(
    ("context", "is_blocked"),
    [
        (a_case(20 * MINUTE, blocking_for_s=10 * MINUTE, lock=CONTENDED), True),
        (a_case(20 * MINUTE, blocking_for_s=10 * MINUTE), True),  # no waiter is queued right now
        (a_case(20 * MINUTE, blocking_for_s=10 * MINUTE - 31, lock=CONTENDED), False),
        (a_case(30 * MINUTE, usual_max_s=DAY, blocking_for_s=10 * MINUTE), True),
        (a_case(9 * HOUR), False),
    ],
)
def test_ten_minutes_of_blocking_is_a_blocked_queue(context, is_blocked, thresholds):
    kind, severity, _ = state(context._replace(thresholds=thresholds))

    assert ((kind, severity) == (VerdictKind.BLOCKED_QUEUE, Severity.WARNING)) is is_blocked


@pytest.mark.parametrize("is_alerting", [True, False])
def test_only_an_alert_has_slack_but_any_run_stores_the_hold_as_reported(is_alerting):
    thresholds = Thresholds(is_alerting=is_alerting)
    context = a_case(20 * MINUTE, blocking_for_s=570.0, lock=CONTENDED, thresholds=thresholds)

    assert (state(context)[0] is VerdictKind.BLOCKED_QUEUE) is is_alerting
    assert has_reached_warning(context, diagnose(context), Policy(is_alerting=is_alerting))


def test_blocking_lock_within_max_hold_is_not_an_alert():
    thresholds = Thresholds(max_hold_s=DAY, is_alerting=True)
    context = a_case(HOUR, lock=CONTENDED, blocking_for_s=HOUR, thresholds=thresholds)

    assert not any(verdict.is_finding for verdict in diagnose(context))


@pytest.mark.parametrize(
    ("at_most_s", "is_usual"), [(2 * MINUTE - 1, True), (2 * MINUTE, False), (None, False)]
)
def test_hold_is_usual_only_if_proven_under_the_usual_length(at_most_s, is_usual):
    age = HoldAge(at_least_s=43.0, at_most_s=at_most_s)
    verdict = diagnose(a_case(age=age, usual_max_s=2 * MINUTE))[0]

    assert (verdict.kind is VerdictKind.HEALTHY) is is_usual
    assert (ReleasedAfter(MINUTE) in verdict.evidence) is is_usual


@pytest.mark.parametrize(
    "waiting", [{"lock": CONTENDED}, {"gave_up_earlier": 1}, {"blocking_for_s": 1.0}]
)
def test_usual_length_excuses_no_hold_that_anyone_has_waited_for(waiting):
    age = HoldAge(at_least_s=43.0, at_most_s=50.0)

    assert state(a_case(age=age, usual_max_s=HOUR, **waiting)) == SUSPECT


def test_holds_that_ended_without_a_release_do_not_make_a_hold_usual():
    """They may have been the same leak, ended by restarts."""
    hour = HoldInRevisions(400, HOUR, 420, HOUR + 5)
    earlier = EarlierHolds(5, 5, (hour,) * 5, 420, 60, 900, HOUR + 5, 8.0, 0.0)
    age = HoldAge(at_least_s=43.0, at_most_s=50.0)

    assert state(a_case(age=age, earlier=earlier, record=a_record(longest_s=HOUR))) == SUSPECT
