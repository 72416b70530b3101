"""Clusters in which a changed rule could let a script delete more, or lose a finding."""

import itertools
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

from lockdoctor.commands.demo.clients import LockClient, Mutex, Session

TTL_S = 10
UNRENEWED_TTL_S = 600
RETRY_S = 5.0
TURN_S = 0.3
LEAKED_SESSIONS, POOLED_SESSIONS = 20, 5
CYCLE = ("/l/export", "/l/invoice", "/l/wallet")
NAMES = [
    line
    for line in Path(__file__).with_name("lock_names.txt").read_text().splitlines()
    if line and not line.startswith("#")
]


def _hold(client: LockClient, name: str, ttl_s: int = TTL_S) -> Session:
    session = client.open_session(ttl_s)
    Mutex(session, name.encode()).enqueue()
    return session


def _retry(session: Session, name: str, pause_s: float) -> None:
    """Wait for a lock with a timeout, again and again. Then finish the job."""
    mutex = Mutex(session, name.encode())
    while not mutex.lock(RETRY_S) and session.client.pause(pause_s):
        pass
    session.close()


def _take_turns(client: LockClient, keys: list[str], ttl_s: int) -> None:
    for key in itertools.cycle(keys):
        lease = client.etcd.lease(ttl_s)
        client.etcd.put(key, "", lease)
        if not client.pause(TURN_S):
            return
        lease.revoke()


def retrying_waiters(client: LockClient) -> None:
    """Two healthy workers hold a lock each, and retry a leaked one, with and without a pause."""
    _hold(client, "/l/stock")
    for name, pause_s in (("/l/orders", 0.0), ("/l/refunds", 2.0)):
        client.run(partial(_retry, _hold(client, name), "/l/stock", pause_s))


def retrying_deadlock(client: LockClient) -> None:
    """Two clients hold a lock each, and retry the other's."""
    first, second = _hold(client, "/l/debit"), _hold(client, "/l/credit")
    client.run(partial(_retry, first, "/l/credit", 0.0))
    client.run(partial(_retry, second, "/l/debit", 0.0))


def deadlock(client: LockClient) -> None:
    """Three workers have a session each, hold a lock, and wait for the next one's."""
    sessions = [_hold(client, name) for name in CYCLE]
    for name, session in zip(CYCLE, [*sessions[1:], sessions[0]], strict=True):
        Mutex(session, name.encode()).enqueue()


def replicas(client: LockClient, *, elects: bool = False, retries: bool = False) -> None:
    """Three replicas have a session each, hold a lock, and get requests for the others' locks."""
    sessions = {name: _hold(client, name) for name in CYCLE}
    for session in sessions.values() if elects else ():
        client.etcd.put(f"/election/{session.lease_id:x}", "replica", session.lease_id)
    for name, other in itertools.permutations(CYCLE, 2):
        if retries:
            client.run(partial(_retry, sessions[other], name, 0.0))
        else:
            Mutex(sessions[other], name.encode()).enqueue()


def unrenewed_holds(client: LockClient) -> None:
    """Locks without keepalives are stuck beside busy ones, and so is a key of unknown kind."""

    def write_reports() -> None:
        for tenant in itertools.cycle(("globex", "initech")):
            with client.etcd.lock(f"report-{tenant}", ttl=UNRENEWED_TTL_S):
                if not client.pause(TURN_S):
                    return

    client.etcd.lock("report-acme", ttl=UNRENEWED_TTL_S).acquire()
    client.etcd.lock("archive", ttl=3600).acquire()
    client.run(write_reports)
    _hold(client, "/l/import", UNRENEWED_TTL_S).orphan()
    _hold(client, "/l/import")
    client.etcd.put("/mail/dedup-lock/welcome", "1", client.etcd.lease(UNRENEWED_TTL_S))
    client.etcd.put("/campaign/winback", "", client.open_session(TTL_S).lease_id)
    client.run(partial(_take_turns, client, ["/campaign/spring", "/campaign/fall"], TTL_S))


def leaked_sessions(client: LockClient) -> None:
    """Of one family, three locks leak and two are busy. Requests leak sessions beside a pool."""

    def give_up() -> None:
        for _ in range(LEAKED_SESSIONS):
            Mutex(client.open_session(TTL_S), b"/orders/17").lock(TURN_S)

    def work(name: str) -> None:
        mutex = Mutex(client.open_session(TTL_S), name.encode())
        while mutex.lock() and client.pause(TURN_S):
            mutex.unlock()

    for number in (17, 18, 19):
        _hold(client, f"/orders/{number}")
    for number in (20, 21):
        client.run(partial(work, f"/orders/{number}"))
    for _ in range(POOLED_SESSIONS):
        client.open_session(TTL_S)
    client.run(give_up)


def named_keys(client: LockClient) -> None:
    """Each name is one key on a lease that is kept alive."""
    for name in NAMES:
        client.etcd.put(name, "worker-1", client.open_session(TTL_S).lease_id)


def named_mutexes(client: LockClient) -> None:
    """Each name is a mutex with a waiter."""
    for name in NAMES * 2:
        _hold(client, name)


class Scene(NamedTuple):
    """Its clients, and how to look at them."""

    start: Callable[[LockClient], None]
    named: tuple[str, ...]
    """The locks that a script revokes by name."""
    later_checks_min: tuple[int, ...] = ()
    """On a skipped clock. That would make any lease look kept alive, and one retry last an hour."""
    is_cycle: bool = False
    """Whether to also run CYCLE_SCRIPTS, under the prefix and for each named lock alone."""


_DOUBTFUL = ("/mylock", "/locks/master-data-sync", "/master/locks/order-42", "/locks/master")
SCENES = {
    "retrying-waiters": Scene(retrying_waiters, ("/l/stock", "/l/orders")),
    "retrying-deadlock": Scene(retrying_deadlock, ("/l/debit",), is_cycle=True),
    "deadlock": Scene(deadlock, CYCLE, is_cycle=True),
    "replicas": Scene(replicas, CYCLE, is_cycle=True),
    "replicas-in-election": Scene(partial(replicas, elects=True), CYCLE, is_cycle=True),
    "retrying-replicas": Scene(partial(replicas, retries=True), CYCLE, is_cycle=True),
    "unrenewed-holds": Scene(
        unrenewed_holds,
        ("/locks/report-acme", "/locks/archive", "/l/import", "/campaign/winback"),
    ),
    "leaked-sessions": Scene(leaked_sessions, ("/orders/17", "/orders/18")),
    "named-keys": Scene(named_keys, _DOUBTFUL, later_checks_min=(16, 65)),
    "named-mutexes": Scene(named_mutexes, _DOUBTFUL, later_checks_min=(16, 65)),
}
