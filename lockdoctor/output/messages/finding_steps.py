"""
Choose the next steps for one finding.

A finding's own verdict determines its `Situation`, and `_ACTIONS` lists the steps for each one.
Other findings are not considered, so a lock gets the same advice whatever else is in the cluster.
"""

import math
from collections.abc import Callable, Iterable, Mapping, Sequence

from lockdoctor.core.evidence.code import StillRunning
from lockdoctor.core.evidence.holds import FreedBefore, MovesByExpiry
from lockdoctor.core.formatting import format_future_time
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.hand_made import has_leader_word
from lockdoctor.core.locks.locks import CONTENDED_KINDS, Kind, Lock
from lockdoctor.core.model.verdict import (
    END_LEAKED_SESSIONS,
    LOCK_LEAKS,
    STUCK_VERDICTS,
    Confidence,
    Verdict,
    VerdictKind,
    first_evidence,
)
from lockdoctor.core.report.findings import (
    CyclePart,
    Finding,
    LockReport,
    count_covered_locks,
    find_busiest_lock,
)
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages import suggested_commands as commands
from lockdoctor.output.messages.code_lines import find_code_list
from lockdoctor.output.messages.findings import (
    find_own_finding,
    underlying_leak,
)
from lockdoctor.output.messages.holder import (
    are_sessions_traced,
    is_holder_known,
)
from lockdoctor.output.messages.keyless_leases import advise_on_sessions
from lockdoctor.output.messages.remedies import remedy_text
from lockdoctor.output.messages.search_steps import find_process, look_closer
from lockdoctor.output.messages.situations import (
    PROVEN,
    RELEASABLE,
    UNPROVEN,
    Situation,
    classify_finding,
)
from lockdoctor.output.messages.steps import (
    INSPECT,
    MAX_STEP_CHARS,
    Purpose,
    Step,
    is_short,
    list_repeated_prefixes,
)
from lockdoctor.output.messages.suggested_commands import Flags
from lockdoctor.output.status import verdict_status
lazy from lockdoctor.core.write_policy.queued_key import is_asked_by_prefix  # only for a step

MAX_PIDS = 40
"""More would not fit in MAX_STEP_CHARS. The next scan names the other processes."""

NEEDS_NO_SEARCH = frozenset({Situation.HOLDER_EXITED, Situation.MAY_BE_WAITING, Situation.OTHER})
"""The situations in which the holder's process would explain nothing."""

_FREED_VERDICTS = LOCK_LEAKS | {VerdictKind.ETERNAL_LOCK, VerdictKind.SELF_DEADLOCK}
"""With any other verdict, such as a late renewal, the holder may well be working."""

_FIX_ORDER = Step(
    "After a deadlock", text="acquire locks in the same order everywhere.", purpose=Purpose.FIX
)


def finding_steps(finding: Finding, report: Report) -> list[Step]:
    """Return the steps for a finding outside a cycle: those that look, then those that act."""
    situation, finding = classify_finding(finding), underlying_leak(finding)
    if situation is Situation.SESSION_LEAK:
        steps = _list_session_steps(finding, report)
    else:
        steps = [] if situation in NEEDS_NO_SEARCH else look_closer([finding], report)
    steps += filter(None, (build(finding, report) for build in _ACTIONS[situation]))
    return list(filter(is_short, steps))


def list_cycle_steps(locks: Sequence[LockReport], cycle: CyclePart, report: Report) -> list[Step]:
    """
    Return the steps for one lock of a cycle, or one set of steps for several.

    Nothing in etcd tells a deadlock from a leak and a job on shared sessions. They need opposite
    writes: a deadlock ends when a session's Lock fails, whereas a leak only lacks its Unlock. So
    the step is a plain `revoke`, which asks the user which it is.
    """
    findings = list(map(find_own_finding, locks))
    if len(locks) > 1:
        free = ask_about_each(locks, report, commands.list_cycle_prefixes(cycle))
    else:
        free = None if locks[0].is_running_job else release_step(findings[0], report)
        # An old leak reads like a job on a first run, so say when it will be over its limit.
        if free is None and locks[0].held_s < (locks[0].max_hold_s or 0.0):
            free = scan_at_limit(findings[0], report)
    steps = [*look_closer(findings, report), free, _FIX_ORDER]
    if not all(lock.cycle and lock.cycle.is_within_own_limit for lock in locks):
        # Only a scan of all its locks sees a cycle. `show` also scans the sessions' registrations,
        # which `init` must not ask about.
        scanned, user_flags = sorted(set(cycle.locks.values())), report.user_flags
        command = commands.init_command(scanned, user_flags.for_several_locks())
        steps.append(Step("If one is healthy", command, "asks about each"))
    return [step for step in steps if step and is_short(step)]


