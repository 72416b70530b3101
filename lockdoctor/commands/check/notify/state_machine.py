"""
The alert state machine: compare a check with the stored alert record, and decide what to send.

First, `_advance_findings` gives each finding an event. Webhooks and Alertmanager get every change.

    this check         and                                       event
    -----------------  ----------------------------------------  -----------------------------
    reports it         it was never notified                     OPENED, or CAME_BACK
                       the last message was about another hold   CAME_BACK
                       it is worse than in earlier messages      ESCALATED
                       its hold is now unusually long            OUTLASTED
                       nothing has changed                       STILL_OPEN
    doesn't report it  the reported problem is gone              ENDED
                       its leases, locks or waiters remain       STILL_OPEN
                       etcd now denies the leases or alarms      STILL_OPEN
                       an unrelated key still blocks the mutex   NO_LONGER_REPORTED, in a week
                       a setting or a new cluster explains it    NO_LONGER_REPORTED
                       nothing explains it                       NO_LONGER_REPORTED, in an hour
                       the check failed or is partial            none

Then `_IncidentPlanner` groups the findings into incidents, which are all that mail and chat get. An
incident opens with the first finding in a lock family, such as /orders/*, and closes when the last
one ends. Another lock of the family is sent at once, but only MAX_FURTHER_MESSAGES times: one bug
can leak thousands of locks, and must not cause thousands of mails. If the incident as a whole gets
worse, that is always sent. A hold that this cap keeps back is sent once it is overdue
(OVERDUE_AFTER_S), and a revoke that a person confirmed resets the cap.

An event counts as sent only after `record_notified`. Until then every check repeats it, so no
message is lost.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from heapq import nlargest
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.commands.check.health import Health, is_failing
from lockdoctor.commands.check.notify.blind_spots import follow_alarm_access
from lockdoctor.commands.check.notify.model import (
    FAILURE_SUBJECT,
    LOWEST_RANK,
    Alert,
    Change,
    Event,
    FindingOutcome,
    Notification,
    incident_of,
    subject_of,
)
from lockdoctor.commands.check.notify.outcomes import OutcomeFinder, not_reported, still_open
from lockdoctor.commands.check.notify.stalled_keys import follow_unknown_keys
from lockdoctor.commands.check.notify.tracking import (
    MAX_UNSENT_S,
    Observation,
    build_missing_change,
    mark_attempted,
    mark_notified,
    track_finding,
    track_notes,
)
from lockdoctor.commands.check.summary import find_recurrence
from lockdoctor.core.locks.durations import HOUR_S, MINUTE_S
from lockdoctor.core.model.notifications import (
    AlertRecord,
    ConfirmedRevoke,
    Incident,
    TrackedFinding,
)
from lockdoctor.core.model.verdict import FLAGGING_VERDICTS, VerdictKind, is_stuck

MAX_FURTHER_MESSAGES = 3
"""
How many follow-up messages may report more locks in the same incident.

After that, another message is sent only if the number of affected locks doubles, a hold is overdue,
or a reminder is due.

Messages about suspect locks do not count against locks that are blocking or leaked. Otherwise three
healthy long jobs would delay the next outage in their family. The same goes for the locks of a
cycle. Messages about cycles themselves are counted separately, so that neither a cycle nor a lock
delays the other.
"""

OVERDUE_AFTER_S = 10 * MINUTE_S
"""How old a finding must be to get a message despite the cap. Short jobs end before that."""

OVERDUE_INTERVAL_S = 30 * MINUTE_S
"""How old the family's last message must be too, so that long jobs cause two an hour at most."""

MIN_PILE = 4
"""
How many open findings, all reported before, make a pile.

People know about a pile, so one more lock in it is never overdue.
"""

QUIET_S = HOUR_S
"""
How long an incident must be quiet before its message limits are reset.

It is quiet while none of its findings is as severe as its last alert.
"""

MAX_NAMED_LOCKS = 5
"""How many locks of a family a message describes."""

MAX_ENDED_NAMES = 3
"""How many locks a message names among those whose findings ended while others were open."""

