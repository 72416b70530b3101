"""How `watch` and `serve` keep sampling leases that are already decided."""

from msgspec import Struct

from lockdoctor.core.inference.sample_schedule import keep_alive_period_s
from lockdoctor.core.inference.sample_spans import compact_samples, trailing_keyless_samples
from lockdoctor.core.locks.leases import LeaseSample, Sample

OVERDUE_PROOF_DELAY_S = 2.5
"""How late a keepalive must be before a sample can prove it, given that etcd rounds TTLs down."""

MAX_REPEATED_PER_S = 100
"""The maximum average rate of repeated samples, over all leases."""

RECENT_KEYLESS_SAMPLES = 4
"""How many of a keyless lease's latest samples are kept. They show how often it is renewed."""

RECENT_CHARTED_SAMPLES = 60
"""How many of a holder's latest samples are kept in full, for its TTL history."""


class Resampling(Struct, frozen=True):
    """The sampling policy of a continuous scan, which keeps sampling for its whole window."""

    has_previous_interval: bool
    """Whether the previous interval's samples can be used to report before new ones arrive."""

    def next_sample_at(self, last: LeaseSample, tracked_count: int) -> float:
        """
        Return the latest sample time that still detects a stopped client before its lease expires.

        Args:
            tracked_count: The number of tracked leases. With many, the rate limit takes precedence.
        """
        granted_s = last.granted_ttl_s
        # If the client stops, its lease is provably overdue but not yet expired for this long.
        visible_for_s = granted_s - keep_alive_period_s(granted_s) - OVERDUE_PROOF_DELAY_S
        return last.answered_at + max(1.0, visible_for_s, tracked_count / MAX_REPEATED_PER_S)

    def compact(self, samples: tuple[Sample, ...]) -> tuple[Sample, ...]:
        """Thin out older samples, since every interim report replays all that are kept."""
        # If the latest samples found no keys, the lease is a session. Keep its last few samples,
        # because they show how often it is renewed.
        keyless = trailing_keyless_samples(samples)
        if len(keyless) > RECENT_KEYLESS_SAMPLES:
            with_key = samples[: -len(keyless)]
            return (
                with_key
                + compact_samples(keyless[:-RECENT_KEYLESS_SAMPLES])
                + keyless[-RECENT_KEYLESS_SAMPLES:]
            )
        # Keep a holder's latest samples for its TTL history. Drop older ones that add no evidence.
        if not keyless and len(samples) > 2 * RECENT_CHARTED_SAMPLES:
            return (
                compact_samples(samples[:-RECENT_CHARTED_SAMPLES])
                + samples[-RECENT_CHARTED_SAMPLES:]
            )
        return samples
