"""Find where sessions come from, and whether their number grows."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from itertools import pairwise

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.evidence.keys import SessionsAlike
from lockdoctor.inference.renewals import RenewalTrace
from lockdoctor.locks.leases import LeaseId
from lockdoctor.model.prior_runs import Listing

# Find from a lease's ID which member granted it, and the earliest time for that.
#
# etcd numbers leases with a generator for each member: two bytes of the member's ID, five of the
# time in milliseconds at which the member's process began, and a counter that overflows into them.
# So the time in an ID is a bound: the lease was granted then or later, by that member's clock.
#
# Source: Generator in etcd's pkg/idutil/id.go, LeaseGrant in server/etcdserver/v3_server.go (which
# clears the highest bit).


MEMBER_BITS = 0x7FFF
"""The number of the member ID's lowest bits in a lease's ID; the sixteenth is cleared."""

CYCLE_MS = 1 << 40
"""After this many milliseconds, 35 years, the time begins at 0 again."""

FIRST_ETCD_AT = 1_451_606_400.0
"""2016-01-01, the year of etcd 3.0: no member has numbered leases before."""

AHEAD_S = 86_400.0
"""The maximum time by which a member's clock is ahead of this machine's, in seconds."""

FREQUENT_SHARE = 0.5
"""
The share of the TTL by which sessions are grouped: renewed within it, so at least twice per TTL, or
not, or perhaps not.
"""


class LeaseOrigin(Struct, frozen=True):
    """The origin of a lease, by its ID."""

    member_bits: int
    member_id: int | None
    """None where the members were not read, or two of them share these bits."""
    not_before_at: float
    """By the member's clock: POSIX seconds."""


def origin(lease_id: LeaseId, members: Collection[int], now: float) -> LeaseOrigin | None:
    """
    Return the origin by an ID that a member has given.

    Args:
        members: The IDs of all members; empty where they were not read.

    Returns:
        None where no present member can have given it: its client chose it, or a former member gave
        it.
    """
    bits = lease_id >> 48
    fitting = [member for member in members if member & MEMBER_BITS == bits]
    at = _time_at(lease_id, now)
    if lease_id < 0 or at < FIRST_ETCD_AT or (members and not fitting):
        return None
    return LeaseOrigin(bits, fitting[0] if len(fitting) == 1 else None, at)


def group_by_origin(
    traces: Iterable[RenewalTrace], members: Collection[int], now: float
) -> tuple[SessionsAlike, ...]:
    """Group leases by member, TTL and renewal rhythm; the largest group first."""
    groups: dict[tuple[object, ...], list[tuple[RenewalTrace, LeaseOrigin | None]]] = {}
    for trace in traces:
        granted_by = origin(trace.lease_id, members, now)
        key = (granted_by and granted_by.member_bits, trace.granted_ttl_s, _is_frequent(trace))
        groups.setdefault(key, []).append((trace, granted_by))
    alike = map(_similar_sessions, groups.values())
    return tuple(sorted(alike, key=lambda group: (-group.sessions, -group.granted_ttl_s)))


def period_at_most_s(trace: RenewalTrace) -> float | None:
    """
    Return the maximum of the mean time between renewals, or None.

    It is None where two are not proven. The time from the first reading's deadline to the next
    renewal does not count: a new leader might have set that deadline.
    """
    spans = [] if trace.at_most_every_s is None else [trace.at_most_every_s]
    spans += [
        (increase.last.latest - increase.asked_at) / (increase.renewals - 1)
        for increase in trace.increases
        if increase.renewals > 1
    ]
    return min(spans, default=None)


def _time_at(lease_id: LeaseId, now: float) -> float:
    """Return the latest moment that fits the ID's five bytes of time."""
    ms = (lease_id >> 8) % CYCLE_MS
    cycles = (int((now + AHEAD_S) * 1000) - ms) // CYCLE_MS
    return (ms + cycles * CYCLE_MS) / 1000


