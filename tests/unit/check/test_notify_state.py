"""Which findings trigger a notification, and when."""

from __future__ import annotations

from msgspec.structs import replace

from lockdoctor.check.health import Health
from lockdoctor.check.notify_state import (
    ChangeKind,
    CurrentNotifications,
    Notification,
    plan_changes,
    release_claims,
    subject_of,
)
from lockdoctor.model.notifications import StoredNotification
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


class NotificationLog:
    """Keeps the notification state across simulated runs."""

    def __init__(self) -> None:
        self.stored: list[StoredNotification] = []

    def run(
        self, at: float, *notifications: Notification, fails: bool = False, prefix: bytes = b"/"
    ) -> list[str]:
        """Simulate a run with these findings and return the kinds of changes it sends."""
        current = CurrentNotifications(notifications=notifications, prefixes=(prefix,))
        until = at + 30
        changes, self.stored = plan_changes(
            self.stored, current, at=at, repeat_s=4 * HOUR, until=until
        )
        sent_at = None if fails else at
        self.stored = release_claims(self.stored, changes, until=until, sent_at=sent_at)
        return [change.kind.value for change in changes]


def test_finding_notifies_once_when_new_escalated_and_resolved() -> None:
    log = NotificationLog()

    assert log.run(0, SUSPECTED) == ["new"]
    assert log.run(300, SUSPECTED) == []
    assert log.run(600, LEAKED) == ["worse"]
    assert log.run(900, SUSPECTED) == []
    assert log.run(1200, LEAKED) == []
    assert log.run(1500) == ["gone"]
    assert log.run(1800) == []
    assert log.stored == []


def test_open_finding_sends_reminder_after_repeat_interval() -> None:
    log = NotificationLog()
    log.run(0, LEAKED)

    assert log.run(4 * HOUR - 1, LEAKED) == []
    assert log.run(4 * HOUR, LEAKED) == ["reminder"]
    assert log.run(4 * HOUR + 1, LEAKED) == []


def test_failed_send_is_retried_by_next_run() -> None:
    """A finding that resolves before it was ever sent is dropped."""
    log = NotificationLog()

    assert log.run(0, SUSPECTED, fails=True) == ["new"]
    assert log.run(300, SUSPECTED) == ["new"]
    assert log.run(600, LEAKED, fails=True) == ["worse"]
    assert log.run(900, LEAKED) == ["worse"]
    assert log.run(1200, fails=True) == ["gone"]
    assert log.run(1500) == ["gone"]
    log.run(1800, LEAKED, fails=True)
    assert log.run(2100) == []
    assert log.stored == []


def test_finding_is_resolved_only_by_run_covering_its_prefix() -> None:
    log = NotificationLog()
    log.run(0, LEAKED)

    assert log.run(300, prefix=b"/other/") == []
    assert log.run(600, prefix=b"/my-lock/") == ["gone"]


def test_concurrent_runs_notify_once() -> None:
    """The first run claims the notification. Another takes over once the claim expires."""
    current = CurrentNotifications(notifications=(LEAKED,), prefixes=(b"/",))
    changes, stored = plan_changes([], current, at=0, repeat_s=HOUR, until=30)
    others, stored = plan_changes(stored, current, at=1, repeat_s=HOUR, until=31)
    later, stored = plan_changes(stored, current, at=30, repeat_s=HOUR, until=60)

    assert [len(changes), len(others), len(later)] == [1, 0, 1]
    assert release_claims(stored, changes, until=30, sent_at=31) == stored
    (row,) = release_claims(stored, later, until=60, sent_at=31)
    assert (row.sent_at, row.claimed_until) == (31, 0)


def test_lost_lock_sends_no_resolved_notification() -> None:
    """The finding ages out after an hour, which does not mean that anything was fixed."""
    log = NotificationLog()
    lost = replace(LEAKED, subject=subject_of(VerdictKind.LOST_LOCK, LOCK))

    assert log.run(0, lost) == [ChangeKind.NEW.value]
    assert log.run(HOUR) == []
    assert log.stored == []


def test_only_worst_finding_per_subject_is_sent() -> None:
    log = NotificationLog()

    assert log.run(0, LEAKED, SUSPECTED) == ["new"]
    assert [row.text for row in log.stored] == ["1 leaked lock"]
