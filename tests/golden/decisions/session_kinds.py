"""One scene for each kind of session, in which a script may end the session or only free a lock."""

from functools import partial

from tests.golden.decisions.scenes import (
    ACCEPT,
    HOUR_S,
    OVER,
    OWN_LIMIT,
    SCENES,
    Scene,
    deadlock,
    mutex_named_leader,
    python_value,
    scene,
)

SESSION_KINDS: dict[str, Scene] = {
    name: SCENES[name]
    for name in (
        *("leaked", "leaked_writer", "shared_earlier", "shared_with_job", "keys_not_listed"),
        *("election", "holder_waits", "waiter", "self_deadlock"),
        *("deadlock", "deadlock_of_retries_over_limit", "cycle_named_leak"),
        "cycle_on_used_sessions",
    )
}
session_kind = partial(scene, into=SESSION_KINDS)


@session_kind(OVER, name="/locks/job", key="/locks/job", prefix="/locks/")
def lease_per_hold(clients):
    """A python-etcd3 lock is kept alive past its limit. That client grants a lease per hold."""
    clients.put("/locks/job", python_value(), clients.session())


@session_kind(OVER)
def shared_in_another_directory(clients):
    """A Go mutex is leaked. Its session is shared: it held /m/mail, but has no other key now."""
    lease = clients.lock("/m/mail")
    clients.cluster.delete(b"/m/mail/%x" % lease)
    clients.lock("/l/job", lease)


@session_kind(OVER, name="/l/leader", key="/l/leader/A")
def leader_over_limit(clients):
    """A Go mutex with a leader's name is past the prefix's limit, and blocks B."""
    mutex_named_leader(clients)


@session_kind(OVER, is_scanned_first=True)
def holder_retries(clients):
    """A holds /l/job past its limit, and keeps retrying B's leaked /l/mail."""
    holder = clients.lock("/l/job")
    clients.lock("/l/mail")
    clients.repeat(5.01, partial(clients.try_lock, "/l/mail", holder, 5))


@session_kind(OVER, flags="--window 8s")
def young_deadlock(clients):
    """A and B wait for each other. A command's window ends before that has lasted for 30s."""
    deadlock(clients)


@session_kind(OVER + ACCEPT.format("leaked-lock"))
def accepted_leak_in_cycle(clients):
    """The config accepts that A has leaked /l/job. A and B wait for each other."""
    deadlock(clients)


def retry_with_pauses(clients):
    """Let A and B try each other's lock for 0.2s of every 2s, once a command has connected."""
    sessions = clients.lock("/l/job"), clients.lock("/l/mail")
    for name, session in zip(("/l/mail", "/l/job"), sessions, strict=True):
        retry = partial(clients.repeat, 2, partial(clients.try_lock, name, session, 0.2))
        clients.cluster.at(clients.cluster.now + 3.4, retry)
    return sessions


@session_kind(OVER)
def retries_with_pauses(clients):
    """A holds /l/job and B holds /l/mail, past their limits. They pause between two attempts."""
    retry_with_pauses(clients)


@session_kind(OVER)
def retries_on_registered_sessions(clients):
    """A and B retry each other's locks with pauses. Each session also has a registration."""
    for session in retry_with_pauses(clients):
        clients.put(f"/services/web-{clients.letters[session]}", "10.0.0.7:80", session)


@session_kind(OVER + OWN_LIMIT.format("/l/mail"))
def leak_after_old_attempts(clients):
    """A has leaked /l/job, and B runs /l/mail. Each tried the other's lock once, an hour ago."""
    first, second = clients.lock("/l/job"), clients.lock("/l/mail")
    clients.try_lock("/l/mail", first, 1)
    clients.try_lock("/l/job", second, 1)
    clients.cluster.clock.advance(HOUR_S)
