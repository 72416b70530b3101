"""A report's counts and sort order."""

from __future__ import annotations

from lockdoctor.model.verdict import Confidence, Severity, VerdictKind
from tests.support.factories.reports import (
    a_key,
    a_lock,
    a_lock_report,
    a_report,
    a_session,
    a_verdict,
)

KIND = VerdictKind


def test_blocking_lock_sorts_before_more_severe_findings() -> None:
    quiet = a_lock_report(a_lock(b"/a"), a_verdict(KIND.LEAKED_LOCK, lock=a_lock(b"/a")))
    contended, slow = a_lock(b"/b", waiters=2), a_lock(b"/d", waiters=2)
    blocking = a_lock_report(contended, a_verdict(KIND.SUSPECTED_LEAK, lock=contended))
    delaying = a_lock_report(slow, a_verdict(KIND.LONG_TTL, lock=slow))
    eternal = a_lock(b"/c")
    critical = a_lock_report(
        eternal, a_verdict(KIND.ETERNAL_LOCK, lock=eternal, severity=Severity.CRITICAL)
    )
    pile = a_verdict(KIND.SESSION_PILE_UP, severity=Severity.CRITICAL)

    report = a_report(quiet, delaying, blocking, critical, session_verdicts=(pile,))

    names = [
        finding.lock.lock.name if finding.lock else None for finding in report.located_findings
    ]
    assert names == [b"/b", b"/c", None, b"/d", b"/a"]
    assert report.severity is Severity.CRITICAL


def test_findings_are_grouped_by_kind_and_confidence() -> None:
    verdicts = [
        a_verdict(KIND.SUSPECTED_LEAK, confidence=confidence)
        for confidence in (Confidence.LIKELY, Confidence.POSSIBLE, Confidence.LIKELY)
    ]
    groups = a_report(*(a_lock_report(a_lock(), verdict) for verdict in verdicts)).finding_groups

    assert [[finding.verdict.confidence for finding in group] for group in groups] == [
        [Confidence.LIKELY, Confidence.LIKELY],
        [Confidence.POSSIBLE],
    ]


def test_finding_blocks_the_waiters_behind_its_key() -> None:
    lock = a_lock(waiters=3)
    blocked_by_key = {
        None: 0,
        b"/elsewhere": 0,
        lock.keys[0].key: 3,
        lock.waiters[0].key: 2,
    }
    for key, blocked in blocked_by_key.items():
        report = a_lock_report(lock, a_verdict(lock=lock, key=key))

        assert a_report(report).located_findings[0].blocked_waiters == blocked


def test_blocked_queue_counts_all_waiters_including_the_first() -> None:
    lock = a_lock(waiters=3)
    report = a_lock_report(lock, a_verdict(KIND.BLOCKED_QUEUE, lock=lock, key=lock.waiters[0].key))

    assert a_report(report).located_findings[0].blocked_waiters == 3


def test_undetermined_lock_is_listed_even_with_another_finding() -> None:
    lock = a_lock()
    report = a_lock_report(
        lock, a_verdict(KIND.LONG_TTL, lock=lock), a_verdict(KIND.UNDETERMINED, lock=lock)
    )

    assert a_report(report).undetermined == (report,)


def test_locks_are_listed_by_prefix_and_sessions_counted_by_verdict() -> None:
    here = a_lock_report(prefix=b"/a/")
    there = a_lock_report(a_lock(b"/b/x", holder=a_key(b"/b/x/1")), prefix=b"/b/")
    report = a_report(here, there, sessions=(a_session(1), a_session(2, KIND.EXPIRING)))

    assert report.get_locks_under(b"/b/") == (there,)
    assert report.session_counts == {KIND.IDLE_SESSION: 1, KIND.EXPIRING: 1}
