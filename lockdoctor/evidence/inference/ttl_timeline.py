"""Find a lease's remaining TTL at any moment, between the readings as well."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise

from msgspec import Struct

from lockdoctor.evidence.inference.deadlines import deadline, is_usable, last_refresh
from lockdoctor.evidence.inference.leadership import shows_promotion
from lockdoctor.evidence.inference.renewals import RenewalTrace
from lockdoctor.locks.leases import LeaseReading, Reading


class TtlSegment(Struct, frozen=True):
    """A time in which the deadline did not move: until the reading that shows it."""

    since: float
    until: float
    deadline: float
    """The middle of the interval in which it lies."""

    def left_s(self, at: float) -> float:
        """Return the remaining TTL at a moment of it, in seconds, to about a second."""
        return self.deadline - at


class TtlChart(Struct, frozen=True, kw_only=True):
    """What a chart of one lease's remaining TTL shows, between two times."""

    segments: Sequence[TtlSegment]
    granted_ttl_s: int
    since: float
    until: float
    leader_changes: Sequence[float] = ()
    """The times at which a new leader was first seen."""
    is_past: bool = False
    """Whether it begins with the readings of earlier runs."""


def charts(trace: RenewalTrace | None, since: float, until: float) -> Iterator[TtlChart]:
    """
    Yield the chart of a run, and one that begins with earlier runs.

    Beside the second, the first is left out if the run is too short for a renewal to show.

    Args:
        since: The begin of the run.
        until: The end of the run; a chart of less than a second is left out.
    """
    if trace is None or not trace.granted_ttl_s:
        return
    first = trace.readings[0].asked_at
    is_short = until - since < trace.granted_ttl_s / 2  # clients renew after a third of the TTL
    begins_at = (since,) if first >= since else (first,) if is_short else (since, first)
    for begins in begins_at:
        if until - begins >= 1:
            yield TtlChart(
                segments=segments(trace),
                granted_ttl_s=trace.granted_ttl_s,
                since=begins,
                until=until,
                leader_changes=tuple(_leader_changes(trace.readings, begins)),
                is_past=begins < since,
            )


def _leader_changes(readings: tuple[Reading, ...], since: float) -> Iterator[float]:
    for before, after in pairwise(readings):
        if before.raft_term != after.raft_term and after.answered_at >= since:
            yield after.answered_at


def segments(trace: RenewalTrace) -> tuple[TtlSegment, ...]:
    """
    Return the times for which the remaining TTL is certain, in order.

    The deadline of a reading has been in force since the renewal that set it. Between a reading and
    the next renewal the TTL is uncertain: there might have been other renewals.
    """
    timeline: list[TtlSegment] = []
    for reading in trace.readings:
        if not isinstance(reading, LeaseReading) or not is_usable(reading):
            continue
        set_at = reading.asked_at
        if not shows_promotion(reading):  # else a new leader set it, later than a renewal would
            set_at = min(set_at, last_refresh(reading).latest)
        since = max(set_at, timeline[-1].until) if timeline else set_at
        ends = deadline(reading)
        middle = (ends.earliest + ends.latest) / 2
        timeline.append(TtlSegment(since, reading.answered_at, middle))
    return tuple(timeline)


def recent_chart(trace: RenewalTrace | None, now: float, ttls: float) -> TtlChart | None:
    """Return the chart of the last TTLs of a lease until now; None without a reading."""
    if trace is None or not trace.granted_ttl_s:
        return None
    since = now - ttls * trace.granted_ttl_s
    return TtlChart(
        segments=segments(trace),
        granted_ttl_s=trace.granted_ttl_s,
        since=since,
        until=now,
        leader_changes=tuple(_leader_changes(trace.readings, since)),
    )
