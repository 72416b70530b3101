"""Choose the next steps that a report suggests, based on its verdicts and evidence."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from lockdoctor.analysis.findings import Finding, LockReport, count_covered_locks, find_busiest_lock
from lockdoctor.analysis.notes import KeysOutside
from lockdoctor.analysis.report import Report
from lockdoctor.analysis.user_flags import UserFlags
from lockdoctor.evidence.holds import FreedBefore, MovesByExpiry
from lockdoctor.evidence.queue import HolderWaits
from lockdoctor.formatting import duration, format_time, safe
from lockdoctor.locks.locks import Kind
from lockdoctor.model.verdict import LOCK_LEAKS, MAX_WINDOW_S, Confidence, VerdictKind, WatchLonger
from lockdoctor.output.config_snippets import leader_snippet, max_hold_snippet
from lockdoctor.output.messages import suggested_commands as commands
from lockdoctor.output.messages.finding_commands import suggest_commands
from lockdoctor.output.messages.findings import (
    SESSION_LEAKS,
    finding_status,
    first_evidence,
    group_findings,
    looks_like_leader,
    underlying_leak,
)
from lockdoctor.output.messages.holder import holder_lines, is_code_known, is_holder_known
from lockdoctor.output.messages.remedies import remedy_text
from lockdoctor.output.messages.suggested_commands import Flags, Placeholder

MAX_STEPS = 3

DEFAULT_WINDOW_S = 60


class Step(NamedTuple):
    """
    One suggested next step: a label with a command, a sentence or config lines.

    All fields are safe to print.
    """

    label: str
    """The label, without a trailing colon."""
    command: str = ""
    """A shell command. It is never wrapped, so that it can be pasted as is."""
    note: str = ""
    """A short remark on the command, without parentheses."""
    snippet: tuple[str, ...] = ()
    """Lines to add to lockdoctor.toml."""
    text: str = ""
    is_revoke: bool = False


def next_steps(report: Report) -> list[Step]:
    """Return the steps for a scan's worst finding, or else one step toward a verdict."""
    holder_info = holder_steps(report)
    groups = group_findings(report.located_findings)
    if not groups:
        return [*holder_info, *islice(_steps_without_findings(report), 1)]
    if (
        is_code_known(report)
        and underlying_leak(groups[0][0]).verdict.kind in LOCK_LEAKS | SESSION_LEAKS
    ):
        return holder_info  # these lines already end with the fix
    first, *others = groups[0]
    result = finding_steps(first, report)
    if others and underlying_leak(first).verdict.kind in LOCK_LEAKS and report.prefixes:
        # Several locks have the same finding: suggest one revoke that covers them all.
        release = _release_all_step(groups[0], report)
        result = [release if step.is_revoke else step for step in result]
    # A confirmed leak that is not the top finding still gets its revoke, if there is room.
    leaked = [group for group in groups[1:] if group[0].verdict.kind is VerdictKind.LEAKED_LOCK]
    if leaked and len(result) < MAX_STEPS:
        leak_steps = release_steps(leaked[0][0], report.user_flags)
        result += [step._replace(label="Release the leak") for step in leak_steps]
    return [*holder_info, *result]


def holder_steps(report: Report) -> list[Step]:
    """Return the Holder, Code and Fix lines from --local, --pprof and other sources as steps."""
    return [
        Step(line.label, line.text) if line.is_command else Step(line.label, text=line.text)
        for line in holder_lines(report)
    ]


def finding_steps(finding: Finding, report: Report) -> list[Step]:
    """Return up to three steps for a finding, plus a config snippet if it may be a false alarm."""
    verdict, lock = finding = underlying_leak(finding)
    if lock is None:
        return list(_group_steps(finding, report))
    if verdict.kind not in LOCK_LEAKS:
        return list(_non_leak_steps(finding, lock, report))[:MAX_STEPS]
    user_flags = report.user_flags
    leaks_sessions = any(other.kind in SESSION_LEAKS for other in report.findings)
    is_ambiguous = is_ambiguous_leak(finding) and not leaks_sessions
    if is_ambiguous and looks_like_leader(lock) and not is_holder_known(report):
        label = f"If it is a leader, add to {safe(user_flags.config)}"
        show = Step("Otherwise", commands.show_command(lock.lock, user_flags))
        return [Step(label, snippet=leader_snippet(lock.lock)), show]
    prefixes = [commands.lock_prefix(lock.lock)]
    result: list[Step] = []
    if leaks_sessions:
        result += _find_code_steps(prefixes, report)
    elif not is_holder_known(report):
        result.append(_find_holder_step(prefixes, report))
    if is_ambiguous and lock.max_hold_s is None:
        limit = {"--max-hold": Placeholder("longest job")}
        result.append(Step("Confirm a leak", commands.scan_command(prefixes, user_flags, limit)))
    result += release_steps(finding, user_flags, may_recur=leaks_sessions)
    return [*result, *(config_steps(lock, user_flags) if is_ambiguous else ())]


def is_ambiguous_leak(finding: Finding) -> bool:
    """Return whether a finding is a suspected leak that could also be a long job or a leader."""
    verdict = finding.verdict
    return (
        verdict.kind is VerdictKind.SUSPECTED_LEAK
        and verdict.confidence is Confidence.POSSIBLE
        and first_evidence([verdict], HolderWaits) is None
    )


def config_steps(lock: LockReport, user_flags: UserFlags) -> Iterator[Step]:
    """Yield a snippet that marks a lock as an election or sets its max_hold, unless it has one."""
    if lock.max_hold_s is None:
        *header_lines, kind_line = leader_snippet(lock.lock)
        alternatives = f"{kind_line}   # or: {max_hold_snippet(lock.lock)[-1]}"
        label = f"If it is a leader or a long job, add to {safe(user_flags.config)}"
        yield Step(label, snippet=(*header_lines, alternatives))


