"""What a stated kind applies to, and what keeps its own."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from lockdoctor.locks.leases import NO_LEASE
from lockdoctor.locks.locks import Basis, Kind, KnownKind, LockKey
from lockdoctor.locks.policy import Policy, Rule
from lockdoctor.locks.recipes.grouping import locks
from tests.support.factories.reports import a_key
from tests.unit.locks.recipes.test_built_in import EXAMPLES

FLAG = Policy(overrides={"kind": Kind.LOCK})
PREFIX = Policy(rules=(Rule(b"", {"kind": Kind.LOCK}),))
ROUTE = a_key(b"proxy/http/routers/shop/rule", lease_id=NO_LEASE, value=b"Host(`shop.example`)")


def kind_of(key: LockKey, policy: Policy) -> KnownKind:
    (lock,) = locks([key], b"", policy)
    return lock.known_kind


@pytest.mark.parametrize("policy", [FLAG, PREFIX], ids=["flag", "prefix"])
@pytest.mark.parametrize("name", sorted(set(EXAMPLES)))
def test_a_stated_kind_never_overrides_a_known_product(name: str, policy: Policy) -> None:
    """
    It answers for keys that no recipe knows, and a [[prefix]] for layouts with several uses, too.

    A flag is for all keys: it makes no lock of a key that is likely a registration.
    """
    key, known = EXAMPLES[name]
    has_several_uses = name in {
        "node-election",
        "go-zero-other",
        "go-zero-own-id",
        "valkeyrie-leader",
    }
    found = kind_of(key, policy)

    is_open = has_several_uses and policy is PREFIX
    is_known = known.kind not in {Kind.UNKNOWN, Kind.LOCK} and not is_open
    is_data = known.kind is Kind.UNKNOWN and not key.has_lease
    assert found == known if is_known or is_data else found.kind is Kind.LOCK


@pytest.mark.parametrize("kind", [Kind.LOCK, Kind.ELECTION])
def test_data_without_a_lease_are_no_lock(kind: Kind) -> None:
    """The advice on a lock without a lease is to delete it."""
    for policy in (Policy(overrides={"kind": kind}), Policy(rules=(Rule(b"pro", {"kind": kind}),))):
        assert kind_of(ROUTE, policy).kind is Kind.UNKNOWN


def test_a_registration_without_a_lease_can_be_stated() -> None:
    """It always has a value: where its service listens."""
    rule = Policy(rules=(Rule(b"agents/", {"kind": Kind.REGISTRATION}),))
    agent = a_key(b"agents/7", lease_id=NO_LEASE, value=b"10.0.0.7:80")

    assert kind_of(agent, rule) == KnownKind(Kind.REGISTRATION, Basis.POLICY)


def test_the_kind_of_data_can_be_stated_by_their_whole_name() -> None:
    """By a flag for a key of the command line, or by a [[prefix]] of that name."""
    stated = KnownKind(Kind.LOCK, Basis.POLICY)
    named = Policy(overrides={"kind": Kind.LOCK}, named=frozenset({ROUTE.key}))
    rule = Policy(rules=(Rule(ROUTE.key, {"kind": Kind.LOCK}),))

    assert [kind_of(ROUTE, policy) for policy in (named, rule)] == [stated, stated]
    assert kind_of(ROUTE, Policy(named=frozenset({ROUTE.key}))).kind is Kind.UNKNOWN
    assert kind_of(replace(ROUTE, key=ROUTE.key + b"/x"), named).kind is Kind.UNKNOWN


def test_a_key_without_a_lease_and_without_data_can_be_a_lock() -> None:
    """As one that `put` without a lease has left: it holds nothing that could be lost."""
    assert kind_of(a_key(b"/x", lease_id=NO_LEASE), FLAG) == KnownKind(Kind.LOCK, Basis.POLICY)


def test_ignored_keys_are_ignored_whatever_they_are() -> None:
    """This only reads less."""
    ignored = Policy(rules=(Rule(b"", {"kind": Kind.IGNORE}),))

    assert kind_of(EXAMPLES["pd-leader"][0], ignored).kind is Kind.IGNORE
    assert kind_of(ROUTE, ignored).kind is Kind.IGNORE


def test_a_leader_by_a_locks_keys_can_be_stated() -> None:
    """Only its users know that a lock is held for as long as its process lives."""
    election = Policy(rules=(Rule(b"", {"kind": Kind.ELECTION}),))

    for name in ("mutex", "tooz", "vitess", "shedlock"):
        assert kind_of(EXAMPLES[name][0], election) == KnownKind(Kind.ELECTION, Basis.POLICY)


def test_a_flag_makes_no_lock_of_a_leader_unless_it_is_named() -> None:
    """Go's elections have the keys of its locks, with a value: a leader is held by design."""
    leader = a_key(lock=b"/e/leader", lease_id=7, value=b"node-a")
    named = [replace(FLAG, named=frozenset({name})) for name in (b"/e/leader", leader.key)]
    also_stated = replace(PREFIX, overrides=FLAG.overrides)

    assert kind_of(leader, FLAG).kind is Kind.ELECTION
    for policy in (PREFIX, also_stated, *named):
        assert kind_of(leader, policy) == KnownKind(Kind.LOCK, Basis.POLICY)
