"""A lock with two weeks of holds behind it, of which the present one is long."""

from __future__ import annotations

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
IN_ETCD = 8
"""The number of earlier holds that happen in etcd, too; before them it was compacted."""
LEADERS_KEPT = 0.2
"""Most long holds are those of leaders: so many of them are drawn, and each counts as 1 / 0.2."""
MAX_TRIES = 8
MAX_WAITERS = 3
LETTERS = b"ghijklmnopqrstuv"
"""Those of names: a name with digits is one of a family."""


class Aged(NamedTuple):
    """A lock of some company just before a long hold ends; times are of the world."""

    lock: LockUse
    use: Use
    """The present hold."""
    since: float
    """When the history of lockdoctor begins."""
    wanted_at: float
    """When others wanted the lock for the first time during this hold."""
    past: tuple[Use, ...]
    """All earlier holds, with those of the family, by their ends."""


@lru_cache(64)
def aged(number: int, least_s: float) -> Aged:
    """Return the lock of a number: each long hold of the second week is as likely."""
    random = Random(number)  # noqa: S311  # no secret
    while True:
        lock = next(Company(random).locks())
        if lock.uses[0].work is Work.LEADER and random.random() >= LEADERS_KEPT:
            continue
        long = [
            use
            for use in lock.uses
            if use.start > SPAN_S / 2 and min(use.end, SPAN_S) - use.start >= least_s
        ]
        if long:
            break
    use = random.choice(long)
    now = min(use.end, SPAN_S)
    shift = START - now
    wanted_s = random.expovariate(lock.per_s)
    if use.work is Work.LEADER and lock.patience_s == NEVER:
        wanted_s = 1.0  # its standbys are there already
    past = sorted((each for each in lock.uses if each.end <= now and each is not use), key=_end)
    return Aged(
        lock=lock,
        use=_shifted(use, shift),
        since=shift + random.uniform(0, SPAN_S / 2),
        wanted_at=shift + use.start + wanted_s,
        past=tuple(_shifted(each, shift) for each in past),
    )


def _end(use: Use) -> float:
    return use.end


def _shifted(use: Use, by_s: float) -> Use:
    return use._replace(start=use.start + by_s, end=use.end + by_s)


@dataclass(frozen=True, kw_only=True)
class LockWithPast(Client):
    """One lock of a company, with its earlier holds, its holder, and those who want it now."""

    number: int = 0
    least_s: float = LONG_S
    """The present hold has lasted for this time at least."""
    writes_per_s: float = 0.1
    """Other writes to etcd, by which its revisions show the time."""

    @property
    def lock(self) -> bytes:
        """Return its name, which has no digits of its own."""
        digits = bytes(LETTERS[int(each, 16)] for each in f"{self.number:x}")
        return b"/l/of-" + digits

    @property
    def aged(self) -> Aged:
        """Return the lock and its past."""
        return aged(self.number, self.least_s)

    @property
    def begins_at(self) -> float:
        """Return when its first key is written."""
        return min([each.start for each in self._in_etcd()], default=self.aged.use.start) - 1.0

    def _in_etcd(self) -> list[Use]:
        use = self.aged.use
        own = [each for each in self.aged.past if each.name == use.name and each.end <= use.start]
        return own[-IN_ETCD:]

    def start(self, truth: Truth) -> None:
        """Let the earlier holds happen, then the present one."""
        truth.aged[self.lock] = self.aged
        truth.at(self.begins_at, truth.compact)
        for each in self._in_etcd():
            truth.at(each.start, lambda each=each: self._hold(truth, each))  # type: ignore[misc]
        truth.at(self.aged.use.start, lambda: self._hold_on(truth))
        for moment, waits in self._attempts():
            truth.at(moment, lambda waits=waits: self._try(truth, waits=waits))  # type: ignore[misc]

    def _put(self, truth: Truth, lease: LeaseLife) -> KeyLife:
        truth.write_elsewhere(self.writes_per_s)
        key, folder = self.lock + b"/%x" % lease.id, self.lock + b"/"
        life = truth.put(
            key, b"", lease, Purpose.LOCK, queue=self.lock, folder=folder, proves_itself=True
        )
        assert life is not None
        return life

    def _hold(self, truth: Truth, use: Use) -> None:
        """Hold it until a time, and release it or crash."""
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

    def _hold_on(self, truth: Truth) -> None:
        own, use = self.aged.lock.own, self.aged.use
        lease = truth.grant(own.ttl_s)
        life = self._put(truth, lease)
        truth.keep_on(lease, self._phase_at(lease), own.ttl_s * self.renewed)
        if use.work.is_leak:
            life.forgotten_at = truth.now
            truth.forget(lease)

    def _phase_at(self, lease: LeaseLife) -> float:
        """Return a moment before the world begins: from then on, each renewal is an act."""
        return max(lease.granted_at, START - 1.0 - lease.id % 97 / 97 * lease.ttl_s / 3)

    def _attempts(self) -> Iterator[tuple[float, bool]]:
        """Yield when others want it: those who wait are there, those who give up come again."""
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

    def _try(self, truth: Truth, *, waits: bool) -> None:
        """Want the lock, and give up after the patience of this service."""
        lock = self.aged.lock
        session = truth.grant(lock.own.ttl_s)
        truth.keep_on(session, self._phase_at(session), lock.own.ttl_s * self.renewed)

        def leave() -> None:
            if lock.own.leaves:
                truth.forget(session)
            else:  # a session that is reused does not add up either
                truth.revoke(session)

        patience_s = None if waits else max(0.01, lock.patience_s)
        acquire(
            truth,
            Layout.GO,
            self.lock,
            session,
            lambda life: truth.after(5.0, lambda: release(truth, life)),
            patience_s=patience_s,
            on_give_up=leave,
        )
