"""The policy digest. Stored counts remain valid only while it stays the same."""

from typing import Any

import pytest

from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import LIMITS, ConfigTable, Limits, Policy
from lockdoctor.core.locks.policy_digest import policy_digest
from lockdoctor.core.locks.recipes.declaration import MATCHING_FIELDS, parse_user_recipe
from lockdoctor.core.locks.recipes.registry import load_built_in_recipes

EVERY_LIMIT = Limits(
    kind=Kind.LOCK,
    max_hold_s=120.0,
    critical_hold_s=3600.0,
    max_wait_s=90.5,
    max_ttl_s=600.0,
    progress=b"/jobs/\xff'state/",
    max_stall_s=600.0,
    max_idle_session_s=7200.0,
    pile_up=50,
)
JOBS: dict[str, Any] = {"name": "jobs", "match": "/jobs/{lock}/{lease:hex}", "kind": "lock"}
AGENTS: dict[str, Any] = {
    "name": "agents é'\"",
    "match": "/agents/{mode:read|write}/{rest}",
    "kind": "registration",
    "lease": True,
    "value": "not-empty",
    "value_begins": ["{", "\u0000"],
    "json_fields": "host",
    "json_lease": "lease",
}


def a_policy(*tables: ConfigTable, own: tuple[dict[str, Any], ...] = (), **fields: Any) -> Policy:
    registry = load_built_in_recipes().with_user_recipes(
        tuple(parse_user_recipe(table, ()) for table in own)
    )
    return Policy(tables=tables, recipes=registry, **fields)


STORED = {
    "e2d8e1b3ab09d2a8": a_policy(),
    "68de5f9af81618fc": a_policy(is_alerting=True),
    "0e096fe00ce3ed3e": a_policy(overrides=Limits(max_hold_s=300.0)),
    "fbf83072298d00a6": a_policy(
        overrides=Limits(kind=Kind.ELECTION, max_ttl_s=0.0), is_alerting=True
    ),
    "a2eb64f31067080c": a_policy(
        ConfigTable(b"/a/", EVERY_LIMIT), ConfigTable(b"", Limits(kind=Kind.IGNORE))
    ),
    "191ccf8d67e14657": a_policy(
        ConfigTable(b"/a/", Limits(max_stall_s=60.0, progress_url="http://user:password@host/"))
    ),
    "deb5bb2f9a0e81d1": a_policy(own=(JOBS,)),
    "21acc6324a79a713": a_policy(
        ConfigTable(b"/jobs/", EVERY_LIMIT), own=(JOBS, AGENTS), is_alerting=True
    ),
}
"""Digests that existing histories contain. Never change one."""


@pytest.mark.parametrize("stored", STORED)
def test_digests_match_stored_values(stored: str) -> None:
    """Renaming classes or fields must not change a digest."""
    assert policy_digest(STORED[stored]) == stored


def test_every_limit_except_progress_url_changes_digest() -> None:
    """The URL is excluded because it can contain a password."""
    limits = {name: EVERY_LIMIT.get(name, 60) for name in LIMITS if name != "progress_url"}

    single_limits = [{name: value} for name, value in limits.items()]
    assert len({policy_digest(a_policy(overrides=limits)) for limits in single_limits}) == len(
        single_limits
    )


def test_every_recipe_field_except_waiters_changes_digest() -> None:
    """`waiters` is excluded because it only confirms `holder`."""
    changes: dict[str, Any] = {
        "name": "work",
        "match": "/jobs/{lock}/{lease:dec}",
        "kind": "election",
        "holder": "lowest-mod-revision",
        "lease": True,
        "value": "empty",
        "value_begins": "a",
        "json_fields": ["a", "b"],
        "json_lease": "a",
        "renewed": "rarely",
    }
    assert changes.keys() | {"waiters"} == set(MATCHING_FIELDS)

    recipes = [JOBS, *({**JOBS, name: value} for name, value in changes.items())]
    assert len({policy_digest(a_policy(own=(recipe,))) for recipe in recipes}) == len(recipes)


def test_int_and_float_limits_have_same_digest() -> None:
    whole, exact = (a_policy(overrides=Limits(max_hold_s=limit)) for limit in (300, 300.0))

    assert policy_digest(whole) == policy_digest(exact)
