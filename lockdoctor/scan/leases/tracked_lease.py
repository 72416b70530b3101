"""The sampler's state for one lease."""

import enum
import math
from collections.abc import Sequence

from msgspec import Struct

from lockdoctor.core.inference.sample_schedule import (
    ASSUME_STEADY_LEADER,
    estimate_decided_at,
    next_sample_at,
)
from lockdoctor.core.inference.ttl_resets import TraceBuilder
from lockdoctor.core.locks.leases import Sample


class LeaseRole(enum.Enum):
    """Why a lease is being sampled."""

    LOCK = "lock"
    """The lease has a key under the scanned prefixes."""
    SESSION = "session"
    """The lease may be a keyless session. Each sample also requests its keys."""
    DROPPED = "dropped"
    """
    No longer sampled: the lease's key was deleted, it has keys elsewhere, or a request failed.
    """


class TrackedLease(Struct, gc=False):
    """What the sampler still wants to know about one lease."""

    role: LeaseRole
    needed_renewals: int
    """How many proven renewals are needed to decide the lease; 0 if a single sample is enough."""
    _first_key: bytes = b""
    _needs: int | dict[bytes, int] = 0
    """The renewals that the only key needs, or each key. 100,000 dicts would take 22 MB."""
    counts_from: float = -math.inf
    """
    Renewals before this time are ignored, such as those sent while the holder was still waiting.
    """
    is_leaving: bool = False
    """Whether its key was just deleted. One more sample shows whether the lease ended too."""
    is_followed: bool = False
    """Whether it acquired a lock during the scan, and is sampled for as long as it keeps it."""
    needs_keys: bool = False
    """Whether the next sample must request the attached keys."""
    _builder: TraceBuilder | None = None
    """The renewals so far, updated with each sample. Freed once the lease is decided."""
    _estimate: tuple[int, float] | None = None
    """The cached `estimate_decided_at`, as (`needed_renewals` at the time, estimated time)."""

    def add_key(self, key: bytes, needed: int) -> None:
        """Sample the lease as that of a lock, until it has the renewals that this key needs."""
        if self.role is not LeaseRole.LOCK:
            self.role, self._first_key = LeaseRole.LOCK, key
            self.needed_renewals = self._needs = needed
        elif needed:
            by_key = self._expand_needs()
            by_key[key] = max(needed, by_key.get(key, 0))
            self.needed_renewals = max(needed, self.needed_renewals)

    def remove_key(self, key: bytes) -> bool:
        """Forget a key, and return whether the lease's other keys need fewer renewals."""
        by_key, before = self._expand_needs(), self.needed_renewals
        if self.role is LeaseRole.LOCK and by_key.pop(key, 0) and before not in by_key.values():
            self.needed_renewals = min(before, max(by_key.values(), default=0))
        return self.needed_renewals < before

    def _expand_needs(self) -> dict[bytes, int]:
        if isinstance(self._needs, int):
            self._needs = {self._first_key: self._needs}
        return self._needs

    def count_from(self, at: float) -> None:
        """Ignore renewals before `at`. The cutoff never moves back."""
        self.counts_from = max(at, self.counts_from)
        self._builder = self._estimate = None

    def counted_samples(self, samples: Sequence[Sample]) -> Sequence[Sample]:
        """Return the samples since `counts_from`, or only the last if none is that recent."""
        if samples[0].asked_at >= self.counts_from:
            return samples
        # The cutoff can move while a request is in flight, so that even the latest sample is too
        # old. Return that sample anyway: on its own it proves no renewal, so the lease stays
        # undecided.
        counted = tuple(sample for sample in samples if sample.asked_at >= self.counts_from)
        return counted or samples[-1:]

    def add(self, sample: Sample) -> None:
        """Update the renewal count with a new sample."""
        self.needs_keys = False
        self._estimate = None
        if self._builder is not None:
            self._builder.add(sample)

    def estimate_decided_at(self, samples: Sequence[Sample]) -> float:
        """Estimate when the lease will be decided. Cached, as the progress bar calls this often."""
        # The cache holds the number of renewals that the estimate assumed, and the estimated time.
        if self._estimate is None or self._estimate[0] != self.needed_renewals:
            at = estimate_decided_at(self.counted_samples(samples), self.needed_renewals)
            self._estimate = self.needed_renewals, at
        return self._estimate[1]

    def next_sample_at(self, samples: Sequence[Sample]) -> float | None:
        """Return when another sample could decide the lease; None if it is already decided."""
        counted = self.counted_samples(samples)
        # Count every TTL increase as a renewal here. The scan rules out a leader change afterward.
        # The builder is kept between calls, so that it does not replay all samples each time.
        builder = self._builder or TraceBuilder(ASSUME_STEADY_LEADER, counted)
        at = next_sample_at(counted, self.needed_renewals, builder)
        # A sample from before `counts_from` may only be used to schedule the next sample. Discard a
        # builder that includes one, or it would count an ignored renewal.
        is_reusable = at is not None and counted[0].asked_at >= self.counts_from
        self._builder = builder if is_reusable else None
        return at
