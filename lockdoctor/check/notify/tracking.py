"""Compare a check with a record, and say what has happened to each finding and note."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.check.health import AnyCheckResult, CheckResult, Health, is_failing
from lockdoctor.check.notify.findings import Audience, make_note
from lockdoctor.check.notify.model import (
    FAILURE_SUBJECT,
    Change,
    Event,
    Notification,
    Outcome,
    incident_of,
    subject_of,
)
from lockdoctor.check.notify.outcomes import OutcomeFinder
from lockdoctor.check.summary import find_recurrence
from lockdoctor.locks.durations import DAY_S, MINUTE_S
from lockdoctor.model.notifications import (
    AlertRecord,
    StoredNotification,
    Told,
    TrackedFinding,
    TrackedNote,
)
from lockdoctor.model.prior_runs import LOSS_REPORTED_FOR_S
from lockdoctor.model.verdict import VerdictKind

OTHER_HOST_S = 15 * MINUTE_S
"""How long a failure must be gone before a host that did not have it says that it is over."""

MAX_UNTOLD_NOTE_S = 7 * DAY_S
"""How long a note waits for a destination that cannot be reached."""

MAX_OLD_AGE_S = 2 * DAY_S
"""What 0.5.0 has not sent or repeated for this long, plus the reminder interval, is stale."""


class Observation(Struct, frozen=True, kw_only=True):
    """What one run has to say to one destination, before the record is consulted."""

    notifications: Sequence[Notification]
    check: AnyCheckResult | None
    """None for the command line's own record, which has only its failure and its warnings."""
    audience: Audience
    at: float
    host: str = ""

    @property
    def result(self) -> CheckResult | None:
        """Return the check, unless it failed."""
        return self.check if isinstance(self.check, CheckResult) else None


def track_findings(record: AlertRecord, seen: Observation) -> tuple[AlertRecord, list[Change]]:
    """
    Return the record with this check's findings, and a change for each one that is open or over.

    A finding stays in the record until its end is told, so a lost message loses nothing. One that
    is missing for no known reason gets no change.
    """
    finder = OutcomeFinder(seen.result, seen.audience) if seen.result else None
    stored = {tracked.subject: tracked for tracked in record.findings}
    findings, changes = [], []
    for notification in seen.notifications:
        if notification.severity is not Health.OK:
            tracked = _track(stored.pop(notification.subject, None), notification, seen, finder)
            findings.append(tracked)
            changes.append(_compare(tracked, notification, seen, finder))
    for before in stored.values():
        is_failure = before.subject == FAILURE_SUBJECT
        counts = is_failure or (finder is not None and finder.is_complete)
        tracked = before
        if counts and before.missing_since_at is None:
            tracked = replace(before, missing_since_at=seen.at)
        missing_s = seen.at - (tracked.missing_since_at or seen.at)
        if is_failure:
            is_own = tracked.host == seen.host or missing_s >= OTHER_HOST_S
            is_over = is_own and (seen.check is None or not is_failing(seen.check))
            outcome = Outcome(event=Event.ENDED) if is_over else None
        else:
            outcome = finder.find_outcome(tracked, missing_s) if finder else None
        if finder and _is_dropped(tracked, outcome, finder):
            continue
        findings.append(tracked)
        if outcome:
            changes.append(_build_end(tracked, outcome))
    return replace(record, findings=tuple(findings)), changes


def _is_dropped(tracked: TrackedFinding, outcome: Outcome | None, finder: OutcomeFinder) -> bool:
    """Return whether a missing finding leaves the record without a word."""
    # A lost lock stops being reported after an hour, which does not mean that it was fixed.
    if tracked.subject == subject_of(VerdictKind.LOST_LOCK, tracked.lock_name):
        return outcome is not None
    # In 0.5.0, the jobs of one cluster and destination share a record. This entry is another's.
    is_adopted = tracked.cluster_id is None and tracked.subject != FAILURE_SUBJECT
    return is_adopted and finder.is_complete and not finder.covers(tracked)


