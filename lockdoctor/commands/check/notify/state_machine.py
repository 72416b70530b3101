"""
The state machine of alerts: given a record and a check, which are due.

First each finding moves, in `_advance_findings`. Programs are told of every move.

    this check  and                                     event
    ----------  --------------------------------------  -----------------------------
    has it      it was never told                       OPENED, or CAME_BACK
                another hold was told                   CAME_BACK
                it is worse than what was told          ESCALATED
                it is now unusually long                OUTLASTED
                nothing is new                          STILL_OPEN
    lacks it    what it reported is gone                ENDED
                its leases, locks or waiters remain     STILL_OPEN
                etcd hides the leases or alarms now     STILL_OPEN
                a foreign key would block a caller      NO_LONGER_REPORTED, in a week
                a setting or a new cluster explains it  NO_LONGER_REPORTED
                nothing explains it                     NO_LONGER_REPORTED, in an hour
                the check failed or is partial          none

Then each incident moves, in `_IncidentPlanner`. People are told only of that. It opens with a
family's first finding, and closes with its last. One bug can leak thousands of locks, and must not
send thousands of mails. But a lock that blocks others must not wait behind one that does not.

A move takes effect in `record_told`. Until then every check repeats it, so no message is lost.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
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
    Notification,
    Outcome,
    subject_of,
)
from lockdoctor.commands.check.notify.outcomes import OutcomeFinder, not_reported, still_open
from lockdoctor.commands.check.notify.stalled_keys import follow_unknown_keys
from lockdoctor.commands.check.notify.tracking import (
    MAX_UNTOLD_S,
    Observation,
    mark_attempted,
    mark_told,
    recall_change,
    track_finding,
    track_notes,
)
from lockdoctor.commands.check.notify.upgrade import adopt_incident
from lockdoctor.commands.check.summary import find_recurrence
from lockdoctor.core.locks.durations import HOUR_S, MINUTE_S
from lockdoctor.core.model.notifications import AlertRecord, Incident, TrackedFinding
from lockdoctor.core.model.verdict import VerdictKind

MIN_PAUSE_S = 9 * MINUTE_S
"""The pause before a message about further locks: every second check from cron, with jitter."""

MAX_FURTHER_MESSAGES = 3
"""After this many messages about further locks, only a doubling or the reminder sends another."""

QUIET_S = HOUR_S
"""An incident starts afresh after this long without a finding as bad as the last one told."""

MAX_NAMED_LOCKS = 5
"""How many locks of a family a message names."""

_REMEMBERED_NAMES = 4 * MAX_NAMED_LOCKS

OTHER_HOST_S = 15 * MINUTE_S
"""How long a failure must be gone before a host that did not have it says that it is over."""


class Plan(NamedTuple):
    """What a run has to tell one destination."""

    record: AlertRecord
    """What to store even if nothing can be sent."""
    alerts: list[Alert]
    """Those that are due, the most important first."""
    still_open: list[Alert]


def plan_alerts(record: AlertRecord, seen: Observation, repeat_s: float) -> Plan:
    """Compare a check with the record, and return what is due."""
    record, changes = _advance_findings(record, seen)
    if seen.result:
        record, lost = follow_alarm_access(record, seen.result.report)
        seen = replace(seen, notifications=[*seen.notifications, *lost])
    if seen.result and seen.audience.is_people:
        record, stalled = follow_unknown_keys(record, seen.result, seen.at)
        seen = replace(seen, notifications=[*seen.notifications, *stalled])
    record, notes = track_notes(record, seen)
    if seen.audience.is_people:
        plan = _plan_by_incident(record, changes, seen.at, repeat_s)
    else:
        repeat_s = 0.0 if seen.audience.wants_repeats else repeat_s
        plan = _plan_by_finding(record, changes, seen.at, repeat_s)
    alerts = [*plan.alerts, *(Alert(event=Event.NOTE, changes=(note,)) for note in notes)]
    return Plan(
        mark_attempted(plan.record, alerts), sorted(alerts, key=rank_alert), plan.still_open
    )


def rank_alert(alert: Alert) -> tuple[int, ...]:
    """Return the key that sorts news first, then notes and ends, and reminders last."""
    notification = alert.lead.notification
    weight = -notification.severity.weight
    if alert.event is Event.STILL_OPEN:
        return (3,)  # they keep their order
    if alert.event.is_end:
        return 2, weight
    if alert.event is Event.NOTE:
        return (1,)
    # People learn to skip the mail about a nightly job, so that must not head a new leak.
    is_familiar = find_recurrence(notification.finding) is not None and not notification.is_outlier
    return 0, weight, is_familiar


def record_told(record: AlertRecord, alerts: Sequence[Alert], at: float) -> AlertRecord:
    """Return the record after some alerts were told."""
    incidents = {incident.id: incident for incident in record.incidents}
    incidents |= {alert.incident.id: alert.incident for alert in alerts if alert.incident}
    record = mark_told(record, (change for alert in alerts for change in alert.changes), at)
    return replace(record, incidents=tuple(incidents.values()))


def _has_passed(since_at: float, at: float, duration_s: float) -> bool:
    """Return whether some time has passed. A clock that was set back must not silence anything."""
    return abs(at - since_at) >= duration_s


def _advance_findings(record: AlertRecord, seen: Observation) -> tuple[AlertRecord, list[Change]]:
    """Return the record with this check's findings, and what has happened to each."""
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
        if finder and _is_dropped(tracked, outcome, finder):
            continue
        findings.append(tracked)
        if outcome:
            event = outcome.event if tracked.told or outcome.event.is_end else Event.OPENED
            changes.append(recall_change(tracked, event, outcome))
        elif tracked.told and seen.audience.wants_repeats and seen.is_cluster_named:
            # Otherwise Alertmanager would resolve the alert during an outage.
            unknown = still_open("is not known to have ended")
            changes.append(recall_change(tracked, Event.STILL_OPEN, unknown))
    return replace(record, findings=tuple(findings)), changes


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
    elif notification.rank > told.rank:
        event = Event.ESCALATED
    change = Change(
        event=event,
        notification=notification,
        since_at=tracked.since_at,
        told=told,
        outcome=outcome,
    )
    if event is Event.STILL_OPEN and change.is_new_outlier:
        return replace(change, event=Event.OUTLASTED)
    return change


