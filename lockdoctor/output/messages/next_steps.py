"""Choose the next steps for a whole report: how to act on its findings, or how to get a verdict."""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import chain, islice, takewhile

from lockdoctor.core.formatting import duration, format_future_time
from lockdoctor.core.locks.locks import WHOLE_CLUSTER_PREFIXES, Kind
from lockdoctor.core.model.verdict import (
    LOCK_LEAKS,
    MAX_WINDOW_S,
    UndeterminedReason,
    WatchLonger,
)
from lockdoctor.core.report.findings import Finding, LockReport, expand_locks, find_busiest_lock
from lockdoctor.core.report.notes import KeysOutside
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.unknown_keys import pick_key_to_declare
from lockdoctor.output.messages import suggested_commands as commands
from lockdoctor.output.messages.block import Block, list_blocks
from lockdoctor.output.messages.code_lines import find_code_answer
from lockdoctor.output.messages.cycle_steps import list_cycle_steps
from lockdoctor.output.messages.findings import brief_title, underlying_leak
from lockdoctor.output.messages.holder import has_dropped_sessions, has_searched, is_holder_known
from lockdoctor.output.messages.keyless_leases import may_be_leaked_sessions
from lockdoctor.output.messages.resolved import list_unused_locks
from lockdoctor.output.messages.situations import PROOFS, RELEASABLE, Situation, has_waited
from lockdoctor.output.messages.stack_steps import add_stack_steps
from lockdoctor.output.messages.steps import (
    ASKS_EACH,
    DEFAULT_WINDOW_S,
    FIND_PROCESS,
    Purpose,
    Step,
    end_sessions,
    find_code,
    find_holder,
    find_limit_time,
    inspect_step,
    is_only_suspect,
    is_short,
    release_several,
    release_unproven,
    rescan_command,
    scan_at_limit,
    stop_rewriter,
    stopped_holder_steps,
    trace_sessions,
    unknown_key_step,
)
from lockdoctor.output.messages.suggested_commands import Flags

MAX_STEPS = 4

NEXT_USE_WINDOW_S = 300
"""
The suggested --window for a lock that is rarely used. The user can press Enter to stop sooner.
"""

_COVERED_BY_RELEASES = frozenset({Situation.BEFORE_LIMIT, Situation.HOLDER_EXITED})
"""The situations that need no steps of their own if a lock is offered for `revoke`."""


def next_steps(report: Report, blocks: Sequence[Block] | None = None) -> list[Step]:
    """
    Return the steps for the worst findings, or else a step that could lead to a verdict.

    Args:
        blocks: The result of `list_blocks`, if the caller has it.
    """
    blocks = list_blocks(report) if blocks is None else blocks
    has_several = len(report.flagged_locks) > 1
    if on_keys := [block for block in blocks if block.finding.lock or block.finding.verdict.key]:
        steps = _steps_for_several(on_keys, report) if has_several else on_keys[0].steps
        if list_unused_locks(report) and all(is_only_suspect(block.finding) for block in on_keys):
            # The user has just freed a lock and is checking the result, and nothing else is urgent.
            steps = [_wait_for_next_use(report), *steps]
    else:
        # No key has a finding here, so it is safe to suggest freeing an expiring lock. In the
        # branch above, a reader would take "Free it now" to mean the lock with the finding.
        steps = stopped_holder_steps(report)
        steps += filter(is_short, islice(_steps_without_findings(report), 1))
        # Keyless leases belong to the whole cluster, so their steps come last, and never push out
        # the steps for a scanned lock.
        if blocks:
            steps += blocks[0].steps
    steps = _shorten(steps)
    if has_several and (in_cycles := [lock for block in blocks for lock in block.cycle_locks]):
        own = list_cycle_steps(in_cycles, report)
        steps = _merge_steps(own, steps) if blocks[0].cycle_locks else _merge_steps(steps, own)
    steps = _add_session_steps(steps, blocks, report)
    return add_tracing_steps(steps, report, blocks, partial(rescan_command, report))


def _add_session_steps(
    steps: Sequence[Step], blocks: Sequence[Block], report: Report
) -> list[Step]:
    """Add a session leak's steps. They come last, since it goes on until its lock is freed."""
    own: list[Step] = []
    for block in _select([it for it in blocks if not it.finding.lock], Situation.SESSION_LEAK):
        own += [step for step in block.steps if step.command] or block.steps
    # A leak stops growing, and so stops being a finding, soon after its lock is freed. Its sessions
    # remain, and only a note or their Holder line reports them.
    if may_be_leaked_sessions(report) or has_dropped_sessions(report):
        own += end_sessions(report) or trace_sessions(report)
    merged = list(steps)
    for step in own:
        if not any((it.command, it.text) == (step.command, step.text) for it in merged):
            # After a lock's steps, "Find the process" would mean the lock's holder.
            label = "Trace the sessions" if step.label == FIND_PROCESS else step.label
            merged.append(step._replace(label=label))
    return merged


def _shorten(steps: Sequence[Step]) -> list[Step]:
    """Return the first MAX_STEPS steps, or more if that would leave a lock without its `revoke`."""
    end = max([MAX_STEPS, *(number for number, step in enumerate(steps, 1) if step.is_revoke)])
    # Without the step that follows it, an unproven `revoke` would look like the only choice.
    healthy = (step for step in steps[end : end + 1] if step.purpose is Purpose.DECLARE)
    return [*steps[:end], *healthy]


