"""How `watch` and `serve` keep sampling leases that are already decided."""

from __future__ import annotations

from msgspec import Struct

from lockdoctor.inference.lookup_schedule import compact_samples, keep_alive_period_s, last_keyless
from lockdoctor.locks.leases import LeaseSample, Sample

OVERDUE_SHOWS_S = 2.5
"""How long after a keepalive is overdue a sample can prove it. etcd rounds the TTL down."""

MAX_REPEATED_PER_S = 100
"""The maximum average rate of repeated samples, over all leases."""

RECENT_KEYLESS = 4
"""How many of a keyless lease's latest samples are kept. They show its client's rhythm."""

RECENT_CHARTED = 60
"""How many of a holder's latest samples are kept in full, for its TTL history."""


class Resampling(Struct, frozen=True):
    """The sampling policy of a continuous scan, which lasts for its whole window."""

    has_carry_over: bool
    """The previous interval's samples are enough for a report, so none has to be awaited."""

    def next_sample_at(self, last: LeaseSample, tracked: int) -> float:
        """Return the latest time that would catch a stopped client before its lease expires."""
        granted_s = last.granted_ttl_s
        visible_for_s = granted_s - keep_alive_period_s(granted_s) - OVERDUE_SHOWS_S
        return last.answered_at + max(1.0, visible_for_s, tracked / MAX_REPEATED_PER_S)

    def compact(self, samples: tuple[Sample, ...]) -> tuple[Sample, ...]:
        """Thin out older samples, since every interim report replays all that are kept."""
        keyless = last_keyless(samples)
        if len(keyless) > RECENT_KEYLESS:
            with_key = samples[: -len(keyless)]
            return with_key + compact_samples(keyless[:-RECENT_KEYLESS]) + keyless[-RECENT_KEYLESS:]
        if not keyless and len(samples) > 2 * RECENT_CHARTED:
            return compact_samples(samples[:-RECENT_CHARTED]) + samples[-RECENT_CHARTED:]
        return samples
