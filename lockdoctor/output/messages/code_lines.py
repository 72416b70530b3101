"""The Code and Fix lines: where a lock or a session leaks, and the fix."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Iterator, Sequence

from lockdoctor.analysis.findings import Finding
from lockdoctor.analysis.report import Report
from lockdoctor.evidence.code import CodeDoubt, CodeUndecided, LeakingCode, StillRunning
from lockdoctor.evidence.leads import CodeCallers, CodeLead, SharedSession
from lockdoctor.evidence.processes import (
    MAX_CALL_LENGTH,
    KeptAliveBy,
    OpenerEnded,
    OpenerParked,
)
from lockdoctor.formatting import (
    BRIEF_WIDTH,
    count,
    lock_title,
    safe,
    shorten_middle,
)
from lockdoctor.locks.leases import hex_id
from lockdoctor.model.verdict import LOCK_LEAKS, first_evidence
from lockdoctor.output.messages.clients import (
    HolderLine,
    collect_evidence,
    locks_of_interest,
    merge_clients,
)
from lockdoctor.output.messages.findings import SESSION_LEAKS

CODE, FIX = "Code", "Fix"

MAX_CODE_LINES = 4
"""The most Code lines; JSON has an answer for every finding."""

_Lead = CodeLead | CodeCallers
_Fixable = LeakingCode | CodeLead
_CodeAnswer = LeakingCode | StillRunning | CodeUndecided | _Lead


def code_lines(report: Report) -> list[HolderLine]:
    """Return the Code and Fix lines, or else what the dumps alone show."""
    return [*_abandoned_lease_lines(report), *_answer_lines(report)] or [*_creator_lines(report)]


def _abandoned_lease_lines(report: Report) -> Iterator[HolderLine]:
    """Yield the cause and the fix for leases that etcd's client renews with nobody listening."""
    for client in merge_clients(report):
        if client.local and (leases := client.local.abandoned_leases):
            which = (
                f"lease {hex_id(min(leases))}" if len(leases) == 1 else f"{len(leases):,} leases"
            )
            yield HolderLine(
                CODE,
                f"{client.program} called KeepAlive with WithRequireLeader for {which}. When its"
                " etcd member lost the leader, the client closed the channel but kept renewing.",
            )
            yield HolderLine(
                FIX,
                "when the channel closes, cancel the context or revoke the lease (for a session,"
                f" call Close), then restart {client.program}.",
            )
            return


def _find_code_answers(report: Report) -> Iterator[tuple[Finding, _CodeAnswer]]:
    """Yield each finding that --source has traced, with its main answer, most urgent first."""
    locks = [finding.lock for finding in report.located_findings] or report.lock_groups
    findings = [
        *(Finding(verdict, lock) for lock in locks if lock for verdict in lock.verdicts),
        *(finding for finding in report.located_findings if finding.lock is None),
    ]
    for finding in findings:
        answers = [fact for fact in finding.verdict.evidence if isinstance(fact, _CodeAnswer)]
        # A verdict has a lead only if that says more than its process does.
        for answer in sorted(answers, key=lambda answer: not isinstance(answer, _Lead))[:1]:
            yield finding, answer


def _answer_lines(report: Report) -> Iterator[HolderLine]:
    """Yield one Code line per finding, and its Fix. Findings with one answer share their lines."""
    groups: dict[object, list[tuple[Finding, _CodeAnswer]]] = {}
    for finding, answer in _find_code_answers(report):
        groups.setdefault(_identify(answer), []).append((finding, answer))
    needs_subjects = len(groups) > 1 or bool(groups and locks_of_interest(report)[1:])
    # Leaks first: they are the lines that somebody can act on.
    ranked = sorted(groups.values(), key=lambda group: _rank_answer(group[0][1]))
    for group in ranked[:MAX_CODE_LINES]:
        finding, answer = group[0]
        subject = _name_subject([finding for finding, _ in group]) if needs_subjects else ""
        yield HolderLine(CODE, subject + answer.describe(_format_path) + _doubt(finding, answer))
        if isinstance(answer, _Fixable):
            after_restart = _describe_restart(finding) if group is ranked[0] else ""
            yield HolderLine(FIX, _describe_fix(report, finding, answer) + after_restart)
    if more := len(ranked[MAX_CODE_LINES:]):
        yield HolderLine(CODE, f"{more:,} more: name a lock with `lockdoctor show`.")


