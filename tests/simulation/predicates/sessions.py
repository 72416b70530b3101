"""Predicates for statements about keyless leases, individually and in groups."""

from collections.abc import Mapping
from itertools import pairwise

from lockdoctor.core.evidence import keys
from lockdoctor.core.evidence.sessions import SessionLeak
from lockdoctor.core.model.recent_runs import REUSED_FOR_S
from tests.simulation.play import MEMBERS
from tests.simulation.predicates.registry import NEAR_S, Claim, holds
from tests.simulation.truth import MEMBER, NO_LEASE, LeaseLife


def is_keyless(claim: Claim, lease: LeaseLife) -> bool:
    """Return whether a lease had no keys at some point during the run."""
    return any(not claim.truth.keys_on(lease.id, at) for at in claim.moments)


@holds(keys.Keyless)
def _keyless(claim: Claim) -> bool | None:
    return claim.lease is not None and is_keyless(claim, claim.lease)


@holds(keys.SessionsGrew)
def _sessions_grew(claim: Claim) -> bool | None:
    evidence, end, leases = claim.said, claim.run.ended_at, claim.named_leases
    since = end - evidence.watched_s - NEAR_S
    new = sum(
        since <= lease.granted_at and bool(lease.renewals) and is_keyless(claim, lease)
        for lease in leases
    )
    ended = sum(since <= lease.ended_at <= end + NEAR_S for lease in claim.truth.leases.values())
    return new >= evidence.new and evidence.ended <= ended


COUNTED_WITHIN_S = 3.0
"""How long before its end a run may have counted. It still confirms the raft term after that."""


def was_count(claim: Claim, count: int, at: float) -> bool:
    """Return whether the cluster had this many keyless leases at about the given time."""
    truth, world = claim.truth, claim.played.world
    keyless = [
        {
            lease.id
            for lease in truth.leases.values()
            if lease.lives_at(moment) and not truth.keys_on(lease.id, moment)
        }
        for moment in truth.moments(at - COUNTED_WITHIN_S, at + COUNTED_WITHIN_S)
    ]
    unseen = claim.played.denied_leases | _had_keys_outside(claim, at)
    always = set.intersection(*keyless) - unseen
    # etcd still lists a ghost, so nothing shows that it has ended until its next sample.
    ghosts = {lease_id for lease_id in truth.ghosts if truth.leases[lease_id].ended_at <= at}
    at_most = len(ghosts.union(*keyless))
    return (world.keys_of_leases_denied or len(always) <= count) and count <= at_most


def _had_keys_outside(claim: Claim, until: float) -> set[int]:
    """
    Return the leases that had a key outside the scanned prefixes during the run.

    No watch shows such a key go, so its lease may count as in use until the next run.
    """
    prefixes, since = tuple(claim.run.request.prefixes), claim.run.started_at
    return {
        lease
        for life in claim.truth.lives
        if not life.key.startswith(prefixes)
        for (from_at, lease), (to_at, _) in pairwise([*life.leases, (life.ended_at, NO_LEASE)])
        if max(since, from_at) <= min(until, to_at)
    }


@holds("keyless leases")
def _keyless_count(claim: Claim) -> bool | None:
    return was_count(claim, claim.said, claim.run.ended_at)


@holds(SessionLeak)
def _session_leak(claim: Claim) -> bool | None:
    """Check both counts at their times, and that each named lock's waiters left a session."""
    evidence, truth, end = claim.said, claim.truth, claim.run.ended_at
    ids = {session.trace.lease_id for session in claim.run.report.sessions}
    gave_up_on = {
        life.queue
        for life in truth.lives
        if life.ended_at <= min(end + NEAR_S, life.held_from) and life.leases[-1][1] in ids
    }
    # After a reboot, the time between two runs is only as good as their wall clocks.
    offsets_s = {claim.run.look.clock_s - run.look.clock_s for run in claim.played.runs}
    grown = evidence.count - evidence.before
    if evidence.is_partial:
        return claim.played.world.lease_list_denied and evidence.count == len(ids)
    return (
        evidence.count == len(ids)
        and any(was_count(claim, evidence.before, end - evidence.over_s + s) for s in offsets_s)
        and (not evidence.rate_per_s or abs(evidence.rate_per_s * evidence.over_s - grown) < 0.5)
        and gave_up_on.issuperset(evidence.locks)
    )


@holds(keys.SessionsAlike)
def _similar_sessions(claim: Claim) -> bool | None:
    evidence = claim.said
    named = claim.named_leases or [
        claim.truth.leases[session.trace.lease_id] for session in claim.run.report.sessions
    ]
    same_ttl = [lease for lease in named if lease.ttl_s == evidence.granted_ttl_s]
    granted_after_at = evidence.granted_after_at
    gaps = [b - a for lease in same_ttl for a, b in pairwise([lease.granted_at, *lease.renewals])]
    return (
        len(same_ttl) >= evidence.sessions
        and (evidence.member is None or evidence.member in {f"{member:x}" for member in MEMBERS})
        and (evidence.member_bits is None or evidence.member_bits == f"{MEMBER:04x}")
        and (
            granted_after_at is None
            or all(granted_after_at <= lease.granted_at for lease in same_ttl)
        )
        and (evidence.every_at_most_s is None or min(gaps) <= evidence.every_at_most_s + NEAR_S)
    )


@holds(keys.AbandonedSessions)
def _abandoned_sessions(claim: Claim) -> bool | None:
    since, until = _recalled_since(claim), claim.run.ended_at + NEAR_S
    left = (life for life in claim.truth.lives if since <= life.gave_up_at <= until)
    left_at = {life.leases[-1][1]: life.gave_up_at for life in left}
    return _renewed_since(claim, left_at) >= claim.said.sessions


@holds(keys.ReplacedSessions)
def _replaced_sessions(claim: Claim) -> bool | None:
    since, until = _recalled_since(claim), claim.run.ended_at + NEAR_S
    left_at = {
        before: at
        for life in claim.truth.lives
        for (_, before), (at, now) in pairwise(life.leases)
        if since <= at <= until and before not in {NO_LEASE, now}
    }
    return _renewed_since(claim, left_at) >= claim.said.sessions


def _recalled_since(claim: Claim) -> float:
    """Return when the oldest run began whose observations this one may use."""
    recent = (
        run for run in claim.played.runs if run.ended_at >= claim.run.started_at - REUSED_FOR_S
    )
    return min(run.started_at for run in recent) - NEAR_S


def _renewed_since(claim: Claim, left_at: Mapping[int, float]) -> int:
    """Count the sessions kept alive after their key was gone, even if they ended later."""
    until = claim.run.ended_at + NEAR_S
    leases = claim.truth.leases
    return sum(
        bool(leases[lease_id].renewed_between(at, until)) for lease_id, at in left_at.items()
    )


@holds(keys.SessionsIdle)
def _sessions_idle(claim: Claim) -> bool | None:
    evidence, leases = claim.said, claim.named_leases
    lived_s = [claim.run.ended_at - lease.granted_at for lease in leases]
    return (
        len(leases) == evidence.sessions
        and min(lived_s) >= evidence.limit_s - NEAR_S
        and max(lived_s) >= evidence.longest_at_least_s - NEAR_S
        and all(is_keyless(claim, lease) for lease in leases)
    )
