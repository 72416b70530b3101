"""Turn a check's findings, alarms, failures and notes into notifications."""

from collections.abc import Iterable, Iterator
from itertools import islice

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.commands.check.digest import digest
from lockdoctor.commands.check.health import (
    AnyCheckResult,
    CheckResult,
    FailedCheck,
    Health,
    is_failing,
)
from lockdoctor.commands.check.metrics import finding_prefix
from lockdoctor.commands.check.notify.blind_spots import list_blind_spots
from lockdoctor.commands.check.notify.long_ttl import reword_long_ttl
from lockdoctor.commands.check.notify.model import (
    FAILURE_SUBJECT,
    UNKNOWN_KEYS_SUBJECT,
    UNLEASED_SUBJECT,
    Notification,
    incident_of,
    make_note,
    subject_of,
)
from lockdoctor.commands.check.summary import (
    describe_failure,
    finding_summary,
    format_exceeded_limit,
    recent_changes,
)
from lockdoctor.core.analysis.across_runs.recurring import find_causing_hold
from lockdoctor.core.analysis.leaders import MAX_HANDOVER_S
from lockdoctor.core.evidence.cluster_changes import Disruption, LeaderEnded, RegistrationsEnded
from lockdoctor.core.evidence.groups import LocksPileUp, RegisteredRepeatedly
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.evidence.sessions import SessionLeak
from lockdoctor.core.formatting import brief_name, display_name, safe
from lockdoctor.core.locks.locks import Hold, Kind
from lockdoctor.core.locks.policy import is_under_prefix
from lockdoctor.core.model.hold_lengths import RECURRENCE_WINDOW_S, PastHold, family_pattern
from lockdoctor.core.model.verdict import AlertStage, Verdict, VerdictKind
from lockdoctor.core.report.findings import Finding, LockReport, expand_locks
from lockdoctor.core.report.notes import HistoryReplaced
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.unknown_keys import rank_leased_keys, rank_likely_locks
from lockdoctor.output import status
from lockdoctor.output.messages.findings import MAX_LISTED, join_names
from lockdoctor.output.messages.remedies import alarm_remedy, alarm_text
from lockdoctor.output.messages.run_notes import name_unleased
from lockdoctor.output.messages.undetermined import describe_unclassified
lazy from lockdoctor.remediation.messages import describe_unattended  # only with --treat
lazy from lockdoctor.remediation.plan.unattended import UnattendedResult

MAX_SKIPPED = 3
"""The maximum number of refused locks in a --treat note. Skipped locks have the same limit."""

MIN_REPORTED_HOLDS = 3
OUTLIER_FACTOR = 2
"""
A hold is unusually long if it lasts this many times as long as any previously reported hold.

This applies only after MIN_REPORTED_HOLDS reported holds. For example, if a nightly job was
reported three times with holds of up to 40m, a hold of 80m may be a hang.
"""


class Audience(Struct, frozen=True, kw_only=True):
    """Which notifications a destination wants."""

    is_people: bool
    """
    True for mail and chat, which get one alert per incident.

    False for webhooks and Alertmanager, which get every change of every finding.
    """
    wants_failures: bool = True
    wants_events: bool = False
    """Whether to include cluster changes that are not findings, such as a new leader."""
    wants_repeats: bool = False
    """
    Whether every check must resend open alerts. Alertmanager resolves any that are not resent.
    """


def collect_notifications(check: AnyCheckResult, audience: Audience) -> list[Notification]:
    """Return a check's notifications, one per subject, in the order of its report."""
    notifications: list[Notification] = []
    if audience.wants_failures and is_failing(check):
        failure = Notification(
            subject=FAILURE_SUBJECT,
            incident=FAILURE_SUBJECT,
            severity=Health.UNKNOWN,
            stage=AlertStage.BLOCKING if isinstance(check, FailedCheck) else AlertStage.SUSPECT,
            text=describe_failure(check),
        )
        notifications.append(failure)
    if isinstance(check, CheckResult):
        notifications += _cluster_notifications(check)
        notifications += (
            notify_of_finding(finding, check.report, audience)
            for finding in check.effective_findings
        )
        notifications += _list_notes(check)
        notifications += list_blind_spots(check)
        notifications += _list_empty_elections(check)
        if audience.is_people:
            notifications = list(map(reword_long_ttl, notifications))
            notifications += _list_skipped_key_notes(check.report)
        if audience.wants_events:
            notifications += _list_events(check.report)
    return _keep_worst_per_subject(notifications)


