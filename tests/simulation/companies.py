"""
Generates two weeks of lock usage for a company's services: healthy, slow and leaking.

It can take days to tell a leak from a long hold, so the simulation needs locks with a history. Each
company has its own rates. The session rates come from the public code of 55 Go programs; the others
are estimates with wide ranges. A lock is leaked if no client will release it while its process is
running.
"""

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
"""Cap on the attempts generated for a busy lock."""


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
        """Return whether the holder never releases the lock while its process is running."""
        return self in {Work.FORGOTTEN, Work.HUNG}


class Use(NamedTuple):
    """One hold; times are seconds from the beginning of the two weeks."""

    start: float
    end: float
    work: Work
    has_lapsed: bool = False
    """Whether the hold ended by lease expiry because its process was gone."""
    name: int = 0
    """Index of the lock within its family, whose names differ only by an ID."""
    waited_s: float = 0.0
    """How long its client was queued before it."""


@dataclass
class Habits:
    """How a service's code opens and closes sessions, and when it is restarted."""

    per_attempt: bool
    """Whether it opens a session per attempt rather than per process."""
    leaves: bool
    """Whether a failed attempt leaks its session."""
    ttl_s: int
    processes: int
    deploys: list[float]

    def restart_after(self, moment: float) -> float:
        """Return when the process that is running at `moment` gets restarted."""
        index = bisect_right(self.deploys, moment)
        return self.deploys[index] + 300.0 if index < len(self.deploys) else NEVER


@dataclass
class LockUse:
    """The holds of one lock, or of a family of locks whose names differ only by an ID."""

    uses: list[Use]
    own: Habits
    per_s: float
    """Attempts per second on one lock."""
    patience_s: float
    """Timeout of an attempt; 0 for a try-lock."""
    is_family: bool = False
    is_held_by_design: bool = False
    """Whether it is a leader's lock, or is held for as long as a user is connected."""
    is_tried_at_once: bool = False
    """Whether all hosts try at the same tick, so that every hold has waiters from its start."""


