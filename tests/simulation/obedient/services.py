"""Services that keep using their locks, and that leak or crash on request."""

import math
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from random import Random

from tests.simulation.clients.layouts import Layout, acquire, release
from tests.simulation.truth import KeyLife, LeaseLife, Purpose, Truth

PREFIX = "/app/"
"""The prefix that the user begins with."""
QUEUE = f"{PREFIX}lock/stock"
"""The directory of the hand-made queue."""
TTL_S = 60
RESTART_S = 17.3


def open_session(truth: Truth) -> LeaseLife:
    """Open a session with the defaults of Go's client."""
    return truth.session(TTL_S, TTL_S / 3)


def compact_every(truth: Truth, interval_s: float) -> None:
    """Compact the whole history at intervals, as a Kubernetes API server does."""

    def compact() -> None:
        truth.compact()
        truth.after(interval_s, compact)

    truth.after(interval_s / 2, compact)


def is_kept_alive(truth: Truth, life: KeyLife) -> bool:
    """Return whether the process that wrote a key still runs."""
    return bool(truth.leases[life.lease_at(truth.now)].renewer)


def is_healthy(truth: Truth, life: KeyLife) -> bool:
    """Return whether a running process still needs a key."""
    return life.forgotten_at == math.inf and is_kept_alive(truth, life)


def list_waits(truth: Truth, hold: KeyLife) -> list[KeyLife]:
    """Return the keys with which a holder's session has had to queue for other locks."""
    session = hold.lease_at(truth.now)
    later = (life for life in truth.lives if life.order > hold.order and life.queue)
    own = (life for life in later if life.lease_at(truth.now) == session)
    return [life for life in own if life.held_from > life.created_at]


@dataclass
class Service:
    """Replicas that take turns on one lock, with a session for each attempt."""

    truth: Truth
    lock: str
    job_s: float
    """Infinite for a leader."""
    rest_s: float = 41.3
    replicas: int = 2
    patience_s: float | None = None
    layout: Layout = Layout.GO
    leaks_next: bool = False
    shares_session: bool = False
    """Whether the process needs the holder's session for more than this hold."""

    @property
    def word(self) -> str:
        """Return the part of the lock's name that is unique, and that no table cuts."""
        return self.lock.rpartition("/")[2]

    @property
    def key_prefix(self) -> str:
        """Return how each key of the lock begins."""
        return f"{self.lock}/" if self.layout is Layout.GO else self.lock

    def is_under(self, prefixes: tuple[str, ...]) -> bool:
        """Return whether one of the prefixes covers the lock's keys."""
        return self.key_prefix.startswith(prefixes)

    @property
    def is_leader(self) -> bool:
        """Return whether the lock is held by design."""
        return self.job_s == math.inf

    @property
    def shows_waiters(self) -> bool:
        """Return whether etcd shows that a leak of this lock blocks others."""
        return self.layout is Layout.GO and self.replicas > 1

    @property
    def holder(self) -> KeyLife | None:
        """Return the key that holds the lock now."""
        queue = (life for life in self.truth.keys.values() if life.queue == self.lock.encode())
        return min(queue, key=lambda life: life.order, default=None)

    @property
    def is_stuck(self) -> bool:
        """Return whether the holder has leaked the lock, or has crashed."""
        return self.holder is not None and not is_healthy(self.truth, self.holder)

    @property
    def is_deadlocked(self) -> bool:
        """Return whether the holder is stuck only because it is in a real deadlock."""
        return False

    def start(self) -> None:
        """Start the replicas."""
        for number in range(self.replicas):
            self.truth.after(number * 7.1, self._attempt)

    def stop_holder(self, *, is_graceful: bool) -> None:
        """Stop the holder's process. Its successor starts once the key is gone."""
        if self.holder is not None:
            session = self.truth.leases[self.holder.lease_at(self.truth.now)]
            (self.truth.revoke if is_graceful else self.truth.stop)(session)

    def _attempt(self) -> None:
        session = open_session(self.truth)

        def finish() -> None:
            self.truth.revoke(session)
            self.truth.after(self.rest_s, self._attempt)

        self._acquire(session, finish)

    def _acquire(self, session: LeaseLife, finish: Callable[[], None]) -> None:
        acquire(
            self.truth,
            self.layout,
            self.lock.encode(),
            session,
            partial(self._hold, finish),
            patience_s=self.patience_s,
            on_give_up=finish,
        )

    def _hold(self, finish: Callable[[], None], life: KeyLife) -> None:
        if self.leaks_next:
            self.leaks_next, life.forgotten_at = False, self.truth.now
        done_at = self.truth.now + self.job_s

        def work() -> None:
            if self.truth.now >= done_at and is_healthy(self.truth, life):
                release(self.truth, life)
            if life.end is None:
                self.truth.after(RESTART_S, work)
            else:
                finish()

        self.truth.after(min(self.job_s, RESTART_S), work)


