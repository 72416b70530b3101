"""Clients that take locks: healthy, slow, leaking, crashed, stopped, deadlocked."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

from tests.simulation.clients.layouts import Layout, acquire, release
from tests.simulation.truth import START, KeyLife, LeaseLife, Purpose, Truth


@dataclass(frozen=True, kw_only=True)
class Client:
    """What every client has."""

    home: bytes = b"/l/0/"
    """The prefix of its keys."""
    from_s: float = 0.0
    ttl_s: int = 15
    renewed: float = 1 / 3
    """The share of the TTL after which it renews."""
    layout: Layout = Layout.GO

    @property
    def lock(self) -> bytes:
        """Return the name of its lock."""
        return self.home + b"job"

    @property
    def prefix(self) -> bytes:
        """Return the folder of all its keys."""
        return self.home

    def open(self, truth: Truth) -> LeaseLife:
        """Open a session."""
        if self.renewed >= 1:  # it never renews, as `curl` and some scripts
            return truth.grant(self.ttl_s)
        return truth.session(self.ttl_s, self.ttl_s * self.renewed)

    def start(self, truth: Truth) -> None:
        """Begin when its time comes."""
        truth.at(START + self.from_s, lambda: self.begin(truth))

    def begin(self, truth: Truth) -> None:
        """Do what it does."""
        raise NotImplementedError


@dataclass(frozen=True, kw_only=True)
class Workers(Client):
    """Healthy: several sessions take one lock in turn, hold it for a job, and rest."""

    count: int = 2
    job_s: float = 3.0
    rest_s: float = 5.0
    patience_s: float | None = None
    closes: bool = False
    """It opens a session for each job, and closes it afterwards."""

    def begin(self, truth: Truth) -> None:
        """Let each worker begin."""
        for number in range(self.count):
            truth.after(number * 0.7, lambda: self._work(truth, self.open(truth)))

    def _work(self, truth: Truth, session: LeaseLife) -> None:
        def rest() -> None:
            if self.closes:
                truth.revoke(session)
                truth.after(self.rest_s, lambda: self._work(truth, self.open(truth)))
            else:
                truth.after(self.rest_s, lambda: self._work(truth, session))

        def hold(life: KeyLife) -> None:
            def finish() -> None:
                release(truth, life)
                rest()

            truth.after(self.job_s, finish)

        lock = self.lock
        acquire(
            truth, self.layout, lock, session, hold, patience_s=self.patience_s, on_give_up=rest
        )


@dataclass(frozen=True, kw_only=True)
class Holder(Client):
    """One session that takes the lock, and others that wait for it."""

    waiters: int = 0
    wait_after_s: float = 4.0
    extra_keys: int = 0
    """Other keys of the same session, outside the lock."""

    def begin(self, truth: Truth) -> None:
        """Take the lock, then let the others queue up."""
        session = self.open(truth)
        acquire(truth, self.layout, self.lock, session, lambda life: self.hold(truth, life))
        for number in range(self.extra_keys):
            key = self.home + b"state/%d" % number
            truth.put(key, b"x", session, Purpose.DATA)
        for number in range(self.waiters):
            truth.after(self.wait_after_s * (number + 1), lambda: self._wait(truth))

    def _wait(self, truth: Truth) -> None:
        session = self.open(truth)

        def hold(life: KeyLife) -> None:
            def finish() -> None:
                release(truth, life)
                truth.revoke(session)

            truth.after(2.0, finish)

        acquire(truth, self.layout, self.lock, session, hold)

    def hold(self, truth: Truth, life: KeyLife) -> None:
        """Do what this holder does with the lock."""
        raise NotImplementedError


@dataclass(frozen=True, kw_only=True)
class Job(Holder):
    """Healthy: holds the lock for one long job, then gives it back and closes its session."""

    job_s: float = 60.0

    def hold(self, truth: Truth, life: KeyLife) -> None:
        """Work."""
        session = truth.leases[life.leases[0][1]]

        def finish() -> None:
            release(truth, life)
            truth.revoke(session)

        truth.after(self.job_s, finish)


@dataclass(frozen=True, kw_only=True)
class Leak(Holder):
    """Leaks: it never gives the lock back, and its session is renewed for ever."""

    def hold(self, truth: Truth, life: KeyLife) -> None:
        """Forget it."""
        life.forgotten_at = truth.now
        truth.forget(truth.leases[life.leases[0][1]])


@dataclass(frozen=True, kw_only=True)
class Crash(Holder):
    """Crashes, or is stopped, while it holds the lock; a stopped one may come back."""

    after_s: float = 20.0
    resumes_after_s: float | None = None

    def hold(self, truth: Truth, life: KeyLife) -> None:
        """Stop renewing, and perhaps go on later."""
        session = truth.leases[life.leases[0][1]]
        truth.after(self.after_s, lambda: truth.stop(session))
        if self.resumes_after_s is not None:

            def resume() -> None:
                truth.renew(session, self.ttl_s * self.renewed)
                truth.after(5.0, lambda: release(truth, life))

            truth.after(self.after_s + self.resumes_after_s, resume)


@dataclass(frozen=True, kw_only=True)
class Requests(Leak):
    """The per-request leak: requests time out behind a leaked lock and leave their sessions."""

    every_s: float = 10.0
    patience_s: float = 3.0
    count: int = 8
    closes: bool = False

    def begin(self, truth: Truth) -> None:
        """Leak, then let requests come."""
        super().begin(truth)
        for number in range(self.count):
            truth.after(5.0 + number * self.every_s, lambda: self._request(truth))

    def _request(self, truth: Truth) -> None:
        session = self.open(truth)

        def leave() -> None:
            if self.closes:
                truth.revoke(session)
            else:
                truth.forget(session)

        acquire(
            truth,
            self.layout,
            self.lock,
            session,
            lambda life: self.hold(truth, life),
            patience_s=self.patience_s,
            on_give_up=leave,
        )


@dataclass(frozen=True, kw_only=True)
class NewNames(Leak):
    """Locks a new name for each job, and either releases it or leaks every one."""

    every_s: float = 4.0
    count: int = 12
    job_s: float | None = None
    """None if it never unlocks."""

    def begin(self, truth: Truth) -> None:
        """Start one job after another."""
        for number in range(self.count):
            truth.after(number * self.every_s, partial(self._start_job, truth, number))

    def _start_job(self, truth: Truth, number: int) -> None:
        def work(life: KeyLife) -> None:
            truth.after(self.job_s, lambda: release(truth, life))
            truth.after(self.job_s + 0.1, lambda: truth.revoke(session))

        session = self.open(truth)
        hold = partial(self.hold, truth) if self.job_s is None else work
        acquire(truth, Layout.GO, self.lock + b"-%d" % number, session, hold)


@dataclass(frozen=True, kw_only=True)
class DeadQueue(Client):
    """Attempts time out, and leave their keys on leases that nobody renews."""

    every_s: float = 4.0
    count: int = 30

    def begin(self, truth: Truth) -> None:
        """Queue up again and again: each gets the lock only after its client has gone."""
        for number in range(self.count):
            truth.after(number * self.every_s, lambda: self._attempt(truth))

    def _attempt(self, truth: Truth) -> None:
        lease = truth.grant(self.ttl_s)
        acquire(truth, Layout.GO, self.lock, lease, lambda _: None)


@dataclass(frozen=True, kw_only=True)
class Deadlock(Client):
    """Two sessions that each hold a lock and wait for the other's."""

    def begin(self, truth: Truth) -> None:
        """Take both locks crosswise."""
        names = [self.home + b"a", self.home + b"b"]
        sessions = [self.open(truth), self.open(truth)]
        for name, session in zip(names, sessions, strict=True):
            acquire(truth, Layout.GO, name, session, lambda _: None)
        for name, session in zip(reversed(names), sessions, strict=True):
            truth.after(2.0, partial(acquire, truth, Layout.GO, name, session, lambda _: None))


@dataclass(frozen=True, kw_only=True)
class Nested(Leak):
    """A lock above a held one: Go's Mutex waits for every older key below its name."""

    is_one_session: bool = False
    """It waits behind its own key."""
    note_for_s: float | None = None
    """The inner lock is a key without a lease instead, which is deleted after this time."""

    def begin(self, truth: Truth) -> None:
        """Hold the inner lock, then queue up for the outer one."""
        inner = self.home + b"job/part"
        if self.note_for_s is not None:
            truth.put(inner, b"x", None, Purpose.LOCK, queue=inner)
            truth.after(self.note_for_s, lambda: truth.delete(inner))
            session, hold = self.open(truth), partial(self.hold, truth)
            truth.after(3.0, partial(acquire, truth, Layout.GO, self.lock, session, hold))
            return
        session = self.open(truth)
        acquire(truth, Layout.GO, inner, session, lambda life: self.hold(truth, life))
        other = session if self.is_one_session else self.open(truth)
        hold = partial(self.hold, truth)
        truth.after(3.0, partial(acquire, truth, Layout.GO, self.lock, other, hold))
