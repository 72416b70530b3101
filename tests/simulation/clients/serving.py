"""Simulated registrations, elections, session pools and other writers."""

import uuid
from dataclasses import dataclass
from functools import partial

from tests.simulation.clients.layouts import Layout, acquire, release
from tests.simulation.clients.locking import Client
from tests.simulation.truth import KeyLife, LeaseLife, Purpose, Truth

REGISTERED = b'{"id":"%d","name":"api","version":"1","endpoints":[]}'
"""A kratos registration value, which identifies its key as a registration."""
CANDIDATE = b"10.0.0.%d:7001"
"""A candidate's value: the address of its process."""


@dataclass(frozen=True, kw_only=True)
class Registrations(Client):
    """Healthy service registrations that share a lease, kept alive while the service runs."""

    keys: int = 1
    value: str = "empty"
    """The value format: `empty`, `uuid`, or `kratos` (JSON that identifies a registration)."""
    restarts_every_s: float | None = None
    leaves_key: bool = False
    """Whether the keys have no lease, and so outlive their process."""

    def begin(self, truth: Truth) -> None:
        """Register at startup and after each restart."""
        session = self.open(truth)
        session.may_idle = self.leaves_key
        for number in range(self.keys):
            self._register(truth, session, number)
        if self.restarts_every_s is not None:

            def restart() -> None:
                truth.revoke(session)
                truth.after(2.0, lambda: self.begin(truth))

            truth.after(self.restarts_every_s, restart)

    def _register(self, truth: Truth, session: LeaseLife, number: int) -> None:
        name = b"svc/api/%d" % number
        value = {
            "empty": b"",
            "uuid": str(uuid.UUID(int=number + 7, version=4)).encode(),
            "kratos": REGISTERED % number,
        }[self.value]
        proven = self.value == "kratos" and not self.leaves_key
        lease = None if self.leaves_key else session
        truth.put(self.home + name, value, lease, Purpose.REGISTRATION, proves_itself=proven)


@dataclass(frozen=True, kw_only=True)
class Reregistering(Client):
    """Registers its address again after each reconnect, under a new key and lease."""

    every_s: float = 3.0
    count: int = 6
    old_lease: str = "kept"
    """What happens to the previous lease: `kept` alive (the leak), `closed` or `abandoned`."""

    def begin(self, truth: Truth) -> None:
        """Register for the first time."""
        self._register(truth, self.count)

    def _register(self, truth: Truth, remaining: int) -> None:
        def reconnect() -> None:
            ends = {"kept": truth.forget, "closed": truth.revoke, "abandoned": truth.stop}
            ends[self.old_lease](session)
            self._register(truth, remaining - 1)

        session = self.open(truth)
        key = self.home + b"shop.rpc/%d" % session.id
        truth.put(key, b"192.0.2.11:3031", session, Purpose.REGISTRATION, proves_itself=True)
        if remaining > 1:
            truth.after(self.every_s, reconnect)


@dataclass(frozen=True, kw_only=True)
class Election(Client):
    """Candidates in one election. The leader stays, resigns, crashes or loses its lease."""

    candidates: int = 2
    leads_s: float | None = None
    crashes: bool = False
    forgets: bool = False
    """Whether the leader campaigns again without resigning, and so waits behind its own key."""
    drops_lease_after_s: float | None = None
    """When the leader rewrites its key without the lease, as `etcdctl put` does."""

    def begin(self, truth: Truth) -> None:
        """Start each candidate's campaign."""
        for number in range(self.candidates):
            truth.after(number * 1.5, partial(self._campaign, truth, number))

    def _campaign(self, truth: Truth, number: int) -> None:
        session, prefix = self.open(truth), self.home + b"leader/"
        value = CANDIDATE % number
        life = truth.put(
            prefix + b"%x" % session.id,
            value,
            session,
            Purpose.ELECTION,
            queue=prefix[:-1],
            prefix=prefix,
            proves_itself=True,
        )
        if life is not None:
            truth.wait_for(life, lambda: self._lead(truth, session, life, number))

    def _lead(self, truth: Truth, session: LeaseLife, life: KeyLife, number: int) -> None:
        if self.drops_lease_after_s is not None and number == 0:

            def drop() -> None:
                truth.put(
                    life.key,
                    CANDIDATE % 0,
                    None,
                    Purpose.ELECTION,
                    queue=life.queue,
                    prefix=self.home + b"leader/",
                )
                truth.after(5.0, lambda: truth.stop(session))

            truth.after(self.drops_lease_after_s, drop)
        elif self.leads_s is not None:

            def end() -> None:
                if self.forgets:
                    truth.forget(session)
                elif self.crashes:
                    truth.stop(session)
                else:
                    release(truth, life)
                    truth.revoke(session)
                truth.after(3.0, lambda: self._campaign(truth, number))

            truth.after(self.leads_s, end)


