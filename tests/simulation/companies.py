"""
How the services of a company use their locks for two weeks: healthy, slow, leaking.

Whether a hold is a leak shows in days only, so the audit draws locks with a past. Each company has
its own rates. Those of sessions come from the public code of 55 Go programs, the others are
estimates, and wide. A lock is leaked if no client will release it while its process lives.
"""

from __future__ import annotations

import enum
import math
from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import NamedTuple

MINUTE_S, HOUR_S, DAY_S = 60.0, 3600.0, 86400.0
SPAN_S = 14 * DAY_S
NEVER = math.inf
MAX_ATTEMPTS = 1500
"""The holds of a busy lock are thinned out."""


class Work(enum.Enum):
    """Why a lock is held."""

    JOB = "a usual job"
    RARE = "a rare long job"
    STALL = "a call that hangs, and returns"
    LEADER = "a leader"
    CHANGED = "a job that became a leader"
    FORGOTTEN = "forgotten"
    HUNG = "a call that never returns"

    @property
    def is_leak(self) -> bool:
        """Return whether only the end of its process releases the lock."""
        return self in {Work.FORGOTTEN, Work.HUNG}


class Use(NamedTuple):
    """One hold; times are seconds from the beginning of the two weeks."""

    start: float
    end: float
    work: Work
    has_lapsed: bool = False
    """It ended with its lease: its process was gone."""
    name: int = 0
    """Which lock, of those whose names differ by an ID only."""


@dataclass
class Habits:
    """How a service's code opens and closes sessions, and when it is restarted."""

    per_attempt: bool
    """A session for each attempt, else one for each process."""
    leaves: bool
    """An attempt that fails leaves its session open."""
    ttl_s: int
    processes: int
    deploys: list[float]

    def restart_after(self, moment: float) -> float:
        """Return when the process ends that takes a lock at a moment."""
        place = bisect_right(self.deploys, moment)
        return self.deploys[place] + 300.0 if place < len(self.deploys) else NEVER


@dataclass
class LockUse:
    """The holds of one lock, or of locks whose names differ by an ID only."""

    uses: list[Use]
    own: Habits
    per_s: float
    """Attempts per second at one lock."""
    patience_s: float
    """Their time-out; 0 for those that do not wait."""
    is_family: bool = False
    is_held_by_design: bool = False
    """A leader's lock, or one that is held for as long as a user is connected."""


