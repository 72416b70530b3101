"""
Sample leases until each is decided or the window ends.

A lease is *decided* when another sample could not change its verdict: it was renewed often enough,
or it is gone. Every LeaseTimeToLive request costs etcd memory and CPU, so a lease is sampled only
when the response can decide something. The exception is the few holders whose TTL history is on
screen (the *charted* leases).

`--verbose` logs each decision, and once a second what the scan is still waiting for.
"""

import logging
import math
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence

from lockdoctor.core.inference.deadlines import CONFIRM_AFTER_S, gone_since, is_expired_unrevoked
from lockdoctor.core.inference.leadership import Leadership, LeadershipBuilder
from lockdoctor.core.inference.sample_schedule import (
    BATCH_WINDOW_S,
    ROUND_TRIP_S,
    next_sample_at,
)
from lockdoctor.core.inference.ttl_resets import build_trace
from lockdoctor.core.interfaces import Clock, Cluster, LeaseList, SamplingProgress, StopRequest
from lockdoctor.core.locks.leases import (
    FailedSample,
    LeadershipProbe,
    LeaseId,
    LeaseNotFound,
    LeaseSample,
    NoSampleReason,
    Sample,
)
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.model.recent_runs import FollowUp
from lockdoctor.errors import AccessDeniedError
from lockdoctor.scan.leases.lease_list import LeaseLists
from lockdoctor.scan.leases.resampling import Resampling
from lockdoctor.scan.leases.sample_queue import SampleQueue
from lockdoctor.scan.leases.tracked_lease import LeaseRole, TrackedLease
from lockdoctor.scan.sleep import sleep_unless_stopped

log = logging.getLogger("lockdoctor.sampler")

TICK_S = 0.2
"""The minimum time between two progress updates."""

MAX_PAUSE_S = 1.0
"""The maximum time between two progress updates while no sample is due."""

CHART_INTERVAL_S = 1.0
"""The time between samples of a lease whose TTL history is shown."""