@dataclass(frozen=True, kw_only=True)
class Pool(Client):
    """A healthy pool of mostly keyless sessions, which may rotate or grow."""

    sessions: int = 5
    lock_every_s: float = 9.0
    job_s: float = 2.0
    renews_one_every_s: float | None = None
    """Interval at which one session is closed and replaced."""
    grows_every_s: float | None = None
    """Interval at which autoscaling adds a session."""
    grows_by: int = 5

    def begin(self, truth: Truth) -> None:
        """Open the sessions, and use them in turn."""
        pool = [self.open(truth) for _ in range(self.sessions)]
        truth.after(self.lock_every_s, lambda: self._use(truth, pool, 0))
        if self.renews_one_every_s is not None:
            truth.after(self.renews_one_every_s, lambda: self._rotate(truth, pool))
        if self.grows_every_s is not None:
            for number in range(self.grows_by):
                truth.after(
                    self.grows_every_s * (number + 1), lambda: pool.append(self.open(truth))
                )

    def open(self, truth: Truth) -> LeaseLife:
        """Open a session for the pool."""
        session = super().open(truth)
        session.may_idle = True
        return session

    def _use(self, truth: Truth, pool: list[LeaseLife], turn: int) -> None:
        session = pool[turn % len(pool)]

        def hold(life: KeyLife) -> None:
            truth.after(self.job_s, lambda: release(truth, life))

        acquire(truth, Layout.GO, self.lock, session, hold, patience_s=1.0)
        truth.after(self.lock_every_s, lambda: self._use(truth, pool, turn + 1))

    def _rotate(self, truth: Truth, pool: list[LeaseLife]) -> None:
        truth.revoke(pool.pop(0))
        pool.append(self.open(truth))
        truth.after(self.renews_one_every_s or 1e9, lambda: self._rotate(truth, pool))


@dataclass(frozen=True, kw_only=True)
class Writer(Client):
    """A client that writes data, grants short-lived leases, or rewrites a key on new leases."""

    what: str = "data"
    """
    The write pattern.

    `data` writes a plain key, `short` grants leases that expire, `fresh` puts one key on a new
    lease each time, and `beat` is `fresh` with a registration value.
    """
    every_s: float = 5.0
    times: int = 60
    """Number of writes. Without a limit, thousands of leases would make a world take minutes."""

    def begin(self, truth: Truth) -> None:
        """Start the write loop."""
        self._write(truth, self.times)

    def _write(self, truth: Truth, times: int) -> None:
        if not times:
            return
        if self.what == "data":
            truth.put(self.home + b"config", b"x", None, Purpose.DATA)
        elif self.what == "short":
            truth.grant(self.ttl_s)
        else:
            session = self.open(truth)
            truth.forget(session)
            is_proven = self.what == "beat"
            value = REGISTERED % 0 if is_proven else b"1"
            key, purpose = self.home + b"svc/beat", Purpose.REGISTRATION
            life = truth.put(key, value, session, purpose, proves_itself=is_proven)
            if life is not None:
                life.proves_itself = is_proven
        truth.after(self.every_s, lambda: self._write(truth, times - 1))


@dataclass(frozen=True, kw_only=True)
class Spoiler(Client):
    """A client that overwrites a lock key, without its lease or on a different one."""

    is_waiter: bool = False
    """Whether to overwrite the waiter's key instead of the holder's."""
    moves: bool = False
    """Whether the key moves to a new lease instead of losing its lease."""
    after_s: float = 5.0

    def begin(self, truth: Truth) -> None:
        """Acquire the lock, queue a waiter, then overwrite one of the two keys."""
        sessions = [self.open(truth), self.open(truth)]
        for session in sessions:
            acquire(truth, Layout.GO, self.lock, session, lambda _: None)
        victim = sessions[self.is_waiter]
        truth.after(self.after_s, lambda: self._overwrite(truth, victim))

    def _overwrite(self, truth: Truth, victim: LeaseLife) -> None:
        key = self.lock + b"/%x" % victim.id
        life = truth.keys.get(key)
        lease = self.open(truth) if self.moves else None
        if life is not None:
            truth.forget(victim)  # it is kept alive, but never used or closed again
            life.forgotten_at = truth.now
            prefix = self.lock + b"/"
            truth.put(key, b"", lease, life.purpose, queue=self.lock, prefix=prefix)
