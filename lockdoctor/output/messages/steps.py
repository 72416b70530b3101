"""
Choose the next steps that a report suggests.

A finding's own verdict selects its `Situation`, and `_STEPS` lists the steps for each. Other
findings play no part, so a lock gets the same advice beside any other program.
"""

from __future__ import annotations

import enum
import re
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from itertools import islice
from typing import NamedTuple

from lockdoctor.analysis.findings import Finding, LockReport, expand_locks, find_busiest_lock
from lockdoctor.analysis.notes import KeysOutside
from lockdoctor.analysis.report import Report
from lockdoctor.analysis.shared_sessions import find_sharing
from lockdoctor.evidence.code import LeakingCode, StillRunning
from lockdoctor.evidence.holds import FreedBefore, MovesByExpiry
from lockdoctor.evidence.leads import CodeLead
from lockdoctor.evidence.processes import KeptAliveFrom, WrittenFrom
from lockdoctor.evidence.queue import CheapestBreak, HolderWaits
from lockdoctor.formatting import duration, format_time
from lockdoctor.locks.locks import CONTENDED_KINDS, Kind
from lockdoctor.model.verdict import (
    DEADLOCK_VERDICTS,
    LOCK_LEAKS,
    MAX_WINDOW_S,
    Confidence,
    VerdictKind,
    WatchLonger,
    first_evidence,
)
from lockdoctor.output.messages import suggested_commands as commands
from lockdoctor.output.messages.finding_commands import suggest_commands
from lockdoctor.output.messages.finding_groups import (
    FindingGroup,
    find_leaking_lease,
    group_for_screen,
)
from lockdoctor.output.messages.findings import SESSION_LEAKS, finding_status, underlying_leak
from lockdoctor.output.messages.holder import holder_lines, is_holder_known, name_lease_holder
from lockdoctor.output.messages.keyless_leases import are_keyless_leases_growing
from lockdoctor.output.messages.release_steps import (
    find_family_prefix,
    release_group,
    release_stopped_session,
)
from lockdoctor.output.messages.remedies import remedy_text
from lockdoctor.output.messages.suggested_commands import Flags

MAX_STEP_CHARS = 1000
"""A longer command is left out: a monitoring system would truncate it, and change its meaning."""

MAX_STEPS = 3

DEFAULT_WINDOW_S = 60

INSPECT, NOT_A_LEAK = "Inspect it", "Not a leak"

_TLS_FLAG = re.compile(r"--(cacert|cert|insecure-)")


class Step(NamedTuple):
    """
    One suggested next step: a label with a command or a sentence.

    All fields are safe to print.
    """

    label: str
    """The label, without a trailing colon."""
    command: str = ""
    """A shell command. It is never wrapped, so that it can be pasted as is."""
    note: str = ""
    """A short remark on the command, without parentheses."""
    text: str = ""
    is_revoke: bool = False


class Situation(enum.Enum):
    """What a finding calls for."""

    HOLDER_EXITED = enum.auto()
    NOT_KEPT_ALIVE = enum.auto()
    """The holder sends no keepalives. It may be gone, paused, or a client that never renews."""
    HOLDER_WAITS = enum.auto()
    """The holder is as stuck as its waiters."""
    BEFORE_LIMIT = enum.auto()
    """The lock blocks others, but is not proven to be over its limit."""
    KNOWN_LEAK = enum.auto()
    """The code that leaks is known, or the hold is too long for a lock that guards jobs."""
    POSSIBLE_LEAK = enum.auto()
    """The holder may be a leader, or a long job."""
    SLOW_HOLDER = enum.auto()
    DEADLOCK = enum.auto()
    SESSION_LEAK = enum.auto()
    OTHER = enum.auto()


_RELEASABLE = frozenset({Situation.KNOWN_LEAK, Situation.POSSIBLE_LEAK})
"""The situations in which a lock is released along with a worse one."""