def _follow_missing(
    tracked: TrackedFinding, seen: Observation, finder: OutcomeFinder | None
) -> tuple[TrackedFinding, Outcome | None]:
    """Return the new entry of a finding that this check lacks, and its outcome if that is known."""
    since_at = tracked.missing_since_at or seen.at
    if tracked.subject == FAILURE_SUBJECT:
        is_own = tracked.host == seen.host or seen.at - since_at >= OTHER_HOST_S
        is_over = is_own and (seen.check is None or not is_failing(seen.check))
        outcome = Outcome(event=Event.ENDED) if is_over else None
    elif finder and finder.is_other_cluster(tracked):
        outcome = not_reported("was on another cluster: the endpoints have a new cluster ID")
    elif finder and finder.is_complete:
        outcome = finder.find_outcome(tracked, seen.at - since_at)
    else:
        return tracked, None
    if seen.at - since_at >= MAX_UNTOLD_S:  # or a dead destination's record would grow forever
        tracked = replace(tracked, attempted_severity=0)
    remains = outcome is not None and not outcome.event.is_end
    return replace(tracked, missing_since_at=None if remains else since_at), outcome


def _is_dropped(tracked: TrackedFinding, outcome: Outcome | None, finder: OutcomeFinder) -> bool:
    """Return whether a missing finding leaves the record without a word."""
    # A lost lock stops being reported after an hour, which does not mean that it was fixed.
    if tracked.subject == subject_of(VerdictKind.LOST_LOCK, tracked.lock_name):
        return outcome is not None
    # In 0.5.0, the jobs of one cluster and destination share a record. This entry is another's.
    is_adopted = tracked.cluster_id is None and tracked.subject != FAILURE_SUBJECT
    return is_adopted and finder.is_complete and not finder.covers(tracked)


def _plan_by_finding(
    record: AlertRecord, changes: Iterable[Change], at: float, repeat_s: float
) -> Plan:
    sent = {tracked.subject for tracked in record.findings if tracked.may_be_known}
    alerts, untold_ends = [], []
    for change in changes:
        if change.event.is_end and change.notification.subject not in sent:
            untold_ends.append(change)
        elif change.event is not Event.STILL_OPEN or (
            change.told and _has_passed(change.told.at, at, repeat_s)
        ):
            alerts.append(Alert(event=change.event, changes=(change,)))
    return Plan(mark_told(record, untold_ends, at), alerts, [])


