"""Chooses the leases for which a search of local processes waits for a keepalive."""

import logging
import math
from collections.abc import Iterator, Mapping

from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.report.leases_in_question import list_leases_in_question
from lockdoctor.core.report.report import Report
from lockdoctor.processes.correlate import find_live_leases, find_unexplained_leases
from lockdoctor.processes.source_types import AwaitedReplies, ProcessData

_LOG = logging.getLogger("lockdoctor.sampler")

SLACK_S = 2.0
"""How much later than the last time a keepalive may come."""

MAX_AWAITED_WAITERS = 10
"""How many waiters of each lock are searched for, from the head of its queue."""


def find_awaited_replies(report: Report, found: ProcessData) -> AwaitedReplies | None:
    """Return the replies that would name the holders that are still unknown; None if none is."""
    unexplained = find_unexplained_leases(report, found) & find_live_leases(report)
    unknown = unexplained.intersection(list_leases_in_question(report, with_undetermined=False))
    traces = [session.trace for session in report.sessions]
    traces += (trace for lock in report.all_locks for trace in lock.traces.values())
    ttls, longest_s = {}, 0.0
    for trace in traces:
        if trace.lease_id in unknown and (ttl_s := trace.granted_ttl_s):
            period_s = _estimate_period_s(trace, ttl_s)
            # A keepalive that was too far off for the scan to wait for may never come.
            if trace.renewals or period_s <= report.window_s:
                ttls[trace.lease_id], longest_s = ttl_s, max(longest_s, period_s)
    if not ttls:
        return None
    _LOG.debug("waiting up to %.0fs for the keepalive replies of %d leases", longest_s, len(ttls))
    # Waiters do not extend the period. One in the holder's process is renewed as often as it is.
    waiters = {
        lease_id: ttl_s
        for lease_id, ttl_s in _list_next_waiters(report, ttls)
        if lease_id in unexplained and lease_id not in ttls
    }
    return AwaitedReplies(
        cluster_id=report.cluster.cluster_id,
        min_revision=report.cluster.revision,
        ttls=ttls | waiters,
        period_s=longest_s + SLACK_S,
        waiters=frozenset(waiters),
    )


def _list_next_waiters(
    report: Report, holder_ttls: Mapping[LeaseId, int]
) -> Iterator[tuple[LeaseId, int]]:
    """Yield the lease and granted TTL of the first waiters behind each of these holders."""
    for lock in report.all_locks:
        holder = lock.lock.holder
        if holder and holder.lease_id in holder_ttls:
            for waiter in lock.lock.waiters[:MAX_AWAITED_WAITERS]:
                # A follow-up scan samples no waiter. One process is likely to use one TTL.
                trace = lock.traces.get(waiter.lease_id)
                sampled_ttl_s = trace.granted_ttl_s if trace else None
                yield waiter.lease_id, sampled_ttl_s or holder_ttls[holder.lease_id]


def _estimate_period_s(trace: RenewalTrace, ttl_s: int) -> float:
    """Estimate the time between two keepalives. Most clients use a third or half of the TTL."""
    lowest_s = trace.lowest_ttl_before_renewal_s()
    # Sparse samples give only a loose upper bound. A low TTL shows a client that renews late.
    likely_s = max(ttl_s / 2, 0.0 if lowest_s is None else ttl_s - lowest_s + SLACK_S)
    return min(likely_s, trace.renewed_within_s or math.inf)
