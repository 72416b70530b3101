"""Fixed worlds: incidents from public reports, and regression cases for false statements."""

from dataclasses import replace
from typing import Any

from tests.simulation.clients.layouts import Layout
from tests.simulation.clients.locking import (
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
from tests.simulation.clients.serving import (
    Election,
    Pool,
    Registrations,
    Reregistering,
    Spoiler,
    Writer,
)
from tests.simulation.world import Fault, Limits, RunSpec, World

CHECKS = (RunSpec(40.5), RunSpec(140.5), RunSpec(260.5))
LIMITED = (Limits(max_hold_s=60.0),)
SCAN = (RunSpec(5.5, window_s=45.0), *CHECKS[1:])
RESCANS = (RunSpec(5.5, window_s=20.0), RunSpec(70.5, window_s=20.0), *CHECKS[1:])
SHORT_LIMIT = (Limits(max_hold_s=10.0),)

_LEADERS = tuple(Fault("leader", at_s) for at_s in range(17, 260, 11))

_MUTANT_WORLDS = (
    World((Leak(waiters=1), Registrations(home=b"/l/1/")), CHECKS, LIMITED, treats=True),
    World((Leak(ttl_s=30), Crash(home=b"/l/1/", ttl_s=30, after_s=20.0)), CHECKS, faults=_LEADERS),
    World((Leak(ttl_s=30, renewed=0.97),), CHECKS),
    World(
        (Job(job_s=100.0, waiters=2),),
        (RunSpec(20.5), RunSpec(50.5), RunSpec(90.5), RunSpec(103.7)),
        LIMITED,
    ),
)
MUTANT_WORLDS = tuple(replace(world, examines_all=True) for world in _MUTANT_WORLDS)
"""Worlds for mutation tests. The verdict cache is off, so each check reads every lease."""

FOLLOWED_UP = (SCAN[0], RunSpec(60.5, window_s=45.0, follows_up=True), *CHECKS[1:])


def _beside_brief_turns(**client: Any) -> tuple[Leak | Workers, ...]:
    """Return one leak, and two tenants whose locks take short holds in the same directory."""
    peers = (
        Workers(home=home, count=1, job_s=0.3, rest_s=2.1, closes=True, **client)
        for home in (b"/l/globex-", b"/l/initech-")
    )
    return (Leak(home=b"/l/acme-", **client), *peers)


_UNRENEWED = _beside_brief_turns(layout=Layout.PYTHON, ttl_s=600, renewed=1.0)


def _stuck_during_scan() -> World:
    """Return a busy mutex that leaks 3s into a scan, which a job with a long TTL keeps running."""
    clients = (
        Workers(ttl_s=60, job_s=0.3, rest_s=0.3, closes=True),
        Leak(ttl_s=60, from_s=8.513),
        Job(home=b"/l/1/", ttl_s=170, job_s=55.0),
    )
    return World(clients, (RunSpec(5.5, window_s=60.0), *CHECKS[1:]))


SCENES: dict[str, World] = {
    "a busy mutex that leaks during a scan": _stuck_during_scan(),
    "the reference leak, followed up": World((Leak(waiters=1),), FOLLOWED_UP),
    "the per-request leak, followed up": World((Requests(every_s=1.0, count=40),), FOLLOWED_UP),
    "the reference leak, on the lock's first acquisition": World((Leak(ttl_s=60),), SCAN),
    "the per-request leak": World((Requests(every_s=1.0, count=40),), SCAN),
    "a leak without keepalives beside short holds": World(_UNRENEWED, FOLLOWED_UP),
    "a leak without keepalives over its limit": World(_UNRENEWED, CHECKS, LIMITED, treats=True),
    "a leak without keepalives that blocks a waiter": World(
        (Leak(ttl_s=300, renewed=1.0, waiters=1),), SCAN
    ),
    "a leaked key of unknown kind beside short holds": World(
        _beside_brief_turns(layout=Layout.SINGLE), FOLLOWED_UP
    ),
    "locks with ever new names": World((NewNames(from_s=4.0),), SCAN),
    "a new name for each short job": World((NewNames(every_s=2.0, count=30, job_s=3.0),), SCAN),
    "one address that is registered again and again": World((Reregistering(),), SCAN),
    "a service that crashes in a loop": World((Reregistering(old_lease="abandoned"),), SCAN),
    "a crash loop whose expired leases etcd fails to revoke": World(
        (Reregistering(every_s=25.0, old_lease="abandoned"),),
        tuple(RunSpec(1.5 + 11 * number) for number in range(16)),
        faults=(Fault("revokes-fail", 1.0),),
    ),
    "a waiter that leaks the lock between two checks": World(
        (Job(job_s=100.0), Leak(from_s=1.0)), (RunSpec(10.5), *CHECKS), LIMITED
    ),
    "registrations with empty and uuid values, several on a lease": World(
        (
            Registrations(keys=12, ttl_s=10),
            Registrations(home=b"/l/1/", value="uuid", restarts_every_s=45.0),
        ),
        CHECKS,
        (Limits(max_hold_s=10.0),),
        treats=True,
    ),
    "a backup that takes seven minutes": World(
        (Job(job_s=420.0, ttl_s=10),), (RunSpec(10.5), RunSpec(340.5), RunSpec(400.5))
    ),
    "a leader's key that lost its lease": World(
        (Election(candidates=3, drops_lease_after_s=30.0),), CHECKS
    ),
    "a registration without a lease": World(
        (Registrations(value="kratos", leaves_key=True),), CHECKS, kinds_stated=True
    ),
    "requests that give up beside a pool": World(
        (Requests(every_s=1.0, count=12), Pool(home=b"/l/1/")),
        (RunSpec(5.5, window_s=12.0), *CHECKS[1:]),
    ),
    "autoscaling": World((Pool(sessions=2, grows_every_s=40.0),), CHECKS),
    "a healthy pool beside other services": World(
        (Pool(lock_every_s=4.0), Job(home=b"/l/1/", job_s=19.0), Workers(home=b"/l/2/", count=3)),
        tuple(RunSpec(20.5 + 9 * number) for number in range(30)),
        (Limits(max_hold_s=20.0),),
    ),
    "a stopped holder whose lease runs out": World(
        (Crash(after_s=5.0, waiters=1, resumes_after_s=60.0),), (RunSpec(0.5, 45.0), *CHECKS[1:])
    ),
    "elections that keep a dead client's lock": World(
        (Crash(ttl_s=30, after_s=3.0, waiters=1),),
        CHECKS,
        (Limits(max_hold_s=20.0),),
        _LEADERS,
    ),
    "a cluster that is wiped, with the same ID": World(
        (Leak(), Leak(from_s=70.0)), CHECKS, LIMITED, (Fault("rebuilt", 60.0, 0),)
    ),
    "a lock's key on another lease": World((Spoiler(moves=True),), SCAN, LIMITED),
    "a waiter's key on another lease, alone afterwards": World(
        (Spoiler(is_waiter=True, moves=True),),
        (RunSpec(8.5, window_s=12.0), RunSpec(70.5), *CHECKS[1:]),
        LIMITED,
        (Fault("ghost", 33.0),),
        kinds_stated=True,
        treats=True,
    ),
    "a lock above a held one": World((Nested(),), SCAN, LIMITED),
    "a lock above a plain key, which is deleted": World(
        (Nested(from_s=10.0, note_for_s=20.0),), SCAN, LIMITED
    ),
    "a session behind its own key": World((Nested(is_one_session=True),), SCAN, LIMITED),
    "a lock above a held one, taken while a leader is elected": World(
        (Nested(),), (RunSpec(2.5, 45.0),), (Limits(max_hold_s=20.0),), (Fault("leader", 3.6),)
    ),
    "a client whose waiters poll": World((Leak(layout=Layout.PYTHON, waiters=2),), CHECKS, LIMITED),
    "runs with other limits": World(
        (Leak(waiters=1),),
        (RunSpec(10.5, 45.0), RunSpec(90.5, limits=1), RunSpec(140.5, 12.0, limits=1), *CHECKS[2:]),
        (Limits(), Limits(max_hold_s=30.0)),
    ),
    "a key on ever new leases": World((Writer(what="fresh", every_s=2.0),), SCAN),
    "a key that leaves its leases behind": World(
        (
            Writer(what="beat", every_s=0.5, times=400, ttl_s=60, renewed=1.0),
            Leak(home=b"/l/1/", ttl_s=60),
        ),
        (RunSpec(120.5, window_s=45.0),),
    ),
    "a session of an hour": World((Leak(ttl_s=3600),), SCAN),
    "keys outside the lock on its lease": World((Leak(extra_keys=3),), CHECKS, LIMITED),
    "keys of leases that may not be read": World(
        (Leak(extra_keys=2),), CHECKS, LIMITED, keys_of_leases_denied=True
    ),
    "leases that are left to run out": World((Writer(what="short", every_s=0.2),), CHECKS),
    "a policy that treats, and a live registration": World(
        (Registrations(value="empty"), Registrations(home=b"/l/1/", value="uuid")),
        CHECKS,
        (Limits(max_hold_s=20.0),),
        treats=True,
    ),
    "a clock ten days behind after a boot": World(
        (Leak(),),
        (*CHECKS[:2], RunSpec(200.5, clock_s=-864_000.0, boot=1), RunSpec(260.5)),
        LIMITED,
    ),
    "a leak that a restart ends, and healthy workers after it": World(
        (Crash(after_s=30.0), Workers(from_s=50.0, job_s=1.0, rest_s=0.5)), RESCANS, SHORT_LIMIT
    ),
    "a leak that returns after a restart": World(
        (Crash(after_s=30.0), Workers(from_s=46.0, job_s=1.0), Leak(from_s=55.0)),
        RESCANS,
        SHORT_LIMIT,
    ),
    "waiters that are not kept alive": World(
        (Job(job_s=400.0), DeadQueue(from_s=2.0, count=70)), SCAN, (Limits(max_hold_s=900.0),)
    ),
    "two sessions that wait for each other": World((Deadlock(),), SCAN, LIMITED),
}
