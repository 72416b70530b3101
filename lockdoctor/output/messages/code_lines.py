"""The State, Code, Stack and Fix lines: what a holder does, where it may leak, and the fix."""

import os
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import get_args

from msgspec.structs import replace

from lockdoctor.core.evidence.code import (
    CodeDoubt,
    CodePlace,
    CodeUndecided,
    CreatorState,
    LeakingCode,
    StillRunning,
)
from lockdoctor.core.evidence.leads import CodeCallers, CodeLead, CodeMentions, Fit, SharedSession
from lockdoctor.core.evidence.process_data import Frame
from lockdoctor.core.evidence.processes import (
    MAX_CALL_LENGTH,
    OpenerEnded,
    OpenerParked,
)
from lockdoctor.core.formatting import (
    count,
    lower_bound,
    safe,
    shorten_middle,
)
from lockdoctor.core.locks.leases import hex_id
from lockdoctor.core.model.verdict import RESTART_COST, SESSION_LEAKS, VerdictKind, first_evidence
from lockdoctor.core.report.code_list import (
    MAX_DETAILED_PLACES,
    MAX_STACK_FRAMES,
    CodeList,
    ListedPlace,
    StackBasis,
    split_places,
)
from lockdoctor.core.report.findings import Finding, LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.clients import (
    HolderLine,
    collect_evidence,
    list_evidence,
    merge_clients,
)
from lockdoctor.output.messages.cycle_stacks import describe_lock_waits, list_lock_waits
from lockdoctor.output.messages.findings import underlying_leak
from lockdoctor.output.messages.holder_facts import (
    describe_holder_in_full,
    describe_holder_state,
    explain_missing_state,
    format_stack,
)
from lockdoctor.output.messages.restart import describe_restart

STATE, CODE, STACK, FIX = "State", "Code", "Stack", "Fix"

HANG_CAUTION = "; a hang keeps the lock"
"""Alone, "release is deferred" reads as an all-clear."""

_NO_CODE = CodeList()
_LEAKED_STATES = (CreatorState.RETURNED, CreatorState.PARKED)

_Lead = CodeLead | CodeCallers | CodeMentions
Fixable = LeakingCode | CodeLead
_CodeAnswer = LeakingCode | StillRunning | CodeUndecided | _Lead
_CODE_ANSWER_TYPES = frozenset(get_args(_CodeAnswer))


def may_have_code(report: Report) -> bool:
    """Return False if no lock can have a Code line, as in a run without --source or a process."""
    types = {*_CODE_ANSWER_TYPES, OpenerParked, OpenerEnded}
    has_input = bool(report.local_processes or report.lock_code or report.processes)
    return has_input or not types.isdisjoint(report.evidence_types)


def state_lines(
    lock: LockReport | None, report: Report, *, in_full: bool = False
) -> list[HolderLine]:
    """Return the line with a holder's fact and stack, or with why its memory showed none."""
    state = lock.holder_state if lock else None
    text = describe_holder_in_full(state) if state and in_full else describe_holder_state(state)
    if lock and not state:
        text = explain_missing_state(lock, has_source=bool(report.source_root))
    elif state and state.is_probable_leak:
        text += " The process can no longer call Unlock. A lock for life looks the same."
    elif state and state.is_possible_hang:
        text += " It may be hung, or waiting for something slow."
    return [HolderLine(STATE, text)] if text else []


