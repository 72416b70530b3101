"""A cluster in which one hold never ends, and the healthy traffic around it."""

import enum
from dataclasses import dataclass
from functools import partial
from random import Random

from tests.simulation.clients.layouts import Layout, acquire, release
from tests.simulation.truth import KeyLife, LeaseLife, Purpose, Truth

ORDERS, STOCK, SERVICES = "/orders/", "/stock/", "/services/"
OTHER_LEAK = f"{STOCK}eu"
SESSION_TTL_S = 30
SETTLED_S = 40.0
"""By then, every client has started."""


class Holder(enum.Enum):
    """Why the hold never ends."""

    LEAKED = enum.auto()
    LEAKED_TWICE = enum.auto()
    """Its session has leaked a lock under the other prefix too."""
    WAITING = enum.auto()
    """It is healthy, but waits for a lock under the other prefix, which has leaked."""
    STANDBY = enum.auto()
    """It has leaked the lock, on a session that has always stood by for a healthy leader."""
    CRASHED = enum.auto()
    """Its lease has a TTL of hours."""


class Awaited(enum.Enum):
    """The lock under the other prefix, for which a worker or a standby waits."""

    MUTEX = enum.auto()
    NESTED = enum.auto()
    """A mutex that is blocked by the holder of another one under its name."""
    WRITE = enum.auto()
    """A read-write lock, behind a reader."""
    READ = enum.auto()
    """A read-write lock, behind a writer that itself waits for a reader."""
    VITESS = enum.auto()
    ELECTION = enum.auto()


class Waiters(enum.Enum):
    """Who else wants the lock."""

    NONE = enum.auto()
    PATIENT = enum.auto()
    TIMING_OUT = enum.auto()


@dataclass(frozen=True)
class Use:
    """A healthy client's use of a lock, over and over."""

    lock: str
    hold_s: float
    rest_s: float
    rivals: int
    """How many other sessions use the lock in the same way."""

    def start(self, truth: Truth, session: LeaseLife) -> None:
        """Use the lock on a session, and on the rivals' sessions."""
        self._attempt(truth, session)
        for number in range(1, self.rivals + 1):
            truth.after(number * 0.37, partial(self._attempt, truth, open_session(truth)))

    def _attempt(self, truth: Truth, session: LeaseLife) -> None:
        def finish(life: KeyLife) -> None:
            release(truth, life)
            truth.after(self.rest_s, partial(self._attempt, truth, session))

        def hold(life: KeyLife) -> None:
            truth.after(self.hold_s, partial(finish, life))

        acquire(truth, Layout.GO, self.lock.encode(), session, hold)


@dataclass(frozen=True)
class Traffic:
    """What healthy code does meanwhile."""

    on_session: tuple[Use, ...] = ()
    """The locks that the holder's own session goes on using."""
    is_registered: bool = False
    """Whether the holder's session also keeps a registration alive."""
    on_waiters: tuple[Use, ...] = ()
    beside: tuple[Use, ...] = ()


