"""
Measures both sides of the default alarms: leaks found, their delay, and false alarms.

Each sample draws two weeks of a lock's holds from a simulated company, and replays some holds of
the second week on a fake etcd. lockdoctor's own `check` runs on it as if from cron, with a real
history and no configuration. The clients leak no sessions, so every alarm is about the lock.

Replaying every hold and every check would take hours, so a replay leaves out what cannot change
the result. Of the earlier holds, it has only the longest of each kind. Of a healthy hold, it has
only the checks that first see it, first see a waiter, and last see it.
"""

from __future__ import annotations

import asyncio
import contextlib
import enum
import math
import statistics
import tempfile
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from random import Random
from typing import NamedTuple

from lockdoctor.check.health import CheckResult, Health
from lockdoctor.check.metrics import MetricLimits
from lockdoctor.history.sqlite_store import SqliteHistory, open_history
from lockdoctor.interfaces import StopRequest
from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.policy import Policy
from lockdoctor.model.prior_runs import ClockAnchor
from lockdoctor.scan.continuous_scan import scan_continuously
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanMode, ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.simulation.companies import HOUR_S, MINUTE_S, NEVER, SPAN_S, Company, LockUse, Use, Work
from tests.simulation.play import MEMORY
from tests.support.fakes.cluster import REVOKED_AFTER_S, START, FakeClock, FakeCluster

CRON_S = 5 * MINUTE_S
LONG_LEAK_S = HOUR_S + 2 * CRON_S
"""A leak counts if checks can see it for an hour before a restart or a person ends it."""
EVERY_CHECK_S = 90 * MINUTE_S
"""A leak gets every check until it is this old, and then one whenever it is a fifth older."""
SERVE_S = 3.0
"""How long before and after the end of an earlier hold `serve` is replayed."""
MAX_WAITERS = 3

CHECK = ScanRequest(
    prefixes=(b"/l/",),
    policy=Policy(is_alerting=True),
    window_s=0.0,
    mode=ScanMode.CHECK,
    scans_sessions=True,
    uses_verdict_cache=True,
)
SERVE = ScanRequest(
    prefixes=CHECK.prefixes,
    policy=CHECK.policy,
    window_s=0.0,
    mode=ScanMode.SERVE,
    scans_sessions=True,
)


class Setup(enum.Enum):
    """The source of the lock's history."""

    NO_HISTORY = "first acquisition, or no history"
    CRON = "history from `check` every 5m"
    SERVE = "history from `serve`"


class Leak(NamedTuple):
    """How `check` responded to one leak."""

    delay_s: float | None
    """From the acquisition to the first warning; None if it never warned."""
    is_blocking: bool
    """Another client wanted the lock during the leak's first five minutes."""
    flapped: bool
    """A later check was OK again, though the lock was still leaked."""


