"""A simulated service of any shape. tests/support/clients/shapes is the same program in Go."""

import math
from collections import defaultdict, deque
from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import permutations
from random import Random
from typing import Any

from tests.simulation.clients.layouts import Layout, acquire
from tests.simulation.clients.locking import Client
from tests.simulation.clients.serving import CANDIDATE, REGISTERED
from tests.simulation.truth import START, KeyLife, LeaseLife, Purpose, Truth
from tests.support.shapes import LEDGER, Shape

SEVERAL = (LEDGER, "counter", "index")
LONG_JOBS = ("backup", "reindex")
ROUND_TRIP_S = 0.004
"""How long the key of a failed TryLock exists."""

type Resume = Callable[[Any], None]
type Goroutine[T] = Generator[Callable[[Resume], object], Any, T]
"""It blocks by yielding a function, which arranges for it to be resumed with a result."""


def _go(goroutine: Goroutine[None], result: object = None) -> None:
    try:
        block = goroutine.send(result)
    except StopIteration:
        return
    block(partial(_go, goroutine))


@dataclass
class _Channel:
    """Go's buffered channel: a pool of sessions, or with one item, a local mutex."""

    truth: Truth
    items: deque[Any]
    receivers: deque[Resume] = field(default_factory=deque)

    def receive(self, resume: Resume) -> None:
        self.receivers.append(resume)
        self._deliver()

    def send(self, item: object) -> None:
        self.items.append(item)
        self._deliver()

    def _deliver(self) -> None:
        if self.items and self.receivers:
            self.truth.after(0.0, partial(self.receivers.popleft(), self.items.popleft()))


@dataclass(frozen=True, kw_only=True)
class Service(Client):
    """Replicas whose goroutines run brief jobs under locks."""

    shape: Shape
    hold_s: float = 0.5
    rest_s: float = 0.05
    """The averages of a job's length, and of the pause after it."""
    lulls_s: tuple[tuple[float, float], ...] = ()
    """Periods in which no job starts. They make a simulated hour cheap."""
    leaks_after_s: float = 0.0
    long_jobs_s: float = 0.0
    """For this long, two replicas each hold one of LONG_JOBS, and keep asking for the other."""
    seed: int = 0

    def begin(self, truth: Truth) -> None:
        """Start the replicas, and the leak if there is one."""
        shape, running = self.shape, _Running(self, truth)
        first, *others = replicas = [_Replica(running, n) for n in range(shape.replicas)]
        if shape.leak:
            _go(running.leak(first.new_source()))
            for other in others:
                _go(running.work(other.new_source(), lambda: [shape.leak]))
        if self.long_jobs_s:
            for replica, (own, wanted) in zip(replicas, permutations(LONG_JOBS), strict=False):
                _go(running.run_long_job(replica.new_source(), own))
                _go(running.work(replica.new_source(), partial(list, [wanted])))
        for replica in replicas:
            for number in range(shape.goroutines):
                _go(running.work(replica.new_source(), partial(running.choose_locks, number)))


class _Replica:
    """One process, and the sessions that it keeps."""

    def __init__(self, running: _Running, number: int) -> None:
        truth, home, shape = running.truth, running.service.home, running.shape
        self._running = running
        self._unused: list[LeaseLife] = []
        if shape.session == "hold" and shape.beside == "nothing":
            return
        self._first = first = running.open_to_keep()
        self._unused.append(first)
        if shape.session == "slot":
            slots = (running.open_to_keep() for _ in range(shape.goroutines + 1))
            self._pool = _Channel(truth, deque([first, *slots]))
        if shape.beside == "registration":
            key, value = home + b"svc/api/%d" % number, REGISTERED % number
            truth.put(key, value, first, Purpose.REGISTRATION, proves_itself=True)
        elif shape.beside == "election":
            name = home + b"primary"
            truth.put(
                name + b"/%x" % first.id,
                CANDIDATE % number,
                first,
                Purpose.ELECTION,
                queue=name,
                prefix=name + b"/",
                proves_itself=True,
            )

    def new_source(self) -> _Channel:
        """Return where a new goroutine borrows its sessions. None stands for one per hold."""
        own: LeaseLife | None = None
        match self._running.shape.session:
            case "slot":
                return self._pool
            case "process":
                own = self._first
            case "goroutine":
                own = self._unused.pop() if self._unused else self._running.open_to_keep()
        return _Channel(self._running.truth, deque([own]))


