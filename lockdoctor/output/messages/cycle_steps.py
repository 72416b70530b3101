"""
Choose the next steps for locks whose holders wait for each other.

Nothing in etcd tells a deadlock from a leak and a job on shared sessions. They need opposite
writes: a deadlock ends when a session's Lock fails, whereas a leak only lacks its Unlock. So the
step for each lock is a plain `revoke`, which asks the user which it is.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice

from lockdoctor.core.model.verdict import VerdictKind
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
    release_session,
    scan_at_limit,
)
from lockdoctor.output.rows import MAX_ROWS

_FIX_ORDER = Step(
    "After a deadlock", text="acquire locks in the same order everywhere.", purpose=Purpose.FIX
)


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
    releases: list[Step] = []
    spared: list[Finding] = []
    for lock, finding in zip(locks, findings, strict=True):
        if len(releases) == MAX_ROWS:
            break
        if step := None if lock.is_running_job else release_session(finding, report, is_named=True):
            releases.append(step)
        else:
            spared.append(finding)
    steps = (
        find_holder(unknown, report, for_all=len(locks) > 1),
        *releases,
        _FIX_ORDER,
        *islice(_look_again(spared, report), MAX_ROWS - len(releases)),
        _declare(locks, report),
    )
    return [step for step in steps if step and is_short(step)]


def _look_again(findings: Iterable[Finding], report: Report) -> Iterator[Step | None]:
    """Yield when each hold will be over its limit. An old leak reads like a job on a first run."""
    for finding in findings:
        if finding.lock and finding.lock.held_s < (finding.lock.max_hold_s or 0.0):
            yield scan_at_limit(finding, report)


def _declare(locks: Sequence[LockReport], report: Report) -> Step | None:
    """Return the `init` step for the jobs and leaders in a cycle; None if all are declared."""
    if all(lock.cycle and lock.cycle.is_within_own_limit for lock in locks):
        return None
    # Only a scan of all its locks sees a cycle. `show` also scans the sessions' registrations,
    # which `init` must not ask about.
    cycles = {lock.cycle.first_lock: lock.cycle for lock in locks if lock.cycle}
    scanned = {prefix for cycle in cycles.values() for prefix in cycle.locks.values()}
    command = commands.init_command(sorted(scanned), report.user_flags.for_several_locks())
    return Step("If one is healthy", command, ASKS_EACH, purpose=Purpose.DECLARE)
