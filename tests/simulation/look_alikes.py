"""
The healthy behavior that etcd cannot tell from each `likely` verdict.

A likely verdict may be wrong only where the ground truth shows its look-alike.
"""

from collections.abc import Callable
from itertools import pairwise
from typing import NamedTuple

from lockdoctor.core.model.verdict import VerdictKind
from tests.simulation.predicates.registry import NEAR_S, Claim
from tests.simulation.truth import End, LeaseLife


class LookAlike(NamedTuple):
    """What a wrong verdict really was."""

    what: str
    explains: Callable[[Claim], bool]


def _was_late(claim: Claim, lease: LeaseLife | None) -> bool:
    """Return whether a keepalive had taken longer than the usual third of the TTL."""
    return lease is not None and any(
        min(later, claim.run.ended_at + NEAR_S) - earlier > lease.ttl_s / 3 + NEAR_S
        for earlier, later in pairwise([lease.granted_at, *lease.renewals, lease.ended_at])
    )


def _has_late_waiter(claim: Claim) -> bool:
    leases = (claim.truth.leases.get(life.lease_at(claim.at)) for life in claim.queue[1:])
    return any(_was_late(claim, lease) for lease in leases)


def _was_revoked_at_deadline(claim: Claim) -> bool:
    """
    Return whether the lease of a silent holder was revoked in its last second.

    etcd rounds TTLs down to seconds, and deletes the keys of a revoked and an expired lease alike.
    """
    return any(
        lease.end is End.REVOKED
        and lease.deadline - lease.ended_at <= 1 + NEAR_S
        and _was_late(claim, lease)
        for lease in claim.named_leases
    )


def _have_idle_sessions_grown(claim: Claim) -> bool:
    """Return whether the sessions idle by design, and became more. A steady pool is no excuse."""
    named, now = claim.named_leases, claim.run.ended_at
    explained = sum(lease.may_idle or lease.forgotten_at <= now for lease in named)
    before = min(lease.granted_at for lease in named) - NEAR_S
    idle = (lease for lease in claim.truth.leases.values() if lease.may_idle and lease.renewals)
    growth = sum(lease.lives_at(now) - lease.lives_at(before) for lease in idle)
    return explained * 2 > len(named) and growth > 0


_LATE = "late keepalives, or a paused client"
_LATE_HOLDER = LookAlike(_LATE, lambda claim: _was_late(claim, claim.lease))
_POOL = LookAlike(
    "a pool that starts or grows, or more waiters that poll", _have_idle_sessions_grown
)

LOOK_ALIKES = {
    VerdictKind.EXPIRING: _LATE_HOLDER,
    VerdictKind.EXPIRING_WAITERS: LookAlike(_LATE, _has_late_waiter),
    VerdictKind.RESET_BY_ELECTIONS: _LATE_HOLDER,
    VerdictKind.LOST_LOCK: LookAlike(
        "a revoke in the last second of a lease without keepalives", _was_revoked_at_deadline
    ),
    VerdictKind.LEAKED_SESSION: _POOL,
    VerdictKind.SESSION_PILE_UP: _POOL,
    # Only these locks have jobs of varied lengths. degrees.py limits how many may be accused.
    VerdictKind.SUSPECTED_LEAK: LookAlike(
        "an unusually long job", lambda claim: claim.name in claim.truth.aged
    ),
}


def has_look_alike(claim: Claim) -> bool:
    """Return whether a wrong likely verdict is about its known look-alike."""
    look_alike = LOOK_ALIKES.get(claim.verdict.kind)
    return look_alike is not None and look_alike.explains(claim)