class LeaseSampler:
    """
    Schedules and collects lease samples, and tracks which leases the scan is still waiting for.

    A lease is tracked in one of two roles: as the lease of a scanned lock, or as a session. A
    session matters only while it has no keys.

    The scan waits for the *awaited* leases. Leases that appear later are sampled too, but are not
    awaited. Otherwise every scan of a busy cluster would use its whole window.

    Callers choose what to track (lease_chooser.py) and which sessions to await (session_waits.py).
    """

    def __init__(
        self,
        cluster: Cluster,
        clock: Clock,
        stop: StopRequest,
        until: float,
        max_idle_s: float | None = None,
        resampling: Resampling | None = None,
    ) -> None:
        """
        Start with no tracked leases.

        Args:
            until: The end of the window. No sample is scheduled after it.
            max_idle_s: Sample a session once more when it has been keyless for this long.
            resampling: Set for a continuous scan, which also samples decided leases again.
        """
        self.samples: dict[LeaseId, tuple[Sample, ...]] = {}
        self.leadership = LeadershipBuilder()
        """The raft terms and leader changes that the samples show."""
        self.unread: dict[LeaseId, NoSampleReason | str] = {}
        """Why a lease could not be sampled."""
        self.keyless: set[LeaseId] = set()
        """Sessions that a sample found without keys."""
        self.in_use: set[LeaseId] = set()
        """Leases from the cluster's list that turned out to have keys outside the prefixes."""
        self.lookup_count = 0
        """The number of TimeToLive requests sent."""
        self.lists = LeaseLists()
        self.window_ends_at = until
        """When the window ends."""
        self._cached_leases: frozenset[LeaseId] = frozenset()
        self._charted: Sequence[LeaseId] = ()
        self.decides_sessions = max_idle_s is not None
        """Whether to await each session's first renewal. Otherwise one sample is enough."""
        self._cluster = cluster
        self._clock = clock
        self._stop = stop
        self._max_idle_s = max_idle_s
        self._resampling = resampling
        self._tracked: dict[LeaseId, TrackedLease] = {}
        self._prior_samples: Mapping[LeaseId, Sequence[Sample]] = {}
        """The samples of earlier runs."""
        self._queue = SampleQueue()
        self.began_at = 0.0
        """When sampling began; 0 until then."""
        self._next_tick_at = self._next_chart_at = 0.0
        stop.measure_sampling = self._measure_progress

    def _measure_progress(self) -> SamplingProgress:
        sampled, unsampled = len(self.samples), sum(1 for _ in self.unsampled_leases)
        per_lease_s = (self._clock.now() - self.began_at) / sampled if sampled else 0.0
        return SamplingProgress(sampled, sampled + unsampled, unsampled * per_lease_s)

    def open_window(self, window_s: float) -> None:
        """Start a sampling window of `window_s` seconds now."""
        self.window_ends_at = self._clock.now() + window_s

    def skip_cached(self, leases: frozenset[LeaseId], *, spot_checks: int) -> None:
        """Skip the leases that have a cached verdict, and count the cache's spot-check requests."""
        self._cached_leases = leases
        self.lookup_count += spot_checks

    def chart(self, leases: Sequence[LeaseId]) -> None:
        """Sample these leases every second, because their TTL history is on screen."""
        self._charted = leases

    def chart_more(self, leases: Iterable[LeaseId], max_count: int) -> None:
        """Chart these leases too, up to `max_count` in total. Leases without keys are dropped."""
        kept = (lease for lease in (*self._charted, *leases) if not self.has_lost_keys(lease))
        self._charted = list(dict.fromkeys(kept))[:max_count]

    def replace_charted(self, old: LeaseId, new: LeaseId) -> None:
        """If a lock's previous holder was charted, chart its next holder instead."""
        self._charted = [new if lease_id == old else lease_id for lease_id in self._charted]

    @property
    def tracked_ids(self) -> Collection[LeaseId]:
        """The leases that are tracked, including those that are no longer sampled."""
        return self._tracked.keys()

    @property
    def awaited(self) -> Collection[LeaseId]:
        """The leases that the run waits for."""
        return self._queue.awaited

    @property
    def unsampled_leases(self) -> Iterable[LeaseId]:
        """The awaited leases that have no sample yet."""
        # A continuous scan can report from the previous interval's samples in the meantime.
        if self._resampling and self._resampling.has_previous_interval:
            return ()
        return (lease_id for lease_id in self._queue.awaited if lease_id not in self.samples)

    @property
    def can_report(self) -> bool:
        """Whether every lock's lease has a sample. Sessions, which take longer, do not count."""
        return all(self.is_session(lease_id) for lease_id in self.unsampled_leases)

    @property
    def is_waiting(self) -> bool:
        """Whether the run is still waiting for a sample or a lease list."""
        if self._stop.reason:
            return False
        if self._resampling:  # a continuous scan uses its whole window
            return self._is_window_open
        # The user pressed Enter: stop once there is something to report.
        if self._stop.should_end_sampling:
            return not self.can_report
        next_list_at = max(self.lists.next_at, self._clock.now())
        awaits_list = self.lists.is_awaited and next_list_at < self.window_ends_at
        return bool(self._queue.awaited or awaits_list)

    @property
    def new_sessions(self) -> Collection[LeaseId]:
        """The keyless leases that were granted during the run."""
        return self.keyless - self.lists.at_start

    def is_scheduled(self, lease_id: LeaseId) -> bool:
        """Return whether another sample of a lease is planned."""
        return lease_id in self._queue

    def due_at(self, lease_id: LeaseId) -> float:
        """Return when a lease's next sample is due; 0 if none is scheduled."""
        return self._queue.due_at(lease_id)

    def exists(self, lease_id: LeaseId) -> bool:
        """Return whether the latest sample found the lease."""
        return isinstance(self.samples.get(lease_id, (None,))[-1], LeaseSample)

    def estimate_decided_at(self, lease_id: LeaseId) -> float:
        """Estimate when a lease that has at least one sample will be decided."""
        at = self._tracked[lease_id].estimate_decided_at(self.samples[lease_id])
        # If that is after the window, the sample that is already scheduled will be its last.
        return at if at <= self.window_ends_at else self._queue.due_at(lease_id)

    def is_session(self, lease_id: LeaseId) -> bool:
        """Return whether a lease is tracked as a possible keyless session."""
        lease = self._tracked.get(lease_id)
        return lease is not None and lease.role is LeaseRole.SESSION

    def has_lost_keys(self, lease_id: LeaseId) -> bool:
        """Return whether a lease has no keys left under the prefixes, or never had any there."""
        lease = self._tracked.get(lease_id)
        return lease is None or lease.role is not LeaseRole.LOCK

    def add_prior_samples(self, samples: Mapping[LeaseId, Sequence[Sample]]) -> None:
        """
        Keep samples from earlier runs. They are used once the lease is sampled again.

        Samples from an earlier call take precedence: in a continuous scan, the previous interval's
        are newer than the history's.
        """
        self._prior_samples = {**samples, **self._prior_samples} if self._prior_samples else samples

    def require_fresh_renewals(self, probes: Sequence[LeadershipProbe]) -> None:
        """
        Leave every lease undecided until this run has seen it renewed.

        Earlier runs prove that a lease was kept alive, but not that it still is: its process may
        have been restarted a second ago. However, if an earlier run saw a renewal, this run needs
        only one more.

        Args:
            probes: The raft terms that the earlier runs saw.
        """
        now = self._clock.now()
        for lease_id, stored in self._prior_samples.items():
            if lease := self._tracked.get(lease_id):
                if lease.needed_renewals > 1:
                    prior_trace = build_trace(
                        lease_id, stored, Leadership.from_samples(stored, probes)
                    )
                    # If an earlier run proved a renewal that counts, one more is enough.
                    if prior_trace.renewals_since(lease.counts_from):
                        lease.needed_renewals = 1
                lease.count_from(now)  # ignore all earlier renewals

    def count_from(self, lease_id: LeaseId, at: float) -> None:
        """Ignore the renewals of a tracked lease that happened before `at`."""
        if lease := self._tracked.get(lease_id):
            lease.count_from(at)

    def counts_from(self, lease_id: LeaseId) -> float:
        """Return the time before which a lease's renewals are ignored."""
        lease = self._tracked.get(lease_id)
        return lease.counts_from if lease else -math.inf

    def track(self, key: LockKey, needed: int, *, wait: bool = False) -> None:
        """
        Track the lease of a lock's key.

        Args:
            needed: How many renewals decide the lease; 0 for a single sample.
            wait: Make the scan wait for the lease, even though sampling has already begun.
        """
        lease_id = key.lease_id
        lease = self._tracked.get(lease_id)
        if lease is None:
            lease = self._tracked[lease_id] = TrackedLease(LeaseRole.DROPPED, 0)
        elif lease_id in self.unread and lease.role is LeaseRole.DROPPED:
            return  # a continuous scan would otherwise repeat a denied request with every report
        is_tracked = lease.role is LeaseRole.LOCK and needed <= lease.needed_renewals
        lease.add_key(key.key, needed)
        if is_tracked and not wait:
            return  # already tracked for at least this many renewals
        # A pooled session is keyless between holds, and is tracked again each time it acquires a
        # lock.
        self.keyless.discard(lease_id)
        lease.is_leaving = False  # if its key was deleted, it has a key again
        # Before sampling begins, all leases share one due time, which keeps the queue cheap.
        at = self._clock.now() if self.began_at else 0.0
        # In a continuous scan, a recent sample from an earlier run postpones the first one.
        # An awaited lease is not postponed, because no report can be built without its sample.
        if self._resampling and not wait and lease_id not in self.samples:
            at = self._resample_at(self._prior_samples.get(lease_id, ())) or at
        self._schedule(lease_id, at, wait=wait)

    def untrack(self, key: LockKey) -> None:
        """Stop waiting for the renewals that a deleted key needed. Its lease has other keys."""
        lease = self._tracked.get(key.lease_id)
        if lease and lease.remove_key(key.key):
            # One more sample shows whether the lease ended too, and decides it if that is enough.
            self._schedule(key.lease_id, self._clock.now(), wait=True)

    def track_session(self, lease_id: LeaseId, *, just_lost_key: bool = False) -> None:
        """
        Track a lease as a possible leaked session, until it is renewed or turns out to have keys.

        Args:
            just_lost_key: The lease's last key was just deleted. Its client may be about to close
                it, so only a renewal after this moment shows that it was left open.
        """
        lease = self._tracked.get(lease_id)
        if lease is None:
            lease = self._tracked[lease_id] = TrackedLease(LeaseRole.SESSION, 1)
        was_holder = lease.role is LeaseRole.LOCK and lease.needed_renewals > 0
        lease.role, lease.needed_renewals = LeaseRole.SESSION, 1
        lease.is_followed = False
        # If this lease belonged to a holder or was already awaited, wait for one more sample. That
        # sample shows whether the lease ended along with its key.
        lease.is_leaving = was_holder or lease_id in self._queue.awaited
        if just_lost_key:
            lease.count_from(self._clock.now())
        self._schedule(lease_id, self._clock.now(), wait=was_holder)

    def sample_once(self, key: LockKey) -> None:
        """Sample the lease of a lock's key now, unless a sample is scheduled or has failed."""
        if key.lease_id not in self._queue and key.lease_id not in self.unread:
            self.track(key, 0)
            self._schedule(key.lease_id, self._clock.now())

    def follow(self, key: LockKey) -> None:
        """Sample a new holder's lease now, without making the scan wait for its keepalives."""
        self.track(key, 0)
        lease = self._tracked[key.lease_id]
        if not lease.is_followed:
            # The hold may become a finding, which must show what else a revoke would delete.
            lease.is_followed = lease.needs_keys = True
        self._schedule(key.lease_id, self._clock.now())

    def is_only_followed(self, lease_id: LeaseId) -> bool:
        """Return whether a lease is sampled for keepalives only because of `follow`."""
        lease = self._tracked.get(lease_id)
        return lease is not None and lease.is_followed and not lease.needed_renewals

    def skip_decided(self, follow_up: FollowUp) -> None:
        """Stop waiting for the leases that recent runs have decided. They are still sampled."""
        self._queue.awaited -= follow_up.leases
        if follow_up.is_session_verdict_final and not self.lists.first_missing_at:
            self.lists.is_awaited = False

    def stop_tracking(self, lease_id: LeaseId, *, samples_once_more: bool = False) -> None:
        """Stop sampling a lease, now or after one more sample. Its samples stay."""
        self._queue.drop(lease_id)
        if lease := self._tracked.get(lease_id):
            lease.role, lease.needed_renewals = LeaseRole.DROPPED, 0
            if samples_once_more and lease_id not in self.unread:
                self._schedule(lease_id, self._clock.now(), wait=True)

    def await_sessions(self, sessions: Iterable[LeaseId]) -> None:
        """Make the run wait until these sessions are renewed or gone."""
        # From now on, an awaited session stays awaited until it is renewed, not just until its
        # first sample.
        self.decides_sessions = True
        for lease_id in sessions:
            if lease_id in self._queue:  # unscheduled ones are decided, or out of time
                # Clear the "leaving" mark, which means that the session's key was just deleted.
                # With the mark, the session would be awaited for only one more sample.
                self._tracked[lease_id].is_leaving = False
                self._queue.awaited.add(lease_id)

    def resample_unconfirmed(self, leadership: Leadership) -> None:
        """Schedule more samples of leases whose TTL resets may be due to a leader change."""
        # TTL increases up to this time are known to be renewals. Only later ones are in doubt.
        confirmed_until = leadership.confirmed_until
        for lease_id, lease in self._tracked.items():
            samples = self.samples.get(lease_id)
            if not (
                lease.needed_renewals and samples and samples[-1].answered_at > confirmed_until
            ):
                continue
            renewal_trace = build_trace(lease_id, samples, leadership)
            if (
                renewal_trace.unconfirmed
                and renewal_trace.renewals < lease.needed_renewals
                and not renewal_trace.is_gone
            ):
                at = next_sample_at(samples[-1:], lease.needed_renewals - renewal_trace.renewals)
                log.debug("lease %016x: its TTL reset may be a leader change", lease_id)
                if at is not None and at <= self.window_ends_at:
                    self._schedule(lease_id, at, wait=True)

    async def sample_pending_sessions(self) -> None:
        """Sample the new leases that only just lost their key, so that they count as keyless."""
        new = self._tracked.keys() - self.lists.at_start - self.keyless
        pending = {lease for lease in new if self.is_session(lease) and lease in self._queue}
        if pending and self.lists.has_first_list and not self._stop.reason:
            await self._request_samples(pending, with_keys=True)

    async def recheck_new_leases(self) -> None:
        """
        Resample the leases that were granted during the run and had keys outside the prefixes.

        A session that waits for a lock elsewhere has a key when it is first sampled. If it then
        gives up and becomes keyless, no watch reports that, because the key was outside the
        prefixes.
        """
        leases = self.in_use & self.lists.latest_new - self._tracked.keys()
        if leases and not self._stop.reason:
            self.in_use -= leases
            await self.sample_as_sessions(leases)

    async def sample_as_sessions(self, leases: set[LeaseId]) -> None:
        """Sample leases once, right now, to find out which of them are keyless."""
        self._tracked.update((lease, TrackedLease(LeaseRole.SESSION, 1)) for lease in leases)
        await self._request_samples(leases, with_keys=True)

    async def sample_with_keys(self, leases: set[LeaseId]) -> None:
        """Sample tracked leases once, right now, along with their attached keys."""
        await self._request_samples(leases, with_keys=True)

    async def list_leases(self) -> None:
        """Read the cluster's lease list, and track its new leases as sessions."""
        try:
            listed = await self._cluster.leases()
        except AccessDeniedError as denied:
            self.lists.note_denied(str(denied))
        else:
            self.process_list(listed)

    def track_unlisted(self, leases: set[LeaseId]) -> None:
        """Track older leases that are known although etcd does not list them, as sessions."""
        self.lists.at_start = frozenset(leases)
        for lease_id in leases - self._tracked.keys():
            self.track_session(lease_id)

    def process_list(self, listed: LeaseList) -> None:
        """Track a list's new leases as sessions, and recheck the leases that came or went."""
        # `add` returns the leases that no earlier list had. Those that the verdict cache covers
        # need no sample.
        for lease_id in self.lists.add(listed) - self._cached_leases - self._tracked.keys():
            self.track_session(lease_id)
        # A lease that is listed although TimeToLive cannot find it may be a ghost lease (corrupt
        # data). A lagging member briefly causes the same symptom, so sample it again later.
        for lease_id, gone_at in self.lists.find_still_listed(listed).items():
            again_at = gone_at + CONFIRM_AFTER_S + ROUND_TRIP_S + self.lists.interval_s
            if again_at <= self.window_ends_at:
                self._schedule(lease_id, again_at, wait=True)
        # A closed session disappears from the list long before its next sample is due, if one is
        # scheduled at all. Sample it now to confirm that it is gone.
        for lease_id in filter(self.exists, self.keyless - listed.lease_ids):
            if lease_id not in self.unread:
                self._schedule(lease_id, self._clock.now())
        for lease_id in self.lists.pop_unlisted(listed):
            self.stop_tracking(lease_id)

    async def run(
        self,
        tick: Callable[[], Awaitable[None]],
        also_while: Callable[[], bool] = lambda: False,
        *,
        once: bool = False,
    ) -> None:
        """
        Sample until the awaited leases are decided, the window ends or a stop is requested.

        Args:
            tick: Called a few times a second, from the first sample on.
            also_while: While this returns True and the window is open, keep going even if all
                leases are decided.
            once: Return as soon as every awaited lease has a sample.
        """

        def should_continue() -> bool:
            if once:
                return self.is_waiting and any(self.unsampled_leases)
            return self.is_waiting or (self._is_window_open and also_while())

        self.began_at = self.began_at or self._clock.now()
        self._next_chart_at = self._next_chart_at or self.began_at + CHART_INTERVAL_S
        while should_continue():
            now = self._clock.now()
            # Hold back the first tick until there is a sample to show, unless none is due. In a
            # continuous scan, the previous run's samples can postpone the first one for minutes.
            is_sample_due = bool(self._queue) and self._queue.next_at <= now
            if now >= self._next_tick_at and (self.samples or not is_sample_due):
                self._next_tick_at = now + TICK_S
                await tick()
            if self.lists.next_at <= now < self.window_ends_at:
                await self.list_leases()
            if self._next_chart_at <= now:
                self._next_chart_at = now + CHART_INTERVAL_S
                self._schedule_charted(now)
                self._log_wait(now)
            # Include the samples that are almost due, so that they are sent in one batch.
            if due := self._queue.take_due(now + BATCH_WINDOW_S):
                await self._sample(due)
            # Check again: the list that was just read may have been the last thing awaited.
            elif should_continue():
                next_at = min(self._queue.next_at, self.lists.next_at, now + MAX_PAUSE_S)
                if self._charted:
                    next_at = min(next_at, self._next_chart_at)
                await sleep_unless_stopped(self._clock, self._stop, next_at - now)

    def finish(self) -> None:
        """Release the memory of the schedule. The samples are kept."""
        self._prior_samples, self._tracked, self._queue = {}, {}, SampleQueue()

    @property
    def _is_window_open(self) -> bool:
        return not self._stop.should_end_sampling and self._clock.now() < self.window_ends_at

    def _schedule(self, lease_id: LeaseId, at: float, *, wait: bool = False) -> None:
        """Schedule a lease's next sample. Any lease scheduled before sampling begins is awaited."""
        self._queue.add(lease_id, at, wait=wait or not self.began_at)

    def _schedule_charted(self, now: float) -> None:
        """Sample the charted leases now, without making the run wait for them."""
        if now >= self.window_ends_at:
            return
        for lease_id in self._charted:
            last = self.samples.get(lease_id, (None,))[-1]
            is_fresh = last is not None and now - last.asked_at < CHART_INTERVAL_S / 2
            if not (is_fresh or isinstance(last, LeaseNotFound) or self.has_lost_keys(lease_id)):
                self._queue.add(lease_id, now, wait=False)

    def _log_wait(self, now: float) -> None:
        """Log how many leases are awaited, and the one whose next sample is furthest away."""
        if self._queue.awaited and not self._resampling and log.isEnabledFor(logging.DEBUG):
            lease_id = max(self._queue.awaited, key=self._queue.due_at)
            lease = self._tracked[lease_id]
            log.debug(
                "waiting for %d leases; %016x (%s) needs %d TTL resets, next sample in %.1fs",
                *(len(self._queue.awaited), lease_id, lease.role.value, lease.needed_renewals),
                max(0.0, self._queue.due_at(lease_id) - now),
            )

    async def _sample(self, lease_ids: list[LeaseId]) -> None:
        """Sample leases in two batches: those whose attached keys are needed, and the others."""
        with_keys = set(filter(self._wants_keys, lease_ids))
        for batch, wants_keys in ((with_keys, True), (set(lease_ids) - with_keys, False)):
            if batch:
                await self._request_samples(batch, with_keys=wants_keys)
        if self._queue.next_at > self.began_at:  # every first sample has been taken
            self.lists.note_all_sampled(self.keyless)

    def _wants_keys(self, lease_id: LeaseId) -> bool:
        """Return whether to request a lease's keys: always for a session, first for a holder."""
        lease = self._tracked[lease_id]
        if lease.role is LeaseRole.SESSION or lease.needs_keys:
            return True
        last = self.samples.get(lease_id, (None,))[-1]
        # A session may use other locks only now and then. To see that it is shared, keep asking
        # for the keys of a holder that is on screen, until it has a second one.
        has_one_key = isinstance(last, LeaseSample) and len(last.attached_keys or ()) == 1
        is_watched = has_one_key and not self._resampling and lease_id in self._charted
        return lease.needed_renewals > 0 and (last is None or is_watched)

    async def _request_samples(self, lease_ids: set[LeaseId], *, with_keys: bool) -> None:
        """Send one TimeToLive request per lease, and record each response as it arrives."""
        self.lookup_count += len(lease_ids)
        async for response in self._cluster.read_leases(lease_ids, with_keys=with_keys):
            if isinstance(response, FailedSample):
                log.debug("lease %016x: dropped, request failed", response.lease_id)
                self.unread[response.lease_id] = response.reason
                self.stop_tracking(response.lease_id)
            elif with_keys or not self.is_session(response.lease_id):
                self._record_sample(response)
            # Otherwise, the lease lost its last key and became a session while this request was in
            # flight. The request did not ask for keys, so its response is useless for a session. A
            # request with keys is already scheduled.

    def _record_sample(self, sample: Sample) -> None:
        """Record one sample, and schedule the lease's next one."""
        lease_id = sample.lease_id
        lease = self._tracked[lease_id]
        self.unread.pop(lease_id, None)
        if isinstance(sample, LeaseSample):
            if lease.role is LeaseRole.SESSION:
                # The lease has keys, or this etcd user may not see them (None).
                if sample.attached_keys != ():
                    self._drop_session(sample)
                    return
                self.keyless.add(lease_id)
                self.lists.note_keyless()
            self.lists.first_missing_at.pop(lease_id, None)
        self._append_sample(sample)
        lease.add(sample)
        # One sample usually ends the wait for a session. There are two exceptions:
        # - `decides_sessions` asks for a renewal, and the session's key was not just deleted.
        # - The sample shows an expired lease that etcd has not revoked. A second sample must
        #   confirm that.
        awaits_renewal = self.decides_sessions and not lease.is_leaving
        if lease.role is LeaseRole.SESSION and not (awaits_renewal or is_expired_unrevoked(sample)):
            self._queue.awaited.discard(lease_id)
            # The one extra sample that the scan was waiting for has arrived.
            lease.is_leaving = False
        # If the key was deleted while this request was in flight, one more sample may be planned.
        if lease.role is not LeaseRole.DROPPED or lease_id not in self._queue:
            self._schedule_next(lease_id, lease)

    def _schedule_next(self, lease_id: LeaseId, lease: TrackedLease) -> None:
        """Schedule the next sample that could decide something, or stop sampling the lease."""
        samples = self.samples[lease_id]
        last, next_at = samples[-1], None
        # A continuous scan samples a charted lease every second, so it needs no schedule here.
        is_charted_anyway = self._resampling is not None and lease_id in self._charted
        if isinstance(last, LeaseNotFound):
            next_at = self._confirm_gone_at(lease_id, lease.counted_samples(samples))
        # An expired lease that etcd still reports is resampled even if it needs no renewals.
        elif last.asked_at < self.window_ends_at and (
            lease.needed_renewals or is_expired_unrevoked(last)
        ):
            next_at = None if is_charted_anyway else lease.next_sample_at(samples)
        if next_at is None and lease.role is LeaseRole.SESSION:
            # Sample once more when the session has been keyless for longer than max_idle_session.
            next_at = self._idle_limit_at(lease.counted_samples(samples))
        if next_at is not None and next_at <= self.window_ends_at:
            # A missing lease is awaited until a second sample confirms that it is gone. A followed
            # one is not: it is often sampled just as its job ends, before the watch reports that.
            is_awaited = isinstance(last, LeaseNotFound) and not self.is_only_followed(lease_id)
            self._schedule(lease_id, next_at, wait=is_awaited)
            return
        if lease.needed_renewals and lease_id in self._queue.awaited:
            outcome = "decided" if next_at is None else "cannot be decided within the window"
            log.debug("lease %016x: %s after %d samples", lease_id, outcome, len(samples))
        self._queue.drop(lease_id)
        # A continuous scan keeps checking that decided leases are still alive. In other scans,
        # `_resample_at` returns None.
        if lease.needed_renewals and (next_at := self._resample_at(samples)):
            self._schedule(lease_id, next_at)

    def _resample_at(self, samples: Sequence[Sample]) -> float | None:
        """Return when a continuous scan resamples a decided lease; None in other scans."""
        last = samples[-1] if samples else None
        if self._resampling is None or not isinstance(last, LeaseSample):
            return None
        return self._resampling.next_sample_at(last, len(self._tracked))

    def _confirm_gone_at(self, lease_id: LeaseId, samples: Sequence[Sample]) -> float | None:
        """
        Return when to sample a missing lease again, if a lock's key is still attached to it.

        Usually the key's deletion arrives a moment later and cancels that sample. A key that
        outlives its lease means that etcd's data is corrupt, which is too serious to report from
        one sample.
        """
        first_gone_at = self.lists.note_gone(lease_id, samples[-1].answered_at)
        # There is nothing to confirm if the key is gone too, or if two samples that are far enough
        # apart both found the lease missing.
        if self.has_lost_keys(lease_id) or gone_since(samples) is not None:
            return None
        return first_gone_at + CONFIRM_AFTER_S + ROUND_TRIP_S

    def _idle_limit_at(self, samples: Sequence[Sample]) -> float | None:
        """Return when a session will exceed max_idle_session; None if it already has or is gone."""
        if self._max_idle_s is None or isinstance(samples[-1], LeaseNotFound):
            return None
        at = samples[0].answered_at + self._max_idle_s + BATCH_WINDOW_S
        return at if samples[-1].asked_at < at else None

    def _append_sample(self, sample: Sample) -> None:
        """Append a sample. The first time, also prepend the lease's samples from earlier runs."""
        lease_id = sample.lease_id
        existing = self.samples.get(lease_id, ())
        added = (sample,) if existing else (*self._prior_samples.get(lease_id, ()), sample)
        for new_sample in added:
            self.leadership.add(new_sample)
        samples = existing + added
        # Only `watch` and `serve` have a resampling policy. They never end, so old samples are
        # thinned out.
        self.samples[lease_id] = self._resampling.compact(samples) if self._resampling else samples

    def _drop_session(self, sample: LeaseSample) -> None:
        """Stop tracking a listed lease that has keys, and so is not a leaked session."""
        lease_id = sample.lease_id
        self.stop_tracking(lease_id)
        if sample.attached_keys is None:  # this etcd user may not list its keys
            self.unread[lease_id] = NoSampleReason.KEYS_HIDDEN
        else:
            self.in_use.add(lease_id)
        if lease_id in self.samples:
            self._append_sample(sample)
        else:  # other services can have 100,000 such leases, so keep nothing
            del self._tracked[lease_id]