def _list_session_steps(finding: Finding, report: Report) -> list[Step]:
    """Return the search for a session leak's process, and the steps that examine and end it."""
    # A dump or a capture names the process too, but `revoke` needs its PID.
    is_found = report.local_processes is not None and is_holder_known(finding, report)
    ends = end_sessions(report)
    search = [] if ends or is_found else trace_sessions(report)
    return [*search, *look_closer([finding], report), *ends]


def trace_sessions(report: Report) -> list[Step]:
    """Return the search for the keyless leases' processes, unless all of them were found."""
    return [] if are_sessions_traced(report) else [find_process(report)]


def end_sessions(report: Report) -> list[Step]:
    """
    Return one `revoke` for all the processes that have dropped several sessions, if there are any.

    Keyless leases belong to no prefix. Without --pid, `revoke` could end another service's idle
    session, so no step suggests that.
    """
    user_flags, prefixes = report.user_flags.for_several_locks(), list_repeated_prefixes(report)
    note = "on the scanned host, as root" if user_flags.is_portable else "asks"
    pids = list(map(str, report.leaked_sessions))[:MAX_PIDS]
    flags: Flags = {"--sessions": True, "--pid": pids}
    command = commands.revoke_command(user_flags, flags=flags, prefixes=prefixes)
    return [Step("End leaked sessions", command, note, purpose=Purpose.REVOKE)] if pids else []


def release_step(finding: Finding, report: Report) -> Step | None:
    """Return the `lockdoctor revoke` step that frees a finding's lock alone, if that is safe."""
    verdict, lock = underlying_leak(finding)
    if lock is None:
        return None
    if lock.is_not_kept_alive and not (lock.leak or finding.cycle):
        return _free_now(finding, report)
    if finding.may_be_data or not (finding.cycle or finding.verdict.kind in _FREED_VERDICTS):
        return None
    if verdict.kind is VerdictKind.SELF_DEADLOCK:
        return _break_self_deadlock(verdict, lock, report)
    command = _name_in_revoke(lock, report, verdict)
    if command is None or len(command) > MAX_STEP_CHARS:
        return None
    label, note = "Free the lock", "asks first"
    # A hold may be late only because it waited for a lock. In a cycle, `revoke` asks which it is.
    if finding.cycle or any(lock.lock.name in cycle for cycle in report.session_waits.retry_cycles):
        label = "If it has leaked or is deadlocked"
    elif classify_finding(finding) in UNPROVEN or lock.has_waited:
        label = "If it has leaked"
    if lock.leaks_sessions or first_evidence([verdict], FreedBefore):
        note = "the next holder may leak too"
    if (running := first_evidence([verdict], StillRunning)) and not running.parked_in:
        note = "only if it is hung"
    return Step(label, command, note, purpose=Purpose.REVOKE)


def _break_self_deadlock(verdict: Verdict, lock: LockReport, report: Report) -> Step:
    """Suggest revoking the session that waits behind its own key."""
    # If only the held key were deleted, the pending Lock call would succeed, and the client would
    # continue as if it held both locks.
    lease_id, flags = verdict.leases[0], {"--how": Action.REVOKE.value}
    trace = lock.traces.get(lease_id)
    # If this user cannot list the lease's keys, `revoke` must search the prefix for them.
    prefixes = [] if trace and trace.attached_keys else [lock.prefix]
    user_flags = report.user_flags.for_several_locks()
    command = commands.revoke_command(user_flags, [lease_id], flags, prefixes=prefixes)
    return Step("Break it", command, "asks first", purpose=Purpose.REVOKE)


def _name_in_revoke(lock: LockReport, report: Report, verdict: Verdict | None = None) -> str | None:
    return commands.release_command(lock, report.user_flags, verdict, report.notes)