def code_lines(finding: Finding, report: Report) -> list[HolderLine]:
    """Return a finding's Code, Stack and Fix lines, from --source or else from goroutine dumps."""
    if abandoned := list(_abandoned_lease_lines(finding, report)):
        return abandoned
    finding = _choose_example(finding, report)
    answer = find_code_answer(finding)
    listed, root = find_code_list(finding, report), report.source_root
    if not listed.places and isinstance(answer, CodeUndecided):
        listed = replace(listed, remark=answer.describe())
    elif listed.places and (doubt := _doubt(finding, listed)):
        listed = replace(listed, remark=doubt)
    state = finding.lock.holder_state if finding.lock else None
    if finding.verdict.kind is VerdictKind.LOST_LOCK or (state and state.is_probable_leak):
        # "A hang keeps the lock" would be false.
        listed = listed.with_places(replace(place, is_deferred=False) for place in listed.places)
    is_in_cycle = finding.lock is not None and finding.lock.cycle is not None
    restart = _describe_restart(finding, report) if listed.fix and not is_in_cycle else ""
    waits = list_lock_waits(finding.lock, listed.places, report) if finding.lock else []
    # This stack is the holder's own, whereas a dump's may be any goroutine's. And a goroutine that
    # still has the lock has not returned early, so the fix is not for this hold.
    if state and state.stack:
        listed, waits = replace(listed, stacks=(), fix=""), []
    if waits:  # a creator that is in Lock would be listed twice
        stacks = (stack for stack in listed.stacks if stack.basis is StackBasis.FUNCTION)
        listed = replace(listed, stacks=tuple(stacks))
    # Other locks, and other functions, share this code. Only a stack shows which hold it leaked.
    is_shared = is_in_cycle or (finding.lock is not None and len(listed.places) > 1)
    is_confirmed = isinstance(answer, LeakingCode) and answer.creator in _LEAKED_STATES
    is_doubtful = is_shared and not is_confirmed
    lines = list_lines(listed, root, restart, is_doubtful=is_doubtful) or list(
        _creator_lines(finding)
    )
    return [*lines, *(HolderLine(STACK, text) for text in describe_lock_waits(waits))]


def find_dump_stack(
    finding: Finding, report: Report
) -> tuple[tuple[Frame, ...], StackBasis | None]:
    """Return the best stack that --pprof has for a lock. One without a basis is in Lock."""
    listed = find_code_list(finding, report)
    waits = list_lock_waits(finding.lock, listed.places, report) if finding.lock else []
    for stack in listed.stacks:
        if stack.basis is StackBasis.FUNCTION or not waits:
            return tuple(map(_to_frame, stack.frames)), stack.basis
    return (tuple(waits[0].frames) if waits else ()), None


def find_code_list(finding: Finding, report: Report) -> CodeList:
    """Return the places in --source for a finding's lock, or for its leaked sessions."""
    finding = _choose_example(finding, report)
    if finding.lock:
        return report.lock_code.get(finding.lock.lock.id, _NO_CODE)
    return report.session_code if finding.verdict.kind in SESSION_LEAKS else _NO_CODE


def _choose_example(finding: Finding, report: Report) -> Finding:
    """Return a pile-up's oldest lock, whose code stands for all; any other finding as it is."""
    if finding.verdict.kind is VerdictKind.LOCK_PILE_UP and report.lock_code:
        for lock in report.all_locks:
            if lock.lock.holder and lock.lock.holder.key == finding.verdict.key:
                return underlying_leak(Finding(lock.verdict, lock))
    return finding


def list_lines(
    listed: CodeList, root: str, restart: str = "", *, is_doubtful: bool = False
) -> list[HolderLine]:
    """
    Return the lines for a list of places.

    Args:
        root: The directory of --source.
        restart: Sentences to put after the fix, with a leading space.
        is_doubtful: Whether to word the fix as a condition, because the hold may be healthy.
    """
    shown, hidden = split_places(listed.places, MAX_DETAILED_PLACES)
    places = [replace(place, file=format_path(place.file, root)) for place in shown]
    for index in [index for index, place in enumerate(places) if place.is_deferred][:1]:
        places[index] = replace(places[index], fact=places[index].fact + HANG_CAUTION)
    remark = listed.remark
    rows = (" ".join(filter(None, format_place(place))) for place in places)
    text = "\n".join(filter(None, [*rows, count_places(hidden), remark]))
    lines = [HolderLine(CODE, text, places=(*places, *hidden), remark=remark)] if text else []
    lines += _stack_lines(listed)
    if listed.fix:
        where = f"in {listed.fixed_function}, " if len(listed.places) > 1 else ""
        if is_doubtful and not listed.fix.startswith("if "):  # two conditions read as a riddle
            where = f"if it leaked in {listed.fixed_function}, "
        lines.append(HolderLine(FIX, safe(where + listed.fix) + restart))
    return lines


