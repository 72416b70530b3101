"""
A lock may be called healthy only for one of four reasons, whatever the verdict's confidence.

The reasons are checked against what really happened, not against the evidence that the verdict
cites. So a leaked lock passes only if it really was released before, or really is within its limit.
"""

import re

from lockdoctor.core.locks.locks import Kind
from tests.simulation.predicates.registry import NEAR_S, WATCH_LAG_S, Claim, holds
from tests.simulation.truth import End, Purpose

REASON = "healthy for a reason"
SIMILAR = 3
"""A hold is like an earlier one until it has lasted this many times as long."""
RELEASED = {End.DELETED, End.REVOKED}
"""Unlock deletes the key, and Close revokes its lease. An expiry is no release."""


@holds(REASON)
def _has_reason(claim: Claim) -> bool:
    reasons = (_was_released_in_run, _is_within_limit, _is_like_released_hold, _is_held_by_design)
    return any(reason(claim) for reason in reasons)


def _was_released_in_run(claim: Claim) -> bool:
    since, until = claim.run.started_at - NEAR_S, claim.run.ended_at + NEAR_S
    prefix = claim.truth.prefixes.get(claim.name, claim.name)
    ends = RELEASED if claim.queue else set(End)  # a lock that is free has not leaked
    return any(
        life.end in ends and since <= life.ended_at <= until
        for life in claim.truth.lives
        if life.key == claim.name
        or (life.key.startswith(prefix) and life.held_from <= life.ended_at)
    )


def _is_within_limit(claim: Claim) -> bool:
    limit_s, held_s = claim.stated.hold_s, claim.held_s
    return limit_s is not None and held_s is not None and held_s <= limit_s + NEAR_S


def _is_like_released_hold(claim: Claim) -> bool:
    if claim.stated.hold_s is not None or claim.held_s is None:
        return False
    held_s, longest_s = claim.held_s, longest_released_s(claim)
    if longest_s and claim.run.look.window_s:
        # A watch times both holds, and learns of each start and end up to WATCH_LAG_S late.
        held_s, longest_s = held_s - WATCH_LAG_S, longest_s + WATCH_LAG_S
    return held_s < SIMILAR * longest_s + NEAR_S


def longest_released_s(claim: Claim) -> float:
    """Return the longest released hold of the lock, or of one whose name differs only by IDs."""
    name = without_ids(claim.name)
    lengths_s = [
        life.ended_at - life.held_from
        for life in claim.truth.lives
        if life.queue and without_ids(life.queue) == name and life.end in RELEASED
        if life.held_from <= life.ended_at <= claim.run.ended_at
    ]
    if aged := claim.truth.aged.get(claim.name):
        lengths_s += [use.end - use.start for use in aged.past if not use.has_lapsed]
    return max(lengths_s, default=0.0)


def without_ids(name: bytes) -> bytes:
    """Replace each number in a name with a star. The clients of a world use no other IDs."""
    return re.sub(rb"\d+", b"*", name)


def _is_held_by_design(claim: Claim) -> bool:
    if claim.run.policy.kind_of(claim.name) in {Kind.ELECTION, Kind.REGISTRATION}:
        return True
    holder = claim.key or next(iter(claim.queue), None)
    return holder is not None and holder.purpose in {Purpose.ELECTION, Purpose.REGISTRATION}