def _keep_worst_per_subject(notifications: Iterable[Notification]) -> list[Notification]:
    worst: dict[str, Notification] = {}
    for notification in notifications:
        known = worst.get(notification.subject)
        if known is None or notification.rank > known.rank:
            worst[notification.subject] = notification
    return list(worst.values())


def alarm_subject(name: str) -> str:
    """Return the stable ID (the subject) of the notification for an etcd alarm."""
    return digest(b"alarm", name.encode())


def threshold_subject(check: CheckResult, metric: str) -> str:
    """Return the stable ID of a violated -w or -c threshold, for this check's prefixes."""
    return digest(b"limit", metric.encode(), *check.report.prefixes)


def _cluster_notifications(check: CheckResult) -> Iterator[Notification]:
    """Yield a notification for each etcd alarm and violated threshold."""
    for alarm in check.report.cluster.alarms or ():
        subject = alarm_subject(alarm.name)
        yield Notification(
            subject=subject,
            incident=subject,
            severity=Health.CRITICAL,
            text=alarm_text(alarm),
            advice=alarm_remedy(alarm),
        )
    for exceeded in check.exceeded_limits:
        subject, text = threshold_subject(check, exceeded.metric), format_exceeded_limit(exceeded)
        yield Notification(
            subject=subject, incident=subject, severity=Health(exceeded.severity), text=text
        )


def notify_of_finding(finding: Finding, report: Report, audience: Audience) -> Notification:
    """Return the notification of one finding."""
    verdict = finding.verdict
    kind = verdict.kind
    # For a person, a blocked queue and the leak that causes it are one problem, so they share an
    # ID. Webhooks and Alertmanager keep separate IDs, because users' integrations depend on them.
    if audience.is_people and kind is VerdictKind.BLOCKED_QUEUE:
        kind = VerdictKind.LEAKED_LOCK
    subject, lock_name = _identify(kind, finding, report)
    word, hold = status.verdict_status(verdict), find_causing_hold(finding)
    return Notification(
        subject=subject,
        incident=subject if lock_name is None else incident_of(kind, lock_name),
        severity=Health(verdict.severity),
        stage=verdict.stage,
        status=word,
        text=finding_summary(finding, report),
        lock_name=lock_name,
        finding=finding,
        hold=hold,
        is_outlier=_is_outlier(finding.lock, hold),
        source_lock=find_source_lock(verdict),
    )


def _is_outlier(lock: LockReport | None, hold: Hold | None) -> bool:
    if lock is None or lock.record is None or hold is None:
        return False
    # Compare only with other holds. The current hold can already be in the record, because a
    # quarantine is recorded as the end of a hold, and `revoke --undo` then lets that hold continue.
    lengths_s = [past.at_least_s for past in lock.record.reported if past.hold != hold]
    return len(lengths_s) >= MIN_REPORTED_HOLDS and lock.held_s >= OUTLIER_FACTOR * max(lengths_s)


def list_force_released(finding: Finding, now: float) -> list[PastHold]:
    """Return the holds of a finding's lock family that lockdoctor force-released recently."""
    lock = finding.lock
    if lock is None or lock.record is None or lock.lock.holder is None:
        return []
    return [
        past
        for past in lock.record.holds
        if past.ending is Ending.FORCE_RELEASED and now - past.ended_at < RECURRENCE_WINDOW_S
        if past.hold != lock.lock.holder.hold  # `revoke --undo` lets a quarantined hold continue
    ]


def find_source_lock(verdict: Verdict) -> bytes | None:
    """Return the lock whose waiters cause a session leak, or the name pattern of a lock pile-up."""
    match verdict.reason:
        case SessionLeak(locks=(name, *_)) | LocksPileUp(pattern=name):
            return name
    return None


def _identify(kind: VerdictKind, finding: Finding, report: Report) -> tuple[str, bytes | None]:
    """
    Return a finding's stable ID, and a lock name for later checks to look up.

    Later checks use the name to see whether the finding has ended. It must be under a scanned
    prefix, so that only a check of that prefix can resolve the finding.

    For a group of locks, the name is the group's pattern or directory, such as /orders/*, which
    stays the same while the keys change. A finding on keyless leases has no name.
    """
    if finding.lock is not None:
        return subject_of(kind, finding.lock.lock.name), finding.lock.lock.name
    match finding.verdict.reason:
        case LocksPileUp(pattern=group):
            subject = subject_of(kind, group)
        case RegisteredRepeatedly(prefix=group, address=address):
            subject = subject_of(kind, group + address.encode())
        case _:
            return subject_of(kind, None), None
    prefix = finding_prefix(finding, report) or b""
    return subject, group if is_under_prefix(group, prefix) else prefix


