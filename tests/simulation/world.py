"""A simulated cluster as plain data: its clients, its faults and lockdoctor's runs."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from tests.simulation.clients.aged import LockWithPast
from tests.simulation.clients.locking import Client
from tests.simulation.clients.products import Product
from tests.simulation.truth import START, Truth

PREFIX = b"/l/"
"""The prefix of all clients except products, which use their own."""
LATER_S = 100.0
"""Time simulated after the last run, so that leases without keepalives can expire."""


@dataclass(frozen=True)
class Fault:
    """An etcd failure or maintenance event at a fixed time."""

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
    """Elect a leader every few seconds. Each election resets all TTLs, so no lease expires."""
    for number in range(12):
        truth.after(number * 5.3, truth.change_leader)


def lose_one(truth: Truth, number: int, *, ghost: bool) -> None:
    live_leases = [lease for lease in truth.leases.values() if lease.lives_at(truth.now)]
    if not live_leases:
        return
    lease = live_leases[number % len(live_leases)]
    if ghost:
        truth.haunt(lease)
        truth.revoke(lease)
    else:
        truth.lose(lease)


@dataclass(frozen=True)
class Limits:
    """The limits that the operator configured for one or more runs."""

    max_hold_s: float | None = None
    critical_hold_s: float | None = None
    max_wait_s: float | None = None
    max_ttl_s: float | None = None
    max_idle_session_s: float | None = None
    pile_up: int | None = None

    @property
    def hold_s(self) -> float | None:
        """Return the configured maximum hold."""
        return self.critical_hold_s if self.max_hold_s is None else self.max_hold_s

    @property
    def long_hold_s(self) -> float:
        """Return the age at which a hold counts as long: the configured limit, or 5m."""
        return 300.0 if self.hold_s is None else self.hold_s


@dataclass(frozen=True)
class RunSpec:
    """One run of lockdoctor."""

    at_s: float
    window_s: float = 0.0
    """0 for a check; a scan has a window."""
    limits: int = 0
    """Index into `World.limits`."""
    clock_s: float = 0.0
    """Offset of the host's wall clock from the true time."""
    boot: int = 0
    """The host's boot ID. A different number simulates a reboot."""
    sessions: bool = True
    follows_up: bool = False
    """Whether it is a scan that adds an option, and so reuses what recent runs proved."""


@dataclass(frozen=True)
class World:
    """The complete input of one simulation."""

    clients: tuple[Client, ...]
    looks: tuple[RunSpec, ...]
    limits: tuple[Limits, ...] = (Limits(),)
    faults: tuple[Fault, ...] = ()
    kinds_stated: bool = False
    """Whether lockdoctor.toml declares the kind of each client's keys."""
    lease_list_denied: bool = False
    keys_of_leases_denied: bool = False
    leases_denied: int = 0
    """Deny access to every nth lease; 0 denies none."""
    examines_all: bool = False
    """Whether checks bypass the verdict cache."""
    treats: bool = False
    """Whether the last run performs unattended remediation."""

    @property
    def prefixes(self) -> tuple[bytes, ...]:
        """Return the prefixes that lockdoctor scans."""
        others = {client.prefix for client in self.clients if isinstance(client, Product)}
        return PREFIX, *sorted(others)

    def lived(self) -> Truth:
        """Run the clients and faults, and return the ground truth."""
        start_times = (
            client.begins_at for client in self.clients if isinstance(client, LockWithPast)
        )
        truth = Truth(min(start_times, default=START))
        for client in self.clients:
            client.start(truth)
        for fault in self.faults:
            truth.at(START + fault.at_s, partial(FAULTS[fault.what], truth, fault.number))
        last = self.looks[-1]
        truth.run(START + last.at_s + last.window_s + LATER_S)
        return truth
