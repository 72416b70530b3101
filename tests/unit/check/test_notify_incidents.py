"""Grouping of notifications by incident: one bug that leaks 50 locks must not page 50 times."""

from __future__ import annotations

import pytest

from lockdoctor.check.health import Health
from lockdoctor.check.notify_state import (
    REANNOUNCE_GROWTH_FACTOR,
    CurrentNotifications,
    Notification,
    plan_by_incident,
    release_claims,
    subject_of,
)
from lockdoctor.model.notifications import StoredNotification
from lockdoctor.model.verdict import VerdictKind

HOUR = 3600.0
MINUTE = 60.0


def a_notification(name: bytes, severity: Health = Health.WARNING) -> Notification:
    subject = subject_of(VerdictKind.LEAKED_LOCK, name)
    return Notification(subject=subject, severity=severity, text="1 leaked lock", lock_name=name)


def orders(*numbers: int) -> list[Notification]:
    return [a_notification(b"/orders/%d/lock" % number) for number in numbers]


class Recipient:
    """Tracks the notifications that successive checks send to one destination."""

    def __init__(self) -> None:
        self.stored: list[StoredNotification] = []

    def check(self, at: float, *notifications: Notification) -> list[str]:
        """Simulate a check with these findings and return the kinds of changes it sends."""
        current = CurrentNotifications(notifications=notifications, prefixes=(b"/",))
        until = at + 30
        changes, rows = plan_by_incident(
            self.stored, current, at=at, repeat_s=4 * HOUR, until=until
        )
        self.stored = release_claims(rows, changes, until=until, sent_at=at)
        return [change.kind.value for change in changes]


def test_similar_leaks_notify_once_and_again_at_tenfold_growth() -> None:
    recipient = Recipient()
    notified = {
        number: kinds
        for number in range(1, 51)
        if (kinds := recipient.check(number * MINUTE, *orders(*range(number))))
    }

    assert notified == {1: ["new"], REANNOUNCE_GROWTH_FACTOR: ["new"] * 9}


def test_unrelated_or_more_severe_lock_notifies_immediately() -> None:
    """Locks belong to one incident only if their names differ just in numbers or IDs."""
    recipient = Recipient()
    recipient.check(0, *orders(1))

    assert recipient.check(MINUTE, *orders(1, 2), a_notification(b"/invoices/lock")) == [
        "new",
        "new",
    ]
    worse = a_notification(b"/orders/3/lock", Health.CRITICAL)
    assert recipient.check(2 * MINUTE, *orders(1, 2), worse, a_notification(b"/invoices/lock")) == [
        "new"
    ]


def test_incident_resolves_with_last_notified_lock() -> None:
    """The next lock then notifies, because the operator has not heard of it yet."""
    recipient = Recipient()
    recipient.check(0, *orders(1))
    assert recipient.check(MINUTE, *orders(1, 2)) == []

    assert recipient.check(2 * MINUTE, *orders(2)) == ["new", "gone"]
    assert recipient.check(3 * MINUTE, *orders(2, 3)) == []
    assert recipient.check(4 * MINUTE) == ["gone"]
    assert recipient.stored == []


def test_ongoing_incident_sends_one_reminder_for_all_locks() -> None:
    recipient = Recipient()
    recipient.check(0, *orders(1))
    recipient.check(HOUR, *orders(*range(1, 11)))

    assert recipient.check(4 * HOUR, *orders(*range(1, 11))) == []
    assert recipient.check(5 * HOUR, *orders(*range(1, 12))).count("reminder") == 10


def a_session_leak(source_lock: bytes | None, severity: Health = Health.WARNING) -> Notification:
    subject = subject_of(VerdictKind.LEAKED_SESSION, None)
    return Notification(subject=subject, severity=severity, text="leak", source_lock=source_lock)


@pytest.mark.parametrize(
    ("first", "then"), [(0, []), (1, ["worse"])], ids=["lock first", "sessions first"]
)
def test_lock_and_its_session_leak_are_new_only_once(first: int, then: list[str]) -> None:
    lock, sessions = both = a_notification(b"/reserve"), a_session_leak(b"/reserve")
    recipient = Recipient()

    assert recipient.check(0, both[first]) == ["new"]
    assert recipient.check(MINUTE, lock, sessions) == then
    assert recipient.check(2 * MINUTE, lock, a_session_leak(None)) == []
    assert recipient.check(3 * MINUTE, lock, a_session_leak(None, Health.CRITICAL)) == ["worse"]


@pytest.mark.parametrize("source_lock", [None, b"/other"])
def test_session_leak_from_elsewhere_is_its_own_incident(source_lock: bytes | None) -> None:
    recipient, lock = Recipient(), a_notification(b"/reserve")
    recipient.check(0, lock)

    assert recipient.check(MINUTE, lock, a_session_leak(source_lock)) == ["new"]
