"""Recipes match every variant of a product's keys, and reject near misses."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.locks.grouping import group_into_locks
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import ConfigTable, Policy, Scope
from lockdoctor.core.locks.recipes.kubernetes import KubernetesLease, parse_kubernetes_lease
from lockdoctor.core.locks.recipes.pattern import PatternError, parse_pattern
from lockdoctor.core.locks.recipes.registry import load_built_in_recipes
from lockdoctor.core.locks.recipes.values import parse_json_members
from lockdoctor.etcd.protos import MAX_VALUE_BYTES
from tests.support.effort import examples
from tests.support.factories.products import a_kubernetes_lease
from tests.support.factories.reports import a_key

LEASES = 0x694D7AEF9C2B3A01, 0x694D7AEF9C2B3A07
ADDRESS = b"192.0.2.12:3031"


def kinds(keys, policy=None):
    return [lock.kind for lock in group_into_locks(keys, b"", policy or Policy())]


def truncated(name, value, size=MAX_VALUE_BYTES):
    return replace(a_key(name, value=value), value=value[:size])


@pytest.mark.parametrize(
    ("directory", "value", "expected"),
    [
        (b"orders", b'{"Op":0,"Addr":"10.0.0.7:80"}', [Kind.REGISTRATION] * 2),
        (
            b"/microservices/user",
            b'{"id":"1","name":"user","version":"","endpoints":[]}',
            [Kind.REGISTRATION] * 2,
        ),
        (b"/sensu.io/backends", b"694d7aef9c2b3a01", [Kind.REGISTRATION] * 2),
        (b"v1/kv-routers/llm/backend", b'{"temperature":0}', [Kind.REGISTRATION] * 2),
        (b"orders", b'{"Addr":"10.0.0.7:80"}', [Kind.ELECTION]),
        (b"/mayastor/StoreLeaseLock/CoreAgent", b"", [Kind.ELECTION]),
        (b"/mayastor/VolumeLock/CoreAgent", b"", [Kind.LOCK]),
    ],
)
def test_keys_ending_in_lease_id_are_classified_by_path_and_value(directory, value, expected):
    keys = [a_key(b"%b/%x" % (directory, lease), lease_id=lease, value=value) for lease in LEASES]

    assert kinds(keys) == expected


def test_truncated_json_is_recognized_by_leading_fields():
    service = {"name": "shop", "version": "1", "endpoints": ["x" * 5000], "nodes": []}
    name = b"/micro/registry/shop/shop-1"

    assert kinds([truncated(name, json.dumps(service).encode())]) == [Kind.REGISTRATION]
    assert kinds([truncated(name, json.dumps({"other": service}).encode())]) == [Kind.UNKNOWN]


JSON_VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=3), inner),
    max_leaves=5,
)


@examples(60)
@given(st.dictionaries(st.text(max_size=4), JSON_VALUES, max_size=4), st.sampled_from([None, 1]))
def test_truncated_json_never_yields_wrong_member(members, indent):
    value = json.dumps(members, indent=indent, ensure_ascii=False).encode()
    for size in range(len(value)):
        parsed = parse_json_members(truncated(b"k", value, size))

        assert list(parsed) == list(members)[: len(parsed)]
        *whole, last = parsed or [None]
        assert all(parsed[name] == members[name] for name in whole)
        assert parsed.get(last) in (None, members.get(last))
    assert list(parsed) == list(members)


@pytest.mark.parametrize(
    ("service", "suffix", "value", "is_alone", "expected"),
    [
        (b"shop.rpc", 12, ADDRESS, False, Kind.REGISTRATION),
        (b"shop.rpc", LEASES[1], ADDRESS, True, Kind.REGISTRATION),
        (b"shop", LEASES[1], ADDRESS, False, Kind.REGISTRATION),
        (b"shop", LEASES[1], ADDRESS, True, Kind.UNKNOWN),
        (b"shop.rpc", LEASES[1], b"a setting", False, Kind.UNKNOWN),
    ],
)
def test_unleased_go_zero_key_needs_address_and_rpc_name_or_live_neighbor(
    service, suffix, value, is_alone, expected
):
    live = a_key(b"%b/%d" % (service, LEASES[0]), lease_id=LEASES[0], value=b"192.0.2.11:3031")
    stale = a_key(b"%b/%d" % (service, suffix), lease_id=0, value=value)
    by_name = {
        lock.name: lock
        for lock in group_into_locks([stale] if is_alone else [live, stale], b"", Policy())
    }

    assert by_name[stale.key].kind is expected
    assert by_name[stale.key].basis.is_certain is (expected is Kind.REGISTRATION)
    assert Policy().may_matter(stale.key)


def test_configured_kind_applies_to_stale_registry_keys():
    live = a_key(b"orders/a", value=b'{"Op":0,"Addr":"10.0.0.7:80"}')
    stale = a_key(b"orders/b", lease_id=0, value=live.value)

    assert kinds([live, stale]) == [Kind.REGISTRATION, Kind.UNKNOWN]
    assert kinds([live, stale], Policy(overrides={"kind": Kind.REGISTRATION})) == (
        [Kind.REGISTRATION] * 2
    )


@pytest.mark.parametrize("value", [b"", b"terraform state"])
def test_election_kind_for_mutex_does_not_affect_key_of_same_name(value):
    keys = [a_key(b"state", lease_id=0, value=value), a_key(lock=b"state")]
    policy = Policy(tables=(ConfigTable(b"state", {"kind": Kind.ELECTION}, scope=Scope.NAME),))

    assert {lock.holder.key: lock.kind for lock in group_into_locks(keys, b"", policy)} == {
        b"state": Kind.UNKNOWN,
        keys[1].key: Kind.ELECTION,
    }


@pytest.mark.parametrize(
    ("directory", "root", "instance"),
    [
        (b"/service/shop-db", b"/service", b"shop-db"),
        (b"/service/shop-db/0", b"/service", b"shop-db/0"),
        (b"/service/15", b"/service", b"15"),
    ],
)
def test_citus_group_instance_includes_scope(directory, root, instance):
    member = a_key(directory + b"/members/pg1", value=b'{"conn_url":"x","api_url":"y"}')
    leader, candidate = map(
        load_built_in_recipes().product_key,
        group_into_locks([a_key(directory + b"/leader", value=b"pg1"), member], b"", Policy()),
    )

    assert (leader.root, leader.instance) == (candidate.root, candidate.instance)
    assert (leader.root, leader.instance) == (root, instance)
    assert candidate.leader == directory + b"/leader"


def test_kubernetes_lease_yields_holder():
    value = a_kubernetes_lease(b"cp_1_0e4ff2cc-6d3c-4f2b-8d1c-0123456789ab", 1_790_000_000)

    assert parse_kubernetes_lease(value) == KubernetesLease(b"cp_1", 1_790_000_000, 15)
    assert parse_kubernetes_lease(a_kubernetes_lease(b"cp_1", 1)).holder == b"cp_1"
    assert parse_kubernetes_lease(a_kubernetes_lease(b"", 1)) is None
    assert not any(parse_kubernetes_lease(value[:size]) for size in range(len(value) - 4))


@examples(100)
@given(st.integers(0, 60), st.binary(max_size=12))
def test_corrupt_kubernetes_lease_does_not_raise(position, noise):
    value = a_kubernetes_lease(b"cp-1", 1_790_000_000)
    lease = parse_kubernetes_lease(value[:position] + noise + value[position + 1 :])

    assert lease is None or lease.holder


@pytest.mark.parametrize("pattern", ["/scheduler/*/leader", "/scheduler/**", "/jobs/.*"])
def test_glob_is_rejected_with_placeholder_hint(pattern):
    with pytest.raises(PatternError, match=r"\{name\}"):
        parse_pattern(pattern)
