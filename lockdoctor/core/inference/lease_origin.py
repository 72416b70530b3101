"""Decode from a lease ID which member granted the lease and when, and group sessions by origin."""

from collections.abc import Collection, Iterable

from msgspec import Struct

from lockdoctor.core.evidence.keys import SessionsAlike
from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.locks.leases import LeaseId

MEMBER_BITS_MASK = 0x7FFF
"""
Selects the low 15 bits of a member ID, which is the part that appears in a lease ID.

A lease ID has room for 16 bits, but etcd clears the highest.
"""

CYCLE_MS = 1 << 40
"""The timestamp in a lease ID wraps around after this many milliseconds, about 35 years."""

FIRST_ETCD_AT = 1_451_606_400.0
"""2016-01-01, the year of etcd 3.0. No member generated a lease ID before that."""

MAX_CLOCK_AHEAD_S = 86_400.0
"""How far a member's clock may be ahead of this machine's."""

FREQUENT_SHARE = 0.5
"""
A session counts as frequently renewed if it is renewed at least once per this fraction of its TTL.

This is one of the properties by which sessions are grouped.
"""


class LeaseOrigin(Struct, frozen=True):
    """What a lease ID reveals: the member that granted the lease, and the earliest grant time."""

    member_bits: int
    member_id: int | None
    """The full member ID; None if the members are unknown, or two of them match `member_bits`."""
    not_before_at: float
    """The lease was granted at this time or later, in POSIX seconds by the member's clock."""


def decode_lease_origin(
    lease_id: LeaseId, members: Collection[int], now: float
) -> LeaseOrigin | None:
    """
    Decode a lease ID into the member that granted the lease, and the earliest possible grant time.

    A member builds each ID from three parts: two bytes of its member ID, five bytes of its
    process's start time in milliseconds, and a counter that overflows into the time. The time in an
    ID is therefore not the grant time, but only a lower bound on it.

    Source: Generator in etcd's pkg/idutil/id.go, and LeaseGrant in server/etcdserver/v3_server.go,
    which clears the highest bit.

    Args:
        members: The IDs of all members; empty if they were not read.

    Returns:
        None if no current member can have generated the ID: either the client chose it, or a former
            member generated it.
    """
    bits = decode_member_bits(lease_id)
    matching_members = [member for member in members if member & MEMBER_BITS_MASK == bits]
    at = _decode_timestamp(lease_id, now)
    # etcd generates no negative IDs, and none with a time from before etcd 3.0.
    if lease_id < 0 or at < FIRST_ETCD_AT or (members and not matching_members):
        return None
    return LeaseOrigin(bits, matching_members[0] if len(matching_members) == 1 else None, at)


def group_by_origin(
    traces: Iterable[RenewalTrace], members: Collection[int], now: float
) -> tuple[SessionsAlike, ...]:
    """Group leases by granting member, TTL and renewal frequency, the largest group first."""
    groups: dict[tuple[object, ...], list[tuple[RenewalTrace, LeaseOrigin | None]]] = {}
    for trace in traces:
        granted_by = decode_lease_origin(trace.lease_id, members, now)
        # A lease is "frequent" if it is provably renewed at least twice per TTL.
        key = (granted_by and granted_by.member_bits, trace.granted_ttl_s, _is_frequent(trace))
        groups.setdefault(key, []).append((trace, granted_by))
    summaries = map(_summarize_group, groups.values())
    return tuple(sorted(summaries, key=lambda group: (-group.sessions, -group.granted_ttl_s)))


def period_at_most_s(trace: RenewalTrace) -> float | None:
    """
    Return an upper bound on the mean time between renewals; None unless two are proven.

    The interval before the first proven renewal is not used. It begins when the first sample's
    deadline was set, and a new leader may have set that deadline instead of the client.
    """
    # Collect several bounds, and take the tightest. One bound spans all TTL increases. Each
    # increase that needed several renewals gives another.
    spans = [] if trace.at_most_every_s is None else [trace.at_most_every_s]
    spans += [
        (increase.last_renewal.latest - increase.asked_at) / (increase.renewals - 1)
        for increase in trace.increases
        if increase.renewals > 1
    ]
    return min(spans, default=None)


def decode_member_bits(lease_id: LeaseId) -> int:
    """Return a lease ID's top two bytes, which are the low bits of the granting member's ID."""
    return lease_id >> 48


def _decode_timestamp(lease_id: LeaseId, now: float) -> float:
    """Return the latest time, up to about now, that matches a lease ID's wrapping timestamp."""
    # Drop the counter's byte, and keep the five bytes of milliseconds. They wrap every CYCLE_MS.
    ms = (lease_id >> 8) % CYCLE_MS
    # Add back as many wraps as fit before now, allowing for a member's clock that runs ahead.
    cycles = (int((now + MAX_CLOCK_AHEAD_S) * 1000) - ms) // CYCLE_MS
    return (ms + cycles * CYCLE_MS) / 1000


def _is_frequent(trace: RenewalTrace) -> bool:
    """Return whether a lease is provably renewed at least once per FREQUENT_SHARE of its TTL."""
    every_s = period_at_most_s(trace)
    return every_s is not None and every_s <= (trace.granted_ttl_s or 0) * FREQUENT_SHARE


def _summarize_group(group: list[tuple[RenewalTrace, LeaseOrigin | None]]) -> SessionsAlike:
    """Summarize leases that have the same origin, TTL and renewal frequency."""
    first, granted_by = group[0]
    periods = [period_s for trace, _ in group if (period_s := period_at_most_s(trace)) is not None]
    earliest_grant_times = [granted.not_before_at for _, granted in group if granted]
    member_id = granted_by.member_id if granted_by else None
    return SessionsAlike(
        sessions=len(group),
        member=None if member_id is None else f"{member_id:x}",
        member_bits=f"{granted_by.member_bits:04x}" if granted_by else None,
        granted_ttl_s=first.granted_ttl_s or 0,
        # The group has a bound on the time between renewals only if every lease in it has one.
        every_at_most_s=max(periods) if len(periods) == len(group) else None,
        granted_after_at=min(earliest_grant_times, default=None),
    )
