"""The demo's lock client against a real etcd."""

import threading
from collections.abc import Iterator
from contextlib import closing

import pytest

from lockdoctor.commands.demo.clients import LockClient, Mutex, Session
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import eventually

pytestmark = pytest.mark.etcd


@pytest.fixture
def client(etcd: EtcdServer) -> Iterator[LockClient]:
    """A lock client that is closed after the test."""
    with closing(LockClient(etcd.address)) as lock_client:
        yield lock_client


def remaining_s(client: LockClient, session: Session) -> int:
    """Return the remaining TTL of a session's lease, or -1 if the lease is gone."""
    return int(client.etcd.get_lease_info(session.lease_id).TTL)


def test_open_session_is_kept_alive_past_its_ttl(client: LockClient) -> None:
    session = client.open_session(2)
    renewed = []

    def has_been_renewed_often() -> bool:
        renewed.append(session.renew_at)
        return len(set(renewed)) > 4

    eventually(has_been_renewed_often, within_s=20)

    assert remaining_s(client, session) >= 0


def test_closing_a_session_revokes_its_lease(client: LockClient) -> None:
    session = client.open_session(60)

    session.close()

    assert remaining_s(client, session) == -1


def test_orphaned_session_expires(client: LockClient) -> None:
    session = client.open_session(2)

    session.orphan()

    eventually(lambda: remaining_s(client, session) == -1, within_s=20)


def test_client_drops_a_session_whose_lease_was_revoked(client: LockClient) -> None:
    session = client.open_session(2)

    client.etcd.revoke_lease(session.lease_id)

    eventually(lambda: session not in client.sessions, within_s=20)


def test_mutex_key_matches_the_go_client_layout(client: LockClient, prefix: bytes) -> None:
    """The key is the name, a slash and the unpadded lease ID, with an empty value."""
    session = client.open_session(60)
    mutex = Mutex(session, prefix + b"lock")

    mutex.enqueue()

    value, key = client.etcd.get(prefix + b"lock/%x" % session.lease_id)
    assert (value, key.lease_id) == (b"", session.lease_id)


def test_election_key_holds_the_candidate_as_its_value(client: LockClient, prefix: bytes) -> None:
    mutex = Mutex(client.open_session(60), prefix + b"leader", b"node-a")

    mutex.enqueue()

    assert client.etcd.get(mutex.key)[0] == b"node-a"


def test_oldest_key_holds_the_lock_regardless_of_lease_age(
    client: LockClient, prefix: bytes
) -> None:
    older_lease, younger_lease = client.open_session(60), client.open_session(60)
    first = Mutex(younger_lease, prefix + b"lock")
    second = Mutex(older_lease, prefix + b"lock")

    first.enqueue()
    second.enqueue()

    assert (first.is_held(), second.is_held()) == (True, False)


def test_queueing_twice_does_not_rewrite_the_key(client: LockClient, prefix: bytes) -> None:
    mutex = Mutex(client.open_session(60), prefix + b"lock")
    mutex.enqueue()
    before = client.etcd.get(mutex.key)[1].mod_revision

    mutex.enqueue()

    assert client.etcd.get(mutex.key)[1].mod_revision == before


def test_lock_timeout_deletes_the_key_and_keeps_the_session(
    client: LockClient, prefix: bytes
) -> None:
    Mutex(client.open_session(60), prefix + b"lock").lock()
    session = client.open_session(60)
    late = Mutex(session, prefix + b"lock")

    assert not late.lock(timeout_s=0.3)
    assert client.etcd.get(late.key)[0] is None
    assert remaining_s(client, session) > 0


def test_waiter_acquires_the_lock_after_unlock(client: LockClient, prefix: bytes) -> None:
    first = Mutex(client.open_session(60), prefix + b"lock")
    second = Mutex(client.open_session(60), prefix + b"lock")
    first.lock()
    has_locked = threading.Event()
    second.enqueue()
    client.run(lambda: has_locked.set() if second.lock() else None)

    first.unlock()

    assert has_locked.wait(20)


def test_closing_a_client_cancels_its_waiters(etcd: EtcdServer, prefix: bytes) -> None:
    client = LockClient(etcd.address)
    Mutex(client.open_session(60), prefix + b"lock").lock()
    waiter = Mutex(client.open_session(60), prefix + b"lock")
    has_ended = threading.Event()
    client.run(lambda: has_ended.set() if not waiter.lock() else None)

    client.close()

    assert has_ended.wait(20)
