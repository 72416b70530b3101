"""Clients that hold keys by design, or keep leases without keys: no locks at all."""

from __future__ import annotations

import uuid
from dataclasses import dataclass
from functools import partial

from tests.simulation.clients.layouts import Layout, acquire, release
from tests.simulation.clients.locking import Client
from tests.simulation.truth import KeyLife, LeaseLife, Purpose, Truth

REGISTERED = b'{"id":"%d","name":"api","version":"1","endpoints":[]}'
"""The JSON of kratos, which only a registration has."""
CANDIDATE = b"10.0.0.%d:7001"
"""The address of a process, which names a candidate."""


@dataclass(frozen=True, kw_only=True)
class Registrations(Client):
    """Healthy: keys of services, several on a lease, renewed as long as the services live."""

    keys: int = 1
    value: str = "empty"
    """`empty`, `uuid`, or the JSON that only a registration has: `kratos`."""
    restarts_every_s: float | None = None
    leaves_key: bool = False
    """Written without a lease: it stays when its process is gone."""

    def begin(self, truth: Truth) -> None:
        """Register, and register anew after each restart."""
        session = self.open(truth)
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
    """Candidates for one leadership; the leader stays, resigns, crashes, or loses its lease."""

    candidates: int = 2
    leads_s: float | None = None
    crashes: bool = False
    forgets: bool = False
    """It does not resign, and campaigns again behind its own key."""
    drops_lease_after_s: float | None = None
    """It writes its key again without the lease, as `etcdctl put` does."""

    def begin(self, truth: Truth) -> None:
        """Let every candidate campaign."""
        for number in range(self.candidates):
            truth.after(number * 1.5, partial(self._campaign, truth, number))

    def _campaign(self, truth: Truth, number: int) -> None:
        session, folder = self.open(truth), self.home + b"leader/"
        value = CANDIDATE % number
        life = truth.put(
            folder + b"%x" % session.id,
            value,
            session,
            Purpose.ELECTION,
            queue=folder[:-1],
            folder=folder,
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
                    folder=self.home + b"leader/",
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
    """Healthy: open sessions, most of them without a key; some come and go, or more come."""

    sessions: int = 5
    lock_every_s: float = 9.0
    job_s: float = 2.0
    renews_one_every_s: float | None = None
    """So often one session is closed, and a new one opened."""
    grows_every_s: float | None = None
    """Autoscaling: so often one session more is opened."""
    grows_by: int = 5

    def begin(self, truth: Truth) -> None:
        """Open the sessions, and use them in turn."""
        pool = [self.open(truth) for _ in range(self.sessions)]
        truth.after(self.lock_every_s, lambda: self._use(truth, pool, 0))
        if self.renews_one_every_s is not None:
            truth.after(self.renews_one_every_s, lambda: self._exchange(truth, pool))
        if self.grows_every_s is not None:
            for number in range(self.grows_by):
                truth.after(
                    self.grows_every_s * (number + 1), lambda: pool.append(self.open(truth))
                )

    def _use(self, truth: Truth, pool: list[LeaseLife], turn: int) -> None:
        session = pool[turn % len(pool)]

        def hold(life: KeyLife) -> None:
            truth.after(self.job_s, lambda: release(truth, life))

        acquire(truth, Layout.GO, self.lock, session, hold, patience_s=1.0)
        truth.after(self.lock_every_s, lambda: self._use(truth, pool, turn + 1))

    def _exchange(self, truth: Truth, pool: list[LeaseLife]) -> None:
        truth.revoke(pool.pop(0))
        pool.append(self.open(truth))
        truth.after(self.renews_one_every_s or 1e9, lambda: self._exchange(truth, pool))


@dataclass(frozen=True, kw_only=True)
class Writer(Client):
    """Writes data, grants leases that nobody renews, or puts one key on ever new leases."""

    what: str = "data"
    """`data`, `short` (leases that run out), `fresh` (a key on ever new leases), `beat` (the same,
    with the JSON of a registration)."""
    every_s: float = 5.0
    times: int = 60
    """It ends after so many, or thousands of leases would make a world last for minutes."""

    def begin(self, truth: Truth) -> None:
        """Write, again and again."""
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
    """A lock's key is written again: without its lease, or on another one."""

    is_waiter: bool = False
    """The key that waits, not the one that holds."""
    moves: bool = False
    """On another lease."""
    after_s: float = 5.0

    def begin(self, truth: Truth) -> None:
        """Take the lock, let another one wait, and spoil one of the keys."""
        sessions = [self.open(truth), self.open(truth)]
        for session in sessions:
            acquire(truth, Layout.GO, self.lock, session, lambda _: None)
        spoiled = sessions[self.is_waiter]
        truth.after(self.after_s, lambda: self._spoil(truth, self.lock + b"/%x" % spoiled.id))

    def _spoil(self, truth: Truth, key: bytes) -> None:
        life = truth.keys.get(key)
        lease = self.open(truth) if self.moves else None
        if life is not None:
            life.forgotten_at = truth.now
            folder = self.lock + b"/"
            truth.put(key, b"", lease, life.purpose, queue=self.lock, folder=folder)
