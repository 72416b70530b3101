"""Healthy uses of leased keys that behave much like a lock with short holds and one stuck hold."""

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from random import Random
from typing import NamedTuple

from tests.simulation.truth import START, End, Purpose, Truth

UNREST_S = 1500.0
"""Deploys and crash loops end by then, so that five checks see them. Then the keys stay."""
END_S = UNREST_S + 4500.0
"""Longer after the unrest than the 1h at which cron warns of a suspect."""
BURSTS_S = (0.0, 590.0, 890.0, 1190.0, 5390.0)
"""When keys come and go within seconds. Scans and checks fall into these times."""
BURST_S = 80.0


class Stay(NamedTuple):
    """One key, from its creation until its owner ends it."""

    owner: int
    from_s: float
    for_s: float = math.inf
    end: End = End.REVOKED


def _flap(random: Random, owner: int, from_s: float, end: End = End.REVOKED) -> Iterator[Stay]:
    """Come and go throughout a burst, as briefly as the holders of a busy lock."""
    at_s = from_s
    while at_s < from_s + BURST_S - 4:
        for_s = random.uniform(1, 3)
        yield Stay(owner, at_s, for_s, end)
        at_s += for_s + random.uniform(0.1, 0.5)


def rolling_deploy(random: Random) -> Iterator[Stay]:
    """Four replicas restart one by one, between each two checks, and keep their names."""
    for owner in range(4):
        at_s = 0.0
        for deploy_s in range(20, int(UNREST_S), 290):
            stops_s = deploy_s + 8 * owner
            yield Stay(owner, at_s, stops_s - at_s)
            at_s = stops_s + random.uniform(0.5, 3)
        yield Stay(owner, at_s)


def crash_loop(random: Random) -> Iterator[Stay]:
    """Three of four replicas fail just after they register, and deregister. Then they recover."""
    yield Stay(0, 0.0)
    for owner in (1, 2, 3):
        yield from (stay._replace(owner=owner) for stay in restarts(random))


def killed_in_a_loop(random: Random) -> Iterator[Stay]:
    """The same, but no replica deregisters: its successor overwrites the key, or that expires."""
    return (stay._replace(end=End.RAN_OUT) for stay in crash_loop(random))


def restarts(random: Random) -> Iterator[Stay]:
    """One process shuts down cleanly just after each start, until it is fixed."""
    *bursts_s, _ = BURSTS_S
    for burst_s in bursts_s:
        yield from _flap(random, 0, burst_s)
    yield Stay(0, bursts_s[-1] + BURST_S)


def presence(random: Random) -> Iterator[Stay]:
    """One user stays online, one reconnects often and then stays, and three only drop in."""
    yield from restarts(random)
    yield Stay(1, 0.0)
    for burst_s in BURSTS_S:
        for owner in (2, 3, 4):
            yield from _flap(random, owner, burst_s, End.DELETED)


def duplicates(random: Random) -> Iterator[Stay]:
    """Each message leaves a key that is meant to expire."""
    for owner, at_s in enumerate(range(0, int(END_S), 240)):
        yield Stay(owner, at_s + random.uniform(0, 5))


def duplicates_with_failures(random: Random) -> Iterator[Stay]:
    """The same, but a failed attempt deletes its key, so that the message can be retried."""
    yield from duplicates(random)
    for owner, burst_s in enumerate(BURSTS_S, 100):
        yield from _flap(random, owner, burst_s, End.DELETED)
        yield Stay(owner, burst_s + BURST_S)


@dataclass(frozen=True)
class NotALock:
    """A behavior, and how its keys look. `{owner}` and `{lease}` are filled in."""

    behavior: Callable[[Random], Iterator[Stay]]
    key: str
    value: str
    ttl_s: int = 30
    is_kept_alive: bool = True

    def start(self, truth: Truth, random: Random) -> None:
        for stay in self.behavior(random):
            truth.at(START + stay.from_s, lambda stay=stay: self._write(truth, stay))

    def _write(self, truth: Truth, stay: Stay) -> None:
        lease = truth.grant(self.ttl_s)
        if self.is_kept_alive:
            truth.renew(lease, self.ttl_s / 3)
        key = self.key.format(owner=stay.owner, lease=f"{lease.id:x}").encode()
        truth.put(key, self.value.format(owner=stay.owner).encode(), lease, Purpose.DATA)

        def end() -> None:
            truth.stop(lease)
            if stay.end is End.REVOKED:
                truth.revoke(lease)
            elif stay.end is End.DELETED:
                truth.delete(key)

        truth.after(stay.for_s, end)


REGISTRATIONS = {
    "registry": ("/l/pay/instances/api-{owner}", "up"),
    "address value": ("/l/pay/api-{owner}", "192.0.2.1{owner}:8080"),
    "JSON address": ("/l/pay/api-{owner}", '{{"url": "http://192.0.2.1{owner}:8080"}}'),
    "address name": ("/l/pay/192.0.2.1{owner}:8080", ""),
    "no hint": ("/l/pay/api-{owner}", "up"),
}
LEADERS = {
    "leader key": ("/l/scheduler/leader", "web-1"),
    "master key": ("/l/scheduler/master", "web-1"),
    "master lock": ("/l/scheduler/master-lock", "web-1"),
    "election": ("/l/scheduler/{lease}", "web-1"),
    "leader mutex": ("/l/scheduler/leader/{lease}", ""),
    "no hint": ("/l/scheduler/active", "web-1"),
}
SUPPRESSORS = {
    "no hint": ("/l/mail/sent/{owner}", "1", 600),
    "no hint, 2h": ("/l/mail/sent/{owner}", "1", 7200),
    "lock name": ("/l/mail/dedup-lock/{owner}", "1", 600),
    "lock name, 2h": ("/l/mail/dedup-lock/{owner}", "1", 7200),
}
NOT_LOCKS = {
    **{
        f"{behavior.__name__}: {name}": NotALock(behavior, *layout)
        for behavior in (rolling_deploy, crash_loop, killed_in_a_loop)
        for name, layout in REGISTRATIONS.items()
    },
    "presence: no hint": NotALock(presence, "/l/chat/lobby/user-{owner}", ""),
    "presence: online": NotALock(presence, "/l/chat/online/user-{owner}", "1"),
    **{f"restarts: {name}": NotALock(restarts, *layout) for name, layout in LEADERS.items()},
    **{
        f"{behavior.__name__}: {name}": NotALock(behavior, *layout, is_kept_alive=False)
        for behavior in (duplicates, duplicates_with_failures)
        for name, layout in SUPPRESSORS.items()
    },
}