@dataclass
class Alarms:
    """The results of many samples."""

    leaks: list[tuple[Setup, Leak]] = field(default_factory=list)
    locks: int = 0
    """The number of samples. Each has one leak, and the healthy holds of one other lock."""
    false: Counter[Setup] = field(default_factory=Counter)
    """The estimated number of healthy jobs that caused a warning, in one week."""
    declared: Counter[Setup] = field(default_factory=Counter)
    """Locks that are held by design and warn until they are declared."""

    def __add__(self, other: Alarms) -> Alarms:
        """Combine two sets of results."""
        return Alarms(
            self.leaks + other.leaks,
            self.locks + other.locks,
            self.false + other.false,
            self.declared + other.declared,
        )

    def delays_s(self, setup: Setup, *, blocking: bool | None = None) -> list[float]:
        """Return the delay of each leak that was found, optionally only of some leaks."""
        return [
            leak.delay_s
            for leak_setup, leak in self.leaks
            if leak_setup is setup
            and leak.delay_s is not None
            and blocking in {None, leak.is_blocking}
        ]

    def detection_rate(self, setup: Setup) -> float:
        """Return the fraction of leaks that were detected."""
        return len(self.delays_s(setup)) / self.locks

    def problems(self) -> Iterator[str]:
        """Yield each flapping or late alarm. A single one fails the simulation."""
        for setup, leak in self.leaks:
            if leak.flapped:
                yield f"an alarm resolved while the lock was still leaked ({setup.value})"
            if setup is Setup.NO_HISTORY and (leak.delay_s or math.inf) > LONG_LEAK_S:
                yield f"a leak without a history had no warning in its first hour: {leak}"

    def lines(self) -> Iterator[str]:
        """Yield a Markdown table of detections and false alarms."""
        if not self.locks:
            return
        yield f"`check` on {self.locks:,} leaks, and on the healthy holds of as many locks:\n\n"
        yield (
            "| what lockdoctor knows | leaks found | median delay, with waiters | without waiters"
            " | false alarms per 100 locks and week | to declare once, per 100 locks |\n"
        )
        yield "| --- | ---: | ---: | ---: | ---: | ---: |\n"
        for setup in Setup:
            cells = (
                setup.value,
                f"{self.detection_rate(setup):.0%}",
                _median(self.delays_s(setup, blocking=True)),
                _median(self.delays_s(setup, blocking=False)),
                f"{100 * self.false[setup] / self.locks:,.0f}",
                f"{100 * self.declared[setup] / self.locks:.0f}",
            )
            yield f"| {' | '.join(cells)} |\n"


def _median(delays_s: list[float]) -> str:
    return f"{statistics.median(delays_s) / MINUTE_S:.0f}m" if delays_s else "-"


def measure(seeds: Iterable[int]) -> Alarms:
    """Replay one leak, and the healthy holds of one other lock, for each seed."""
    alarms = Alarms()
    for seed in seeds:
        random = Random(seed)  # noqa: S311  # no secret
        _add_leak(alarms, random)
        _add_healthy_lock(alarms, random)
    return alarms


def _add_leak(alarms: Alarms, random: Random) -> None:
    leaks: list[Use] = []
    while not leaks:
        lock = next(Company(random).locks())
        leaks = [use for use in _second_week(lock, LONG_LEAK_S) if use.work.is_leak]
    use = random.choice(leaks)
    wanted_at = use.start + random.expovariate(lock.per_s)
    for setup in Setup:
        warnings = replay(lock, use, wanted_at, setup, _leak_checks(use))
        first_at = min((at for at, warns in warnings.items() if warns), default=math.inf)
        leak = Leak(
            delay_s=None if first_at == math.inf else first_at - use.start,
            is_blocking=wanted_at < use.start + CRON_S,
            flapped=any(at > first_at and not warns for at, warns in warnings.items()),
        )
        alarms.leaks.append((setup, leak))


def _add_healthy_lock(alarms: Alarms, random: Random) -> None:
    lock = next(Company(random).locks())
    alarms.locks += 1
    holds = [use for use in _second_week(lock, CRON_S) if not use.work.is_leak]
    if lock.is_held_by_design:  # its first warning gets it declared, so only one counts
        counts, sample = alarms.declared, [(max(lock.uses, key=_length_s), 1.0)]
    else:
        counts, sample = alarms.false, _stratified_sample(lock, holds, random)
    for use, weight in sample:
        wanted_at = use.start + random.expovariate(lock.per_s)
        if use.work is Work.LEADER and lock.patience_s == NEVER:
            wanted_at = use.start + 1.0  # its standbys are already there
        moments = {_next_check(use.start), _next_check(wanted_at), _last_check(use)}
        checks = sorted(at for at in moments if use.start < at < _end(use))
        for setup in Setup:
            counts[setup] += weight * any(replay(lock, use, wanted_at, setup, checks).values())


