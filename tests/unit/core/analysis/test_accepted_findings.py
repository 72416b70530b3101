"""Accepted findings: matching, expiry, and notes on acceptances that have no effect."""

from datetime import date
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.core.analysis.accepted_findings import Acceptance, apply_acceptances
from lockdoctor.core.evidence.coverage import CoverageGap, CoverageGapReason, Part
from lockdoctor.core.evidence.holds import WithinLimit
from lockdoctor.core.locks.locks import Recipe
from lockdoctor.core.model.verdict import Accepted, Severity, Verdict, VerdictKind
from lockdoctor.core.report.findings import CyclePart, LockReport
from lockdoctor.core.report.notes import AcceptanceWithoutEffect
from lockdoctor.core.report.report import Report
from tests.support.factories.report_examples import a_mentioned_hold
from tests.support.factories.reports import a_key, a_lock, a_lock_report, a_report, a_verdict

LAST_DAY = date(2026, 3, 31)
DAY_AFTER = date(2026, 4, 1)
ACCEPTED = Accepted(LAST_DAY, "rewritten in March")
SESSION_VERDICT = replace(a_verdict(VerdictKind.LEAKED_SESSION), lock=None, key=None)
FAILED_READ = CoverageGap(what=Part.LEASES, count=3, why="etcd timed out", is_failure=True)
LEASES_NOT_LISTED = CoverageGap(
    what=Part.KEYLESS_LEASES, count=None, why=CoverageGapReason.NOT_REQUESTED
)


def an_acceptance(**fields: Any) -> Acceptance:
    subject = {} if {"lock", "prefix", "key"} & {*fields} else {"lock": b"/my-lock/orders"}
    common = {"verdict": VerdictKind.LEAKED_LOCK, "until": LAST_DAY, "where": "x.toml line 7"}
    return Acceptance(**{"reason": "rewritten in March", **common, **subject, **fields})


def a_session_acceptance(kind: VerdictKind = VerdictKind.LEAKED_SESSION) -> Acceptance:
    return replace(an_acceptance(verdict=kind), lock=None)


def a_lock_with(*kinds: VerdictKind, name: bytes = b"/my-lock/orders") -> LockReport:
    lock = a_lock(name)
    report = a_lock_report(lock, a_verdict(lock=lock))
    return replace(report, verdicts=tuple(a_verdict(kind, lock=lock) for kind in kinds))


def apply_acceptance(acceptance: Acceptance, *locks: LockReport, today: date = LAST_DAY) -> Report:
    return apply_acceptances(a_report(*locks, past_runs=3), [acceptance], today)


def is_accepted(acceptance: Acceptance, kind: VerdictKind, name: bytes) -> bool:
    return apply_acceptance(acceptance, a_lock_with(kind, name=name)).findings == ()


def a_note(*, has_expired: bool = False, is_found: bool = False) -> AcceptanceWithoutEffect:
    """Return the note expected for `an_acceptance()` when it has no effect."""
    return AcceptanceWithoutEffect(
        "x.toml line 7",
        VerdictKind.LEAKED_LOCK,
        LAST_DAY,
        has_expired=has_expired,
        is_found=is_found,
    )


def test_accepted_finding_does_not_alert_and_keeps_its_reason() -> None:
    report = apply_acceptance(an_acceptance(), a_lock_with(VerdictKind.LEAKED_LOCK))

    assert report.findings == ()
    assert report.severity is Severity.OK
    assert [finding.verdict.accepted for finding in report.accepted] == [ACCEPTED]
    assert report.notes == ()


def test_acceptance_expires_after_its_last_day() -> None:
    lock = a_lock_with(VerdictKind.LEAKED_LOCK)

    assert apply_acceptance(an_acceptance(), lock, today=LAST_DAY).findings == ()
    expired = apply_acceptance(an_acceptance(), lock, today=DAY_AFTER)
    assert len(expired.findings) == 1
    assert expired.notes == (a_note(has_expired=True, is_found=True),)


def test_expired_acceptance_without_a_finding_gets_a_note() -> None:
    notes = apply_acceptance(an_acceptance(), today=DAY_AFTER).notes

    assert notes == (a_note(has_expired=True),)


@pytest.mark.parametrize(
    ("acceptance", "name", "fits"),
    [
        (an_acceptance(lock=b"/a/b"), b"/a/b", True),
        (an_acceptance(lock=b"/a/b"), b"/a/bc", False),
        (an_acceptance(prefix=b"/a/"), b"/a/b", True),
        (an_acceptance(prefix=b"/a/"), b"/a", True),
        (an_acceptance(prefix=b"/a/"), b"/ab", False),
        (an_acceptance(prefix=b""), b"/a", True),
        (an_acceptance(key=a_key(lock=b"/a/b").key), b"/a/b", True),
        (an_acceptance(key=b"/a/b"), b"/a/b", False),
        (a_session_acceptance(), b"/a/b", False),
    ],
)
def test_acceptance_matches_by_lock_name_prefix_or_key(
    acceptance: Acceptance, name: bytes, *, fits: bool
) -> None:
    kind = acceptance.verdict

    assert is_accepted(acceptance, kind, name) is fits


