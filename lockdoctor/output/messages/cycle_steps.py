"""
Choose the next steps for locks whose holders wait for each other.

Nothing in etcd tells a deadlock from a leak and a job on shared sessions. So each lock gets a step
of its own, and the user chooses.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice

from lockdoctor.core.model.verdict import RESTART_COST, VerdictKind
from lockdoctor.core.report.findings import Finding, LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages import suggested_commands as commands
from lockdoctor.output.messages.findings import find_own_finding
from lockdoctor.output.messages.holder import is_holder_known
from lockdoctor.output.messages.steps import (
    ASKS_EACH,
    Purpose,
    Step,
    find_holder,
    is_short,
    release_from_cycle,
    scan_at_limit,
)
from lockdoctor.output.rows import MAX_ROWS


def sort_cycle_locks(locks: Iterable[LockReport]) -> list[LockReport]:
    """Sort the locks that are over their limit first, and then by name."""

    def rank(lock: LockReport) -> tuple[bool, bytes]:
        is_leaked = lock.leak is not None and lock.leak.kind is VerdictKind.LEAKED_LOCK
        return not is_leaked, lock.lock.name

    return sorted(locks, key=rank)


def list_cycle_steps(locks: Iterable[LockReport], report: Report) -> list[Step]:
    """Return the steps for the locks of one or more cycles, with a `revoke` for up to MAX_ROWS."""
    locks = sort_cycle_locks(locks)
    findings = list(map(find_own_finding, locks))
    # If an earlier run identified one holder, still suggest how to find the others.
    unknown = next((it for it in findings if not is_holder_known(it, report)), findings[0])
    offers = ((lock, release_from_cycle(lock, report)) for lock in locks)
    releases = list(islice(((lock, step) for lock, step in offers if step), MAX_ROWS))
    offered = {lock.lock.id for lock, _ in releases}
    spared = (it for it in findings if it.lock and it.lock.lock.id not in offered)
    steps = (
        find_holder(unknown, report, for_all=len(locks) > 1),
        *(step for _, step in releases),
        _end_deadlock(locks, [lock for lock, _ in releases]),
        *islice(_look_again(spared, report), MAX_ROWS - len(releases)),
        _declare(locks, report),
    )
    return [step for step in steps if step and is_short(step)]


def _end_deadlock(locks: Sequence[LockReport], offered: Sequence[LockReport]) -> Step:
    """Say how to end a real deadlock. Deleting only a key would let its holder run without it."""
    remedy = f"restart one holder, {RESTART_COST}"
    fix = "acquire locks in the same order everywhere"
    if any(lock.cycle and lock.cycle.has_retries for lock in locks):
        fix = "acquire locks in one order, or unlock before a retry"
    keeps_session = set(map(commands.keeps_session, offered))
    if keeps_session == {False}:
        remedy = "revoke one of its locks as above"
    elif False in keeps_session:
        remedy = f"run a step without --how release, or {remedy}"
    text = f"{remedy}, and scan again. Then {fix}."
    return Step("If it is a deadlock", text=text, purpose=Purpose.FIX)


def _look_again(findings: Iterable[Finding], report: Report) -> Iterator[Step | None]:
    """Yield when each hold will be over its limit. An old leak reads like a job on a first run."""
    for finding in findings:
        if finding.lock and finding.lock.held_s < (finding.lock.max_hold_s or 0.0):
            yield scan_at_limit(finding, report)


def _declare(locks: Sequence[LockReport], report: Report) -> Step:
    """Return the `init` step for the jobs and leaders in a cycle."""
    # Only a scan of all its locks sees a cycle. `show` also scans the sessions' registrations,
    # which `init` must not ask about.
    cycles = {lock.cycle.first_lock: lock.cycle for lock in locks if lock.cycle}
    scanned = {prefix for cycle in cycles.values() for prefix in cycle.locks.values()}
    command = commands.init_command(sorted(scanned), report.user_flags.for_several_locks())
    return Step("If one is healthy", command, ASKS_EACH, purpose=Purpose.DECLARE)
