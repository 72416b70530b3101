"""What a key is in its product: Patroni shop-db, led by pg2."""

from __future__ import annotations

import json

import pytest
from msgspec.structs import replace

from lockdoctor.locks.locks import Kind, Lock, LockKey
from lockdoctor.locks.policy import Policy
from lockdoctor.locks.recipes.grouping import claim, locks, released_lock
from lockdoctor.locks.recipes.lock_recipe import TemplateError, parse_template
from lockdoctor.locks.recipes.pattern import parse_pattern
from lockdoctor.locks.recipes.registry import built_in
from tests.support.factories.reports import a_key

MEMBER = json.dumps({"conn_url": "x", "api_url": "y"}).encode()
LEADER = a_key(b"/service/shop-db/leader", value=b"pg2")
MEMBER_1 = ("Patroni", b"/service", b"shop-db", "member", b"pg1")
KEYS = [LEADER, a_key(b"/service/shop-db/members/pg1", value=MEMBER)]


def found(keys: list[LockKey], policy: Policy | None = None) -> dict[bytes, Lock]:
    return {lock.name: lock for lock in locks(keys, b"", policy or Policy())}


def test_a_map_reads_who_leads_which_instance() -> None:
    """The leader is named by the value, a member by its key."""
    of_leader, of_member = map(built_in().product_key, found(KEYS).values())

    assert of_leader is not None
    assert of_leader[:5] == ("Patroni", b"/service", b"shop-db", "leader", b"pg2")
    assert "primary" in of_leader.loss
    assert of_member is not None
    assert of_member[:5] == MEMBER_1


def test_an_earlier_leader_is_named_by_its_key() -> None:
    """The past has the key that another member wrote."""
    lock = found(KEYS)[LEADER.key]
    before = built_in().product_key(lock, replace(LEADER, value=b"pg7", value_size=3))

    assert before is not None
    assert before.owner == b"pg7"


def test_a_registration_that_ended_keeps_its_product() -> None:
    """Only the name of the key is left, so its owner is known only if that has it."""
    gone = released_lock(claim(KEYS[1]), Policy())
    part = built_in().product_key(gone)

    assert part is not None
    assert part[:5] == MEMBER_1


def test_another_stated_kind_makes_it_no_key_of_the_product() -> None:
    """The layout of go-zero has several uses."""
    key = a_key(b"jobs/1234", lease_id=1234, value=b"10.0.0.7:80")

    assert built_in().product_key(found([key])[key.key]) is not None
    stated = Policy(overrides={"kind": Kind.ELECTION})
    other = a_key(b"jobs/1234", lease_id=1234, value=b"worker")
    lock = found([other], stated)[other.key]
    assert built_in().product_key(lock) is None


def test_a_lock_of_a_library_is_of_no_product() -> None:
    """Any program can use Go's mutex."""
    (lock,) = found([a_key(lock=b"jobs/mail")]).values()

    assert built_in().product_key(lock) is None


@pytest.mark.parametrize(
    ("template", "value", "text"),
    [
        ("{value}", b"pg2", b"pg2"),
        ("{value.a.b}", b'{"a": {"b": 7}}', b"7"),
        ("{value.a}@{name}", b'{"a": "x"}', b"x@k"),
        ("{value.a}@{name}", b'{"b": "x"}', b""),
        ("{value.a}", b'{"a": "\\ud800"}', b"\\ud800"),
        ("{value.a}", b"no json", b""),
        ("{value.a}", b'{"a": true}', b"true"),
    ],
)
def test_a_template_takes_parts_of_the_key(template: str, value: bytes, text: bytes) -> None:
    """A text that lacks a part would name another one, so it is empty."""
    found = parse_pattern("/x/{name}").split(b"/x/k")

    assert found is not None
    assert parse_template(template, ["name"]).fill(found, a_key(b"/x/k", value=value)) == text


@pytest.mark.parametrize("template", ["{scope}", "{name", "}{name}"])
def test_a_template_with_a_slip_is_refused(template: str) -> None:
    """The message names what can be used."""
    with pytest.raises(TemplateError):
        parse_template(template, ["name"])
