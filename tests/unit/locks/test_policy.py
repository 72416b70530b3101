"""Which limits apply to a key."""

from __future__ import annotations

import pytest

from lockdoctor.locks.locks import Kind
from lockdoctor.locks.policy import Limits, Policy, Rule, Thresholds


def a_policy(*rules: tuple[bytes, Limits], **overrides: object) -> Policy:
    return Policy(
        rules=tuple(Rule(prefix, limits) for prefix, limits in rules),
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
    for policy in (Policy(rules=(Rule(b"/a/", limits),)), Policy(overrides=limits)):
        thresholds = policy.thresholds_for(b"/a/x")

        assert (thresholds.configured_limit_s, thresholds.limit_s) == (stated_s, limit_s)
