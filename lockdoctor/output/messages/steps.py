"""
Choose the next steps for one finding.

A finding's own verdict determines its `Situation`, and `_STEPS` lists the steps for each situation.
Other findings are not considered, so a lock gets the same advice whatever else is in the cluster.
"""

import enum
import math
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import dropwhile
from typing import NamedTuple

from lockdoctor.core.evidence.code import LeakingCode, StillRunning
from lockdoctor.core.evidence.coverage import Privilege
from lockdoctor.core.evidence.holds import FreedBefore
from lockdoctor.core.evidence.processes import KeptAliveBy
from lockdoctor.core.formatting import format_future_time
from lockdoctor.core.locks.hand_made import has_leader_word
from lockdoctor.core.locks.locks import CONTENDED_KINDS, Kind, Lock
from lockdoctor.core.model.verdict import (
    END_LEAKED_SESSIONS,
    Confidence,
    VerdictKind,
    first_evidence,
)
from lockdoctor.core.report.findings import Finding, LockReport, find_busiest_lock
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages import suggested_commands as commands
from lockdoctor.output.messages.candidates import find_missing_privilege, has_only_old_replies
from lockdoctor.output.messages.clients import HolderLine, collect_evidence
from lockdoctor.output.messages.code_lines import find_code_answer, find_code_list
from lockdoctor.output.messages.finding_commands import suggest_commands
from lockdoctor.output.messages.findings import (
    brief_title,
    find_leaking_lease,
    underlying_leak,
)
from lockdoctor.output.messages.holder import (
    are_sessions_traced,
    has_dropped_sessions,
    is_holder_known,
    list_leaking_pids,
    name_lease_holder,
)
from lockdoctor.output.messages.release_steps import (
    GroupRelease,
    ask_about_each,
    list_repeated_prefixes,
    release_group,
    release_stopped_session,
)
from lockdoctor.output.messages.remedies import remedy_text
from lockdoctor.output.messages.situations import (
    RELEASABLE,
    Situation,
    classify_finding,
    has_waited,
    is_unproven,
)
from lockdoctor.output.messages.suggested_commands import Flags
from lockdoctor.output.status import SUSPECT, headline_status, verdict_status

MAX_STEP_CHARS = 1000
"""Longer commands are omitted. A monitoring system could truncate one and change its meaning."""

MAX_OWN_STEPS = 6
"""If more holds may be healthy, they share one step, which asks about each."""

MAX_PIDS = 40
"""More would not fit in MAX_STEP_CHARS. The next scan names the other processes."""

DEFAULT_WINDOW_S = 60

INSPECT = "Inspect it"
FIND_PROCESS = "Find the process"
ASKS_EACH = "asks about each"
ON_EACH_HOST = "as root, on each host"

_TLS_FLAG = re.compile(r"--(cacert|cert|insecure-)")


class Purpose(enum.Enum):
    """What a step is for. Code selects steps by this, since a label is only wording."""

    REVOKE = enum.auto()
    DECLARE = enum.auto()
    """Run `init`, in case the lock is healthy."""
    INSPECT = enum.auto()
    """Run `show` on the finding's own lock."""
    FIND_CODE = enum.auto()
    """Run a command with --source."""
    FIX = enum.auto()
    OTHER = enum.auto()


class Step(NamedTuple):
    """
    One suggested next step: a label with a command or a sentence.

    All its texts are safe to print.
    """

    label: str
    """The label, without a trailing colon."""
    command: str = ""
    """A shell command. It is never wrapped, so that it can be pasted as is."""
    note: str = ""
    """A short remark on the command, without parentheses."""
    text: str = ""
    purpose: Purpose = Purpose.OTHER

    @property
    def is_revoke(self) -> bool:
        return self.purpose is Purpose.REVOKE


def finding_steps(finding: Finding, report: Report) -> list[Step]:
    """Return up to four steps for a finding."""
    situation = classify_finding(finding)
    steps = [build(underlying_leak(finding), report) for build in _STEPS[situation]]
    if situation is Situation.SESSION_LEAK:
        steps[:0] = _list_session_steps(finding, report)
    return [step for step in steps if step and is_short(step)]


def line_steps(lines: Iterable[HolderLine]) -> list[Step]:
    """Convert Holder, Code and Fix lines to steps, so that they align with the other steps."""
    return [
        Step(line.label, line.text) if line.is_command else Step(line.label, text=line.text)
        for line in lines
    ]


def is_short(step: Step) -> bool:
    """Return whether a step's command is short enough to print."""
    return len(step.command) <= MAX_STEP_CHARS


