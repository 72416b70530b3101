"""Compares etcd's lease counters between the start and the end of a scan."""

from collections.abc import Iterable, Sequence

from lockdoctor.core.evidence.process_data import (
    CounterChanges,
    MemberCounterChanges,
    MemberCounters,
)


def compare_counters(
    before: Iterable[MemberCounters], after: Iterable[MemberCounters]
) -> CounterChanges | None:
    """Return how etcd's counters changed between two scrapes; None if no member is in both."""
    first = {counters.member: counters for counters in before}
    pairs = [(first[counters.member], counters) for counters in after if counters.member in first]
    return combine_member_changes([_diff_member(*pair) for pair in pairs]) if pairs else None


COUNTERS = ("granted", "revoked", "expired", "renewed", "leader_changes")


def combine_member_changes(members: Sequence[MemberCounterChanges]) -> CounterChanges:
    """
    Combine the members' counter changes into one for the cluster, ignoring restarted members.

    Every member counts the whole cluster's events, but one that lags has counted fewer, so the
    highest count is used. Keepalive streams are per member, so they are summed.
    """
    usable = [member for member in members if not member.was_restarted]
    changes_by_counter = {name: [getattr(member, name) for member in usable] for name in COUNTERS}
    streams = [
        member.keepalive_streams for member in members if member.keepalive_streams is not None
    ]
    return CounterChanges(
        members=tuple(members),
        watched_s=min(member.watched_s for member in usable or members),
        keepalive_streams=sum(streams) if streams else None,
        **{
            name: max((number for number in numbers if number is not None), default=None)
            for name, numbers in changes_by_counter.items()
        },
    )


def _diff_member(before: MemberCounters, after: MemberCounters) -> MemberCounterChanges:
    """Return how one member's counters changed, with None for changes that cannot be trusted."""
    increases = {name: _increase(getattr(before, name), getattr(after, name)) for name in COUNTERS}
    # Counters reset when the process starts, so one that went down also reveals a restart.
    was_restarted = before.started_at != after.started_at or any(
        increase is not None and increase < 0 for increase in increases.values()
    )
    if was_restarted:
        increases = dict.fromkeys(increases)
    elif not (before.is_leader and after.is_leader and not increases["leader_changes"]):
        # Only the leader counts renewals and expiries, so it must have led the whole time.
        increases |= {"expired": None, "renewed": None}
    return MemberCounterChanges(
        member=after.member,
        watched_s=after.read_at - before.read_at,
        keepalive_streams=after.keepalive_streams,
        was_restarted=was_restarted,
        **increases,
    )


def _increase(before: int | None, after: int | None) -> int | None:
    return None if before is None or after is None else after - before
