"""Predicates that check the reason given for an undetermined verdict."""

from __future__ import annotations

from lockdoctor.core.model.verdict import UndeterminedReason
from tests.simulation.predicates.registry import NEAR_S, Claim, holds
from tests.simulation.truth import Purpose, looks_like_data

TERM_LAG_S = 1.0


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
    return claim.trace is not None and not claim.trace.renewals


def _first_read_at(claim: Claim) -> float:
    return claim.run.true(claim.trace.samples[0].asked_at) if claim.trace else float("inf")
