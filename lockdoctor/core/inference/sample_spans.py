"""Reduce a lease's samples for storage, keeping only those that add evidence."""

from collections.abc import Iterable, Sequence
from itertools import takewhile
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.inference.deadlines import (
    count_min_renewals,
    infer_deadline,
    infer_last_refresh,
    is_usable,
)
from lockdoctor.core.inference.leadership import shows_promotion
from lockdoctor.core.inference.sample_schedule import LATE_RENEWAL_FRACTION, overdue_after_s
from lockdoctor.core.locks.leases import LeaseNotFound, LeaseSample, Sample

GONE_TTL_S = 0
"""The granted TTL that etcd reports for a lease that does not exist."""

MAX_SPANS = 16
"""How many of a lease's most recent spans are kept: enough for about eight raft terms."""


class SpanKey(NamedTuple):
    """The properties that samples must share to be folded into one span."""

    granted_ttl_s: int
    """GONE_TTL_S if the lease was gone."""
    raft_term: int
    is_promoted: bool
    """
    Whether the sample's TTL reveals a new etcd leader.

    Such a sample must be kept, because it shows that nearby TTL increases may not be renewals.
    """
    is_expired: bool = False
    """Whether etcd had yet to revoke the expired lease. The first such sample proves it overdue."""


class SampleSpan(Struct, frozen=True):
    """
    Consecutive samples of one lease, of which only two are kept.

    Within one raft term, the first two samples and the last two prove as much as the whole series,
    except for the number of renewals. Two are needed at the end, because a leader change can
    invalidate the very last sample. A sample that shows a late renewal is kept as well.

    The kept samples never prove more renewals than really happened. They can prove fewer than the
    full series would, but that changes a check's verdict only in borderline cases, within one
    second of rounding. tests/unit/core/inference/test_sample_spans.py verifies this.
    """

    first: Sample
    last: Sample
    samples: int = 1
    """How many samples the span represents."""
    is_opening: bool = True
    """
    Whether this is the first span with its `span_key`. Such a span is closed after two samples.
    """
    renewed_after_s: float = 0.0
    """The longest time that the client went without renewing, according to the earlier spans."""

    @property
    def span_key(self) -> SpanKey:
        """The properties that its samples share."""
        return span_key(self.first)

    @property
    def kept_samples(self) -> tuple[Sample, ...]:
        """The samples that are kept."""
        return (self.first,) if self.samples == 1 else (self.first, self.last)

    def add_sample(self, sample: Sample) -> tuple[SampleSpan, ...]:
        """
        Add the next sample. Return the updated span, or this span and a new one.

        A span keeps only two of its samples. A new span begins in either of these cases:

        - The sample has a different `span_key`: another granted TTL or raft term, or a change in
          whether its TTL reveals a new leader or has run out.
        - Neither of this span's two samples may be dropped.
        """
        if self.span_key != span_key(sample):
            return self, SampleSpan(sample, sample)
        if self.samples == 1:
            return (replace(self, last=sample, samples=2),)
        # Keep the first two samples with this `span_key`, and any two that prove a late renewal.
        if self.is_opening or self._shows_late_renewal:
            # Pass on the longest time that this client is known to have gone without a renewal.
            known_s = max(self.renewed_after_s, *map(unrenewed_s, self.kept_samples))
            return self, SampleSpan(sample, sample, is_opening=False, renewed_after_s=known_s)
        # Slide forward: keep only the last two samples.
        return (replace(self, first=self.last, last=sample, samples=self.samples + 1),)

    @property
    def _shows_late_renewal(self) -> bool:
        """Whether the two samples show a renewal that was unusually late for this client."""
        first, last = self.first, self.last
        if not (isinstance(first, LeaseSample) and isinstance(last, LeaseSample)):
            return False
        granted_s = first.granted_ttl_s
        # An upper bound on the time since the last renewal, as of the first sample.
        at_most_s = first.answered_at - infer_last_refresh(first).earliest
        usual_s = overdue_after_s(granted_s, self.renewed_after_s)
        # The renewal is not late if that delay is normal for this client, and the lease was not
        # about to expire.
        if at_most_s <= min(usual_s, granted_s * (1 - LATE_RENEWAL_FRACTION)):
            return False
        return count_min_renewals(infer_deadline(first), infer_deadline(last), granted_s) > 0


def unrenewed_s(sample: Sample) -> float:
    """Return a lower bound on the time since the last renewal, from one sample."""
    if isinstance(sample, LeaseSample):
        return sample.asked_at - infer_last_refresh(sample).latest
    return 0.0


def span_key(sample: Sample) -> SpanKey:
    """Return the properties that a sample must share with others to be folded with them."""
    if isinstance(sample, LeaseNotFound):
        return SpanKey(GONE_TTL_S, sample.raft_term, is_promoted=False)
    is_expired = sample.remaining_ttl_s < 0
    return SpanKey(sample.granted_ttl_s, sample.raft_term, shows_promotion(sample), is_expired)


def fold_into_spans(
    samples: Iterable[Sample], previous: SampleSpan | None = None
) -> list[SampleSpan]:
    """
    Fold one lease's samples, given in request order, into spans.

    Args:
        previous: The last existing span, which the samples may extend. If given, it is the first
            span in the result.
    """
    spans = [previous] if previous else []
    for sample in samples:
        # Skip a deposed leader's response, which has no real TTL.
        if isinstance(sample, LeaseSample) and not is_usable(sample):
            continue
        if spans:
            # Replace the last span with its extended version, or with itself and a new span.
            spans[-1:] = spans[-1].add_sample(sample)
        else:
            spans.append(SampleSpan(sample, sample))
    return spans


def compact_samples(samples: Sequence[Sample]) -> tuple[Sample, ...]:
    """
    Drop the samples that add no evidence, and those older than the last MAX_SPANS spans.

    The trailing samples that found no keys on the lease are folded separately, so that the first of
    them is kept: it shows since when the lease has been keyless.
    """
    keyless = trailing_keyless_samples(samples)
    with_key = samples[: len(samples) - len(keyless)]
    spans = (*fold_into_spans(with_key)[-MAX_SPANS:], *fold_into_spans(keyless)[-MAX_SPANS:])
    return tuple(sample for span in spans for sample in span.kept_samples)


def trailing_keyless_samples(samples: Sequence[Sample]) -> tuple[Sample, ...]:
    """
    Return the trailing samples that found no keys on the lease.

    The sequence stops at a sample that did not request the keys. Such samples are taken only while
    the lease belongs to a lock.
    """
    return tuple(takewhile(_is_keyless, reversed(samples)))[::-1]


def _is_keyless(sample: Sample) -> bool:
    return isinstance(sample, LeaseSample) and sample.attached_keys == ()
