"""Which limits apply to a key."""

import pytest

from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy, Scope, Thresholds


def a_policy(*tables: tuple[bytes, Limits], **overrides: object) -> Policy:
    return Policy(
        tables=tuple(ConfigTable(prefix, limits) for prefix, limits in tables),
        overrides=Limits(**overrides),  # type: ignore[typeddict-item]  # names pass through
    )


def test_defaults_apply_without_rules() -> None:
    thresholds = Policy().thresholds_for(b"/any")

    assert thresholds == Thresholds()
    assert thresholds.max_hold_s is None


def test_longest_prefix_wins_regardless_of_order() -> None:
    policy = a_policy(
        (b"/a/", Limits(max_hold_s=1)),
        (b"/a/b/", Limits(max_hold_s=2)),
        (b"", Limits(max_hold_s=3)),
    )

    assert policy.thresholds_for(b"/a/x").max_hold_s == 1
    assert policy.thresholds_for(b"/a/b/x").max_hold_s == 2
    assert policy.thresholds_for(b"/z").max_hold_s == 3


def test_rule_does_not_inherit_from_shorter_prefix() -> None:
    policy = a_policy((b"/a/", Limits(max_wait_s=7)), (b"/a/b/", Limits(kind=Kind.ELECTION)))

    assert policy.thresholds_for(b"/a/b/x") == Thresholds(kind=Kind.ELECTION)


def test_lock_name_matches_rule_with_trailing_slash() -> None:
    """The keys of the lock `/a/b` are under `/a/b/`."""
    policy = a_policy((b"/a/b/", Limits(pile_up=9)))

    assert policy.thresholds_for(b"/a/b").pile_up == 9
    assert policy.thresholds_for(b"/a/bc").pile_up == Thresholds().pile_up


def test_override_replaces_only_its_own_limit_in_every_rule() -> None:
    policy = a_policy((b"/a/", Limits(max_hold_s=1, max_wait_s=2)), max_hold_s=99.0)

    assert policy.thresholds_for(b"/a/x") == Thresholds(max_hold_s=99, max_wait_s=2)
    assert policy.thresholds_for(b"/z") == Thresholds(max_hold_s=99)


def test_non_utf8_prefix_matches() -> None:
    policy = a_policy((b"\xff\x00", Limits(pile_up=2)))

    assert policy.thresholds_for(b"\xff\x00\x01").pile_up == 2


@pytest.mark.parametrize(
    ("limits", "stated_s", "limit_s"),
    [
        ({}, None, 300.0),
        ({"max_wait_s": 9.0}, None, 300.0),
        ({"max_hold_s": 7200.0}, 7200.0, 7200.0),
        ({"critical_hold_s": 60.0}, 60.0, 60.0),
        ({"max_hold_s": 5.0, "critical_hold_s": 60.0}, 5.0, 5.0),
    ],
)
def test_default_hold_threshold_is_not_a_configured_limit(
    limits: Limits, stated_s: float | None, limit_s: float
) -> None:
    for policy in (Policy(tables=(ConfigTable(b"/a/", limits),)), Policy(overrides=limits)):
        thresholds = policy.thresholds_for(b"/a/x")

        assert (thresholds.configured_limit_s, thresholds.limit_s) == (stated_s, limit_s)


JOB = b"/jobs/export"


def declaring(limits: Limits, flags: Limits, **fields: object) -> Thresholds:
    tables = (ConfigTable(JOB, limits, scope=Scope.NAME),)
    return Policy(tables=tables, overrides=flags, **fields).thresholds_for(JOB)  # type: ignore[arg-type]


@pytest.mark.parametrize("key", ["max_hold_s", "critical_hold_s"])
@pytest.mark.parametrize(
    ("flag_s", "fields", "limit_s"),
    [
        (2, {}, 60),
        (600, {}, 60),
        (2, {"longer_limit_wins": True}, 60),
        (600, {"longer_limit_wins": True}, 600),
        (2, {"longer_limit_wins": True, "named_locks": {b"/jobs/other"}}, 60),
        (2, {"longer_limit_wins": True, "named_locks": {JOB}}, 2),
        (600, {"named_locks": {JOB}}, 600),
    ],
)
def test_lock_table_wins_over_flag_unless_lock_is_named_or_write_would_be_earlier(
    key, flag_s, fields, limit_s
) -> None:
    assert declaring({key: 60}, {"max_hold_s": flag_s}, **fields).configured_limit_s == limit_s


def test_flag_sets_the_limits_that_a_lock_table_leaves_open() -> None:
    thresholds = declaring({"max_ttl_s": 5}, {"max_ttl_s": 9, "max_hold_s": 2})

    assert (thresholds.max_ttl_s, thresholds.max_hold_s) == (5, 2)


@pytest.mark.parametrize("scope", Scope)
@pytest.mark.parametrize("named", [set(), {JOB}])
def test_no_flag_overrides_an_election(scope, named) -> None:
    tables = (ConfigTable(JOB, {"kind": Kind.ELECTION}, scope=scope),)
    policy = Policy(tables=tables, overrides={"kind": Kind.LOCK}, named_locks=named)

    assert policy.kind_of(JOB) is Kind.ELECTION
    assert not policy.is_configured_by_flag(JOB)


@pytest.mark.parametrize(("longer_limit_wins", "kind"), [(False, Kind.LOCK), (True, Kind.ELECTION)])
def test_longer_limit_is_that_of_an_election_by_flag(longer_limit_wins, kind) -> None:
    assert (
        declaring(
            {"kind": Kind.LOCK}, {"kind": Kind.ELECTION}, longer_limit_wins=longer_limit_wins
        ).kind
        is kind
    )


def test_name_overrides_narrow_pattern_overrides_wide_pattern_overrides_prefix() -> None:
    policy = Policy(
        tables=(
            ConfigTable(b"/t/7/billing", {"max_hold_s": 1}, scope=Scope.NAME),
            ConfigTable(b"/t/*/billing", {"max_hold_s": 2, "max_wait_s": 2}, scope=Scope.PATTERN),
            ConfigTable(
                b"/t/*/*", {"max_hold_s": 3, "max_wait_s": 3, "max_ttl_s": 3}, scope=Scope.PATTERN
            ),
            ConfigTable(b"/t/", {"max_hold_s": 4, "max_ttl_s": 4, "pile_up": 4}),
        )
    )

    assert policy.thresholds_for(b"/t/7/billing") == Thresholds(
        max_hold_s=1, max_wait_s=2, max_ttl_s=3, pile_up=4
    )
    names = (b"/t/8/billing", b"/t/8/export", b"/t/8/x/billing")
    assert [policy.thresholds_for(name).max_hold_s for name in names] == [2, 3, 4]


def test_kind_of_pattern_reaches_keys_without_lease() -> None:
    policy = Policy(tables=(ConfigTable(b"/t/*/lock", {"kind": Kind.LOCK}, scope=Scope.PATTERN),))

    assert policy.may_matter(b"/t/7/lock")
    assert not policy.may_matter(b"/other/7/lock")