@dataclass
class SharedSession(Service):
    """Each replica has one session, which also keeps its registration alive."""

    shares_session: bool = True

    def _attempt(self, session: LeaseLife | None = None) -> None:
        if session is None or not session.renewer:
            session = open_session(self.truth)
            key = f"{PREFIX}services/api/{session.id}".encode()
            address = b"192.0.2.1:%d" % (1024 + session.id % 50_000)
            self.truth.put(key, address, session, Purpose.REGISTRATION)
        again = partial(self._attempt, session)
        self._acquire(session, lambda: self.truth.after(self.rest_s, again))


class HandMadeQueue(Service):
    """Each attempt writes a key with a random name, and the oldest key holds the lock."""

    @property
    def key_prefix(self) -> str:
        """Return the queue's directory."""
        return f"{self.lock}/"

    def _acquire(self, session: LeaseLife, finish: Callable[[], None]) -> None:
        name = self.lock.encode()
        token = uuid.UUID(int=Random(session.id).getrandbits(128), version=4)  # noqa: S311
        key = f"{self.lock}/{token}".encode()
        life = self.truth.put(key, b"", session, Purpose.LOCK, queue=name, prefix=name + b"/")
        self.truth.wait_for(life, partial(self._hold, finish, life))


@dataclass
class NestedWorker(Service):
    """While it holds its lock, it needs another one for a moment before its job can begin."""

    inner: str = ""

    def _hold(self, finish: Callable[[], None], life: KeyLife) -> None:
        session = self.truth.leases[life.lease_at(self.truth.now)]
        begin_job = partial(super()._hold, finish, life)

        def use_inner(then: Callable[[], None]) -> None:
            def use(inner: KeyLife) -> None:
                self.truth.after(1.0, partial(release, self.truth, inner))
                self.truth.after(1.1, then)

            acquire(self.truth, Layout.GO, self.inner.encode(), session, use)

        def go_on() -> None:
            # After a leak the session is still in use, and may get stuck again and again.
            if life.forgotten_at < math.inf:
                self.truth.after(self.rest_s, partial(use_inner, go_on))

        def resume() -> None:
            begin_job()
            go_on()

        use_inner(resume)


def list_services(truth: Truth, *, is_staging: bool) -> list[Service]:
    """Return one service of each kind. The first three block others as soon as they leak."""
    locks = f"{PREFIX}locks/"
    return [
        Service(truth, f"{locks}render", job_s=130.0, rest_s=3.1, replicas=3),
        Service(truth, f"{locks}wallet", job_s=2.0, patience_s=5.0),
        SharedSession(truth, f"{locks}invoice", job_s=9.0),
        # A limit that is right for staging would end this job in production.
        Service(truth, f"{locks}payroll", job_s=200.0 if is_staging else 1500.0),
        Service(truth, f"{locks}vacuum", job_s=30.0, rest_s=200.0, replicas=1),
        Service(truth, f"{locks}scheduler", job_s=math.inf),
        # The last two are hand-made.
        Service(truth, f"{PREFIX}cron/lock/backup", 20.0, patience_s=2.0, layout=Layout.SINGLE),
        HandMadeQueue(truth, QUEUE, 70.0, replicas=3, layout=Layout.SINGLE),
    ]