@dataclass
class Company:
    """The rates of one company."""

    random: Random
    leaky: float = field(init=False)
    """Fraction of services that occasionally leak a lock."""

    def __post_init__(self) -> None:
        """Draw the company's rates."""
        log_uniform, uniform = self.log_uniform, self.random.uniform
        self.leaky = log_uniform(0.005, 0.3)
        self.leaves, self.per_attempt = uniform(0.2, 0.7), uniform(0.3, 0.8)
        self.leaders, self.two_speed = uniform(0.05, 0.4), uniform(0.02, 0.4)
        self.deploy_every_s = log_uniform(0.3 * DAY_S, 30 * DAY_S)
        self.impatient = uniform(0.3, 0.8)
        self.noticed_s = log_uniform(HOUR_S / 2, 3 * DAY_S)
        self.stalls_a_day, self.changes = log_uniform(0.0005, 0.1), log_uniform(0.00004, 0.002)

    def log_uniform(self, low: float, high: float) -> float:
        """Return a log-uniform random number: every order of magnitude is equally likely."""
        return math.exp(self.random.uniform(math.log(low), math.log(high)))

    def chance(self, probability: float) -> bool:
        """Return True with the given probability."""
        return self.random.random() < probability

    def locks(self) -> Iterator[LockUse]:
        """Yield one lock per service, indefinitely."""
        kinds: Sequence[Callable[[bool], LockUse]] = (
            self._request_lock,
            self._cron_lock,
            self._queue_lock,
            self._owner_lock,
        )
        while True:
            if self.chance(self.leaders):
                yield self._leader_lock()
            else:
                (make,) = self.random.choices(kinds, (50, 33, 12, 5))
                yield make(self.chance(self.leaky))

    def _habits(self, *, is_leaky: bool) -> Habits:
        """Draw a service's habits. Code that leaks locks tends to leak its sessions too."""
        per_attempt = self.chance(self.per_attempt)
        return Habits(
            per_attempt=per_attempt,
            leaves=per_attempt and self.chance(0.8 if is_leaky else self.leaves),
            ttl_s=self.random.choice((10, 15, 30, 60, 60)),
            processes=int(self.log_uniform(2, 20)),
            deploys=self._poisson_times(self.deploy_every_s),
        )

    def _poisson_times(self, every_s: float) -> list[float]:
        times, now = [], self.random.expovariate(1 / every_s)
        while now < SPAN_S:
            times.append(now)
            now += self.random.expovariate(1 / every_s)
        return times

    def _patience_s(self) -> float:
        if not self.chance(self.impatient):
            return NEVER
        return 0.0 if self.chance(0.35) else self.log_uniform(1, 60)

    def _arrivals(self, per_s: float) -> list[float]:
        number = int(min(MAX_ATTEMPTS, per_s * SPAN_S)) + 1
        return sorted(self.random.uniform(0, SPAN_S) for _ in range(number))

    def _add_anomalies(
        self, work_s: list[float], *, is_leaky: bool, max_leaks_per_day: float = 1.0
    ) -> list[tuple[float, Work]]:
        """Replace some of the usual jobs with rare long jobs, stalled calls and leaks."""
        jobs = [(duration_s, Work.JOB) for duration_s in work_s]

        def random_job_indexes(per_day: float) -> list[int]:
            number = len(self._poisson_times(DAY_S / per_day))
            return [self.random.randrange(len(jobs)) for _ in range(min(number, len(jobs)))]

        if self.chance(self.two_speed):
            for at in random_job_indexes(self.log_uniform(1 / 30, 3)):
                # One in twenty of these jobs takes over two hours.
                long_s = 15 * MINUTE_S * self.random.lognormvariate(0, 1.3)
                jobs[at] = max(jobs[at][0], long_s), Work.RARE
        # Linux gives up on a dead connection after 16m or 2h11m.
        for at in random_job_indexes(self.stalls_a_day):
            jobs[at] = (
                jobs[at][0] + (self.log_uniform(30, 1000) if self.chance(0.8) else 7860.0),
                Work.STALL,
            )
        if is_leaky:
            for at in random_job_indexes(self.log_uniform(0.02, max_leaks_per_day)):
                jobs[at] = NEVER, Work.HUNG if self.chance(0.15) else Work.FORGOTTEN
        if self.chance(self.changes):
            since = self.random.randrange(len(jobs))
            jobs[since:] = [(NEVER, Work.CHANGED)] * (len(jobs) - since)
        return jobs

    def _play(
        self, arrivals: list[float], jobs: list[tuple[float, Work]], lock: LockUse
    ) -> LockUse:
        """Serve attempts in order. A leak lasts until a restart or until it is released."""
        habits, free_at = lock.own, 0.0
        for arrived_at, (duration_s, work) in zip(arrivals, jobs, strict=True):
            acquired_at = max(arrived_at, free_at)
            if acquired_at - arrived_at > lock.patience_s:
                continue
            released_after_s, is_restarted = NEVER, False
            if work.is_leak:
                is_noticed = lock.per_s > 1 / HOUR_S
                released_after_s = (
                    self.random.expovariate(1 / self.noticed_s) if is_noticed else NEVER
                )
                is_restarted = habits.per_attempt and self.chance(0.5)  # else by `lease revoke`
                if not habits.per_attempt:  # the same session locks again, and unlocks
                    again_s = self.random.expovariate(lock.per_s / habits.processes)
                    released_after_s = min(released_after_s, again_s)
            restart = habits.restart_after(acquired_at)
            free_at = min(acquired_at + duration_s, restart, acquired_at + released_after_s)
            has_lapsed, waited_s = free_at == restart or is_restarted, acquired_at - arrived_at
            lock.uses.append(Use(acquired_at, free_at, work, has_lapsed, waited_s=waited_s))
            if free_at >= SPAN_S:
                break
        return lock

    def _request_lock(self, is_leaky: bool) -> LockUse:  # noqa: FBT001 - shared signature
        """Generate a lock held for milliseconds to seconds, up to 20 times a second."""
        habits, median_s = self._habits(is_leaky=is_leaky), self.log_uniform(0.005, 10)
        sigma = self.random.uniform(0.4, 1.5)
        per_s = min(20.0, self.log_uniform(0.001, 0.5) / (median_s * math.exp(sigma**2 / 2)))
        arrivals, is_single = self._arrivals(per_s), self.chance(0.6)
        work_s = [median_s * self.random.lognormvariate(0, sigma) for _ in arrivals]
        jobs = self._add_anomalies(
            work_s, is_leaky=is_leaky, max_leaks_per_day=1 if is_single else 20
        )
        lock = LockUse([], habits, per_s, self._patience_s(), is_family=not is_single)
        if is_single:
            return self._play(arrivals, jobs, lock)
        lock.per_s /= self.log_uniform(50, 1e5)  # a family: one lock for each order, file or user
        if is_leaky and self.chance(0.15):  # never unlocks, which goes unnoticed as names are new
            jobs = [(NEVER, Work.FORGOTTEN)] * len(jobs)
        for number, (arrived_at, (duration_s, work)) in enumerate(zip(arrivals, jobs, strict=True)):
            again_s = NEVER
            if work.is_leak and not habits.per_attempt:
                again_s = self.random.expovariate(lock.per_s / habits.processes)
            restart = habits.restart_after(arrived_at)
            end = min(arrived_at + min(duration_s, again_s), restart)
            lock.uses.append(Use(arrived_at, end, work, end == restart, number))
        return lock

    def _owner_lock(self, _: bool) -> LockUse:  # noqa: FBT001 - shared signature
        """Generate a lock per user, device or open file, held while it is connected."""
        habits, median_s = self._habits(is_leaky=False), self.log_uniform(MINUTE_S, 3 * DAY_S)
        sigma = self.random.uniform(0.5, 2)
        lock = LockUse([], habits, 1e-7, 0.0, is_family=True, is_held_by_design=True)
        for number, arrived_at in enumerate(self._arrivals(self.log_uniform(50, 2000) / SPAN_S)):
            restart = habits.restart_after(arrived_at)
            end = min(arrived_at + median_s * self.random.lognormvariate(0, sigma), restart)
            lock.uses.append(Use(arrived_at, end, Work.JOB, end == restart, number))
        return lock

    def _cron_lock(self, is_leaky: bool) -> LockUse:  # noqa: FBT001 - shared signature
        """Generate a cron lock held for up to 2h. Every host tries at each tick; one wins."""
        habits, every_s = self._habits(is_leaky=is_leaky), self.log_uniform(300, DAY_S)
        median_s = min(max(every_s * self.log_uniform(0.005, 0.7), 1), 1.5 * HOUR_S)
        first, sigma = self.random.uniform(0, every_s), self.random.uniform(0.1, 1.0)
        arrivals = [
            first + every_s * number for number in range(int((SPAN_S - first) / every_s) + 1)
        ]
        work_s = [
            min(median_s * self.random.lognormvariate(0, sigma), 2 * HOUR_S) for _ in arrivals
        ]
        if self.chance(self.two_speed):  # mostly there is nothing to do
            share = self.log_uniform(0.01, 0.3)
            work_s = [duration_s if self.chance(share) else 1.0 for duration_s in work_s]
        jobs = self._add_anomalies(work_s, is_leaky=is_leaky)
        lock = LockUse([], habits, habits.processes / every_s, min(self._patience_s(), 60.0))
        lock.is_tried_at_once = True
        return self._play(arrivals, jobs, lock)

    def _queue_lock(self, is_leaky: bool) -> LockUse:  # noqa: FBT001 - shared signature
        """Generate a lock with a queue of long jobs."""
        habits, median_s = self._habits(is_leaky=is_leaky), self.log_uniform(60, HOUR_S)
        sigma = self.random.uniform(0.1, 0.8)
        per_s = self.random.uniform(0.3, 0.95) / (median_s * math.exp(sigma**2 / 2))
        arrivals = self._arrivals(per_s)
        work_s = [
            min(median_s * self.random.lognormvariate(0, sigma), 2 * HOUR_S) for _ in arrivals
        ]
        patience_s = NEVER if self.chance(0.8) else self.log_uniform(10, HOUR_S)
        jobs = self._add_anomalies(work_s, is_leaky=is_leaky)
        return self._play(arrivals, jobs, LockUse([], habits, per_s, patience_s))

    def _leader_lock(self) -> LockUse:
        """Generate a mutex that is held until a restart, sometimes one per shard."""
        habits, retries = self._habits(is_leaky=False), self.chance(0.6)
        habits.per_attempt &= self.chance(0.5)
        habits.leaves &= habits.per_attempt
        per_s = (habits.processes - 1) / self.log_uniform(1, 60) if retries else 1e-7
        patience_s = NEVER
        if retries:
            patience_s = 0.0 if self.chance(0.75) else self.log_uniform(1, 30)
        shards, has_lapsed = (
            int(self.log_uniform(3, 30)) if self.chance(0.25) else 1,
            self.chance(0.5),
        )
        lock = LockUse([], habits, per_s, patience_s, is_family=shards > 1, is_held_by_design=True)
        for shard in range(shards):
            changes = [0.0]
            for deploy in habits.deploys:  # each holder in turn is restarted during the rollout
                turns = self.random.randint(1, habits.processes)
                changes += [deploy + self.random.uniform(0, 900) for _ in range(turns)]
            if self.chance(0.15):  # a crash loop
                crash = self.random.uniform(0, SPAN_S)
                for _ in range(self.random.randint(5, 60)):
                    crash += self.log_uniform(5, 300)
                    changes.append(crash)
            changes.sort()
            ends = [*changes[1:], 2 * SPAN_S]
            lock.uses += [
                Use(start, end, Work.LEADER, has_lapsed, shard)
                for start, end in zip(changes, ends, strict=True)
            ]
        return lock
