"""Built-in recipes, tested on the keys that each product writes and on near misses."""

import base64
import json
import uuid
from typing import Any

import pytest

from lockdoctor.core.locks.grouping import (
    build_released_lock,
    group_into_locks,
    queue_of_key,
)
from lockdoctor.core.locks.leases import NO_LEASE
from lockdoctor.core.locks.locks import Basis, Kind, LockKey, Recipe, is_queue_key
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.locks.recipes.registry import load_built_in_recipes
from tests.support import paths
from tests.support.factories.recipe_examples import ELECTION, EXAMPLES, LEASE, UNKNOWN, a_json, key
from tests.support.factories.reports import HOLDER, a_key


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
        assert not (lock.kind is Kind.LOCK and lock.basis.is_certain)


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
def test_near_miss_is_unknown_unless_its_name_says_lock(example: LockKey) -> None:
    (lock,) = group_into_locks([example], b"", Policy())

    assert lock.known_kind == ((Kind.LOCK, Basis.NAME) if b"locks/" in example.key else UNKNOWN)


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


@pytest.mark.parametrize("name", EXAMPLES)
def test_lock_recipe_and_key_agree_on_whether_there_is_a_queue(name: str) -> None:
    example, _ = EXAMPLES[name]
    (lock,) = group_into_locks([example], b"", Policy())

    assert lock.has_queue == is_queue_key(example.key, lock.name)
    assert lock.has_queue == load_built_in_recipes().definition_of(lock.recipe).has_queue


def test_recipe_that_needs_a_neighbor_has_no_queue() -> None:
    """It is applied to a lock that was already built from a single key."""
    assert not any(recipe.has_queue for recipe in load_built_in_recipes().neighbor_recipes)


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
