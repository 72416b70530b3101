"""Messages that explain undetermined verdicts, one line per reason."""

from lockdoctor.core.evidence.renewals import LongTtl, Unobservable
from lockdoctor.core.model.verdict import (
    Advice,
    Severity,
    UndeterminedReason,
    VerdictKind,
    WatchLonger,
)
from lockdoctor.core.report.findings import LockReport
from lockdoctor.output.messages.undetermined import REASON_TEXTS, describe_undetermined
from tests.support.factories.reports import a_lock, a_lock_report, a_report, a_verdict


def undetermined(name: bytes, window_s: int = 1206) -> LockReport:
    lock = a_lock(name)
    verdict = a_verdict(
        VerdictKind.UNDETERMINED,
        lock=lock,
        severity=Severity.OK,
        evidence=(Unobservable(1206.0, 3600, 21.0, 1181.5),),
        remedy=WatchLonger(window_s),
        reason=UndeterminedReason.NO_RENEWAL_SEEN,
    )
    long = a_verdict(
        VerdictKind.LONG_TTL,
        lock=lock,
        severity=Severity.WARNING,
        evidence=(LongTtl(3600, 900.0),),
        remedy=Advice.SHORTEN_TTL,
    )
    return a_lock_report(lock, long, verdict)


def test_every_reason_has_a_message() -> None:
    assert set(REASON_TEXTS) == set(UndeterminedReason)


def test_reason_comes_from_the_undetermined_verdict_only() -> None:
    (group,) = a_report(undetermined(b"/a")).undetermined_groups

    assert group.reason is UndeterminedReason.NO_RENEWAL_SEEN
    text = describe_undetermined(group)
    assert "TTL 1h" in text
    assert "limit" not in text
    assert text.endswith("Run a later check.")


def test_locks_with_one_reason_share_a_line_and_the_longest_window() -> None:
    report = a_report(*(undetermined(b"/l%d" % n, 10 + n) for n in range(5)))
    (group,) = report.undetermined_groups

    text = describe_undetermined(group)
    assert text.startswith("/l0, /l1 and 3 more: ")
    assert "--window 14s" in text


def test_other_verdicts_form_no_undetermined_group() -> None:
    assert a_report(a_lock_report(None, a_verdict())).undetermined_groups == ()