def release_steps(
    finding: Finding, user_flags: UserFlags, *, may_recur: bool = False
) -> Iterator[Step]:
    """
    Yield the `lockdoctor revoke` step that resolves a finding, if there is a safe one.

    Args:
        may_recur: Warn that the next holder may leak too.
    """
    is_deadlock = finding.verdict.kind in {VerdictKind.DEADLOCK, VerdictKind.SELF_DEADLOCK}
    note = "asks first"
    if may_recur or first_evidence([finding.verdict], FreedBefore):
        note = "the next holder may leak too"
    for suggestion in suggest_commands(finding, user_flags):
        if suggestion.is_revoke:
            label = "Break it" if is_deadlock else "Release it"
            yield Step(label, suggestion.lines[0], note, is_revoke=True)


def _release_all_step(findings: Sequence[Finding], report: Report) -> Step:
    """Return one revoke step that covers the locks of several similar findings."""
    lock_count = count_covered_locks(finding.lock for finding in findings if finding.lock)
    command = commands.revoke_command(report.user_flags, prefixes=report.prefixes, count=lock_count)
    is_confirmed = findings[0].verdict.kind is VerdictKind.LEAKED_LOCK
    note = "asks first" if is_confirmed else "asks for each"
    return Step("Release them", command, note, is_revoke=True)


def _find_holder_step(prefixes: Sequence[bytes], report: Report) -> Step:
    """Return the step that suggests --local, or --pprof if a local search has already failed."""
    if holder_lines(report) and not report.processes:  # --local or --pid did not find it
        flags = {"--pprof": Placeholder("url")}
        return Step("Find the holder", commands.scan_command(prefixes, report.user_flags, flags))
    command = commands.scan_command(prefixes, report.user_flags, {"--local": True})
    return Step("Find the holder", command, "or --pprof URL")


def _find_code_steps(prefixes: Sequence[bytes], report: Report) -> Iterator[Step]:
    """Yield the step that locates the leaking code, unless the report already names it."""
    if not is_code_known(report):
        flags = {"--pprof": Placeholder("url"), "--source": Placeholder("dir")}
        yield Step("Find the code", commands.scan_command(prefixes, report.user_flags, flags))


def _group_steps(finding: Finding, report: Report) -> Iterator[Step]:
    """Yield the steps for a finding that has no single lock, such as a session leak."""
    if finding.verdict.kind in SESSION_LEAKS:
        yield from _find_code_steps(report.prefixes, report)
        if finding.verdict.confidence is Confidence.POSSIBLE:
            limit = {"--max-idle-session": Placeholder("longest idle time")}
            command = commands.scan_command(report.prefixes, report.user_flags, limit)
            yield Step("Confirm a leak", command, "for a pool, raise pile_up")
        yield Step("Fix", text="close every session, then restart the process. Its leases expire.")
    else:
        yield fix_step(finding)
        yield _explain_step(finding)


def _non_leak_steps(finding: Finding, lock: LockReport, report: Report) -> Iterator[Step]:
    """Yield the steps for a finding on a lock other than a leak, such as a deadlock."""
    release = list(release_steps(finding, report.user_flags))
    if finding.verdict.kind is VerdictKind.DEADLOCK and release:
        yield from release
        yield Step("Fix", text="acquire locks in the same order everywhere, or use a timeout.")
        return
    yield fix_step(finding)
    is_holder_at_fault = finding.verdict.kind in {
        VerdictKind.BLOCKED_QUEUE,
        VerdictKind.STALLED_HOLDER,
    } and not first_evidence([finding.verdict], MovesByExpiry)
    if is_holder_at_fault and not is_holder_known(report):
        yield _find_holder_step([commands.lock_prefix(lock.lock)], report)
    yield from release
    if lock.lock.holder is not None:
        yield Step("Inspect it", commands.show_command(lock.lock, report.user_flags))
    else:
        yield _explain_step(finding)


def fix_step(finding: Finding) -> Step:
    """Return the "What to do" step, which holds the advice for a finding's verdict."""
    return Step("What to do", text=remedy_text(finding.verdict.remedy, finding.verdict.lock))


def _explain_step(finding: Finding) -> Step:
    return Step("Learn more", f"lockdoctor explain {finding_status(finding)}")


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
    if lock and lock.max_hold_s is not None and report.past_runs is not None and lock.held_s:
        over_limit_at = report.ended_at + lock.max_hold_s - lock.held_s
        label = f"Scan again after {format_time(over_limit_at)}"
        yield Step(label, rescan_command(report), "it is then over the limit")
    if report.interrupted or report.is_all_undetermined:
        yield Step("Scan again", rescan_command(report))
    if report.unknown_groups and not report.recognized_groups:
        yield _unknown_keys_step(report)
    if not report.lock_groups and report.empty_prefixes and b"/" not in report.prefixes:
        yield Step("Find other locks", rescan_command(report, prefixes=[b"/"]))


def _unknown_keys_step(report: Report) -> Step:
    """Return the step for a scan that found only keys that match no lock recipe."""
    # --kind applies only to keys with a lease. The others are probably data.
    if any(key.has_lease for lock in report.lock_groups for key in lock.lock.contenders):
        return Step("If they are locks", rescan_command(report, {"--kind": "lock"}))
    return Step(
        "Inspect a key", commands.show_command(report.lock_groups[0].lock, report.user_flags)
    )


def pick_undetermined_lock(report: Report) -> LockReport | None:
    """
    Return the undetermined lock that a report without findings should focus on, if any.

    That is the report's only lock, or else the busiest undetermined one if it has waiters.
    """
    lock = None if report.findings or report.accepted else find_busiest_lock(report.undetermined)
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
