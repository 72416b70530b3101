"""Words the findings of a check for messages to people."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from lockdoctor.check.health import AnyCheckResult, CheckResult, FailedCheck, Health
from lockdoctor.check.nagios import exceeded_text, finding_lines, recent_changes, status_line
from lockdoctor.check.notify.notices import (
    Change,
    ChangeKind,
    CurrentNotices,
    Notice,
    digest,
    subject_of,
)
from lockdoctor.evidence.changes import EtcdBreak, LeaderEnded, RegistrationsEnded
from lockdoctor.evidence.verdicts import VerdictKind
from lockdoctor.locks.alarms import KNOWN_ALARMS
from lockdoctor.pages.text.headline import phrase
from lockdoctor.pages.text.next_step import closing_of_finding
from lockdoctor.pages.text.remedies import alarm_remedy, alarm_text, first_step
from lockdoctor.verdicts.report.findings import Finding
from lockdoctor.verdicts.report.report import Report
from lockdoctor.wording import lock_title


def current_notices(checked: AnyCheckResult, *, with_unknown: bool) -> CurrentNotices:
    """Return the findings of a check, each worded for a message."""
    unknown = digest(b"unknown")
    notices: list[Notice] = []
    if with_unknown and (isinstance(checked, FailedCheck) or checked.is_partial):
        text = status_line(checked).partition(" - ")[2]
        notices.append(Notice(subject=unknown, severity=Health.UNKNOWN, text=text))
    if isinstance(checked, FailedCheck):
        return CurrentNotices(notices=tuple(notices))
    notices += [*_findings(checked), *_changes(checked.report)]
    is_whole = not (checked.is_partial or checked.is_first)
    return CurrentNotices(
        notices=tuple(notices),
        prefixes=checked.report.prefixes if is_whole else (),
        subjects=frozenset({unknown, *_judged(checked)} if is_whole else ()),
    )


def _findings(checked: CheckResult) -> Iterator[Notice]:
    for alarm in checked.report.cluster.alarms or ():
        remedy = f"What to do: {alarm_remedy(alarm)}"
        yield Notice(
            subject=digest(b"alarm", alarm.name.encode()),
            severity=Health.CRITICAL,
            text=alarm_text(alarm),
            details=(remedy,),
            steps=(f"{remedy}.",),
        )
    for exceeded in checked.alarms:
        subject, severity = _limit(checked, exceeded.metric), Health(exceeded.severity)
        yield Notice(subject=subject, severity=severity, text=exceeded_text(exceeded))
    for finding in checked.alarming:
        name = finding.lock.lock.name if finding.lock else None
        title = f": {lock_title(finding.lock.lock)}" if finding.lock else ""
        yield Notice(
            subject=subject_of(finding.verdict.kind, name),
            severity=Health(finding.verdict.severity),
            text=phrase((finding,)) + title,
            lock_name=name,
            details=tuple(line.strip() for line in finding_lines(finding))[1:],
            steps=tuple(_steps(finding, checked)),
            finding=finding,
        )


def _changes(report: Report) -> Iterator[Notice]:
    """Yield what happened to etcd, to the leaders of known products, and to whole services."""
    for each in recent_changes(report):
        is_routine = isinstance(each, RegistrationsEnded) and each.is_routine
        if not (is_routine or (isinstance(each, LeaderEnded) and not each.before.instance)):
            told = replace(each, effects=0) if isinstance(each, EtcdBreak) else each
            yield Notice(
                subject=digest(b"change", each.identity), severity=Health.OK, text=told.sentence()
            )


def _steps(finding: Finding, checked: CheckResult) -> Iterator[str]:
    """Yield what to do, or what the check itself has done."""
    if checked.unattended and finding.lock:
        from lockdoctor.treatment.act.words import old_client, outcome  # noqa: PLC0415  # few checks treat

        for treated in checked.unattended.of_lock(finding.lock.lock.name):
            yield f"This check has treated it: {outcome(treated)}"
            yield old_client(treated.target)
            return
    closing = closing_of_finding(finding, checked.report.given.for_others())
    yield closing.text or first_step(finding.verdict.remedy, finding.verdict.lock)
    yield from (f"{step.purpose}: {step.command}" for step in closing.steps)


def _judged(checked: CheckResult) -> Iterator[str]:
    """Yield what the check has judged besides locks."""
    if checked.report.lists_sessions:
        yield from (subject_of(kind, None) for kind in VerdictKind)
    if checked.report.cluster.alarms is not None:
        yield from (digest(b"alarm", name.encode()) for name in KNOWN_ALARMS)
    yield from (_limit(checked, name) for name in checked.limits.warning)
    yield from (_limit(checked, name) for name in checked.limits.critical)


def _limit(checked: CheckResult, metric: str) -> str:
    return digest(b"limit", metric.encode(), *checked.report.prefixes)


def a_test(at: float) -> Change:
    """Return the change of a test message."""
    text = "messages of lockdoctor arrive here"
    notice = Notice(subject=digest(b"test"), severity=Health.OK, text=text)
    return Change(kind=ChangeKind.TEST, notice=notice, since_at=at)
