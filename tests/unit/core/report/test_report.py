"""A report's counts and sort order."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.sessions import SessionLeak
from lockdoctor.core.model.verdict import Severity, VerdictKind
from lockdoctor.core.report.findings import rank_lock
from tests.support.factories.reports import (
    a_lock,
    a_lock_report,
    a_report,
    a_verdict,
)

KIND = VerdictKind


def a_flagged_lock(name, kind=KIND.SUSPECTED_LEAK, waiters=0, severity=Severity.WARNING, **fields):
    lock = a_lock(name, waiters=waiters)
    return replace(a_lock_report(lock, a_verdict(kind, lock=lock, severity=severity)), **fields)


def test_findings_and_locks_are_ordered_by_severity_then_give_ups_then_waiters() -> None:
    by_harm = [
        a_flagged_lock(b"/g", KIND.ETERNAL_LOCK, severity=Severity.CRITICAL),
        a_flagged_lock(b"/f", gave_up_earlier=2),
        a_flagged_lock(b"/e", waiters=9, gave_up_earlier=1),
        a_flagged_lock(b"/d", waiters=3),
        a_flagged_lock(b"/c", KIND.LEAKED_LOCK, waiters=2),
        a_flagged_lock(b"/a", KIND.LEAKED_LOCK),
        a_flagged_lock(b"/b", KIND.LONG_TTL, waiters=5, gave_up_earlier=5),
    ]

    assert [finding.lock for finding in a_report(*by_harm[::-1]).located_findings] == by_harm
    assert sorted(by_harm[3:] + by_harm[:3], key=rank_lock) == by_harm


@pytest.mark.parametrize(
    ("tied_to", "order"), [((b"/b",), [b"/b", None, b"/a"]), ((), [b"/b", b"/a", None])]
)
def test_session_leak_follows_only_the_lock_that_it_comes_from(tied_to, order) -> None:
    fact = SessionLeak(count=40, before=10, over_s=30.0, rate_per_s=1.0, locks=tied_to)
    leak = a_verdict(KIND.LEAKED_SESSION, severity=Severity.WARNING, evidence=(fact,))
    locks = a_flagged_lock(b"/a", waiters=2), a_flagged_lock(b"/b", gave_up_earlier=30)

    report = a_report(*locks, session_verdicts=(replace(leak, lock=None, key=None),))

    assert [lock and lock.lock.name for _, lock in report.located_findings] == order


def test_lock_that_is_named_like_a_leader_only_loses_ties() -> None:
    job = a_flagged_lock(b"/b", waiters=2)
    tied, worse = (a_flagged_lock(b"/a/leader", waiters=waiters) for waiters in (2, 3))

    assert sorted([tied, job, worse], key=rank_lock) == [worse, job, tied]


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
