"""Built-in recipes, tested on the keys that each product writes and on near misses."""

from __future__ import annotations

import base64
import json
import uuid
from typing import Any

import pytest

from lockdoctor.locks.leases import NO_LEASE
from lockdoctor.locks.locks import Basis, Kind, KnownKind, LockKey, Recipe
from lockdoctor.locks.policy import Policy
from lockdoctor.locks.recipes.grouping import build_released_lock, group_into_locks, queue_of_key
from lockdoctor.locks.recipes.registry import load_built_in_recipes
from tests.support import paths
from tests.support.factories.reports import HOLDER, a_key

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
    "rw-mutex": (key("/rw/read/1763942400000000000"), LOCK),
    "vitess": (key(f"/vitess/global/keyspaces/main/locks/{LEASE}", b"{}"), LOCK),
    "vitess-named": (
        key(f"/vitess/global/internal/named_locks/wf/locks/{LEASE}", b"{}"),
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


@pytest.mark.parametrize("name", [recipe.name for recipe in load_built_in_recipes().in_order])
def test_each_recipe_recognizes_its_example_key(name: str) -> None:
    """Recipes that depend on neighboring keys, such as Patroni's, are tested separately."""
    if load_built_in_recipes().by_name(name).beside:
        return
    example, known = EXAMPLES[name]
    (lock,) = group_into_locks([example], b"", Policy())

    assert load_built_in_recipes().match_key(example)[0].name == name
    assert lock.known_kind == known


KNOWN_BY_VALUE = {"dynamo-card", "dynamo-record"}
"""Recipes whose keys are indistinguishable from mutex keys when the value is empty."""


@pytest.mark.parametrize("name", sorted(set(EXAMPLES) - KNOWN_BY_VALUE))
def test_registration_is_never_classified_as_lock_whatever_its_value(name: str) -> None:
    example, known = EXAMPLES[name]
    if known.kind is not Kind.REGISTRATION:
        return
    for value in (example.value, b"", str(uuid.uuid4()).encode(), b"{}"):
        changed = key(example.key.decode(), value, example.lease_id)
        (lock,) = group_into_locks([changed], b"", Policy())

        assert lock.kind is not Kind.LOCK
        assert not lock.known_kind.is_remediable


UNLEASED_LEADERS = ("vault-lock-unleased", "tidb-owner-unleased", "pd-leader", "pulsar-leader")


@pytest.mark.parametrize("name", UNLEASED_LEADERS)
def test_leader_key_without_lease_is_election(name: str) -> None:
    """Such a key blocks all candidates until it is deleted."""
    (lock,) = group_into_locks([EXAMPLES[name][0]], b"", Policy())

    assert lock.known_kind == ELECTION
    assert lock.holder is not None
    assert not lock.holder.has_lease


def test_vault_standby_queues_behind_leader_without_lease() -> None:
    """The two keys match different recipes but share one queue."""
    leader, _ = EXAMPLES["vault-lock-unleased"]
    standby = a_key(lock=b"/vault/core/lock", lease_id=HOLDER, create_revision=99)
    (lock,) = group_into_locks([leader, standby], b"/vault/", Policy())

    assert lock.known_kind == ELECTION
    assert (lock.holder, lock.waiters) == (leader, (standby,))


NEAR_MISSES = {
    "a member without Patroni's fields": key("/service/pg/members/a", a_json(role="master")),
    "a number below a folder named locks": key("/vt/locks/7", b"{}"),
    "a leader of nobody known": key("/app/leader", b"node-a"),
    "a leader of nobody known, without a lease": key("/app/leader", b"node-a", NO_LEASE),
    "another lease in the value": key("/x/session/proxy", a_json(LeaseID=8)),
    "a broken value": key("/x", b'{"LeaseID": 7'),
    "a value that is too deep": key("/x", b"[" * 4000),
    "a weight of a store of PD": key("/pd/x/leader", b"1", NO_LEASE),
    "a UUID's text below /tooz": key("/tooz/orders", str(uuid.uuid4()).encode()),
    "a uuid4 below /locks": key("/locks/orders", str(uuid.uuid4()).encode()),
    "another value than ShedLock's": key("shedlock:default:mail", b"host-1"),
    "another value below .locks": key("/teleport/.locks/rotation", b"rotation"),
    "a name that several processes have": key("_locks/orders", b"host-1"),
    "a view of another store": key("my-store/prod/master_view", b"10.0.0.7:50051"),
    "instances of another program": key("v1/instances/web", b"10.0.0.7:80"),
    "a state of Cilium without a lease": key(
        "cilium/state/ip/v1/default/10.0.0.7", b"{}", NO_LEASE
    ),
    "a service of another registry": key("/services/shop/10.0.0.7:80", a_json(host="10.0.0.7")),
    "a number below another name": key("orders/7", b"10.0.0.7:8080"),
    "a semaphore of another program": key("app/v1/semaphore", a_json(total_slots=1), NO_LEASE),
    "a session of another program": key("/x/login/proxy", a_json(LeaseID=LEASE)),
    "workers of another program": key("v1/instances/web/7/a", a_json(host="a")),
    "a plain value in Vault's folder": key("/vault/core/keyring", b"text", NO_LEASE),
    "a route of another proxy": key("proxy/http/routers/web/rule", b"Host", NO_LEASE),
    "a router on a lease": key("traefik/http/routers/web", b"10.0.0.7:80"),
    "another program's users": key("config/iam/users/alice", b"{}", NO_LEASE),
    "a key with a NUL": key("queue\0a", b"job 7", NO_LEASE),
    "a keyspace of another database": key("/cassandra/keyspaces/shop/schema", b"x", NO_LEASE),
    "digits without a lease": key(f"/data/{LEASE}", b"x", NO_LEASE),
}


@pytest.mark.parametrize("example", NEAR_MISSES.values(), ids=NEAR_MISSES.keys())
def test_near_miss_stays_unknown(example: LockKey) -> None:
    (lock,) = group_into_locks([example], b"", Policy())

    assert lock.known_kind == UNKNOWN


def test_recipe_names_are_unique_and_have_examples() -> None:
    """`show --explain-kind` and `beside` refer to recipes by name."""
    names = [recipe.name for recipe in load_built_in_recipes().in_order]

    assert len(set(names)) == len(names)
    assert load_built_in_recipes().anchor_names <= set(names)
    assert set(names) - set(EXAMPLES) == {r.name for r in load_built_in_recipes().neighbor_recipes}


def test_recipes_with_same_output_name_share_queue_rules() -> None:
    """The output name alone must be enough to find a queue again."""
    for recipe in load_built_in_recipes().in_order:
        rules = load_built_in_recipes().definition_of(recipe.recipe)

        assert (recipe.holder, recipe.queue_suffix) == (rules.holder, rules.queue_suffix)
    assert load_built_in_recipes().definition_of(Recipe("gone")).queue_prefix(b"/x") == b"/x"


def key_from_row(row: dict[str, Any]) -> LockKey:
    value = (
        base64.b64decode(row["value_base64"]) if "value_base64" in row else row["value"].encode()
    )
    return key(row["key"], value, int(row.get("lease", "0"), 16))


PRODUCT_KEYS = [
    json.loads(line) for line in (paths.DATA / "product_keys.jsonl").read_text().splitlines()
]


@pytest.mark.parametrize("product", sorted({row["product"] for row in PRODUCT_KEYS}))
def test_recorded_product_keys_keep_their_kind_despite_kind_flag(product: str) -> None:
    rows = [row for row in PRODUCT_KEYS if row["product"] == product]
    for policy in (Policy(), Policy(overrides={"kind": Kind.LOCK})):
        by_name = {
            lock.name: lock for lock in group_into_locks(list(map(key_from_row, rows)), b"", policy)
        }

        assert {name.decode(): lock.kind.value for name, lock in by_name.items()} == {
            row["key"]: row["kind"] for row in rows
        }
        assert not any(lock.waiters for lock in by_name.values())


@pytest.mark.parametrize("name", sorted(EXAMPLES.keys() - {"mutex-unleased"}))
def test_released_lock_keeps_its_kind(name: str) -> None:
    """Only the key name remains, and an ended registration must not turn into a lock."""
    last, _ = EXAMPLES[name]
    (before,) = group_into_locks([last], b"", Policy())

    assert build_released_lock(queue_of_key(last), Policy()).kind is before.kind


def test_data_key_next_to_valkeyrie_lock_is_data() -> None:
    """With DeleteOnUnlock, the data key is attached to the lock's lease."""
    mutex, _ = EXAMPLES["valkeyrie"]
    data = key("traefik/acme", b"{}")
    alone, beside = (
        {lock.name: lock.kind for lock in group_into_locks(keys, b"", Policy())}
        for keys in ([data], [data, mutex])
    )

    assert alone == {b"traefik/acme": Kind.UNKNOWN}
    assert beside == {b"traefik/acme": Kind.DATA, b"traefik/acme___lock": Kind.LOCK}
