"""Decoding the lease IDs that a real member grants."""

import time

import pytest

from lockdoctor.core.inference.lease_origin import LeaseOrigin, decode_lease_origin
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.servers import EtcdServer
from tests.support.eventually import run

pytestmark = pytest.mark.etcd


def test_lease_id_encodes_its_member_and_a_lower_bound_on_the_grant_time(etcd: EtcdServer) -> None:

    async def scenario() -> tuple[int, LeaseOrigin | None, float]:
        async with connected(etcd.endpoint) as cluster, writing(etcd.address) as writer:
            lease = await writer.grant(5)
            granted_at = time.time()
            members, status = await cluster.members(), await cluster.status()
            await writer.revoke(lease)
            return status.member_id, decode_lease_origin(lease, members, granted_at), granted_at

    member_id, lease_origin, granted_at = run(scenario())

    assert lease_origin is not None
    assert lease_origin.member_id == member_id
    assert lease_origin.not_before_at <= granted_at
    assert lease_origin.not_before_at > granted_at - 86_400