def classify_finding(finding: Finding) -> Situation:
    """Return a finding's situation: the first that applies."""
    verdict, lock = underlying_leak(finding)
    if lock is None:
        return Situation.SESSION_LEAK if verdict.kind in SESSION_LEAKS else Situation.OTHER
    is_leak, is_guess = verdict.kind in LOCK_LEAKS, verdict.confidence is Confidence.POSSIBLE
    is_slow = verdict.kind in {VerdictKind.BLOCKED_QUEUE, VerdictKind.STALLED_HOLDER}
    is_doubtful = (is_guess or lock.may_be_leader) and not lock.has_own_proof
    moves_by_expiry = isinstance(verdict.reason, MovesByExpiry)
    facts = set(map(type, verdict.evidence))
    situations = {
        Situation.HOLDER_EXITED: lock.has_holder_exited,
        Situation.NOT_KEPT_ALIVE: lock.is_not_kept_alive and not moves_by_expiry,
        Situation.HOLDER_WAITS: is_leak and HolderWaits in facts,
        Situation.BEFORE_LIMIT: (
            verdict.kind is VerdictKind.SUSPECTED_LEAK and lock.max_hold_s is not None
        ),
        Situation.KNOWN_LEAK: is_leak and not is_doubtful,
        Situation.POSSIBLE_LEAK: is_leak,
        Situation.SLOW_HOLDER: is_slow and not moves_by_expiry,
        Situation.DEADLOCK: verdict.kind is VerdictKind.DEADLOCK and CheapestBreak in facts,
    }
    return next((name for name, applies in situations.items() if applies), Situation.OTHER)


def next_steps(report: Report) -> list[Step]:
    """Return the steps for the worst finding in the scanned keys, or else one toward a verdict."""
    if report.key_findings:
        group = group_for_screen(report.key_findings)[0]
        steps = list(_widen_to_group(finding_steps(group.findings[0], report), group, report))
    else:
        # Under a finding, "Free it now" would seem to be about that finding's lock.
        steps = stopped_holder_steps(report)
        steps += filter(_is_short, islice(_steps_without_findings(report), 1))
        # The keyless leases belong to the whole cluster, so their steps never displace a lock's.
        for finding in report.located_findings[:1]:
            steps += finding_steps(finding, report)
        if are_keyless_leases_growing(report):
            steps += filter(None, [_find_process(None, report)])
    return [*holder_steps(report), *steps[:MAX_STEPS]]


def finding_steps(finding: Finding, report: Report) -> list[Step]:
    """Return up to three steps for a finding."""
    steps = (build(underlying_leak(finding), report) for build in _STEPS[classify_finding(finding)])
    return [step for step in steps if step and _is_short(step)]


def holder_steps(
    report: Report, *, without: Container[str] = (), is_named: bool = False
) -> list[Step]:
    """Return the Holder, Code and Fix lines of the process sources as steps, except some labels."""
    return [
        Step(line.label, line.text) if line.is_command else Step(line.label, text=line.text)
        for line in holder_lines(report, is_named=is_named)
        if line.label not in without
    ]


def _is_short(step: Step) -> bool:
    return len(step.command) <= MAX_STEP_CHARS


def _find_holder(finding: Finding, report: Report) -> Step | None:
    """Suggest --local or, if that has failed, a way that works for a client in any language."""
    verdict, lock = finding
    holder = lock.lock.holder if lock else None
    if lock is None or holder is None or name_lease_holder(report, holder.lease_id):
        return None
    if holder.lease_id in report.seen_holders or any(
        isinstance(fact, KeptAliveFrom | WrittenFrom | LeakingCode) for fact in verdict.evidence
    ):
        return None
    label, user_flags = "Find the holder", report.user_flags
    if report.local_processes is None:
        command = commands.show_command(lock.lock, user_flags, {"--local": True})
        return Step(label, command, "as root, on its host")
    endpoint = report.cluster.endpoint
    if endpoint.startswith("https:") or any(map(_TLS_FLAG.match, user_flags.portable)):
        return Step(label, "lockdoctor help processes", "with TLS: --pprof or --etcd-log")
    port = re.findall(r"[0-9]+", endpoint)[-1]
    # The capture must include a keepalive, which most clients send every third of the TTL.
    ttl_s = lock.holder_trace.granted_ttl_s if lock.holder_trace else None
    flags = {"--pcap": "-", "--window": f"{(ttl_s or DEFAULT_WINDOW_S) // 2 + 1}s"}
    capture = f"sudo tcpdump -i any -U -w - 'tcp dst port {port}'"
    command = f"{capture} | {commands.show_command(lock.lock, user_flags, flags)}"
    return Step(label, command, "any language; on its host or an etcd member")


