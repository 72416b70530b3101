"""Fifty locks that one fault leaks are one message to people, not fifty."""

from __future__ import annotations

from lockdoctor.check.health import Health
from lockdoctor.check.notify_state import (
    GROWTH,
    CurrentNotifications,
    Notification,
    plan_by_incident,
    settle,
    subject_of,
)
from lockdoctor.model.run_record import StoredNotification
from lockdoctor.model.verdict import VerdictKind

HOUR = 3600.0
MINUTE = 60.0


def a_notice(name: bytes, severity: Health = Health.WARNING) -> Notification:
    subject = subject_of(VerdictKind.LEAKED_LOCK, name)
    return Notification(subject=subject, severity=severity, text="1 leaked lock", lock_name=name)


def orders(*numbers: int) -> list[Notification]:
    return [a_notice(b"/orders/%d/lock" % number) for number in numbers]


class Phone:
    """What checks send to one person."""

    def __init__(self) -> None:
        self.stored: list[StoredNotification] = []

    def check(self, at: float, *notifications: Notification) -> list[str]:
        """Report what a check finds, and return the kinds of the changes in its message."""
        current = CurrentNotifications(notifications=notifications, prefixes=(b"/",))
        until = at + 30
        changes, rows = plan_by_incident(
            self.stored, current, at=at, repeat_s=4 * HOUR, until=until
        )
        self.stored = settle(rows, changes, until=until, sent_at=at)
        return [change.kind.value for change in changes]


def test_locks_that_leak_one_by_one_ring_once() -> None:
    """And again when there are ten times as many; a message has all of them."""
    phone = Phone()
    rung = {
        number: kinds
        for number in range(1, 51)
        if (kinds := phone.check(number * MINUTE, *orders(*range(number))))
    }

    assert rung == {1: ["new"], GROWTH: ["new"] * 9}


def test_another_lock_and_a_worse_one_ring_at_once() -> None:
    """Only names that differ in numbers or IDs are of one incident."""
    phone = Phone()
    phone.check(0, *orders(1))

    assert phone.check(MINUTE, *orders(1, 2), a_notice(b"/invoices/lock")) == ["new", "new"]
    worse = a_notice(b"/orders/3/lock", Health.CRITICAL)
    assert phone.check(2 * MINUTE, *orders(1, 2), worse, a_notice(b"/invoices/lock")) == ["new"]


def test_an_incident_ends_with_the_last_reported_lock() -> None:
    """The next lock rings then: whoever freed the first one does not know of it."""
    phone = Phone()
    phone.check(0, *orders(1))
    assert phone.check(MINUTE, *orders(1, 2)) == []

    assert phone.check(2 * MINUTE, *orders(2)) == ["new", "gone"]
    assert phone.check(3 * MINUTE, *orders(2, 3)) == []
    assert phone.check(4 * MINUTE) == ["gone"]
    assert phone.stored == []


def test_an_incident_that_lasts_has_one_reminder() -> None:
    """Also where its locks were reported at two times."""
    phone = Phone()
    phone.check(0, *orders(1))
    phone.check(HOUR, *orders(*range(1, 11)))

    assert phone.check(4 * HOUR, *orders(*range(1, 11))) == []
    assert phone.check(5 * HOUR, *orders(*range(1, 12))).count("reminder") == 10
