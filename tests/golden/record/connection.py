"""The connection of the recorded commands: every endpoint but one is the fake cluster."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from lockdoctor.errors import ClusterUnreachableError
from tests.support.fakes.cluster import FakeClock, FakeCluster

AWAY = "10.0.9.9:2379"
"""The endpoint that does not answer."""
CONNECT_S = 1.0
TOLD = (
    *("cluster_id", "member_id", "leader_id", "raft_term", "version"),
    *("asked_at", "answered_at"),
)
"""What `selfcheck` reads of a member's status."""


def connection_to(cluster: FakeCluster, clock: FakeClock) -> type:
    """Return a class that stands in for Connection."""

    class FakeConnection:
        def __init__(self, settings: Any, _: object) -> None:
            self.endpoints, self.identity = settings.endpoints, settings.identity
            self.silent: dict[str, None] = {}

        async def open(self) -> None:
            clock.advance(CONNECT_S)
            if self.endpoints[0] == AWAY:
                raise ClusterUnreachableError(f"Cannot reach etcd: {AWAY}: no answer.")
            self.identity.require(cluster.cluster_id, self.endpoints[0])

        async def close(self) -> None:
            """Have nothing to close."""

        async def status_of_all(self) -> list[tuple[Any, Any]]:
            """Answer `selfcheck`, which also looks for HTTP at the address: port 0 has none."""
            status = await cluster.status()
            told = {name: getattr(status, name) for name in TOLD}
            found = SimpleNamespace(**told, is_learner=False)
            where = {"host": "127.0.0.1", "port": 0, "uses_tls": False}
            return [
                (SimpleNamespace(text=each, **where), "no answer" if each == AWAY else found)
                for each in self.endpoints
            ]

        async def call(self, _method: object, request: Any, *_: object) -> Any:
            """Answer the one Range of `selfcheck`."""
            keys = (await cluster.keys(request.key)).keys
            found = [SimpleNamespace(lease=key.lease_id) for key in keys]
            return SimpleNamespace(message=SimpleNamespace(kvs=found))

    return FakeConnection