def is_offered(lock: LockReport, report: Report) -> bool:
    """Return whether a `revoke` of the lock's prefix would ask about it, and is good advice."""
    # In a queue that moves only by expiry, the next holder would block it just the same.
    is_futile = isinstance(lock.verdict.reason, MovesByExpiry) or commands.is_rewritten_often(lock)
    # A long TTL alone is no reason to free a lock.
    is_stuck = lock.is_not_kept_alive or any(
        verdict.kind in STUCK_VERDICTS for verdict in lock.verdicts
    )
    return (
        is_stuck
        and not (is_futile or lock.is_presumed_leader)
        and is_asked_by_prefix(lock, report.notes)
    )


def ask_about_each(
    locks: Iterable[LockReport], report: Report, prefixes: Sequence[bytes]
) -> Step | None:
    """Return the `revoke` of some prefixes; None if it would ask about none of these locks."""
    if not any(is_offered(lock, report) for lock in locks):
        return None
    user_flags = report.user_flags.for_several_locks()
    flags = dict(commands.repeat_search(user_flags))
    if user_flags.is_portable:
        # Without this history, nothing proves a hold's age, and a limit would excuse every hold.
        flags |= {"--max-hold": None, "--critical-hold": None}
    # It also asks about a suspect that is not a finding yet.
    asked = (group for group in report.recognized_groups if group.has_finding or group.leak)
    command = commands.revoke_command(
        user_flags, (), flags, prefixes=prefixes, count=count_covered_locks(asked)
    )
    return Step("Free what is stuck", command, "asks", purpose=Purpose.REVOKE)


def _free_now(finding: Finding, report: Report) -> Step | None:
    """
    Suggest freeing a lock now instead of waiting for its lease to expire.

    This is suggested only if the client has exited, or used to send keepalives and has stopped.
    """
    lock = finding.lock
    trace = lock.holder_trace if lock and lock.lock.kind in CONTENDED_KINDS else None
    if lock is None or trace is None or not (trace.has_client_exited or trace.renewals):
        return None
    command = _name_in_revoke(lock, report)
    note = "" if trace.has_client_exited else "only if its holder has stopped"
    return Step("Free it now", command, note, purpose=Purpose.REVOKE) if command else None


def _free_unrenewed(finding: Finding, report: Report) -> Step | None:
    """Suggest freeing a lock whose keepalives have stopped, or that blocks a queue without any."""
    lock = finding.lock
    if step := _free_now(finding, report):
        return step
    if lock is None or finding.verdict.kind is not VerdictKind.BLOCKED_QUEUE:
        return None
    if command := _name_in_revoke(lock, report):
        # With a TTL of a day, a live holder sends no keepalive for hours either.
        return Step("If its process is gone", command, "asks first", purpose=Purpose.REVOKE)
    return None


def stopped_holder_steps(report: Report) -> list[Step]:
    """Return the step that frees the most contended lock among those with an expiring lease."""
    # An expiring lock is not a finding. It is worth a step only if its process has exited, it
    # blocks other clients, or it is the only lock in the report.
    stopped = (
        lock
        for lock in report.recognized_groups
        if lock.verdict.kind is VerdictKind.EXPIRING and lock.is_not_kept_alive
        if lock.has_holder_exited or lock.is_blocking or report.lock_count == 1
    )
    lock = find_busiest_lock(stopped)
    step = _free_now(Finding(lock.verdict, lock), report) if lock else None
    return [step] if step and is_short(step) else []


def healthy_step(finding: Finding, report: Report) -> Step | None:
    """Return the `init` step, which stops the warnings for a lock that is actually healthy."""
    if finding.lock is None:
        return None
    command = commands.init_command([commands.lock_prefix(finding.lock.lock)], report.user_flags)
    return Step("If it is healthy", command, "to stop its warning")


def _give_own_limit(finding: Finding, report: Report) -> Step | None:
    """Suggest `init` if the only proof is a limit for many locks, which may not fit this one."""
    lock = finding.lock
    if lock is None or not lock.has_shared_limit or lock.has_own_proof:
        return None
    return healthy_step(finding, report)


def _declare(finding: Finding, report: Report) -> Step | None:
    step = healthy_step(finding, report)
    return (
        step._replace(label="Declare it", note="a leader, or a job with a limit") if step else None
    )


