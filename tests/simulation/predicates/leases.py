"""Predicates for statements about a lease: its renewals, expiry and TTL."""

from lockdoctor.core.evidence import renewals, short_holds
from lockdoctor.core.locks.leases import NoSampleReason
from tests.simulation.predicates.registry import NEAR_S, Claim, holds
from tests.simulation.truth import End


@holds(renewals.Renewed)
def _renewed(claim: Claim) -> bool | None:
    evidence, lease, trace = claim.said, claim.lease, claim.trace
    if lease is None or trace is None:
        return None if lease else False
    end = claim.run.true(trace.samples[-1].answered_at)
    true_renewals = lease.renewed_between(end - evidence.watched_s - NEAR_S, end)
    if len(true_renewals) < evidence.renewals:
        return False
    if evidence.at_most_every_s is None:
        return True
    first, last = (
        claim.run.true(t)
        for t in (trace.increases[0].last_renewal.earliest, trace.increases[-1].last_renewal.latest)
    )
    between = lease.renewed_between(first - NEAR_S, last + NEAR_S)
    mean = (between[-1] - between[0]) / (len(between) - 1) if len(between) > 1 else float("inf")
    return mean <= evidence.at_most_every_s + NEAR_S


@holds(renewals.NotRenewed)
def _not_renewed(claim: Claim) -> bool | None:
    evidence, lease, trace = claim.said, claim.lease, claim.trace
    if lease is None or trace is None or trace.last is None:
        return None
    sampled_at = claim.run.true(trace.last.asked_at)
    return (
        not lease.renewed_between(sampled_at - evidence.unrenewed_for_s + NEAR_S, sampled_at)
        and claim.truth.left_s(lease, sampled_at) <= evidence.remaining_s + NEAR_S
        and lease.ttl_s == evidence.granted_s
        and sampled_at + claim.truth.left_s(lease, sampled_at)
        <= claim.run.true(evidence.ends_at) + NEAR_S
    )


@holds(short_holds.SlowExpiry)
def _slow_expiry(claim: Claim) -> bool | None:
    """Check that the lease has a long TTL, and had no more time left than was said."""
    trace = claim.lock.holder_trace
    lease = claim.truth.leases[trace.lease_id]  # a blocked queue's verdict names a waiter's lease
    sampled_at = claim.run.true(trace.last.asked_at)
    left_s = claim.truth.left_s(lease, sampled_at)
    return (
        lease.ttl_s > 60
        and left_s <= claim.said.remaining_s + NEAR_S
        and sampled_at + left_s <= claim.run.true(claim.said.ends_at) + NEAR_S
    )


@holds(renewals.LeaseEnded)
def _lease_ended(claim: Claim) -> bool | None:
    return claim.lease is not None and claim.lease.ended_at <= claim.run.ended_at + NEAR_S


@holds(renewals.Expired)
def _expired(claim: Claim) -> bool | None:
    """Check how long the leases were overdue. A lease may end after its last sample."""
    evidence, first, last = claim.said, claim.run.started_at, claim.run.ended_at
    leases = [lease for lease in claim.named_leases if lease.ended_at > first]
    overdue_s = [
        claim.truth.expired_for_s(lease, first, min(last, lease.ended_at)) for lease in leases
    ]
    return len(claim.named_leases) == evidence.leases == len(overdue_s) and (
        max(overdue_s) >= evidence.for_s - NEAR_S
    )


@holds(renewals.ListedNotFound)
def _listed_not_found(claim: Claim) -> bool | None:
    evidence, at, leases = claim.said, claim.run.ended_at, claim.named_leases
    are_ghosts = all(lease.id in claim.truth.ghosts and lease.ended_at <= at for lease in leases)
    longest = max((at - lease.ended_at for lease in leases), default=0.0)
    return are_ghosts and len(leases) == evidence.leases and longest >= evidence.for_s - NEAR_S


@holds(renewals.KeyWithoutLease)
def _key_without_lease(claim: Claim) -> bool | None:
    key = claim.key
    lease = claim.truth.leases.get(key.lease_at(claim.at)) if key else None
    return lease is not None and lease.ended_at <= claim.at - claim.said.for_s + NEAR_S


@holds(renewals.LateRenewal)
def _late_renewal(claim: Claim) -> bool | None:
    evidence, lease = claim.said, claim.lease
    if lease is None or lease.ttl_s != evidence.granted_s:
        return False
    return any(left <= evidence.remaining_at_most_s + NEAR_S for left in lease.left_s)


@holds(renewals.LongTtl)
def _long_ttl(claim: Claim) -> bool | None:
    evidence, lease = claim.said, claim.lease
    return (
        lease is not None
        and lease.ttl_s == evidence.granted_s
        and evidence.granted_s > evidence.limit_s
    )


@holds(renewals.Unobservable)
def _unobservable(claim: Claim) -> bool | None:
    return claim.lease is not None and claim.lease.ttl_s == claim.said.granted_s


@holds(renewals.ReadFailed)
def _read_failed(claim: Claim) -> bool | None:
    if claim.said.reason is NoSampleReason.NOT_FOLLOWED:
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
    """Return whether the lease expired without a keepalive after its last sample."""
    lease, trace = claim.lease, claim.trace
    if lease is None or trace is None or trace.last is None:
        return False
    sampled_at = claim.run.true(trace.last.asked_at)
    # A fault may destroy the lease first. Only its client's Close shows that the client still ran.
    return not lease.renewed_between(sampled_at, float("inf")) and lease.end is not End.REVOKED


@holds(renewals.ResetByLeaders)
def _reset_by_leaders(claim: Claim) -> bool | None:
    evidence, lease, trace = claim.said, claim.lease, claim.trace
    if lease is None or trace is None:
        return False
    end = claim.run.true(trace.samples[-1].answered_at)
    changes = [at for at in claim.truth.elections if end - evidence.over_s - NEAR_S <= at <= end]
    return len(changes) >= evidence.leader_changes and lease.ttl_s == evidence.granted_s
