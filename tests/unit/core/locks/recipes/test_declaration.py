"""Custom recipes: what they match and how they are validated."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.locks.grouping import group_into_locks
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.locks.locks import Basis, Kind, KnownKind, Lock, LockKey
from lockdoctor.core.locks.policy import ConfigTable, Policy, Scope
from lockdoctor.core.locks.recipes.conditions import ValueForm
from lockdoctor.core.locks.recipes.declaration import DeclarationError, parse_user_recipe
from lockdoctor.core.locks.recipes.lock_recipe import HolderRule
from lockdoctor.core.locks.recipes.registry import load_built_in_recipes
from tests.support.factories.reports import a_key

JOBS = {"name": "jobs", "match": "/jobs/{lock}/{lease:hex}", "kind": "lock"}


def policy_with(*tables: dict[str, Any], **policy: Any) -> Policy:
    """Build a policy with these custom recipes."""
    own = tuple(parse_user_recipe(table, load_built_in_recipes().names) for table in tables)
    return Policy(recipes=load_built_in_recipes().with_user_recipes(own), **policy)


def only_lock(keys: list[LockKey], policy: Policy) -> Lock:
    (lock,) = group_into_locks(keys, b"/", policy)
    return lock


def test_custom_recipe_sets_kind_and_groups_queue() -> None:
    policy = policy_with(
        {
            "name": "tasks",
            "match": "/tasks/{lock}/{worker}",
            "kind": "lock",
            "holder": "lowest-create-revision",
        }
    )
    keys = [
        a_key(b"/tasks/mail/b", lease_id=5, create_revision=9, value=b"x"),
        a_key(b"/tasks/mail/a", lease_id=6, create_revision=11, value=b"x"),
    ]
    lock = only_lock(keys, policy)

    assert (lock.name, lock.recipe.value) == (b"/tasks/mail", "tasks")
    assert lock.known_kind == KnownKind(Kind.LOCK, Basis.OWN_RECIPE)
    assert (lock.holder, lock.waiters) == (keys[0], (keys[1],))


def test_lowest_mod_revision_holds_if_configured() -> None:
    policy = policy_with(JOBS | {"holder": "lowest-mod-revision"})
    old = a_key(lock=b"/jobs/x", lease_id=5, create_revision=9, version=4)
    young = a_key(lock=b"/jobs/x", lease_id=6, create_revision=10)
    lock = only_lock([old, young], policy)

    assert old.mod_revision > young.mod_revision
    assert (lock.holder, lock.waiters) == (young, (old,))


def test_custom_recipe_overrides_built_in() -> None:
    key = a_key(lock=b"/jobs/x", lease_id=7)

    assert only_lock([key], Policy()).kind is Kind.LOCK
    policy = policy_with(JOBS | {"kind": "registration", "holder": "only-key"})
    assert only_lock([key], policy).known_kind == KnownKind(Kind.REGISTRATION, Basis.OWN_RECIPE)


@pytest.mark.parametrize("lease", [7, NO_LEASE])
def test_custom_recipe_matches_with_or_without_lease(lease: int) -> None:
    lock = only_lock(
        [
            a_key(
                b"/jobs/x/694d7aef9c2b3a01" if not lease else None, lock=b"/jobs/x", lease_id=lease
            )
        ],
        policy_with(JOBS),
    )

    assert lock.known_kind == KnownKind(Kind.LOCK, Basis.OWN_RECIPE)


def test_lock_table_overrides_recipe() -> None:
    tables = (ConfigTable(b"/jobs/*", {"kind": Kind.ELECTION}, scope=Scope.PATTERN),)

    lock = only_lock([a_key(lock=b"/jobs/x", lease_id=7)], policy_with(JOBS, tables=tables))

    assert lock.known_kind == KnownKind(Kind.ELECTION, Basis.POLICY)


def test_kind_flag_overrides_recipe_which_overrides_prefix() -> None:
    key = a_key(lock=b"/jobs/x", lease_id=7)
    tables = (ConfigTable(b"/jobs/", {"kind": Kind.ELECTION}),)

    assert only_lock([key], policy_with(JOBS, tables=tables)).kind is Kind.LOCK
    flag = policy_with(JOBS, tables=tables, overrides={"kind": Kind.REGISTRATION})
    assert only_lock([key], flag).known_kind == KnownKind(Kind.REGISTRATION, Basis.POLICY)


@pytest.mark.parametrize(
    ("fields", "matches", "differs"),
    [
        ({"lease": True}, a_key(b"/k/x"), a_key(b"/k/x", lease_id=NO_LEASE)),
        ({"value": "empty"}, a_key(b"/k/x"), a_key(b"/k/x", value=b"x")),
        ({"value": "not-empty"}, a_key(b"/k/x", value=b"x"), a_key(b"/k/x")),
        ({"value": "number"}, a_key(b"/k/x", value=b"17"), a_key(b"/k/x", value=b"x7")),
        ({"value": "json"}, a_key(b"/k/x", value=b"{}"), a_key(b"/k/x", value=b"[]")),
        ({"value_begins": "v1:"}, a_key(b"/k/x", value=b"v1:7"), a_key(b"/k/x", value=b"v2:7")),
        (
            {"json_fields": ["host", "pid"]},
            a_key(b"/k/x", value=b'{"pid": 1, "host": "a"}'),
            a_key(b"/k/x", value=b'{"pid": 1}'),
        ),
        (
            {"json_lease": "lease"},
            a_key(b"/k/x", lease_id=7, value=b'{"lease": 7}'),
            a_key(b"/k/x", lease_id=8, value=b'{"lease": 7}'),
        ),
    ],
)
def test_recipe_matches_only_if_conditions_hold(
    fields: dict[str, Any], matches: LockKey, differs: LockKey
) -> None:
    policy = policy_with({"name": "own", "match": "/k/{lock}", "kind": "election"} | fields)

    assert only_lock([matches], policy).basis is Basis.OWN_RECIPE
    assert only_lock([differs], policy).basis is not Basis.OWN_RECIPE


def test_default_holder_rule_follows_from_pattern_and_kind() -> None:
    """A placeholder after {lock} implies a queue, except for registrations."""

    def holder(**fields: Any) -> HolderRule:
        return parse_user_recipe(JOBS | fields, ()).holder

    assert holder() is HolderRule.LOWEST_CREATE_REVISION
    assert holder(waiters=True) is HolderRule.LOWEST_CREATE_REVISION
    assert holder(match="/jobs/{lock}") is HolderRule.ONLY_KEY
    assert holder(kind="registration") is HolderRule.ONLY_KEY


INVALID_RECIPES: list[tuple[dict[str, Any], str | None, str]] = [
    ({"name": None}, None, "each [[recipe]] needs a name"),
    ({"name": ""}, "name", "must be a non-empty string"),
    ({"name": "mutex"}, "name", "a recipe named 'mutex' already exists. Choose another name"),
    (
        {"name": "a\nb"},
        "name",
        "contains an unprintable character. Use letters, digits and -",
    ),
    (
        {"match": None},
        None,
        'each [[recipe]] needs a match, like "/jobs/{lock}/{lease:hex}"',
    ),
    (
        {"match": 7},
        "match",
        'must be a string, like "/jobs/{lock}/{lease:hex}"',
    ),
    ({"match": "/{a}/{a}"}, "match", "{a} appears twice. Give each placeholder its own name"),
    (
        {"kind": None},
        None,
        "each [[recipe]] needs a kind: one of lock, election, registration, data",
    ),
    ({"kind": "unknown"}, "kind", "must be one of lock, election, registration, data"),
    (
        {"holder": "oldest"},
        "holder",
        "must be one of lowest-create-revision, lowest-mod-revision, only-key",
    ),
    (
        {"match": "/jobs/{lock}", "holder": "lowest-create-revision"},
        "holder",
        (
            "lowest-create-revision needs a queue, but each key of this match is a separate"
            " lock. Add {lease:hex} or another placeholder after {lock}, or use only-key"
        ),
    ),
    (
        {"match": "/jobs/{lease:hex}/{lock}/x", "holder": "lowest-create-revision"},
        "match",
        "{lease} comes before {lock}; the keys of a queue must share a prefix",
    ),
    (
        {"match": "/jobs/a-{lease:hex}"},
        "match",
        "no / before {lease}. Add {lock} where the name of the lock ends",
    ),
    ({"waiters": "yes"}, "waiters", "must be true or false, without quotes"),
    (
        {"match": "/jobs/{lock}", "waiters": True},
        "waiters",
        (
            'true contradicts holder = "only-key": each waiter needs its own key. Use'
            ' holder = "lowest-create-revision"'
        ),
    ),
    (
        {"waiters": False},
        "waiters",
        (
            'false contradicts holder = "lowest-create-revision": a queue has waiters.'
            ' Use holder = "only-key"'
        ),
    ),
    ({"lease": 7}, "lease", "must be true or false, without quotes"),
    (
        {"value": "blank"},
        "value",
        f"must be one of {', '.join(form.value for form in ValueForm)}",
    ),
    ({"value_begins": ""}, "value_begins", "must not contain an empty string"),
    (
        {"json_fields": [7]},
        "json_fields",
        'must be a string or a list of strings, like ["conn_url", "api_url"]',
    ),
]


@pytest.mark.parametrize(("fields", "key", "reason"), INVALID_RECIPES)
def test_invalid_recipe_error_gives_key_and_fix(
    fields: dict[str, Any], key: str | None, reason: str
) -> None:
    table = {name: value for name, value in (JOBS | fields).items() if value is not None}
    with pytest.raises(DeclarationError) as error:
        parse_user_recipe(table, load_built_in_recipes().names)

    assert (error.value.key, str(error.value)) == (key, reason)


CUSTOM_POLICY = policy_with(
    JOBS,
    {"name": "a", "match": "{lock:path}/x", "kind": "lock", "json_fields": "a"},
    {"name": "b", "match": "/{lock}/{rest}", "kind": "election", "value": "uuid"},
    {"name": "c", "match": "{lease:dec}", "kind": "registration"},
    {"name": "d", "match": "/{at:ns}", "kind": "data", "json_lease": "l"},
)


@given(
    key=st.binary(max_size=24) | st.sampled_from([b"/jobs/a/7", b"/x", b"/a/", b"7", b"//x"]),
    value=st.binary(max_size=20) | st.sampled_from([b'{"a": 1}', b"{" * 99, b'{"l": 7}']),
    lease=st.integers(-9, 2**63 - 1),
    is_cut=st.booleans(),
)
def test_any_key_forms_one_lock(
    key: bytes,
    value: bytes,
    lease: int,
    is_cut: bool,  # noqa: FBT001 - supplied by Hypothesis
) -> None:
    lock_key = a_key(key, lease_id=LeaseId(lease), value=value)
    if is_cut:
        lock_key = LockKey(
            key=key, create_revision=1, mod_revision=1, version=1, lease_id=LeaseId(lease),
            value=value, value_size=len(value) + 1,
        )  # fmt: skip
    (lock,) = group_into_locks([lock_key], b"", CUSTOM_POLICY)

    assert lock.keys == (lock_key,)
    assert key.startswith(lock.name)
