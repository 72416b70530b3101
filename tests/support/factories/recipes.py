"""Writes the key layouts of well-known products to a real etcd."""

import itertools
import json
import threading
import time
import uuid
from types import TracebackType
from typing import Any, final

import lockdoctor.etcd.protos  # noqa: F401  # makes etcd3 load on today's protobuf

import etcd3  # isort: skip

TTL_S = 4
EVERY_S = 0.5
REWRITTEN_EVERY = 4
"""Keepalive rounds between two rewrites of the Kubernetes master lease."""
MASTERLEASE = b"registry/masterleases/10.0.0.7"


@final
class Layouts:
    """
    A context manager that writes every layout under a prefix and keeps its leases alive.

    The recipes in lockdoctor.core.locks cite the source of each layout.
    """

    def __init__(self, address: str, base: bytes) -> None:
        """Connect to etcd at `address`."""
        host, port = address.split(":")
        self._client: Any = etcd3.client(host=host, port=int(port), timeout=10)
        self._base = base
        self._leases: list[Any] = []
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._keep_alive, daemon=True)

    def __enter__(self) -> Layouts:
        """Write the keys and start the keepalives."""
        for write in (
            self._patroni,
            self._vault,
            self._tidb,
            self._milvus,
            self._vitess,
            self._go_zero,
            self._node,
            self._rw_mutex,
            self._pulsar,
        ):
            write()
        self._write_masterlease()
        self._thread.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """Stop the keepalives and delete the keys."""
        self._ended.set()
        self._thread.join()
        self._client.delete_prefix(self._base)
        self._client.close()

    def _patroni(self) -> None:
        """The leader and its member key share a lease; the cluster's settings have none."""
        leader, replica = self._lease(), self._lease()
        fields = {"conn_url": "postgres://a:5432/postgres", "api_url": "http://a:8008/patroni"}
        self._put(b"service/pg/leader", b"node-a", leader)
        self._put(b"service/pg/members/node-a", _json(fields | {"role": "master"}), leader)
        self._put(b"service/pg/members/node-b", _json(fields | {"role": "replica"}), replica)
        for name, value in ((b"config", b'{"ttl": 30}'), (b"initialize", b"73"), (b"history", b"")):
            self._put(b"service/pg/" + name, value, None)

    def _vault(self) -> None:
        """The active node rewrites its lock key with its ID; a standby waits."""
        active, standby = self._lease(), self._lease()
        for value in (b"", str(uuid.uuid4()).encode()):
            self._put(b"vault/core/lock/%x" % active.id, value, active)
        self._put(b"vault/core/lock/%x" % standby.id, b"", standby)

    def _tidb(self) -> None:
        """An election for the DDL owner, and a server's registration."""
        server = str(uuid.uuid4()).encode()
        for lease in (self._lease(), self._lease()):
            self._put(b"tidb/ddl/fg/owner/%x" % lease.id, str(uuid.uuid4()).encode(), lease)
        info = _json({"ddl_id": server.decode(), "ip": "10.0.0.7", "listening_port": 4000})
        self._put(b"tidb/server/info/" + server, info, self._lease())
        self._put(b"topology/tidb/10.0.0.7:4000/ttl", b"1763942400", self._lease())

    def _milvus(self) -> None:
        """Session keys whose values contain their own lease ID."""
        for role in (b"rootcoord", b"proxy-3"):
            lease = self._lease()
            fields = {"ServerID": 3, "HostName": "milvus-0", "LeaseID": lease.id}
            self._put(b"by-dev/meta/session/" + role, _json(fields), lease)

    def _vitess(self) -> None:
        """Lock directories whose keys end in the decimal lease ID."""
        for directory in (b"vt/elections/vtctld", b"vt/keyspaces/main"):
            for host in ("vtctld-0", "vtctld-1"):
                lease = self._lease()
                fields = _json({"Action": "PlannedReparentShard", "HostName": host})
                self._put(b"%s/locks/%d" % (directory, lease.id), fields, lease)

    def _go_zero(self) -> None:
        """A service address in a key that ends in the decimal lease ID."""
        lease = self._lease()
        self._put(b"orders.rpc/%d" % lease.id, b"10.0.0.7:8080", lease)

    def _node(self) -> None:
        """Election candidates whose keys end in the decimal lease ID."""
        for host in (b"host-1", b"host-2"):
            lease = self._lease()
            self._put(b"app:election/cron/%d" % lease.id, host, lease)

    def _rw_mutex(self) -> None:
        """Two readers, and a writer that waits for them."""
        for role in (b"read", b"read", b"write"):
            self._put(b"rw/%s/%d" % (role, time.time_ns()), b"", self._lease())

    def _pulsar(self) -> None:
        """All of a broker's registrations on one lease."""
        broker = self._lease()
        for number in range(12):
            self._put(b"namespace/public/default/%d" % number, b'{"nativeUrl": "x"}', broker)

    def _write_masterlease(self) -> None:
        """Kubernetes never renews this lease: it grants a new one and rewrites the key."""
        self._put(MASTERLEASE, b"k8s\x00\n\x0f\n\x02v1\x12\tEndpoints", self._client.lease(TTL_S))

    def _lease(self) -> Any:
        lease = self._client.lease(TTL_S)
        self._leases.append(lease)
        return lease

    def _put(self, key: bytes, value: bytes, lease: Any) -> None:
        self._client.put(self._base + key, value, lease=lease)

    def _keep_alive(self) -> None:
        for iteration in itertools.count(1):
            if self._ended.wait(EVERY_S):
                return
            for lease in self._leases:
                lease.refresh()
            if not iteration % REWRITTEN_EVERY:
                self._write_masterlease()


def _json(fields: dict[str, Any]) -> bytes:
    return json.dumps(fields).encode()
