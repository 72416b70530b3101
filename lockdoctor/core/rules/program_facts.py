"""
Add to each possible leak the facts that only the whole run knows: its family's, and its sessions'.

Each is about the lock's own program, so that another program in the cluster changes nothing.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence

from msgspec.structs import replace

from lockdoctor.core.inference.sessions import MIN_NEW_SESSIONS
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
    """Yield the reports, with the fields that `may_be_leader` reads set on those of leaks."""
    releases: Counter[tuple[bytes, LockId]] = Counter()
    for report in reports:
        if report.activity.releases and report.verdict.kind is VerdictKind.HEALTHY:
            releases[report.prefix, family_of(report.lock.id)] += report.activity.releases
    for report in reports:
        if report.leak is None:
            yield report
        else:
            family = family_of(report.lock.id) if releases else None
            yield replace(
                report,
                family_releases=releases[report.prefix, family] if family else 0,
                is_declared_job=policy.settings_for(report.lock.name).is_declared_job,
                leaks_sessions=report.lock.name in session_leaks,
            )


def find_locks_that_leak_sessions(
    sessions: Iterable[SessionContext], prior_runs: PriorRuns
) -> tuple[bytes, ...]:
    """
    Return the locks on which several new sessions gave up that are still kept alive, most first.

    This alone decides whether a session leak belongs to a lock. Old sessions do not count: a
    standby keeps one open, and tries again with it.
    """
    new = {lease for listing in prior_runs.listings for lease in listing.new}
    left_open = Counter(
        session.gave_up_on
        for session in sessions
        if session.gave_up_on is not None and session.is_idle
        if session.is_new or session.trace.lease_id in new
    )
    return tuple(name for name, count in left_open.most_common() if count >= MIN_NEW_SESSIONS)
