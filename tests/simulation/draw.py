"""
Generates random worlds from seeds, and shrinks a failing world.

This uses plain `random` because Hypothesis prefers small examples and repeats them with small
changes: only 45 of its 250 worlds had clients of different kinds.
"""

import dataclasses
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import pairwise
from random import Random
from typing import Any

from tests.simulation.clients.aged import LONG_S, SHORT_S, LockWithPast
from tests.simulation.clients.layouts import Layout
from tests.simulation.clients.locking import (
    Client,
    Crash,
    Deadlock,
    DeadQueue,
    Job,
    Leak,
    Nested,
    NewNames,
    Requests,
    Workers,
)
from tests.simulation.clients.products import Product, Readers, rows
from tests.simulation.clients.serving import (
    Election,
    Pool,
    Registrations,
    Reregistering,
    Spoiler,
    Writer,
)
from tests.simulation.world import FAULTS, Fault, Limits, RunSpec, World

Options = dict[str, Sequence[Any]]

BOOLEANS = (False, True)
RARELY = (*[False] * 7, True)
EVENTFUL = (Crash, Requests, Election, NewNames)
"""Clients whose early behavior a scan at a random time would rarely see."""
QUIET_S = 200.0
"""Length of the fault-free period at the end of a world, in which recall is measured."""
WITH_LOSSES = 90
"""Seeds that end in these digits get a crash loop. The audit runs `serve` on them too."""

_SESSION: Options = {
    "from_s": (0.01, 2.013, 10.027, 40.031),
    "ttl_s": (6, 10, 15, 30, 60),
    "renewed": (*[1 / 3] * 6, 0.5, 0.85, 1.0),
}
_LOCK: Options = {**_SESSION, "layout": tuple(Layout)}
_QUEUE: Options = {
    **_LOCK,
    "waiters": (0, 1, 2),
    "wait_after_s": (1.5, 20.0),
    "extra_keys": (0, 0, 0, 2),
}
_SHORT = (0.3, 2.0, 7.0, 21.0)

CLIENTS: tuple[tuple[Callable[..., Client], Options], ...] = (
    (
        Workers,
        {
            **_LOCK,
            "count": (1, 2, 3),
            "job_s": _SHORT,
            "rest_s": _SHORT,
            "patience_s": (None, None, 4.0),
            "closes": BOOLEANS,
        },
    ),
    (Job, {**_QUEUE, "job_s": (19.0, 55.0, 130.0, 420.0)}),
    (Leak, _QUEUE),
    (
        Crash,
        {**_QUEUE, "after_s": (5.0, 20.0, 200.0), "resumes_after_s": (None, None, 3.0, 40.0)},
    ),
    (
        Requests,
        {
            **_LOCK,
            "layout": (Layout.GO, Layout.GO, Layout.VITESS, Layout.PYTHON),
            "every_s": (1.0, 4.0, 15.0),
            "patience_s": (0.2, 3.0),
            "count": range(2, 13),
            "closes": RARELY,
        },
    ),
    (DeadQueue, {**_SESSION, "ttl_s": (10, 15), "every_s": (2.0, 4.0, 9.0)}),
    (Deadlock, _SESSION),
    (
        NewNames,
        {**_SESSION, "every_s": (2.0, 4.0, 25.0), "count": (12, 30), "job_s": (None, 3.0, 21.0)},
    ),
    (
        Reregistering,
        {**_SESSION, "every_s": (3.0, 20.0), "old_lease": ("kept", "closed", "abandoned")},
    ),
    (
        Nested,
        {**_SESSION, "is_one_session": BOOLEANS, "note_for_s": (None, None, 9.0, 100.0)},
    ),
    (
        Registrations,
        {
            **_SESSION,
            "keys": (1, 1, 3, 12),
            "value": ("empty", "uuid", "kratos"),
            "restarts_every_s": (None, None, 45.0),
            "leaves_key": (False, False, True),
        },
    ),
    (
        Readers,
        {**_SESSION, "count": (1, 3), "have_value": BOOLEANS, "stays_s": (None, None, 20.0)},
    ),
    (Product, {**_SESSION, "product": sorted(rows()), "ends_after_s": (None, None, 30.0)}),
    (
        Election,
        {
            **_SESSION,
            "candidates": (1, 2, 3),
            "leads_s": (None, 7.0, 50.0),
            "crashes": BOOLEANS,
            "forgets": (False, False, True),
            "drops_lease_after_s": (None, None, None, 30.0),
        },
    ),
    (
        Pool,
        {
            **_SESSION,
            "sessions": range(1, 7),
            "lock_every_s": (4.0, 9.0, 33.0),
            "renews_one_every_s": (None, None, 25.0),
            "grows_every_s": (None, None, 40.0, 8.0),
        },
    ),
    (
        Writer,
        {
            **_SESSION,
            "renewed": (1 / 3,),
            "what": ("data", "short", "fresh", "beat"),
            "every_s": (1.0, 5.0, 31.0),
        },
    ),
    (Spoiler, {**_SESSION, "is_waiter": BOOLEANS, "moves": BOOLEANS, "after_s": (3.0, 31.0)}),
)

