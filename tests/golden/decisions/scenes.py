"""Each kind of key and status that `revoke` can meet. A scene's docstring heads its record."""

import itertools
import string
import uuid
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from tests.support.fakes.cluster import FakeCluster

TTL_S = 6
HOUR_S = 3600
PADDED = 0x094DA2B1945DBC00
ORDINARY = 0x694DA2B1945DBC00
UNLEASED = "/l/job/694da2b194abc123"
OVER = 'max_hold = "3s"\n'
WITHIN = 'max_hold = "1h"\n'
LOCKS = 'kind = "lock"\n'
OWN_LIMIT = '[[lock]]\nname = "{}"\n' + WITHIN
ACCEPT = '[[accept]]\nlock = "/l/job"\nverdict = "{}"\nuntil = 2999-01-01\nreason = "x"'
THREE_LOCKS = ("/l/job", "/l/mail", "/l/sync")
ELSEWHERE = '[connection]\nendpoints = ["a:2379"]\n'


class Clients:
    """Writes keys as clients do. Leases are named A, B, C and so on, in the order of granting."""

    def __init__(self, cluster: FakeCluster) -> None:
        self.cluster = cluster
        self.letters: dict[int, str] = {}

    def session(self, ttl_s: int = TTL_S, base: int = ORDINARY, *, renews: bool = True) -> int:
        lease = self.cluster.grant(ttl_s, base + len(self.letters) + 1)
        self.letters[lease] = (string.ascii_uppercase + "Z" * 999)[len(self.letters)]
        if renews:
            self.cluster.renew_every(lease, ttl_s / 3)
        return lease

    def lock(self, name: str, lease: int | None = None) -> int:
        """Acquire a Go mutex or queue for it."""
        lease = lease or self.session()
        self.put(f"{name}/{lease:016x}", "", lease)
        return lease

    def put(self, key: str, value: str | bytes = "", lease: int = 0) -> None:
        self.cluster.put(key.encode(), value.encode() if isinstance(value, str) else value, lease)

    def repeat(self, every_s: float, action: Callable[[], object]) -> None:
        action()
        self.cluster.at(self.cluster.now + every_s, partial(self.repeat, every_s, action))

    def try_lock(self, name: str, lease: int, timeout_s: float) -> None:
        """Queue for a mutex, and give up. Once the session has ended, its Lock fails at once."""
        if lease not in self.cluster.lease_ids:
            return
        self.lock(name, lease)
        key = f"{name}/{lease:016x}".encode()
        self.cluster.at(self.cluster.now + timeout_s, partial(self.cluster.delete, key))

    def take_turns(self, keys: list[str], ttl_s: int, value: Callable[[], bytes] = bytes) -> None:
        """Hold each key for 0.3s in turn, on a lease that is then revoked."""
        turns = itertools.cycle(keys)

        def take() -> None:
            lease = self.cluster.grant(ttl_s)
            self.put(next(turns), value(), lease)
            self.cluster.at(self.cluster.now + 0.3, partial(self.cluster.revoke, lease))

        self.repeat(1.0, take)


class Scene(NamedTuple):
    """A cluster, its config, and what a user would name in it."""

    start: Callable[[Clients], object]
    settings: str = ""
    """The rest of the config file, which begins inside the [[prefix]] table."""
    name: str = "/l/job"
    key: str = "/l/job/A"
    """The key for --lock-key. A, as its last segment, stands for that lease's ID."""
    prefix: str = "/l/"
    flags: str = ""
    is_scanned_first: bool = False
    """Whether a scan of the prefix comes before each command."""
    top: str = ""
    """The top-level keys of the config file."""


SCENES: dict[str, Scene] = {}
SESSION_SCENES: dict[str, Scene] = {}


def scene(settings: str = "", into: dict[str, Scene] = SCENES, **fields: str):
    def register(start):
        into[start.__name__] = Scene(start, settings, **fields)
        return start

    return register


def hold_with_waiter(clients):
    return clients.lock("/l/job"), clients.lock("/l/job")


