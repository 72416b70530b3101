"""A member without a leader is reported differently from an unreachable cluster."""

import re
from contextlib import ExitStack

import pytest

from lockdoctor.errors import ClusterUnreachableError
from tests.support.etcd.connections import connected
from tests.support.etcd.relay import Relay
from tests.support.etcd.servers import EtcdServer, EtcdServers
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


def test_two_of_three_members_down_is_reported_as_no_leader(etcd_binary, tmp_path):
    with EtcdServers(tmp_path, binary=etcd_binary) as servers:
        survivor, *others = servers.members
        for member in others:
            member.kill()
        eventually(lambda: "no leader" in connect_error(survivor.endpoint), within_s=30)

        message = connect_error(*servers.endpoints)
        assert "Restart the members that are down" in message
        assert "endpoints" not in message  # all of them were tried
        assert connect_error(others[0].endpoint).startswith("Cannot reach etcd")


def test_member_that_is_cut_off_suggests_its_peers_which_have_a_leader(etcd_binary, tmp_path):
    with ExitStack() as stack:
        members, relays = [], []
        for name in "abc":
            relays.append(stack.enter_context(Relay("")))
            flags = ("--initial-advertise-peer-urls", f"http://{relays[-1].address}")
            members.append(EtcdServer(tmp_path / name, binary=etcd_binary, name=name, flags=flags))
            relays[-1].upstream = members[-1].peer_url.removeprefix("http://")
            stack.callback(members[-1].kill)
        peers = {
            member.name: f"http://{relay.address}"
            for member, relay in zip(members, relays, strict=True)
        }
        for member in members:
            member.start(wait=False, initial_cluster=peers)
        for member in members:
            member.wait_until_ready()

        def refuse_first_member(request):
            # The headers of a request between peers have the peer URLs of both.
            if relays[0].address.encode() in request:
                raise ConnectionResetError

        for relay in relays:
            relay.on_request = refuse_first_member
            relay.cut()
        alone, *others = (member.endpoint for member in members)
        eventually(lambda: "no leader" in connect_error(alone), within_s=30)

        message = connect_error(alone)

        assert "no quorum" not in message
        (suggested,) = re.findall(r"`--endpoints (\S+)`", message)
        assert sorted(suggested.split(",")) == sorted(others)
        eventually(lambda: not connect_error(*suggested.split(",")), within_s=30)