def _plan_by_incident(
    record: AlertRecord, changes: Iterable[Change], at: float, repeat_s: float
) -> Plan:
    stored = {incident.id: incident for incident in record.incidents}
    planners: dict[str, _IncidentPlanner] = {}
    findings: dict[str, list[TrackedFinding]] = defaultdict(list)
    for tracked in record.findings:
        findings[tracked.incident].append(tracked)
    changes_of: dict[str, list[Change]] = defaultdict(list)
    for change in changes:
        changes_of[change.notification.incident].append(change)
    for name, own in findings.items():
        planners[name] = _IncidentPlanner(stored.pop(name, None), own, changes_of[name], at)
    alerts: list[Alert] = []
    waiting: list[Alert] = []
    for planner in planners.values():
        # A lock and the session leak or pile-up that it causes are found by different checks.
        cause = planners.get(planner.findings[0].source)
        is_implied = cause is not None and cause.has_told_as_much_as(planner)
        (waiting if is_implied else alerts).extend(planner.list_news())
    with_news = {alert.lead.notification.incident for alert in alerts if not alert.event.is_end}
    reminders = [
        (not _has_passed(planner.incident.told_at, at, repeat_s), planner.tell(Event.STILL_OPEN))
        for name, planner in planners.items()
        if planner.incident and planner.is_open and planner.present and name not in with_news
    ]
    reminders.sort(key=lambda pair: (pair[0], -pair[1].lead.severity.weight))
    not_due = [alert for _, alert in reminders]
    # One reminder covers all incidents, or each would send its own.
    if reminders and not reminders[0][0]:
        alerts, not_due = [*alerts, *not_due], []
    incidents = [planner.incident for planner in planners.values() if planner.incident]
    incidents += (
        incident
        for incident in stored.values()
        if incident.closed_at is not None and not _has_passed(incident.closed_at, at, QUIET_S)
    )
    unspoken = (change for planner in planners.values() for change in planner.unspoken_ends)
    record = replace(mark_told(record, unspoken, at), incidents=tuple(incidents))
    return Plan(record, [*alerts, *waiting] if alerts else [], not_due)


