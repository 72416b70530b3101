"""Turn a check's findings, alarms and cluster changes into notifications."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from lockdoctor.analysis.findings import Finding
from lockdoctor.analysis.report import Report
from lockdoctor.check.finding_details import evidence_lines, step_texts
from lockdoctor.check.health import AnyCheckResult, CheckResult, FailedCheck, Health
from lockdoctor.check.metrics import finding_prefix
from lockdoctor.check.notify_state import (
    Change,
    ChangeKind,
    CurrentNotifications,
    Notification,
    digest,
    subject_of,
)
from lockdoctor.check.summary import (
    finding_summary,
    format_exceeded_limit,
    recent_changes,
    status_line,
)
from lockdoctor.evidence.cluster_changes import Disruption, LeaderEnded, RegistrationsEnded
from lockdoctor.evidence.groups import LocksPileUp, RegisteredRepeatedly
from lockdoctor.evidence.sessions import SessionLeak
from lockdoctor.locks.alarms import KNOWN_ALARMS
from lockdoctor.locks.policy import is_under_prefix
from lockdoctor.model.verdict import VerdictKind
from lockdoctor.output.messages.findings import finding_text
from lockdoctor.output.messages.remedies import alarm_remedy, alarm_text

UNKNOWN_SUBJECT = digest(b"unknown")
"""The subject of a check that failed or is incomplete."""


def collect_notifications(
    check: AnyCheckResult, *, with_unknown: bool, with_events: bool = True
) -> CurrentNotifications:
    """
    Turn a check's result into notifications, and work out which earlier ones it can resolve.

    Args:
        with_unknown: Also notify if the check failed or is incomplete.
        with_events: Also notify of changes that are no findings, such as a new leader.
    """
    notifications: list[Notification] = []
    if with_unknown and (isinstance(check, FailedCheck) or check.is_partial):
        text = status_line(check).partition(" - ")[2]
        notifications.append(
            Notification(subject=UNKNOWN_SUBJECT, severity=Health.UNKNOWN, text=text)
        )
    if isinstance(check, FailedCheck):
        return CurrentNotifications(notifications=tuple(notifications))
    notifications += _finding_notifications(check)
    if with_events:
        notifications += _event_notifications(check.report)
    # An incomplete check or a first run can miss a finding that still exists, so neither resolves
    # one.
    can_resolve = not (check.is_partial or check.is_first_run)
    subjects = set(_analyzed_subjects(check) if can_resolve else ())
    if not check.is_partial:
        subjects.add(UNKNOWN_SUBJECT)
    return CurrentNotifications(
        notifications=tuple(notifications),
        prefixes=check.report.prefixes if can_resolve else (),
        subjects=frozenset(subjects),
    )


def _finding_notifications(check: CheckResult) -> Iterator[Notification]:
    """Yield a notification for each etcd alarm, violated threshold and finding."""
    for alarm in check.report.cluster.alarms or ():
        remedy = f"What to do: {alarm_remedy(alarm)}"
        yield Notification(
            subject=digest(b"alarm", alarm.name.encode()),
            severity=Health.CRITICAL,
            text=alarm_text(alarm),
            details=(remedy,),
            steps=(f"{remedy}.",),
        )
    for exceeded in check.exceeded_limits:
        subject, severity = _limit_subject(check, exceeded.metric), Health(exceeded.severity)
        yield Notification(subject=subject, severity=severity, text=format_exceeded_limit(exceeded))
    for finding in check.effective_findings:
        subject, lock_name = _identify(finding, check.report)
        description, steps = finding_text(finding, check.report), tuple(_next_steps(finding, check))
        leaks = (fact for fact in finding.verdict.evidence if isinstance(fact, SessionLeak))
        yield Notification(
            subject=subject,
            severity=Health(finding.verdict.severity),
            text=finding_summary(finding, check.report),
            lock_name=lock_name,
            details=(
                description,
                *evidence_lines(finding, check.report),
                *"\n".join(steps).splitlines(),
            ),
            description=description,
            steps=steps,
            finding=finding,
            source_lock=next((name for leak in leaks for name in leak.locks), None),
        )


def _identify(finding: Finding, report: Report) -> tuple[str, bytes | None]:
    """
    Return a finding's subject, and the name by which a later check can resolve it.

    A group of locks is named by its pattern or directory, which stays the same while its keys
    change. The name must be under a scanned prefix, so that only a check of that prefix resolves
    it. A finding about keyless leases has no name.
    """
    kind = finding.verdict.kind
    if finding.lock is not None:
        return subject_of(kind, finding.lock.lock.name), finding.lock.lock.name
    match finding.verdict.evidence:
        case (LocksPileUp(pattern=group), *_):
            subject = subject_of(kind, group)
        case (RegisteredRepeatedly(prefix=group, address=address), *_):
            subject = subject_of(kind, group + address.encode())
        case _:
            return subject_of(kind, None), None
    prefix = finding_prefix(finding, report) or b""
    return subject, group if is_under_prefix(group, prefix) else prefix


def _event_notifications(report: Report) -> Iterator[Notification]:
    """Yield one-time notifications about changes to etcd, known products' leaders and services."""
    for change in recent_changes(report):
        is_routine = isinstance(change, RegistrationsEnded) and change.is_routine
        is_unknown_leader = isinstance(change, LeaderEnded) and not change.before.instance
        if not (is_routine or is_unknown_leader):
            event = replace(change, effects=0) if isinstance(change, Disruption) else change
            yield Notification(
                subject=digest(b"change", change.identity),
                severity=Health.OK,
                text=event.sentence(),
            )


def _next_steps(finding: Finding, check: CheckResult) -> Iterator[str]:
    """Yield a finding's next steps or, if --treat acted on its lock, what it did."""
    if check.remediation and finding.lock:
        from lockdoctor.remediation.messages import describe_action_result, describe_client_impact  # noqa: PLC0415  # only with --treat

        for treated in check.remediation.results_for_lock(finding.lock.lock.name):
            yield f"check --treat acted on it: {describe_action_result(treated)}"
            yield describe_client_impact(treated.target)
            return
    report = check.report
    yield from step_texts(
        finding, replace(report, user_flags=report.user_flags.for_other_machine())
    )


def _analyzed_subjects(check: CheckResult) -> Iterator[str]:
    """Yield the subjects that this check covered and so can resolve, other than locks."""
    if check.report.has_session_list:
        yield from (subject_of(kind, None) for kind in VerdictKind)
    if check.report.cluster.alarms is not None:
        yield from (digest(b"alarm", name.encode()) for name in KNOWN_ALARMS)
    yield from (_limit_subject(check, name) for name in check.limits.warning)
    yield from (_limit_subject(check, name) for name in check.limits.critical)


def _limit_subject(check: CheckResult, metric: str) -> str:
    """Return the subject for a violated threshold. Each set of prefixes has its own."""
    return digest(b"limit", metric.encode(), *check.report.prefixes)


def make_test_change(at: float) -> Change:
    """Return the dummy change that --notify-test sends."""
    text = "lockdoctor notifications work"
    notification = Notification(subject=digest(b"test"), severity=Health.OK, text=text)
    return Change(kind=ChangeKind.TEST, notification=notification, since_at=at)
