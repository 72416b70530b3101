"""Notification state that is kept between runs."""

import threading
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.model.notifications import AlertRecord, Notified, TrackedFinding
from lockdoctor.files.history_location import HistoryLocation
from lockdoctor.history.database.queries import sql
from lockdoctor.history.sqlite_store import open_history
from tests.support.factories.history import a_clock
from tests.support.factories.reports import NOON

FINDING = TrackedFinding(
    subject="5f",
    incident="60",
    lock_name=b"/my-lock/\x00\xff",
    text="1 leaked lock",
    since_at=NOON,
    cluster_id=2**64 - 1,
    hold=Hold(b"/my-lock/\x00\xff/1", 7),
    told=Notified(at=NOON, severity=2, stage=1, last_severity=1),
)
LEAK = AlertRecord(findings=(FINDING,), claimed_until=NOON + 30)


@pytest.fixture
def path(history_place: HistoryLocation) -> HistoryLocation:
    return history_place


def opened(path: HistoryLocation) -> Any:  # either store
    return open_history(path, a_clock(NOON))


def stored(path: HistoryLocation, scope: str = "chat ams1") -> AlertRecord | None:
    with opened(path) as history:
        return history.load_alert_record(scope)


def test_update_replaces_the_record_only_in_its_scope(path: HistoryLocation) -> None:
    sent = replace(LEAK, claimed_until=0.0)
    with opened(path) as history:
        history.update_alert_record("chat ams1", lambda _: LEAK)
        history.update_alert_record("chat fra1", lambda _: LEAK)
        history.update_alert_record("chat ams1", lambda _: sent)

    assert stored(path) == sent
    assert stored(path, "chat fra1") == LEAK
    assert stored(path, "mail ams1") is None


def test_failed_update_changes_nothing(path: HistoryLocation) -> None:
    with opened(path) as history:
        history.update_alert_record("chat ams1", lambda _: LEAK)
        with pytest.raises(ZeroDivisionError):
            history.update_alert_record("chat ams1", lambda _: 1 // 0)

    assert stored(path) == LEAK


@pytest.mark.parametrize(
    ("text", "record"),
    [('{"revision": 7, "later": 1}', AlertRecord(revision=7)), ("[", AlertRecord())],
)
def test_record_of_a_later_version_is_read_and_a_damaged_one_is_empty(path, text, record) -> None:
    with opened(path) as history:
        row = {"scope": "chat ams1", "record": text}
        history._run_with_retry(lambda connection: connection.execute(sql("put_alert_record"), row))

    assert stored(path) == record


def test_concurrent_updates_of_one_scope_are_serialized(path: HistoryLocation) -> None:
    opened(path).close()
    first: list[int] = []

    def claim(number: int) -> None:
        def update(record: AlertRecord | None) -> AlertRecord:
            if record is None:
                first.append(number)
            return LEAK

        with opened(path) as history:
            history.update_alert_record("chat ams1", update)

    threads = [threading.Thread(target=claim, args=(number,)) for number in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    assert len(first) == 1