def _track(
    before: TrackedFinding | None,
    notification: Notification,
    seen: Observation,
    finder: OutcomeFinder | None,
) -> TrackedFinding:
    """Return the record's entry for a finding that this check has."""
    is_failure = notification.subject == FAILURE_SUBJECT
    cluster_id = seen.result.report.cluster.cluster_id if seen.result and not is_failure else None
    lock = notification.finding and notification.finding.lock
    hold, holder = notification.hold, lock.lock.holder if lock else None
    held_s = lock.held_s if lock else 0.0
    if before and before.cluster_id is None and hold:
        # In 0.5.0 two clusters can share a record. An entry from before this hold is the other's.
        before = before if seen.at - held_s <= before.since_at + MINUTE_S else None
    elif before and before.cluster_id not in {None, cluster_id}:
        before = None
    if before and holder and before.hold == holder.hold:
        hold = holder.hold  # a late keepalive can leave only the waiters to be reported
    told = before.told if before else None
    if told and told.stage is None:
        told = replace(told, stage=notification.stage.value, hold=hold)
    source = before.source if before else ""  # not every check can tell
    if notification.source_lock is not None:
        source = incident_of(VerdictKind.LEAKED_LOCK, notification.source_lock)
    return TrackedFinding(
        subject=notification.subject,
        incident=notification.incident,
        lock_name=notification.lock_name,
        text=notification.text,
        status=notification.status,
        since_at=before.since_at if before else seen.at,
        cluster_id=cluster_id,
        hold=hold,
        held_s=held_s,
        settings=finder.list_settings(notification.subject, notification.lock_name)
        if finder
        else {},
        source=source,
        host=seen.host if is_failure else "",
        told=told,
    )


def _compare(
    tracked: TrackedFinding,
    notification: Notification,
    seen: Observation,
    finder: OutcomeFinder | None,
) -> Change:
    """Say how a finding that this check has differs from what was told of it."""
    told, event, outcome = tracked.told, Event.STILL_OPEN, None
    if told is None:
        event = Event.CAME_BACK if find_recurrence(notification.finding) else Event.OPENED
    # Programs know a finding by its lock, and were not told that it had ended.
    elif seen.audience.is_people and finder and told.hold and tracked.hold not in {None, told.hold}:
        event = Event.CAME_BACK
        outcome = finder.describe_end(tracked.lock_name or b"", told.hold, 0.0)
    elif notification.rank > (told.severity, told.stage or 0):
        event = Event.ESCALATED
    return Change(
        event=event,
        notification=notification,
        since_at=tracked.since_at,
        told=told,
        outcome=outcome,
    )


def _build_end(tracked: TrackedFinding, outcome: Outcome) -> Change:
    notification = Notification(
        subject=tracked.subject,
        incident=tracked.incident,
        severity=Health(tracked.told.severity) if tracked.told else Health.WARNING,
        text=tracked.text,
        status=tracked.status,
        lock_name=tracked.lock_name,
        hold=tracked.hold,
    )
    return Change(
        event=outcome.event,
        notification=notification,
        since_at=tracked.since_at,
        told=tracked.told,
        outcome=outcome,
    )


def track_notes(record: AlertRecord, seen: Observation) -> tuple[AlertRecord, list[Change]]:
    """Return the record with this run's notes, and a change for each note that was not told yet."""
    # A note that was told is remembered for as long as checks can repeat it.
    current = {note.subject: note for note in seen.notifications if note.severity is Health.OK}
    notes = {
        note.subject: note
        for note in record.notes
        if note.subject in current
        or seen.at - note.seen_at < (LOSS_REPORTED_FOR_S if note.is_told else MAX_UNTOLD_NOTE_S)
    }
    for subject, note in current.items():
        is_told = subject in notes and notes[subject].is_told
        notes[subject] = TrackedNote(
            subject=subject, text=note.text, seen_at=seen.at, is_told=is_told
        )
    changes = [
        Change(event=Event.NOTE, notification=make_note(note.text, subject), since_at=note.seen_at)
        for subject, note in notes.items()
        if not note.is_told
    ]
    return replace(record, notes=tuple(notes.values())), changes


def mark_told(record: AlertRecord, changes: Iterable[Change], at: float) -> AlertRecord:
    """Return the record after some changes were told."""
    by_subject = {change.notification.subject: change for change in changes}

    def update(findings: Iterable[TrackedFinding]) -> Iterator[TrackedFinding]:
        for tracked in findings:
            change = by_subject.get(tracked.subject)
            if change is None:
                yield tracked
            elif not change.event.is_end:
                rank, before = change.notification.rank, tracked.told
                if before and change.event is not Event.CAME_BACK:
                    rank = max(rank, (before.severity, before.stage or 0))
                told = Told(
                    at=at,
                    severity=rank[0],
                    stage=rank[1],
                    last_severity=change.severity.value,
                    hold=change.notification.hold,
                )
                yield replace(tracked, told=told)

    notes = (
        replace(note, is_told=True) if note.subject in by_subject else note for note in record.notes
    )
    return replace(record, findings=tuple(update(record.findings)), notes=tuple(notes))


def adopt_old_notifications(
    rows: Iterable[StoredNotification], at: float, repeat_s: float
) -> AlertRecord:
    """Return a job's first record, with what lockdoctor 0.5.0 or earlier has already told."""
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
                told=Told(
                    at=row.sent_at, severity=row.severity, stage=None, last_severity=row.severity
                ),
            )
            findings.append(tracked)
    return AlertRecord(findings=tuple(findings), notes=tuple(notes))
