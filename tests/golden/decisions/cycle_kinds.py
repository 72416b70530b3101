"""Deadlocks that a search can miss, each beside the nearest leak that a script must still free."""

from functools import partial

from tests.golden.decisions.scenes import LOCKS, OVER, TTL_S, Scene, scene

CYCLE_KINDS: dict[str, Scene] = {}
cycle_kind = partial(scene, OVER + LOCKS, into=CYCLE_KINDS)

LONG_TTL_S = 300
PLAIN_WAITERS = 200
WAITERS_WITH_LOCKS = 20


def hold_on_used_session(clients, ttl_s=TTL_S):
    """Let A hold /l/job on a session that has served another hold, so that no proof ends it."""
    session = clients.lock("/m/sync", clients.session(ttl_s))
    clients.cluster.delete(b"/m/sync/%x" % session)
    return clients.lock("/l/job", session)


def queue_plain_waiters(clients):
    for _ in range(PLAIN_WAITERS):
        clients.lock("/l/job", clients.session(60))


def queue_waiters_with_locks(clients):
    for number in range(WAITERS_WITH_LOCKS):
        clients.lock("/l/job", clients.lock(f"/m/order-{number}"))


def retry_across_prefixes(clients, first, *, ttl_s=TTL_S, every_s=2):
    """Let A and a new session, which holds the unscanned /m/mail, try each other's lock."""
    second = clients.lock("/m/mail", clients.session(ttl_s))
    for name, session in (("/m/mail", first), ("/l/job", second)):
        clients.repeat(every_s, partial(clients.try_lock, name, session, 0.01))
    clients.cluster.clock.advance(0.5)


@cycle_kind()
def retries_behind_plain_waiters(clients):
    """A holds /l/job, and retries the lock of a session that retries it behind 200 waiters."""
    holder = hold_on_used_session(clients)
    queue_plain_waiters(clients)
    retry_across_prefixes(clients, holder)


@cycle_kind()
def leak_with_plain_waiters(clients):
    """A has leaked /l/job, which has 200 waiters."""
    hold_on_used_session(clients)
    queue_plain_waiters(clients)


@cycle_kind()
def retries_behind_waiters_with_locks(clients):
    """A and V retry each other's locks. The 20 older waiters for A's each hold another lock."""
    holder = hold_on_used_session(clients)
    queue_waiters_with_locks(clients)
    retry_across_prefixes(clients, holder)


@cycle_kind()
def leak_with_waiters_with_locks(clients):
    """A has leaked /l/job. Its 20 waiters each hold another lock."""
    hold_on_used_session(clients)
    queue_waiters_with_locks(clients)


@cycle_kind()
def retries_with_long_ttl(clients):
    """A and B retry each other's locks. Their TTL is 5m, so no keepalive is due."""
    retry_across_prefixes(clients, hold_on_used_session(clients, LONG_TTL_S), ttl_s=LONG_TTL_S)


@cycle_kind()
def leak_with_long_ttl(clients):
    """A has leaked /l/job, and B retries it. Their TTL is 5m, so no keepalive is due."""
    hold_on_used_session(clients, LONG_TTL_S)
    clients.repeat(2, partial(clients.try_lock, "/l/job", clients.session(LONG_TTL_S), 0.01))


@cycle_kind()
def retries_with_long_pauses(clients):
    """A and B try each other's locks every 25s, which is longer than a scan of them takes."""
    retry_across_prefixes(clients, hold_on_used_session(clients), every_s=25)


@cycle_kind()
def retries_with_one_key_leader(clients):
    """A and B retry each other's locks. A's session also has the one-key leader /app/leader."""
    holder = hold_on_used_session(clients)
    clients.put("/app/leader", "web-1", holder)
    retry_across_prefixes(clients, holder)


@cycle_kind()
def leak_with_one_key_leader(clients):
    """A has leaked /l/job, and B waits. A's session also has the one-key leader /app/leader."""
    clients.put("/app/leader", "web-1", hold_on_used_session(clients))
    clients.lock("/l/job")


@cycle_kind()
def deadlock_outside_the_role(clients):
    """A and B wait for each other. The role may not read B's /m/mail, or list either lease."""
    first, second = clients.lock("/l/job"), clients.lock("/m/mail")
    clients.lock("/m/mail", first)
    clients.lock("/l/job", second)
    clients.cluster.unlisted_leases |= {first, second}
    clients.cluster.denied_prefixes.add(b"/m/mail/")


@cycle_kind()
def leak_with_unlisted_waiter(clients):
    """A has leaked /l/job. The role may list the keys of A, but not those of its waiter B."""
    hold_on_used_session(clients)
    clients.cluster.unlisted_leases.add(clients.lock("/l/job"))


@cycle_kind()
def leak_with_unlisted_holder(clients):
    """A has leaked /l/job. The role may list the keys of its waiter B, but not those of A."""
    clients.cluster.unlisted_leases.add(hold_on_used_session(clients))
    clients.lock("/l/job")
