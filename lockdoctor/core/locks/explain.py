"""Explain the kind of one key: which recipe matches it, and why the others do not."""

import enum
from collections.abc import Sequence

from msgspec import Struct

from lockdoctor.core.locks.grouping import group_into_locks
from lockdoctor.core.locks.locks import Lock, LockKey
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.locks.recipes.conditions import Beside, Condition
from lockdoctor.core.locks.recipes.lock_recipe import LockRecipe
from lockdoctor.core.locks.recipes.registry import RecipeRegistry


class MatchOutcome(enum.Enum):
    """The result of trying one recipe on a key."""

    TAKES = "takes"
    """The recipe matches, and is the one that applies."""
    IF = "if"
    """The name matches, but the key was not read, so it is unknown whether this recipe applies."""
    PATTERN = "pattern"
    """The key's name does not match the pattern."""
    CONDITION = "condition"
    """The name matches, but a condition is not met."""
    LATER = "later"
    """The recipe matches, but an earlier one wins."""


class RecipeResult(Struct, frozen=True):
    """The result of trying one recipe, with the conditions that explain it."""

    recipe: LockRecipe
    outcome: MatchOutcome
    conditions: tuple[Condition | Beside, ...] = ()
    """The unmet conditions for CONDITION, or the unchecked ones for IF."""


class Explanation(Struct, frozen=True, kw_only=True):
    """How a key was classified: the result of each recipe, in the order they were tried."""

    name: bytes
    key: LockKey | None
    """The key as read from etcd. None if only its name is known."""
    lock: Lock | None
    """The lock that the key belongs to. None if only the key's name is known."""
    steps: tuple[RecipeResult, ...]
    unread_reason: str | None = None
    """Why the key was not read: etcd was not queried, or has no such key."""

    @property
    def matched_recipe(self) -> LockRecipe | None:
        """Return the recipe that applies to the key, or None if that is not known."""
        return next((s.recipe for s in self.steps if s.outcome is MatchOutcome.TAKES), None)


def explain_key(
    key: LockKey, keys: Sequence[LockKey], prefix: bytes, policy: Policy
) -> Explanation:
    """
    Explain how a key that exists in etcd is classified.

    Args:
        keys: All keys under the prefix, including `key`.
        prefix: The prefix that was read, from `prefix_to_explain`.
        policy: The recipes and the configured kinds.
    """
    registry = policy.recipes
    grouped = group_into_locks(keys, prefix, policy)
    lock = next(lock for lock in grouped if key in lock.contenders)
    lock_recipe = registry.by_name(lock.layout)
    # A recipe that depends on a neighboring key is applied only during grouping, so take it from
    # the lock. In all other cases, use the recipe that this key itself matches. That can differ
    # from the recipe of its queue.
    matched = lock_recipe if lock_recipe.beside else registry.match_key(key)[0]
    steps = tuple(_explain_recipe(recipe, key, matched) for recipe in registry.in_order)
    return Explanation(name=key.key, key=key, lock=lock, steps=steps)


def explain_name(name: bytes, registry: RecipeRegistry, unread: str) -> Explanation:
    """Explain which recipes could match a key, and on what conditions, from its name alone."""
    steps: list[RecipeResult] = []
    has_certain_match = False
    for recipe in registry.in_order:
        conditions = (*recipe.conditions, *((recipe.beside,) if recipe.beside else ()))
        if recipe.match.split(name) is None:
            steps.append(RecipeResult(recipe, MatchOutcome.PATTERN))
        elif has_certain_match:
            steps.append(RecipeResult(recipe, MatchOutcome.LATER))
        elif conditions:
            steps.append(RecipeResult(recipe, MatchOutcome.IF, conditions))
        else:
            has_certain_match = True
            # This recipe always matches, but an earlier one whose conditions are met would win.
            is_only_candidate = not any(step.outcome is MatchOutcome.IF for step in steps)
            steps.append(
                RecipeResult(recipe, MatchOutcome.TAKES if is_only_candidate else MatchOutcome.IF)
            )
    return Explanation(name=name, key=None, lock=None, steps=tuple(steps), unread_reason=unread)


def prefix_to_explain(key: LockKey, registry: RecipeRegistry) -> bytes:
    """Return the prefix to read in order to classify a key: its queue and its neighbors."""
    recipe, name = registry.match_key(key)
    prefixes = [recipe.queue_prefix(name)]
    for neighbor in registry.neighbor_recipes:
        directory = neighbor.directory_of(key.key)
        if directory is not None:
            prefixes.append(directory + b"/")
    return min(prefixes, key=len)


def _explain_recipe(recipe: LockRecipe, key: LockKey, matched: LockRecipe) -> RecipeResult:
    """Work out why a recipe does or does not apply to a key, given the one that did match."""
    if recipe is matched:
        return RecipeResult(recipe, MatchOutcome.TAKES)
    if (match := recipe.match.split(key.key)) is None:
        return RecipeResult(recipe, MatchOutcome.PATTERN)
    if unmet := tuple(rule for rule in recipe.conditions if not rule.is_met(key, match)):
        return RecipeResult(recipe, MatchOutcome.CONDITION, unmet)
    if recipe.beside and not matched.beside:
        return RecipeResult(recipe, MatchOutcome.CONDITION, (recipe.beside,))
    return RecipeResult(recipe, MatchOutcome.LATER)
