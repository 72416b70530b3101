"""Predicates that check the reason given for an undetermined verdict."""

from lockdoctor.core.model.verdict import UndeterminedReason
from tests.simulation.predicates.registry import NEAR_S, Claim, holds
from tests.simulation.truth import Purpose, looks_like_data

TERM_LAG_S = 1.0
NOTICED_WITHIN_S = 15.0
"""How long a scan may take to notice that a new holder has kept its lock, and to sample it."""
SAMPLED_WITHIN_S = 5.0
"""How soon after a keepalive a scan must have sampled the lease."""


@holds(UndeterminedReason.KIND_UNKNOWN)
def _kind_unknown(claim: Claim) -> bool | None:
    """Check that the kind is unknown. A configured kind does not apply to a data-like key."""
    key = claim.key
    is_configured = claim.run.policy.kind_of(claim.name) is not None
    kind_applies = is_configured and not (key and looks_like_data(key, claim.at))
    return key is not None and not key.proves_itself and not kind_applies


@holds(UndeterminedReason.NO_LEASE)
def _no_lease(claim: Claim) -> bool | None:
    return claim.key is not None and not claim.key.lease_at(claim.at)


@holds(UndeterminedReason.READ_DENIED)
def _read_denied(claim: Claim) -> bool | None:
    return claim.lease_id in claim.played.denied_leases


@holds(UndeterminedReason.NOT_FOLLOWED)
def _not_followed(claim: Claim) -> bool | None:
    """Check that the key was written with this lease during the run."""
    key = claim.key
    return key is not None and any(
        lease == claim.lease_id and at >= claim.run.started_at for at, lease in key.leases
    )


@holds(UndeterminedReason.LEASE_GONE)
def _lease_gone(claim: Claim) -> bool | None:
    has_ended = claim.lease is not None and claim.lease.ended_at <= claim.run.ended_at + NEAR_S
    return has_ended and claim.key is not None


@holds(UndeterminedReason.BLOCKED_BY_OTHER_KIND)
def _blocked_by_other_kind(claim: Claim) -> bool | None:
    first = next(iter(claim.queue), None)
    return first is not None and not (first.proves_itself and first.purpose is Purpose.LOCK)


@holds(UndeterminedReason.LIMIT_NOT_PASSED)
def _limit_not_passed(claim: Claim) -> bool | None:
    return claim.stated.hold_s is not None and bool(claim.queue)


@holds(UndeterminedReason.NOT_OLD)
def _not_old(claim: Claim) -> bool | None:
    return claim.stated.hold_s is None and bool(claim.queue)


@holds(UndeterminedReason.NEW_LEADER)
def _new_leader(claim: Claim) -> bool | None:
    """Check for a real election, not just a keepalive. The new raft term can appear late."""
    first = _first_read_at(claim) - TERM_LAG_S
    return any(first <= at <= claim.run.ended_at for at in claim.truth.elections)


@holds(UndeterminedReason.TERM_UNCONFIRMED)
def _term_unconfirmed(claim: Claim) -> bool | None:
    first = _first_read_at(claim)
    increases = [*claim.truth.elections, *(claim.lease.renewals if claim.lease else ())]
    return any(first <= at <= claim.run.ended_at for at in increases)


@holds(UndeterminedReason.FEW_RENEWALS)
def _few_renewals(claim: Claim) -> bool | None:
    return claim.lease is not None and bool(claim.lease.renewals)


@holds(UndeterminedReason.NO_RENEWAL_SEEN)
def _no_renewal_seen(claim: Claim) -> bool | None:
    if claim.trace is None or claim.trace.renewals:
        return False
    return not _has_overlooked_keepalive(claim)


def _has_overlooked_keepalive(claim: Claim) -> bool:
    """
    Return whether a lock's holder sent a keepalive that the scan had ample time to see.

    "No keepalive seen" always agrees with the report's own samples, even if the scan stopped taking
    them. So compare it with the keepalives that were really sent.
    """
    key, lease, run = claim.key, claim.lease, claim.run
    if key is None or lease is None or key.purpose is not Purpose.LOCK or not run.look.window_s:
        return False
    if any(run.started_at <= at <= run.ended_at for at in claim.truth.elections):
        return False  # a new etcd leader hides keepalives
    since = max(key.held_from, lease.granted_at, run.started_at) + NOTICED_WITHIN_S
    until = min(claim.at, run.started_at + run.look.window_s)
    # A lease that is not charted is sampled when Go's client would have renewed it, and then only
    # near its deadline. So a later keepalive may go unseen.
    return any(
        claim.truth.left_s(lease, at - NEAR_S) >= lease.ttl_s * 2 / 3
        for at in lease.renewed_between(since, until - SAMPLED_WITHIN_S)
    )


def _first_read_at(claim: Claim) -> float:
    return claim.run.true(claim.trace.samples[0].asked_at) if claim.trace else float("inf")
