"""Loss of quorum is reported differently from an unreachable cluster."""

import pytest

from lockdoctor.errors import ClusterUnreachableError
from tests.support.etcd.connections import connected
from tests.support.etcd.servers import EtcdServers
from tests.support.eventually import run
from tests.support.lock_clients import eventually

pytestmark = pytest.mark.etcd


def connect_error(*endpoints):
    async def scenario():
        async with connected(*endpoints):
            return ""

    try:
        return run(scenario())
    except ClusterUnreachableError as error:
        return str(error)


def test_two_of_three_members_down_is_reported_as_no_quorum(etcd_binary, tmp_path):
    with EtcdServers(tmp_path, binary=etcd_binary) as servers:
        survivor, *others = servers.members
        for member in others:
            member.kill()
        eventually(lambda: "no leader" in connect_error(survivor.endpoint), within_s=30)

        for endpoints in (servers.endpoints, [survivor.endpoint]):
            message = connect_error(*endpoints)
            assert message.startswith("The etcd cluster has no quorum")
            assert "--endpoints" not in message
        assert connect_error(others[0].endpoint).startswith("Cannot reach etcd")