def python_value():
    return uuid.uuid1(node=1, clock_seq=1).bytes


@scene(OVER)
def leaked(clients):
    """A Go mutex is kept alive past its limit. B waits for it."""
    hold_with_waiter(clients)


@scene()
def blocking(clients):
    """A Go mutex without a limit is kept alive. B waits for it."""
    hold_with_waiter(clients)


@scene()
def suspect(clients):
    """A Go mutex without a limit is kept alive. It was first seen seconds ago, and nobody waits."""
    clients.lock("/l/job")


@scene(WITHIN)
def blocking_within_limit(clients):
    """A Go mutex blocks B, but is not known to be over its limit of 1h."""
    hold_with_waiter(clients)


@scene(WITHIN)
def quiet_within_limit(clients):
    """A Go mutex has no waiter and no finding, and is not known to be over its limit of 1h."""
    clients.lock("/l/job")


@scene(OVER, name="/l/job/B", key="/l/job/B")
def waiter(clients):
    """The user names the key of B, which waits behind the leaked holder A."""
    hold_with_waiter(clients)


@scene(OVER, name=UNLEASED, key=UNLEASED)
def waiter_without_lease(clients):
    """The user names a waiter's key that has no lease (status no-lease). The holder A is leaked."""
    clients.lock("/l/job")
    clients.put(UNLEASED)


@scene(key=UNLEASED)
def holder_without_lease(clients):
    """A Go mutex is held by a key without a lease (status no-lease). A waits for it."""
    clients.put(UNLEASED)
    clients.lock("/l/job")


@scene(key="/l/job/config")
def blocked_by_data(clients):
    """A data key under a Go mutex's name holds it, and blocks A."""
    clients.put("/l/job/config", "retries=3")
    clients.lock("/l/job")


@scene(OVER)
def election(clients):
    """A Go election has the leader A and the candidate B."""
    for name in ("web-1", "web-2"):
        lease = clients.session()
        clients.put(f"/l/job/{lease:x}", name, lease)


@scene(name="/l/leader", key="/l/leader/A")
def mutex_named_leader(clients):
    """A Go mutex with a leader's name and no limit blocks B."""
    clients.lock("/l/leader")
    clients.lock("/l/leader")


@scene(OVER, name="/l/pg/leader", key="/l/pg/leader")
def product_leader(clients):
    """Patroni's leader key and member key are on the lease A."""
    lease = clients.session()
    clients.put("/l/pg/members/node-a", '{"conn_url": "x", "api_url": "y"}', lease)
    clients.put("/l/pg/leader", "node-a", lease)


@scene('kind = "registration"\n', name="/l/web-1", key="/l/web-1")
def declared_registration(clients):
    """A leased key is configured as a registration."""
    clients.put("/l/web-1", "up", clients.session())


@scene(OVER, key="/l/job")
def unknown_key(clients):
    """A key of unknown kind is kept alive for longer than the prefix's limit."""
    clients.put("/l/job", "worker-1", clients.session())


@scene(OVER, key="/l/job")
def plain_data(clients):
    """A key has a value and no lease."""
    clients.put("/l/job", "retries=3")


@scene(OVER + LOCKS, key="/l/job")
def declared_key(clients):
    """A single key, configured as a lock, is kept alive past its limit."""
    clients.put("/l/job", "worker-1", clients.session())


@scene(OVER + LOCKS, key="/l/job")
def declared_key_overwritten(clients):
    """A single key, configured as a lock, is past its limit. B overwrote A's value and lease."""
    clients.put("/l/job", "worker-1", clients.session())
    clients.put("/l/job", "worker-2", clients.session())


@scene(OVER + LOCKS, name="/l/job", key="/l/job")
def data_beside_its_lock(clients):
    """The leased key /l/job (A) counts as a lock, and so does the mutex /l/job (B). Both leak."""
    clients.put("/l/job", "state", clients.session())
    clients.lock("/l/job")