@pytest.mark.parametrize(
    ("verdict", "reported", "fits"),
    [
        (VerdictKind.LEAKED_LOCK, VerdictKind.SUSPECTED_LEAK, True),
        (VerdictKind.SUSPECTED_LEAK, VerdictKind.LEAKED_LOCK, False),
        (VerdictKind.LEAKED_LOCK, VerdictKind.LONG_TTL, False),
        (VerdictKind.LONG_TTL, VerdictKind.LONG_TTL, True),
    ],
)
def test_acceptance_covers_its_verdict_and_weaker_forms_of_it(
    verdict: VerdictKind, reported: VerdictKind, *, fits: bool
) -> None:
    assert is_accepted(an_acceptance(verdict=verdict), reported, b"/my-lock/orders") is fits


def test_other_finding_on_an_accepted_lock_still_alerts() -> None:
    report = apply_acceptance(
        an_acceptance(), a_lock_with(VerdictKind.LEAKED_LOCK, VerdictKind.LONG_TTL)
    )

    assert [finding.kind for finding in report.findings] == [VerdictKind.LONG_TTL]
    assert len(report.accepted) == 1


def test_accepted_locks_sort_after_locks_with_findings() -> None:
    accepted = a_lock_with(VerdictKind.LEAKED_LOCK)
    other = a_lock_with(VerdictKind.LATE_RENEWAL, name=b"/my-lock/z")

    assert [
        lock.lock.name for lock in apply_acceptance(an_acceptance(), accepted, other).all_locks
    ] == [
        b"/my-lock/z",
        b"/my-lock/orders",
    ]


@pytest.mark.parametrize(
    ("kind", "reported", "fits"),
    [
        (VerdictKind.LEAKED_SESSION, VerdictKind.LEAKED_SESSION, True),
        (VerdictKind.SESSION_PILE_UP, VerdictKind.LEAKED_SESSION, True),
        (VerdictKind.LEAKED_SESSION, VerdictKind.SESSION_PILE_UP, False),
    ],
)
def test_accepted_session_leak_does_not_cover_a_pile_up(
    kind: VerdictKind, reported: VerdictKind, *, fits: bool
) -> None:
    verdict: Verdict = replace(SESSION_VERDICT, kind=reported)
    report = apply_acceptances(
        a_report(session_verdicts=(verdict,)), [a_session_acceptance(kind)], LAST_DAY
    )

    assert (report.findings == ()) is fits


def test_overlapping_acceptances_report_the_later_date_without_a_note() -> None:
    sooner = an_acceptance(prefix=b"/my-lock/", until=date(2026, 2, 1), reason="sooner")
    report = apply_acceptances(
        a_report(a_lock_with(VerdictKind.LEAKED_LOCK), past_runs=1),
        [sooner, an_acceptance()],
        date(2026, 1, 1),
    )

    assert [finding.verdict.accepted for finding in report.accepted] == [ACCEPTED]
    assert report.notes == ()


def test_acceptance_gets_no_note_when_the_hold_is_within_a_longer_limit() -> None:
    """A manual check with a longer --max-hold finds no leak, but the lock is still held."""
    lock = a_lock()
    healthy = a_verdict(VerdictKind.HEALTHY, lock=lock, evidence=(WithinLimit(limit_s=86_400.0),))

    assert apply_acceptance(an_acceptance(), a_lock_report(lock, healthy)).notes == ()


def test_unmatched_acceptance_gets_a_note() -> None:
    """Once the leak is fixed, the acceptance should be removed."""
    report = apply_acceptance(an_acceptance(), a_lock_with(VerdictKind.HEALTHY))

    assert report.notes == (a_note(),)


@pytest.mark.parametrize(
    "fields",
    [
        {"past_runs": 0, "window_s": 0.0},
        {"past_runs": None, "window_s": 0.0},
        {"interrupted": "Ctrl-C"},
        {"coverage_gaps": (FAILED_READ,)},
        {"prefixes": (b"/other/",)},
        {"prefixes": (b"/my-lock/orders/deeper/",)},
        {"lock_groups": (a_lock_with(VerdictKind.UNDETERMINED),)},
        {"lock_groups": (a_mentioned_hold(b"/my-lock/orders"),)},
    ],
)
def test_inconclusive_run_adds_no_unmatched_acceptance_note(fields: dict[str, Any]) -> None:
    report = a_report(**{"past_runs": 3, **fields})

    assert apply_acceptances(report, [an_acceptance()], LAST_DAY).notes == ()


def test_session_acceptance_gets_no_note_when_leases_were_not_listed() -> None:
    listed, unlisted = (
        a_report(past_runs=3),
        a_report(past_runs=3, coverage_gaps=(LEASES_NOT_LISTED,)),
    )

    assert apply_acceptances(unlisted, [a_session_acceptance()], LAST_DAY).notes == ()
    assert len(apply_acceptances(listed, [a_session_acceptance()], LAST_DAY).notes) == 1


def test_report_is_unchanged_without_acceptances() -> None:
    report = a_report(
        a_lock_with(VerdictKind.LEAKED_LOCK),
        a_lock_report(a_lock(b"/z", recipe=Recipe.PYTHON_ETCD3)),
    )

    assert apply_acceptances(report, [], LAST_DAY) is report


def test_accepted_deadlock_covers_the_long_hold_in_it_but_no_other_finding() -> None:
    kinds = VerdictKind.DEADLOCK, VerdictKind.LEAKED_LOCK, VerdictKind.LATE_RENEWAL
    lock = replace(a_lock_with(*kinds), cycle=CyclePart(locks={b"/my-lock/orders": b"/my-lock/"}))

    report = apply_acceptance(an_acceptance(verdict=VerdictKind.DEADLOCK), lock)

    assert [verdict.kind for verdict in report.findings] == [VerdictKind.LATE_RENEWAL]