def _stratified_sample(lock: LockUse, holds: list[Use], random: Random) -> list[tuple[Use, float]]:
    """
    Return a sample of holds, each weighted by the number of holds that it represents.

    The few holds that are longer than every earlier one cause most false alarms, so all of them are
    included.
    """
    records = [
        use
        for use in holds
        if all(_length_s(earlier) < _length_s(use) for earlier in _earlier(lock, use))
    ]
    others = [use for use in holds if use not in records]
    picked = random.sample(others, min(len(others), 2))
    return [(use, 1.0) for use in records] + [(use, len(others) / len(picked)) for use in picked]


def _second_week(lock: LockUse, min_s: float) -> list[Use]:
    return [use for use in lock.uses if use.start > SPAN_S / 2 and _length_s(use) > min_s]


def _earlier(lock: LockUse, use: Use) -> Iterator[Use]:
    return (earlier for earlier in lock.uses if earlier.end <= use.start and earlier is not use)


def _end(use: Use) -> float:
    return min(use.end, SPAN_S)


def _length_s(use: Use) -> float:
    return _end(use) - use.start


def _next_check(moment: float) -> float:
    return (moment // CRON_S + 1) * CRON_S


def _last_check(use: Use) -> float:
    return (_end(use) - 1.0) // CRON_S * CRON_S


def _leak_checks(use: Use) -> Iterator[float]:
    at = _next_check(use.start)
    while at < _last_check(use):
        yield at
        age_s = at - use.start
        at = _next_check(at if age_s < EVERY_CHECK_S else at + age_s / 5)
    yield _last_check(use)


def replay(
    lock: LockUse, use: Use, wanted_at: float, setup: Setup, checks: Iterable[float]
) -> dict[float, bool]:
    """Return whether each check warned. After the first warning, only the last check runs."""
    with tempfile.TemporaryDirectory(dir=MEMORY if MEMORY.is_dir() else None) as directory:
        player = _Replay(lock, Path(directory) / "history")
        return asyncio.run(player.run(use, wanted_at, setup, list(checks)))


class _Cluster(FakeCluster):
    """Computes the TTL of a session when it is read: weeks of keepalives would be too slow."""

    def open_session(self, ttl_s: int) -> LeaseId:
        lease_id = self.grant(ttl_s)
        self._leases[lease_id].deadline = math.inf
        return lease_id

    def _read(self, lease_id, asked_at, answered_at, *, with_keys):
        lease = self._leases.get(lease_id)
        if lease is None or lease.deadline < math.inf:
            return super()._read(lease_id, asked_at, answered_at, with_keys=with_keys)
        lease.deadline = asked_at + lease.granted_ttl_s - asked_at % (lease.granted_ttl_s / 3)
        sample = super()._read(lease_id, asked_at, answered_at, with_keys=with_keys)
        lease.deadline = math.inf
        return sample


class _Replay:
    """One lock on a fake etcd. Times are seconds from the start of the two weeks."""

    def __init__(self, lock: LockUse, history: Path) -> None:
        self._lock, self._history = lock, history
        self._clock = FakeClock()
        self._cluster = _Cluster(self._clock)
        self._cluster.put(b"/l/config", b"x")

    async def run(
        self, use: Use, wanted_at: float, setup: Setup, checks: list[float]
    ) -> dict[float, bool]:
        for earlier in [] if setup is Setup.NO_HISTORY else self._longest_of_each_kind(use):
            await self._hold_earlier(earlier, setup, next_at=use.start)
        await self._advance(use.start)
        self._enqueue(use)
        self._plan_attempts(use, wanted_at, checks)
        warnings: dict[float, bool] = {}
        for at in checks:
            if at == checks[-1] or not any(warnings.values()):
                warnings[at] = await self._check(at)
        return warnings

    def _longest_of_each_kind(self, use: Use) -> list[Use]:
        """Return the longest earlier job and leak, both released and ended by a restart."""
        by_length = sorted(_earlier(self._lock, use), key=_length_s)
        longest = {(hold.work.is_leak, hold.has_lapsed): hold for hold in by_length}
        holds: list[Use] = []
        for hold in reversed([hold for hold in by_length if hold in longest.values()]):
            if all(hold.end <= other.start or other.end <= hold.start for other in holds):
                holds.append(hold)  # locks of one family can overlap, which a replay cannot
        return sorted(holds)

    async def _hold_earlier(self, use: Use, setup: Setup, next_at: float) -> None:
        await self._advance(use.start)
        key, lease = self._enqueue(use)
        stops_at = gone_at = use.end
        if use.has_lapsed:  # this last keepalive gives the lease a deadline again
            expires_in_s = self._lock.own.ttl_s + REVOKED_AFTER_S
            stops_at = max(use.start, use.end - expires_in_s)
            gone_at = stops_at + expires_in_s
            self._cluster.at(START + stops_at, partial(self._cluster.keep_alive, lease))
        else:
            self._cluster.at(START + use.end, partial(self._release, use, key, lease))
        for at in sorted({_next_check(use.start), _last_check(use)}):
            if use.start < at < use.end:
                await self._check(at)
        if setup is Setup.SERVE:
            await self._serve(stops_at - SERVE_S, gone_at + SERVE_S)
        elif _next_check(use.end) < next_at:
            await self._check(_next_check(use.end))
        await self._advance(gone_at)

    def _enqueue(self, use: Use) -> tuple[bytes, LeaseId]:
        lease = self._cluster.open_session(self._lock.own.ttl_s)
        key = b"/l/orders-%d/%x" % (use.name, lease)
        self._cluster.put(key, lease_id=lease)
        return key, lease

    def _release(self, use: Use, key: bytes, lease: LeaseId) -> None:
        """End a job, or a leak: a person revokes it, or its session locks again and unlocks."""
        closes = self._lock.own.per_attempt
        if not (use.work.is_leak and closes):
            self._cluster.delete(key)
        if closes:
            self._cluster.revoke(lease)

    def _plan_attempts(self, use: Use, wanted_at: float, checks: list[float]) -> None:
        """Queue the clients that wait; let those that time out fail at most once per check."""
        lock, gap_s = self._lock, 1 / self._lock.per_s
        if lock.patience_s == NEVER:
            for waiter in range(min(MAX_WAITERS, lock.own.processes - 1)):
                self._cluster.at(START + wanted_at + waiter * gap_s, partial(self._enqueue, use))
            return

        def attempt() -> None:
            _, lease = self._enqueue(use)
            gives_up_at = self._cluster.now + max(0.01, lock.patience_s)
            self._cluster.at(gives_up_at, partial(self._cluster.revoke, lease))

        latest = (at - (at - wanted_at) % gap_s for at in checks if at > wanted_at)
        for at in {wanted_at, *(round(moment, 3) for moment in latest)}:
            self._cluster.at(START + at, attempt)

    async def _advance(self, moment: float) -> None:
        await self._clock.sleep(START + moment - self._clock.now())

    @contextlib.contextmanager
    def _open_history(self) -> Iterator[SqliteHistory]:
        now = self._clock.now()
        with open_history(
            self._history, ClockAnchor(wall_at=now, boot_id="a", steady_at=now)
        ) as db:
            yield db

    async def _check(self, moment: float) -> bool:
        await self._advance(moment)
        with self._open_history() as history:
            report = await scan(CHECK, ScanEnvironment(self._cluster, self._clock, history=history))
        limits = MetricLimits(warning={}, critical={})
        result = CheckResult(report=report, took_s=0.0, limits=limits, first_run_unknown=False)
        return result.health in {Health.WARNING, Health.CRITICAL}

    async def _serve(self, since: float, until: float) -> None:
        await self._advance(since)
        stop = StopRequest()
        self._cluster.at(START + until, stop.end_sampling)
        async for _ in scan_continuously(
            self._cluster, self._clock, SERVE, stop, self._open_history
        ):
            pass
