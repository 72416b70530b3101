"""An example key for each built-in recipe, with the kind it should get."""

import base64
import json
import uuid
from typing import Any

from lockdoctor.core.locks.leases import NO_LEASE
from lockdoctor.core.locks.locks import Basis, Kind, KnownKind, LockKey
from tests.support.factories.reports import a_key

LEASE = 0x694D7AEF9C2B3A01

ELECTION = KnownKind(Kind.ELECTION, Basis.LAYOUT)

LOCK = KnownKind(Kind.LOCK, Basis.LAYOUT)

REGISTRATION = KnownKind(Kind.REGISTRATION, Basis.LAYOUT)

LIKELY = KnownKind(Kind.REGISTRATION, Basis.LIKELY)

DATA = KnownKind(Kind.DATA, Basis.LAYOUT)

UNKNOWN = KnownKind(Kind.UNKNOWN, Basis.UNKNOWN)


def a_json(**fields: Any) -> bytes:
    return json.dumps(fields).encode()


def key(name: str, value: bytes = b"", lease: int = LEASE) -> LockKey:
    return a_key(name.encode(), lease_id=lease, value=value)


KRATOS = a_json(id="7", name="user", version="1", metadata={}, endpoints=["grpc://10.0.0.7:9000"])

MICRO = a_json(name="greeter", version="latest", metadata={}, endpoints=[], nodes=[{"id": "g-1"}])

DUBBO = "dubbo%3A%2F%2F10.0.0.7%3A20880%2Forg.apache.DemoService%3Fapplication%3Ddemo"

SERVER = "0e4ff2cc-6d3c-4f2b-8d1c-0123456789ab"

MAGIC = b"k8s\x00\n\x0f\n\x02v1"

RANDOM = uuid.uuid4().bytes

