"""Store and load what each job has told each destination."""

from msgspec import DecodeError, json

from lockdoctor.core.model.notifications import AlertRecord, StoredNotification, UpdateAlertRecord
from lockdoctor.history.database.queries import Connection, sql


def load_alert_record(connection: Connection, scope: str) -> AlertRecord | None:
    """Return the record of a scope; None if there is none."""
    row = connection.execute(sql("alert_record"), {"scope": scope}).fetchone()
    try:
        return None if row is None else json.decode(row["record"], type=AlertRecord)
    except DecodeError:  # announcing everything again is better than never announcing anything
        return AlertRecord()


def update_alert_record(connection: Connection, scope: str, update: UpdateAlertRecord) -> None:
    """Replace the record of a scope with what `update` returns, in the caller's transaction."""
    stored = load_alert_record(connection, scope)
    if (record := update(stored)) != stored:
        row = {"scope": scope, "record": json.encode(record).decode()}
        connection.execute(sql("put_alert_record"), row)


def load_old_notifications(connection: Connection, scope: str) -> list[StoredNotification]:
    """Return what lockdoctor 0.5.0 or earlier stored under a scope."""
    rows = connection.execute(sql("notices"), {"scope": scope})
    return [StoredNotification(**dict(row)) for row in rows]