def _find_process(_: Finding | None, report: Report) -> Step | None:
    """Suggest how to find the process that keeps keyless leases alive."""
    label = "Find the process"
    if is_holder_known(report):
        return None
    if report.local_processes is not None:
        return Step(label, "lockdoctor help processes")
    return Step(label, rescan_command(report, {"--local": True}), "as root, on its host")


def release_step(finding: Finding, report: Report) -> Step | None:
    """
    Return the `lockdoctor revoke` step that resolves a finding, if there is a safe one.

    It covers the other leaked locks of the same session, or a waiter would only block on the next.
    """
    if finding.lock and finding.lock.is_not_kept_alive:
        return _free_now(finding, report)
    suggestions = suggest_commands(finding, report.user_flags)
    command = next((other.lines[0] for other in suggestions if other.is_revoke), None)
    if command is None:
        return None
    if finding.verdict.kind in DEADLOCK_VERDICTS:
        return Step("Break it", command, "asks first", is_revoke=True)
    group = FindingGroup(_list_session_findings(finding, report), is_one_session=True)
    return _release_group_step(group, report)


def _list_session_findings(finding: Finding, report: Report) -> list[Finding]:
    """Return a finding, and after it the other leaks whose locks the same session holds."""
    lease_id, lock = find_leaking_lease(finding), finding.lock
    if lease_id is None or lock is None or find_sharing(lock) is None:
        return [finding]
    held = report.findings_by_holder.get(lease_id, [])
    # Alertmanager gets the steps of every finding, and one session can leak thousands of locks.
    if len(held) > commands.DEFAULT_MAX_TARGETS and held[0].verdict.lock != lock.lock.id:
        return [finding]
    others = (other for other in held if find_leaking_lease(other) == lease_id)
    return [finding, *(other for other in others if other.verdict.lock != lock.lock.id)]


def _release_group_step(group: FindingGroup, report: Report) -> Step | None:
    first, *others = group.findings
    releasable = [first, *(other for other in others if classify_finding(other) in _RELEASABLE)]
    release = release_group(releasable, report, is_one_session=group.is_one_session)
    if release is None or len(release.command) > MAX_STEP_CHARS:
        return None
    label = "Release them" if others else "Release it"
    if release.lock_count < len(group.findings):
        label = f"Release {release.lock_count:,} of them"
    verdict, lock = underlying_leak(first)
    is_offered_singly = release.lock_count > 1 and not group.is_one_session
    is_confirmed = verdict.kind is VerdictKind.LEAKED_LOCK
    note = "asks for each" if is_offered_singly and not is_confirmed else "asks first"
    if release.keeps_session and any(
        other.lock and find_sharing(other.lock) for other in releasable
    ):
        note = "keeps the shared session"
    if (lock and lock.leaks_sessions) or first_evidence([verdict], FreedBefore):
        note = "the next holder may leak too"
    if (running := first_evidence([verdict], StillRunning)) and not running.parked_in:
        note = "only if it is hung"
    return Step(label, release.command, note, is_revoke=True)


def _widen_to_group(steps: Sequence[Step], group: FindingGroup, report: Report) -> Iterator[Step]:
    """Make the steps for a leak cover the other leaks that its paragraph names."""
    if not group.findings[1:] or find_leaking_lease(group.findings[0]) is None:
        yield from steps
        return
    for step in steps:
        if step.is_revoke:
            yield _release_group_step(group, report) or step
        elif step.label == NOT_A_LEAK and (prefix := find_family_prefix(group.findings, report)):
            yield step._replace(command=commands.init_command(prefix, report.user_flags))
        else:
            yield step