_HISTORY_OPTIONS: Options = {
    "least_s": (LONG_S, LONG_S, LONG_S, SHORT_S),
    "writes_per_s": (0.0, 0.1, 5.0),
}

_LIMITS: Options = {
    "max_hold_s": (None, None, 20.0, 60.0, 300.0),
    "critical_hold_s": (None, None, 120.0),
    "max_wait_s": (None, None, 30.0),
    "max_ttl_s": (None, None, 20.0),
    "max_idle_session_s": (None, None, 45.0),
    "pile_up": (None, None, 4),
}


def world(number: int) -> World:
    """Generate the world for a seed. Odd seeds have locks with two weeks of history."""
    random = Random(number)  # noqa: S311  # no secret
    if number % 100 == WITH_LOSSES:
        return _world_with_losses(random)
    return _world_with_history(random) if number % 2 else _add_follow_ups(_world(random), random)


def _world(random: Random) -> World:
    """Draw a world: first its kinds of clients and faults, then the rest."""
    kinds = random.sample(CLIENTS, random.randint(1, 4))
    clients = _assign_prefixes(
        _draw(random, *random.choice(kinds)) for _ in range(random.randint(1, 5))
    )
    busy_s = random.choice([60.0, 240.0, 420.0])
    limits = tuple(_draw(random, Limits, _LIMITS) for _ in range(random.randint(1, 2)))
    runs = _draw_runs(random, busy_s, len(limits), clients)
    return World(
        clients,
        runs,
        limits,
        tuple(_draw_faults(random, busy_s, [run.at_s for run in runs if run.window_s])),
        kinds_stated=random.choice((False, False, False, True)),
        lease_list_denied=random.choice(RARELY),
        keys_of_leases_denied=random.choice(RARELY),
        leases_denied=3 * random.choice(RARELY),
        treats=random.choice(BOOLEANS),
    )


def _add_follow_ups(drawn: World, random: Random) -> World:
    """Add a follow-up after each scan that leaves room for one."""
    looks = [drawn.looks[0]]
    for scan, following in pairwise(drawn.looks):
        follow_up = replace(
            scan,
            at_s=_after([scan], 0.0) + random.choice((0.0, 9.0, 45.0)),
            window_s=12.0,
            limits=random.randrange(len(drawn.limits)),
            follows_up=True,
        )
        if scan.window_s and _after([follow_up], 0.0) <= following.at_s:
            looks.append(follow_up)
        looks.append(following)
    return replace(drawn, looks=tuple(looks))


def _world_with_history(random: Random) -> World:
    """Draw company locks. No limit is configured, so only their history can reveal a leak."""
    locks = [_draw(random, LockWithPast, _HISTORY_OPTIONS) for _ in range(3)]
    locks = [replace(lock, number=random.randrange(10**9)) for lock in locks]
    others = [_draw(random, *random.choice(CLIENTS)) for _ in range(random.choice((0, 0, 1)))]
    scan = RunSpec(5.5, window_s=random.choice((0.0, 45.0)))
    runs = scan, *(RunSpec(at_s, sessions=scan.window_s > 0) for at_s in (70.5, 130.5, 190.5))
    faults = tuple(_draw_faults(random, 60.0, [5.5])) if random.choice(RARELY) else ()
    return World(_assign_prefixes([*locks, *others]), runs, faults=faults, treats=True)


def _world_with_losses(random: Random) -> World:
    """Draw a service that crashes again and again. Other worlds are too short for that."""
    every_s, ttl_s = random.choice((400.0, 610.0, 610.0, 900.0)), random.choice((10, 15))
    times_s = [number * every_s for number in range(random.randint(3, 6))]
    crash = Crash(ttl_s=ttl_s, layout=random.choice(tuple(Layout)), waiters=random.randint(0, 1))
    clients: list[Client] = [
        Registrations(home=b"/l/1/", ttl_s=60, keys=3, value="kratos", restarts_every_s=45.0),
        # Behind a holder that stays, these waiters expire.
        Job(home=b"/l/2/", job_s=130.0),
        DeadQueue(home=b"/l/2/", from_s=2.013, ttl_s=10, count=random.randint(1, 6)),
    ]
    runs: list[RunSpec] = []
    for at_s in times_s:
        clients.append(replace(crash, from_s=at_s + 0.01))
        checks = [RunSpec(at_s + after_s) for after_s in (5.5, 19.5, 60.5)]
        runs += checks if random.choice(RARELY) else [RunSpec(at_s + 19.5, window_s=45.0)]
    runs += [RunSpec(times_s[-1] + after_s) for after_s in (100.5, 200.5, 300.5)]
    return World(tuple(clients), tuple(runs))


