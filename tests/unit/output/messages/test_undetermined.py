"""Why something was not judged: every reason has words, and a line says all of one reason."""

from __future__ import annotations

from msgspec.structs import replace

from lockdoctor.analysis.findings import LockReport
from lockdoctor.evidence.renewals import LongTtl, Unobservable
from lockdoctor.model.verdict import Advice, Severity, UndeterminedReason, VerdictKind, WatchLonger
from lockdoctor.output.messages.remedies import REASONS, undetermined_text
from tests.support.factories.reports import a_lock, a_lock_report, a_report, a_verdict


def undetermined(name: bytes, window_s: int = 1206) -> LockReport:
    lock = a_lock(name)
    verdict = a_verdict(
        VerdictKind.UNDETERMINED,
        lock=lock,
        severity=Severity.OK,
        evidence=(Unobservable(1206.0, 3600, 21.0, 1181.5),),
        remedy=WatchLonger(window_s),
        undetermined_reason=UndeterminedReason.NO_RENEWAL_SEEN,
    )
    long = a_verdict(
        VerdictKind.LONG_TTL,
        lock=lock,
        severity=Severity.WARNING,
        evidence=(LongTtl(3600, 900.0),),
        remedy=Advice.SHORTEN_TTL,
    )
    return a_lock_report(lock, long, verdict)


def test_every_reason_has_words() -> None:
    """The list is closed: a new reason without a clause fails here."""
    assert set(REASONS) == set(UndeterminedReason)


def test_the_reason_is_that_of_the_undetermined_verdict() -> None:
    """A long TTL is another verdict on the lock, and no reason."""
    (group,) = a_report(undetermined(b"/a")).undetermined_groups

    assert group.reason is UndeterminedReason.NO_RENEWAL_SEEN
    text = undetermined_text(group)
    assert "TTL 1h" in text
    assert "limit" not in text
    assert text.endswith("Run a later check.")


def test_many_locks_of_one_reason_are_one_line() -> None:
    """Two are named, and the window suffices for all."""
    report = a_report(*(undetermined(b"/l%d" % n, 10 + n) for n in range(5)))
    (group,) = report.undetermined_groups

    text = undetermined_text(group)
    assert text.startswith("/l0, /l1 and 3 more: ")
    assert "--window 14s" in text


def test_another_verdict_has_no_reason() -> None:
    """Only what is undetermined is listed."""
    assert (
        a_report(
            a_lock_report(None, replace(a_verdict(), undetermined_reason=None))
        ).undetermined_groups
        == ()
    )