def _free_now(finding: Finding, report: Report) -> Step | None:
    """Suggest not to wait for a lease to expire, if its client has exited or used to renew it."""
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
    return Step(label, release.command, note, is_revoke=True)


def stopped_holder_steps(report: Report) -> list[Step]:
    """Return how to free the most wanted lock that only waits for its lease to expire."""
    # Such a lock is no finding. Unless its process has exited, it matters only if it blocks others.
    stopped = (
        lock
        for lock in report.recognized_groups
        if lock.verdict.kind is VerdictKind.EXPIRING and lock.is_not_kept_alive
        if lock.has_holder_exited or lock.is_blocking or report.lock_count == 1
    )
    lock = find_busiest_lock(stopped)
    step = _free_now(Finding(lock.verdict, lock), report) if lock else None
    return [step] if step and _is_short(step) else []


def _not_a_leak(finding: Finding, report: Report) -> Step | None:
    """Return the way out for a healthy lock."""
    if finding.lock is None:
        return None
    command = commands.init_command(commands.lock_prefix(finding.lock.lock), report.user_flags)
    note = "record a leader or a limit" if finding.lock.may_be_leader else "record a limit"
    return Step(NOT_A_LEAK, command, note)


def _scan_at_limit(finding: Finding, report: Report) -> Step | None:
    """Say when a hold that has a limit will be over it. Only a history can show that."""
    lock = finding.lock
    if not (lock and lock.max_hold_s is not None and report.past_runs is not None and lock.held_s):
        return None
    label = f"Scan again after {format_time(report.ended_at + lock.max_hold_s - lock.held_s)}"
    return Step(label, rescan_command(report), "it is then over the limit")


def _inspect(finding: Finding, report: Report) -> Step:
    if finding.lock is None or finding.lock.lock.holder is None:
        return Step("Learn more", f"lockdoctor explain {finding_status(finding)}")
    return Step(INSPECT, commands.show_command(finding.lock.lock, report.user_flags))


def _inspect_cause(finding: Finding, report: Report) -> Step | None:
    """Suggest a scan of the lock that the holder waits for."""
    waits = first_evidence([finding.verdict], HolderWaits)
    return Step("Scan that lock", rescan_command(report, prefixes=[waits.lock])) if waits else None


def advice_step(finding: Finding, _: Report) -> Step:
    """Return the "What to do" step, which holds the advice for a finding's verdict."""
    return Step("What to do", text=remedy_text(finding.verdict.remedy, finding.verdict.lock))


def _fix_lock_order(_: Finding, __: Report) -> Step:
    return Step("Fix", text="acquire locks in the same order everywhere, or use a timeout.")


def _close_sessions(finding: Finding, _: Report) -> Step | None:
    """Say how to fix a session leak, unless the Fix line of a process source does."""
    if any(isinstance(fact, LeakingCode | CodeLead) for fact in finding.verdict.evidence):
        return None
    text = "close every session, then restart the process. Its leases expire."
    if finding.verdict.confidence is Confidence.POSSIBLE:
        text += " For a pool, raise pile_up at the top of lockdoctor.toml."
    return Step("Fix", text=text)


_STEPS: Mapping[Situation, Sequence[Callable[[Finding, Report], Step | None]]] = {
    Situation.HOLDER_EXITED: (_free_now,),
    Situation.NOT_KEPT_ALIVE: (_find_holder, _free_now, advice_step),
    Situation.HOLDER_WAITS: (_inspect_cause, _find_holder),
    Situation.BEFORE_LIMIT: (_find_holder, _scan_at_limit),
    Situation.KNOWN_LEAK: (_find_holder, release_step),
    Situation.POSSIBLE_LEAK: (_find_holder, release_step, _not_a_leak),
    Situation.SLOW_HOLDER: (_find_holder, advice_step),
    Situation.DEADLOCK: (release_step, _fix_lock_order),
    Situation.SESSION_LEAK: (_find_process, _close_sessions),
    Situation.OTHER: (advice_step, release_step, _inspect),
}
"""The steps for each situation, in order. A step that does not apply returns None."""