@scene(OVER, name="/l/lock/job", key="/l/lock/job")
def lock_by_name(clients):
    """A single key is a lock only by its name, and is kept alive past its limit."""
    clients.put("/l/lock/job", "worker-1", clients.session())


@scene(name="/l/lock/job", key="/l/lock/job")
def lock_by_name_without_limit(clients):
    """A single key is a lock only by its name, and is kept alive. It has no limit."""
    clients.put("/l/lock/job", "worker-1", clients.session())


@scene(key="/l/job", is_scanned_first=True)
def lock_by_short_holds(clients):
    """A key of unknown kind is kept alive, while similar keys are each held for 0.3s."""
    clients.put("/l/job", "", clients.session())
    clients.take_turns(["/l/mail", "/l/sync"], TTL_S)


@scene(OVER, name="/l/rw", key="/l/rw/write/1763942400000000000")
def read_write_mutex(clients):
    """A writer of Go's RWMutex is kept alive past its limit."""
    clients.put("/l/rw/write/1763942400000000000", "", clients.session())


@scene(OVER + LOCKS, name="/l/q/5f3a9c2e7b1d", key="/l/q/5f3a9c2e7b1d")
def hand_made_queue(clients):
    """Two keys with random names are configured as locks. B, which is named, may wait for A."""
    for name in ("9a41be07c3d2", "5f3a9c2e7b1d"):
        clients.put(f"/l/q/{name}", "worker", clients.session())


@scene(LOCKS, name="/l/q/5f3a9c2e7b1d", key="/l/q/5f3a9c2e7b1d")
def hand_made_queue_without_limit(clients):
    """Two suspect keys with random names are configured as locks. B, the named one, may wait."""
    hand_made_queue(clients)


@scene(OVER)
def padded_mutex(clients):
    """A mutex with zero-padded lease IDs, whose kind is a guess, is past its limit. B waits."""
    for _ in range(2):
        clients.lock("/l/job", clients.session(base=PADDED))


@scene()
def padded_mutex_without_limit(clients):
    """A mutex with zero-padded lease IDs, whose kind is a guess, has no limit. It blocks B."""
    padded_mutex(clients)


@scene(OVER + LOCKS)
def declared_padded_mutex(clients):
    """A mutex with zero-padded lease IDs is configured as a lock, and past its limit. B waits."""
    padded_mutex(clients)


@scene(OVER + LOCKS + '[[lock]]\npattern = "/l/job/*"\n' + WITHIN, name="/l/job/A")
def padded_keys_with_own_limit(clients):
    """A [[lock]] gives two zero-padded keys a limit of 1h. The prefix's limit has passed."""
    padded_mutex(clients)


@scene(OVER, name="/locks/job", key="/locks/job", prefix="/locks/")
def unrenewed_over_limit(clients):
    """A python-etcd3 lock with a TTL of 1h has no keepalive, and is past its limit (leaked)."""
    clients.put("/locks/job", python_value(), clients.session(HOUR_S, renews=False))


@scene(name="/locks/job", key="/locks/job", prefix="/locks/")
def unrenewed_beside_short_holds(clients):
    """A python-etcd3 lock has no keepalive and no limit. Similar locks are held for 0.3s."""
    clients.put("/locks/job", python_value(), clients.session(600, renews=False))
    clients.take_turns(["/locks/mail", "/locks/sync"], 600, python_value)


@scene(flags="--window 5s")
def long_ttl(clients):
    """A Go mutex has a TTL of 1h, no limit, and no keepalive so far (status long-ttl)."""
    clients.lock("/l/job", clients.session(HOUR_S))


@scene(OVER, flags="--window 30s")
def crashed_holder(clients):
    """The keepalives of a Go mutex have stopped, so it will expire. B waits for it."""
    clients.lock("/l/job", clients.session(300, renews=False))
    clients.cluster.clock.advance(150)
    clients.lock("/l/job")


@scene(OVER, flags="--window 9s")
def new_holder(clients):
    """The named hold of A ends while the command runs, and B acquires the lock."""
    holder, _ = hold_with_waiter(clients)
    clients.cluster.at(clients.cluster.now + 1.5, partial(clients.cluster.revoke, holder))