class _Running:
    """The goroutines of all replicas."""

    def __init__(self, service: Service, truth: Truth) -> None:
        self.service, self.shape, self.truth = service, service.shape, truth
        self._random = Random(service.seed)  # noqa: S311  # no secret
        # Goroutines that share a session would share a lock's key too, so they take turns.
        self._turns: dict[tuple[int, str], _Channel] = defaultdict(
            lambda: _Channel(truth, deque([None]))
        )
        self._shared_queues: dict[bytes, dict[KeyLife, Resume]] = defaultdict(dict)

    def open_to_keep(self) -> LeaseLife:
        session = self.service.open(self.truth)
        session.may_idle = True
        return session

    def choose_locks(self, goroutine: int) -> list[str]:
        """Return the locks of a goroutine's next job, in the order that all goroutines keep."""
        name = LEDGER
        if self.shape.locks == "several":
            name = SEVERAL[goroutine % len(SEVERAL)]
        elif self.shape.locks == "entity":
            name = f"orders/{self._random.randrange(1000, 1050)}"
        return [name, LEDGER] if self.shape.nested and name != LEDGER else [name]

    def work(self, source: _Channel, next_locks: Callable[[], list[str]]) -> Goroutine[None]:
        while True:
            yield from self._sleep_about(self.service.rest_s)
            for from_s, to_s in self.service.lulls_s:
                if from_s <= self.truth.now - START < to_s:
                    yield from self._sleep(START + to_s - self.truth.now)
                    yield from self._sleep_about(self.service.rest_s)
            session = yield source.receive
            yield from self._run_job(session, next_locks())
            source.send(session)

    def leak(self, source: _Channel) -> Goroutine[None]:
        """Wait for the lock, and never give back the lock or its session."""
        yield from self._sleep(self.service.leaks_after_s)
        session = (yield source.receive) or self.service.open(self.truth)
        yield self._turns[session.id, self.shape.leak].receive
        call = "rw" if self.shape.call == "rw" else "lock"
        life = yield from self._lock(session, self.shape.leak, call)
        life.forgotten_at = self.truth.now

    def run_long_job(self, source: _Channel, name: str) -> Goroutine[None]:
        life = yield from self._lock((yield source.receive), name, "lock")
        yield from self._sleep(self.service.long_jobs_s)
        self._unlock(life)

    def _run_job(self, lent: LeaseLife | None, names: Sequence[str]) -> Goroutine[None]:
        if not names:
            yield from self._sleep_about(self.service.hold_s)
            return
        session = lent or self.service.open(self.truth)
        turn = self._turns[session.id, names[0]]
        yield turn.receive
        if life := (yield from self._lock(session, names[0], self.shape.call)):
            yield from self._run_job(lent, names[1:])
            self._unlock(life)
        turn.send(None)
        if lent is None:
            self.truth.revoke(session)

    def _lock(self, session: LeaseLife, name: str, call: str) -> Goroutine[KeyLife | None]:
        """Return the key that holds the lock, or None if the attempt failed."""
        lock = self.service.home + name.encode()
        yield from self._sleep_about(ROUND_TRIP_S)
        if call == "rw":
            is_reader = self._random.randrange(3) > 0
            return (yield partial(self._join_shared, session, lock, is_reader=is_reader))
        patience_s = {"timeout": 2 * self.service.hold_s, "try": ROUND_TRIP_S}.get(call)
        life = yield lambda resume: acquire(
            self.truth,
            Layout.GO,
            lock,
            session,
            lambda held: self.truth.after(0.0, partial(resume, held)),
            patience_s=patience_s,
            on_give_up=partial(resume, None),
        )
        if life is None and call == "try":
            yield from self._sleep_about(self.service.hold_s)
        return life

    def _unlock(self, life: KeyLife) -> None:
        self.truth.delete(life.key)
        if self.shape.call == "rw":
            queue = self._shared_queues[life.key.rsplit(b"/", 2)[0]]
            del queue[life]
            self._admit(queue)

    def _join_shared(
        self, session: LeaseLife, lock: bytes, resume: Resume, *, is_reader: bool
    ) -> None:
        """Queue for a read-write lock. `Truth` knows only queues with one holder."""
        nanoseconds = int(self.truth.now * 1e6) * 1000 + self._random.randrange(1000)
        key = b"%s/%s/%d" % (lock, b"read" if is_reader else b"write", nanoseconds)
        life = self.truth.put(key, b"", session, Purpose.LOCK, proves_itself=True)
        self._shared_queues[lock][life] = resume
        self._admit(self._shared_queues[lock])

    def _admit(self, queue: dict[KeyLife, Resume]) -> None:
        """Let in the first key if it is a writer, and otherwise all readers before a writer."""
        for position, (life, resume) in enumerate(queue.items()):
            is_writer = b"/write/" in life.key
            if life.held_from == math.inf and not (is_writer and position):
                life.held_from = self.truth.now
                self.truth.after(0.0, partial(resume, life))
            if is_writer:
                return

    def _sleep_about(self, average_s: float) -> Goroutine[None]:
        return self._sleep(average_s * self._random.uniform(0.5, 1.5))

    def _sleep(self, seconds: float) -> Goroutine[None]:
        yield lambda resume: self.truth.after(seconds, partial(resume, None))