@dataclass
class Company:
    """The rates of one company."""

    random: Random
    leaky: float = field(init=False)
    """The share of services that forget a lock now and then."""

    def __post_init__(self) -> None:
        """Draw them."""
        of, uniform = self.of, self.random.uniform
        self.leaky = of(0.005, 0.3)
        self.leaves, self.per_attempt = uniform(0.2, 0.7), uniform(0.3, 0.8)
        self.leaders, self.two_speed = uniform(0.05, 0.4), uniform(0.02, 0.4)
        self.deploy_every_s = of(0.3 * DAY_S, 30 * DAY_S)
        self.impatient = uniform(0.3, 0.8)
        self.noticed_s = of(HOUR_S / 2, 3 * DAY_S)
        self.stalls_a_day, self.changes = of(0.0005, 0.1), of(0.00004, 0.002)

    def of(self, low: float, high: float) -> float:
        """Return a number of which each order of magnitude is as likely."""
        return math.exp(self.random.uniform(math.log(low), math.log(high)))

    def has(self, share: float) -> bool:
        """Return whether something is so that is so in a share of all cases."""
        return self.random.random() < share

    def locks(self) -> Iterator[LockUse]:
        """Yield the locks of its services, one for each."""
        kinds: Sequence[Callable[[bool], LockUse]] = (
            self._request_lock,
            self._cron_lock,
            self._queue_lock,
            self._owner_lock,
        )
        while True:
            if self.has(self.leaders):
                yield self._leader_lock()
            else:
                (make,) = self.random.choices(kinds, (50, 33, 12, 5))
                yield make(self.has(self.leaky))

    def _habits(self, *, is_leaky: bool) -> Habits:
        """Code that forgets a lock does not close its sessions with `defer` either."""
        per_attempt = self.has(self.per_attempt)
        return Habits(
            per_attempt=per_attempt,
            leaves=per_attempt and self.has(0.8 if is_leaky else self.leaves),
            ttl_s=self.random.choice((10, 15, 30, 60, 60)),
            processes=int(self.of(2, 20)),
            deploys=self._times(self.deploy_every_s),
        )

    def _times(self, every_s: float) -> list[float]:
        times, now = [], self.random.expovariate(1 / every_s)
        while now < SPAN_S:
            times.append(now)
            now += self.random.expovariate(1 / every_s)
        return times

    def _patience_s(self) -> float:
        if not self.has(self.impatient):
            return NEVER
        return 0.0 if self.has(0.35) else self.of(1, 60)

    def _arrivals(self, per_s: float) -> list[float]:
        number = int(min(MAX_ATTEMPTS, per_s * SPAN_S)) + 1
        return sorted(self.random.uniform(0, SPAN_S) for _ in range(number))

    def _spoiled(
        self, work_s: list[float], *, is_leaky: bool, often: float = 1.0
    ) -> list[tuple[float, Work]]:
        """Put rare long jobs, stalled calls and leaks among the usual jobs."""
        jobs = [(each, Work.JOB) for each in work_s]

        def some(a_day: float) -> list[int]:
            number = len(self._times(DAY_S / a_day))
            return [self.random.randrange(len(jobs)) for _ in range(min(number, len(jobs)))]

        if self.has(self.two_speed):
            for at in some(self.of(1 / 30, 3)):  # one in twenty takes over two hours
                long_s = 15 * MINUTE_S * self.random.lognormvariate(0, 1.3)
                jobs[at] = max(jobs[at][0], long_s), Work.RARE
        for at in some(
            self.stalls_a_day
        ):  # Linux gives a connection up after 16 min, or 2 h 11 min
            jobs[at] = jobs[at][0] + (self.of(30, 1000) if self.has(0.8) else 7860.0), Work.STALL
        if is_leaky:
            for at in some(self.of(0.02, often)):
                jobs[at] = NEVER, Work.HUNG if self.has(0.15) else Work.FORGOTTEN
        if self.has(self.changes):
            since = self.random.randrange(len(jobs))
            jobs[since:] = [(NEVER, Work.CHANGED)] * (len(jobs) - since)
        return jobs

    def _play(self, arrive: list[float], jobs: list[tuple[float, Work]], lock: LockUse) -> LockUse:
        """Serve attempts in order. A leak lasts until a restart, or until somebody frees it."""
        own, free = lock.own, 0.0
        for came, (long_s, work) in zip(arrive, jobs, strict=True):
            got = max(came, free)
            if got - came > lock.patience_s:
                continue
            saved_s, is_restarted = NEVER, False
            if work.is_leak:
                is_noticed = lock.per_s > 1 / HOUR_S
                saved_s = self.random.expovariate(1 / self.noticed_s) if is_noticed else NEVER
                is_restarted = own.per_attempt and self.has(0.5)  # else by `lease revoke`
                if not own.per_attempt:  # the same session locks again, and unlocks
                    again_s = self.random.expovariate(lock.per_s / own.processes)
                    saved_s = min(saved_s, again_s)
            restart = own.restart_after(got)
            free = min(got + long_s, restart, got + saved_s)
            lock.uses.append(Use(got, free, work, free == restart or is_restarted))
            if free >= SPAN_S:
                break
        return lock

    def _request_lock(self, is_leaky: bool) -> LockUse:  # noqa: FBT001 - as each kind of lock
        """A lock that is held for milliseconds to seconds, up to twenty times a second."""
        own, median_s = self._habits(is_leaky=is_leaky), self.of(0.005, 10)
        sigma = self.random.uniform(0.4, 1.5)
        per_s = min(20.0, self.of(0.001, 0.5) / (median_s * math.exp(sigma**2 / 2)))
        arrive, is_one = self._arrivals(per_s), self.has(0.6)
        work_s = [median_s * self.random.lognormvariate(0, sigma) for _ in arrive]
        jobs = self._spoiled(work_s, is_leaky=is_leaky, often=1 if is_one else 20)
        lock = LockUse([], own, per_s, self._patience_s(), is_family=not is_one)
        if is_one:
            return self._play(arrive, jobs, lock)
        lock.per_s /= self.of(50, 1e5)  # a family: one lock for each order, file or user
        if is_leaky and self.has(0.15):  # no code unlocks, and no test sees it: each name is new
            jobs = [(NEVER, Work.FORGOTTEN)] * len(jobs)
        for number, (came, (long_s, work)) in enumerate(zip(arrive, jobs, strict=True)):
            again_s = NEVER
            if work.is_leak and not own.per_attempt:
                again_s = self.random.expovariate(lock.per_s / own.processes)
            restart = own.restart_after(came)
            end = min(came + min(long_s, again_s), restart)
            lock.uses.append(Use(came, end, work, end == restart, number))
        return lock

    def _owner_lock(self, _: bool) -> LockUse:  # noqa: FBT001 - as each kind of lock
        """A lock for each user, device or open file: held for as long as it is connected."""
        own, median_s = self._habits(is_leaky=False), self.of(MINUTE_S, 3 * DAY_S)
        sigma = self.random.uniform(0.5, 2)
        lock = LockUse([], own, 1e-7, 0.0, is_family=True, is_held_by_design=True)
        for number, came in enumerate(self._arrivals(self.of(50, 2000) / SPAN_S)):
            restart = own.restart_after(came)
            end = min(came + median_s * self.random.lognormvariate(0, sigma), restart)
            lock.uses.append(Use(came, end, Work.JOB, end == restart, number))
        return lock

    def _cron_lock(self, is_leaky: bool) -> LockUse:  # noqa: FBT001 - as each kind of lock
        """A job of seconds to two hours; every host tries at each tick, and one wins."""
        own, every_s = self._habits(is_leaky=is_leaky), self.of(300, DAY_S)
        median_s = min(max(every_s * self.of(0.005, 0.7), 1), 1.5 * HOUR_S)
        first, sigma = self.random.uniform(0, every_s), self.random.uniform(0.1, 1.0)
        arrive = [first + every_s * number for number in range(int((SPAN_S - first) / every_s) + 1)]
        work_s = [min(median_s * self.random.lognormvariate(0, sigma), 2 * HOUR_S) for _ in arrive]
        if self.has(self.two_speed):  # mostly there is nothing to do
            share = self.of(0.01, 0.3)
            work_s = [each if self.has(share) else 1.0 for each in work_s]
        jobs = self._spoiled(work_s, is_leaky=is_leaky)
        lock = LockUse([], own, own.processes / every_s, min(self._patience_s(), 60.0))
        return self._play(arrive, jobs, lock)

    def _queue_lock(self, is_leaky: bool) -> LockUse:  # noqa: FBT001 - as each kind of lock
        """A queue of healthy long jobs."""
        own, median_s = self._habits(is_leaky=is_leaky), self.of(60, HOUR_S)
        sigma = self.random.uniform(0.1, 0.8)
        per_s = self.random.uniform(0.3, 0.95) / (median_s * math.exp(sigma**2 / 2))
        arrive = self._arrivals(per_s)
        work_s = [min(median_s * self.random.lognormvariate(0, sigma), 2 * HOUR_S) for _ in arrive]
        patience_s = NEVER if self.has(0.8) else self.of(10, HOUR_S)
        jobs = self._spoiled(work_s, is_leaky=is_leaky)
        return self._play(arrive, jobs, LockUse([], own, per_s, patience_s))

    def _leader_lock(self) -> LockUse:
        """A mutex that is held until a restart; now and then one for each shard."""
        own, retries = self._habits(is_leaky=False), self.has(0.6)
        own.per_attempt &= self.has(0.5)
        own.leaves &= own.per_attempt
        per_s = (own.processes - 1) / self.of(1, 60) if retries else 1e-7
        patience_s = NEVER
        if retries:
            patience_s = 0.0 if self.has(0.75) else self.of(1, 30)
        shards, has_lapsed = int(self.of(3, 30)) if self.has(0.25) else 1, self.has(0.5)
        lock = LockUse([], own, per_s, patience_s, is_family=shards > 1, is_held_by_design=True)
        for shard in range(shards):
            changes = [0.0]
            for deploy in own.deploys:  # each holder in turn is restarted during the rollout
                turns = self.random.randint(1, own.processes)
                changes += [deploy + self.random.uniform(0, 900) for _ in range(turns)]
            if self.has(0.15):  # it crashes again and again, until it is mended
                crash = self.random.uniform(0, SPAN_S)
                for _ in range(self.random.randint(5, 60)):
                    crash += self.of(5, 300)
                    changes.append(crash)
            changes.sort()
            ends = [*changes[1:], 2 * SPAN_S]
            lock.uses += [
                Use(start, end, Work.LEADER, has_lapsed, shard)
                for start, end in zip(changes, ends, strict=True)
            ]
        return lock
