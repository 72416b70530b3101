"""A lock with two weeks of history and a long current hold."""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import lru_cache
from random import Random
from typing import NamedTuple

from tests.simulation.clients.layouts import Layout, acquire, release
from tests.simulation.clients.locking import Client
from tests.simulation.companies import HOUR_S, MINUTE_S, NEVER, SPAN_S, Company, LockUse, Use, Work
from tests.simulation.truth import START, KeyLife, LeaseLife, Purpose, Truth

LONG_S = 12 * HOUR_S
SHORT_S = 10 * MINUTE_S
REPLAYED_HOLDS = 8
"""Number of previous holds that are replayed in etcd. Older ones count as compacted."""
LEADERS_KEPT = 0.2
"""Sampling rate for leaders, which make up most long holds. Each is weighted by 1 / 0.2."""
MAX_TRIES = 8
MAX_WAITERS = 3
NAME_LETTERS = b"ghijklmnopqrstuv"
"""Digit-free alphabet for lock names, because digits would make a name part of a family."""


class Aged(NamedTuple):
    """A company's lock just before a long hold ends, with times on the world's clock."""

    lock: LockUse
    use: Use
    """The current hold."""
    since: float
    """When lockdoctor's history begins."""
    wanted_at: float
    """When another client first wanted the lock during this hold."""
    past: tuple[Use, ...]
    """All previous holds of the lock and its family, sorted by end time."""


@lru_cache(64)
def aged(number: int, least_s: float) -> Aged:
    """Generate a lock from a seed, and pick one of its long holds in the second week at random."""
    random = Random(number)  # noqa: S311  # no secret
    while True:
        lock = next(Company(random).locks())
        if lock.uses[0].work is Work.LEADER and random.random() >= LEADERS_KEPT:
            continue
        long_holds = [
            use
            for use in lock.uses
            if use.start > SPAN_S / 2 and min(use.end, SPAN_S) - use.start >= least_s
        ]
        if long_holds:
            break
    use = random.choice(long_holds)
    now = min(use.end, SPAN_S)
    shift = START - now
    wanted_s = random.expovariate(lock.per_s)
    if use.work is Work.LEADER and lock.patience_s == NEVER:
        wanted_s = 1.0  # its standbys are there already
    previous_holds = sorted(
        (hold for hold in lock.uses if hold.end <= now and hold is not use), key=_end
    )
    return Aged(
        lock=lock,
        use=_shifted(use, shift),
        since=shift + random.uniform(0, SPAN_S / 2),
        wanted_at=shift + use.start + wanted_s,
        past=tuple(_shifted(hold, shift) for hold in previous_holds),
    )


def _end(use: Use) -> float:
    return use.end


def _shifted(use: Use, by_s: float) -> Use:
    return use._replace(start=use.start + by_s, end=use.end + by_s)


@dataclass(frozen=True, kw_only=True)
class LockWithPast(Client):
    """A company's lock with its previous holds, current holder and contenders."""

    number: int = 0
    least_s: float = LONG_S
    """Minimum age of the current hold."""
    writes_per_s: float = 0.1
    """Rate of unrelated writes, which make the revision advance with time."""

    @property
    def lock(self) -> bytes:
        """Return the lock name, with the seed encoded as letters."""
        letters = bytes(NAME_LETTERS[int(digit, 16)] for digit in f"{self.number:x}")
        return b"/l/of-" + letters

    @property
    def aged(self) -> Aged:
        """Return the lock and its history."""
        return aged(self.number, self.least_s)

    @property
    def begins_at(self) -> float:
        """Return when its first key is written."""
        return (
            min([hold.start for hold in self._replayed_holds()], default=self.aged.use.start) - 1.0
        )

    def _replayed_holds(self) -> list[Use]:
        use = self.aged.use
        own_holds = [
            hold for hold in self.aged.past if hold.name == use.name and hold.end <= use.start
        ]
        return own_holds[-REPLAYED_HOLDS:]

    def start(self, truth: Truth) -> None:
        """Schedule the previous holds, the current hold and the contenders."""
        truth.aged[self.lock] = self.aged
        truth.at(self.begins_at, truth.compact)
        for use in self._replayed_holds():
            truth.at(use.start, lambda use=use: self._hold(truth, use))  # type: ignore[misc]
        truth.at(self.aged.use.start, lambda: self._start_current_hold(truth))
        for moment, waits in self._attempts():
            truth.at(moment, lambda waits=waits: self._contend(truth, waits=waits))  # type: ignore[misc]

    def _put(self, truth: Truth, lease: LeaseLife) -> KeyLife:
        truth.write_elsewhere(self.writes_per_s)
        key, prefix = self.lock + b"/%x" % lease.id, self.lock + b"/"
        life = truth.put(
            key, b"", lease, Purpose.LOCK, queue=self.lock, prefix=prefix, proves_itself=True
        )
        assert life is not None
        return life

    def _hold(self, truth: Truth, use: Use) -> None:
        """Hold the lock until `use.end`, then release it or crash."""
        ttl_s = self.aged.lock.own.ttl_s
        lease = truth.grant(ttl_s)
        truth.keep(lease, max(truth.now, use.end - ttl_s))
        life = self._put(truth, lease)

        def end() -> None:
            truth.write_elsewhere(self.writes_per_s)
            if not use.has_lapsed:
                truth.delete(life.key)
            truth.revoke(lease)

        truth.at(use.end, end)

    def _start_current_hold(self, truth: Truth) -> None:
        habits, use = self.aged.lock.own, self.aged.use
        lease = truth.grant(habits.ttl_s)
        life = self._put(truth, lease)
        truth.keep_on(lease, self._phase_at(lease), habits.ttl_s * self.renewed)
        if use.work.is_leak:
            life.forgotten_at = truth.now
            truth.forget(lease)

    def _phase_at(self, lease: LeaseLife) -> float:
        """Return the time, normally just before START, from which each keepalive is recorded."""
        return max(lease.granted_at, START - 1.0 - lease.id % 97 / 97 * lease.ttl_s / 3)

    def _attempts(self) -> Iterator[tuple[float, bool]]:
        """Yield (time, waits) for each attempt. Waiters queue once; clients that give up retry."""
        lock, random = self.aged.lock, Random(self.number)  # noqa: S311  # no secret
        wanted_at = self.aged.wanted_at
        if lock.patience_s == NEVER:
            for _ in range(min(MAX_WAITERS, lock.own.processes - 1)):
                if wanted_at < START + 300.0:
                    yield wanted_at, True
                if self.aged.use.work is not Work.LEADER:
                    wanted_at += random.expovariate(lock.per_s)
            return
        at = max(START, wanted_at)
        for _ in range(MAX_TRIES):
            if at < START + 300.0:
                yield at, False
            at += max(3.0, random.expovariate(lock.per_s))

    def _contend(self, truth: Truth, *, waits: bool) -> None:
        """Try to acquire the lock, and give up after the service's timeout unless `waits`."""
        lock = self.aged.lock
        session = truth.grant(lock.own.ttl_s)
        truth.keep_on(session, self._phase_at(session), lock.own.ttl_s * self.renewed)

        def leave() -> None:
            if lock.own.leaves:
                truth.forget(session)
            else:  # a reused session does not accumulate either
                truth.revoke(session)

        def finish(life: KeyLife) -> None:
            release(truth, life)
            leave()

        patience_s = None if waits else max(0.01, lock.patience_s)
        acquire(
            truth,
            Layout.GO,
            self.lock,
            session,
            lambda life: truth.after(5.0, lambda: finish(life)),
            patience_s=patience_s,
            on_give_up=leave,
        )
