"""One world as plain data: its clients, its faults, and when lockdoctor looks at it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from tests.simulation.clients.aged import LockWithPast
from tests.simulation.clients.locking import Client
from tests.simulation.clients.products import Product
from tests.simulation.truth import START, Truth

PREFIX = b"/l/"
"""The keys of all clients but those of products, which choose their own."""
LATER_S = 100.0
"""A world lives on for so long after the last run: each lease has ended that nobody renews."""


@dataclass(frozen=True)
class Fault:
    """Something that happens to etcd."""

    what: str
    """A key of FAULTS."""
    at_s: float
    number: int = 0


FAULTS: dict[str, Callable[[Truth, int], object]] = {
    "leader": lambda truth, _: truth.change_leader(),
    "restless-leaders": lambda truth, _: elect_often(truth),
    "leader-late-term": lambda truth, _: truth.change_leader(0.4),
    "compact": lambda truth, _: truth.compact(),
    "rebuilt": lambda truth, number: truth.rebuild(is_another=bool(number % 2)),
    "revokes-fail": lambda truth, _: truth.break_revokes(),
    "lost-lease": lambda truth, number: lose_one(truth, number, ghost=False),
    "ghost": lambda truth, number: lose_one(truth, number, ghost=True),
}


def elect_often(truth: Truth) -> None:
    """Elect a leader every few seconds: no lease ends meanwhile, renewed or not."""
    for number in range(12):
        truth.after(number * 5.3, truth.change_leader)


def lose_one(truth: Truth, number: int, *, ghost: bool) -> None:
    living = [lease for lease in truth.leases.values() if lease.lives_at(truth.now)]
    if not living:
        return
    lease = living[number % len(living)]
    if ghost:
        truth.haunt(lease)
        truth.revoke(lease)
    else:
        truth.lose(lease)


@dataclass(frozen=True)
class Limits:
    """What the operator has stated, for one or more runs."""

    max_hold_s: float | None = None
    critical_hold_s: float | None = None
    max_wait_s: float | None = None
    max_ttl_s: float | None = None
    max_idle_session_s: float | None = None
    pile_up: int | None = None

    @property
    def hold_s(self) -> float | None:
        """Return the stated longest hold."""
        return self.critical_hold_s if self.max_hold_s is None else self.max_hold_s

    @property
    def long_hold_s(self) -> float:
        """Return the age from which a hold is long, stated or not."""
        return 300.0 if self.hold_s is None else self.hold_s


@dataclass(frozen=True)
class Look:
    """One run of lockdoctor."""

    at_s: float
    window_s: float = 0.0
    """0 for a check; a scan has a window."""
    limits: int = 0
    """Which of the world's limits apply."""
    clock_s: float = 0.0
    """How far the wall clock of its machine is off."""
    boot: int = 0
    """The machine's boot."""
    sessions: bool = True


@dataclass(frozen=True)
class World:
    """All that happens, and all that is asked."""

    clients: tuple[Client, ...]
    looks: tuple[Look, ...]
    limits: tuple[Limits, ...] = (Limits(),)
    faults: tuple[Fault, ...] = ()
    kinds_stated: bool = False
    """lockdoctor.toml says of each client's keys what they are for."""
    lease_list_denied: bool = False
    keys_of_leases_denied: bool = False
    leases_denied: int = 0
    """Every so many-th lease may not be read; 0 for none."""
    examines_all: bool = False
    """No check leaves out settled locks."""
    treats: bool = False
    """The last run treats what it may."""

    @property
    def prefixes(self) -> tuple[bytes, ...]:
        """Return what lockdoctor is asked about."""
        others = {client.prefix for client in self.clients if isinstance(client, Product)}
        return PREFIX, *sorted(others)

    def lived(self) -> Truth:
        """Let the clients live, and return the truth."""
        pasts = (each.begins_at for each in self.clients if isinstance(each, LockWithPast))
        truth = Truth(min(pasts, default=START))
        for client in self.clients:
            client.start(truth)
        for fault in self.faults:
            truth.at(START + fault.at_s, partial(FAULTS[fault.what], truth, fault.number))
        last = self.looks[-1]
        truth.run(START + last.at_s + last.window_s + LATER_S)
        return truth
