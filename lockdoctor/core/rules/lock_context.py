"""The input of the lock rules: everything that one run knows about one lock."""

from bisect import bisect_left
from collections.abc import Callable, Container, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.holds import ClaimedAge, FreedBefore, Held, LimitSource
from lockdoctor.core.evidence.keys import (
    ForeignHolder,
    LeasesLeftBehind,
    OtherKeys,
    OtherLeaseNamed,
    Rewritten,
)
from lockdoctor.core.evidence.processes import OpenerEnded
from lockdoctor.core.evidence.queue import (
    GaveUp,
    GaveUpEarlier,
    HandedOver,
    HoldEnded,
    PossibleAbandonedKey,
    SimilarReleased,
    Waiters,
    WaitersExpired,
    WaitersNotRenewed,
)
from lockdoctor.core.evidence.short_holds import ShortHolds, SlowExpiry
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.inference.queue_activity import QueueActivity, WatchedEnd
from lockdoctor.core.inference.sample_schedule import overdue_after_s
from lockdoctor.core.inference.ttl_resets import RenewalTrace, is_attached
from lockdoctor.core.locks.leases import NoSampleReason
from lockdoctor.core.locks.locks import (
    Basis,
    Hold,
    Kind,
    Lock,
    LockKey,
    Recipe,
    Seniority,
)
from lockdoctor.core.locks.policy import Thresholds
from lockdoctor.core.locks.progress_page import PageSample
from lockdoctor.core.model.hold_lengths import MUCH_LONGER_AFTER_S, HoldRecord
from lockdoctor.core.model.verdict import (
    Confidence,
    Remedy,
    Severity,
    UndeterminedReason,
    Verdict,
    VerdictKind,
)
from lockdoctor.core.rules.renewal_evidence import (
    SLOW_EXPIRY_S,
    describe_renewals,
    expires_slowly,
    explain_unconfirmed_increases,
    is_renewed,
)
from lockdoctor.core.rules.warning_age import compute_suspect_warning_age_s

MAX_OTHER_KEYS = 20
"""How many of a lease's keys outside the lock are listed by name. The rest are only counted."""

SIMILAR_FACTOR = 3
"""A hold counts as young up to this multiple of the longest hold that the run saw released."""

MIN_YOUNG_S = 10.0
"""
A hold counts as young up to this age, however short the released holds were.

Even a lock that is normally held for milliseconds is sometimes held for a few seconds.
"""

YOUNG_IF_UNTIMED_S = 60.0
"""If the previous hold's length is unknown, a hold counts as young up to this age."""


class DanglingKey(NamedTuple):
    """A key that still exists although its lease is gone."""

    key: LockKey
    for_s: float
    """How long the key has existed since its lease was found gone."""


class HoldContext(NamedTuple):
    """What is known about a lock's current hold."""

    age: HoldAge | None
    """None if the lock has no holder."""
    renewals: int
    """The keepalives proven since this hold was first seen. Its lease may be older."""
    rewrites: int = 0
    """How often the holder's key was seen rewritten on a fresh lease."""
    is_written_again: bool = False
    """The key of an election or a registration was rewritten since a run first saw it."""
    is_new: bool = False
    """The holder acquired the lock during this run, and recently."""
    unconfirmed_s: float = 0.0
    """
    The time between the last confirmation of the keys and the report. `age` does not include it.
    """
    is_released: bool = False
    """The lock was held during the run and has no keys now."""
    dangling: DanglingKey | None = None
    creator_ended: OpenerEnded | None = None
    """A profile shows that the goroutine that created the holder's session has exited."""


class LeaseContext(NamedTuple):
    """The holder's lease."""

    trace: RenewalTrace | None
    """None if it was not sampled."""
    unread: NoSampleReason | str | None = None
    """Why the lease could not be sampled."""
    was_cut_short: bool = False
    """The run was interrupted."""
    needed_window_s: float = 0.0
    """A scan window that would have been long enough to show the keepalives needed."""
    left_behind: LeasesLeftBehind | None = None
    """The old leases of a key that gets a new lease with each write."""