def find_holder(finding: Finding, report: Report, *, for_all: bool = False) -> Step | None:
    """
    Suggest how to find the holder's process or its code, whichever is still unknown.

    Args:
        for_all: Suggest a scan instead of `show`, to find the holders of the other locks too.
    """
    lock, user_flags = finding.lock, report.user_flags
    answer = find_code_answer(finding)
    if lock is None or lock.lock.holder is None or isinstance(answer, LeakingCode):
        return None

    def build(flags: Flags) -> str:
        if for_all:
            return rescan_command(report, flags)
        return commands.show_command(lock.lock, user_flags, flags)

    is_here = user_flags.is_in_project and not user_flags.is_portable
    lease_id = lock.lock.holder.lease_id
    if is_holder_known(finding, report):
        if answer or not (is_here or name_lease_holder(report, lease_id)):
            return None
        is_go = collect_evidence(finding, KeptAliveBy) and not for_all  # others may not be Go
        where = "in its Go module" if is_go else "in its source"
        return find_code(build, report, where)
    if privilege := find_missing_privilege(report):
        return _search_again(privilege, build, report)
    if not has_only_old_replies(report, [lease_id]):
        if user_flags.has_local:  # even a sole candidate may only be a waiter
            return Step("Search other hosts", build({"--local": True}), "there, as root")
        command = build({"--local": True, "--source": "." if is_here else None})
        purpose = Purpose.FIND_CODE if is_here else Purpose.OTHER
        if for_all:  # shortened to fit `scan --all-keys --local` in 80 columns
            return Step("Find the holders", command, "as root, per host", purpose=purpose)
        return Step("Find the holder", command, ON_EACH_HOST, purpose=purpose)
    # A process here has had the keepalive replies, but --local could not prove it and would fail
    # again. Suggest another method.
    return _capture_keepalives(lock, build, report)


def _capture_keepalives(lock: LockReport, build: Callable[[Flags], str], report: Report) -> Step:
    """Return the step that finds a holder by its traffic, or in etcd's log if that is encrypted."""
    label, user_flags = "Find the holder", report.user_flags
    endpoint = report.cluster.endpoint
    if endpoint.startswith("https:") or any(map(_TLS_FLAG.match, user_flags.portable)):
        return Step(label, f"{user_flags.program} help processes", "with TLS: --etcd-log")
    port = re.findall(r"[0-9]+", endpoint)[-1]
    # The capture must include a keepalive, which most clients send every third of the TTL.
    ttl_s = lock.holder_trace.granted_ttl_s if lock.holder_trace else None
    flags = {"--pcap": "-", "--window": f"{(ttl_s or DEFAULT_WINDOW_S) // 2 + 1}s"}
    capture = f"sudo tcpdump -i any -U -w - 'tcp dst port {port}'"
    command = f"{capture} | {build(flags)}"
    return Step(label, command, "on its host or an etcd member")


def _search_again(privilege: Privilege, build: Callable[[Flags], str], report: Report) -> Step:
    """Return the step that repeats a search which could not read every process on this host."""
    user_flags = report.user_flags
    flags: Flags = {"--local": user_flags.has_local, "--pid": list(map(str, user_flags.pids))}
    return Step(f"Search {privilege.value}", build(flags), "on this host first")


def find_code(build: Callable[[Flags], str], report: Report, where: str = "in its source") -> Step:
    """Return the step that adds `--source .` to a command, and where to run it if not here."""
    command = build({"--source": ".", "--pprof": list(report.user_flags.pprof)})
    is_here = report.user_flags.is_in_project and not report.user_flags.is_portable
    return Step("Find the code", command, "" if is_here else where, purpose=Purpose.FIND_CODE)


def find_process(report: Report) -> Step:
    """Suggest how to find the process that keeps keyless leases alive."""
    label, user_flags = FIND_PROCESS, report.user_flags
    if privilege := find_missing_privilege(report):
        return _search_again(privilege, lambda flags: rescan_command(report, flags), report)
    if report.local_processes is not None:
        return Step(label, f"{user_flags.program} help processes")
    is_here = user_flags.is_in_project and not user_flags.is_portable
    flags: Flags = {"--local": True, "--source": "." if is_here else None}
    return Step(label, rescan_command(report, flags), ON_EACH_HOST)


def _list_session_steps(finding: Finding, report: Report) -> list[Step]:
    """Return the steps that end a session leak, or else the search for its process."""
    # A dump or a capture names the process too, but `revoke` needs its PID.
    is_found = report.local_processes is not None and is_holder_known(finding, report)
    return end_sessions(report) or ([] if is_found else trace_sessions(report))


def trace_sessions(report: Report) -> list[Step]:
    """Return the search for the keyless leases' processes, unless all of them were found."""
    return [] if are_sessions_traced(report) else [find_process(report)]


