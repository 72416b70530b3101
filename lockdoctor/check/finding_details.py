"""A finding's evidence and next steps as plain lines, for plugin output and notifications."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from lockdoctor.analysis.findings import Finding
from lockdoctor.analysis.report import Report
from lockdoctor.evidence import Evidence
from lockdoctor.evidence.holds import Held, LimitSource
from lockdoctor.evidence.keys import SessionsGrew
from lockdoctor.evidence.queue import GaveUp, GaveUpEarlier, NoHandOver, WaitCycle, Waiters
from lockdoctor.evidence.sessions import SessionLeak
from lockdoctor.formatting import safe
from lockdoctor.locks.leases import hex_id
from lockdoctor.model.verdict import LOCK_LEAKS, VerdictKind
from lockdoctor.output.messages.block import Block
from lockdoctor.output.messages.findings import (
    cycle_lines,
    finding_context,
    finding_text,
)

if TYPE_CHECKING:
    from lockdoctor.check.health import CheckResult
    from lockdoctor.check.notify.model import Notification

_KINDS_WITH_OWN_DESCRIPTION = LOCK_LEAKS | {VerdictKind.DEADLOCK, VerdictKind.BLOCKED_QUEUE}
"""Verdicts whose description is written for them, instead of quoting their reason."""
_SUMMARIZED_EVIDENCE = (Held, LimitSource, NoHandOver, Waiters, GaveUp, GaveUpEarlier, WaitCycle)
"""The evidence types that the description of a leak, deadlock or blocked queue already states."""


def finding_lines(finding: Finding, report: Report) -> Iterator[str]:
    """Yield a finding with its severity, followed by its evidence and next steps, indented."""
    yield f"{finding.verdict.severity.name}: {finding_text(finding, report)}"
    yield from (f"  {line}" for line in evidence_lines(finding, report))
    yield from (f"  {line}" for line in step_texts(finding, report))


def evidence_lines(finding: Finding, report: Report) -> Iterator[str]:
    """Yield the affected lease, and the evidence that the finding's description does not state."""
    verdict = finding.verdict
    holder = finding.lock.lock.holder if finding.lock else None
    # The lease of a blocked queue's verdict is that of its first waiter, which is not at fault.
    is_blocked = verdict.kind is VerdictKind.BLOCKED_QUEUE
    if holder and holder.has_lease and (is_blocked or verdict.leases == (holder.lease_id,)):
        yield f"The holder's lease is {hex_id(holder.lease_id)}."
    elif len(verdict.leases) == 1 and not is_blocked:
        whose = " (not the holder's)" if holder else ""
        yield f"The affected lease is {hex_id(verdict.leases[0])}{whose}."
    yield from cycle_lines(verdict)
    summarized: tuple[type[Evidence], ...] = ()
    if verdict.kind in _KINDS_WITH_OWN_DESCRIPTION:
        summarized = _SUMMARIZED_EVIDENCE
    elif isinstance(leak := verdict.reason, SessionLeak):
        summarized = (SessionsGrew,)  # a second count would seem to contradict the first
        if not (leak.rate_per_s or leak.locks):  # it would only repeat the headline's count
            summarized += (SessionLeak,)
    # The description of any other verdict quotes its reason, so skip that.
    facts = (fact for fact in verdict.evidence if summarized or fact != verdict.reason)
    context = set(finding_context(finding, report))
    sentences = (fact.sentence() for fact in facts if not isinstance(fact, summarized))
    yield from (sentence for sentence in sentences if sentence not in context)


def notification_steps(notification: Notification, check: CheckResult) -> Iterator[str]:
    """Yield the next steps for a notification or, if --treat acted on its lock, what that means."""
    finding = notification.finding
    if notification.advice:
        yield f"What to do: {notification.advice}."
    if finding and finding.lock and check.remediation:
        from lockdoctor.remediation.messages import describe_action_result, describe_client_impact  # noqa: PLC0415  # only with --treat

        for treated in check.remediation.results_for_lock(finding.lock.lock.name):
            yield f"check --treat acted on it: {describe_action_result(treated)}"
            yield describe_client_impact(treated.target)
            return
    if finding:
        yield from step_texts(finding, check.report)


def step_texts(finding: Finding, report: Report) -> Iterator[str]:
    """
    Yield a finding's holder and code, as far as they are known, and its next steps.

    A command always ends its line, so that it can be pasted.
    """
    block = Block(finding, report)
    yield from (f"{line.label}: {line.text}" for line in (*block.holder, *block.code))
    steps = block.steps
    for step in steps:
        label = f"{step.label} ({step.note}):" if step.note else f"{step.label}:"
        yield " ".join(filter(None, (label, step.text, step.command)))
    user_flags = report.user_flags
    if user_flags.is_portable and user_flags.credentials and any(step.command for step in steps):
        yield f"These commands need {safe(user_flags.credentials)}."