class QueueContext(NamedTuple):
    """The lock's waiters, and what happened in its queue."""

    activity: QueueActivity
    ended: tuple[WatchedEnd, ...] = ()
    """The holds that ended during the run: the last one of each lease, with its trace."""
    waited_s: tuple[float, ...] = ()
    """A lower bound on how long each current waiter has waited."""
    has_live_waiter: bool = False
    """Whether any waiter's lease is proven to be kept alive."""
    unrenewed_waiters: WaitersNotRenewed | None = None
    """The waiters that are overdue for a keepalive; None if none is, or if any waiter is alive."""
    blocking_for_s: float = 0.0
    """A lower bound on the time since this hold first blocked a waiter; 0 if it never did."""
    gave_up_earlier: int = 0
    """A lower bound on the number of waiters that gave up behind this holder before the run."""
    gave_up_recently: bool = False
    """Whether this hold has had a waiter since the last run, or in the last ten minutes."""
    last_waiter_at: float | None = None
    """When any run last saw one, if that was in the last ten minutes."""
    unclosed: int = 0
    """How many waiters gave up during the run and still keep their session alive."""
    gave_up_elsewhere: bool = False
    """The holder's own session gave up on another lock."""
    similar: SimilarReleased | None = None
    """The releases of locks whose names differ only by an ID; set for a lock's first hold only."""


class HistoryContext(NamedTuple):
    """What earlier runs and etcd's old revisions show about a lock."""

    record: HoldRecord | None = None
    """The previous holds of the lock's family; None if no run saw one end."""
    usual_max_s: float = 0.0
    """The age up to which this hold is usual for its family, if nobody waits for it."""
    span_s: float = 0.0
    """How far back `record` goes."""
    flagged: Container[Hold] = frozenset()
    """The holds that earlier runs reported as leaked, suspect or blocking."""
    expiring_waiter_runs: int = 0
    """The number of consecutive recent runs in which the lock's waiters were not kept alive."""
    freed_before: FreedBefore | None = None
    """When lockdoctor force-released the lock, if that was before this hold began."""
    earlier: Evidence | None = None
    """The previous holds in old revisions, or why they are unknown; None if they were not read."""


class ProgressContext(NamedTuple):
    """The holder's progress, if progress keys or a progress URL are configured for the lock."""

    page: PageSample | None = None
    """The response of `progress_url`; None if none is set, or it could not be read."""
    stalled_s: float = 0.0
    """A lower bound on how long the progress page or the progress keys have been unchanged."""


