"""What was reported to a destination, from one run to the next."""

from __future__ import annotations

import threading
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.history.sqlite_store import open_history
from lockdoctor.model.run_record import StoredNotification
from lockdoctor.safe_files import HistoryPlace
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
def path(history_place: HistoryPlace) -> HistoryPlace:
    return history_place


def opened(path: HistoryPlace) -> Any:  # either store
    return open_history(path, a_clock(NOON))


def stored(path: HistoryPlace, scope: str = "chat ams1") -> tuple[StoredNotification, ...]:
    found: list[StoredNotification] = []

    def look(notifications: tuple[StoredNotification, ...]) -> tuple[StoredNotification, ...]:
        found.extend(notifications)
        return notifications

    with opened(path) as history:
        history.update_notifications(scope, look)
    return tuple(found)


def test_notices_are_replaced_within_their_scope(path: HistoryPlace) -> None:
    """Those of other destinations and clusters stay."""
    sent = replace(LEAK, sent_at=NOON + 1, claimed_until=0.0, lock_name=None)
    with opened(path) as history:
        history.update_notifications("chat ams1", lambda _: [LEAK])
        history.update_notifications("chat fra1", lambda _: [LEAK, replace(LEAK, subject="60")])
        history.update_notifications("chat ams1", lambda _: [sent])

    assert stored(path) == (sent,)
    assert stored(path, "chat fra1") == (LEAK, replace(LEAK, subject="60"))
    assert stored(path, "mail ams1") == ()


def test_a_failure_changes_no_notice(path: HistoryPlace) -> None:
    """All of an update takes effect, or no part."""
    with opened(path) as history:
        history.update_notifications("chat ams1", lambda _: [LEAK])
        with pytest.raises(ZeroDivisionError):
            history.update_notifications("chat ams1", lambda _: [LEAK][: 1 // 0])

    assert stored(path) == (LEAK,)


def test_one_run_at_a_time_updates_a_scope(path: HistoryPlace) -> None:
    """Of many runs at the same instant, one finds that there is no notice yet."""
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
