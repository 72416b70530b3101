"""
Detect TTL resets, which prove that a client keeps renewing a lease.

etcd neither counts renewals nor stores their times. It only says how many whole seconds a lease has
left. So each answer (a sample) places the time at which the lease will expire (its deadline) in an
interval. For a lease of 60s:

    asked at    TTL left    deadline
    0s          45s         between 45s and 46s
    4s          41s         between 45s and 46s    the same, so the lease is just running out
    8s          57s         between 65s and 66s    later, so the TTL was reset

If the deadline has moved, either a client renewed the lease, or a new etcd leader reset every
lease. So a reset counts as a renewal only if the leader stayed the same.

Start at `build_trace`. `core/rules/orphaned_leases.py` decides what the renewals mean for a lock.

Source: Renew and Promote in etcd's server/lease/lessor.go. Verified on 3.4.23 and 3.5.1.
"""

import math
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.inference.deadlines import (
    Interval,
    count_min_renewals,
    infer_deadline,
    infer_last_refresh,
    is_usable,
)
from lockdoctor.core.inference.leadership import Leadership
from lockdoctor.core.locks.leases import LeaseId, LeaseNotFound, LeaseSample, Sample


class TtlIncrease(Struct, frozen=True, gc=False):
    """An increase in a lease's remaining TTL that only renewals can explain."""

    asked_at: float
    """The request time of the latest sample that provably came before the increase."""
    last_renewal: Interval
    """When the last of the renewals happened."""
    renewals: int
    """The minimum number of renewals needed to explain the increase."""
    remaining_s: float
    """An upper bound on the remaining TTL at `asked_at`."""


