"""What is said of one lease: renewed or not, ended, expired, its TTL."""

from __future__ import annotations

from lockdoctor.evidence import renewals
from lockdoctor.locks.leases import NoSample
from tests.simulation.predicates.registry import NEAR_S, Claim, holds
from tests.simulation.truth import End


@holds(renewals.Renewed)
def _renewed(claim: Claim) -> bool | None:
    said, lease, trace = claim.said, claim.lease, claim.trace
    if lease is None or trace is None:
        return None if lease else False
    end = claim.run.true(trace.samples[-1].answered_at)
    true = lease.renewed_between(end - said.watched_s - NEAR_S, end)
    if len(true) < said.renewals:
        return False
    if said.at_most_every_s is None:
        return True
    first, last = (
        claim.run.true(t)
        for t in (trace.increases[0].last.earliest, trace.increases[-1].last.latest)
    )
    between = lease.renewed_between(first - NEAR_S, last + NEAR_S)
    mean = (between[-1] - between[0]) / (len(between) - 1) if len(between) > 1 else float("inf")
    return mean <= said.at_most_every_s + NEAR_S


@holds(renewals.NotRenewed)
def _not_renewed(claim: Claim) -> bool | None:
    said, lease, trace = claim.said, claim.lease, claim.trace
    if lease is None or trace is None or trace.last is None:
        return None
    read = claim.run.true(trace.last.asked_at)
    return (
        not lease.renewed_between(read - said.unrenewed_for_s + NEAR_S, read)
        and claim.truth.left_s(lease, read) <= said.remaining_s + NEAR_S
        and lease.ttl_s == said.granted_s
        and read + claim.truth.left_s(lease, read) <= claim.run.true(said.ends_at) + NEAR_S
    )


@holds(renewals.LeaseEnded)
def _lease_ended(claim: Claim) -> bool | None:
    return claim.lease is not None and claim.lease.ended_at <= claim.run.ended_at + NEAR_S


@holds(renewals.Expired)
def _expired(claim: Claim) -> bool | None:
    """A lease may end after its last look-up."""
    said, first, last = claim.said, claim.run.started_at, claim.run.ended_at
    leases = [lease for lease in claim.named_leases if lease.ended_at > first]
    late = [claim.truth.expired_for_s(each, first, min(last, each.ended_at)) for each in leases]
    return len(claim.named_leases) == said.leases == len(late) and (
        max(late) >= said.for_s - NEAR_S
    )


@holds(renewals.ListedNotFound)
def _listed_not_found(claim: Claim) -> bool | None:
    said, at, leases = claim.said, claim.run.ended_at, claim.named_leases
    are_ghosts = all(each.id in claim.truth.ghosts and each.ended_at <= at for each in leases)
    longest = max((at - each.ended_at for each in leases), default=0.0)
    return are_ghosts and len(leases) == said.leases and longest >= said.for_s - NEAR_S


@holds(renewals.KeyWithoutLease)
def _key_without_lease(claim: Claim) -> bool | None:
    key = claim.key
    lease = claim.truth.leases.get(key.lease_at(claim.at)) if key else None
    return lease is not None and lease.ended_at <= claim.at - claim.said.for_s + NEAR_S


@holds(renewals.LateRenewal)
def _late_renewal(claim: Claim) -> bool | None:
    said, lease = claim.said, claim.lease
    if lease is None or lease.ttl_s != said.granted_s:
        return False
    return any(left <= said.remaining_at_most_s + NEAR_S for left in lease.left_s)


@holds(renewals.LongTtl)
def _long_ttl(claim: Claim) -> bool | None:
    said, lease = claim.said, claim.lease
    return lease is not None and lease.ttl_s == said.granted_s and said.granted_s > said.limit_s


@holds(renewals.Unobservable)
def _unobservable(claim: Claim) -> bool | None:
    return claim.lease is not None and claim.lease.ttl_s == claim.said.granted_s


@holds(renewals.ReadFailed)
def _read_failed(claim: Claim) -> bool | None:
    if claim.said.reason is NoSample.NOT_FOLLOWED:
        return claim.key is not None and claim.key.leases[-1][0] >= claim.run.started_at
    return claim.lease_id in claim.played.denied_leases


@holds(renewals.TermUnconfirmed, renewals.LeaderChanged)
def _leader_changed(claim: Claim) -> bool | None:
    lease, trace = claim.lease, claim.trace
    if lease is None or trace is None:
        return False
    first = claim.run.true(trace.samples[0].asked_at)
    increases = [*claim.truth.elections, *lease.renewals]
    return any(first <= at <= claim.run.ended_at for at in increases)


def ran_out(claim: Claim) -> bool:
    """Return whether nobody renewed the lease after its last reading, and it ran out."""
    lease, trace = claim.lease, claim.trace
    if lease is None or trace is None or trace.last is None:
        return False
    read = claim.run.true(trace.last.asked_at)
    return not lease.renewed_between(read, float("inf")) and lease.end in {End.RAN_OUT, None}


@holds(renewals.ResetByLeaders)
def _reset_by_leaders(claim: Claim) -> bool | None:
    said, lease, trace = claim.said, claim.lease, claim.trace
    if lease is None or trace is None:
        return False
    end = claim.run.true(trace.samples[-1].answered_at)
    changes = [at for at in claim.truth.elections if end - said.over_s - NEAR_S <= at <= end]
    return len(changes) >= said.leader_changes and lease.ttl_s == said.granted_s