def _is_frequent(trace: RenewalTrace) -> bool:
    every_s = period_at_most_s(trace)
    return every_s is not None and every_s <= (trace.granted_ttl_s or 0) * FREQUENT_SHARE


def _similar_sessions(group: list[tuple[RenewalTrace, LeaseOrigin | None]]) -> SessionsAlike:
    first, granted_by = group[0]
    periods = [p for trace, _ in group if (p := period_at_most_s(trace)) is not None]
    bounds = [granted.not_before_at for _, granted in group if granted]
    member_id = granted_by.member_id if granted_by else None
    return SessionsAlike(
        sessions=len(group),
        member=None if member_id is None else f"{member_id:x}",
        member_bits=f"{granted_by.member_bits:04x}" if granted_by else None,
        granted_ttl_s=first.granted_ttl_s or 0,
        every_at_most_s=max(periods) if len(periods) == len(group) else None,
        granted_after_at=min(bounds, default=None),
    )


# Find growth: new sessions without keys, less those that ended.
#
# A pool's sessions have no key between two locks, so their number alone rises and falls without a
# leak.


MIN_NEW = 3
"""The minimum number of new sessions: fewer might be one worker's start or one slow request."""

MIN_RUNS = 3
"""The minimum number of growing runs in a row: fewer might be a service that starts."""


class Growth(Struct, frozen=True, kw_only=True):
    """New leases, and how many ended meanwhile."""

    leases: frozenset[LeaseId]
    """New, renewed and without keys; never one that an earlier list had."""
    ended: int
    since_at: float
    """They came after this moment."""
    steps: int
    """The number of runs, or parts of one run's window, in which more came than ended."""

    @property
    def net(self) -> int:
        """Return the increase in sessions."""
        return len(self.leases) - self.ended


def growth_over_runs(
    listings: Sequence[Listing], renewed: AbstractSet[LeaseId], unproven: AbstractSet[LeaseId]
) -> Growth | None:
    """
    Return growth over at least MIN_RUNS runs in a row, and MIN_NEW sessions.

    It is searched in all runs, then in those like the present one: neither a run by hand in between
    nor checks of another prefix hide it. It lasts until sessions become fewer, or until MIN_RUNS
    runs in a row add no session.

    Args:
        listings: In order, the present run's last.
        renewed: The leases without keys that are proven to be renewed.
        unproven: Those that are too new for a proof.
    """
    for row in (listings, tuple(_alike(listings))):
        found = _growth(row, renewed, unproven)
        if found is not None:
            return found
    return None


def _growth(
    listings: Sequence[Listing], renewed: AbstractSet[LeaseId], unproven: AbstractSet[LeaseId]
) -> Growth | None:
    leases: set[LeaseId] = set()
    ended = steps = in_a_row = longest = quiet = 0
    since_at = 0.0
    for before, listing in reversed(tuple(pairwise(listings))):
        new = listing.new & renewed
        more = len(new) - listing.ended
        perhaps = len(listing.new & unproven)
        if more > 0:
            leases |= new
            ended += listing.ended
            since_at, steps, quiet = before.at, steps + 1, 0
            in_a_row += 1
            longest = max(longest, in_a_row)
        elif more + perhaps < 0:
            break
        elif not perhaps:
            in_a_row, quiet = 0, quiet + 1
            if quiet == MIN_RUNS:
                break
    found = Growth(leases=frozenset(leases), ended=ended, since_at=since_at, steps=steps)
    return found if longest >= MIN_RUNS and found.net >= MIN_NEW else None


def _alike(listings: Iterable[Listing]) -> Iterator[Listing]:
    """Leave out runs unlike the present one; their additions count with the next run."""
    new: frozenset[LeaseId] = frozenset()
    ended = 0
    for listing in listings:
        new, ended = new | listing.new, ended + listing.ended
        if listing.is_comparable:
            yield replace(listing, new=new, ended=ended)
            new, ended = frozenset(), 0
