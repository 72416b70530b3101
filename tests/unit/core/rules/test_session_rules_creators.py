"""Sessions whose creating goroutine (the creator) has exited."""

from msgspec.structs import replace

from lockdoctor.core.evidence.keys import AbandonedSessions
from lockdoctor.core.evidence.process_data import Frame, SessionCreator
from lockdoctor.core.evidence.processes import CreatorPlace, OpenerEnded
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.policy import Thresholds
from lockdoctor.core.model.verdict import Advice, Confidence, Severity, Verdict, VerdictKind
from lockdoctor.core.rules.session_context import ScanWindow
from lockdoctor.core.rules.session_rules import (
    MAX_LISTED_CAUSES,
    analyze_sessions,
    summarize_exited_creators,
)
from tests.support.analysis.sessions import a_session_context

REQUEST = Frame("main.request", "orders.go:82", "/src")


def creator(number: int, *frames: Frame, has_ended: bool = True) -> SessionCreator:
    return SessionCreator("p", number, has_ended, frames)


def verdicts_for(creators: dict[int, SessionCreator], *, gave_up: int = 0) -> tuple[Verdict, ...]:
    """Analyze eight old keyless sessions, the first `gave_up` of which gave up on a lock."""
    contexts = [a_session_context(lease, gave_up=lease <= gave_up) for lease in range(1, 9)]
    by_lease = {LeaseId(lease): creator for lease, creator in creators.items()}
    return tuple(analyze_sessions(contexts, Thresholds(), ScanWindow(0.0, 40.0), creators=by_lease))


def test_sessions_of_three_exited_goroutines_are_a_likely_leak() -> None:
    creators = {
        1: creator(11, REQUEST),
        2: creator(12),
        3: creator(13),
        4: creator(14, has_ended=False),
    }
    (verdict,) = verdicts_for(creators)

    assert (verdict.kind, verdict.severity, verdict.confidence) == (
        VerdictKind.LEAKED_SESSION,
        Severity.WARNING,
        Confidence.LIKELY,
    )
    assert (verdict.leases, verdict.remedy) == ((1, 2, 3), Advice.CLOSE_SESSIONS_UNLESS_KEPT)
    place = CreatorPlace("main.request", "orders.go:82", 1)
    assert verdict.evidence[:-1] == (OpenerEnded("p", 3, (place,)),)


def test_two_exited_goroutines_or_one_pool_filler_are_not_a_leak() -> None:
    assert verdicts_for({1: creator(11), 2: creator(12)}) == ()
    assert verdicts_for({lease: creator(11) for lease in range(1, 9)}) == ()


def test_old_sessions_that_had_a_key_in_this_run_are_not_leaked() -> None:
    """A service that keeps one session per lock also creates them in request handlers."""
    contexts = [replace(a_session_context(lease), was_keyless=False) for lease in range(1, 9)]
    creators = {LeaseId(lease): creator(lease) for lease in range(1, 9)}
    assert not list(
        analyze_sessions(contexts, Thresholds(), ScanWindow(0.0, 40.0), creators=creators)
    )
    new = [replace(context, is_new=True) for context in contexts]
    assert list(analyze_sessions(new, Thresholds(), ScanWindow(0.0, 40.0), creators=creators))


def test_exited_goroutines_add_evidence_to_an_existing_leak() -> None:
    (possible,) = verdicts_for({1: creator(11)}, gave_up=1)
    assert possible.confidence is Confidence.POSSIBLE
    assert possible.evidence[:-1] == (AbandonedSessions(1), OpenerEnded("p", 1, ()))

    (likely,) = verdicts_for({lease: creator(lease) for lease in (1, 2, 3)}, gave_up=1)
    assert (likely.confidence, likely.leases) == (Confidence.LIKELY, (1, 2, 3))
    assert likely.evidence[:-1] == (AbandonedSessions(1), OpenerEnded("p", 3, ()))


def test_evidence_is_per_process_with_the_most_frequent_call_site_first() -> None:
    other = Frame("main.retry", "retry.go:9")
    creators = {LeaseId(n): creator(n, other if n == 1 else REQUEST) for n in range(1, 5)}
    creators[LeaseId(9)] = creator(9)._replace(process="q")
    first, second = summarize_exited_creators(creators, creators)

    assert [(place.function, place.sessions) for place in first.openers] == [
        ("main.request", 3),
        ("main.retry", 1),
    ]
    assert second == OpenerEnded("q", 1, ())


def test_evidence_lists_at_most_max_places_call_sites() -> None:
    creators = {
        LeaseId(n): creator(n, Frame("main.f", f"f.go:{n}")) for n in range(MAX_LISTED_CAUSES + 2)
    }
    (evidence,) = summarize_exited_creators(creators, creators)

    assert (evidence.sessions, len(evidence.openers)) == (MAX_LISTED_CAUSES + 2, MAX_LISTED_CAUSES)
