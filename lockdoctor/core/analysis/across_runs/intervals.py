"""Carry data over from one interval of a continuous scan to the next."""

from collections.abc import Iterable, Mapping
from itertools import chain

from msgspec.structs import replace

from lockdoctor.core.analysis.scan_data import PrefixData, ScanData, SessionData
from lockdoctor.core.evidence.cluster_changes import REPORTED_FOR_S, merge_ownerships
from lockdoctor.core.inference.leadership import Leadership
from lockdoctor.core.inference.sample_spans import compact_samples
from lockdoctor.core.inference.watch_events import KeyPut
from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.model.prior_runs import KeySightings, PriorFinding, PriorRuns, merge_sightings
from lockdoctor.core.model.run_record import RunRecord
from lockdoctor.core.model.verdict import VerdictKind


def merge_intervals(previous: ScanData, current: ScanData) -> ScanData:
    """
    Merge the data of two consecutive intervals of a continuous scan.

    On its own, an interval would miss what happened just before it began. Only two intervals are
    merged, so events and samples do not accumulate.
    """
    # A lease is no longer unread once the current interval has sampled it.
    unread = {
        lease: reason for lease, reason in previous.unread.items() if lease not in current.samples
    }
    return replace(
        current,
        started_at=previous.started_at,
        probes=(*previous.probes, *current.probes),
        revision_snapshots=(*previous.revision_snapshots, *current.revision_snapshots),
        prefixes=tuple(map(_merge_prefix_data, previous.prefixes, current.prefixes, strict=False)),
        # Overwriting is safe: a lease's current samples already include the carried-over ones.
        samples={**previous.samples, **current.samples},
        unread={**unread, **current.unread},
        leadership=current.leadership.merge(previous.leadership),
        sessions=_merge_session_data(previous, current),
        # `earlier_waiters` are the waiters from before the run. The merged run starts with the
        # previous interval, so use that interval's value.
        earlier_waiters=previous.earlier_waiters,
    )


def _merge_prefix_data(previous: PrefixData, current: PrefixData) -> PrefixData:
    """Extend a prefix's data back to the previous interval's first snapshot and watch events."""
    return replace(
        current,
        first=previous.first,
        first_locks=previous.first_locks,
        events=(*previous.events, *current.events),
    )


def _merge_session_data(previous: ScanData, current: ScanData) -> SessionData:
    """
    Merge what two consecutive intervals learned about leases, as if they were one run.

    A lease is either `keyless` or `in_use` (it has keys outside the scanned prefixes). The later
    interval's classification wins. If it did not classify a lease, the earlier state is kept for as
    long as etcd lists the lease.
    """
    earlier, later = previous.sessions, current.sessions
    listed = frozenset(later.listed)
    keyless = later.keyless | (earlier.keyless & listed - later.in_use)
    # A ghost lease stays one until this interval has listed the leases again after its own sample.
    ghosts = {
        lease: at
        for lease, at in earlier.still_listed.items()
        if lease in listed
        if all(
            own.answered_at >= (later.last_listed_at or 0) for own in current.get_own_samples(lease)
        )
    }
    return replace(
        later,
        still_listed={**ghosts, **later.still_listed},
        # Later dict entries win, so the earlier interval's times take precedence. A lease that
        # appeared between the two intervals gets the start time of the current one.
        first_listed_at={
            **dict.fromkeys(listed.difference(earlier.listed), current.started_at),
            **later.first_listed_at,
            **earlier.first_listed_at,
        },
        # The keyless or explicitly requested leases that already existed when the earlier interval
        # began. All others count as new. `earlier.at_start` cannot be reused, because leases have
        # gained or lost keys since it was computed.
        at_start=keyless.intersection(earlier.listed) | later.at_start.intersection(earlier.listed),
        keyless=keyless,
        first_count=earlier.first_count,
        in_use=later.in_use | (earlier.in_use & listed - later.keyless),
    )