def _assign_prefixes(clients: Iterable[Client]) -> tuple[Client, ...]:
    """Give each client its own prefix, and drop duplicates of a product."""
    by_prefix: dict[bytes, Client] = {}
    for index, client in enumerate(clients):
        placed = dataclasses.replace(client, home=b"/l/%d/" % index)
        by_prefix.setdefault(placed.prefix, placed)
    return tuple(by_prefix.values())


def _draw(random: Random, make: Callable[..., Any], options: Options) -> Any:
    return make(**{name: random.choice(choices) for name, choices in options.items()})


def _draw_runs(
    random: Random, busy_s: float, limit_count: int, clients: Sequence[Client]
) -> tuple[RunSpec, ...]:
    """
    Draw runs on a half-second grid (or 1ms off it), then three in the quiet period.

    Half of the worlds get a scan that starts soon after a client, preferably an eventful one.
    """
    clocks = random.choice([(0.0,)] * 4 + [(0.0, 3600.0, -600.0)])
    runs = [
        (random.randint(0, int(busy_s * 2)) / 2, random.choice((0.0, 12.0, 45.0)))
        for _ in range(random.randint(0, 4))
    ]
    if random.randint(0, 1):
        candidates = [client for client in clients if isinstance(client, EVENTFUL)] or clients
        runs.append((random.choice(candidates).from_s + random.choice((0.5, 5.5)), 45.0))
    looks: list[RunSpec] = []
    for at_s, window_s in sorted(runs):
        looks.append(
            RunSpec(
                at_s=_after(looks, at_s + random.choice((0.0, 0.001, -0.001))),
                window_s=window_s,
                limits=random.randrange(limit_count),
                clock_s=random.choice(clocks),
                boot=random.choice((0, 0, 0, 1)) if len(clocks) == 1 else 0,
                sessions=random.choice((True, True, True, False)),
            )
        )
    quiet_s = random.choice((QUIET_S, QUIET_S + 133.7))
    first = _after(looks, busy_s + 1.0)
    return (
        *looks,
        RunSpec(first),
        RunSpec(first + quiet_s / 2 + 0.25),
        RunSpec(first + quiet_s + 0.5),
    )


def _after(looks: list[RunSpec], at_s: float) -> float:
    """Return `at_s`, postponed if necessary until all earlier runs have ended."""
    return max([at_s, 0.0, *(look.at_s + look.window_s + 6.5 for look in looks)])


def _draw_faults(random: Random, busy_s: float, scan_times: list[float]) -> Iterator[Fault]:
    """Draw faults, half of them at random times and half during a scan."""
    fault_names = random.sample(sorted(FAULTS), random.randint(0, 2))
    for _ in range(random.randint(1, 4) if fault_names else 0):
        at_s = busy_s * random.randint(1, 19) / 20
        if scan_times and random.randint(0, 1):
            at_s = random.choice(scan_times) + random.randint(1, 9)
        yield Fault(random.choice(fault_names), min(at_s, busy_s) + 0.07, random.randint(0, 5))


def smallest(failing: World, is_wrong: Callable[[World], bool], tries: int = 60) -> World:
    """Shrink a failing world by removing parts for as long as `is_wrong` holds."""
    defaults: dict[str, Any] = {
        "kinds_stated": False,
        "lease_list_denied": False,
        "keys_of_leases_denied": False,
    }
    defaults |= {"leases_denied": 0, "treats": False}
    is_smaller = True
    while is_smaller:
        is_smaller = False
        candidates = [
            dataclasses.replace(failing, **{name: value}) for name, value in defaults.items()
        ]
        for name in ("clients", "faults", "looks"):
            parts = getattr(failing, name)
            subsets = (parts[:at] + parts[at + 1 :] for at in range(len(parts)))
            candidates += [
                dataclasses.replace(failing, **{name: candidate}) for candidate in subsets
            ]
        for candidate in candidates:
            if candidate == failing or not (candidate.clients and candidate.looks) or not tries:
                continue
            tries -= 1
            if is_wrong(candidate):
                failing, is_smaller = candidate, True
                break
    return failing
