"""Measure the growth in keyless sessions: during a run, since a recent run, or over many runs."""

from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from lockdoctor.core.inference.sessions import MIN_NEW_SESSIONS, Growth, find_growth_over_runs
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.prior_runs import KeylessCount, PriorRuns
from lockdoctor.core.model.recent_runs import RecentRun
from lockdoctor.core.rules.session_context import ScanWindow, SessionContext


def measure_growth(
    contexts: Sequence[SessionContext], window: ScanWindow, prior_runs: PriorRuns
) -> Growth | None:
    """Return the largest growth that looks like a leak; None if there is none."""
    # Skip runs that overlap this window. A continuous scan's window includes its previous interval,
    # which would otherwise be counted twice.
    recent = (run for run in prior_runs.recent if run.ended_at <= window.started_at)
    growths = [
        _measure_growth_over_runs(contexts, prior_runs) or _measure_growth_in_run(contexts, window),
        *(_measure_growth_since(run, contexts, prior_runs) for run in recent),
    ]
    return max(filter(None, growths), key=lambda growth: len(growth.leases), default=None)


def count_unproven(
    growth: Growth, contexts: Iterable[SessionContext], prior_runs: PriorRuns
) -> int:
    """Count the live sessions that appeared during the growth, but have no proven keepalive yet."""
    new = {*listing.new for listing in prior_runs.listings if listing.at > growth.since_at}
    return sum(
        context.trace.lease_id in new and context.is_alive and not context.is_idle
        for context in contexts
    )


def is_rise_without_grants(
    before: KeylessCount, contexts: Sequence[SessionContext], prior_runs: PriorRuns
) -> bool:
    """
    Return whether there are more keyless leases than `before` only because old ones lost keys.

    That is no growth. For example, `revoke --how release` leaves a keyless lease for each lock.
    """
    new = {*listing.new for listing in prior_runs.listings if listing.at > before.at}
    live = [context for context in contexts if not context.trace.is_gone]
    added = len(live) - before.leases
    new_keyless = sum(context.is_new or context.trace.lease_id in new for context in live)
    # If a job outlasts the time between two checks, its lease is old by the time it is keyless.
    # But then the next jobs' leases are new, and about as many.
    return new_keyless < min(added, MIN_NEW_SESSIONS) and len(new) < added / 2


def _measure_growth_over_runs(
    contexts: Sequence[SessionContext], prior_runs: PriorRuns
) -> Growth | None:
    """Return the growth in keyless sessions over earlier runs and this one; None if too little."""
    if not prior_runs.listings:
        return None
    # One listing per run: the leases that its lease list added, and how many sessions ended.
    *earlier, current = prior_runs.listings
    # The current listing dates from this run's first list, so add what has happened since.
    new_in_run = frozenset(context.trace.lease_id for context in contexts if context.is_new)
    ended = current.ended + count_closed(contexts)
    listings = (*earlier, replace(current, new=current.new | new_in_run, ended=ended))
    new = {*listing.new for listing in listings}
    candidates = [
        context for context in contexts if context.trace.lease_id in new and context.is_unused
    ]
    renewed = {context.trace.lease_id for context in candidates if context.is_idle}
    alive = {context.trace.lease_id for context in candidates if context.is_alive}
    return find_growth_over_runs(listings, renewed, unproven=alive - renewed)


def _measure_growth_in_run(contexts: Sequence[SessionContext], window: ScanWindow) -> Growth | None:
    """Return the growth in keyless sessions during this run; None if it does not suggest a leak."""
    phases = {
        context.trace.lease_id: window.phase_of(context.first_listed_at)
        for context in contexts
        if context.is_new
    }
    return _measure_arrivals(contexts, phases, count_closed(contexts), window.started_at)


def _measure_arrivals(
    contexts: Iterable[SessionContext], phases: Mapping[LeaseId, int], closed: int, since_at: float
) -> Growth | None:
    """
    Return the growth that one run saw, counting the new sessions that are kept alive by now.

    Args:
        phases: The phase of that run in which each new lease appeared.
        closed: How many older sessions ended during that run.
    """
    arrived = [
        context
        for context in contexts
        if context.trace.lease_id in phases and context.is_idle and context.is_unused
    ]
    leases = frozenset(context.trace.lease_id for context in arrived)
    steps = len({phases[lease] for lease in leases})
    growth = Growth(leases=leases, ended=closed, since_at=since_at, steps=steps)
    # Growth in a single phase may just be a service starting. It counts only if enough of the new
    # sessions were left open after use (see `is_left_open`).
    is_lasting = steps > 1 or sum(context.is_left_open for context in arrived) >= MIN_NEW_SESSIONS
    return growth if is_lasting and growth.net >= MIN_NEW_SESSIONS else None


def _measure_growth_since(
    run: RecentRun, contexts: Sequence[SessionContext], prior_runs: PriorRuns
) -> Growth | None:
    """
    Return the growth since a recent run began, if the sessions that it saw appear are still there.

    A follow-up scan is shorter, and often ends before its own new sessions send a keepalive.
    Without the earlier run's data it would miss the leak. That data applies regardless of which
    prefixes the earlier run scanned.
    """
    facts = run.facts.sessions
    seen = facts and _measure_arrivals(contexts, facts.appeared, facts.closed, run.started_at)
    if not seen:
        return None
    idle = {context.trace.lease_id for context in contexts if context.is_idle and context.is_unused}
    later = [listing for listing in prior_runs.listings if listing.at > run.started_at]
    # The sessions that each later run added. Subtract those that the recent run saw appear, because
    # the next lease list counts them as new again.
    added = [(listing.new & idle) - seen.leases for listing in later]
    new_in_run = idle.intersection(context.trace.lease_id for context in contexts if context.is_new)
    growth = Growth(
        leases=seen.leases.union(*added, new_in_run),
        # Take the maximum, not the sum. Sessions that ended during the recent run may be counted
        # again by the next lease list.
        ended=max(seen.ended, sum(listing.ended for listing in later)) + count_closed(contexts),
        since_at=run.started_at,
        steps=1 + sum(map(bool, added[:-1])) + bool(new_in_run or any(added[-1:])),
        is_over_runs=True,
    )
    return growth if growth.net >= MIN_NEW_SESSIONS else None


def count_closed(contexts: Iterable[SessionContext]) -> int:
    """
    Count the sessions that existed when the run began and have ended since.

    A lease that was renewed and then expired counts too: that is how most python-etcd3 sessions
    end.
    """
    old_traces = (context.trace for context in contexts if not context.is_new)
    return sum(trace.was_revoked or (trace.is_gone and trace.renewals > 0) for trace in old_traces)