def _identify(answer: _CodeAnswer) -> object:
    """Return a key that is equal for answers that name the same function."""
    return (answer.file, answer.function) if isinstance(answer, _Fixable) else answer


def _doubt(finding: Finding, answer: _CodeAnswer) -> str:
    """Return a sentence, with a leading space, on why the process did not confirm a lead."""
    undecided = first_evidence([finding.verdict], CodeUndecided)
    is_shared = first_evidence([finding.verdict], SharedSession) is not None
    if not isinstance(answer, _Lead) or undecided is None or is_shared:
        return ""
    if undecided.why is CodeDoubt.SEVERAL_CALLS:
        return " The function has returned; GODEBUG=tracebackancestors=1 would show which it was."
    doubt = undecided.describe_doubt(_format_path)
    return "" if undecided.why is CodeDoubt.NO_CALL else f" Not confirmed: {doubt}"


def _rank_answer(answer: _CodeAnswer) -> tuple[int, bool]:
    if isinstance(answer, _Fixable):
        return int(answer.may_be_for_life), isinstance(answer, CodeLead)
    return 2, isinstance(answer, CodeCallers) and not answer.callers


def _name_subject(findings: Sequence[Finding]) -> str:
    """Name the findings that a Code line is about, as the start of that line."""
    locks = list(
        {finding.lock.lock.id: finding.lock for finding in findings if finding.lock}.values()
    )
    if not locks:
        return "for the keyless leases, "
    others = f" and {count(len(locks) - 1, 'other lock')}" if locks[1:] else ""
    return f"for {lock_title(locks[0].lock, BRIEF_WIDTH)}{others}, "


def _describe_fix(report: Report, finding: Finding, code: _Fixable) -> str:
    """Say what to change, and which program to restart."""
    leases = set(finding.verdict.leases)
    owners = (client for client in merge_clients(report) if leases & client.leases)
    # An address, which names a dump by default, is nothing that one could restart.
    program = next((client.program for client in owners if ":" not in client.program), None)
    restart = f"restart {program or 'the process'}."
    fix = safe(code.fix[:1].lower() + code.fix[1:])
    change, _, remarks = fix.removesuffix(".").partition(". ")
    condition = "if it is not one, " if code.may_be_for_life and not fix.startswith("if ") else ""
    if remarks and code.add is None:  # the later sentences are part of the change
        return f"{condition}{fix} Then {restart}"
    return f"{condition}{change}, then {restart}" + (f" {remarks}." if remarks else "")


def _describe_restart(finding: Finding) -> str:
    """Return a sentence, with a leading space, on when a restart releases the lock; "" if none."""
    trace = finding.lock.holder_trace if finding.lock else None
    if trace is None or not trace.granted_ttl_s:
        return ""
    return (
        f" The lock stays held for up to {trace.granted_ttl_s}s after that, unless you revoke it."
    )


def _format_path(path: str) -> str:
    """Return a source file's path relative to the current directory, if that still exists."""
    try:
        return safe(os.path.relpath(path))
    except (OSError, ValueError):
        return safe(path)


def _creator_lines(report: Report) -> Iterator[HolderLine]:
    """Yield what dumps alone show of the sessions' creators, and how to learn more."""
    # With --source, each of these findings would have an answer.
    can_trace = any(
        verdict.kind in LOCK_LEAKS | SESSION_LEAKS and first_evidence([verdict], KeptAliveBy)
        for verdict in report.findings
    )
    hint = " Add --source to find the line." if can_trace else ""
    for parked in collect_evidence(report, OpenerParked)[:1]:
        yield HolderLine(
            CODE,
            f"the goroutine that created the session is now parked forever in"
            f" {safe(parked.statement)} ({_format_location(parked.function, parked.place)})."
            f" A deliberate singleton looks the same.{hint}",
        )
        return
    session_counts: Counter[tuple[str, str]] = Counter()
    for exited in collect_evidence(report, OpenerEnded):
        session_counts.update(
            {(site.function, site.place): site.sessions for site in exited.openers}
        )
    for (function, place), _ in session_counts.most_common(1):
        text = "goroutines seen there exited with their sessions still open"
        yield HolderLine(CODE, f"near {_format_location(function, place)}: {text}.{hint}")
        return
    if can_trace:
        yield HolderLine(CODE, "add --source with the directory of its Go source.")


def _format_location(function: str, place: str) -> str:
    """Format a code location as "file:line in package.Function", without the import path."""
    return shorten_middle(safe(f"{place} in {function.rpartition('/')[2]}"), MAX_CALL_LENGTH)
