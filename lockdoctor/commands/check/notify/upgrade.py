"""
Import the notifications that lockdoctor 0.5.0 and earlier sent.

Those releases did not store incidents.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from lockdoctor.commands.check.health import Health
from lockdoctor.commands.check.notify.model import LOWEST_RANK, incident_of, subject_of
from lockdoctor.core.locks.durations import DAY_S
from lockdoctor.core.model.notifications import (
    AlertRecord,
    Incident,
    Notified,
    StoredNotification,
    TrackedFinding,
    TrackedNote,
)
from lockdoctor.core.model.verdict import VerdictKind

MAX_OLD_AGE_S = 2 * DAY_S
"""An old notification is not imported if its reminder is overdue by more than this."""


def adopt_old_notifications(
    rows: Iterable[StoredNotification], at: float, repeat_s: float
) -> AlertRecord:
    """Build a job's first alert record from the notifications that 0.5.0 or earlier has sent."""
    findings, notes = [], []
    for row in rows:
        if row.sent_at is None:
            continue
        if row.severity == Health.OK.value:
            notes.append(TrackedNote(subject=row.subject, text="", seen_at=at, is_told=True))
        elif at - row.sent_at < repeat_s + MAX_OLD_AGE_S:
            name = row.lock_name
            kinds = (kind for kind in VerdictKind if subject_of(kind, name) == row.subject)
            kind = next(kinds, None)
            tracked = TrackedFinding(
                subject=row.subject,
                incident=incident_of(kind, name) if kind and name is not None else row.subject,
                lock_name=name,
                text=row.text,
                since_at=row.since_at,
                told=Notified(
                    at=row.sent_at, severity=row.severity, stage=None, last_severity=row.severity
                ),
            )
            findings.append(tracked)
    return AlertRecord(findings=tuple(findings), notes=tuple(notes))


def adopt_incident(findings: Sequence[TrackedFinding], at: float) -> Incident | None:
    """Build an incident for findings that were notified without one, as in lockdoctor 0.5.0."""
    notified = {tracked.subject: tracked.told for tracked in findings if tracked.told}
    if not notified:
        return None
    ranks = [one.rank for one in notified.values()]
    names = (tracked.lock_name for tracked in findings if tracked.told)
    return Incident(
        id=findings[0].incident,
        since_at=min(tracked.since_at for tracked in findings),
        told_at=max(one.at for one in notified.values()),
        rank=max(ranks),
        worst_at=at,
        urgent_count=sum(rank > LOWEST_RANK for rank in ranks),
        named=tuple(filter(None, names)),
    )
