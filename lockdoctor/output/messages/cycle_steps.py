"""
Choose the next steps for locks whose holders wait for each other.

Nothing in etcd tells a deadlock from a leak and a job on shared sessions. They need opposite
writes: a deadlock ends when a session's Lock fails, whereas a leak only lacks its Unlock. So the
steps offer both, and the user chooses.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice

from lockdoctor.core.formatting import brief_name
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.model.verdict import RESTART_COST, VerdictKind
from lockdoctor.core.report.findings import Finding, LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages import suggested_commands as commands
from lockdoctor.output.messages.findings import brief_title, find_own_finding, join_names
from lockdoctor.output.messages.holder import is_holder_known
from lockdoctor.output.messages.steps import (
    ASKS_EACH,
    Purpose,
    Step,
    find_holder,
    is_short,
    scan_at_limit,
)
from lockdoctor.output.rows import MAX_ROWS

FIX_ORDER = "acquire locks in the same order everywhere"


def sort_cycle_locks(locks: Iterable[LockReport]) -> list[LockReport]:
    """Sort the locks that are over their limit first, and then by name."""

    def rank(lock: LockReport) -> tuple[bool, bytes]:
        is_leaked = lock.leak is not None and lock.leak.kind is VerdictKind.LEAKED_LOCK
        return not is_leaked, lock.lock.name

    return sorted(locks, key=rank)


def list_cycle_steps(locks: Iterable[LockReport], report: Report) -> list[Step]:
    """Return the steps for the locks of one or more cycles, with commands for up to MAX_ROWS."""
    locks = sort_cycle_locks(locks)
    findings = list(map(find_own_finding, locks))
    # If an earlier run identified one holder, still suggest how to find the others.
    unknown = next((it for it in findings if not is_holder_known(it, report)), findings[0])
    releases = list(islice(_list_commands(locks, report, Action.RELEASE), MAX_ROWS))
    offered = {lock.lock.id for lock, _ in releases}
    label = f"If {'one' if locks[1:] else brief_title(locks[0])} has leaked, delete only its key"
    spared = (it for it in findings if it.lock and it.lock.lock.id not in offered)
    steps = (
        find_holder(unknown, report, for_all=len(locks) > 1),
        *_end_deadlock(locks, report),
        *(_offer(label, command) for _, command in releases),
        *islice(_look_again(spared, report), MAX_ROWS - len(releases)),
        _declare(locks, report),
    )
    return [step for step in steps if step and is_short(step)]


def _offer(label: str, command: str) -> Step:
    return Step(label, command, purpose=Purpose.REVOKE, is_choice=True)


def _list_commands(
    locks: Iterable[LockReport], report: Report, action: Action
) -> Iterator[tuple[LockReport, str]]:
    """Yield each lock that `revoke` would accept, but no declared job, with its command."""
    user_flags = report.user_flags
    for lock in (lock for lock in locks if not lock.is_running_job):
        release = commands.prepare_release(lock, user_flags, notes=report.notes)
        if release and (command := commands.release_command([release], user_flags, action)):
            yield lock, command


def _end_deadlock(locks: Sequence[LockReport], report: Report) -> Iterator[Step]:
    """
    Yield the ways to end a real deadlock, without ending a session that has other keys.

    Deleting only a key would let its holder run without that lock.
    """
    cycles = {lock.cycle.first_lock for lock in locks if lock.cycle}
    workers = (lock for lock in locks if lock.cycle and lock.cycle.has_only_cycle_keys)
    offers = list(islice(_list_commands(workers, report, Action.REVOKE), MAX_ROWS))
    each = " of each cycle" if len(cycles) > 1 else ""
    label = f"If it is a deadlock, end one session{each}. Then {FIX_ORDER}"
    yield from (_offer(label, command) for _, command in offers)
    if others := cycles - {lock.cycle.first_lock for lock, _ in offers if lock.cycle}:
        names = join_names([brief_name(name) for name in sorted(others)])
        label = f"For a deadlock of {names}" if offers else "If it is a deadlock"
        text = f"restart one holder, {RESTART_COST}, and scan again. Then {FIX_ORDER}."
        yield Step(label, text=text, purpose=Purpose.FIX)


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
