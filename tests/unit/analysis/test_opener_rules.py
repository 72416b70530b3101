"""Sessions whose opener has ended: when they are a leak, and what is said of the openers."""

from __future__ import annotations

from msgspec.structs import replace

from lockdoctor.analysis.session_rules import MAX_PLACES, Watch, analyze_sessions, ended_openers
from lockdoctor.evidence.keys import AbandonedSessions
from lockdoctor.evidence.process_data import Frame, SessionOpener
from lockdoctor.evidence.processes import OpenerEnded, OpenerPlace
from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.policy import Thresholds
from lockdoctor.model.verdict import Advice, Confidence, Severity, Verdict, VerdictKind
from tests.unit.analysis.test_session_rules import a_session

REQUEST = Frame("main.request", "orders.go:82", "/src")


def opener(number: int, *frames: Frame, has_ended: bool = True) -> SessionOpener:
    return SessionOpener("p", number, has_ended, frames)


def judged(openers: dict[int, SessionOpener], *, gave_up: int = 0) -> tuple[Verdict, ...]:
    """Judge old sessions without keys, of which some were left by attempts that gave up."""
    contexts = [a_session(lease, gave_up=lease <= gave_up) for lease in range(1, 9)]
    by_lease = {LeaseId(lease): each for lease, each in openers.items()}
    return tuple(analyze_sessions(contexts, Thresholds(), Watch(0.0, 40.0), openers=by_lease))


def test_sessions_of_three_ended_requests_are_a_likely_leak() -> None:
    """They need not be new; those of living openers are not among them. Fault B15."""
    found = {1: opener(11, REQUEST), 2: opener(12), 3: opener(13), 4: opener(14, has_ended=False)}
    (verdict,) = judged(found)

    assert (verdict.kind, verdict.severity, verdict.confidence) == (
        VerdictKind.LEAKED_SESSION,
        Severity.WARNING,
        Confidence.LIKELY,
    )
    assert (verdict.leases, verdict.remedy) == ((1, 2, 3), Advice.CLOSE_SESSIONS_UNLESS_KEPT)
    place = OpenerPlace("main.request", "orders.go:82", 1)
    assert verdict.evidence[:-1] == (OpenerEnded("p", 3, (place,)),)


def test_two_ended_requests_and_a_pool_are_none() -> None:
    """A goroutine that fills a pool and ends has opened many sessions, to be kept."""
    assert judged({1: opener(11), 2: opener(12)}) == ()
    assert judged({lease: opener(11) for lease in range(1, 9)}) == ()


def test_sessions_that_had_a_key_in_this_run_are_in_use() -> None:
    """A service that keeps a session for each lock opens them in requests, too."""
    contexts = [replace(a_session(lease), was_keyless=False) for lease in range(1, 9)]
    openers = {LeaseId(lease): opener(lease) for lease in range(1, 9)}
    assert not list(analyze_sessions(contexts, Thresholds(), Watch(0.0, 40.0), openers=openers))
    new = [replace(each, is_new=True) for each in contexts]
    assert list(analyze_sessions(new, Thresholds(), Watch(0.0, 40.0), openers=openers))


def test_another_sign_of_the_same_leak_gets_the_evidence() -> None:
    """One finding has both; three ended openers make a possible leak likely."""
    (possible,) = judged({1: opener(11)}, gave_up=1)
    assert possible.confidence is Confidence.POSSIBLE
    assert possible.evidence[:-1] == (AbandonedSessions(1), OpenerEnded("p", 1, ()))

    (likely,) = judged({lease: opener(lease) for lease in (1, 2, 3)}, gave_up=1)
    assert (likely.confidence, likely.leases) == (Confidence.LIKELY, (1, 2, 3))
    assert likely.evidence[:-1] == (AbandonedSessions(1), OpenerEnded("p", 3, ()))


def test_each_process_has_its_own_evidence() -> None:
    """The most frequent places come first."""
    other = Frame("main.retry", "retry.go:9")
    openers = {LeaseId(n): opener(n, other if n == 1 else REQUEST) for n in range(1, 5)}
    openers[LeaseId(9)] = opener(9)._replace(process="q")
    first, second = ended_openers(openers, openers)

    assert [(each.function, each.sessions) for each in first.openers] == [
        ("main.request", 3),
        ("main.retry", 1),
    ]
    assert second == OpenerEnded("q", 1, ())


def test_the_most_frequent_places_are_named() -> None:
    """Their number is limited."""
    openers = {LeaseId(n): opener(n, Frame("main.f", f"f.go:{n}")) for n in range(MAX_PLACES + 2)}
    (found,) = ended_openers(openers, openers)

    assert (found.sessions, len(found.openers)) == (MAX_PLACES + 2, MAX_PLACES)
