"""Choose the next steps for a whole report: how to act on its findings, or how to get a verdict."""

from collections.abc import Iterator, Sequence
from itertools import islice

from lockdoctor.core.formatting import duration, format_future_time
from lockdoctor.core.locks.locks import WHOLE_CLUSTER_PREFIXES, Kind
from lockdoctor.core.model.verdict import (
    MAX_WINDOW_S,
    UndeterminedReason,
    WatchLonger,
)
from lockdoctor.core.report.findings import Finding, LockReport, expand_locks, find_busiest_lock
from lockdoctor.core.report.notes import KeysOutside
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.unknown_keys import pick_key_to_declare
from lockdoctor.output.messages import suggested_commands as commands
from lockdoctor.output.messages.all_clear import state_all_clear
from lockdoctor.output.messages.block import Block, list_blocks
from lockdoctor.output.messages.finding_steps import (
    find_limit_time,
    inspect_step,
    scan_at_limit,
    stopped_holder_steps,
    trace_sessions,
    unknown_key_step,
)
from lockdoctor.output.messages.groups import group_locks, has_several_findings
from lockdoctor.output.messages.incident_steps import list_incident_steps
from lockdoctor.output.messages.keyless_leases import may_be_leaked_sessions
from lockdoctor.output.messages.resolved import list_unused_locks
from lockdoctor.output.messages.search_steps import dump_stacks
from lockdoctor.output.messages.situations import Situation
from lockdoctor.output.messages.steps import (
    DEFAULT_WINDOW_S,
    Purpose,
    Step,
    is_short,
    rescan_command,
)
from lockdoctor.output.messages.suggested_commands import Flags
from lockdoctor.output.messages.summary import list_declared_jobs
from lockdoctor.output.status import SUSPECT, headline_status

NEXT_USE_WINDOW_S = 300
"""
The suggested --window for a lock that is rarely used. The user can press Enter to stop sooner.
"""


def next_steps(report: Report, blocks: Sequence[Block] | None = None) -> list[Step]:
    """
    Return the steps for the worst findings, or else a step that could lead to a verdict.

    Args:
        blocks: The result of `list_blocks`, if the caller has it.
    """
    if has_several_findings(report):
        return list_incident_steps(group_locks(report), report)
    blocks = list_blocks(report) if blocks is None else blocks
    is_clear = bool(state_all_clear(report))
    on_keys = [block for block in blocks if block.finding.lock or block.finding.verdict.key]
    if on_keys:
        steps = on_keys[0].steps
        is_calm = all(headline_status(block.finding.verdict) == SUSPECT for block in on_keys)
        if is_calm and list_unused_locks(report):
            # The user has just freed a lock and is checking the result, and nothing else is urgent.
            steps = [_wait_for_next_use(report), *steps]
        # A session leak goes on until its lock is freed, so its steps come last.
        leaks = (block for block in blocks if block.situation is Situation.SESSION_LEAK)
        others = [step for block in leaks for step in block.steps if step.command]
        others = [
            step for step in others if step.purpose in {Purpose.REVOKE, Purpose.TRACE_SESSIONS}
        ]
    else:
        # No key has a finding here, so it is safe to suggest freeing an expiring lock. In the
        # branch above, a reader would take "Free it now" to mean the lock with the finding.
        dump = None if is_clear else dump_stacks(report)
        steps = [*filter(None, [dump]), *stopped_holder_steps(report)]
        steps += islice(_steps_without_findings(report), 1)
        others = blocks[0].steps if blocks else []
    # A leak stops growing, and so stops being a finding, soon after its lock is freed. Its sessions
    # remain, and only a note reports them until their process is read.
    if may_be_leaked_sessions(report) and not (report.user_flags.has_local and is_clear):
        others = [*others, *trace_sessions(report)]
    known = {step.command for step in steps}
    # After a lock's steps, "Find the process" would mean the lock's holder.
    others = [
        step._replace(label="Trace the sessions")
        if step.purpose is Purpose.TRACE_SESSIONS
        else step
        for step in dict.fromkeys(others)
        if not (step.command and step.command in known)
    ]
    return list(filter(is_short, (*steps, *others)))


def _wait_for_next_use(report: Report) -> Step:
    """Return the scan that shows whether a lock that was just freed leaks again."""
    label = (
        "Wait for their next use" if len(list_unused_locks(report)) > 1 else "Wait for its next use"
    )
    return Step(label, rescan_command(report, {"--window": duration(NEXT_USE_WINDOW_S)}))


