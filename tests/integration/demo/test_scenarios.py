"""The keys and leases that the demo's scenarios create in a real etcd."""

from collections.abc import Iterator
from contextlib import closing
from functools import partial
from typing import NamedTuple

import pytest

from lockdoctor.commands.demo.clients import LockClient
from lockdoctor.commands.demo.scenarios import (
    LeakyService,
    run_workloads,
    start_election,
    start_worker,
)
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import eventually

pytestmark = pytest.mark.etcd


class Key(NamedTuple):
    """A key as stored in etcd."""

    key: bytes
    value: bytes
    lease_id: int


@pytest.fixture
def client(etcd: EtcdServer) -> Iterator[LockClient]:
    """A lock client that is closed after the test."""
    with closing(LockClient(etcd.address)) as lock_client:
        yield lock_client


@pytest.fixture
def service(etcd: EtcdServer, prefix: bytes) -> Iterator[LeakyService]:
    """The demo service before its first request."""
    with closing(LeakyService(etcd.address, prefix)) as demo_service:
        yield demo_service


def queue(client: LockClient, name: bytes) -> list[Key]:
    """Return the keys under a lock's name, oldest first."""
    entries = client.etcd.get_prefix(name, sort_order="ascend", sort_target="create")
    return [Key(key.key, value, key.lease_id) for value, key in entries]


def renewed_leases(client: LockClient) -> set[int]:
    """Return the IDs of the leases that the client keeps alive."""
    return {session.lease_id for session in list(client.sessions)}


def revision(client: LockClient) -> int:
    """Return the cluster's current revision."""
    return int(client.etcd.get_response("nothing").header.revision)


def test_first_request_leaks_the_lock_and_later_ones_leak_sessions(
    client: LockClient, service: LeakyService, prefix: bytes
) -> None:
    service.leak_lock()
    [holder] = queue(client, prefix)

    service.serve_requests()

    seen: set[Key] = set()

    def left_the_queue() -> set[Key]:
        now = queue(client, prefix)
        seen.update(now)
        return seen - set(now)

    gave_up, *_ = eventually(left_the_queue, within_s=30)
    assert queue(client, prefix)[0] == holder
    eventually(lambda: client.etcd.get_lease_info(gave_up.lease_id).TTL >= 4, within_s=20)


def test_fixed_service_revokes_the_leaked_lease_and_releases_the_lock(
    client: LockClient, service: LeakyService, prefix: bytes
) -> None:
    service.leak_lock()
    [leaked] = queue(client, prefix)
    before = revision(client)

    service.restart_fixed()

    assert client.etcd.get_lease_info(leaked.lease_id).TTL == -1
    eventually(lambda: revision(client) > before + 4 and not queue(client, prefix), within_s=30)


def test_healthy_worker_reacquires_the_lock_with_one_session(
    client: LockClient, prefix: bytes
) -> None:
    start_worker(client, prefix + b"invoices")
    create_revisions = set()

    def has_held_twice() -> bool:
        for _, key in client.etcd.get_prefix(prefix):
            create_revisions.add(key.create_revision)
        return len(create_revisions) > 1

    eventually(has_held_twice, within_s=30)

    eventually(lambda: not queue(client, prefix), within_s=20)
    assert len(renewed_leases(client)) == 1


def test_election_has_a_leader_and_a_candidate_in_order(client: LockClient, prefix: bytes) -> None:
    start_election(client, prefix + b"leader")

    assert [key.value for key in queue(client, prefix)] == [b"node-a", b"node-b"]
    assert {key.lease_id for key in queue(client, prefix)} == renewed_leases(client)


def test_running_demo_has_keys_for_the_stuck_and_the_healthy_locks(
    etcd: EtcdServer, client: LockClient, prefix: bytes
) -> None:
    with run_workloads(etcd.address, prefix) as service:
        service.serve_requests()
        for name in (b"/", b"invoices", b"leader"):
            eventually(partial(queue, client, prefix + name), within_s=20)