def _stack_lines(listed: CodeList) -> Iterator[HolderLine]:
    """Yield a line for each stack, with its wait. The last one has the caution for all."""
    for stack in listed.stacks:
        rows = [format_stack(list(map(_to_frame, stack.frames[:MAX_STACK_FRAMES])))]
        if stack.goroutine_count > 1:
            waited = f", and one has waited for {lower_bound(stack.wait.at_least_s)}"
            here = f"{stack.goroutine_count:,} goroutines are here"
            rows.append(f"{here}{waited if stack.wait.at_least_s else ''}.")
        elif stack.wait.at_least_s:
            waited = f"{lower_bound(stack.wait.at_least_s)} ({safe(stack.wait.reason)})"
            rows.append(f"It has waited there for {waited}. A healthy job can wait as long.")
        if stack is listed.stacks[-1]:
            rows.append(_qualify_stacks(listed))
        yield HolderLine(STACK, "\n".join(filter(None, rows)))


def _qualify_stacks(listed: CodeList) -> str:
    """Say that the stacks need not be the holder's; "" if they are."""
    if listed.stacks[0].basis is StackBasis.CREATOR:
        return "This goroutine created the session, but other code may be using the lock."
    if listed.stacks[0].basis is StackBasis.OWN:
        return ""
    if len(listed.stacks) <= 1:
        subject = "Each" if listed.stacks[0].goroutine_count > 1 else "This goroutine"
        return f"{subject} may be working on another lock."
    more = f"{count(listed.hidden_stacks, 'more stack')}. " if listed.hidden_stacks else ""
    return f"{more}These goroutines may be working on other locks."


def format_place(place: ListedPlace) -> tuple[str, str, str]:
    """Return a place's FILE:LINE, function and fact, safe to print."""
    return f"{safe(place.file)}:{place.line}", safe(place.function), safe(place.fact)


def count_places(places: Sequence[ListedPlace]) -> str:
    """Count the places that a list has no room for; "" if there are none."""
    if not places:
        return ""
    text = count(len(places), "more place")
    if all(place.is_deferred for place in places):
        text += ", which defer their release" if len(places) > 1 else ", which defers its release"
    return text


def _to_frame(place: CodePlace) -> Frame:
    # A frame's function starts with its package. Without one, `run.func1` would lose `run`.
    return Frame(f"main.{place.function}", f"{place.file.rpartition('/')[2]}:{place.line}")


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


def _doubt(finding: Finding, listed: CodeList) -> str:
    """Say why the holder's process confirmed none of the places; "" if that does not help."""
    undecided = first_evidence([finding.verdict], CodeUndecided)
    # The stack of the session's creator says more. Any other goroutine confirms nothing.
    if undecided is None or any(stack.basis is not StackBasis.FUNCTION for stack in listed.stacks):
        return ""
    if undecided.why is CodeDoubt.OTHER_SOURCE:
        return f"Not confirmed: {undecided.describe_doubt()}"
    if finding.lock and finding.lock.holder_state:  # memory has said what a dump could not
        return ""
    if undecided.why is CodeDoubt.NO_CALL or first_evidence([finding.verdict], SharedSession):
        return ""
    if undecided.why is CodeDoubt.SEVERAL_CALLS:
        return "The function has returned; GODEBUG=tracebackancestors=1 would show which it was."
    if undecided.why is CodeDoubt.HANDED_ON:
        # That is true of every program with a lock helper, so it matters only before a fix.
        return "Not confirmed: other code may be using the session." if listed.fix else ""
    return f"Not confirmed: {undecided.describe_doubt()}"


def _describe_restart(finding: Finding, report: Report) -> str:
    """Return the sentences, with a leading space, that follow a fix."""
    if finding.verdict.kind in SESSION_LEAKS and report.leaked_sessions:
        return ""  # a step ends the sessions without a restart
    return f" {describe_restart(finding, report)}"


def format_path(path: str, root: str) -> str:
    """Return a path relative to the current directory, or to `root` if that would need `../`."""
    try:
        relative = os.path.relpath(path)
        return os.path.relpath(path, root) if relative.startswith("../") else relative
    except OSError, ValueError:  # the current directory has been deleted
        return path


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
