"""Update an alert record with what a check has found, and with what was sent."""

from collections.abc import Iterable, Sequence

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.commands.check.health import AnyCheckResult, CheckResult, Health
from lockdoctor.commands.check.notify.findings import Audience
from lockdoctor.commands.check.notify.model import (
    FAILURE_SUBJECT,
    LOWEST_RANK,
    UNKNOWN_KEYS_SUBJECT,
    UNLEASED_SUBJECT,
    Alert,
    Change,
    Event,
    FindingOutcome,
    Notification,
    incident_of,
    make_note,
)
from lockdoctor.commands.check.notify.outcomes import OutcomeFinder
from lockdoctor.core.locks.durations import DAY_S
from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.model.notifications import (
    AlertRecord,
    ConfirmedRevoke,
    Notified,
    TrackedFinding,
    TrackedNote,
)
from lockdoctor.core.model.prior_runs import LOSS_REPORTED_FOR_S
from lockdoctor.core.model.verdict import AlertStage, VerdictKind

MAX_UNSENT_S = 7 * DAY_S
"""How long to keep trying to send a note or a RESOLVED to an unreachable destination."""

MAX_LASTING_NOTES = 1000
"""How many notes with `is_lasting` a record remembers. The least recently seen go first."""


class Observation(Struct, frozen=True, kw_only=True):
    """What one run could report to a destination, before removing what was already sent."""

    notifications: Sequence[Notification]
    check: AnyCheckResult | None
    """The check's result. None for the command line's topic, if that has no failure to report."""
    audience: Audience
    at: float
    host: str = ""
    is_cluster_named: bool = True
    """
    False if the run failed before it knew the cluster's name.

    Open alerts then cannot be resent to Alertmanager, because the name is one of their labels.
    """
    confirmed_revokes: Sequence[ConfirmedRevoke] = ()

    @property
    def result(self) -> CheckResult | None:
        """Return the check's result; None if the check failed."""
        return self.check if isinstance(self.check, CheckResult) else None


def track_finding(
    before: TrackedFinding | None,
    notification: Notification,
    seen: Observation,
    finder: OutcomeFinder | None,
) -> TrackedFinding:
    """Build the record's entry for a finding that the current check reports."""
    is_failure = notification.subject == FAILURE_SUBJECT
    cluster_id = seen.result.report.cluster.cluster_id if seen.result and not is_failure else None
    lock = notification.finding and notification.finding.lock
    hold, holder = notification.hold, lock.lock.holder if lock else None
    if before and before.cluster_id not in {None, cluster_id}:
        before = None
    cycle_holds = _list_cycle_holds(notification, seen)
    if before and seen.audience.is_people and _is_other_cycle(before.cycle_holds, cycle_holds):
        before = None
    if before and holder and before.hold == holder.hold:
        # Keep the link to the hold. If a keepalive is late, a check may report only the blocked
        # queue, and that finding has no hold of its own.
        hold = holder.hold
    since_at = before.since_at if before else seen.at
    if seen.audience.is_people and before and before.hold and hold not in {None, before.hold}:
        # The lock was freed and has leaked again, so "still open since" starts over. For webhooks
        # and Alertmanager, this is still the same finding.
        since_at = seen.at
    source = before.source if before else ""  # not every check can identify the source
    if notification.source_lock is not None:
        source = incident_of(VerdictKind.LEAKED_LOCK, notification.source_lock)
    return TrackedFinding(
        subject=notification.subject,
        incident=notification.incident,
        lock_name=notification.lock_name,
        text=notification.text,
        status=notification.status,
        since_at=since_at,
        cluster_id=cluster_id,
        hold=hold,
        held_s=lock.held_s if lock else 0.0,
        cycle_holds=cycle_holds,
        settings=finder.list_settings(notification.subject, notification.lock_name)
        if finder
        else {},
        source=source,
        host=seen.host if is_failure else "",
        told=before.told if before else None,
        attempted_severity=before.attempted_severity if before else 0,
        members=finder.list_members(notification, before) if finder else None,
    )


def _list_cycle_holds(notification: Notification, seen: Observation) -> tuple[Hold, ...]:
    finding = notification.finding
    if not (finding and finding.cycle and finding.is_cycle and seen.result):
        return ()
    locks = seen.result.report.cycles[finding.cycle.first_lock]
    return tuple(sorted(lock.lock.keys[0].hold for lock in locks))


