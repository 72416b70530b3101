"""Predicates for groups of keys: held locks that pile up, and repeated registrations."""

from lockdoctor.core.evidence.groups import LocksPileUp, RegisteredRepeatedly
from lockdoctor.core.evidence.queue import SimilarReleased
from lockdoctor.core.model.verdict import VerdictKind
from tests.simulation.predicates.reasons import RELEASED, without_ids
from tests.simulation.predicates.registry import NEAR_S, WATCH_LAG_S, Claim, holds


@holds(VerdictKind.LOCK_PILE_UP, VerdictKind.DUPLICATE_REGISTRATION)
def _group_has_leaked(claim: Claim) -> bool:
    """Check that most of the group's leases will never be closed."""
    leaked = [lease.forgotten_at <= claim.run.ended_at for lease in claim.named_leases]
    return sum(leaked) * 2 > len(leaked)


@holds(LocksPileUp)
def _locks_pile_up(claim: Claim) -> bool:
    """Check the number of held locks, and that they grew within the reported time."""
    evidence = claim.said
    holders = [
        life
        for life in claim.truth.keys_at(claim.at)
        if life.queue and without_ids(life.queue) == evidence.pattern and life.held_from <= claim.at
    ]
    since = claim.run.ended_at - evidence.over_s - NEAR_S
    new = sum(life.held_from >= since for life in holders)
    return len(holders) >= evidence.count and new >= evidence.count - evidence.before > 0


@holds(SimilarReleased)
def _similar_released(claim: Claim) -> bool:
    """Check the number of releases in the lock's family, and the longest reported hold."""
    since, until = claim.run.started_at - NEAR_S, claim.run.ended_at + NEAR_S
    released = [
        life
        for life in claim.truth.lives
        if life.queue and without_ids(life.queue) == without_ids(claim.name)
        if life.end in RELEASED and max(since, life.held_from) <= life.ended_at <= until
    ]
    lengths_s = (life.ended_at - life.held_from for life in released)
    return len(released) >= claim.said.releases and any(
        abs(length_s - claim.said.longest_s) <= WATCH_LAG_S for length_s in lengths_s
    )


@holds(RegisteredRepeatedly)
def _registered_repeatedly(claim: Claim) -> bool:
    """Check the number of keys with the address, each on its own kept-alive lease."""
    evidence = claim.said
    leases = {
        life.lease_at(claim.at)
        for life in claim.truth.keys_at(claim.at)
        if life.key.startswith(evidence.prefix) and evidence.address.encode() in life.value
    }
    return sum(bool(claim.truth.leases[lease].renewals) for lease in leases) >= evidence.count