class _IncidentPlanner:
    """Decides what people are to be told of one incident."""

    def __init__(
        self,
        incident: Incident | None,
        findings: Sequence[TrackedFinding],
        changes: Sequence[Change],
        at: float,
    ) -> None:
        self.findings, self._at = findings, at
        self.present = sorted(
            (change for change in changes if not change.event.is_end),
            key=lambda change: (
                change.event not in {Event.STILL_OPEN, Event.OUTLASTED},
                change.event is Event.OUTLASTED,
                change.notification.rank,
            ),
            reverse=True,  # which keeps the report's order among equals
        )
        """The findings of this check: news first, then the worst."""
        ends = [change for change in changes if change.event.is_end]
        self._is_over = len(ends) == len(findings)
        self._may_be_known = any(tracked.may_be_known for tracked in findings)
        self.incident = self._update(incident or adopt_incident(findings, at))
        """What to store if nothing is told."""
        self._spoken_ends = [change for change in ends if self._is_worth_telling(change)]
        self.unspoken_ends = [change for change in ends if not self._is_worth_telling(change)]
        if self.incident and self.is_open:
            ended = sum(change.event is Event.ENDED for change in self.unspoken_ends)
            self.incident = replace(self.incident, ended_count=self.incident.ended_count + ended)

    @property
    def is_open(self) -> bool:
        """Whether people were told of the incident, and not of its end."""
        return self.incident is not None and self.incident.closed_at is None

    def has_told_as_much_as(self, other: _IncidentPlanner) -> bool:
        """Return whether this incident is open, and as severe as one that is yet to be told."""
        if not (self.incident and self.is_open and other.present) or self._is_over or other.is_open:
            return False
        return self.incident.rank[0] >= other.present[0].severity.value

    def _update(self, incident: Incident | None) -> Incident | None:
        if incident is None or incident.closed_at is not None:
            is_recent = incident and not _has_passed(incident.closed_at or 0.0, self._at, QUIET_S)
            return incident if is_recent else None
        if _has_passed(incident.worst_at, self._at, QUIET_S):
            told = (change.told for change in self.present if change.told)
            rank = max((one.rank for one in told), default=LOWEST_RANK)
            return replace(incident, rank=rank, worst_at=self._at, further_messages=0, returns=0)
        if any(change.notification.rank >= incident.rank for change in self.present):
            return replace(incident, worst_at=self._at)
        return incident

    def _is_worth_telling(self, end: Change) -> bool:
        """Return whether an end is told. A family resolves only with its last lock."""
        if not (self.is_open or self._may_be_known) or (end.outcome and end.outcome.is_superseded):
            return False
        # A later RESOLVED would seem to cover a lock that is still held.
        return self._is_over or (end.event is Event.NO_LONGER_REPORTED and end.told is not None)

    def list_news(self) -> Iterator[Alert]:
        """Yield the alerts that are due, apart from the reminder."""
        if event := self._find_news():
            yield self.tell(event)
        incident = self.incident if self.is_open else None
        # A family that keeps coming back on other locks resolves once it has stayed quiet.
        if incident and incident.returns >= MAX_FURTHER_MESSAGES:
            return
        closed = replace(incident, closed_at=self._at) if incident and self._is_over else None
        for event in (Event.ENDED, Event.NO_LONGER_REPORTED):
            ends = [change for change in self._spoken_ends if change.event is event]
            ends.sort(key=lambda change: change.notification.lock_name not in self._named)
            if ends:
                yield Alert(event=event, changes=ends, incident=closed)

    @property
    def _named(self) -> tuple[bytes, ...]:
        return self.incident.named if self.incident else ()

    def _find_news(self) -> Event | None:
        if not self.present or (lead := self.present[0]).event is Event.STILL_OPEN:
            return None
        if self.incident is None or not self.is_open:
            return lead.event
        if lead.notification.rank > self.incident.rank:
            return Event.ESCALATED
        has_outlier = any(change.is_new_outlier for change in self.present)
        if has_outlier and self.incident.outlier_messages < MAX_FURTHER_MESSAGES:
            return Event.OUTLASTED
        has_budget = self.incident.further_messages < MAX_FURTHER_MESSAGES
        has_doubled = self._count_urgent() >= 2 * self.incident.urgent_count
        is_paced = _has_passed(self.incident.told_at, self._at, MIN_PAUSE_S)
        is_urgent = lead.event is not Event.OUTLASTED and lead.notification.rank > LOWEST_RANK
        if is_urgent and is_paced and (has_budget or has_doubled):
            return Event.CAME_BACK if lead.outcome else Event.SPREAD
        return None

    def _count_urgent(self) -> int:
        urgent = (change for change in self.present if change.notification.rank > LOWEST_RANK)
        return len({change.notification.lock_name for change in urgent})

    def tell(self, event: Event) -> Alert:
        """Return an alert about the open findings, with the incident as it is once that is told."""
        changes = self.present
        if event is Event.STILL_OPEN:
            changes = sorted(changes, key=lambda change: change.notification.rank, reverse=True)
        elif event is Event.OUTLASTED:
            changes = sorted(changes, key=lambda change: not change.is_new_outlier)
        names = [change.notification.lock_name for change in changes[:MAX_NAMED_LOCKS]]
        before, at = self.incident, self._at
        after = Incident(
            id=self.findings[0].incident,
            since_at=min(change.since_at for change in changes),
            told_at=at,
            rank=max(change.notification.rank for change in changes),
            worst_at=at,
            urgent_count=self._count_urgent(),
            named=tuple(dict.fromkeys(filter(None, (*names, *self._named))))[:_REMEMBERED_NAMES],
        )
        if before and self.is_open:
            outliers = before.outlier_messages + (event is Event.OUTLASTED)
            after = replace(
                after,
                outlier_messages=0 if event is Event.STILL_OPEN else outliers,
                since_at=before.since_at,
                further_messages=before.further_messages
                + (event in {Event.SPREAD, Event.CAME_BACK}),
                returns=before.returns,
                ended_count=before.ended_count,
            )
        elif before and names[0] is not None and names[0] not in before.named:
            returns = before.returns + 1
            # Each return was a message about a further lock. The last makes them one incident.
            further = returns if returns >= MAX_FURTHER_MESSAGES else 0
            after = replace(after, further_messages=further, returns=returns)
        return Alert(event=event, changes=changes, incident=after)
