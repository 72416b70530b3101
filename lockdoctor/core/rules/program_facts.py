"""
Add facts from the rest of the run to each possible leak: family releases and leaked sessions.

Each fact concerns only the program that uses the lock, so that unrelated programs in the same
cluster cannot affect how the lock is reported.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence

from msgspec.structs import replace

from lockdoctor.core.inference.sessions import MIN_NEW_SESSIONS
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import LockId
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.hold_lengths import family_of
from lockdoctor.core.model.prior_runs import PriorRuns
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.rules.session_context import SessionContext


def add_program_facts(
    reports: Sequence[LockReport], session_leaks: Collection[bytes], policy: Policy
) -> Iterator[LockReport]:
    """Yield the reports. For leaks, add what the config and similar locks say about them."""
    releases: Counter[tuple[bytes, LockId]] = Counter()
    for report in reports:
        if report.activity.releases and report.verdict.kind is VerdictKind.HEALTHY:
            releases[report.prefix, family_of(report.lock.id)] += report.activity.releases
    for report in reports:
        if report.leak is None and report.cycle is None:
            yield report
        else:
            family = family_of(report.lock.id) if releases else None
            settings = policy.settings_for(report.lock.name)
            has_kind = any("kind" in table.limits for table in settings.tables)
            yield replace(
                report,
                family_releases=releases[report.prefix, family] if family else 0,
                is_declared_job=settings.is_declared_job,
                has_own_table=bool(settings.declaring_tables),
                has_shared_limit=settings.has_shared_limit,
                has_kind_in_config=has_kind and report.lock.kind_is_configured,
                leaks_sessions=report.lock.name in session_leaks,
            )


def find_locks_that_leak_sessions(
    sessions: Iterable[SessionContext], prior_runs: PriorRuns
) -> tuple[bytes, ...]:
    """
    Return the locks whose waiters leak sessions, starting with the lock that leaks the most.

    A lock qualifies if several new sessions gave up on it and are still kept alive. This is the
    only test that attributes a session leak to a lock. Old sessions do not count, because a healthy
    standby keeps one session open and retries with it.
    """
    leases_by_lock = group_abandoned_sessions(sessions, prior_runs)
    return tuple(name for name, leases in leases_by_lock if len(leases) >= MIN_NEW_SESSIONS)


def group_abandoned_sessions(
    sessions: Iterable[SessionContext], prior_runs: PriorRuns
) -> list[tuple[bytes, set[LeaseId]]]:
    """Return each lock with the new, idle sessions that gave up on it, the most first."""
    new = {lease for listing in prior_runs.listings for lease in listing.new}
    leases_by_lock: dict[bytes, set[LeaseId]] = {}
    for session in sessions:
        is_new = session.is_new or session.is_left_open or session.trace.lease_id in new
        if session.gave_up_on is not None and is_new and session.is_idle:
            leases_by_lock.setdefault(session.gave_up_on, set()).add(session.trace.lease_id)
    return sorted(leases_by_lock.items(), key=lambda item: -len(item[1]))
