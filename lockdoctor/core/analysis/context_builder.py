"""Build a lock's LockContext from the scan data."""

import math
from collections import Counter
from functools import cached_property

from msgspec.structs import replace

from lockdoctor.core.analysis.across_runs.recurring import count_runs_with_expiring_waiters
from lockdoctor.core.analysis.hold_age import HoldAgeCalculator
from lockdoctor.core.analysis.limit_source import find_limit_source
from lockdoctor.core.analysis.scan_data import PrefixData, ScanData
from lockdoctor.core.analysis.short_holds import ShortHoldFinder
from lockdoctor.core.evidence.holds import FreedBefore
from lockdoctor.core.evidence.keys import LeasesLeftBehind
from lockdoctor.core.evidence.queue import Ending, SimilarReleased
from lockdoctor.core.evidence.short_holds import ShortHolds
from lockdoctor.core.inference.deadlines import CONFIRM_AFTER_S, gone_since
from lockdoctor.core.inference.earlier_waiters import RECENT_S, EarlierWaiters, find_recent_revision
from lockdoctor.core.inference.holds import (
    HoldAge,
    add_age_from_ttl,
    infer_held_since,
    ttl_shows_age,
)
from lockdoctor.core.inference.queue_activity import QueueActivity, QueueActivityIndex
from lockdoctor.core.inference.sample_schedule import needed_window_s
from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.locks.grouping import QueueId, queue_of
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId, NoSampleReason, is_quarantine_lease
from lockdoctor.core.locks.locks import Basis, Kind, Lock, LockId, LockKey, Recipe, Renewal
from lockdoctor.core.locks.policy import Thresholds
from lockdoctor.core.model.hold_lengths import family_of
from lockdoctor.core.model.notifications import SavedLimit
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.rules.lock_context import (
    DanglingKey,
    HistoryContext,
    HoldContext,
    LeaseContext,
    LockContext,
    ProgressContext,
    QueueContext,
)
from lockdoctor.core.rules.lock_rules import HELD_BY_DESIGN
from lockdoctor.core.rules.orphaned_leases import MIN_RENEWALS_TO_SUSPECT
from lockdoctor.core.rules.outlier_rules import compute_usual_max_s
from lockdoctor.core.rules.renewal_evidence import assess_waiters, is_renewed
from lockdoctor.core.rules.session_rules import summarize_exited_creators

MAX_REQUEUE_S = 60.0
"""How long an alert on expiring waiters lasts with an empty queue, for one that tries again."""


def count_needed_renewals(lock: Lock, thresholds: Thresholds) -> int:
    """
    Return how many keepalives of the holder's lease must be proven to classify a lock.

    One is enough if a limit is configured, because the verdict then depends on the hold's age. One
    is also enough for keys that are meant to stay, such as elections. None is required if the
    lock's clients renew hours apart or never, because no run waits that long.
    """
    if lock.renewal is not Renewal.USUAL:  # USUAL is about every third of the TTL
        return 0
    if lock.holder and is_quarantine_lease(lock.holder.lease_id):
        return 0
    if lock.kind is not Kind.LOCK or thresholds.configured_limit_s is not None:
        return 1
    return MIN_RENEWALS_TO_SUSPECT


