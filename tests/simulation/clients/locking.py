"""Simulated lock clients: healthy, slow, leaking, crashed, paused and deadlocked."""

from dataclasses import dataclass
from functools import partial

from tests.simulation.clients.layouts import Layout, acquire, release
from tests.simulation.truth import START, KeyLife, LeaseLife, Purpose, Truth


@dataclass(frozen=True, kw_only=True)
class Client:
    """Base class of simulated clients."""

    home: bytes = b"/l/0/"
    """The prefix of its keys."""
    from_s: float = 0.0
    ttl_s: int = 15
    renewed: float = 1 / 3
    """Keepalive interval as a fraction of the TTL."""
    layout: Layout = Layout.GO

    @property
    def lock(self) -> bytes:
        """Return the name of its lock."""
        return self.home + b"job"

    @property
    def prefix(self) -> bytes:
        """Return the prefix of all its keys."""
        return self.home

    def open(self, truth: Truth) -> LeaseLife:
        """Open a session."""
        if self.renewed >= 1:  # no keepalives, like `curl` and some scripts
            return truth.grant(self.ttl_s)
        return truth.session(self.ttl_s, self.ttl_s * self.renewed)

    def start(self, truth: Truth) -> None:
        """Schedule `begin` for `from_s` seconds into the world."""
        truth.at(START + self.from_s, lambda: self.begin(truth))

    def begin(self, truth: Truth) -> None:
        """Run the client's behavior."""
        raise NotImplementedError


@dataclass(frozen=True, kw_only=True)
class Workers(Client):
    """Healthy workers that take turns on one lock, and pause between jobs."""

    count: int = 2
    job_s: float = 3.0
    rest_s: float = 5.0
    patience_s: float | None = None
    closes: bool = False
    """Whether each job opens and closes its own session."""

    def begin(self, truth: Truth) -> None:
        """Start the workers at staggered times."""
        for number in range(self.count):
            truth.after(number * 0.7, lambda: self._work(truth, self.open(truth)))

    def _work(self, truth: Truth, session: LeaseLife) -> None:
        session.may_idle = not self.closes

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
    """A session that acquires the lock, with optional waiters behind it."""

    waiters: int = 0
    wait_after_s: float = 4.0
    extra_keys: int = 0
    """Other keys of the same session, outside the lock."""

    def begin(self, truth: Truth) -> None:
        """Acquire the lock, then queue the waiters."""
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
        """Run the holder's behavior once it has the lock."""
        raise NotImplementedError


@dataclass(frozen=True, kw_only=True)
class Job(Holder):
    """A healthy holder that runs one long job, then unlocks and closes its session."""

    job_s: float = 60.0

    def hold(self, truth: Truth, life: KeyLife) -> None:
        """Schedule the release for the end of the job."""
        session = truth.leases[life.leases[0][1]]

        def finish() -> None:
            release(truth, life)
            truth.revoke(session)

        truth.after(self.job_s, finish)


@dataclass(frozen=True, kw_only=True)
class Leak(Holder):
    """A holder that never unlocks and keeps its session alive forever."""

    def hold(self, truth: Truth, life: KeyLife) -> None:
        """Mark the key and its lease as leaked."""
        life.forgotten_at = truth.now
        truth.forget(truth.leases[life.leases[0][1]])


@dataclass(frozen=True, kw_only=True)
class Crash(Holder):
    """A holder that crashes or is paused. A paused one may resume."""

    after_s: float = 20.0
    resumes_after_s: float | None = None

    def hold(self, truth: Truth, life: KeyLife) -> None:
        """Stop the keepalives, and resume them later if configured."""
        session = truth.leases[life.leases[0][1]]
        truth.after(self.after_s, lambda: truth.stop(session))
        if self.resumes_after_s is not None:

            def resume() -> None:
                truth.renew(session, self.ttl_s * self.renewed)
                truth.after(5.0, lambda: release(truth, life))

            truth.after(self.after_s + self.resumes_after_s, resume)


@dataclass(frozen=True, kw_only=True)
class Requests(Leak):
    """The per-request leak: requests time out behind a leaked lock and leak their sessions."""

    every_s: float = 10.0
    patience_s: float = 3.0
    count: int = 8
    closes: bool = False

    def begin(self, truth: Truth) -> None:
        """Leak the lock, then schedule the requests."""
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
    """Attempts that time out and leave their keys on leases without keepalives."""

    every_s: float = 4.0
    count: int = 30

    def begin(self, truth: Truth) -> None:
        """Queue repeatedly. Each key reaches the front only after its client is gone."""
        for number in range(self.count):
            truth.after(number * self.every_s, lambda: self._attempt(truth))

    def _attempt(self, truth: Truth) -> None:
        lease = truth.grant(self.ttl_s)
        acquire(truth, Layout.GO, self.lock, lease, lambda _: None)


@dataclass(frozen=True, kw_only=True)
class Deadlock(Client):
    """Two sessions that each hold a lock and wait for the other's."""

    def begin(self, truth: Truth) -> None:
        """Acquire the two locks in opposite orders."""
        names = [self.home + b"a", self.home + b"b"]
        sessions = [self.open(truth), self.open(truth)]
        for name, session in zip(names, sessions, strict=True):
            acquire(truth, Layout.GO, name, session, lambda _: None)
        for name, session in zip(reversed(names), sessions, strict=True):
            truth.after(2.0, partial(acquire, truth, Layout.GO, name, session, lambda _: None))


@dataclass(frozen=True, kw_only=True)
class Nested(Leak):
    """A lock whose prefix contains a held lock. Go's Mutex waits for all older keys under it."""

    is_one_session: bool = False
    """Whether one session takes both locks, and so waits behind its own key."""
    note_for_s: float | None = None
    """If set, the inner lock is a key without a lease, deleted after this time."""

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