_REMEMBERED_NAMES = 4 * MAX_NAMED_LOCKS

OTHER_HOST_S = 15 * MINUTE_S
"""
How long to wait before resolving a check failure that another host recorded.

With a shared history, a successful check on one host does not prove that the other has recovered.
"""


class Plan(NamedTuple):
    """The alerts that one run should send to one destination."""

    record: AlertRecord
    """The updated alert record. It is stored even if sending fails."""
    alerts: list[Alert]
    """The alerts to send now, most important first."""
    still_open: list[Alert]


def plan_alerts(record: AlertRecord, seen: Observation, repeat_s: float) -> Plan:
    """Compare a check with the stored alert record, and return the alerts to send."""
    record, changes = _advance_findings(record, seen)
    if seen.result:
        record, lost = follow_alarm_access(record, seen.result.report)
        seen = replace(seen, notifications=[*seen.notifications, *lost])
    if seen.result and seen.audience.is_people:
        record, stalled = follow_unknown_keys(record, seen.result, seen.at)
        seen = replace(seen, notifications=[*seen.notifications, *stalled])
    record, notes = track_notes(record, seen)
    if seen.audience.is_people:
        plan = _plan_by_incident(record, changes, seen, repeat_s)
    else:
        repeat_s = 0.0 if seen.audience.wants_repeats else repeat_s
        plan = _plan_by_finding(record, changes, seen.at, repeat_s)
    alerts = [*plan.alerts, *(Alert(event=Event.NOTE, changes=(note,)) for note in notes)]
    return Plan(
        mark_attempted(plan.record, alerts), sorted(alerts, key=rank_alert), plan.still_open
    )


def rank_alert(alert: Alert) -> tuple[int, ...]:
    """Return the sort key for alerts: new or worse findings, notes, endings, then reminders."""
    notification = alert.lead.notification
    weight = -notification.severity.weight
    if alert.event is Event.STILL_OPEN:
        return (3,)  # reminders keep their order
    if alert.event.is_end:
        return 2, weight
    if alert.event is Event.NOTE:
        return (1,)
    # Sort recurring findings after new ones. The first alert is the mail's headline, and readers
    # learn to ignore the one about a nightly job, so they would miss a new leak listed under it.
    is_recurring = find_recurrence(notification.finding) is not None and not notification.is_outlier
    return 0, weight, is_recurring, _has_waited(alert.lead)


def record_notified(record: AlertRecord, alerts: Sequence[Alert], at: float) -> AlertRecord:
    """Return the record, updated to show that the given alerts were sent."""
    incidents = {incident.id: incident for incident in record.incidents}
    incidents |= {alert.incident.id: alert.incident for alert in alerts if alert.incident}
    record = mark_notified(record, (change for alert in alerts for change in alert.changes), at)
    return replace(record, incidents=tuple(incidents.values()))


def _has_passed(since_at: float, at: float, duration_s: float) -> bool:
    """
    Return whether `duration_s` has passed since `since_at`.

    Time that has gone backward counts too, so that setting the clock back does not suppress alerts.
    """
    return abs(at - since_at) >= duration_s


def _advance_findings(record: AlertRecord, seen: Observation) -> tuple[AlertRecord, list[Change]]:
    """Update the record with this check's findings. Return it, and the change of each finding."""
    finder = OutcomeFinder(seen.result, seen.audience) if seen.result else None
    stored = {tracked.subject: tracked for tracked in record.findings}
    findings, changes = [], []
    for notification in seen.notifications:
        if notification.severity is not Health.OK:
            before = stored.pop(notification.subject, None)
            findings.append(track_finding(before, notification, seen, finder))
            changes.append(_compare(findings[-1], notification, seen, finder))
    for before in stored.values():
        tracked, outcome = _follow_missing(before, seen, finder)
        # A lost lock is reported for only an hour. Its disappearance does not mean that the cause
        # was fixed, so send no RESOLVED.
        if outcome and tracked.subject == subject_of(VerdictKind.LOST_LOCK, tracked.lock_name):
            continue
        findings.append(tracked)
        if outcome:
            event = outcome.event if tracked.told or outcome.event.is_end else Event.OPENED
            changes.append(build_missing_change(tracked, event, outcome))
        elif tracked.told and seen.audience.wants_repeats and seen.is_cluster_named:
            # This check cannot tell whether the finding has ended, as during an outage. Resend the
            # alert anyway, or Alertmanager would resolve it.
            unknown = still_open("is not known to have ended")
            changes.append(build_missing_change(tracked, Event.STILL_OPEN, unknown))
    return replace(record, findings=tuple(findings)), changes


