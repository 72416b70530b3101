"""The Code and Fix lines: where a lock or a session leaks, and the fix."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Iterator
from typing import get_args

from lockdoctor.core.evidence.code import (
    CodeDoubt,
    CodeUndecided,
    CreatorState,
    LeakingCode,
    StillRunning,
)
from lockdoctor.core.evidence.leads import CodeCallers, CodeLead, CodeMentions, Fit, SharedSession
from lockdoctor.core.evidence.processes import (
    MAX_CALL_LENGTH,
    OpenerEnded,
    OpenerParked,
)
from lockdoctor.core.formatting import (
    safe,
    shorten_middle,
)
from lockdoctor.core.locks.leases import hex_id
from lockdoctor.core.model.verdict import RESTART_COST, first_evidence
from lockdoctor.core.report.findings import Finding
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.clients import (
    HolderLine,
    collect_evidence,
    list_evidence,
    merge_clients,
)

CODE, FIX = "Code", "Fix"

_Lead = CodeLead | CodeCallers | CodeMentions
Fixable = LeakingCode | CodeLead
_CodeAnswer = LeakingCode | StillRunning | CodeUndecided | _Lead
_CODE_ANSWER_TYPES = frozenset(get_args(_CodeAnswer))


def may_have_code(report: Report) -> bool:
    """Return False if no lock can have a Code line, as in a run without --source or a process."""
    types = {*_CODE_ANSWER_TYPES, OpenerParked, OpenerEnded}
    return bool(report.local_processes) or not types.isdisjoint(report.evidence_types)


def code_lines(finding: Finding, report: Report, *, is_brief: bool = False) -> list[HolderLine]:
    """Return a finding's Code and Fix lines, from --source or else from goroutine dumps."""
    if abandoned := list(_abandoned_lease_lines(finding, report)):
        return abandoned
    answer = find_code_answer(finding)
    if answer is None:
        return list(_creator_lines(finding))
    # A call whose lock name is not a constant could match any lock, so also list the source lines
    # that mention this lock's name.
    mentions = (fact for fact in collect_evidence(finding, CodeMentions) if fact is not answer)
    also = "".join(f" {fact.describe(_format_path)}" for fact in mentions)
    code = answer.describe(_format_path) + _doubt(finding, answer, is_brief=is_brief) + also
    if not isinstance(answer, Fixable):
        return [HolderLine(CODE, code)]
    fix = safe(answer.fix[:1].lower() + answer.fix[1:])
    if answer.may_be_for_life and not fix.startswith("if "):
        fix = f"if it is not one, {fix}"
    if not is_brief:
        fix += _describe_restart(finding, report)
    return [HolderLine(CODE, code), HolderLine(FIX, fix)]


def locate_leak(finding: Finding) -> str:
    """Return the file and line that can leak a finding's lock; "" if --source names none."""
    answer = find_code_answer(finding)
    if not isinstance(answer, Fixable):
        return ""
    place = answer.helper[0] if isinstance(answer, CodeLead) and answer.helper else answer
    return f"{_format_path(place.file)}:{place.line}"


def locate_mentions(finding: Finding) -> str:
    """Return the lines that mention a lock's name, if --source found nothing better; else ""."""
    answer = find_code_answer(finding)
    places = answer.places if isinstance(answer, CodeMentions) else ()
    return ", ".join(f"{_format_path(place.file)}:{place.line}" for place in places)


def find_code_answer(finding: Finding) -> _CodeAnswer | None:
    """Return what --source shows about a finding; None if it was not used."""
    # This runs several times for each of thousands of findings, and `isinstance` with a long union
    # is slow. Checking the types first saves 3% of `python -m tests.benchmarks.jobs renewed`.
    if _CODE_ANSWER_TYPES.isdisjoint(map(type, list_evidence(finding))):
        return None
    answers = (fact for fact in list_evidence(finding) if isinstance(fact, _CodeAnswer))
    # Prefer a lead, which is a call that was found from the source alone. A verdict has a lead only
    # if it adds to what the holder's process showed.
    return min(answers, key=lambda answer: not isinstance(answer, _Lead), default=None)