def end_sessions(report: Report) -> list[Step]:
    """
    Return one `revoke` for all the local processes that leak sessions, if there are any.

    Keyless leases belong to no prefix. Without --pid, `revoke` could end another service's idle
    session, so no step suggests that.
    """
    user_flags, prefixes = report.user_flags.for_several_locks(), list_repeated_prefixes(report)
    note = "on the scanned host, as root" if user_flags.is_portable else "here, as root"
    pids = list(map(str, list_leaking_pids(report)[:MAX_PIDS]))
    flags: Flags = {"--sessions": True, "--pid": pids}
    command = commands.revoke_command(user_flags, flags=flags, prefixes=prefixes)
    label = "End leaked sessions" if has_dropped_sessions(report) else "If they are not a pool"
    return [Step(label, command, note, purpose=Purpose.REVOKE)] if pids else []


def release_step(finding: Finding, report: Report) -> Step | None:
    """
    Return the `lockdoctor revoke` step that resolves a finding, if there is a safe one.

    For a proven leak, the step also frees the session's other proven leaks. Otherwise a waiter
    would get this lock, only to block on the next.
    """
    if finding.lock and finding.cycle:
        return release_session(finding, report, is_named=True)
    if finding.lock and finding.lock.is_not_kept_alive and not finding.lock.leak:
        return _free_now(finding, report)
    suggestions = suggest_commands(finding, report.user_flags, report.notes)
    command = next((other.lines[0] for other in suggestions if other.is_revoke), None)
    if command is None:
        return None
    if finding.verdict.kind is VerdictKind.SELF_DEADLOCK:
        return Step("Break it", command, "asks first", purpose=Purpose.REVOKE)
    return release_session(finding, report)


def _list_session_leaks(finding: Finding, report: Report) -> list[Finding]:
    """Return a proven leak, followed by the other proven leaks that the same session holds."""
    lease_id, lock = find_leaking_lease(finding), finding.lock
    if lease_id is None or lock is None:
        return [finding]
    held = report.findings_by_holder.get(lease_id, [])
    # Alertmanager receives the steps of every finding, and one session can leak thousands of locks.
    # To keep that cheap, only the first finding of a large session lists the others.
    if len(held) > commands.DEFAULT_MAX_TARGETS and held[0].verdict.lock != lock.lock.id:
        return [finding]
    others = (
        other
        for other in held
        if other.lock and other.lock.lock.id != lock.lock.id
        if find_leaking_lease(other) == lease_id
        if classify_finding(other) in RELEASABLE and not _may_be_healthy(other)
    )
    return [finding, *others]


def _may_be_healthy(finding: Finding) -> bool:
    """Return whether a hold is unproven, or may be late only because it waited for a lock."""
    return is_unproven(finding) or has_waited(finding) or finding.cycle is not None


def is_only_suspect(finding: Finding) -> bool:
    """Return whether a hold is merely suspect: it blocks no waiters, and a leak is not likely."""
    return headline_status(finding.verdict) == SUSPECT


def release_session(first: Finding, report: Report, *, is_named: bool = False) -> Step | None:
    """
    Return the step that frees a finding's lock and, if it is proven, its session's other leaks.

    A hold that may be healthy gets a step of its own, so that the user can choose among them.

    Args:
        is_named: Name the lock in a conditional label, since "it" could be another step's lock.
    """
    findings = [first] if _may_be_healthy(first) else _list_session_leaks(first, report)
    release = release_group(findings, report)
    if release is None or len(release.command) > MAX_STEP_CHARS:
        return None
    if _may_be_healthy(first):
        subject = brief_title(first.lock) if is_named and first.lock else "it"
        label = _state_condition(subject, [first], report)
    elif release.lock_count < len(findings):
        label = f"Free {release.lock_count:,} of them"
    else:
        label = "Free the locks" if findings[1:] else "Free the lock"
    return _build_release_step(label, release, findings)


def _state_condition(subject: str, findings: Sequence[Finding], report: Report) -> str:
    """Return the label of a `revoke` for unproven holds. In a cycle, it asks leak or deadlock."""
    names = {finding.lock.lock.name for finding in findings if finding.lock}
    is_retried = any(map(names.intersection, report.session_waits.retry_cycles))
    is_in_cycle = is_retried or any(finding.cycle for finding in findings)
    return f"If {subject} has leaked{' or is deadlocked' if is_in_cycle else ''}"