class LockContext(NamedTuple):
    """The input of every lock rule: one lock as it was at the end of the run."""

    lock: Lock
    thresholds: Thresholds
    hold: HoldContext
    lease: LeaseContext
    queue: QueueContext
    history: HistoryContext = HistoryContext()
    progress: ProgressContext = ProgressContext()
    limit_source: LimitSource | None = None
    """Where the hold limit comes from; None if there is none."""
    has_own_limit: bool = False
    """Whether the limit was set for this specific lock, rather than for a whole prefix."""
    has_named_limit: bool = False
    """Whether the limit is the `max_hold` of a [[lock]] with the lock's exact name."""
    is_limit_saved_in_hold: bool = False
    """Whether `init` saved that limit during this very hold, which declares the hold a job."""
    short_holds: ShortHolds | None = None
    """The short holds of this lock or of similar keys; None if there are none."""

    @property
    def held_at_least_s(self) -> float:
        """The proven minimum age of the hold; 0 if there is no holder."""
        return self.hold.age.at_least_s if self.hold.age else 0.0

    @property
    def is_running_job(self) -> bool:
        """Whether the lock is declared as a job by name, and is not proven over its limit."""
        return self.has_named_limit and self.held_at_least_s < self.thresholds.limit_s

    @property
    def warns_early(self) -> bool:
        """Whether a hold in doubt is a finding now, rather than when `check` would warn."""
        # A first scan sees a leak of any age as "held 12s+ of its 90s". So a declared limit excuses
        # a hold only if its start is known, or if the limit was set for this very hold.
        is_excused = self.is_running_job and (self.is_within_limit or self.is_limit_saved_in_hold)
        return not (self.thresholds.is_alerting or is_excused)

    @property
    def is_blocking(self) -> bool:
        """Whether the lock has waiters, or any gave up or expired during the run."""
        activity = self.queue.activity
        return bool(self.lock.waiters or activity.gave_up or activity.expired_waiters)

    @property
    def has_blocked(self) -> bool:
        """Whether this hold has ever blocked a waiter, in this run or before it."""
        return self.is_blocking or bool(self.queue.gave_up_earlier or self.queue.blocking_for_s)

    @property
    def is_changing_hands(self) -> bool:
        """Whether this hold followed a release, and is not much longer than the released holds."""
        activity = self.queue.activity
        if not (self.hold.is_new and self.lock.queue_is_whole and activity.releases):
            return False
        if activity.longest_hold_s is None:  # the released hold began before the run
            seen_s = activity.watched_s - self.held_at_least_s
            young_s = max(YOUNG_IF_UNTIMED_S, SIMILAR_FACTOR * seen_s)
        else:
            young_s = max(MIN_YOUNG_S, SIMILAR_FACTOR * activity.longest_hold_s)
        return self.is_younger_than(young_s)

    def is_younger_than(self, young_s: float) -> bool:
        """
        Return whether a hold that began during this run is known to be under this age.

        Without a limit, a hold is never young once `check` would warn about it. The released hold
        that it is compared with may have been a leak that someone freed.
        """
        age, holder = self.hold.age, self.lock.holder
        if age is None or holder is None:
            return False
        if self.thresholds.configured_limit_s is None:
            young_s = min(young_s, compute_suspect_warning_age_s(self.thresholds, self.usual_max_s))
        if holder.hold not in self.queue.activity.began:
            # The watch missed the start of the hold, or the key belongs to another lock. The lower
            # bound on the age then stays at 0, so use the upper bound.
            return age.at_most_s is not None and age.at_most_s < young_s
        # The proven age only advances when the watch confirms the keys, so add the time since then.
        return age.at_least_s + self.hold.unconfirmed_s < young_s

    @property
    def usual_max_s(self) -> float:
        """The age up to which this hold is usual for its family; 0 once it blocks a waiter."""
        return 0.0 if self.has_blocked else self.history.usual_max_s

    @property
    def is_recovering(self) -> bool:
        """Whether a hold that an earlier run flagged has ended during this run."""
        return any(end.key.hold in self.history.flagged for end in self.queue.ended)

    @property
    def is_within_limit(self) -> bool:
        """Whether the hold is proven to be within the configured limit, or else the default one."""
        at_most_s = self.hold.age.at_most_s if self.hold.age else None
        return at_most_s is not None and at_most_s <= self.thresholds.limit_s

    @property
    def can_leak_by_age(self) -> bool:
        """
        Whether holding this lock for a long time can be a leak.

        All of these must be true:

        - The key is a lock, not an election or a registration.
        - If a foreign key blocks the lock, that key is a lock too.
        - The scanned range covers the whole queue.
        """
        is_lock = self.lock.kind is Kind.LOCK and self.lock.queue_is_whole
        return is_lock and (not self.lock.foreign_holder or self.lock.foreign_kind is Kind.LOCK)

    @property
    def may_be_waiting(self) -> bool:
        """Whether the key may be queued behind an older key. If so, its age proves nothing."""
        return self.lock.seniority is Seniority.LATER

    @property
    def is_renewed(self) -> bool:
        """Whether the holder's lease has a proven keepalive, and is neither gone nor overdue."""
        return self.lease.trace is not None and is_renewed(self.lease.trace)

    @property
    def is_kept_alive(self) -> bool:
        """Whether a client keeps the hold alive, by keepalives or by rewriting its key."""
        return self.is_renewed or (self.hold.rewrites > 0 and not self.is_rewrite_overdue)

    @property
    def is_much_longer(self) -> bool:
        """
        Whether the hold is much longer than the short holds of this lock or of similar keys.

        This is False if the hold is still within the usual length for its family, or if the lock
        has just changed hands.
        """
        if self.short_holds is None or self.held_at_least_s <= MUCH_LONGER_AFTER_S:
            return False
        return self.held_at_least_s >= self.usual_max_s and not self.is_changing_hands

    @property
    def slow_expiry(self) -> SlowExpiry | None:
        """The evidence that no keepalive was seen, but the lease will not expire soon; or None."""
        trace, holder = self.lease.trace, self.lock.holder
        if not (trace and trace.last and trace.last_refresh and holder and self.hold.age):
            return None
        if trace.is_gone or trace.last.granted_ttl_s <= SLOW_EXPIRY_S or self.is_kept_alive:
            return None
        # Once a hold is flagged, keep reporting it even in the last minute of its TTL. The
        # exception is a hold whose keepalives have stopped. Its holder was restarted, and the user
        # needs to see that the restart worked.
        is_open_finding = holder.hold in self.history.flagged and not trace.renewals
        if not (expires_slowly(trace.last) or is_open_finding):
            return None
        return SlowExpiry(trace.remaining_s, trace.last.answered_at + trace.remaining_s)

    @property
    def is_rewrite_overdue(self) -> bool:
        """Whether the lease is overdue for a client that rewrites its key at 2/3 of the TTL."""
        trace = self.lease.trace
        if trace is None or trace.granted_ttl_s is None:
            return False
        granted_s = trace.granted_ttl_s
        return trace.unrenewed_for_s > overdue_after_s(granted_s, granted_s * 2 / 3)

    def build_verdict(
        self,
        kind: VerdictKind,
        severity: Severity,
        evidence: Sequence[Evidence],
        remedy: Remedy,
        *,
        confidence: Confidence = Confidence.PROVEN,
        key: LockKey | None = None,
        reason: Evidence | UndeterminedReason | None = None,
    ) -> Verdict:
        """
        Build a verdict on this lock, about `key` or by default the holder's key.

        The first piece of evidence is its reason, unless `reason` names another. The confidence is
        capped at LIKELY if the lock's kind is itself only likely.
        """
        subject = key or self.lock.holder
        return Verdict(
            kind=kind,
            severity=severity,
            confidence=confidence.cap_by_kind(self.lock.effective_kind),
            lock=self.lock.id,
            key=subject.key if subject else None,
            leases=(subject.lease_id,) if subject and subject.has_lease else (),
            reason=reason or evidence[0],
            evidence=tuple(evidence),
            remedy=remedy,
        )

    def hold_evidence(self) -> Iterator[Evidence]:
        """Yield the hold's age, the previous holds, and anything odd about the holder's key."""
        if self.hold.age and not self.hold.is_released:
            yield Held(at_least_s=self.hold.age.at_least_s, at_most_s=self.hold.age.at_most_s)
            if self.hold.age.claimed_s is not None:
                yield ClaimedAge(claimed_s=self.hold.age.claimed_s)
            # For a hold that is kept alive, the report already shows the lock's usual length, so
            # evidence of its own short holds would be redundant.
            is_orphan = self.is_kept_alive and self.lock.basis is not Basis.SHORT_HOLDS
            if (
                self.short_holds
                and self.is_much_longer
                and not (is_orphan and self.short_holds.is_own)
            ):
                yield self.short_holds
            if self.history.earlier is not None:
                yield self.history.earlier
            if self.history.freed_before is not None:
                yield self.history.freed_before
        if self.lock.foreign_holder and self.lock.holder:
            yield ForeignHolder(key=self.lock.holder.key)
        elif other_lease := _find_mismatched_lease(self.lock):
            yield OtherLeaseNamed(other_lease)

    def renewal_evidence(self) -> Iterator[Evidence]:
        """Yield the proven keepalives, and the rewrites that serve as keepalives."""
        if self.lease.trace and self.lease.trace.renewals:
            yield describe_renewals(self.lease.trace)
        if self.hold.rewrites:
            yield Rewritten(self.hold.rewrites, self.held_at_least_s)

    def leader_change_evidence(self) -> Iterator[Evidence]:
        """Yield the reason why any TTL increases were not counted as keepalives."""
        change = explain_unconfirmed_increases(self.lease.trace) if self.lease.trace else None
        if change:
            yield change

    def queue_evidence(self) -> Iterator[Evidence]:
        """Yield evidence about the current waiters, and about those that gave up."""
        if self.lock.waiters:
            yield Waiters(len(self.lock.waiters), max(self.queue.waited_s, default=0.0))
        if self.queue.unrenewed_waiters:
            yield self.queue.unrenewed_waiters
        if self.queue.activity.gave_up:
            yield GaveUp(self.queue.activity.gave_up, watched_s=self.queue.activity.watched_s)
        if self.queue.activity.expired_waiters:
            yield WaitersExpired(self.queue.activity.expired_waiters)
        if self.queue.gave_up_earlier:
            yield GaveUpEarlier(self.queue.gave_up_earlier)

    def release_evidence(self) -> Iterator[Evidence]:
        """Yield how many holds were released during the run, and in which ways holds ended."""
        if self.queue.activity.releases:
            yield HandedOver(self.queue.activity.releases, watched_s=self.queue.activity.watched_s)
        yield from map(HoldEnded, sorted({ended.how for ended in self.queue.activity.ended}))

    def abandoned_key_evidence(self) -> Iterator[Evidence]:
        """
        Yield a hint that a failed attempt may have left the holder's key behind.

        The hint is given if waiters that gave up left their sessions open, or if the holder's own
        session gave up on another lock.
        """
        if self.queue.unclosed or self.queue.gave_up_elsewhere:
            yield PossibleAbandonedKey(self.queue.unclosed, self.queue.gave_up_elsewhere)

    def other_keys_evidence(self) -> Iterator[Evidence]:
        """Yield the other keys on the holder's lease, which revoking the lease would delete too."""
        attached = self.lease.trace.attached_keys if self.lease.trace else ()
        if len(attached) <= 1 or self.lock.foreign_holder:
            return
        lock_keys = {key.key for key in self.lock.keys}
        if self.lock.recipe is Recipe.RW_MUTEX:  # each attempt on this lock writes a separate key
            start, end = self.lock.name + b"/", self.lock.name + b"0"  # "0" follows "/"
            lock_keys.update(attached[bisect_left(attached, start) : bisect_left(attached, end)])
        # Subtract the lock's own keys. `attached` is sorted, so is_attached can use binary search.
        count = len(attached) - sum(is_attached(key, attached) for key in lock_keys)
        if count:
            others = islice((key for key in attached if key not in lock_keys), MAX_OTHER_KEYS)
            yield OtherKeys(count=count, keys=tuple(others))


def _find_mismatched_lease(lock: Lock) -> str | None:
    """Return the lease ID in the name of a Go holder's key, if the key is on another lease."""
    key = lock.holder
    if lock.recipe not in (Recipe.GO_MUTEX, Recipe.GO_ELECTION) or key is None or not key.has_lease:
        return None
    # Go's clients name the key <lock name>/<lease ID in hex>. Others pad that ID with zeros.
    suffix = key.key.rpartition(b"/")[2]
    return None if suffix.lstrip(b"0") == b"%x" % key.lease_id else suffix.decode()


type StateRule = Callable[[LockContext], Verdict | None]
