"""What is said of a hold beside the earlier holds of its lock, and of those whom it keeps out."""

from __future__ import annotations

from collections.abc import Iterable
from math import inf
from typing import NamedTuple

from lockdoctor.evidence import holds as held
from lockdoctor.evidence import renewals
from lockdoctor.evidence.holds import WhyUnread
from tests.simulation.predicates.reasons import SIMILAR, longest_released_s
from tests.simulation.predicates.registry import NEAR_S, Claim, holds
from tests.simulation.truth import End, KeyLife

BLOCKING_AFTER_S, SUSPECT_AFTER_S = 600.0, 3600.0


class Span(NamedTuple):
    """One earlier hold: from the write that began it to the one that ended it."""

    began_at: float
    ended_at: float
    writes: int
    ended_revision: int


def _earlier(claim: Claim) -> list[Span]:
    """Return the holds before the present one that etcd can still show, the latest first."""
    truth, holder = claim.truth, next(iter(claim.queue), None)
    if holder is None:
        return []
    since = max((at for at in truth.rebuilt_at if at <= claim.at), default=-inf)
    found = [
        Span(
            life.held_from,
            life.ended_at,
            life.end_revision - life.held_revision,
            life.end_revision,
        )
        for life in truth.lives
        if life.queue == claim.name and life is not holder and life.created_at > since
        if life.held_from <= life.ended_at <= claim.at
    ]
    return sorted(found, key=lambda each: -each.ended_at)


@holds(held.EarlierHolds)
def _earlier_holds(claim: Claim) -> bool | None:
    """Each bound holds for the true lengths, in writes and in seconds."""
    said, past, truth = claim.said, _earlier(claim), claim.truth
    holder = next(iter(claim.queue), None)
    if holder is None:
        return None
    began = holder.held_revision
    this = truth.revision_at(claim.at) - began
    # The reads went back from a moment of this hold, so at least as far from its beginning.
    reached = [each for each in past if each.ended_revision > began + this - said.writes]
    own_s = claim.at - holder.held_from
    return (
        said.met <= len(past)
        and _are_as_long([each.writes for each in said.latest], [each.writes for each in past])
        and _are_as_long(
            [each.for_s for each in said.latest], [e.ended_at - e.began_at + NEAR_S for e in past]
        )
        and said.this_at_least <= this
        and said.this_at_least_s <= own_s + NEAR_S
        and all(each.writes <= said.longest_at_most for each in reached)
        and (
            said.longest_at_most_s is None
            or all(e.ended_at - e.began_at <= said.longest_at_most_s + NEAR_S for e in reached)
        )
    )


def _are_as_long(said: Iterable[float], true: Iterable[float]) -> bool:
    """Return whether there is another hold for each that is said, at least as long."""
    longest = sorted(true, reverse=True)
    wanted = sorted(said, reverse=True)
    return len(wanted) <= len(longest) and all(
        each <= other for each, other in zip(wanted, longest, strict=False)
    )


@holds(held.PastUnread)
def _past_unread(claim: Claim) -> bool | None:
    """Only a compaction hides the past here."""
    if claim.said.why is not WhyUnread.COMPACTED:
        return False
    return any(act.name == "compact" and act.at <= claim.at for act in claim.truth.acts)


@holds(held.KeptOut)
def _kept_out(claim: Claim) -> bool | None:
    """Somebody wanted it so long ago, and this holder had it already."""
    return _wanted_s(claim) >= claim.said.at_least_s - NEAR_S


def _wanted_s(claim: Claim) -> float:
    holder = next(iter(claim.queue), None)
    if holder is None:
        return -inf
    folders = claim.truth.folders  # a Go mutex also waits for the locks under its name
    blocked = {name for name, folder in folders.items() if holder.key.startswith(folder)}
    others = (life for life in claim.truth.lives if life.queue in blocked)
    wanted = [
        max(life.created_at, holder.held_from)
        for life in others
        if life.order > holder.order and life.created_at <= claim.at
        if life.ended_at > holder.held_from
    ]
    if claim.name in claim.truth.aged:  # also attempts from before the world
        wanted.append(claim.truth.aged[claim.name].wanted_at)
    return claim.at - min(wanted, default=inf)


@holds(held.ReleasedAfter)
def _released_after(claim: Claim) -> bool | None:
    return longest_released_s(claim) >= claim.said.longest_s - NEAR_S


@holds(held.WarnsAfter)
def _warns_after(claim: Claim) -> bool | None:
    """It is no warning yet, and will be one after 10m to 1h, or 3 times a released hold."""
    latest_s = max(SUSPECT_AFTER_S, SIMILAR * longest_released_s(claim))
    is_pending = not claim.verdict.is_finding and claim.lock.age.at_least_s < claim.said.after_s
    return is_pending and BLOCKING_AFTER_S - NEAR_S <= claim.said.after_s <= latest_s + NEAR_S


@holds(held.FarBeyondPast)
def _far_beyond_past(claim: Claim) -> bool | None:
    """So many were released, none of them later."""
    aged = claim.truth.aged.get(claim.name)
    if aged is None:
        return False
    ended = [use for use in aged.past if use.end > aged.since and not use.has_lapsed]
    longest_s = max(use.end - max(use.start, aged.since) for use in ended)
    return len(ended) >= claim.said.released and longest_s <= claim.said.longest_s + NEAR_S


@holds(held.MovesByExpiry)
def _moves_by_expiry(claim: Claim) -> bool | None:
    """Each holder had ended before it got the lock: nobody renewed its lease since."""
    since, until = claim.run.started_at - NEAR_S, claim.run.ended_at + NEAR_S
    ended = [
        life
        for life in claim.truth.lives
        if life.queue == claim.name and since <= life.ended_at <= until
        if life.held_from <= life.ended_at and life.end is End.RAN_OUT
    ]
    return sum(not _renewed_while_held(claim, life) for life in ended) >= claim.said.holds


def _renewed_while_held(claim: Claim, life: KeyLife) -> bool:
    lease = claim.truth.leases[life.leases[-1][1]]
    return bool(lease.renewed_between(life.held_from, life.ended_at))


@holds(renewals.SlowByDesign)
def _slow_by_design(claim: Claim) -> bool | None:
    said, lease = claim.said, claim.lease
    if lease is None or lease.ttl_s != said.granted_s:
        return False
    ends_at = None if said.ends_at is None else claim.run.true(said.ends_at)
    return ends_at is None or claim.at + claim.truth.left_s(lease, claim.at) <= ends_at + NEAR_S
