"""The locks and leases of a report whose process a search should try to name."""

from collections.abc import Iterator, Sequence

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.verdict import SESSION_LEAKS, VerdictKind
from lockdoctor.core.report.findings import Finding
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.unknown_keys import select_traced_keys


def list_traced_leases(finding: Finding) -> Sequence[LeaseId]:
    """Return the leases whose process is the one to look at for a finding."""
    verdict, lock = finding
    if lock is None:
        return verdict.leases if verdict.kind in SESSION_LEAKS else ()
    # After a lost lock, the current holder is not the one that the finding is about.
    if lock.lock.holder is None or lock.is_released or verdict.kind is VerdictKind.LOST_LOCK:
        return ()
    return [lock.lock.holder.lease_id]


def list_holders_in_question(report: Report, *, with_undetermined: bool) -> Iterator[LeaseId]:
    """
    Yield the holders of findings, of keys that may be locks, and of a report's only lock.

    Args:
        with_undetermined: Add the undetermined locks of a report without findings, as after
            --window 0. They are not worth waiting for, because most are short, healthy holds.
    """
    for finding in report.located_findings:
        if finding.lock:
            yield from list_traced_leases(finding)
    locks = list(select_traced_keys(report.unknown_rows, report.possible_locks))
    if len(report.listed_groups) == 1 and report.lock_count <= 1 and not report.flagged_locks:
        locks += report.listed_groups
    if with_undetermined and not report.located_findings:
        locks += (lock for lock in report.recognized_locks if lock.is_undetermined)
    for lock in locks:
        if lock.lock.holder and not lock.is_released:
            yield lock.lock.holder.lease_id


def list_leases_in_question(report: Report, *, with_undetermined: bool) -> Iterator[LeaseId]:
    """Yield those holders, the leases of findings without a lock, and a report's only lease."""
    yield from list_holders_in_question(report, with_undetermined=with_undetermined)
    for verdict, lock in report.located_findings:
        if lock is None:
            yield from verdict.leases
    if len(report.sessions) == 1 and not report.lock_groups:
        yield report.sessions[0].trace.lease_id
