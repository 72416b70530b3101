"""Which findings are reported to people, and when."""

from __future__ import annotations

from msgspec.structs import replace

from lockdoctor.check.health import Health
from lockdoctor.check.notify_state import (
    ChangeKind,
    CurrentNotifications,
    Notification,
    plan,
    settle,
    subject_of,
)
from lockdoctor.model.run_record import StoredNotification
from lockdoctor.model.verdict import VerdictKind

LOCK = b"/my-lock/orders"
SUSPECTED = Notification(
    subject=subject_of(VerdictKind.SUSPECTED_LEAK, LOCK),
    severity=Health.WARNING,
    text="1 suspected leak",
    lock_name=LOCK,
)
LEAKED = replace(SUSPECTED, severity=Health.CRITICAL, text="1 leaked lock")
HOUR = 3600.0


class Reports:
    """What runs report one after another, with what they store."""

    def __init__(self) -> None:
        self.stored: list[StoredNotification] = []

    def run(
        self, at: float, *notifications: Notification, fails: bool = False, sees: bytes = b"/"
    ) -> list[str]:
        """Report what a run finds, and return the kinds of the changes."""
        current = CurrentNotifications(notifications=notifications, prefixes=(sees,))
        until = at + 30
        changes, self.stored = plan(self.stored, current, at=at, repeat_s=4 * HOUR, until=until)
        sent_at = None if fails else at
        self.stored = settle(self.stored, changes, until=until, sent_at=sent_at)
        return [change.kind.value for change in changes]


def test_a_finding_is_reported_when_new_worse_and_gone() -> None:
    """Once each; a suspected leak that is proven is the same finding."""
    reports = Reports()

    assert reports.run(0, SUSPECTED) == ["new"]
    assert reports.run(300, SUSPECTED) == []
    assert reports.run(600, LEAKED) == ["worse"]
    assert reports.run(900, SUSPECTED) == []
    assert reports.run(1200, LEAKED) == []
    assert reports.run(1500) == ["gone"]
    assert reports.run(1800) == []
    assert reports.stored == []


def test_a_finding_that_stands_is_reported_again_after_hours() -> None:
    """At the limit, not before."""
    reports = Reports()
    reports.run(0, LEAKED)

    assert reports.run(4 * HOUR - 1, LEAKED) == []
    assert reports.run(4 * HOUR, LEAKED) == ["reminder"]
    assert reports.run(4 * HOUR + 1, LEAKED) == []


def test_what_was_not_sent_is_sent_by_the_next_run() -> None:
    """One that ended before it was sent is never reported."""
    reports = Reports()

    assert reports.run(0, SUSPECTED, fails=True) == ["new"]
    assert reports.run(300, SUSPECTED) == ["new"]
    assert reports.run(600, LEAKED, fails=True) == ["worse"]
    assert reports.run(900, LEAKED) == ["worse"]
    assert reports.run(1200, fails=True) == ["gone"]
    assert reports.run(1500) == ["gone"]
    reports.run(1800, LEAKED, fails=True)
    assert reports.run(2100) == []
    assert reports.stored == []


def test_only_a_run_that_would_see_it_reports_the_end() -> None:
    """A check of other prefixes leaves it alone."""
    reports = Reports()
    reports.run(0, LEAKED)

    assert reports.run(300, sees=b"/other/") == []
    assert reports.run(600, sees=b"/my-lock/") == ["gone"]


def test_two_runs_at_once_report_it_once() -> None:
    """The second leaves it to the first, and takes over if that one never ends."""
    current = CurrentNotifications(notifications=(LEAKED,), prefixes=(b"/",))
    changes, stored = plan([], current, at=0, repeat_s=HOUR, until=30)
    others, stored = plan(stored, current, at=1, repeat_s=HOUR, until=31)
    later, stored = plan(stored, current, at=30, repeat_s=HOUR, until=60)

    assert [len(changes), len(others), len(later)] == [1, 0, 1]
    assert settle(stored, changes, until=30, sent_at=31) == stored
    (row,) = settle(stored, later, until=60, sent_at=31)
    assert (row.sent_at, row.claimed_until) == (31, 0)


def test_the_end_of_a_lost_lock_is_not_reported() -> None:
    """Checks report it for an hour; its end means nothing."""
    reports = Reports()
    lost = replace(LEAKED, subject=subject_of(VerdictKind.LOST_LOCK, LOCK))

    assert reports.run(0, lost) == [ChangeKind.NEW.value]
    assert reports.run(HOUR) == []
    assert reports.stored == []


def test_the_worst_of_one_subject_is_reported() -> None:
    """Such as a lock that leaks by two verdicts."""
    reports = Reports()

    assert reports.run(0, LEAKED, SUSPECTED) == ["new"]
    assert [row.text for row in reports.stored] == ["1 leaked lock"]