def _compare(
    tracked: TrackedFinding,
    notification: Notification,
    seen: Observation,
    finder: OutcomeFinder | None,
) -> Change:
    """Return how a current finding has changed since the last notification about it."""
    notified, event, outcome = tracked.told, Event.STILL_OPEN, None
    if notified is None:
        event = Event.CAME_BACK if find_recurrence(notification.finding) else Event.OPENED
    # The lock has a new hold with the same problem. Webhooks and Alertmanager identify a finding by
    # its lock, and were never notified that the previous hold ended. For them, this is still the
    # same finding.
    elif (
        seen.audience.is_people
        and finder
        and notified.hold
        and tracked.hold not in {None, notified.hold}
    ):
        event = Event.CAME_BACK
        outcome = finder.describe_end(tracked.lock_name or b"", notified.hold, 0.0)
    elif notification.rank > notified.rank:
        event = Event.ESCALATED
    change = Change(
        event=event,
        notification=notification,
        since_at=tracked.since_at,
        notified=notified,
        outcome=outcome,
    )
    if event is Event.STILL_OPEN and change.is_new_outlier:
        return replace(change, event=Event.OUTLASTED)
    return change


def _follow_missing(
    tracked: TrackedFinding, seen: Observation, finder: OutcomeFinder | None
) -> tuple[TrackedFinding, FindingOutcome | None]:
    """Return the updated entry of a finding that this check does not report, and its outcome."""
    since_at = tracked.missing_since_at or seen.at
    if tracked.subject == FAILURE_SUBJECT:
        is_own = tracked.host == seen.host or seen.at - since_at >= OTHER_HOST_S
        is_over = is_own and (seen.check is None or not is_failing(seen.check))
        outcome = FindingOutcome(event=Event.ENDED) if is_over else None
    elif finder and finder.is_other_cluster(tracked):
        outcome = not_reported("was on another cluster: the endpoints have a new cluster ID")
    elif finder and finder.is_complete:
        outcome = finder.find_outcome(tracked, seen.at - since_at)
    else:
        return tracked, None
    # Eventually give up on delivering the message that the finding has ended. Otherwise the alert
    # record of an unreachable destination would grow forever.
    if seen.at - since_at >= MAX_UNSENT_S:
        tracked = replace(tracked, attempted_severity=0)
    remains = outcome is not None and not outcome.event.is_end
    return replace(tracked, missing_since_at=None if remains else since_at), outcome


def _plan_by_finding(
    record: AlertRecord, changes: Iterable[Change], at: float, repeat_s: float
) -> Plan:
    sent = {tracked.subject for tracked in record.findings if tracked.may_be_known}
    alerts, silent_ends = [], []
    for change in changes:
        if change.event.is_end and change.notification.subject not in sent:
            silent_ends.append(change)
        elif change.event is not Event.STILL_OPEN or (
            change.notified and _has_passed(change.notified.at, at, repeat_s)
        ):
            alerts.append(Alert(event=change.event, changes=(change,)))
    return Plan(mark_notified(record, silent_ends, at), alerts, [])