def _merge_steps(first: Sequence[Step], second: Sequence[Step]) -> list[Step]:
    """Join two lists of steps, with each command once, and `init` still at the end."""
    known = {step.command for step in first}
    steps = [*first, *(step for step in second if not step.command or step.command not in known)]
    return sorted(steps, key=lambda step: step.purpose is Purpose.DECLARE)


def add_tracing_steps(
    steps: Sequence[Step],
    report: Report,
    blocks: Sequence[Block],
    repeat_run: Callable[[Flags], str],
) -> list[Step]:
    """
    Add what comes after a search for processes: the steps that show their code and their stacks.

    Args:
        repeat_run: Returns the user's command with some more flags.
    """
    steps = list(steps)
    if _needs_source_hint(report, blocks, steps):
        # It belongs with the steps that only look, before those that act.
        looking = list(takewhile(lambda step: step.purpose is Purpose.OTHER, steps))
        steps.insert(len(looking), find_code(repeat_run, report))
    return add_stack_steps(list(filter(is_short, steps)), report, repeat_run)


def _needs_source_hint(report: Report, blocks: Sequence[Block], steps: Sequence[Step]) -> bool:
    """Return whether this run looked for a leak's process, and nothing points to --source yet."""
    if not has_searched(report) or any(step.purpose is Purpose.FIND_CODE for step in steps):
        return False
    blocks = [it for block in blocks for it in block.members or [block]]
    leaks = [it for it in blocks if it.is_long_hold or it.situation is Situation.SESSION_LEAK]
    has_code = report.source_root or any(find_code_answer(block.finding) for block in leaks)
    return bool(leaks) and not has_code


def _wait_for_next_use(report: Report) -> Step:
    """Return the scan that shows whether a lock that was just freed leaks again."""
    label = "Wait for their next use" if list_unused_locks(report)[1:] else "Wait for its next use"
    return Step(label, rescan_command(report, {"--window": duration(NEXT_USE_WINDOW_S)}))


def _select(blocks: Sequence[Block], situation: Situation) -> list[Block]:
    return [block for block in blocks if block.situation is situation]


def _steps_for_several(blocks: Sequence[Block], report: Report) -> list[Step]:
    """Return the steps for several findings outside cycles. The last are the least important."""
    worst = _find_worst_cause(blocks, report)
    blocks = [block for block in blocks if _may_add_steps(block)]
    releasable = [block for block in blocks if block.situation in RELEASABLE]
    holds = [block.finding for block in releasable]
    unproven = [it.finding for it in releasable if it.is_unproven or has_waited(it.finding)]
    releases = list(filter(None, _release_proven(blocks, report)))
    releases += release_unproven(unproven, report)
    steps: list[Step | None]
    if worst.cycle_locks:
        steps = []
    elif worst.situation in RELEASABLE or (releases and worst.situation in _COVERED_BY_RELEASES):
        # If an earlier run identified one holder, still suggest how to find the others.
        unknown = (hold for hold in holds if not is_holder_known(hold, report))
        first = islice(chain(unknown, holds), 1)
        steps = [find_holder(underlying_leak(hold), report, for_all=True) for hold in first]
        if not releases:
            steps.append(
                stop_rewriter(worst.finding, report) or inspect_step(worst.finding, report)
            )
    else:  # such as a missing lease, which has steps of its own
        steps = list(worst.steps)
    steps += releases
    if has_init := bool(_select(blocks, Situation.POSSIBLE_LEAK)):
        command = commands.init_command(report.prefixes, report.user_flags.for_several_locks())
        steps.append(Step("If one is healthy", command, ASKS_EACH, purpose=Purpose.DECLARE))
    for key in report.unknown_rows[:1]:
        steps.append(unknown_key_step(key.lock, report, brief_title(key)))
    if not has_init:  # which asks about the leaders too
        for leader in _select(blocks, Situation.PRESUMED_LEADER)[:MAX_STEPS]:
            steps += leader.steps[:1]
    return [step for step in dict.fromkeys(steps) if step and is_short(step)]


def _may_add_steps(block: Block) -> bool:
    """Return whether a finding can get steps even if it is not the worst, unlike a long TTL."""
    verdict, lock = underlying_leak(block.finding)
    may_be_freed = lock is not None and (verdict.kind in LOCK_LEAKS or lock.has_holder_exited)
    return may_be_freed and not block.cycle_locks


def _find_worst_cause(blocks: Sequence[Block], report: Report) -> Block:
    """
    Return the finding whose steps come first. Some holds rank above a real leak, but yield to it.

    A presumed leader's standbys count as waiters. A holder that waits for another reported lock
    can finish by itself.
    """
    reported = {lock.lock.name for lock in report.flagged_locks}

    def rank(block: Block) -> tuple[bool, bool]:
        wait = block.finding.lock.waits_for if block.finding.lock else None
        is_leader = block.situation is Situation.PRESUMED_LEADER and not block.cycle_locks
        return is_leader, wait is not None and wait.lock in reported

    # Usually the first will do, and a report can have thousands.
    causes = (block for block in blocks if not any(rank(block)))
    return next(causes, None) or min(blocks, key=rank)


def _release_proven(blocks: Sequence[Block], report: Report) -> Iterator[Step | None]:
    """Yield a `revoke` for each kind of proof, strongest first."""
    for exited in _select(blocks, Situation.HOLDER_EXITED)[:1]:
        yield from (
            step._replace(label="Free what an exited process held") for step in exited.steps
        )
    for sign, proof in PROOFS.items():
        proven = (block.finding for block in blocks if block.leak_sign is sign)
        findings = [finding for finding in proven if not has_waited(finding)]
        yield release_several(findings, report, proof)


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
