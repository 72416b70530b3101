"""Notification state that is kept between runs."""

from __future__ import annotations

import threading
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.history.sqlite_store import open_history
from lockdoctor.history_location import HistoryLocation
from lockdoctor.model.notifications import StoredNotification
from tests.support.factories.history import a_clock
from tests.support.factories.reports import NOON

LEAK = StoredNotification(
    subject="5f",
    lock_name=b"/my-lock/\x00\xff",
    text="1 leaked lock",
    severity=2,
    since_at=NOON,
    sent_at=None,
    claimed_until=NOON + 30,
)


@pytest.fixture
def path(history_place: HistoryLocation) -> HistoryLocation:
    return history_place


def opened(path: HistoryLocation) -> Any:  # either store
    return open_history(path, a_clock(NOON))


def stored(path: HistoryLocation, scope: str = "chat ams1") -> tuple[StoredNotification, ...]:
    loaded: list[StoredNotification] = []

    def capture(notifications: tuple[StoredNotification, ...]) -> tuple[StoredNotification, ...]:
        loaded.extend(notifications)
        return notifications

    with opened(path) as history:
        history.update_notifications(scope, capture)
    return tuple(loaded)


def test_update_replaces_notifications_only_in_its_scope(path: HistoryLocation) -> None:
    sent = replace(LEAK, sent_at=NOON + 1, claimed_until=0.0, lock_name=None)
    with opened(path) as history:
        history.update_notifications("chat ams1", lambda _: [LEAK])
        history.update_notifications("chat fra1", lambda _: [LEAK, replace(LEAK, subject="60")])
        history.update_notifications("chat ams1", lambda _: [sent])

    assert stored(path) == (sent,)
    assert stored(path, "chat fra1") == (LEAK, replace(LEAK, subject="60"))
    assert stored(path, "mail ams1") == ()


def test_failed_update_changes_nothing(path: HistoryLocation) -> None:
    with opened(path) as history:
        history.update_notifications("chat ams1", lambda _: [LEAK])
        with pytest.raises(ZeroDivisionError):
            history.update_notifications("chat ams1", lambda _: [LEAK][: 1 // 0])

    assert stored(path) == (LEAK,)


def test_concurrent_updates_of_one_scope_are_serialized(path: HistoryLocation) -> None:
    opened(path).close()
    first: list[int] = []

    def claim(number: int) -> None:
        def update(notifications: tuple[StoredNotification, ...]) -> tuple[StoredNotification, ...]:
            if not notifications:
                first.append(number)
            return (LEAK,)

        with opened(path) as history:
            history.update_notifications("chat ams1", update)

    threads = [threading.Thread(target=claim, args=(number,)) for number in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    assert len(first) == 1
