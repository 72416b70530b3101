"""Simulates well-known products that share one fake cluster."""

import base64
import json
from typing import Any

from lockdoctor.core.locks.leases import LeaseId
from tests.support.fakes.cluster import FakeCluster
from tests.support.paths import DATA

RECORDED = DATA / "product_keys.jsonl"

RHYTHMS = {
    "flannel": (86_400, 82_800.0),
    "milvus": (60, 20.0),
    "mooncake": (5, 1.5),
    "nvidia-dynamo": (10, 5.0),
    "openstack-tooz": (30, 10.0),
    "patroni": (30, 10.0),
}
"""Each product's lease TTL and keepalive interval, in seconds."""

VAULT = 0x694D7AEF9C2B3A01, 0x694D7AEF9C2B3A07
VITESS = 7587856116725004811
GO_ZERO = 7587856116725004821, 7587856116725004831
MINIO = 0x694D7AEF9C2B3A61


def recorded() -> list[dict[str, Any]]:
    """Return the keys recorded from real products."""
    return [json.loads(line) for line in RECORDED.read_text(encoding="utf-8").splitlines()]


def value(row: dict[str, Any]) -> bytes:
    """Return the value of a recorded key."""
    if "value_base64" in row:
        return base64.b64decode(row["value_base64"])
    text: str = row["value"]
    return text.encode()


def run_products(cluster: FakeCluster) -> None:
    """Start thirteen healthy products on a cluster."""
    for row in recorded():
        product = row["product"].rpartition("-")[0]
        if product.startswith("kubernetes"):
            _rewrite_periodically(cluster, row["key"].encode(), value(row))
        elif "lease" in row:
            lease = _session(cluster, int(row["lease"], 16), *RHYTHMS[product])
            cluster.put(row["key"].encode(), value(row), lease)
        else:
            cluster.put(row["key"].encode(), value(row))
    for number, text in zip(VAULT, (b"0e4ff2cc-6d3c-4f2b-8d1c-0123456789ab", b""), strict=True):
        cluster.put(b"/vault/core/lock/%x" % number, text, _session(cluster, number, 15, 5.0))
    cluster.put(b"/vault/core/keyring", b"\0\0\0\1\2\xa7\x10")
    cluster.put(b"traefik/http/routers/shop/rule", b"Host(`shop.example`)")
    cluster.put(b"config/iam/format.json", b'{"version":1}')
    cluster.put(b"config/iam/sts/7KV9R/identity.json", b"{}", cluster.grant(3600, MINIO))
    cluster.put(b"/buckets/shop\0invoice.pdf", b"\x1a\x05\n\x03")
    cluster.put(b"/vitess/global/keyspaces/shop/Keyspace", b"\n")
    cluster.put(
        b"/vitess/global/elections/vtctld/locks/%d" % VITESS,
        b"vtctld-1:15999",
        _session(cluster, VITESS, 30, 10.0),
    )
    for number, address in zip(GO_ZERO, (b"10.0.0.7:8080", b"10.0.0.8:8080"), strict=True):
        cluster.put(b"shop.rpc/%d" % number, address, _session(cluster, number, 10, 3.0))


def _session(cluster: FakeCluster, number: int, ttl_s: int, every_s: float) -> LeaseId:
    """Return the kept-alive lease with this ID, granting it on first use."""
    if number not in cluster.lease_ids:
        cluster.renew_every(cluster.grant(ttl_s, number), every_s)
    return LeaseId(number)


def _rewrite_periodically(cluster: FakeCluster, key: bytes, text: bytes) -> None:
    """Rewrite a key every 10s with a new 15s lease, as the Kubernetes API server does."""

    def write() -> None:
        cluster.put(key, text, cluster.grant(15))
        cluster.at(cluster.now + 10, write)

    write()


def a_kubernetes_lease(holder: bytes, renewed_at: int) -> bytes:
    """Return a Lease object of 15s in the protobuf encoding that the API server stores."""
    spec = _field(1, holder) + _field(2, 15) + _field(4, _field(1, renewed_at) + _field(2, 0))
    lease = _field(1, _field(1, b"kube-scheduler")) + _field(2, spec + _field(5, 3))
    type_meta = _field(1, b"coordination.k8s.io/v1") + _field(2, b"Lease")
    return b"k8s\0" + _field(1, type_meta) + _field(2, lease) + _field(3, b"") + _field(4, b"")


def _field(number: int, content: bytes | int) -> bytes:
    if isinstance(content, int):
        return _varint(number << 3) + _varint(content)
    return _varint(number << 3 | 2) + _varint(len(content)) + content


def _varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + _varint(number >> 7)
