"""Which keys a configured kind applies to, and which keep their detected kind."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.grouping import group_into_locks
from lockdoctor.core.locks.leases import NO_LEASE
from lockdoctor.core.locks.locks import Basis, Kind, KnownKind, LockKey
from lockdoctor.core.locks.policy import ConfigTable, Policy
from tests.support.factories.recipe_examples import EXAMPLES
from tests.support.factories.reports import a_key

FLAG = Policy(overrides={"kind": Kind.LOCK})
PREFIX = Policy(tables=(ConfigTable(b"", {"kind": Kind.LOCK}),))
ROUTE = a_key(b"proxy/http/routers/shop/rule", lease_id=NO_LEASE, value=b"Host(`shop.example`)")


def kind_of(key: LockKey, policy: Policy) -> KnownKind:
    (lock,) = group_into_locks([key], b"", policy)
    return lock.known_kind


@pytest.mark.parametrize("policy", [FLAG, PREFIX], ids=["flag", "prefix"])
@pytest.mark.parametrize("name", sorted(set(EXAMPLES)))
def test_configured_kind_never_overrides_known_product(name: str, policy: Policy) -> None:
    """
    A configured kind applies to unrecognized keys.

    A [[prefix]] also overrides ambiguous layouts. The flag does not, because it covers all keys and
    would turn likely registrations into locks.
    """
    key, known = EXAMPLES[name]
    is_ambiguous = name in {
        "node-election",
        "go-zero-other",
        "go-zero-own-id",
        "valkeyrie-leader",
    }
    actual = kind_of(key, policy)

    is_overridable = is_ambiguous and policy is PREFIX
    is_known = known.kind not in {Kind.UNKNOWN, Kind.LOCK} and not is_overridable
    is_data = known.kind is Kind.UNKNOWN and not key.has_lease
    assert actual == known if is_known or is_data else actual.kind is Kind.LOCK


@pytest.mark.parametrize("kind", [Kind.LOCK, Kind.ELECTION])
def test_configured_kind_does_not_apply_to_data_without_lease(kind: Kind) -> None:
    """The suggested fix for a lock without a lease is to delete it, which would lose the data."""
    for policy in (
        Policy(overrides={"kind": kind}),
        Policy(tables=(ConfigTable(b"pro", {"kind": kind}),)),
    ):
        assert kind_of(ROUTE, policy).kind is Kind.UNKNOWN


def test_key_without_lease_can_be_configured_as_registration() -> None:
    """A registration always has a value: the address of its service."""
    table = Policy(tables=(ConfigTable(b"agents/", {"kind": Kind.REGISTRATION}),))
    agent = a_key(b"agents/7", lease_id=NO_LEASE, value=b"10.0.0.7:80")

    assert kind_of(agent, table) == KnownKind(Kind.REGISTRATION, Basis.POLICY)


def test_data_key_takes_configured_kind_only_by_exact_name() -> None:
    configured = KnownKind(Kind.LOCK, Basis.POLICY)
    named = Policy(overrides={"kind": Kind.LOCK}, named_keys=frozenset({ROUTE.key}))
    table = Policy(tables=(ConfigTable(ROUTE.key, {"kind": Kind.LOCK}),))

    assert [kind_of(ROUTE, policy) for policy in (named, table)] == [configured, configured]
    assert kind_of(ROUTE, Policy(named_keys=frozenset({ROUTE.key}))).kind is Kind.UNKNOWN
    assert kind_of(replace(ROUTE, key=ROUTE.key + b"/x"), named).kind is Kind.UNKNOWN


def test_empty_key_without_lease_can_be_configured_as_lock() -> None:
    """Deleting an empty key loses no data."""
    assert kind_of(a_key(b"/x", lease_id=NO_LEASE), FLAG) == KnownKind(Kind.LOCK, Basis.POLICY)


def test_ignore_applies_to_every_key() -> None:
    ignored = Policy(tables=(ConfigTable(b"", {"kind": Kind.IGNORE}),))

    assert kind_of(EXAMPLES["pd-leader"][0], ignored).kind is Kind.IGNORE
    assert kind_of(ROUTE, ignored).kind is Kind.IGNORE


def test_lock_can_be_configured_as_election() -> None:
    """Only the operator knows that a lock is meant to be held for the life of its process."""
    election = Policy(tables=(ConfigTable(b"", {"kind": Kind.ELECTION}),))

    for name in ("mutex", "tooz", "vitess", "shedlock"):
        assert kind_of(EXAMPLES[name][0], election) == KnownKind(Kind.ELECTION, Basis.POLICY)


def test_kind_flag_turns_election_into_lock_only_if_named() -> None:
    """Go's elections use mutex keys with a value, and leaders hold them indefinitely."""
    leader = a_key(lock=b"/e/leader", lease_id=7, value=b"node-a")
    named = [replace(FLAG, named_keys=frozenset({name})) for name in (b"/e/leader", leader.key)]
    prefix_and_flag = replace(PREFIX, overrides=FLAG.overrides)

    assert kind_of(leader, FLAG).kind is Kind.ELECTION
    for policy in (PREFIX, prefix_and_flag, *named):
        assert kind_of(leader, policy) == KnownKind(Kind.LOCK, Basis.POLICY)
