"""Predicates that compare a hold with the lock's previous holds, and for blocked waiters."""

from collections.abc import Iterable
from math import inf
from typing import NamedTuple

from lockdoctor.core.evidence import holds as held
from lockdoctor.core.evidence import renewals, short_holds
from lockdoctor.core.evidence.holds import UnreadReason
from tests.simulation.predicates.reasons import RELEASED, SIMILAR, longest_released_s, without_ids
from tests.simulation.predicates.registry import NEAR_S, Claim, holds
from tests.simulation.truth import End, KeyLife

BLOCKING_AFTER_S, SUSPECT_AFTER_S = 600.0, 3600.0


class Span(NamedTuple):
    """One previous hold, from the write that began it to the write that ended it."""

    began_at: float
    ended_at: float
    writes: int
    ended_revision: int


def _previous_holds(claim: Claim) -> list[Span]:
    """Return the previous holds since the last cluster rebuild, newest first."""
    truth, holder = claim.truth, next(iter(claim.queue), None)
    if holder is None:
        return []
    since = max((at for at in truth.rebuilt_at if at <= claim.at), default=-inf)
    spans = [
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
    return sorted(spans, key=lambda span: -span.ended_at)


@holds(held.EarlierHolds)
def _earlier_holds(claim: Claim) -> bool | None:
    """Check each reported bound against the true lengths, in revisions and in seconds."""
    evidence, previous, truth = claim.said, _previous_holds(claim), claim.truth
    holder = next(iter(claim.queue), None)
    if holder is None:
        return None
    began = holder.held_revision
    own_writes = truth.revision_at(claim.at) - began
    # The reads went back from some point in this hold, so at least that far from its start.
    reached = [
        hold for hold in previous if hold.ended_revision > began + own_writes - evidence.writes
    ]
    own_s = claim.at - holder.held_from
    return (
        evidence.met <= len(previous)
        and _are_as_long(
            [hold.writes for hold in evidence.latest], [hold.writes for hold in previous]
        )
        and _are_as_long(
            [hold.for_s for hold in evidence.latest],
            [e.ended_at - e.began_at + NEAR_S for e in previous],
        )
        and evidence.this_at_least <= own_writes
        and evidence.this_at_least_s <= own_s + NEAR_S
        and all(hold.writes <= evidence.longest_at_most for hold in reached)
        and (
            evidence.longest_at_most_s is None
            or all(e.ended_at - e.began_at <= evidence.longest_at_most_s + NEAR_S for e in reached)
        )
    )


def _are_as_long(reported: Iterable[float], actual: Iterable[float]) -> bool:
    """Return whether each reported length has its own true hold that is at least as long."""
    longest = sorted(actual, reverse=True)
    wanted = sorted(reported, reverse=True)
    return len(wanted) <= len(longest) and all(
        length <= actual_length for length, actual_length in zip(wanted, longest, strict=False)
    )


@holds(held.PastUnread)
def _past_unread(claim: Claim) -> bool | None:
    """Check for a compaction, the only thing that hides previous holds in a world."""
    if claim.said.why is not UnreadReason.COMPACTED:
        return False
    until = claim.run.ended_at + NEAR_S  # old revisions are read last, after the keys
    return any(act.name == "compact" and act.at <= until for act in claim.truth.acts)


@holds(held.KeptOut)
def _kept_out(claim: Claim) -> bool | None:
    """Check that this holder has blocked another client for at least the reported time."""
    return _wanted_s(claim) >= claim.said.at_least_s - NEAR_S


def _wanted_s(claim: Claim) -> float:
    holder = next(iter(claim.queue), None)
    if holder is None:
        return -inf
    prefixes = claim.truth.prefixes  # a Go mutex also waits for the locks under its name
    blocked = {name for name, prefix in prefixes.items() if holder.key.startswith(prefix)}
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


def _list_family_lengths_s(claim: Claim) -> list[float]:
    """Return the true lengths of the family's holds that have ended, also before the world."""
    family = without_ids(claim.name)
    ended = (life for life in claim.truth.lives if life.queue and life.ended_at <= claim.at)
    aged = (aged for name, aged in claim.truth.aged.items() if without_ids(name) == family)
    return [
        *(life.ended_at - life.held_from for life in ended if without_ids(life.queue) == family),
        *(use.end - use.start for each in aged for use in each.past),
    ]


@holds(short_holds.ShortHolds)
def _brief_turns(claim: Claim) -> bool | None:
    """Check that its family, or else its directory, had that many brief holds of that length."""
    group_of = without_ids if claim.said.is_own else lambda name: name.rpartition(b"/")[0]
    lengths_s = [
        life.ended_at - (life.held_from if life.queue else life.created_at)
        for life in claim.truth.lives
        if group_of(life.queue or life.key) == group_of(claim.name)
        if life.end in RELEASED and life.ended_at <= claim.run.ended_at
    ]
    brief_s = [length_s for length_s in lengths_s if 0 <= length_s < 6]  # with a watch's jitter
    if len(brief_s) < max(3, claim.said.holds):
        return False
    return min(brief_s) - 1 <= claim.said.median_s <= max(brief_s) + 1


@holds(held.UsualLength)
def _usual_length(claim: Claim) -> bool | None:
    """Check that holds of the family lie on both sides of the median's bounds."""
    lengths_s = _list_family_lengths_s(claim)
    return (
        len(lengths_s) >= 3
        and max(lengths_s) >= claim.said.at_least_s - 1 - NEAR_S
        and min(lengths_s) <= claim.said.at_most_s + 1 + NEAR_S
    )


@holds(held.ReportedBefore)
def _reported_before(claim: Claim) -> bool | None:
    """Check that the family had that many earlier holds, and of those lengths."""
    long_s = [s for s in _list_family_lengths_s(claim) if s >= claim.said.shortest_s - NEAR_S]
    return len(long_s) >= claim.said.times - 1 and max(long_s) >= claim.said.longest_s - NEAR_S


@holds(held.WarnsAfter)
def _warns_after(claim: Claim) -> bool | None:
    """Check that the warning is still pending, and due when the limits or the defaults say."""
    hold_s, wait_s = claim.stated.hold_s, claim.stated.max_wait_s
    latest_s = hold_s or max(SUSPECT_AFTER_S, SIMILAR * longest_released_s(claim))
    earliest_s = min(wait_s or hold_s or BLOCKING_AFTER_S, latest_s)
    is_pending = not claim.verdict.is_finding and claim.lock.age.at_least_s < claim.said.after_s
    return is_pending and earliest_s - NEAR_S <= claim.said.after_s <= latest_s + NEAR_S


@holds(held.FarBeyondPast)
def _far_beyond_past(claim: Claim) -> bool | None:
    """Check the number of released holds, and that none was longer than reported."""
    aged = claim.truth.aged.get(claim.name)
    if aged is None:
        return False
    ended = [use for use in aged.past if use.end > aged.since and not use.has_lapsed]
    latest = sorted(ended, key=lambda use: use.start)[-claim.said.released :]
    longest_s = max(use.end - use.start for use in latest)
    return len(ended) >= claim.said.released and longest_s <= claim.said.longest_s + NEAR_S


@holds(held.MovesByExpiry)
def _moves_by_expiry(claim: Claim) -> bool | None:
    """Check that the reported number of holds expired without a keepalive while held."""
    since, until = claim.run.started_at - NEAR_S, claim.run.ended_at + NEAR_S
    ended = [
        life
        for life in claim.truth.lives
        if life.queue == claim.name and since <= life.ended_at <= until
        if life.held_from <= life.ended_at and _lasted_until_expiry(claim, life)
    ]
    return sum(not _renewed_while_held(claim, life) for life in ended) >= claim.said.holds


def _lasted_until_expiry(claim: Claim, life: KeyLife) -> bool:
    """Return whether a key outlasted its TTL. Its client can delete it just before etcd does."""
    lease = claim.truth.leases.get(life.leases[-1][1])
    is_past_deadline = lease is not None and claim.truth.left_s(lease, life.ended_at) < 0
    return life.end is End.RAN_OUT or (life.end in RELEASED and is_past_deadline)


def _renewed_while_held(claim: Claim, life: KeyLife) -> bool:
    lease = claim.truth.leases[life.leases[-1][1]]
    return bool(lease.renewed_between(life.held_from, life.ended_at))


@holds(renewals.SlowByDesign)
def _slow_by_design(claim: Claim) -> bool | None:
    evidence, lease = claim.said, claim.lease
    if lease is None or lease.ttl_s != evidence.granted_s:
        return False
    ends_at = None if evidence.ends_at is None else claim.run.true(evidence.ends_at)
    return ends_at is None or claim.at + claim.truth.left_s(lease, claim.at) <= ends_at + NEAR_S