def _plan_by_incident(
    record: AlertRecord, changes: Iterable[Change], seen: Observation, repeat_s: float
) -> Plan:
    at = seen.at
    stored = {incident.id: incident for incident in record.incidents}
    planners: dict[str, _IncidentPlanner] = {}
    findings: dict[str, list[TrackedFinding]] = defaultdict(list)
    for tracked in record.findings:
        findings[tracked.incident].append(tracked)
    changes_of: dict[str, list[Change]] = defaultdict(list)
    for change in changes:
        changes_of[change.notification.incident].append(change)
    revokes_of: dict[str, list[ConfirmedRevoke]] = defaultdict(list)
    for revoke in seen.confirmed_revokes:
        revokes_of[incident_of(VerdictKind.LEAKED_LOCK, revoke.lock_name)].append(revoke)
    for name, own in findings.items():
        incident = stored.pop(name, None)
        planners[name] = _IncidentPlanner(incident, own, changes_of[name], revokes_of[name], at)
    alerts: list[Alert] = []
    waiting: list[Alert] = []
    for planner in planners.values():
        # A leaked lock can cause a session leak or a pile-up that only a later check finds. If the
        # lock was already reported, that later finding does not trigger a message. It is included
        # in the next one instead.
        cause = planners.get(planner.findings[0].source)
        is_implied = cause is not None and cause.already_covers(planner)
        (waiting if is_implied else alerts).extend(planner.list_due_alerts())
    with_alerts = {alert.lead.notification.incident for alert in alerts if not alert.event.is_end}
    unchanged = [
        planner
        for name, planner in planners.items()
        if planner.is_open and planner.present and name not in with_alerts
    ]
    unchanged.sort(key=lambda planner: planner.rank_reminder(repeat_s))
    # If any reminder is due, send the reminders of all incidents together. Otherwise each incident
    # would cause a separate message.
    is_reminder_due = any(planner.is_reminder_due(repeat_s) for planner in unchanged)
    not_due = []
    for planner in unchanged:
        if is_reminder_due:
            alerts.append(planner.build_alert(Event.STILL_OPEN))
        elif overdue := planner.build_overdue_alert():
            alerts.append(overdue)
        else:
            not_due.append(planner.build_alert(Event.STILL_OPEN))
    incidents = [planner.incident for planner in planners.values() if planner.incident]
    incidents += (
        incident
        for incident in stored.values()
        if incident.closed_at is not None and not _has_passed(incident.closed_at, at, QUIET_S)
    )
    silent = (change for planner in planners.values() for change in planner.silent_ends)
    record = replace(mark_notified(record, silent, at), incidents=tuple(incidents))
    return Plan(record, [*alerts, *waiting] if alerts else [], not_due)


def _sort_changes(changes: Iterable[Change]) -> list[Change]:
    """Sort open findings: changed ones first, and then by severity."""
    return sorted(
        changes,
        key=lambda change: (
            change.event not in {Event.STILL_OPEN, Event.OUTLASTED},
            change.event is Event.OUTLASTED,
            not _is_part_of_cycle(change),  # those may be capped, and must hold back no other lock
            change.notification.rank,
            not _has_waited(change),
        ),
        reverse=True,  # the sort is stable, so equal findings keep their order
    )


def _has_waited(change: Change) -> bool:
    """Return whether a holder may only be stuck behind another lock, which should come first."""
    finding = change.notification.finding
    return finding is not None and finding.lock is not None and finding.lock.has_waited


def _is_part_of_cycle(change: Change) -> bool:
    finding = change.notification.finding
    return finding is not None and finding.is_part_of_cycle


def _is_cycle(change: Change) -> bool:
    finding = change.notification.finding
    return finding is not None and finding.is_cycle


def _is_urgent(change: Change) -> bool:
    """Return whether a change counts toward the cap of blocking and leaked locks."""
    finding = change.notification.finding
    return change.notification.rank > LOWEST_RANK and not (finding and finding.cycle)


def _list_leads(changes: Iterable[Change]) -> list[Change]:
    """Return the first news of a cycle and the first of a lock, since each has its own cap."""
    leads: dict[bool, Change] = {}
    for change in changes:
        if change.event not in {Event.STILL_OPEN, Event.OUTLASTED}:
            leads.setdefault(_is_cycle(change), change)
    return list(leads.values())


def _is_new_suspect(change: Change) -> bool:
    """Return whether a change is news of a hold that may have leaked."""
    finding = change.notification.finding
    is_hold = finding is not None and finding.verdict.kind in FLAGGING_VERDICTS
    return is_hold and change.event is not Event.STILL_OPEN