@scene('suspect_after = "3s"\n', key="/l/job/B", flags="--window 20s")
def new_holders_past_warning_age(clients):
    """B and E follow releases, and outlast suspect_after while the command samples C."""
    cluster = clients.cluster
    holder, _ = hold_with_waiter(clients)
    clients.lock("/l/slow", clients.session(3 * TTL_S))
    cluster.at(cluster.now + 1.5, partial(cluster.revoke, holder))
    # B follows A on the same lock. E follows a hold of 4s by D, on another lock of its family.
    cluster.at(cluster.now + 0.5, partial(clients.try_lock, "/l/order/1", clients.session(), 4.0))
    cluster.at(cluster.now + 5.0, partial(clients.lock, "/l/order/2", clients.session()))


@scene(OVER + ACCEPT.format("leaked-lock"))
def accepted(clients):
    """A Go mutex is leaked, but the config accepts that finding."""
    clients.lock("/l/job")


@scene(OVER + '[[lock]]\nname = "/l/Job"\nkind = "election"\n')
def nearly_declared(clients):
    """A Go mutex is leaked. A [[lock]] that declares a leader misses it by one letter."""
    clients.lock("/l/job")


@scene(OVER + ELSEWHERE, flags="--endpoints b:2379")
def limit_from_another_config(clients):
    """A Go mutex is leaked only by the limit in an auto-discovered config for another address."""
    clients.lock("/l/job")


@scene(OVER + LOCKS + ELSEWHERE, key="/l/job", flags="--endpoints b:2379 --max-hold 3s")
def kind_from_another_config(clients):
    """A key is over --max-hold. Only an auto-discovered config for another address sets a kind."""
    clients.put("/l/job", "worker-1", clients.session())


@scene(
    '[clusters.a]\nendpoints = ["a:2379"]\n[[lock]]\ncluster = "a"\nname = "/l/job"\n' + WITHIN,
    flags="--endpoints b:2379 --max-hold 3s",
)
def allowed_in_another_cluster(clients):
    """A Go mutex is over --max-hold. The address may lead to a cluster that allows it 1h."""
    clients.lock("/l/job")


@scene('progress = "/progress/"\nmax_stall = "3s"\n' + WITHIN, is_scanned_first=True)
def stalled(clients):
    """The holder of a Go mutex is within its limit, but seems to make no progress (stalled)."""
    clients.put("/progress/job", "1")
    clients.lock("/l/job")


@scene(OVER)
def deadlock(clients):
    """A holds /l/job and B holds /l/mail, past their limits. Each waits for the other's lock."""
    first, second = clients.lock("/l/job"), clients.lock("/l/mail")
    clients.lock("/l/mail", first)
    clients.lock("/l/job", second)


def retry_each_other(clients):
    first, second = clients.lock("/l/job"), clients.lock("/l/mail")
    clients.repeat(5.01, partial(clients.try_lock, "/l/mail", first, 5))
    clients.repeat(5.01, partial(clients.try_lock, "/l/job", second, 5))


@scene()
def deadlock_of_retries(clients):
    """A holds /l/job and B holds /l/mail, without limits. Each retries the other's lock."""
    retry_each_other(clients)


@scene(OVER, is_scanned_first=True)
def deadlock_of_retries_over_limit(clients):
    """A holds /l/job and B holds /l/mail, past their limits. Each retries the other's lock."""
    retry_each_other(clients)


@scene(OVER, is_scanned_first=True)
def deadlock_with_one_retry(clients):
    """A holds /l/job and B holds /l/mail, past their limits. A's wait blocks, and B retries."""
    first, second = clients.lock("/l/job"), clients.lock("/l/mail")
    clients.lock("/l/mail", first)
    clients.repeat(5.01, partial(clients.try_lock, "/l/job", second, 5))