def _steps_without_findings(report: Report) -> Iterator[Step]:
    """Yield the commands that could make an inconclusive scan conclusive, most useful first."""
    if list_unused_locks(report):
        yield _wait_for_next_use(report)
    if report.similar_prefixes:
        yield Step("Scan it", rescan_command(report, prefixes=[report.similar_prefixes[0].similar]))
    if any(
        isinstance(note, KeysOutside) and note.keys and note.leases != 0 for note in report.notes
    ):
        yield Step("Scan all keys", rescan_command(report, prefixes=[b""]))
    # An all-clear leaves nothing to wait for if only declared jobs have no verdict yet.
    jobs = set(map(id, list_declared_jobs(report)))
    if not (state_all_clear(report) and jobs.issuperset(map(id, report.undetermined))):
        yield from _steps_until_keepalive(report)
        yield from _steps_at_limit(report)
    if report.interrupted or report.is_all_undetermined:
        yield Step("Scan again", rescan_command(report))
    if report.unleased_names and not (report.unclassified or report.recognized_groups):
        yield unknown_key_step(report.unleased_names.first, report)
    # The list of unclassified keys prints its own step, so do not repeat it here.
    if report.unknown_groups and not (report.recognized_groups or report.unclassified_keys):
        yield from _unknown_keys_steps(report)
    is_whole_cluster = not WHOLE_CLUSTER_PREFIXES.isdisjoint(report.prefixes)
    if not report.lock_groups and report.empty_prefixes and not is_whole_cluster:
        command = commands.scan_command([b"/"], report.user_flags.for_other_keys())
        yield Step("Find other locks", command)


def _steps_until_keepalive(report: Report) -> Iterator[Step]:
    """Yield the steps for locks whose next keepalive was not due before the scan ended."""
    lock = pick_undetermined_lock(report)
    # The next keepalive may be an hour away.
    if lock and lock.slow_expiry and lock.max_hold_s is None:
        yield inspect_step(Finding(lock.verdict, lock), report)
    window_s = suggest_window_s(report)
    if window_s is not None:
        if window_s > MAX_WINDOW_S and report.past_runs is not None:
            yield Step(f"Scan again in {duration(window_s)}", rescan_command(report))
        yield Step("Sample for longer", rescan_command(report, window_flags(window_s)))


def _steps_at_limit(report: Report) -> Iterator[Step]:
    """Yield steps that say when to recheck holds that are not yet proven to be over their limit."""
    lock = pick_undetermined_lock(report)
    if lock and (step := scan_at_limit(Finding(lock.verdict, lock), report)):
        yield step
    before_limit = [
        lock
        for lock in report.undetermined
        if lock.verdict.undetermined_reason is UndeterminedReason.LIMIT_NOT_PASSED
    ]
    if decided_at := find_limit_time(before_limit, report):
        when = format_future_time(decided_at, report.ended_at)
        yield Step(f"Scan again after {when}", rescan_command(report))
    elif before_limit:  # without a history, one scan has to outlast the limit
        limit_s = max(lock.max_hold_s or 0.0 for lock in before_limit)
        window = {"--window": duration(limit_s + DEFAULT_WINDOW_S)}
        yield Step("Sample past the limit", rescan_command(report, window))


def _unknown_keys_steps(report: Report) -> Iterator[Step]:
    """Yield the step for a scan that found only keys that match no lock recipe."""
    # Suggest --kind only for a key with a lease, since the others are probably data. Name a single
    # key, so that --kind does not also apply to keys that may be registrations or waiters.
    leased = [lock for lock in expand_locks(report.possible_locks) if lock.holder]
    leased.sort(key=lambda lock: lock.keys[0].create_revision)
    if oldest := pick_key_to_declare(leased):
        yield unknown_key_step(oldest, report)
    elif not leased:
        command = commands.show_command(report.lock_groups[0].lock, report.user_flags)
        yield Step("Inspect a key", command)


def pick_undetermined_lock(report: Report) -> LockReport | None:
    """
    Return the undetermined lock that a report without findings should focus on, if any.

    That is the report's only lock. If there are several, it is the busiest undetermined lock,
    provided that it has waiters.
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
    # A wait of hours is worth suggesting only for a lock. A registration is meant to be held
    # indefinitely.
    is_lock = lock is not None and lock.lock.kind is Kind.LOCK
    return max((wait_s for wait_s in windows if is_lock or wait_s <= MAX_WINDOW_S), default=None)


def window_flags(window_s: int) -> Flags:
    """Return the --window flag for a duration, or no flags if the default is long enough."""
    return {"--window": f"{window_s}s"} if window_s > DEFAULT_WINDOW_S else {}