def _was_revoked(
    incident: Incident, revokes: Sequence[ConfirmedRevoke], ends: Sequence[Change], at: float
) -> bool:
    """Return whether a person has revoked one of the family's locks since its last message."""
    # The end of a finding proves that without comparing two hosts' clocks. The time is for a lock
    # that was revoked before any check warned about it.
    ended = {end.notification.hold for end in ends}
    return any(revoke.hold in ended or incident.told_at < revoke.at <= at for revoke in revokes)


def _rebuild_incident(findings: Sequence[TrackedFinding], at: float) -> Incident | None:
    """Build an incident for findings that were notified without one, or in another family."""
    notified = [tracked.told for tracked in findings if tracked.told]
    if not notified:
        return None
    return Incident(
        id=findings[0].incident,
        since_at=min(tracked.since_at for tracked in findings),
        told_at=max(one.at for one in notified),
        rank=max(one.rank for one in notified),
        worst_at=at,
        urgent_count=sum(one.rank > LOWEST_RANK for one in notified),
        named=tuple(filter(None, (tracked.lock_name for tracked in findings if tracked.told))),
    )


def _reset_cap(incident: Incident) -> Incident:
    return replace(incident, further_messages=0, suspect_messages=0, cycle_messages=0, returns=0)


def _add_ended(incident: Incident, silent_ends: Sequence[Change]) -> Incident:
    """Remember the findings that ended without a message, for the incident's next one."""
    ended = [end for end in silent_ends if end.event is Event.ENDED]
    reported = (end.notification.lock_name for end in ended if end.notified)
    names = tuple(dict.fromkeys(filter(None, (*reported, *incident.ended_names))))
    return replace(
        incident,
        ended_count=incident.ended_count + len(ended),
        ended_names=names[:MAX_ENDED_NAMES],
    )