class RenewalTrace(Struct, frozen=True, kw_only=True):
    """The samples of one lease, in request order, and what they prove about its renewals."""

    lease_id: LeaseId
    samples: tuple[Sample, ...]
    renewals: int = 0
    """The minimum number of renewals that explain the samples."""
    increases: tuple[TtlIncrease, ...] = ()
    closely_renewed_at: float | None = None
    """
    When a renewal was last proven by two samples less than one granted TTL apart; None if never.

    This is the request time of the later sample. Over a longer gap, a renewal is only inferred from
    the fact that the lease survived. That assumes that etcd's clock kept running, which is false if
    its machine was suspended.
    """
    last_refresh: Interval | None = None
    """When the deadline at the last sample was set, by a grant, a renewal or a new leader."""
    unconfirmed: int = 0
    """The number of TTL increases that a new etcd leader may have caused."""
    term_changed: bool = False
    """Whether the raft term changed around one of the unconfirmed increases."""
    is_densely_sampled: bool = True
    """
    Whether there are enough samples to distinguish a stopped client from one that renews late.

    False in a check, which samples a lease at most once and so rarely sees a low TTL.
    """
    has_client_exited: bool = False
    """Whether the lease's process is proven to have exited, with no keepalive since."""
    as_of: float = -math.inf
    """The time of a live report or a long scan, whose last sample may be minutes older."""

    @property
    def last(self) -> LeaseSample | None:
        """The last sample that found the lease."""
        for sample in reversed(self.samples):
            if isinstance(sample, LeaseSample):
                return sample
        return None

    @property
    def is_gone(self) -> bool:
        """Whether the last sample found that the lease does not exist."""
        return bool(self.samples) and isinstance(self.samples[-1], LeaseNotFound)

    @property
    def was_revoked(self) -> bool:
        """Whether the lease was gone before its deadline, which means that it was revoked."""
        if not self.is_gone or self.last is None or self.last_refresh is None:
            return False
        earliest_deadline = self.last_refresh.earliest + self.last.granted_ttl_s
        return self.samples[-1].answered_at < earliest_deadline

    @property
    def granted_ttl_s(self) -> int | None:
        """The granted TTL according to the last sample that found the lease."""
        return self.last.granted_ttl_s if self.last else None

    @property
    def watched_s(self) -> float:
        """The time from the first sample to the last."""
        if not self.samples:
            return 0.0
        return self.samples[-1].answered_at - self.samples[0].asked_at

    @property
    def attached_keys(self) -> tuple[bytes, ...]:
        """The lease's keys, sorted, according to the last sample that included them."""
        return find_last_keys(self.samples)

    def renewals_since(self, since: float) -> int:
        """Return the minimum number of renewals proven to have happened after `since`."""
        count = 0
        for increase in self.increases:
            if increase.asked_at >= since:
                count += increase.renewals
            elif increase.last_renewal.earliest >= since:
                # A shared session is older than its hold, and the history drops most samples. But
                # the lease survived until its last renewal, so it had another in each TTL before.
                span_s = increase.last_renewal.earliest - since
                count += min(increase.renewals, 1 + int(span_s // (self.granted_ttl_s or math.inf)))
        return count

    def may_be_renewed_since(self, since: float) -> bool:
        """Return whether a client may have reset the TTL after `since`, even if unconfirmed."""
        is_reset = self.last_refresh is not None and self.last_refresh.earliest >= since
        return self.renewals_since(since) > 0 or (is_reset and not self.term_changed)

    def lowest_ttl_before_renewal_s(self, since: float = -math.inf) -> float | None:
        """
        Return the lowest remaining TTL that was sampled before a renewal, as an upper bound.

        Returns None if no renewal is proven after `since`.
        """
        return min(
            (
                increase.remaining_s
                for increase in self.increases
                if increase.last_renewal.latest >= since
            ),
            default=None,
        )

    @property
    def renewed_within_s(self) -> float | None:
        """An upper bound on the shortest time between renewals; None without a TTL increase."""
        if self.unconfirmed and self.increases:
            # A new leader may have reset the TTL. The amount of TTL used up then does not show when
            # the client last renewed the lease.
            return self.at_most_every_s or math.inf
        granted_s = self.granted_ttl_s or 0
        # For each increase, add the TTL that had been used up at the last sample before it to the
        # time from that sample to the renewal.
        return min(
            (
                granted_s - increase.remaining_s + increase.last_renewal.latest - increase.asked_at
                for increase in self.increases
            ),
            default=None,
        )

    @property
    def at_most_every_s(self) -> float | None:
        """
        An upper bound on the mean time between renewals; None without two TTL increases.

        Any renewals beyond the proven ones would only make the mean shorter.
        """
        if len(self.increases) < 2:  # noqa: PLR2004 - a period needs two ends
            return None
        # The span starts at the first increase's last renewal, so count only the later ones.
        first, *others = self.increases
        span_s = others[-1].last_renewal.latest - first.last_renewal.earliest
        return span_s / sum(increase.renewals for increase in others)

    @property
    def remaining_s(self) -> float:
        """An upper bound on the remaining TTL at the last sample."""
        last, refresh = self.last, self.last_refresh
        if last is None or refresh is None:
            return 0.0
        return max(0.0, refresh.latest + last.granted_ttl_s - last.asked_at)

    @property
    def unrenewed_for_s(self) -> float:
        """A lower bound on the time since the last renewal, as of the last sample."""
        last, refresh = self.last, self.last_refresh
        return max(0.0, last.asked_at - refresh.latest) if last and refresh else 0.0


def build_trace(
    lease_id: LeaseId,
    samples: Sequence[Sample],
    leadership: Leadership,
    *,
    is_densely_sampled: bool = True,
    as_of: float = -math.inf,
) -> RenewalTrace:
    """
    Return what one lease's samples, given in request order, prove about its renewals.

    Each sample gives an interval for the deadline. While these intervals overlap, their
    intersection is taken as the current deadline. The first interval that falls outside it proves
    that the deadline moved. This greedy method finds the minimum number of moves.
    """
    first = samples[0] if len(samples) == 1 else None
    # Fast path for a single sample, which is all that a snapshot has (see `make bench`).
    if isinstance(first, LeaseSample) and is_usable(first):
        return RenewalTrace(
            lease_id=lease_id,
            samples=tuple(samples),
            last_refresh=infer_last_refresh(first),
            is_densely_sampled=is_densely_sampled,
            as_of=as_of,
        )
    builder = TraceBuilder(leadership, samples)
    return RenewalTrace(
        lease_id=lease_id,
        samples=tuple(samples),
        renewals=builder.renewals,
        increases=tuple(builder.increases),
        closely_renewed_at=builder.closely_renewed_at,
        last_refresh=builder.last_refresh,
        unconfirmed=builder.unconfirmed,
        term_changed=builder.term_changed,
        is_densely_sampled=is_densely_sampled,
        as_of=as_of,
    )


def find_last_keys(samples: Sequence[Sample]) -> tuple[bytes, ...]:
    """Return a lease's keys, sorted, according to the last sample that included them."""
    for sample in reversed(samples):
        if isinstance(sample, LeaseSample) and sample.attached_keys is not None:
            return sample.attached_keys
    return ()


def is_attached(key: bytes, sorted_keys: Sequence[bytes]) -> bool:
    """Return whether a key is among a lease's keys, of which one session can leak thousands."""
    index = bisect_left(sorted_keys, key)
    return index < len(sorted_keys) and sorted_keys[index] == key


class Traces(Mapping[LeaseId, RenewalTrace]):
    """
    The renewal trace of each lease, computed on access.

    Storing the traces of 100,000 leases would take as much memory again as their samples.
    """

    def __init__(
        self,
        samples: Mapping[LeaseId, Sequence[Sample]],
        leadership: Leadership,
        *,
        is_densely_sampled: bool = True,
        as_of: float = -math.inf,
        has_client_exited: Callable[[RenewalTrace], bool] | None = None,
    ) -> None:
        """
        Store the samples; no trace is built yet.

        Args:
            has_client_exited: Returns whether the process that kept a lease alive has exited.
        """
        self._samples = samples
        self._has_client_exited = has_client_exited
        self._trace = partial(
            build_trace, leadership=leadership, is_densely_sampled=is_densely_sampled, as_of=as_of
        )
        self._last: RenewalTrace | None = None

    def __getitem__(self, lease_id: LeaseId) -> RenewalTrace:
        """Return the trace of one lease. The most recently requested trace is cached."""
        last = self._last  # read once, because another thread may replace it
        if last is None or last.lease_id != lease_id:
            last = self._trace(lease_id, self._samples[lease_id])
            if self._has_client_exited and self._has_client_exited(last):
                last = replace(last, has_client_exited=True)
            self._last = last
        return last

    def __iter__(self) -> Iterator[LeaseId]:
        return iter(self._samples)

    def __len__(self) -> int:
        return len(self._samples)


class TraceBuilder:
    """Counts a lease's renewals incrementally, one sample at a time."""

    __slots__ = (
        "_bounding_sample",
        "_deadline",
        "_previous",
        "_refreshed_by",
        "_superseded",
        "_was_gone",
        "closely_renewed_at",
        "increases",
        "leadership",
        "renewals",
        "term_changed",
        "unconfirmed",
    )

    def __init__(self, leadership: Leadership, samples: Iterable[Sample] = ()) -> None:
        self.leadership = leadership
        self.renewals = 0
        self.increases: list[TtlIncrease] = []
        self.closely_renewed_at: float | None = None
        self.unconfirmed = 0
        self.term_changed = False
        self._deadline: Interval | None = None
        """The bounds on the current deadline."""
        self._previous: LeaseSample | None = None
        self._bounding_sample: LeaseSample | None = None
        """The sample that gives the upper bound on the current deadline."""
        self._refreshed_by = math.inf
        """The latest time at which the current deadline can have been set."""
        self._was_gone = False
        self._superseded: tuple[Interval, LeaseSample] | None = None
        """
        The deadline, and its bounding sample, from before moves that were too small to count.

        Several such moves can add up to a proven renewal: see `_merge_sample`.
        """
        for sample in samples:
            self.add(sample)

    @property
    def last_refresh(self) -> Interval | None:
        """When the current deadline was set; None without a usable sample."""
        if self._deadline is None or self._previous is None:
            return None
        granted_s = self._previous.granted_ttl_s
        return Interval(self._deadline.earliest - granted_s, self._refreshed_by)

    def add(self, sample: Sample) -> None:
        """Process the lease's next sample."""
        if isinstance(sample, LeaseNotFound):
            self._was_gone = True
            return
        if not is_usable(sample):
            return
        sampled, current, previous = infer_deadline(sample), self._deadline, self._previous
        is_new = (
            self._was_gone or previous is None or previous.granted_ttl_s != sample.granted_ttl_s
        )
        # Start over at the first sample, or if the lease ID has been granted again.
        if current is None or previous is None or is_new:
            self._deadline, self._bounding_sample, self._superseded = sampled, sample, None
            self._was_gone = False
        elif previous.raft_term != sample.raft_term:
            # The new leader has reset the TTL, so an increase proves no renewal.
            if count_min_renewals(current, sampled, sample.granted_ttl_s):
                self.unconfirmed += 1
                self.term_changed = True
            self._deadline, self._bounding_sample, self._superseded = sampled, sample, None
        else:
            self._merge_sample(previous, sample, current, sampled)
        # Update the latest time at which the current deadline can have been set.
        refreshed_by = sampled.latest - sample.granted_ttl_s
        # etcd rounds the TTL, which can hide a renewal since the previous sample. If this sample
        # leaves room for such a renewal, discard the earlier bound.
        if previous is None or refreshed_by > previous.asked_at:
            self._refreshed_by = refreshed_by
        else:
            self._refreshed_by = min(refreshed_by, self._refreshed_by)
        self._previous = sample

    def _merge_sample(
        self, previous: LeaseSample, sample: LeaseSample, current: Interval, sampled: Interval
    ) -> None:
        """
        Merge a sample from the same raft term into the deadline, and count any renewals.

        Args:
            current: The bounds on the deadline so far.
            sampled: The bounds on the deadline from this sample alone.
        """
        granted_s = sample.granted_ttl_s
        renewal_count = count_min_renewals(current, sampled, granted_s)
        # The last sample that provably came before the increase, if there was one.
        before = self._last_sample_before_increase(previous, sampled) if renewal_count else previous
        # A client that renews every second moves the deadline by only one second per sample, which
        # rounding alone could explain. But such small steps add up. So also compare with
        # `_superseded`, which holds the deadline from before the first step, and its bounding
        # sample.
        if not renewal_count and self._superseded:
            renewal_count = count_min_renewals(self._superseded[0], sampled, granted_s)
            current, before = self._superseded if renewal_count else (current, before)
        if renewal_count:
            self._deadline, self._bounding_sample, self._superseded = sampled, sample, None
        elif (overlap := current.intersect(sampled)).earliest >= overlap.latest:
            # The intervals do not overlap, but are too close to prove a renewal.
            self._superseded = self._superseded or (current, self._bounding_sample or previous)
            self._deadline, self._bounding_sample = sampled, sample
        else:
            # The same deadline: narrow it, and track the sample that gives its upper bound.
            self._bounding_sample = (
                sample if sampled.latest <= current.latest else self._bounding_sample
            )
            self._deadline = overlap
        # An increase counts as a renewal only if the etcd leader provably stayed the same.
        if renewal_count and self.leadership.is_steady(before, sample):
            # `current` assumes that the samples share one deadline. But a keepalive that moves it
            # by about a second, as just after an election, hides in the rounding. `_refreshed_by`
            # allows for that.
            deadline = self._refreshed_by + granted_s if before is previous else current.latest
            left_s = deadline - before.asked_at
            self.increases.append(
                TtlIncrease(before.asked_at, sampled.shifted_back(granted_s), renewal_count, left_s)
            )
            self.renewals += renewal_count
            if sample.answered_at - before.asked_at < granted_s:
                self.closely_renewed_at = sample.asked_at
        elif renewal_count:
            self.unconfirmed += 1
            self.term_changed = self.term_changed or self.leadership.changed_after(
                previous.raft_term
            )

    def _last_sample_before_increase(self, previous: LeaseSample, sampled: Interval) -> LeaseSample:
        """
        Return the latest sample that provably came before a TTL increase.

        The previous sample may fit both the old deadline and the new one, for example if it is from
        an earlier boot and its time is uncertain. The renewal may then have preceded it.

        Args:
            sampled: The deadline according to the new sample.
        """
        if previous is self._bounding_sample or count_min_renewals(
            infer_deadline(previous), sampled, previous.granted_ttl_s
        ):
            return previous
        # Fall back to the sample that gave the old deadline its upper bound. That is always set by
        # now; `or previous` is only there for the type checker.
        return self._bounding_sample or previous
