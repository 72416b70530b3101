"""A fake Connection for recorded commands. Every endpoint but one leads to the fake cluster."""

from types import SimpleNamespace
from typing import Any

from lockdoctor.errors import ClusterUnreachableError
from tests.support.fakes.cluster import FakeClock, FakeCluster

AWAY = "10.0.9.9:2379"
"""The endpoint that does not answer."""
CONNECT_S = 1.0
STATUS_FIELDS = (
    *("cluster_id", "member_id", "leader_id", "raft_term", "version"),
    *("asked_at", "answered_at"),
)
"""The status fields that `selfcheck` reads."""


def connection_to(cluster: FakeCluster, clock: FakeClock) -> type:
    """Return a class that stands in for Connection."""

    class FakeConnection:
        def __init__(self, settings: Any, _: object) -> None:
            self.endpoints, self.identity = settings.endpoints, settings.identity
            self.unresponsive_endpoints: dict[str, None] = {}

        async def open(self) -> None:
            clock.advance(CONNECT_S)
            if self.endpoints[0] == AWAY:
                raise ClusterUnreachableError(f"Cannot reach etcd: {AWAY}: no answer.")
            self.identity.require(cluster.cluster_id, self.endpoints[0])

        async def close(self) -> None:
            """Do nothing."""

        async def read_all_statuses(self) -> list[tuple[Any, Any]]:
            """Respond to `selfcheck`. It also probes the address over HTTP, so use port 0."""
            status = await cluster.status()
            fields = {name: getattr(status, name) for name in STATUS_FIELDS}
            member_status = SimpleNamespace(**fields, is_learner=False)
            address = {"host": "127.0.0.1", "port": 0, "uses_tls": False}
            return [
                (
                    SimpleNamespace(text=endpoint, **address),
                    "no answer" if endpoint == AWAY else member_status,
                )
                for endpoint in self.endpoints
            ]

        async def read_range(self, request: Any, *_: object) -> Any:
            """Answer the one Range of `selfcheck`."""
            keys = (await cluster.keys(request.key)).keys
            kvs = [SimpleNamespace(lease=key.lease_id) for key in keys]
            return SimpleNamespace(message=SimpleNamespace(kvs=kvs))

    return FakeConnection