def names_line(finding: Finding) -> bool:
    """Return whether --source found at least one line of code for a finding."""
    answer = find_code_answer(finding)
    if isinstance(answer, CodeMentions):
        return bool(answer.places)
    return answer is not None and not isinstance(answer, CodeUndecided)


def names_leaking_line(finding: Finding) -> bool:
    """Return whether the source shows a leak, and nothing suggests that the hold is intentional."""
    answer = find_code_answer(finding)
    if isinstance(answer, CodeLead):
        return answer.fit is not Fit.POSSIBLE_NAME and not answer.may_be_for_life
    if isinstance(answer, LeakingCode):
        return answer.creator is not CreatorState.INSIDE and not answer.may_be_for_life
    return False


def _abandoned_lease_lines(finding: Finding, report: Report) -> Iterator[HolderLine]:
    """
    Yield the cause and fix for leases that stay alive after their keepalive channel is closed.

    With WithRequireLeader, the Go client closes the keepalive channel when its member loses the
    leader. The application assumes that the lease is lost, but the client keeps it alive.
    """
    for client in merge_clients(report):
        abandoned = client.local.abandoned_leases if client.local else frozenset()
        if leases := abandoned.intersection(finding.verdict.leases):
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
                f" call Close), then restart {client.program}, {RESTART_COST}.",
            )
            return


def _doubt(finding: Finding, answer: _CodeAnswer, *, is_brief: bool) -> str:
    """Return a sentence, with a leading space, on why the process did not confirm a lead's call."""
    undecided = first_evidence([finding.verdict], CodeUndecided)
    is_shared = first_evidence([finding.verdict], SharedSession) is not None
    if not isinstance(answer, CodeLead | CodeCallers) or undecided is None or is_shared:
        return ""
    if is_brief and undecided.why is CodeDoubt.NO_STACK:
        return ""  # without --pprof, this is true of every Go process
    if undecided.why is CodeDoubt.SEVERAL_CALLS:
        return " The function has returned; GODEBUG=tracebackancestors=1 would show which it was."
    doubt = undecided.describe_doubt(_format_path)
    return "" if undecided.why is CodeDoubt.NO_CALL else f" Not confirmed: {doubt}"


def _describe_restart(finding: Finding, report: Report) -> str:
    """Return sentences, with a leading space, on what to restart and when the lock will expire."""
    leases = set(finding.verdict.leases)
    owners = (client for client in merge_clients(report) if leases & client.leases)
    # By default a dump is named after its address, and "restart host:6060" would make no sense.
    program = next((client.program for client in owners if ":" not in client.program), None)
    text = f" Then restart {program or 'the process'}, {RESTART_COST}."
    trace = finding.lock.holder_trace if finding.lock else None
    if trace and trace.granted_ttl_s:
        text += f" The lock expires within {trace.granted_ttl_s}s of that."
    return text


def _format_path(path: str) -> str:
    """Return a path relative to the current directory, or unchanged if that is not possible."""
    try:
        return safe(os.path.relpath(path))
    except (OSError, ValueError):
        return safe(path)


def _creator_lines(finding: Finding) -> Iterator[HolderLine]:
    """Yield a Code line on the goroutines that created the sessions, based on dumps alone."""
    for parked in collect_evidence(finding, OpenerParked)[:1]:
        yield HolderLine(
            CODE,
            f"the goroutine that created the session is now parked forever in"
            f" {safe(parked.statement)} ({_format_location(parked.function, parked.place)})."
            f" A deliberate singleton looks the same.",
        )
        return
    if not (ended := collect_evidence(finding, OpenerEnded)):
        return
    session_counts: Counter[tuple[str, str]] = Counter()
    for exited in ended:
        session_counts.update(
            {(site.function, site.place): site.sessions for site in exited.openers}
        )
    for (function, place), _ in session_counts.most_common(1):
        text = "goroutines seen there exited with their sessions still open"
        yield HolderLine(CODE, f"near {_format_location(function, place)}: {text}.")


def _format_location(function: str, place: str) -> str:
    """Format a code location as "file:line in package.Function", without the import path."""
    return shorten_middle(safe(f"{place} in {function.rpartition('/')[2]}"), MAX_CALL_LENGTH)
