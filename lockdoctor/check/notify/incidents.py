"""
Decide which stories are due. People get one per incident, and programs one per finding.

One bug can leak thousands of locks, and must not send thousands of mails. But a lock that blocks
others must not wait behind one that does not.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.check.health import Health
from lockdoctor.check.notify.model import Change, Event, Stage, Story
from lockdoctor.check.notify.tracking import Observation, mark_told, track_findings, track_notes
from lockdoctor.locks.durations import HOUR_S, MINUTE_S
from lockdoctor.model.notifications import AlertRecord, Incident, TrackedFinding

MIN_PAUSE_S = 9 * MINUTE_S
"""The pause before a message about further locks: every second check from cron, with jitter."""

MAX_FURTHER_MESSAGES = 3
"""After this many messages about further locks, only a doubling or the reminder sends another."""

QUIET_S = HOUR_S
"""An incident starts afresh after this long without a finding as bad as the last one told."""

MAX_NAMED_LOCKS = 5
"""How many locks of a family a message names."""

_REMEMBERED_NAMES = 4 * MAX_NAMED_LOCKS

_LOWEST_RANK = Health.WARNING.value, Stage.SUSPECT.value


class Plan(NamedTuple):
    """What a run has to tell one destination."""

    record: AlertRecord
    """What to store even if nothing can be sent."""
    stories: list[Story]
    """Those that are due, the most important first."""
    still_open: list[Story]


def plan_stories(record: AlertRecord, seen: Observation, repeat_s: float) -> Plan:
    """Compare a check with the record, and return what is due."""
    record, changes = track_findings(record, seen)
    record, notes = track_notes(record, seen)
    if seen.audience.is_people:
        plan = _plan_by_incident(record, changes, seen.at, repeat_s)
    else:
        repeat_s = 0.0 if seen.audience.wants_repeats else repeat_s
        plan = _plan_by_finding(record, changes, seen.at, repeat_s)
    stories = [*plan.stories, *(Story(event=Event.NOTE, changes=(note,)) for note in notes)]
    return plan._replace(stories=sorted(stories, key=rank_story))


def rank_story(story: Story) -> tuple[int, int]:
    """Return the key that sorts news first, then notes and ends, and reminders last."""
    weight = -story.lead.notification.severity.weight
    if story.event is Event.STILL_OPEN:
        return 3, 0  # they keep their order
    if story.event.is_end:
        return 2, weight
    return (1, 0) if story.event is Event.NOTE else (0, weight)


def record_told(record: AlertRecord, stories: Sequence[Story], at: float) -> AlertRecord:
    """Return the record after some stories were told."""
    incidents = {incident.id: incident for incident in record.incidents}
    incidents |= {story.incident.id: story.incident for story in stories if story.incident}
    record = mark_told(record, (change for story in stories for change in story.changes), at)
    return replace(record, incidents=tuple(incidents.values()))


def _has_passed(since_at: float, at: float, duration_s: float) -> bool:
    """Return whether some time has passed. A clock that was set back must not silence anything."""
    return abs(at - since_at) >= duration_s


def _plan_by_finding(
    record: AlertRecord, changes: Iterable[Change], at: float, repeat_s: float
) -> Plan:
    stories, untold_ends = [], []
    for change in changes:
        if change.event.is_end and change.told is None:
            untold_ends.append(change)
        elif change.event is not Event.STILL_OPEN or (
            change.told and _has_passed(change.told.at, at, repeat_s)
        ):
            stories.append(Story(event=change.event, changes=(change,)))
    return Plan(mark_told(record, untold_ends, at), stories, [])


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
    stories: list[Story] = []
    waiting: list[Story] = []
    for planner in planners.values():
        # A lock and the session leak or pile-up that it causes are found by different checks.
        cause = planners.get(planner.findings[0].source)
        is_implied = cause is not None and cause.has_told_as_much_as(planner)
        (waiting if is_implied else stories).extend(planner.list_news())
    with_news = {story.lead.notification.incident for story in stories if not story.event.is_end}
    reminders = [
        (not _has_passed(planner.incident.told_at, at, repeat_s), planner.tell(Event.STILL_OPEN))
        for name, planner in planners.items()
        if planner.incident and planner.is_open and planner.present and name not in with_news
    ]
    reminders.sort(key=lambda pair: (pair[0], -pair[1].lead.severity.weight))
    still_open = [story for _, story in reminders]
    # One reminder covers all incidents, or each would send its own.
    if reminders and not reminders[0][0]:
        stories, still_open = [*stories, *still_open], []
    incidents = [planner.incident for planner in planners.values() if planner.incident]
    incidents += (
        incident
        for incident in stored.values()
        if incident.closed_at is not None and not _has_passed(incident.closed_at, at, QUIET_S)
    )
    unspoken = (change for planner in planners.values() for change in planner.unspoken_ends)
    record = replace(mark_told(record, unspoken, at), incidents=tuple(incidents))
    return Plan(record, [*stories, *waiting] if stories else [], still_open)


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
            key=lambda change: (change.event is not Event.STILL_OPEN, change.notification.rank),
            reverse=True,  # which keeps the report's order among equals
        )
        """The findings of this check: news first, then the worst."""
        ends = [change for change in changes if change.event.is_end]
        self._is_over = len(ends) == len(findings)
        self.incident = self._update(incident or _adopt(findings, at))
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
            rank = max(((one.severity, one.stage or 0) for one in told), default=_LOWEST_RANK)
            return replace(incident, rank=rank, worst_at=self._at, further_messages=0, returns=0)
        if any(change.notification.rank >= incident.rank for change in self.present):
            return replace(incident, worst_at=self._at)
        return incident

    def _is_worth_telling(self, end: Change) -> bool:
        """Return whether an end is told. A family resolves only with its last lock."""
        if not self.is_open or (end.outcome and end.outcome.is_superseded):
            return False
        # A later RESOLVED would seem to cover a lock that is still held.
        return self._is_over or (end.event is Event.NO_LONGER_REPORTED and end.told is not None)

    def list_news(self) -> Iterator[Story]:
        """Yield the stories that are due, apart from the reminder."""
        if event := self._find_news():
            yield self.tell(event)
        # A family that keeps coming back on other locks resolves once it has stayed quiet.
        if self.incident is None or self.incident.returns >= MAX_FURTHER_MESSAGES:
            return
        closed = replace(self.incident, closed_at=self._at) if self._is_over else None
        for event in (Event.ENDED, Event.NO_LONGER_REPORTED):
            ends = [change for change in self._spoken_ends if change.event is event]
            ends.sort(key=lambda change: change.notification.lock_name not in self._named)
            if ends:
                yield Story(event=event, changes=ends, incident=closed)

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
        has_budget = self.incident.further_messages < MAX_FURTHER_MESSAGES
        has_doubled = self._count_urgent() >= 2 * self.incident.urgent_count
        is_paced = _has_passed(self.incident.told_at, self._at, MIN_PAUSE_S)
        if lead.notification.rank > _LOWEST_RANK and is_paced and (has_budget or has_doubled):
            return Event.CAME_BACK if lead.outcome else Event.SPREAD
        return None

    def _count_urgent(self) -> int:
        urgent = (change for change in self.present if change.notification.rank > _LOWEST_RANK)
        return len({change.notification.lock_name for change in urgent})

    def tell(self, event: Event) -> Story:
        """Return a story about the open findings, with the incident as it is once that is told."""
        changes = self.present
        if event is Event.STILL_OPEN:
            changes = sorted(changes, key=lambda change: change.notification.rank, reverse=True)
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
            after = replace(
                after,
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
        return Story(event=event, changes=changes, incident=after)


def _adopt(findings: Sequence[TrackedFinding], at: float) -> Incident | None:
    """Return the incident of findings that were told without one, as by lockdoctor 0.5.0."""
    told = {tracked.subject: tracked.told for tracked in findings if tracked.told}
    if not told:
        return None
    ranks = [(one.severity, one.stage or 0) for one in told.values()]
    names = (tracked.lock_name for tracked in findings if tracked.told)
    return Incident(
        id=findings[0].incident,
        since_at=min(tracked.since_at for tracked in findings),
        told_at=max(one.at for one in told.values()),
        rank=max(ranks),
        worst_at=at,
        urgent_count=sum(rank > _LOWEST_RANK for rank in ranks),
        named=tuple(filter(None, names))[:_REMEMBERED_NAMES],
    )