@scene()
def deadlock_of_three(clients):
    """A, B and C each hold a lock without a limit, and wait for the next one's."""
    sessions = [clients.lock(name) for name in THREE_LOCKS]
    for name, session in zip((*THREE_LOCKS[1:], THREE_LOCKS[0]), sessions, strict=True):
        clients.lock(name, session)


@scene(OVER + ACCEPT.format("deadlock"))
def deadlock_accepted(clients):
    """A and B are deadlocked past their limits, but the config accepts the deadlock."""
    deadlock(clients)


@scene(OVER)
def self_deadlock(clients):
    """A holds /l/job/part past its limit, and waits behind that key for /l/job."""
    clients.lock("/l/job", clients.lock("/l/job/part"))


def serve_requests(clients, names, wait):
    """Let one replica hold each lock, and give it a request for each of the others."""
    sessions = [clients.lock(name) for name in names]
    for (_, session), (name, _) in itertools.permutations(zip(names, sessions, strict=True), 2):
        wait(name, session)
    return sessions


def campaign(clients, sessions):
    for session in sessions:
        clients.put(f"/election/{session:x}", f"web-{clients.letters[session]}", session)


@scene(OVER + OWN_LIMIT.format("/l/job"))
def cycle_named_job(clients):
    """A runs /l/job within its own limit, and B has leaked /l/mail. Their requests block."""
    serve_requests(clients, THREE_LOCKS[:2], clients.lock)


@scene(OVER + OWN_LIMIT.format("/l/mail"))
def cycle_named_leak(clients):
    """A has leaked /l/job, and B runs /l/mail within its own limit. Both are in an election."""
    campaign(clients, serve_requests(clients, THREE_LOCKS[:2], clients.lock))


@scene(WITHIN)
def cycle_on_used_sessions(clients):
    """A and B wait for each other, within the prefix's limit. Both held /l/sync before."""
    first, second = clients.session(), clients.session()
    for name, session in (("/l/job", first), ("/l/mail", second)):
        clients.lock("/l/sync", session)
        clients.cluster.delete(b"/l/sync/%x" % session)
        clients.lock(name, session)
    clients.lock("/l/mail", first)
    clients.lock("/l/job", second)


@scene(OVER, name="/l/sync", key="/l/sync/C")
def cycle_of_three_leaks(clients):
    """A, B and C have each leaked a lock. Their requests block. The shortest ring lacks C."""
    serve_requests(clients, THREE_LOCKS, clients.lock)


@scene(OVER + OWN_LIMIT.format("/l/mail"), is_scanned_first=True)
def cycle_of_timeouts(clients):
    """A and C have leaked, and B's /l/mail is within its own limit. Their requests time out."""

    def retry(name, session):
        clients.repeat(5.01, partial(clients.try_lock, name, session, 5))

    campaign(clients, serve_requests(clients, THREE_LOCKS, retry))


@scene(OVER)
def holder_waits(clients):
    """A holds /l/job past its limit and blocks C. A itself is queued for B's leaked /l/mail."""
    holder = clients.lock("/l/job")
    clients.lock("/l/mail")
    clients.lock("/l/mail", holder)
    clients.lock("/l/job")


@scene('max_hold = "35s"\n[[lock]]\nname = "/l/mail"\n' + WITHIN)
def holder_polls_a_job(clients):
    """A holds /l/job past its limit. With TryLock it polls /l/mail, B's job within a limit."""
    holder = clients.lock("/l/job")
    clients.lock("/l/mail")
    clients.repeat(2, partial(clients.try_lock, "/l/mail", holder, 0.01))


def wait_for_reader(clients, ttl_s):
    encoded = "L2V0Y2QtbG9jay9qb2I"
    writer = clients.session(ttl_s)
    clients.lock(f"/go-etcd-lock-rw/readers/{encoded}", clients.session(ttl_s))
    clients.lock(f"/go-etcd-lock-rw/writer-intents/{encoded}", writer)
    clients.lock("/etcd-lock/job", writer)


WRITER = {"name": "/etcd-lock/job", "key": "/etcd-lock/job/A", "prefix": "/etcd-lock/"}