@dataclass(frozen=True)
class Scene:
    """One stuck lock, and the limit that the config sets for it."""

    layout: Layout
    holder: Holder
    waiters: Waiters
    ttl_s: int
    limit_s: int | None
    awaited: Awaited = Awaited.MUTEX
    awaited_limit_s: int | None = None

    @property
    def has_wait(self) -> bool:
        """Return whether the holder's session waits for a lock. Candidates wait by design."""
        is_queued = self.holder in {Holder.WAITING, Holder.STANDBY}
        return is_queued and self.awaited is not Awaited.ELECTION

    @property
    def lock(self) -> str:
        """Return the name of the stuck lock. A single key needs a name that suggests a lock."""
        return f"{ORDERS}lock-17" if self.layout is Layout.SINGLE else f"{ORDERS}17"

    def start(self, truth: Truth, traffic: Traffic) -> None:
        """Start the clients."""
        has_crashed = self.holder is Holder.CRASHED
        session = truth.grant(self.ttl_s) if has_crashed else open_session(truth, self.ttl_s)
        if self.holder is Holder.STANDBY:
            self._wait(truth, session)
        acquire(truth, self.layout, self.lock.encode(), session, lambda _: None)
        if self.holder is Holder.WAITING:
            self._wait(truth, session)
        if self.holder is Holder.LEAKED_TWICE:
            _lock(truth, OTHER_LEAK, session)
        if traffic.is_registered:
            truth.put(f"{SERVICES}api/a".encode(), b"192.0.2.1:80", session, Purpose.REGISTRATION)
        waiter = open_session(truth) if self.waiters is Waiters.PATIENT else None
        if waiter:
            _lock(truth, self.lock, waiter)
        elif self.waiters is Waiters.TIMING_OUT:
            self._time_out(truth)
        for use in () if has_crashed else traffic.on_session:
            use.start(truth, session)
        for use in traffic.on_waiters if waiter else ():
            use.start(truth, waiter)
        for use in traffic.beside:
            use.start(truth, open_session(truth))

    def _wait(self, truth: Truth, session: LeaseLife) -> None:
        """Queue a session behind a hold that never ends."""
        blocker = open_session(truth)
        now_ns = int(truth.now * 1e9)
        reader, writer = f"read/{now_ns}", f"write/{now_ns + 1}"
        match self.awaited:
            case Awaited.NESTED:
                keys = {f"north/{blocker.id:x}": blocker, f"{session.id:x}": session}
            case Awaited.WRITE:
                keys = {reader: blocker, writer: session}
            case Awaited.READ:
                keys = {reader: blocker, writer: open_session(truth), f"read/{now_ns + 2}": session}
            case Awaited.VITESS:
                keys = {f"locks/{lease.id}": lease for lease in (blocker, session)}
            case _:
                keys = {f"{lease.id:x}": lease for lease in (blocker, session)}
        value = b"host" if self.awaited is Awaited.ELECTION else b""
        for key, lease in keys.items():
            truth.put(f"{OTHER_LEAK}/{key}".encode(), value, lease, Purpose.LOCK)

    def _time_out(self, truth: Truth) -> None:
        """Handle requests that each open a session, give up on the lock, and close the session."""
        session = open_session(truth)

        def close() -> None:
            truth.revoke(session)
            truth.after(2.3, partial(self._time_out, truth))

        name = self.lock.encode()
        acquire(truth, Layout.GO, name, session, lambda _: None, patience_s=5.0, on_give_up=close)


def open_session(truth: Truth, ttl_s: int = SESSION_TTL_S) -> LeaseLife:
    """Open a session as Go's client does."""
    return truth.session(ttl_s, ttl_s / 3)


def _lock(truth: Truth, name: str, session: LeaseLife) -> None:
    acquire(truth, Layout.GO, name.encode(), session, lambda _: None)


def draw_scene(random: Random) -> Scene:
    """Return a random scene. Most are a Go service with a leak."""
    layout = random.choices([Layout.GO, Layout.SINGLE, Layout.PYTHON], [6, 1, 1])[0]
    holder = random.choices(list(Holder), [4, 2, 4, 2, 1])[0]
    return Scene(
        layout=layout,
        holder=holder,
        # The waiters for a single key write nothing.
        waiters=random.choice(list(Waiters)) if layout is Layout.GO else Waiters.NONE,
        ttl_s=4 * 3600 if holder is Holder.CRASHED else random.choice([10, 30, 60]),
        limit_s=random.choice([None, None, 20, 45]),
        awaited=random.choice([Awaited.MUTEX, *Awaited]),
        awaited_limit_s=random.choice([None, None, 5, 86_400]),
    )


def draw_traffic(random: Random) -> Traffic:
    """Return random traffic. The holder's session always has some."""

    def draw_uses(first_id: int, min_count: int) -> tuple[Use, ...]:
        return tuple(
            Use(
                lock=f"{random.choice([ORDERS, STOCK, STOCK])}{first_id + number}",
                hold_s=random.choice([0.2, 1.0, 2.0, 4.0]) * random.uniform(0.8, 1.2),
                rest_s=random.choice([0.2, 0.5, 3.0, 12.0]) * random.uniform(0.8, 1.2),
                rivals=random.choice([0, 0, 1, 2, 3]),
            )
            for number in range(random.randint(min_count, 2))
        )

    return Traffic(
        on_session=draw_uses(20, min_count=1),
        is_registered=random.random() < 0.3,
        on_waiters=draw_uses(30, min_count=0),
        beside=draw_uses(40, min_count=0),
    )