def carry_samples(previous: ScanData, current: ScanData) -> ScanData:
    """
    Add the previous interval's samples of the live leases that a finished interval did not sample.

    A lease with a TTL of an hour is sampled only every 40 minutes, and would have no verdict in
    the intervals between. A lease is live if it had a key under the prefixes in this interval, or
    is keyless and still listed.
    """
    live_leases = set(current.sessions.keyless.intersection(current.sessions.listed))
    for prefix in current.prefixes:
        written = (event.key for event in prefix.events if isinstance(event, KeyPut))
        live_leases.update(
            key.lease_id for key in chain(prefix.first.keys, written, prefix.latest.keys)
        )
    kept = {lease: previous.samples[lease] for lease in live_leases & previous.samples.keys()}
    # Overwriting is safe: a lease's current samples already include the carried-over ones. So
    # `kept` only adds the leases that this interval did not sample.
    samples = {**kept, **current.samples}
    leadership = current.leadership.merge(previous.leadership)
    return replace(current, samples=samples, leadership=leadership)


def compact_for_next_interval(current: ScanData) -> ScanData:
    """Compact a finished interval of a continuous scan, for the next interval to merge with."""
    # Fewer samples prove fewer keepalives, and a young hold has none to spare.
    holders = (lock.holder for _, last in current.locks.values() for lock in last if lock.holder)
    old = current.first_holds
    young = {holder.lease_id for holder in holders if holder.hold not in old}
    samples = {
        lease: samples if lease in young else compact_samples(samples)
        for lease, samples in current.samples.items()
    }
    leadership = Leadership.from_samples(chain.from_iterable(samples.values()), current.probes)
    return replace(current, samples=samples, leadership=leadership)


def advance_prior_runs(run: RunRecord, prior_runs: PriorRuns) -> PriorRuns:
    """Return `prior_runs` updated with a finished run, in memory and without the history."""
    holds = {
        seen.hold: KeySightings(
            first_answered_at=seen.first_answered_at,
            last_asked_at=seen.last_asked_at,
            held_first_answered_at=seen.held_first_answered_at,
            waited_until_at=seen.waited_until_at,
        )
        for seen in backdate_holds(run, prior_runs.holds).holds
    }
    # Keep the ownership periods that are still open, and whatever is recent enough to be reported.
    since_at = run.ended_at - REPORTED_FOR_S
    return replace(
        prior_runs,
        runs=prior_runs.runs + 1,
        holds=holds,
        blocking_since=run.blocking_since,
        once_leased=frozenset(run.once_leased),
        pending=tuple(run.pending),
        ownerships=tuple(
            period for period in run.ownerships if (period.ended_at or since_at) >= since_at
        ),
        disruptions=tuple(
            disruption for disruption in run.disruptions if disruption.by_at >= since_at
        ),
    )


def advance_open_findings(
    before: Iterable[PriorFinding], now: Iterable[PriorFinding]
) -> tuple[PriorFinding, ...]:
    """Return the pending findings after an interim report, which keeps open ones like a run."""
    kinds = (VerdictKind.EXPIRING_WAITERS, VerdictKind.LEAKED_SESSION)
    # A first sighting of expiring waiters is no finding yet, and the next second confirms nothing.
    followed = (one for one in now if one.kind in kinds and (one.leases or one.runs > 1))
    return (*(one for one in before if one.kind not in kinds), *followed)


def backdate_holds(run: RunRecord, sightings: Mapping[Hold, KeySightings]) -> RunRecord:
    """Return the run, with each hold's times extended back to when a run first saw it."""
    # A hold that no earlier run saw is merged with itself, which changes nothing.
    merged = (
        merge_sightings(seen_hold, sightings.get(seen_hold.hold, seen_hold))
        for seen_hold in run.holds
    )
    return replace(run, holds=tuple(merged)) if sightings else run


def merge_prior_runs(stored: PriorRuns, in_memory: PriorRuns) -> PriorRuns:
    """Combine what the history has stored with what a continuous scan remembers in memory."""
    # For a hold that is in both, take the earliest first sighting and the latest last sighting.
    holds = {
        hold: merge_sightings(known, stored.holds.get(hold, known))
        for hold, known in in_memory.holds.items()
    }
    return replace(
        stored,
        holds={**stored.holds, **holds},
        pending=in_memory.pending or stored.pending,
        flagged=stored.flagged | in_memory.flagged,
        reported=stored.reported | in_memory.reported,
        critical_for={**stored.critical_for, **in_memory.critical_for},
        once_leased=stored.once_leased | in_memory.once_leased,
        blocking_since={**in_memory.blocking_since, **stored.blocking_since},
        ownerships=tuple(merge_ownerships(in_memory.ownerships, stored.ownerships).values()),
        # Concatenate, removing duplicates.
        disruptions=tuple(dict.fromkeys((*in_memory.disruptions, *stored.disruptions))),
    )