@scene(OVER, **WRITER)
def writer_waits_for_reader(clients):
    """A go-etcd-lock writer A is past its limit, but waits for the reader B. A has an intent."""
    wait_for_reader(clients, TTL_S)


@scene(flags="--window 5s", **WRITER)
def writer_with_long_ttl_waits_for_reader(clients):
    """A go-etcd-lock writer A with a TTL of 1h waits for the reader B. It has an intent key."""
    wait_for_reader(clients, HOUR_S)


@scene(OVER, **WRITER)
def leaked_writer(clients):
    """A go-etcd-lock writer is leaked. Its intent key is on its lease, outside the prefix."""
    intents = "/go-etcd-lock-rw/writer-intents/L2V0Y2QtbG9jay9qb2I"
    clients.lock("/etcd-lock/job", clients.lock(intents))


@scene(OVER)
def shared_with_registration(clients):
    """A Go mutex is leaked. Its session is shared: the lease also has a key outside the prefix."""
    clients.put("/services/web-1", "10.0.0.7:80", clients.lock("/l/job"))


@scene(OVER + OWN_LIMIT.format("/l/mail"))
def shared_with_job(clients):
    """A Go mutex is leaked. Its session is shared: it also holds /l/mail, within its limit."""
    clients.lock("/l/mail", clients.lock("/l/job"))


@scene(OVER)
def shared_earlier(clients):
    """A Go mutex is leaked. Its session is shared: it held another lock, but has no other key."""
    lease = clients.lock("/l/mail")
    clients.cluster.delete(b"/l/mail/%x" % lease)
    clients.lock("/l/job", lease)


@scene(OVER)
def lease_with_many_keys(clients):
    """A Go mutex is leaked. Its session is shared: it has 11 more keys outside the prefix."""
    lease = clients.lock("/l/job")
    for number in range(11):
        clients.put(f"/cache/{number}", "x", lease)


@scene(OVER)
def keys_not_listed(clients):
    """A Go mutex is leaked, but this etcd user may not list the keys on its lease."""
    clients.cluster.attached_keys_denied = True
    clients.lock("/l/job")


session_scene = partial(scene, into=SESSION_SCENES, flags="-p /l/ --window 20s --max 30")


@session_scene()
def idle_pool(clients):
    """A pool keeps three keyless sessions alive. There is no finding."""
    for _ in range(3):
        clients.session()


@session_scene(top='max_idle_session = "3s"\n')
def idle_past_limit(clients):
    """Three keyless sessions are kept alive for longer than max_idle_session (a session leak)."""
    idle_pool(clients)


@session_scene()
def growing_pool(clients):
    """A pool has the sessions A to C, and opens another every 2s (a likely session leak)."""
    clients.session()
    clients.session()
    clients.repeat(2, clients.session)


@session_scene()
def abandoned_sessions(clients):
    """A to C are idle sessions. Every 2s, a new one gives up on D's lock and stays open."""
    idle_pool(clients)
    clients.lock("/l/job")
    clients.repeat(2, lambda: clients.try_lock("/l/job", clients.session(), 1))


def lock_briefly(clients, name):
    """Let three sessions each hold a lock for 10ms of every 3s, so that samples find no key."""
    for number in range(3):
        attempt = partial(clients.try_lock, f"{name}{number}", clients.session(), 0.01)
        clients.cluster.at(clients.cluster.now + 1.77, partial(clients.repeat, 3, attempt))


@session_scene(top='max_idle_session = "3s"\n')
def sessions_lock_elsewhere(clients):
    """A to C briefly lock under /m/, outside the prefix. D to F are idle past max_idle_session."""
    lock_briefly(clients, "/m/job")
    idle_pool(clients)


@session_scene(top='max_idle_session = "3s"\n')
def sessions_lock_under_prefix(clients):
    """A to C briefly lock under the prefix. D to F are idle past max_idle_session."""
    lock_briefly(clients, "/l/job")
    idle_pool(clients)