class LockContextBuilder:
    """Builds the LockContext of each lock under one prefix."""

    def __init__(self, data: ScanData, prefix: PrefixData, activity: QueueActivityIndex) -> None:
        self.data = data
        self.prefix = prefix
        self.activity = activity
        self.hold_ages = HoldAgeCalculator(data, prefix, activity)
        self.short_holds = ShortHoldFinder(data, prefix, activity)

    @cached_property
    def abandoned_queues(self) -> dict[LeaseId, set[QueueId]]:
        """For each lease, the locks that it gave up waiting for during the run."""
        queues_by_lease: dict[LeaseId, set[QueueId]] = {}
        for queue, activity in self.activity.active.items():
            for lease in activity.gave_up_at:
                queues_by_lease.setdefault(lease, set()).add(queue)
        return queues_by_lease

    @cached_property
    def _recent_revision(self) -> int:
        times = self.data.prior_runs.latest_revision_times
        return find_recent_revision(times, self.prefix.first.asked_at)

    @cached_property
    def _family_releases(self) -> dict[LockId, SimilarReleased]:
        """
        For each lock family, its releases during the run, and its longest complete hold.

        A family is omitted if any of its keys was created and then expired during the run.
        """
        families: dict[LockId, list[QueueActivity]] = {}
        for queue, activity in self.activity.active.items():
            families.setdefault(family_of(LockId(queue.name, queue.recipe)), []).append(activity)
        releases = {}
        for family, queues in families.items():
            with_complete_hold = [queue for queue in queues if queue.longest_hold_s is not None]
            # `lived_s` is known only for a key that was created during the watch.
            new = (end for queue in queues for end in queue.ended if end.lived_s is not None)
            if with_complete_hold and all(end.how.ending is not Ending.EXPIRED for end in new):
                releases[family] = SimilarReleased(
                    releases=sum(queue.releases for queue in with_complete_hold),
                    longest_s=max(queue.longest_hold_s or 0.0 for queue in with_complete_hold),
                )
        return releases

    def build(self, lock: Lock, *, is_released: bool) -> LockContext:
        """
        Gather everything that the run knows about one lock.

        A key of unknown kind is treated as a lock if both of these are true:

        - Its current hold is much longer than the short holds of this key or of similar keys.
        - Its lease is not about to expire.
        """
        short_holds = None if is_released else self.short_holds.find(lock)
        if short_holds and lock.kind is Kind.UNKNOWN:
            likely_lock = replace(lock, kind=Kind.LOCK, basis=Basis.SHORT_HOLDS)
            context = self._gather(likely_lock, short_holds, is_released=False)
            if context.is_much_longer and (context.is_kept_alive or context.slow_expiry):
                return context
            short_holds = None
        return self._gather(lock, short_holds, is_released=is_released)

    def _gather(
        self, lock: Lock, short_holds: ShortHolds | None, *, is_released: bool
    ) -> LockContext:
        policy, thresholds = self.data.policy, self._resolve_thresholds(lock)
        lease = self._build_lease_context(lock, thresholds)
        hold = self._build_hold_context(lock, lease.trace, is_released=is_released)
        return LockContext(
            lock=lock,
            thresholds=thresholds,
            hold=hold,
            lease=lease,
            queue=self._build_queue_context(lock, hold),
            history=self._build_history_context(lock, hold),
            progress=self._build_progress_context(thresholds),
            limit_source=find_limit_source(policy, policy.name_for_hold(lock)),
            has_own_limit=policy.has_own_limit(lock.name),
            # `revoke` reads more about the holder of a finding, so there the hold stays one.
            has_named_limit=not policy.longer_limit_wins
            and policy.settings_for(lock.name).has_named_limit,
            is_limit_saved_in_hold=self._is_limit_saved_in_hold(lock.holder, thresholds.max_hold_s),
            short_holds=short_holds,
        )

    def _is_limit_saved_in_hold(self, holder: LockKey | None, max_hold_s: float | None) -> bool:
        if holder is None or max_hold_s is None:
            return False
        saved = SavedLimit(holder.hold, holder.lease_id, max_hold_s)
        return saved in self.data.prior_runs.saved_limits

    def _build_lease_context(self, lock: Lock, thresholds: Thresholds) -> LeaseContext:
        """Gather what the samples show about the holder's lease, or why there are none."""
        lease_id = lock.holder.lease_id if lock.holder else NO_LEASE
        trace = self.data.traces.get(lease_id)
        last_sample = trace.last if trace else None
        renewal_count = count_needed_renewals(lock, thresholds)
        return LeaseContext(
            trace=trace,
            unread=self._get_read_failure(lease_id),
            was_cut_short=self.data.interrupted is not None,
            needed_window_s=needed_window_s(last_sample, renewal_count) if last_sample else 0.0,
            # The leases abandoned by a client that grants a new one per write instead of renewing.
            left_behind=self._find_leases_left_behind(lock, thresholds),
        )

    def _build_hold_context(
        self, lock: Lock, trace: RenewalTrace | None, *, is_released: bool
    ) -> HoldContext:
        """
        Gather what is known about the current hold: its age, and the signs that it is kept alive.

        Args:
            trace: The trace of the holder's lease.
            is_released: The lock was held during the run and has no keys now.
        """
        age = None if is_released else self._compute_age(lock, trace)
        lease_id = lock.holder.lease_id if lock.holder else NO_LEASE
        held_since = self.prefix.latest.asked_at - age.at_least_s if age else math.inf
        # Until the watch has confirmed the latest snapshot, `held_since` can be earlier than the
        # real start of the hold. Use the start that the watch saw, so that a shared session's
        # earlier keepalives do not count toward this hold.
        if lock.holder and (began := self.activity.for_lock(lock).began.get(lock.holder.hold)):
            held_since = max(held_since, began.seen_at)
        # If the session gained or lost a key during this hold, other code is still using it. It is
        # then irrelevant that the goroutine that created it has exited.
        is_in_use = self.activity.used_at.get(lease_id, -math.inf) > held_since
        exited_creators = summarize_exited_creators([lease_id], self.data.creators)
        is_moved = lock.kind is Kind.LOCK and self._was_moved_between_runs(lock, trace, age)
        return HoldContext(
            age=age,
            renewals=trace.renewals_since(held_since) if trace else 0,
            # Some clients keep a hold alive by rewriting its key on a fresh lease.
            rewrites=self._count_rewrites(lock) or int(is_moved),
            # Whether an election's or registration's key was rewritten since it was first seen.
            is_written_again=lock.kind in HELD_BY_DESIGN and self.hold_ages.was_rewritten(lock),
            is_new=not is_released and self.hold_ages.is_new(lock),
            unconfirmed_s=self.prefix.latest.answered_at - self.prefix.latest.asked_at,
            is_released=is_released,
            # A key that still exists although its lease is gone.
            dangling=None if is_released else self._find_dangling_key(lock),
            creator_ended=None if is_in_use else next(exited_creators, None),
        )

    def _compute_age(self, lock: Lock, trace: RenewalTrace | None) -> HoldAge | None:
        """Return a hold's age from when runs saw it, or from its lease's TTL if that is greater."""
        age = self.hold_ages.compute_age(lock)
        # If the samples show a TTL reset, the TTL only dates back to that reset, which adds nothing
        # to the age that the runs have observed. Ignoring the TTL here also ensures that a verdict
        # on a kept-alive lease, which scripts may act on, never depends on an age derived from the
        # TTL.
        if not (age and trace and trace.last_refresh) or trace.renewals or trace.unconfirmed:
            return age
        if not ttl_shows_age(lock, self.data.policy.recipes):
            return age
        by_ttl_s = self.prefix.latest.asked_at - infer_held_since(trace.last_refresh)
        return add_age_from_ttl(age, by_ttl_s)

    def _build_queue_context(self, lock: Lock, hold: HoldContext) -> QueueContext:
        """Gather what is known about a lock's waiters, and the holds that ended in the run."""
        activity = self.activity.for_lock(lock)
        gave_up: EarlierWaiters = {}
        recent = None
        if lock.holder and not hold.is_released:
            # Waiters that gave up behind this holder before the run, from old revisions.
            gave_up = self.data.earlier_waiters.get(lock.holder.hold, {})
            recent = self.data.recent_facts.get(lock.holder.hold)
        # If this is the lock's first hold in the run, it has no releases of its own to compare
        # with. Those of its family are used instead (`similar`).
        is_first_hold = hold.is_new and not activity.ends
        last_ends = {ended.key.lease_id: ended for ended in activity.ended}
        waiters = assess_waiters(lock, self.data.traces, is_alerting=self.data.policy.is_alerting)
        blocking_s = self._measure_blocking_s(lock, hold.age, activity, gave_up)
        is_recent = any(seen >= self._recent_revision for seen in gave_up.values())
        has_blocked = blocking_s or lock.waiters or gave_up
        last_waiter_at = self._find_last_waiter_at(lock, gave_up) if has_blocked else None
        return QueueContext(
            activity=activity,
            ended=tuple(
                ended._replace(trace=self.data.traces.get(lease_id))
                for lease_id, ended in sorted(last_ends.items(), key=lambda item: item[1].revision)
            ),
            waited_s=tuple(
                self.hold_ages.measure_key_age_s(waiter, lock) for waiter in lock.waiters
            ),
            has_live_waiter=waiters.is_any_alive,
            unrenewed_waiters=waiters.unrenewed,
            blocking_for_s=blocking_s,
            gave_up_earlier=max(len(gave_up), recent.gave_up if recent else 0),
            gave_up_recently=is_recent or last_waiter_at is not None,
            last_waiter_at=last_waiter_at,
            unclosed=self._count_unclosed_sessions(activity),
            gave_up_elsewhere=self._has_given_up_elsewhere(lock),
            similar=self._family_releases.get(family_of(lock.id)) if is_first_hold else None,
        )

    def _find_last_waiter_at(self, lock: Lock, gave_up: EarlierWaiters) -> float | None:
        """Return when any run last saw a waiter of a lock, unless that is long ago."""
        now, activity = self.prefix.latest.asked_at, self.activity.for_lock(lock)
        times = [activity.blocked_at or -math.inf, *activity.gave_up_at.values()]
        times.append(now if lock.waiters else self._stored_waiter_times.get(lock.id, -math.inf))
        # On a busy etcd, the next run may not find this waiter again in the old revisions.
        reads = self.data.prior_runs.latest_revision_times
        if reads and (revision := max(gave_up.values(), default=-1)) >= self._recent_revision:
            later = (read.answered_at for read in reads if read.revision >= revision)
            times.append(min(later, default=now))
        return max(times) if now - max(times) < RECENT_S else None

    @cached_property
    def _stored_waiter_times(self) -> dict[LockId | None, float]:
        pending = sorted(self.data.prior_runs.pending, key=lambda one: one.since_at)
        blocked = (one for one in pending if one.kind is VerdictKind.BLOCKED_QUEUE)
        return {one.lock: one.since_at for one in blocked if one.hold is None}

    def _build_history_context(self, lock: Lock, hold: HoldContext) -> HistoryContext:
        """Gather what earlier runs and old revisions show about a lock's previous holds."""
        prior_runs = self.data.prior_runs
        record = prior_runs.records.get(lock.id)
        requeues_by = self.activity.for_lock(lock).last_expired_at + MAX_REQUEUE_S
        is_queued = lock.waiters or self.prefix.latest.asked_at < requeues_by
        waiter_runs = count_runs_with_expiring_waiters(prior_runs, lock.id) if is_queued else 0
        return HistoryContext(
            record=record,
            usual_max_s=compute_usual_max_s(lock, hold.age, prior_runs),
            span_s=self.prefix.latest.asked_at - record.since_at if record else 0.0,
            flagged=prior_runs.flagged,  # holds that were reported as leaked, suspect or blocking
            expiring_waiter_runs=waiter_runs,
            freed_before=self._find_force_release(lock, hold.age),
            # The previous holds according to etcd's old revisions, not the history.
            earlier=None if hold.is_released else self.data.previous_holds.get(lock.id),
        )

    def _build_progress_context(self, thresholds: Thresholds) -> ProgressContext:
        """Return how long the holder's progress URL, or else its progress keys, went unchanged."""
        if page := self.data.progress_pages.get(thresholds.progress_url or ""):
            return ProgressContext(page, self.data.measure_page_stall_s(page))
        return ProgressContext(None, self.data.stalled_s.get(thresholds.progress or b"", 0.0))

    def _find_force_release(self, lock: Lock, age: HoldAge | None) -> FreedBefore | None:
        """Return when lockdoctor force-released the lock, if that preceded the current hold."""
        freed_at = self.data.prior_runs.force_released_at.get(lock.id)
        if (
            freed_at is None
            or age is None
            # The hold had already begun by then.
            or freed_at > self.prefix.latest.asked_at - age.at_least_s
        ):
            return None
        holder = lock.holder
        if holder is None or not holder.has_lease:  # a key restored from the journal has no lease
            return None
        record = self.data.prior_runs.records.get(lock.id)
        forced = [
            past.hold.key
            for past in (record.holds if record else ())
            if past.lock == lock.id and past.ending is Ending.FORCE_RELEASED
        ]
        existed_at = self.prefix.latest.asked_at - self.hold_ages.measure_key_age_s(holder, lock)
        return FreedBefore(
            freed_at,
            is_same_session=lock.recipe is Recipe.GO_MUTEX and forced[-1:] == [holder.key],
            was_waiting=existed_at < freed_at,
        )

    def _measure_blocking_s(
        self,
        lock: Lock,
        age: HoldAge | None,
        activity: QueueActivity,
        gave_up_earlier: EarlierWaiters,
    ) -> float:
        """
        Return a lower bound on the time since the hold first blocked a waiter; 0 if it never did.

        The time keeps running while the queue is empty, because waiters come and give up between
        runs.
        """
        if age is None or lock.holder is None:
            return 0.0
        now, held_s = self.prefix.latest.asked_at, age.at_least_s
        # Each source gives a lower bound, and none may exceed the age of the hold.
        bounds_s = [
            min(self.hold_ages.measure_key_age_s(waiter, lock), held_s)
            for waiter in lock.waiters[:1]  # the first waiter is the oldest
        ]
        if activity.blocked_at is not None:
            bounds_s.append(min(now - activity.blocked_at, held_s))
        if gave_up_earlier:
            # Old revisions have no timestamps. But if an earlier run saw the first waiter's create
            # revision, or a later one, the waiter had arrived by the time of that run.
            first_revision = min(key.create_revision for key in gave_up_earlier)
            bounds_s += [
                min(now - prior.answered_at, held_s)
                for prior in self.data.prior_runs.latest_revision_times
                if prior.revision >= first_revision
            ]
        blocking_since = self.data.prior_runs.blocking_since.get(lock.holder.hold)
        if blocking_since is not None:
            bounds_s.append(min(now - blocking_since, held_s))
        return max([0.0, *bounds_s])

    def _resolve_thresholds(self, lock: Lock) -> Thresholds:
        """
        Return the limits that apply to a lock.

        Two cases are special:

        - If the lock's clients use a long TTL by design, the default `max_ttl` does not apply. Only
          a configured one does.
        - If a foreign key blocks the lock, the hold limits come from the lock that this key belongs
          to.
        """
        limits = self.data.policy.thresholds_for(lock.name)
        # Clients of this recipe renew hours apart or never, so their TTL is long by design.
        if lock.renewal is not Renewal.USUAL and not self.data.policy.has_ttl_limit(lock.name):
            limits = replace(limits, max_ttl_s=math.inf)
        if not lock.foreign_holder or lock.holder is None:
            return limits
        holder_limits = self.data.policy.thresholds_for(self.data.policy.name_for_hold(lock))
        return replace(
            limits,
            max_hold_s=holder_limits.max_hold_s,
            critical_hold_s=holder_limits.critical_hold_s,
        )

    def _get_read_failure(self, lease_id: LeaseId) -> NoSampleReason | str | None:
        """
        Return why a lease could not be sampled, or None.

        KEYS_HIDDEN means that this etcd user may not see the lease's keys. That only matters when
        looking for keyless leases, so it does not count as a failure here.
        """
        reason = self.data.unread.get(lease_id)
        return None if reason is NoSampleReason.KEYS_HIDDEN else reason

    def _count_rewrites(self, lock: Lock) -> int:
        """Count the writes to the holder's key during the run; 0 unless its lease changed too."""
        first_key = self.hold_ages.find_holder_at_start(lock)
        if first_key is None or lock.holder is None or first_key.lease_id == lock.holder.lease_id:
            return 0
        # etcd increments a key's version with each write.
        return lock.holder.version - first_key.version

    def _was_moved_between_runs(
        self, lock: Lock, trace: RenewalTrace | None, age: HoldAge | None
    ) -> bool:
        """
        Return whether the holder's key was moved to a fresh lease since an earlier run saw it.

        Rewriting the key on the same lease does not count, because that does not extend the hold.
        """
        if age is None or trace is None or trace.last_refresh is None:
            return False
        # `unconfirmed` are TTL increases that a new etcd leader may have caused.
        if trace.renewals or trace.unconfirmed or not self.hold_ages.was_rewritten(lock):
            return False
        # The TTL was last full at some time during the hold, and there is no sign of a keepalive or
        # a leader change. The only other explanation is that the lease was granted at that time.
        # (The right side of the comparison is the time by which the hold had begun.)
        return trace.last_refresh.earliest > self.prefix.latest.asked_at - age.at_least_s

    def _find_leases_left_behind(self, lock: Lock, limits: Thresholds) -> LeasesLeftBehind | None:
        """
        Count the leases abandoned by a client that grants a new lease for each write.

        These are the keyless leases with the holder's TTL and no keepalive. Returns None if the
        holder's key was not seen to change its lease, or the TTL is unknown.
        """
        first_key, rewrites = self.hold_ages.find_holder_at_start(lock), self._count_rewrites(lock)
        trace = self.data.traces.get(first_key.lease_id) if first_key else None
        if first_key is None or trace is None or (granted_s := trace.granted_ttl_s) is None:
            return None
        watched_s = self.prefix.latest.answered_at - self.prefix.first.asked_at
        if rewrites:
            return LeasesLeftBehind(
                rewrites, watched_s, granted_s, self._unrenewed_counts[granted_s]
            )
        # This run saw no rewrite, which is normal for a check, so compare with earlier runs. The
        # keyless leases with this TTL could also belong to other clients. To avoid blaming the
        # wrong key, require an unusually long TTL, and count at most one lease per rewrite of the
        # key.
        if first_key.version == 1 or granted_s <= limits.max_ttl_s:
            return None
        if not self._was_moved_between_runs(lock, trace, self.hold_ages.compute_age(lock)):
            return None
        lease_count = min(self._unrenewed_counts[granted_s], first_key.version - 1)
        return LeasesLeftBehind(0, watched_s, granted_s, lease_count)

    @cached_property
    def _unrenewed_counts(self) -> Counter[int | None]:
        """The number of keyless leases that still exist and had no keepalive, by granted TTL."""
        traces = filter(None, map(self.data.traces.get, self.data.sessions.keyless))
        return Counter(
            trace.granted_ttl_s for trace in traces if not (trace.renewals or trace.is_gone)
        )

    def _find_dangling_key(self, lock: Lock) -> DanglingKey | None:
        """Return the lock's first key that still existed well after its lease was found gone."""
        read_at = self.prefix.latest.asked_at
        for key in lock.keys:
            trace = self.data.traces.get(key.lease_id)
            # When a sample first found the lease gone; None until a later one confirms it.
            gone_at = gone_since(trace.samples) if trace and trace.is_gone else None
            if (
                gone_at is not None
                and read_at - gone_at >= CONFIRM_AFTER_S
                # Rule out a key that was put on the lease, or created, only after that sample.
                and self.hold_ages.existed_at(key, lock, gone_at)
            ):
                return DanglingKey(key, read_at - gone_at)
        return None

    def _count_unclosed_sessions(self, activity: QueueActivity) -> int:
        """Count the waiters that gave up, but still keep their keyless session alive."""
        traces = ((self.data.traces.get(lease), at) for lease, at in activity.gave_up_at.items())
        return sum(
            trace is not None
            and trace.renewals_since(at) > 0
            and is_renewed(trace)
            and trace.last is not None
            and trace.last.attached_keys == ()  # None would mean that the keys are unknown
            for trace, at in traces
        )

    def _has_given_up_elsewhere(self, lock: Lock) -> bool:
        """Return whether the holder's session gave up on another lock during the run."""
        queues = self.abandoned_queues.get(lock.holder.lease_id) if lock.holder else None
        return bool(queues) and queues != {queue_of(lock)}
