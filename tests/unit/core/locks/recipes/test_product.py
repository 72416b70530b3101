"""Mapping a key to its product, instance, role and owner, such as Patroni's leader pg2."""

import json

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.grouping import (
    build_released_lock,
    group_into_locks,
    queue_of_key,
)
from lockdoctor.core.locks.locks import Kind, Lock, LockKey
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.locks.recipes.pattern import PatternError, parse_pattern
from lockdoctor.core.locks.recipes.product import parse_template
from lockdoctor.core.locks.recipes.registry import load_built_in_recipes
from tests.support.factories.reports import a_key

MEMBER = json.dumps({"conn_url": "x", "api_url": "y"}).encode()
LEADER = a_key(b"/service/shop-db/leader", value=b"pg2")
MEMBER_1 = ("Patroni", b"/service", b"shop-db", "member", b"pg1")
KEYS = [LEADER, a_key(b"/service/shop-db/members/pg1", value=MEMBER)]


def locks_by_name(keys: list[LockKey], policy: Policy | None = None) -> dict[bytes, Lock]:
    return {lock.name: lock for lock in group_into_locks(keys, b"", policy or Policy())}


def test_patroni_leader_is_named_by_value_and_member_by_key() -> None:
    leader, member = map(load_built_in_recipes().product_key, locks_by_name(KEYS).values())

    assert leader is not None
    assert leader[:5] == ("Patroni", b"/service", b"shop-db", "leader", b"pg2")
    assert member is not None
    assert member[:5] == MEMBER_1


def test_previous_leader_is_named_by_its_own_key_value() -> None:
    lock = locks_by_name(KEYS)[LEADER.key]
    before = load_built_in_recipes().product_key(lock, replace(LEADER, value=b"pg7", value_size=3))

    assert before is not None
    assert before.owner == b"pg7"


def test_ended_registration_keeps_product_and_owner_from_key_name() -> None:
    gone = build_released_lock(queue_of_key(KEYS[1]), Policy())
    part = load_built_in_recipes().product_key(gone)

    assert part is not None
    assert part[:5] == MEMBER_1


def test_different_configured_kind_removes_product() -> None:
    """The go-zero layout is ambiguous, so a configured kind can override it."""
    key = a_key(b"jobs/1234", lease_id=1234, value=b"10.0.0.7:80")

    assert load_built_in_recipes().product_key(locks_by_name([key])[key.key]) is not None
    configured = Policy(overrides={"kind": Kind.ELECTION})
    other = a_key(b"jobs/1234", lease_id=1234, value=b"worker")
    lock = locks_by_name([other], configured)[other.key]
    assert load_built_in_recipes().product_key(lock) is None


def test_go_mutex_has_no_product() -> None:
    (lock,) = locks_by_name([a_key(lock=b"jobs/mail")]).values()

    assert load_built_in_recipes().product_key(lock) is None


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
def test_template_is_filled_from_key_or_empty_if_field_is_missing(
    template: str, value: bytes, text: bytes
) -> None:
    """A partly filled template could name the wrong owner."""
    match = parse_pattern("/x/{name}").split(b"/x/k")

    assert match is not None
    assert parse_template(template, ["name"]).fill(match, a_key(b"/x/k", value=value)) == text


@pytest.mark.parametrize("template", ["{scope}", "{name", "}{name}"])
def test_invalid_template_is_rejected(template: str) -> None:
    with pytest.raises(PatternError):
        parse_template(template, ["name"])
