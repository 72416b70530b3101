"""Render a finding's details as plain lines, for plugin output, mails and webhooks."""

from collections.abc import Iterator, Sequence

from lockdoctor.commands.check.summary import finding_summary
from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.holds import Held, LimitSource
from lockdoctor.core.evidence.keys import SessionsGrew
from lockdoctor.core.evidence.queue import (
    GaveUp,
    GaveUpEarlier,
    NoHandOver,
    WaitCycle,
    Waiters,
)
from lockdoctor.core.evidence.sessions import SessionLeak
from lockdoctor.core.formatting import safe
from lockdoctor.core.locks.leases import hex_id
from lockdoctor.core.model.verdict import LOCK_LEAKS, VerdictKind
from lockdoctor.core.report.findings import Finding
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.block import Block, explain_cycle
from lockdoctor.output.messages.findings import HOW_TO_TELL, finding_context
from lockdoctor.output.messages.steps import Step, line_steps
from lockdoctor.output.rows import MAX_ROWS

_KINDS_WITH_OWN_DESCRIPTION = LOCK_LEAKS | {VerdictKind.DEADLOCK, VerdictKind.BLOCKED_QUEUE}
"""Verdicts with a custom description. Other verdicts are described by quoting their evidence."""
_SUMMARIZED_EVIDENCE = (
    Held,
    LimitSource,
    NoHandOver,
    Waiters,
    GaveUp,
    GaveUpEarlier,
    WaitCycle,
)
"""Evidence types that the description of a leak, deadlock or blocked queue already covers."""


def finding_lines(finding: Finding, report: Report) -> Iterator[str]:
    """Yield a finding with its severity, followed by its evidence and next steps, indented."""
    block = Block(finding, report)
    headline, *evidence = describe_in_full(block)
    # The locks of a cycle have no entries of their own, which would repeat its steps.
    own = (member.finding for member in block.members[:MAX_ROWS])
    evidence += (
        finding_summary(own_finding, report)
        for own_finding in own
        if own_finding.verdict.is_finding
    )
    yield f"{finding.verdict.severity.name}: {headline}"
    yield from (f"  {line}" for line in (*evidence, *block_lines(block), *login_lines(block)))


def describe_in_full(block: Block) -> list[str]:
    """Return a finding's description, followed by its evidence, as lines."""
    return [*block.describe().splitlines(), *_evidence_lines(block.finding, block.report)]


def _evidence_lines(finding: Finding, report: Report) -> Iterator[str]:
    """Yield the affected lease, and any evidence that is not already in the description."""
    verdict = finding.verdict
    holder = finding.lock.lock.holder if finding.lock else None
    # A blocked-queue verdict carries the lease of the first waiter, which is not at fault. Show the
    # holder's lease instead.
    is_blocked = verdict.kind is VerdictKind.BLOCKED_QUEUE
    if holder and holder.has_lease and (is_blocked or verdict.leases == (holder.lease_id,)):
        yield f"The holder's lease is {hex_id(holder.lease_id)}."
    elif len(verdict.leases) == 1 and not is_blocked:
        whose = " (not the holder's)" if holder else ""
        yield f"The affected lease is {hex_id(verdict.leases[0])}{whose}."
    summarized: tuple[type[Evidence], ...] = ()
    if verdict.kind in _KINDS_WITH_OWN_DESCRIPTION:
        summarized = _SUMMARIZED_EVIDENCE
    elif isinstance(leak := verdict.reason, SessionLeak):
        # Both facts count sessions, and two different counts would look like a contradiction.
        summarized = (SessionsGrew,)
        # With neither a rate nor a lock, this evidence only repeats the headline.
        if not (leak.rate_per_s or leak.locks):
            summarized += (SessionLeak,)
    # A verdict without a custom description is described by quoting its reason, so do not repeat
    # the reason here.
    facts = (fact for fact in verdict.evidence if summarized or fact != verdict.reason)
    context = set(finding_context(finding, report))
    sentences = (fact.sentence() for fact in facts if not isinstance(fact, summarized))
    yield from (sentence for sentence in sentences if sentence not in context)


def block_lines(block: Block, steps: Sequence[Step] | None = None) -> list[str]:
    """
    Return the Holder, Code and Fix lines of a finding, followed by its next steps.

    If `steps` is given, it replaces the block's own steps.
    """
    steps = block.steps if steps is None else steps
    # A hold in a cycle that is a finding has a summary of its own.
    unflagged = [member for member in block.members if not member.finding.verdict.is_finding]
    known = line_steps((*explain_cycle(unflagged), *block.holder, *block.code))
    # Once the holder is known, no step says to look first, and the hold may be a healthy job.
    caution = [HOW_TO_TELL] if steps and block.is_log_next else []
    return [*map(format_step, known), *caution, *map(format_step, steps)]


def format_step(step: Step) -> str:
    """Format a step. A command always ends its line, so that it can be pasted."""
    label = f"{step.label} ({step.note}):" if step.note else f"{step.label}:"
    return " ".join(filter(None, (label, step.text, step.command)))


def login_lines(block: Block) -> Iterator[str]:
    """Yield a line that names the etcd credentials needed to run the suggested commands, if any."""
    flags = block.report.user_flags
    if flags.is_portable and flags.credentials and any(step.command for step in block.steps):
        yield f"These commands need {safe(flags.credentials)}."