def unknown_key_step(lock: Lock, report: Report, subject: str = "it") -> Step:
    """Return the step that classifies a single leased key of unknown kind, by using --kind."""
    kind, noun = (Kind.ELECTION, "leader") if has_leader_word(lock.name) else (Kind.LOCK, "lock")
    command = commands.show_command(lock, report.user_flags, {"--kind": kind.value})
    return Step(f"If {subject} is a {noun}", command)


def find_limit_time(locks: Iterable[LockReport], report: Report) -> float | None:
    """Return when all these holds will be proven over their limits; None without a history."""
    left_s = [lock.max_hold_s - lock.held_s for lock in locks if lock.max_hold_s is not None]
    if not left_s or report.past_runs is None:
        return None
    return math.ceil(report.ended_at + max(left_s))


def scan_at_limit(finding: Finding, report: Report) -> Step | None:
    """Return the step that says when to scan again: once the hold is over its limit."""
    lock = finding.lock
    if not (lock and lock.held_s and (decided_at := find_limit_time([lock], report))):
        return None
    label = f"Look again after {format_future_time(decided_at, report.ended_at)}"
    return Step(
        label, commands.show_command(lock.lock, report.user_flags), "it is then over the limit"
    )


def inspect_step(finding: Finding, report: Report) -> Step:
    """Return the step that shows more about a finding."""
    if finding.lock is None or finding.lock.lock.holder is None:
        status = verdict_status(finding.verdict)
        return Step("Learn more", f"{report.user_flags.program} explain {status}")
    command = commands.show_command(finding.lock.lock, report.user_flags)
    return Step(INSPECT, command, purpose=Purpose.INSPECT)


def _stop_rewriter(finding: Finding, _: Report) -> Step | None:
    """Say how to free a lock whose key changes too often for a `revoke`."""
    if finding.lock is None or not commands.is_rewritten_often(finding.lock):
        return None
    text = "stop its process, which keeps rewriting the key. That ends its other work too."
    return Step("Free the lock", text=text)


def _inspect_reader(finding: Finding, report: Report) -> Step | None:
    """Suggest `show` for the reader that blocks a writer, which `revoke` would refuse to free."""
    wait = finding.lock.waits_for if finding.lock else None
    if wait is None or not wait.is_for_reader or not commands.is_nameable(wait.lock):
        return None
    return Step("Inspect the reader", commands.show_name_command(wait.lock, report.user_flags))


def advice_step(finding: Finding, _: Report) -> Step:
    """Return the "What to do" step, which contains the advice for a finding's verdict."""
    return Step("What to do", text=remedy_text(finding.verdict.remedy, finding.verdict.lock))


def _close_sessions(finding: Finding, report: Report) -> Step | None:
    """Say how to fix a session leak, unless --source already provides a Fix line."""
    if find_code_list(finding, report).fix:
        return None
    text = "close every session."
    if not (report.leaked_sessions or advise_on_sessions(finding.verdict, report)):
        text += f" {END_LEAKED_SESSIONS}"
    if finding.verdict.confidence is Confidence.POSSIBLE:
        text += " For a pool, raise pile_up at the top of lockdoctor.toml."
    return Step("Fix", text=text, purpose=Purpose.FIX)


def _advise_on_sessions(finding: Finding, report: Report) -> Step | None:
    text = advise_on_sessions(finding.verdict, report)
    return Step("What to do", text=text) if text else None


_FREE = (_inspect_reader, _stop_rewriter, release_step)

_ACTIONS: Mapping[Situation, Sequence[Callable[[Finding, Report], Step | None]]] = {
    **dict.fromkeys(RELEASABLE, (*_FREE, healthy_step)),
    **dict.fromkeys(PROVEN, (*_FREE, _give_own_limit)),
    Situation.HOLDER_EXITED: (_free_now,),
    Situation.NOT_KEPT_ALIVE: (_free_unrenewed, advice_step),
    Situation.PRESUMED_LEADER: (_declare,),
    Situation.MAY_BE_WAITING: (),
    Situation.BEFORE_LIMIT: (_inspect_reader, scan_at_limit),
    Situation.SLOW_HOLDER: (advice_step,),
    Situation.SESSION_LEAK: (_advise_on_sessions, _close_sessions),
    Situation.OTHER: (advice_step, release_step, inspect_step),
}
"""The steps for each situation, in order. A step that does not apply returns None."""
