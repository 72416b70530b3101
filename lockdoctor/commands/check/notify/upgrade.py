"""
Convert what lockdoctor 0.5.0 or earlier has sent, in a job's first check.

A migration of the history cannot do this. Those releases stored their notifications under a digest
of the command line, so only the job itself can tell which are its own.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from lockdoctor.commands.check.health import Health
from lockdoctor.commands.check.notify.model import Notification, incident_of
from lockdoctor.commands.check.notify.tracking import Observation, track_finding
from lockdoctor.core.locks.durations import DAY_S, MINUTE_S
from lockdoctor.core.model.notifications import (
    AlertRecord,
    Notified,
    StoredNotification,
    TrackedFinding,
    TrackedNote,
)
from lockdoctor.core.model.verdict import VerdictKind

MAX_OLD_AGE_S = 2 * DAY_S
"""An old notification is not converted if its reminder is overdue by more than this."""


def adopt_old_notifications(
    record: AlertRecord, rows: Iterable[StoredNotification], seen: Observation, repeat_s: float
) -> AlertRecord:
    """Return the record, with the old notifications that are about what this check has seen."""
    current = {notification.subject: notification for notification in seen.notifications}
    known = {tracked.subject for tracked in record.findings}
    findings, notes = list(record.findings), list(record.notes)
    for row in rows:
        if row.sent_at is None or row.subject in known:
            continue
        if row.severity == Health.OK.value:
            notes.append(TrackedNote(subject=row.subject, text="", seen_at=seen.at, is_told=True))
            continue
        notification = _find_ended(row, seen) or current.get(row.subject)
        if notification is None or seen.at - row.sent_at >= repeat_s + MAX_OLD_AGE_S:
            continue
        tracked = track_finding(None, notification, seen, None)
        if notification.finding and tracked.hold and _is_newer(tracked, row, seen.at):
            continue
        notified = Notified(
            at=row.sent_at,
            severity=row.severity,
            stage=notification.stage.value,
            last_severity=row.severity,
            hold=tracked.hold,
        )
        findings.append(replace(tracked, since_at=row.since_at, told=notified))
    return replace(record, findings=tuple(findings), notes=tuple(notes))


def _is_newer(tracked: TrackedFinding, row: StoredNotification, at: float) -> bool:
    """Return whether a row is older than a hold, and so is about another hold or cluster."""
    return at - tracked.held_s > row.since_at + MINUTE_S


def _find_ended(row: StoredNotification, seen: Observation) -> Notification | None:
    """Return a row's notification if its hold has ended since, so that it gets its RESOLVED."""
    for past in seen.result.report.ended_holds.values() if seen.result else ():
        was_held = past.ended_at - past.longest_s <= row.since_at <= past.ended_at
        if past.lock.name == row.lock_name and was_held:
            return Notification(
                subject=row.subject,
                incident=incident_of(VerdictKind.LEAKED_LOCK, past.lock.name),
                severity=Health(row.severity),
                text=row.text,
                lock_name=row.lock_name,
                hold=past.hold,
            )
    return None