class _IncidentPlanner:
    """Decides which alerts mail and chat get for one incident."""

    def __init__(
        self,
        incident: Incident | None,
        findings: Sequence[TrackedFinding],
        changes: Sequence[Change],
        revokes: Sequence[ConfirmedRevoke],
        at: float,
    ) -> None:
        self.findings, self._at = findings, at
        self.present = _sort_changes(change for change in changes if not change.event.is_end)
        """The incident's open findings, most important first."""
        ends = [change for change in changes if change.event.is_end]
        self._is_over = len(ends) == len(findings)
        self._may_be_known = any(tracked.may_be_known for tracked in findings)
        self._revoked = {revoke.hold for revoke in revokes}
        incident = incident or _rebuild_incident(findings, at)
        if incident and _was_revoked(incident, revokes, ends, at):
            # A closed incident is kept only to count how often it reopens, so forget it.
            incident = _reset_cap(incident) if incident.closed_at is None else None
        self.incident = self._update(incident)
        """The incident's state to store if no alert is sent."""
        self._ends_to_notify = [change for change in ends if self._should_notify(change)]
        self.silent_ends = [change for change in ends if not self._should_notify(change)]
        if self.incident and self.is_open:
            self.incident = _add_ended(self.incident, self.silent_ends)

    @property
    def is_open(self) -> bool:
        """Whether an alert was sent for the incident, and no alert for its end yet."""
        return self.incident is not None and self.incident.closed_at is None

    def already_covers(self, other: _IncidentPlanner) -> bool:
        """
        Return whether this incident's alert already covers `other`, an incident that it caused.

        That is the case if all of these hold:
        - This incident is open.
        - No alert has been sent for `other` yet.
        - `other` is no more severe than this incident.
        """
        if not (self.incident and self.is_open and other.present) or self._is_over or other.is_open:
            return False
        return self.incident.rank[0] >= other.present[0].severity.value

    def _update(self, incident: Incident | None) -> Incident | None:
        if incident is None or incident.closed_at is not None:
            is_recent = incident and not _has_passed(incident.closed_at or 0.0, self._at, QUIET_S)
            return incident if is_recent else None
        if _has_passed(incident.worst_at, self._at, QUIET_S):
            notified = (change.notified for change in self.present if change.notified)
            rank = max((one.rank for one in notified), default=LOWEST_RANK)
            return replace(_reset_cap(incident), rank=rank, worst_at=self._at)
        if any(change.notification.rank >= incident.rank for change in self.present):
            return replace(incident, worst_at=self._at)
        return incident

    def _should_notify(self, end: Change) -> bool:
        """
        Return whether to send an alert about a finding's end.

        A lock family gets one RESOLVED, when its last open finding ends. A reported lock that a
        person has revoked gets its own, even while others are open.
        """
        if not (self.is_open or self._may_be_known) or (end.outcome and end.outcome.is_superseded):
            return False
        # Send "No longer reported" right away too. Otherwise the family's later RESOLVED would seem
        # to include a lock that is still held.
        is_news = end.event is Event.NO_LONGER_REPORTED or end.notification.hold in self._revoked
        return self._is_over or (is_news and end.notified is not None)

    def list_due_alerts(self) -> Iterator[Alert]:
        """Yield the alerts to send for this incident now, other than reminders."""
        if event := self._find_due_event():
            yield self.build_alert(event)
        incident = self.incident if self.is_open else None
        # If the problem keeps returning on other locks of the family, delay the RESOLVED until the
        # family has had no finding for QUIET_S.
        if incident and incident.returns >= MAX_FURTHER_MESSAGES:
            return
        closed = replace(incident, closed_at=self._at) if incident and self._is_over else None
        for event in (Event.ENDED, Event.NO_LONGER_REPORTED):
            ends = [change for change in self._ends_to_notify if change.event is event]
            ends.sort(key=lambda change: change.notification.lock_name not in self._named)
            if ends:
                yield Alert(event=event, changes=ends, incident=closed)

    @property
    def _named(self) -> tuple[bytes, ...]:
        return self.incident.named if self.incident else ()

    def _find_due_event(self) -> Event | None:
        if not self.present or (lead := self.present[0]).event is Event.STILL_OPEN:
            return None
        if self.incident is None or not self.is_open:
            return lead.event
        if lead.notification.rank > self.incident.rank:
            return Event.ESCALATED
        has_outlier = any(change.is_new_outlier for change in self.present)
        if has_outlier and self.incident.outlier_messages < MAX_FURTHER_MESSAGES:
            return Event.OUTLASTED
        if all(self._is_capped(self.incident, change) for change in _list_leads(self.present)):
            return None
        if lead.notification.rank == LOWEST_RANK and not any(map(_is_new_suspect, self.present)):
            return None  # another key with a long TTL, for example, can wait for the reminder
        return Event.CAME_BACK if lead.outcome else Event.SPREAD

    def _is_capped(self, incident: Incident, change: Change) -> bool:
        """Return whether a change must wait, because the incident has used up its messages."""
        if _is_urgent(change):
            sent = incident.further_messages
            has_doubled = self._count_urgent() >= 2 * incident.urgent_count
        else:
            about_locks = incident.further_messages + incident.suspect_messages
            sent = incident.cycle_messages if _is_cycle(change) else about_locks
            has_doubled = self._count_locks() >= 2 * max(incident.lock_count, incident.urgent_count)
        return sent >= MAX_FURTHER_MESSAGES and not has_doubled

    def _count_locks(self) -> int:
        return len({change.notification.lock_name for change in self.present})

    def _count_urgent(self) -> int:
        return len({change.notification.lock_name for change in filter(_is_urgent, self.present)})

    def is_reminder_due(self, repeat_s: float) -> bool:
        """Return whether it is time to repeat this incident."""
        if self.incident is None:
            return False
        return _has_passed(self.incident.reminds_from or self.incident.told_at, self._at, repeat_s)

    def rank_reminder(self, repeat_s: float) -> tuple[bool, int]:
        """Return the sort key for reminders: those that are due first, and then by severity."""
        worst = max(self.present, key=lambda change: change.notification.rank)
        return not self.is_reminder_due(repeat_s), -worst.severity.weight

    def build_overdue_alert(self) -> Alert | None:
        """Build the alert about the holds that the cap has kept back, if any of them is overdue."""
        before, at = self.incident, self._at
        if before is None or not _has_passed(before.told_at, at, OVERDUE_INTERVAL_S):
            return None
        if not self._has_overdue_hold():
            return None
        # Of equally severe news, lead with the oldest, since a younger hold may be a short job.
        changes = _sort_changes(sorted(self.present, key=lambda change: change.since_at))
        # This message is an extra one. It must not change the counts or postpone the reminder, or
        # other findings would wait longer because of it.
        after = replace(
            before,
            told_at=at,
            reminds_from=before.reminds_from or before.told_at,
            named=self._add_names(changes),
        )
        event = Event.CAME_BACK if changes[0].outcome else Event.SPREAD
        return Alert(event=event, changes=changes, incident=after)

    def _has_overdue_hold(self) -> bool:
        """Return whether a stuck hold outside a pile has waited for a message for long enough."""
        known = (change for change in self.present if change.event is Event.STILL_OPEN)
        reported = (change for change in known if not _is_part_of_cycle(change))
        worst_ranks = nlargest(MIN_PILE, (change.notification.rank for change in reported))
        for change in self.present:
            finding, rank = change.notification.finding, change.notification.rank
            if change.event is Event.STILL_OPEN or not (finding and is_stuck(finding.verdict.kind)):
                continue
            is_in_pile = sum(other >= rank for other in worst_ranks) == MIN_PILE
            if not is_in_pile and _has_passed(change.since_at, self._at, OVERDUE_AFTER_S):
                return True
        return False

    def _add_names(self, changes: Sequence[Change]) -> tuple[bytes, ...]:
        """Return the incident's named locks after a message about these changes."""
        names = (change.notification.lock_name for change in changes[:MAX_NAMED_LOCKS])
        return tuple(dict.fromkeys(filter(None, (*names, *self._named))))[:_REMEMBERED_NAMES]

    def build_alert(self, event: Event) -> Alert:
        """Build an alert about the open findings, including the incident's state after sending."""
        changes = self.present
        if event is Event.STILL_OPEN:
            changes = sorted(changes, key=lambda change: change.notification.rank, reverse=True)
        elif event is Event.OUTLASTED:
            changes = sorted(changes, key=lambda change: not change.is_new_outlier)
        name = changes[0].notification.lock_name
        before, at = self.incident, self._at
        after = Incident(
            id=self.findings[0].incident,
            since_at=min(change.since_at for change in changes),
            told_at=at,
            rank=max(change.notification.rank for change in changes),
            worst_at=at,
            urgent_count=self._count_urgent(),
            lock_count=self._count_locks(),
            named=self._add_names(changes),
        )
        if before and self.is_open:
            outliers = before.outlier_messages + (event is Event.OUTLASTED)
            leads = _list_leads(changes) if event in {Event.SPREAD, Event.CAME_BACK} else []
            urgent, cycles = sum(map(_is_urgent, leads)), sum(map(_is_cycle, leads))
            # Only a reminder lowers the count. Otherwise a family that alternates between one
            # blocking lock and two suspects would escalate or double in every check.
            most_locks = max(before.lock_count, after.lock_count)
            after = replace(
                after,
                outlier_messages=0 if event is Event.STILL_OPEN else outliers,
                lock_count=after.lock_count if event is Event.STILL_OPEN else most_locks,
                since_at=before.since_at,
                further_messages=before.further_messages + urgent,
                suspect_messages=before.suspect_messages + len(leads) - urgent - cycles,
                cycle_messages=before.cycle_messages + cycles,
                returns=before.returns,
                ended_count=before.ended_count,
                ended_names=before.ended_names,
            )
        elif before and name is not None and name not in before.named:
            returns = before.returns + 1
            # The incident has reopened on another lock soon after it was resolved. Once that has
            # happened MAX_FURTHER_MESSAGES times, treat the whole series as one incident that has
            # reached its message limit.
            further = returns if returns >= MAX_FURTHER_MESSAGES else 0
            after = replace(
                after, further_messages=further, cycle_messages=further, returns=returns
            )
        return Alert(event=event, changes=changes, incident=after)