EXAMPLES: dict[str, tuple[LockKey, KnownKind]] = {
    "dynamo": (
        key(f"v1/instances/llm/backend/generate/{LEASE:x}", a_json(transport={"nats_tcp": "a"})),
        REGISTRATION,
    ),
    "dynamo-other": (
        key(f"v1/mdc/llm/backend/generate/{LEASE:x}/adapter", a_json(type="Model")),
        REGISTRATION,
    ),
    "dynamo-record": (
        key(f"v1/future/llm/{LEASE:x}", a_json(type="Future", instance_id=LEASE)),
        REGISTRATION,
    ),
    "dynamo-card": (key(f"v1/mdc/llm/{LEASE:x}", a_json(display_name="qwen")), REGISTRATION),
    "sensu-backend": (key(f"/sensu.io/backends/{LEASE:x}", b"%x" % LEASE), REGISTRATION),
    "mayastor": (key(f"/openebs.io/mayastor/StoreLeaseLock/CoreAgent/{LEASE:x}"), ELECTION),
    "valkeyrie-leader": (
        key(f"traefik/leader___lock/{LEASE:x}"),
        KnownKind(Kind.ELECTION, Basis.LIKELY),
    ),
    "kubernetes-leader": (key("/registry/leases/kube-system/kube-scheduler", MAGIC, 0), DATA),
    "flannel-reservation": (
        key("/coreos.com/network/subnets/10.5.1.0-24", a_json(PublicIP="10.0.0.7"), NO_LEASE),
        DATA,
    ),
    "cilium-heartbeat": (key("cilium/.heartbeat", b"2026-12-24T10:00:00Z"), DATA),
    "cilium-mesh": (key("cilium/cache/nodes/v1/other/node-a", a_json(Name="node-a")), DATA),
    "teleport-nested": (key("/teleport.locks/A/b/c", base64.b64encode(RANDOM)), LOCK),
    "teleport-grouped": (key("/prod/teleport/.locks/A/b", base64.b64encode(RANDOM)), LOCK),
    "go-zero-unleased": (key("user.rpc/7", b"10.0.0.7:8080", NO_LEASE), REGISTRATION),
    "go-etcd-lock-reader": (
        key(f"/go-etcd-lock-rw/readers/L2V0Y2QtbG9jay9h/{LEASE:x}"),
        REGISTRATION,
    ),
    "readers": (key(f"/readers/report/{LEASE:x}"), LIKELY),
    "valkeyrie": (key(f"traefik/acme___lock/{LEASE:x}"), LOCK),
    "mutex": (key(f"/my-lock/orders/{LEASE:x}"), LOCK),
    "mutex-padded": (
        key(f"/jobs/orders/{LEASE >> 4:016x}", b"", LEASE >> 4),
        KnownKind(Kind.LOCK, Basis.LIKELY),
    ),
    "rw-mutex": (key("/rw/read/1763942400000000000"), LOCK),
    "vitess": (key(f"/vitess/global/keyspaces/main/locks/{LEASE}", b"{}"), LOCK),
    "vitess-named": (
        key(f"/vitess/global/internal/named_locks/wf/locks/{LEASE}", b"{}"),
        LOCK,
    ),
    "vitess-named-grouped": (
        key(f"/vitess/global/internal/named_locks/shop/wf/locks/{LEASE}", b"{}"),
        LOCK,
    ),
    "vitess-election": (key(f"/vitess/global/elections/vtctld/locks/{LEASE}", b"{}"), ELECTION),
    "node-election": (key(f"app:election/cron/{LEASE}", b"host-1"), ELECTION),
    "vault-lock": (key(f"/vault/core/lock/{LEASE:x}", str(uuid.uuid4()).encode()), ELECTION),
    "tidb-owner": (key(f"/tidb/ddl/fg/owner/{LEASE:x}", str(uuid.uuid4()).encode()), ELECTION),
    "vault-lock-unleased": (
        key(f"/vault/core/lock/{LEASE:x}", str(uuid.uuid4()).encode(), NO_LEASE),
        ELECTION,
    ),
    "tidb-owner-unleased": (
        key(f"/tidb/ddl/fg/owner/{LEASE:x}", str(uuid.uuid4()).encode(), NO_LEASE),
        ELECTION,
    ),
    "pd-leader": (key("/pd/7301234567890123456/leader", b"\x08\x01", NO_LEASE), ELECTION),
    "pd-primary": (key("/ms/7301234567890123456/tso/00000/primary", b"\x08\x01"), ELECTION),
    "pd-registry": (key("/ms/7301234567890123456/tso/registry/http://10.0.0.7:3379"), REGISTRATION),
    "pd-data": (key("/pd/7301234567890123456/raft/s/00000000000000000001", b"x", NO_LEASE), DATA),
    "pulsar-leader": (
        key("/loadbalance/leader", a_json(serviceUrl="http://a:8080"), NO_LEASE),
        ELECTION,
    ),
    "mooncake-master": (key("mooncake-store/prod/master_view", b"10.0.0.7:50051"), ELECTION),
    "pulsar-broker": (key("/loadbalance/brokers/a:8080", a_json(webServiceUrl="x")), REGISTRATION),
    "pulsar-bundle": (
        key("/namespace/public/default/0x00000000_0x40000000", a_json(nativeUrl="x")),
        REGISTRATION,
    ),
    "milvus-session": (
        key("by-dev/meta/session/rootcoord", a_json(ServerID=3, LeaseID=LEASE)),
        REGISTRATION,
    ),
    "tidb-server": (key(f"/tidb/server/info/{SERVER}", b"{}"), REGISTRATION),
    "tidb-topology": (key("/topology/tidb/10.0.0.7:4000/ttl", b"1763942400"), REGISTRATION),
    "tidb-topology-data": (
        key("/topology/tidb/10.0.0.7:4000/info", a_json(version="8"), NO_LEASE),
        DATA,
    ),
    "tidb-monitoring": (key("/topology/prometheus", a_json(ip="10.0.0.7"), NO_LEASE), DATA),
    "kubernetes-masterlease": (key("/registry/masterleases/10.0.0.7", MAGIC), REGISTRATION),
    "kubernetes-object": (key("/registry/leases/kube-system/kcm", MAGIC, NO_LEASE), DATA),
    "kubernetes-custom-object": (
        key("/registry/example.com/things/x", a_json(apiVersion="v1", kind="Thing"), NO_LEASE),
        DATA,
    ),
    "apisix-server": (
        key(f"/apisix/data_plane/server_info/{SERVER}", a_json(hostname="a", boot_time=1)),
        REGISTRATION,
    ),
    "apisix-server-uptime": (
        key(f"/apisix/data_plane/server_info/{SERVER}", a_json(hostname="a", up_time=1)),
        REGISTRATION,
    ),
    "dubbo": (key(f"/dubbo/org.apache.DemoService/providers/{DUBBO}"), REGISTRATION),
    "dubbo-go-instance": (
        key(
            "/services/shop/10.0.0.7:20000",
            a_json(ServiceName="shop", Host="", Port=1, Healthy=True),
        ),
        REGISTRATION,
    ),
    "hertz": (
        key("hertz/registry-etcd/echo/10.0.0.7:80", a_json(network="tcp", address="10.0.0.7:80")),
        REGISTRATION,
    ),
    "kitex": (
        key("kitex/registry-etcd/echo/10.0.0.7:8888", a_json(network="tcp", address="10.0.0.7")),
        REGISTRATION,
    ),
    "kratos": (key("/microservices/user/7", KRATOS), REGISTRATION),
    "go-micro": (key("/micro/registry/greeter/greeter-1", MICRO), REGISTRATION),
    "grpc-naming": (key("orders/10.0.0.7:80", a_json(Op=0, Addr="10.0.0.7:80")), REGISTRATION),
    "m3-heartbeat": (key("_hb/prod/m3db/node-1", b"\x08\x01"), REGISTRATION),
    "flannel-subnet": (
        key("/coreos.com/network/subnets/10.5.1.0-24", a_json(PublicIP="10.0.0.7")),
        REGISTRATION,
    ),
    "flannel-config": (
        key("/coreos.com/network/config", a_json(Network="10.5.0.0/16"), NO_LEASE),
        DATA,
    ),
    "tooz-member": (key("tooz/groups/ceilometer/agent-1", b"\xc4\x00"), REGISTRATION),
    "tooz-group": (key("tooz/groups/ceilometer/", b"tooz/groups/ceilometer/", NO_LEASE), DATA),
    "cilium": (key("cilium/state/nodes/v1/prod/node-a", a_json(Name="node-a")), REGISTRATION),
    "cilium-address": (key("cilium/state/ip/v1/default/10.0.0.7", a_json(ID=1001)), REGISTRATION),
    "cilium-identity": (
        key("cilium/state/identities/v1/value/k8s:app.kubernetes.io/name=web;/10.0.0.7", b"1001"),
        REGISTRATION,
    ),
    "go-zero": (key(f"user.rpc/{LEASE}", b"10.0.0.7:8080"), REGISTRATION),
    "go-zero-other": (key(f"user/{LEASE}", b"worker"), REGISTRATION),
    "go-zero-own-id": (key("user.rpc/7", b"10.0.0.7:8080"), LIKELY),
    "vault-leader": (key(f"/vault/core/leader/{SERVER}", b"\x00\x00", NO_LEASE), DATA),
    "vault-data": (key("/vault/core/keyring", b"\0\0\0\1\2\xa7", NO_LEASE), DATA),
    "traefik": (key("traefik/http/routers/web/rule", b"Host(`a.example`)", NO_LEASE), DATA),
    "minio": (key("config/iam/sts/7KV9R/identity.json", a_json(version=1)), DATA),
    "seaweedfs": (key("/buckets/shop\0a.pdf", b"\x1a\x05\n\x03", NO_LEASE), DATA),
    "vitess-keyspace": (key("/vitess/global/keyspaces/shop/Keyspace", b"\n", NO_LEASE), DATA),
    "vitess-shard": (key("/vt/global/keyspaces/shop/shards/0/Shard", b"\n", NO_LEASE), DATA),
    "vitess-tablet": (key("/vitess/zone1/tablets/zone1-0000000100/Tablet", b"", NO_LEASE), DATA),
    "vitess-cell": (key("/vitess/global/cells/zone1/CellInfo", b"\n", NO_LEASE), DATA),
    "patroni-member": (
        key("/service/pg/members/node-a", a_json(conn_url="x", api_url="y")),
        REGISTRATION,
    ),
    "patroni-config": (key("/service/pg/config", a_json(ttl=30, loop_wait=10), NO_LEASE), DATA),
    "airlock": (
        key(
            "com.coreos.airlock/groups/default/v1/semaphore",
            a_json(total_slots=1, holders=["node-a"]),
            NO_LEASE,
        ),
        DATA,
    ),
    "tooz": (key("/tooz/lockscinder-volume-1-delete", RANDOM), LOCK),
    "etcd3gw": (key("/locks/orders", str(uuid.uuid1()).encode()), LOCK),
    "shedlock": (key("shedlock:default:mail", b"ADDED:2026-12-24T10:00:00.000Z@host-1"), LOCK),
    "teleport": (key("/teleport/.locks/rotation", base64.b64encode(RANDOM)), LOCK),
    "etcd3-py-holders": (key("_locks/orders/holders", b"1"), DATA),
    "etcd3-py": (key("_locks/orders", b"host-1:1a2b3c4d"), LOCK),
    "python-etcd3": (key("/locks/orders", uuid.uuid1().bytes), LOCK),
    "python-etcd3-unleased": (key("/locks/orders", uuid.uuid1().bytes, NO_LEASE), LOCK),
    "double-barrier": (key("/barrier/waiters/1763942400000000000"), UNKNOWN),
    "single-key-empty": (key("/agents/alive/10.0.0.0"), UNKNOWN),
    "single-key-uuid": (key("/workers/w0", str(uuid.uuid4()).encode()), UNKNOWN),
    "mutex-unleased": (key(f"/data/{LEASE:x}", b"x", NO_LEASE), UNKNOWN),
    "leased-key": (key("/x", b"10.0.0.7:8080"), UNKNOWN),
    "key-without-lease": (key("/x", b"x", NO_LEASE), UNKNOWN),
}
