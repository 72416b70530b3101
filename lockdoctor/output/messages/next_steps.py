"""Choose the next steps for a whole report: how to act on its findings, or how to get a verdict."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice

from lockdoctor.core.formatting import duration, format_time
from lockdoctor.core.locks.locks import WHOLE_CLUSTER_PREFIXES, Kind
from lockdoctor.core.model.verdict import (
    MAX_WINDOW_S,
    UndeterminedReason,
    VerdictKind,
    WatchLonger,
)
from lockdoctor.core.report.findings import Finding, LockReport, expand_locks, find_busiest_lock
from lockdoctor.core.report.notes import KeysOutside
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.unknown_keys import pick_key_to_declare
from lockdoctor.output.messages import suggested_commands as commands
from lockdoctor.output.messages.block import Block, fold_blocks, unflagged_lines
from lockdoctor.output.messages.findings import (
    finding_status,
    underlying_leak,
)
from lockdoctor.output.messages.holder import is_holder_known, keepalive_process_lines
from lockdoctor.output.messages.keyless_leases import are_keyless_leases_growing
from lockdoctor.output.messages.resolved import list_unused_locks
from lockdoctor.output.messages.steps import (
    DEFAULT_WINDOW_S,
    RELEASABLE,
    Situation,
    Step,
    classify_finding,
    find_holder,
    find_limit_time,
    find_process,
    healthy_step,
    inspect_step,
    is_only_suspect,
    is_short,
    line_steps,
    release_group_step,
    rescan_command,
    scan_at_limit,
    stopped_holder_steps,
    unknown_key_step,
)
from lockdoctor.output.messages.suggested_commands import Flags

MAX_STEPS = 3

NEXT_USE_WINDOW_S = 300
"""
The suggested --window for a lock that is rarely used. The user can press Enter to stop sooner.
"""

MAX_BLOCKS = 20
"""How many of the worst blocks are considered: about as many as a screen has rows."""


def next_steps(report: Report, blocks: Sequence[Block] | None = None) -> list[Step]:
    """
    Return the steps for the worst findings, or else a step that could lead to a verdict.

    Args:
        blocks: The result of `fold_blocks`, if the caller has it.
    """
    blocks = fold_blocks(report) if blocks is None else blocks
    if on_keys := [block for block in blocks if block.finding.lock or block.finding.verdict.key]:
        steps = _steps_for_blocks(on_keys[:MAX_BLOCKS], report)
        if list_unused_locks(report) and all(is_only_suspect(block.finding) for block in on_keys):
            # The user has just freed a lock and is checking the result. The remaining suspects
            # block no waiters and are probably jobs, so do not suggest freeing them.
            others = (step for step in steps if not step.is_revoke)
            steps = [_wait_for_next_use(report), *others]
    else:
        # No key has a finding here, so it is safe to suggest freeing an expiring lock. In the
        # branch above, a reader would take "Free it now" to mean the lock with the finding.
        steps = stopped_holder_steps(report)
        steps += filter(is_short, islice(_steps_without_findings(report), 1))
        # Keyless leases belong to the whole cluster, so their steps come last, and never push out
        # the steps for a scanned lock.
        if blocks:
            steps += blocks[0].steps
        keyless = [session.trace.lease_id for session in report.sessions]
        if are_keyless_leases_growing(report) and not keepalive_process_lines(
            report, keyless, is_leak=False
        ):
            steps += filter(None, [find_process(None, report)])
    return [*line_steps(unflagged_lines(report)), *steps[:MAX_STEPS]]


def _wait_for_next_use(report: Report) -> Step:
    """Return the scan that shows whether a lock that was just freed leaks again."""
    label = "Wait for their next use" if list_unused_locks(report)[1:] else "Wait for its next use"
    return Step(label, rescan_command(report, {"--window": duration(NEXT_USE_WINDOW_S)}))


def _steps_for_blocks(blocks: Sequence[Block], report: Report) -> list[Step]:
    """Return the steps for the worst block. If it is a leak, they cover the other leaks too."""
    if any(_is_confirmed_leak(block.finding) for block in blocks):
        # Drop the locks that are still within their limit. They need no action, but can rank above
        # a confirmed leak if they have more waiters.
        blocks = [b for b in blocks if classify_finding(b.finding) is not Situation.BEFORE_LIMIT]
    first = blocks[0]
    leaders = [b for b in blocks if classify_finding(b.finding) is Situation.PRESUMED_LEADER]
    if leaders and blocks[1:]:
        # A presumed leader can rank first because its standbys count as waiters. That must not hide
        # the steps for a real leak.
        rest = [block for block in blocks if not any(block is leader for leader in leaders)]
        declarations = [step for leader in leaders for step in leader.steps[:1]]
        ahead = 1 if leaders[0] is first else 0
        others = _steps_for_blocks(rest, report) if rest else []
        return declarations[:ahead] + others + declarations[ahead:]
    leaks = [block for block in blocks if classify_finding(block.finding) in RELEASABLE]
    if not leaks or leaks[0] is not first or not (first.alike or leaks[1:]):
        return first.steps
    doubtful = [
        block for block in leaks if classify_finding(block.finding) is Situation.POSSIBLE_LEAK
    ]
    # Do not free a possibly healthy job in the same command as a known leak or a more severe
    # finding.
    to_free = [block for block in leaks if classify_finding(block.finding) is Situation.KNOWN_LEAK]
    is_stuck = first.contrast and not is_only_suspect(first.finding)  # blocking and unusually long
    if not to_free or is_stuck or first.finding.verdict.kind is VerdictKind.LEAKED_LOCK:
        status = finding_status(first.finding)
        to_free = [block for block in leaks if finding_status(block.finding) == status]
    if to_free[0].is_one_session and to_free[0].alike:
        to_free = to_free[:1]  # free one session's locks together, without other locks
    findings = [finding for block in to_free for finding in block.findings]
    is_one_session = len(to_free) == 1 and to_free[0].is_one_session
    # If an earlier run identified one holder, still suggest how to find the holders that are
    # unknown.
    causes = [underlying_leak(block.finding) for block in leaks]
    unknown = (cause for cause in causes if not is_holder_known(cause, report))
    has_several = bool(leaks[1:] or (first.alike and not first.is_one_session))
    steps = [find_holder(next(unknown, causes[0]), report, for_all=has_several)]
    if _are_all_guesses(findings):  # `show` will print the `revoke` command for that lock
        steps.append(inspect_step(findings[0], report)._replace(label="Inspect the first"))
    else:
        steps.append(release_group_step(findings, report, is_one_session=is_one_session))
    covered = set(map(id, to_free))
    left = [block.finding for block in doubtful if id(block) not in covered]
    if left and not _are_all_guesses(findings):
        following = _find_first_unnamed(findings, steps[-1]) or left[0]
        steps.append(inspect_step(following, report)._replace(label="Inspect the next"))
    elif doubtful[1:]:
        command = commands.scan_command(report.prefixes, report.user_flags, name="init")
        steps.append(Step("If one is healthy", command, "asks about each"))
    elif doubtful:
        steps.append(healthy_step(doubtful[0].finding, report))
    return [step for step in steps if step and is_short(step)]


def _is_confirmed_leak(finding: Finding) -> bool:
    is_leaked = finding.verdict.kind is VerdictKind.LEAKED_LOCK
    return is_leaked and classify_finding(finding) in RELEASABLE


def _find_first_unnamed(findings: Sequence[Finding], release: Step | None) -> Finding | None:
    """Return the worst finding that a release step leaves out, if the step names its locks."""
    if release is None or not release.named_keys:
        return None
    named = release.named_keys
    left = (found for found in findings if found.lock and found.lock.lock.holder not in named)
    return next(left, None)


def _are_all_guesses(findings: Sequence[Finding]) -> bool:
    """Return whether there are several findings, and even the worst two are only suspects."""
    return len(findings) > 1 and all(
        is_only_suspect(finding) and classify_finding(finding) is Situation.POSSIBLE_LEAK
        for finding in findings[:2]
    )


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
        yield Step(f"Scan again after {format_time(decided_at)}", rescan_command(report))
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