def _steps_without_findings(report: Report) -> Iterator[Step]:
    """Yield the commands that could make an inconclusive scan conclusive, most useful first."""
    if report.similar_prefixes:
        yield Step("Scan it", rescan_command(report, prefixes=[report.similar_prefixes[0].similar]))
    if any(
        isinstance(note, KeysOutside) and note.keys and note.leases != 0 for note in report.notes
    ):
        yield Step("Scan all keys", rescan_command(report, prefixes=[b""]))
    window_s = suggest_window_s(report)
    if window_s is not None:
        if window_s > MAX_WINDOW_S and report.past_runs is not None:
            yield Step(f"Scan again in {duration(window_s)}", rescan_command(report))
        yield Step("Sample for longer", rescan_command(report, window_flags(window_s)))
    lock = pick_undetermined_lock(report)
    if lock and (step := _scan_at_limit(Finding(lock.verdict, lock), report)):
        yield step
    if report.interrupted or report.is_all_undetermined:
        yield Step("Scan again", rescan_command(report))
    if report.unknown_groups and not report.recognized_groups:
        yield _unknown_keys_step(report)
    if not report.lock_groups and report.empty_prefixes and b"/" not in report.prefixes:
        yield Step("Find other locks", rescan_command(report, prefixes=[b"/"]))


def _unknown_keys_step(report: Report) -> Step:
    """Return the step for a scan that found only keys that match no lock recipe."""
    # --kind applies only to keys with a lease. The others are probably data.
    if names := [lock.name for lock in expand_locks(report.possible_locks)]:
        directory, last = min(names), max(names)
        while not last.startswith(directory) or (names[1:] and directory[-1:] not in b"/"):
            directory = directory[:-1]
        # Other keys under the scanned prefix may be registrations, so narrow it if possible.
        is_narrower = any(directory.startswith(prefix) for prefix in report.prefixes)
        command = rescan_command(report, {"--kind": "lock"}, [directory] if is_narrower else None)
        return Step("If they are locks" if names[1:] else "If it is a lock", command)
    return Step(
        "Inspect a key", commands.show_command(report.lock_groups[0].lock, report.user_flags)
    )


def pick_undetermined_lock(report: Report) -> LockReport | None:
    """
    Return the undetermined lock that a report without findings should focus on, if any.

    That is the report's only lock, or else the busiest undetermined one if it has waiters.
    """
    is_decided = report.key_findings or report.accepted
    lock = None if is_decided else find_busiest_lock(report.undetermined)
    return lock if lock and (lock.lock.waiters or report.lock_count == 1) else None


def suggest_window_s(report: Report) -> int | None:
    """
    Return a --window long enough to classify the undetermined locks, or None.

    A window longer than MAX_WINDOW_S, as for a client that renews once a day, is suggested only for
    the lock that the report focuses on.
    """
    lock = pick_undetermined_lock(report)
    windows = [
        verdict.remedy.window_s
        for undetermined in ([lock] if lock else report.undetermined)
        for verdict in undetermined.verdicts
        if isinstance(verdict.remedy, WatchLonger)
    ]
    # A wait of hours is only worth suggesting for a lock; a registration is held by design.
    is_lock = lock is not None and lock.lock.kind is Kind.LOCK
    return max((wait_s for wait_s in windows if is_lock or wait_s <= MAX_WINDOW_S), default=None)


def window_flags(window_s: int) -> Flags:
    """Return the --window flag for a duration, or no flags if the default is long enough."""
    return {"--window": f"{window_s}s"} if window_s > DEFAULT_WINDOW_S else {}


def rescan_command(
    report: Report, flags: Flags | None = None, prefixes: Sequence[bytes] | None = None
) -> str:
    """Return the command that repeats a report's scan, optionally with other flags or prefixes."""
    if prefixes is None:
        are_from_config = report.prefixes[1:] and not report.user_flags.prefixes
        prefixes = () if are_from_config else report.prefixes
    return commands.scan_command(prefixes, report.user_flags, flags)