def release_several(findings: Sequence[Finding], report: Report, proof: str) -> Step | None:
    """Return the step that frees these leaks, worst first. `proof` completes "Free those"."""
    releasable = list(dropwhile(lambda found: not release_group([found], report), findings))
    release = release_group(releasable, report)
    while release and len(release.command) > MAX_STEP_CHARS and releasable[1:]:
        releasable = releasable[: max(1, release.lock_count // 2)]
        release = release_group(releasable, report)
    if release is None:
        return None
    which = "those" if findings[1:] else "the lock"
    if release.lock_count < len(findings):
        which = f"{release.lock_count:,} of those"
    return _build_release_step(f"Free {which} {proof}", release, releasable)


def release_unproven(findings: Sequence[Finding], report: Report) -> list[Step]:
    """
    Return the steps for the holds that may be healthy. They cover every one, and choose none.

    Waiters, usual lengths and lines that can leak all fit a healthy job too. So `revoke` goes
    through the holds, and the user decides. But if sessions wait for other locks, the order
    matters: freeing one lock may let another's holder finish. Then a few holds get a step each.
    """
    if len(findings) > (MAX_OWN_STEPS if any(map(has_waited, findings)) else 1):
        command = ask_about_each(findings, report)
        label = _state_condition("one", findings, report)
        return [Step(label, command, ASKS_EACH, purpose=Purpose.REVOKE)] if command else []
    steps = (release_session(it, report, is_named=True) for it in sorted(findings, key=has_waited))
    return [step for step in steps if step]


def _build_release_step(label: str, release: GroupRelease, findings: Sequence[Finding]) -> Step:
    """Return a `revoke` step, with the most important caution as its note."""
    verdict, lock = underlying_leak(findings[0])
    note = "asks first"
    if (lock and lock.leaks_sessions) or first_evidence([verdict], FreedBefore):
        note = "the next holder may leak too"
    if (running := first_evidence([verdict], StillRunning)) and not running.parked_in:
        note = "only if it is hung"
    return Step(label, release.command, note, purpose=Purpose.REVOKE)


def _free_now(finding: Finding, report: Report) -> Step | None:
    """
    Suggest freeing a lock now instead of waiting for its lease to expire.

    This is suggested only if the client has exited, or used to send keepalives and has stopped.
    """
    lock = finding.lock
    trace = lock.holder_trace if lock and lock.lock.kind in CONTENDED_KINDS else None
    if lock is None or trace is None or not (trace.has_client_exited or trace.renewals):
        return None
    release = release_stopped_session(lock, report)
    if release is None:
        return None
    note = "" if trace.has_client_exited else "only if its holder has stopped"
    label = (
        "Free it now" if release.lock_count == 1 else f"Free its {release.lock_count:,} locks now"
    )
    return Step(label, release.command, note, purpose=Purpose.REVOKE)


def _free_unrenewed(finding: Finding, report: Report) -> Step | None:
    """Suggest freeing a lock whose keepalives have stopped, or that blocks a queue without any."""
    lock = finding.lock
    if step := _free_now(finding, report):
        return step
    if lock is None or finding.verdict.kind is not VerdictKind.BLOCKED_QUEUE:
        return None
    if release := release_stopped_session(lock, report):
        # With a TTL of a day, a live holder sends no keepalive for hours either.
        return Step("If its process is gone", release.command, "asks first", purpose=Purpose.REVOKE)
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
    return Step("If it is healthy", command, "to stop its warning", purpose=Purpose.DECLARE)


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


def stop_rewriter(finding: Finding, _: Report) -> Step | None:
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
    text = f"close every session. {END_LEAKED_SESSIONS}"
    if finding.verdict.confidence is Confidence.POSSIBLE:
        text += " For a pool, raise pile_up at the top of lockdoctor.toml."
    return Step("Fix", text=text, purpose=Purpose.FIX)


_LEAK_STEPS = (_inspect_reader, find_holder, stop_rewriter, release_step)

_STEPS: Mapping[Situation, Sequence[Callable[[Finding, Report], Step | None]]] = {
    Situation.HOLDER_EXITED: (_free_now,),
    Situation.NOT_KEPT_ALIVE: (find_holder, _free_unrenewed, advice_step),
    Situation.PRESUMED_LEADER: (_declare, find_holder),
    Situation.MAY_BE_WAITING: (),
    Situation.BEFORE_LIMIT: (_inspect_reader, find_holder, scan_at_limit),
    Situation.KNOWN_LEAK: (*_LEAK_STEPS, _give_own_limit),
    Situation.POSSIBLE_LEAK: (*_LEAK_STEPS, healthy_step),
    Situation.SLOW_HOLDER: (find_holder, advice_step),
    Situation.SESSION_LEAK: (_close_sessions,),
    Situation.OTHER: (advice_step, release_step, inspect_step),
}
"""The steps for each situation, in order. A step that does not apply returns None."""


def rescan_command(
    report: Report, flags: Flags | None = None, prefixes: Sequence[bytes] | None = None
) -> str:
    """Return the command that repeats a report's scan, optionally with other flags or prefixes."""
    prefixes = list_repeated_prefixes(report) if prefixes is None else prefixes
    return commands.scan_command(prefixes, report.user_flags.for_several_locks(), flags)
