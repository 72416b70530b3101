"""Explanations of how a key's kind was determined."""

import pytest

from lockdoctor.core.locks.explain import (
    Explanation,
    MatchOutcome,
    RecipeResult,
    explain_key,
    explain_name,
    prefix_to_explain,
)
from lockdoctor.core.locks.leases import NO_LEASE
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import ConfigTable, Policy
from lockdoctor.core.locks.recipes.conditions import Beside, HasLease, OwnLease, ValueForm, ValueIs
from lockdoctor.core.locks.recipes.registry import load_built_in_recipes
from tests.support.factories.recipe_examples import EXAMPLES
from tests.support.factories.reports import a_key

CONFIG = a_key(b"/service/pg/config", lease_id=NO_LEASE, value=b'{"ttl": 30, "loop_wait": 10}')
LEADER = a_key(b"/service/pg/leader", lease_id=NO_LEASE, value=b"node-a")


def step(explanation: Explanation, name: str) -> RecipeResult:
    return next(recipe_step for recipe_step in explanation.steps if recipe_step.recipe.name == name)


@pytest.mark.parametrize("name", EXAMPLES)
def test_explanation_agrees_with_scan_classification(name: str) -> None:
    key, known = EXAMPLES[name]
    explanation = explain_key(key, [key], b"", Policy())

    assert explanation.matched_recipe is load_built_in_recipes().by_name(name)
    assert explanation.lock is not None
    assert explanation.lock.known_kind == known
    assert [recipe_step.outcome for recipe_step in explanation.steps].count(MatchOutcome.TAKES) == 1
    assert len(explanation.steps) == len(load_built_in_recipes().in_order)
    for recipe_step in explanation.steps:
        assert bool(recipe_step.conditions) == (recipe_step.outcome is MatchOutcome.CONDITION)


def test_unmet_conditions_are_listed() -> None:
    key = a_key(b"/l/q/7", lease_id=8)
    explanation = explain_key(key, [key], b"", Policy())

    assert step(explanation, "mutex").conditions == (OwnLease("hex"),)
    assert step(explanation, "go-zero").conditions == (OwnLease("dec"), ValueIs(ValueForm.PROCESS))
    assert step(explanation, "key-without-lease").outcome is MatchOutcome.LATER
    assert step(explanation, "pd-leader").outcome is MatchOutcome.PATTERN


def test_patroni_leader_matches_only_with_neighboring_config() -> None:
    proven = explain_key(LEADER, [LEADER, CONFIG], b"/service/pg/", Policy())
    alone = explain_key(LEADER, [LEADER], b"/service/pg/", Policy())

    assert prefix_to_explain(LEADER, load_built_in_recipes()) == b"/service/pg/"
    assert proven.matched_recipe is load_built_in_recipes().by_name("patroni")
    assert step(proven, "key-without-lease").outcome is MatchOutcome.LATER
    assert alone.matched_recipe is load_built_in_recipes().by_name("key-without-lease")
    beside = Beside(("patroni-member", "patroni-config"))
    assert step(alone, "patroni").conditions == (beside,)


def test_name_without_key_lists_conditions_for_each_recipe() -> None:
    explanation = explain_name(
        b"/l/q/694d7aef9c2b3a01", load_built_in_recipes(), "etcd has no such key"
    )

    assert step(explanation, "mutex").outcome is MatchOutcome.IF
    assert step(explanation, "mutex").conditions == (HasLease(wanted=True), OwnLease("hex"))
    assert step(explanation, "vitess").outcome is MatchOutcome.PATTERN
    assert explanation.steps[-1].outcome is MatchOutcome.IF
    assert (explanation.matched_recipe, explanation.lock, explanation.key) == (None, None, None)


def test_configured_kind_is_shown_with_matching_recipe() -> None:
    key = EXAMPLES["go-zero-other"][0]
    explanation = explain_key(
        key, [key], b"", Policy(tables=(ConfigTable(b"", {"kind": Kind.LOCK}),))
    )

    assert explanation.lock is not None
    assert (explanation.lock.kind, explanation.matched_recipe) == (
        Kind.LOCK,
        load_built_in_recipes().by_name("go-zero-other"),
    )
