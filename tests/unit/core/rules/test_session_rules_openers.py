"""Sessions whose creating goroutine (the opener) has exited."""

from __future__ import annotations

from msgspec.structs import replace

from lockdoctor.core.evidence.keys import AbandonedSessions
from lockdoctor.core.evidence.process_data import Frame, SessionOpener
from lockdoctor.core.evidence.processes import OpenerEnded, OpenerPlace
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.policy import Thresholds
from lockdoctor.core.model.verdict import Advice, Confidence, Severity, Verdict, VerdictKind
from lockdoctor.core.rules.session_context import ScanWindow
from lockdoctor.core.rules.session_rules import (
    MAX_PLACES,
    analyze_sessions,
    summarize_exited_creators,
)
from tests.support.analysis.sessions import a_session_context

REQUEST = Frame("main.request", "orders.go:82", "/src")


def opener(number: int, *frames: Frame, has_ended: bool = True) -> SessionOpener:
    return SessionOpener("p", number, has_ended, frames)


def verdicts_for(openers: dict[int, SessionOpener], *, gave_up: int = 0) -> tuple[Verdict, ...]:
    """Analyze eight old keyless sessions, the first `gave_up` of which gave up on a lock."""
    contexts = [a_session_context(lease, gave_up=lease <= gave_up) for lease in range(1, 9)]
    by_lease = {LeaseId(lease): creator for lease, creator in openers.items()}
    return tuple(analyze_sessions(contexts, Thresholds(), ScanWindow(0.0, 40.0), openers=by_lease))


def test_sessions_of_three_exited_goroutines_are_a_likely_leak() -> None:
    openers = {1: opener(11, REQUEST), 2: opener(12), 3: opener(13), 4: opener(14, has_ended=False)}
    (verdict,) = verdicts_for(openers)

    assert (verdict.kind, verdict.severity, verdict.confidence) == (
        VerdictKind.LEAKED_SESSION,
        Severity.WARNING,
        Confidence.LIKELY,
    )
    assert (verdict.leases, verdict.remedy) == ((1, 2, 3), Advice.CLOSE_SESSIONS_UNLESS_KEPT)
    place = OpenerPlace("main.request", "orders.go:82", 1)
    assert verdict.evidence[:-1] == (OpenerEnded("p", 3, (place,)),)


def test_two_exited_goroutines_or_one_pool_filler_are_not_a_leak() -> None:
    assert verdicts_for({1: opener(11), 2: opener(12)}) == ()
    assert verdicts_for({lease: opener(11) for lease in range(1, 9)}) == ()


def test_old_sessions_that_had_a_key_in_this_run_are_not_leaked() -> None:
    """A service that keeps one session per lock also creates them in request handlers."""
    contexts = [replace(a_session_context(lease), was_keyless=False) for lease in range(1, 9)]
    openers = {LeaseId(lease): opener(lease) for lease in range(1, 9)}
    assert not list(
        analyze_sessions(contexts, Thresholds(), ScanWindow(0.0, 40.0), openers=openers)
    )
    new = [replace(context, is_new=True) for context in contexts]
    assert list(analyze_sessions(new, Thresholds(), ScanWindow(0.0, 40.0), openers=openers))


def test_exited_goroutines_add_evidence_to_an_existing_leak() -> None:
    (possible,) = verdicts_for({1: opener(11)}, gave_up=1)
    assert possible.confidence is Confidence.POSSIBLE
    assert possible.evidence[:-1] == (AbandonedSessions(1), OpenerEnded("p", 1, ()))

    (likely,) = verdicts_for({lease: opener(lease) for lease in (1, 2, 3)}, gave_up=1)
    assert (likely.confidence, likely.leases) == (Confidence.LIKELY, (1, 2, 3))
    assert likely.evidence[:-1] == (AbandonedSessions(1), OpenerEnded("p", 3, ()))


def test_evidence_is_per_process_with_the_most_frequent_call_site_first() -> None:
    other = Frame("main.retry", "retry.go:9")
    openers = {LeaseId(n): opener(n, other if n == 1 else REQUEST) for n in range(1, 5)}
    openers[LeaseId(9)] = opener(9)._replace(process="q")
    first, second = summarize_exited_creators(openers, openers)

    assert [(place.function, place.sessions) for place in first.openers] == [
        ("main.request", 3),
        ("main.retry", 1),
    ]
    assert second == OpenerEnded("q", 1, ())


def test_evidence_lists_at_most_max_places_call_sites() -> None:
    openers = {LeaseId(n): opener(n, Frame("main.f", f"f.go:{n}")) for n in range(MAX_PLACES + 2)}
    (evidence,) = summarize_exited_creators(openers, openers)

    assert (evidence.sessions, len(evidence.openers)) == (MAX_PLACES + 2, MAX_PLACES)