def _list_notes(check: CheckResult) -> Iterator[Notification]:
    """Yield a note for each action of --treat, for a failure of --treat, and for a lost history."""
    if check.remediation and (check.remediation.action_count or check.remediation.failure):
        treated = check.remediation
        parts = [UnattendedResult(results=(result,)) for result in treated.results]
        parts.append(UnattendedResult(failure=treated.failure))
        if treated.action_count:
            refused, skipped = treated.refused[:MAX_SKIPPED], treated.skipped[:MAX_SKIPPED]
            parts.append(UnattendedResult(refused=refused, skipped=skipped))
        for part in parts:
            if text := "\n".join(describe_unattended(part)):
                yield make_note(text, digest(text.encode()))
    for note in check.report.notes:
        if isinstance(note, HistoryReplaced):
            yield make_lost_history_note(note.text)


def _list_skipped_key_notes(report: Report) -> Iterator[Notification]:
    """Yield notes on the keys that this check skips because they are not known to be locks."""
    if report.unclassified:
        yield make_note(
            f"This check skips {describe_unclassified(report.unclassified)}.\n"
            "That is right for registrations. If a key is a lock, its leaks go unreported: run"
            " `lockdoctor init` with its name while it is held, or give it a [[lock]] with"
            ' kind = "lock".\n'
            f"Skipped: {_name_skipped_keys(report)}",
            UNKNOWN_KEYS_SUBJECT,
        )
    if report.unleased_names:
        yield make_note(
            f"This check skips {name_unleased(report.unleased_names)}.\n"
            "That is right for data. If it is a lock, it never expires: give it a [[lock]] with"
            ' kind = "lock" to be warned.',
            UNLEASED_SUBJECT,
        )


def _name_skipped_keys(report: Report) -> str:
    """Name the likeliest locks among the skipped keys, which may be gone when the note is read."""
    keys = [key.lock for directory in rank_leased_keys(report.lock_groups) for key in directory]
    names = dict.fromkeys(key.name for key in (*rank_likely_locks(keys), *keys))
    return join_names([display_name(name) for name in islice(names, MAX_LISTED)], len(names))


def _list_empty_elections(check: CheckResult) -> Iterator[Notification]:
    """
    Yield a note for each election in which two runs found neither a leader nor a candidate.

    This covers elections that the config file declares, and those of known products. An empty
    election is not a finding, because its service may have been retired.
    """
    report = check.report
    ends = [
        change
        for change in report.changes
        if isinstance(change, LeaderEnded) and change.next is None
        if report.started_at - change.by_at >= MAX_HANDOVER_S
    ]
    # Skip the elections that are in the report. They have live candidates, and get a finding
    # instead of a note.
    reported = {lock.name for lock in expand_locks(report.lock_groups)} if ends else set()
    for end in ends:
        name = end.before.lock_name
        kind = check.policy.kind_of(name)
        if name in reported or kind is Kind.IGNORE:
            continue
        text = (
            f"{brief_name(name)} has no leader.\n{end.sentence()} No check has seen another since."
            "\nUnless its service is retired, check that it is running."
        )
        # Use the same ID as `_list_events`, so that a destination is not notified twice.
        if end.before.instance:
            yield make_note(text, digest(b"change", end.identity))
        # Send only one note per family. If a service runs one election per job, its elections end
        # all day long.
        elif kind is Kind.ELECTION:
            yield make_note(text, digest(b"empty", family_pattern(name)))


def make_lost_history_note(text: str) -> Notification:
    """Return the note that says a damaged history was replaced, and how that affects alerts."""
    return make_note(
        f"{safe(text)}.\nHold times start over, and open findings are announced again."
    )


def _list_events(report: Report) -> Iterator[Notification]:
    """Yield notes on cluster changes: etcd disruptions, ended leaders and ended registrations."""
    for change in recent_changes(report):
        is_routine = isinstance(change, RegistrationsEnded) and change.is_routine
        is_unknown_leader = isinstance(change, LeaderEnded) and not change.before.instance
        if not (is_routine or is_unknown_leader):
            event = replace(change, effects=0) if isinstance(change, Disruption) else change
            yield make_note(event.sentence(), digest(b"change", change.identity))
