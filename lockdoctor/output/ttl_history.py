"""The sampled TTL of one lease, prepared for display: its samples, resets and sparkline."""

import math
from bisect import bisect_left
from itertools import pairwise
from typing import NamedTuple

from msgspec import Struct

from lockdoctor.core.inference.deadlines import is_usable
from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.locks.durations import MINUTE_S
from lockdoctor.core.locks.leases import LeaseSample

BARS = "▁▂▃▄▅▆▇█"
GAP = "·"
"""Drawn where the TTL is not known, so that a gap never looks like a TTL of zero."""

SPARKLINE_WIDTH = 10

MAX_SAMPLE_GAP_S = 2.5
"""Samples at most this far apart count as continuous."""

_MEAN_TRUNCATION_S = 0.5
"""The average amount lost when etcd rounds a remaining TTL down to whole seconds."""


class TtlSample(NamedTuple):
    """The remaining TTL, in etcd's whole seconds, at a POSIX time."""

    at: float
    ttl_s: int


class TtlHistory(Struct, frozen=True, kw_only=True):
    """The TTL samples of one lease, oldest first. There is always at least one."""

    granted_s: int
    samples: tuple[TtlSample, ...]
    resets: int = 0
    """The number of keepalives that the samples prove."""
    reset_times: tuple[float, ...] = ()
    """When each TTL increase happened. One increase can stand for several keepalives."""
    interval_s: float | None = None
    """The time between keepalives; None unless it was measured and is regular."""
    leader_changes: tuple[float, ...] = ()
    """When a new raft term was first seen. A new etcd leader resets every TTL."""
    unsampled_s: float = 0.0
    """How old the last sample is, or 0 if it is current. See `measure_unsampled_s`."""

    @property
    def remaining_s(self) -> int:
        """The TTL at the time of the report. After a gap in the samples, it is a lower bound."""
        last_s = self.samples[-1].ttl_s
        # Only etcd can say that a lease has expired: a keepalive may have followed the sample.
        return max(min(0, last_s), last_s - math.ceil(self.unsampled_s))

    @property
    def floor_s(self) -> int:
        """The bottom of a chart's scale: at most 2/3 of the TTL, where clients usually renew."""
        lowest_s = min(sample.ttl_s for sample in self.samples)
        # Zooming in helps only to show a sawtooth. A long TTL that just counts down would end at
        # the bottom of a zoomed chart, and look expired.
        if lowest_s > MINUTE_S and not self.resets:
            return 0
        return max(0, min(lowest_s, self.granted_s * 2 // 3))

    def ttl_at(self, at: float) -> float | None:
        """Return the remaining TTL at a time; None where the samples do not determine it."""
        index = bisect_left(self.samples, (at,))
        if index == len(self.samples):
            return None
        after = self.samples[index]
        # The TTL falls by one second per second, so we can extrapolate back from the next sample,
        # as far as the keepalive that set it to the granted TTL.
        extrapolated_s = after.ttl_s + _MEAN_TRUNCATION_S + after.at - at
        if extrapolated_s <= self.granted_s or after.at == at:
            return extrapolated_s
        # `at` precedes that keepalive. Extrapolate forward instead, if the samples are close.
        before = self.samples[index - 1]
        if index and after.at - before.at <= MAX_SAMPLE_GAP_S:
            return before.ttl_s + _MEAN_TRUNCATION_S - (at - before.at)
        return None

    def levels(self, since: float, until: float, columns: int) -> list[float | None]:
        """Return the TTL at evenly spaced times, from 0 (`floor_s`) to 1; None if unknown."""
        floor_s = self.floor_s
        range_s = max(1, self.granted_s - floor_s)
        step_s = (until - since) / max(1, columns - 1)
        ttls = (self.ttl_at(until - step_s * back) for back in reversed(range(columns)))
        return [
            None if ttl_s is None else min(1.0, max(0.0, (ttl_s - floor_s) / range_s))
            for ttl_s in ttls
        ]


def ttl_history(
    trace: RenewalTrace | None, since: float = -math.inf, until: float = math.inf
) -> TtlHistory | None:
    """Build a lease's TTL history between two POSIX times; None without a usable sample."""
    samples = _list_usable_samples(trace, since, until) if trace else []
    if trace is None or not samples:
        return None
    increases = [
        increase
        for increase in trace.increases
        if samples[0].asked_at <= increase.asked_at < samples[-1].asked_at
    ]
    return TtlHistory(
        granted_s=samples[-1].granted_ttl_s,
        samples=tuple(TtlSample(item.answered_at, item.remaining_ttl_s) for item in samples),
        resets=sum(increase.renewals for increase in increases),
        reset_times=tuple(
            (max(increase.last_renewal.earliest, increase.asked_at) + increase.last_renewal.latest)
            / 2
            for increase in increases
        ),
        interval_s=_measure_keepalive_interval(trace, samples),
        leader_changes=tuple(
            after.answered_at
            for before, after in pairwise(samples)
            if before.raft_term != after.raft_term
        ),
        unsampled_s=measure_unsampled_s(trace),
    )


def measure_unsampled_s(trace: RenewalTrace) -> float:
    """
    Return the age of a lease's last sample at the time of the report; 0 if it is current.

    Only the charted holders are sampled every second. `serve` and `watch` sample any other lease
    about twice per TTL, and a scan stops sampling a lease once it is decided.
    """
    age_s = trace.as_of - trace.last.asked_at if trace.last else 0.0
    return age_s if age_s > MAX_SAMPLE_GAP_S else 0.0


def find_keepalive_interval(trace: RenewalTrace) -> float | None:
    """Return `ttl_history(trace).interval_s` cheaply. JSON output needs it for every lease."""
    return _measure_keepalive_interval(trace, _list_usable_samples(trace, -math.inf, math.inf))


def _list_usable_samples(trace: RenewalTrace, since: float, until: float) -> list[LeaseSample]:
    return [
        sample
        for sample in trace.samples
        if isinstance(sample, LeaseSample)
        and is_usable(sample)
        and since <= sample.answered_at <= until
    ]


def _measure_keepalive_interval(trace: RenewalTrace, samples: list[LeaseSample]) -> float | None:
    """
    Measure the time between keepalives, or return None if it is unknown or irregular.

    Only resets with a close sample on both sides count, because any number of keepalives can occur
    between sparse samples. The TTL must also have fallen visibly first, which rules out a client
    that renews faster than we sample.
    """
    increase_starts = {increase.asked_at for increase in trace.increases}
    intervals = []
    for before, after in pairwise(samples):
        step_s = after.asked_at - before.asked_at
        has_fallen = before.granted_ttl_s - before.remaining_ttl_s >= max(2, round(2 * step_s))
        has_risen = after.remaining_ttl_s > before.remaining_ttl_s
        if (
            before.asked_at in increase_starts
            and step_s <= MAX_SAMPLE_GAP_S
            and has_fallen
            and has_risen
        ):
            # The expiry moved by this much, which is the time between the two keepalives.
            intervals.append(step_s + after.remaining_ttl_s - before.remaining_ttl_s)
    if not intervals:
        return None
    mean_s = sum(intervals) / len(intervals)
    is_regular = max(intervals) - min(intervals) <= max(MAX_SAMPLE_GAP_S, mean_s / 4)
    return float(round(mean_s)) if is_regular else None


def sparkline(history: TtlHistory | None) -> str:
    """Draw about the last two keepalive cycles, at most one bar per second of samples."""
    if history is None:
        return ""
    until = history.samples[-1].at
    span_s = min(until - history.samples[0].at, max(SPARKLINE_WIDTH - 1, history.granted_s * 0.75))
    levels = history.levels(until - span_s, until, min(SPARKLINE_WIDTH, round(span_s) + 1))
    return "".join(
        GAP if level is None else BARS[round(level * (len(BARS) - 1))] for level in levels
    )