def _is_other_cycle(before: Sequence[Hold], now: Sequence[Hold]) -> bool:
    """
    Return whether a cycle has replaced another, instead of only growing or shrinking.

    A cycle is identified by one of its locks. That may be a long job, which first forms a cycle
    with one leak, and then with the next.
    """
    return not (set(before) <= set(now) or set(now) <= set(before))


def build_missing_change(tracked: TrackedFinding, event: Event, outcome: FindingOutcome) -> Change:
    """Build a Change from the stored entry of a finding that this check does not report."""
    notified = tracked.told
    severity, stage = notified.rank if notified else LOWEST_RANK
    if notified and not event.is_end:
        severity = notified.last_severity
    notification = Notification(
        subject=tracked.subject,
        incident=tracked.incident,
        severity=Health(tracked.attempted_severity or severity),
        stage=AlertStage(stage),
        text=tracked.text,
        status=tracked.status,
        lock_name=tracked.lock_name,
        hold=tracked.hold,
    )
    return Change(
        event=event,
        notification=notification,
        since_at=tracked.since_at,
        notified=notified,
        outcome=outcome,
    )


def track_notes(record: AlertRecord, seen: Observation) -> tuple[AlertRecord, list[Change]]:
    """Add this run's notes to the record. Return it, and a change for each note not yet sent."""
    # Remember a sent note for as long as later checks could produce it again, so that it is not
    # resent.
    current = {note.subject: note for note in seen.notifications if note.severity is Health.OK}
    lasting = [note for note in record.notes if note.is_lasting and note.is_told]
    lasting.sort(key=lambda note: -note.seen_at)
    kept = {*current, UNKNOWN_KEYS_SUBJECT, UNLEASED_SUBJECT}
    kept.update(note.subject for note in lasting[:MAX_LASTING_NOTES])
    notes = {
        note.subject: note
        for note in record.notes
        if note.subject in kept
        or seen.at - note.seen_at < (LOSS_REPORTED_FOR_S if note.is_told else MAX_UNSENT_S)
    }
    for subject, note in current.items():
        is_told = subject in notes and notes[subject].is_told
        notes[subject] = TrackedNote(
            subject=subject,
            text=note.text,
            seen_at=seen.at,
            is_told=is_told,
            is_lasting=note.is_lasting,
        )
    changes = [
        Change(
            event=Event.NOTE,
            notification=current.get(subject) or make_note(note.text, subject),
            since_at=note.seen_at,
        )
        for subject, note in notes.items()
        if not note.is_told
    ]
    return replace(record, notes=tuple(notes.values())), changes


def mark_attempted(record: AlertRecord, alerts: Iterable[Alert]) -> AlertRecord:
    """
    Return the record to store before sending, with the alerts marked as attempted.

    The run could be killed after delivering a message but before recording that. The mark ensures
    that a RESOLVED still follows.
    """
    severities = {
        change.notification.subject: change.severity.value
        for alert in alerts
        for change in alert.changes
        if not change.event.is_end
    }
    findings = (
        replace(tracked, attempted_severity=severities[tracked.subject])
        if tracked.subject in severities
        else tracked
        for tracked in record.findings
    )
    return replace(record, findings=tuple(findings))


def mark_notified(record: AlertRecord, changes: Iterable[Change], at: float) -> AlertRecord:
    """Return the record, updated to show that the given changes were sent."""
    by_subject = {change.notification.subject: change for change in changes}
    findings = []
    for tracked in record.findings:
        change = by_subject.get(tracked.subject)
        if change is None:
            findings.append(tracked)
        elif not change.event.is_end:
            findings.append(
                replace(tracked, told=_build_notified(change, at), attempted_severity=0)
            )
    notes = (
        replace(note, is_told=True) if note.subject in by_subject else note for note in record.notes
    )
    return replace(record, findings=tuple(findings), notes=tuple(notes))


def _build_notified(change: Change, at: float) -> Notified:
    notification, before = change.notification, change.notified
    rank, was_outlier = notification.rank, notification.is_outlier
    if before and change.event is not Event.CAME_BACK:
        rank = max(rank, before.rank)
    if before and before.hold == notification.hold:
        was_outlier = was_outlier or before.was_outlier
    return Notified(
        at=at,
        severity=rank[0],
        stage=rank[1],
        last_severity=change.severity.value,
        hold=notification.hold,
        was_outlier=was_outlier,
    )
