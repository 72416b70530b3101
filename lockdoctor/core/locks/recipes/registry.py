"""The registry of built-in and user-defined recipes, which finds the recipe for a key."""

import re
from collections.abc import Iterable
from dataclasses import replace
from functools import cache, cached_property
from itertools import groupby
from operator import itemgetter
from pathlib import Path

from msgspec import Struct, toml

from lockdoctor.core.locks.locks import Basis, Kind, Lock, LockKey, Recipe
from lockdoctor.core.locks.name_pattern import PatternSet
from lockdoctor.core.locks.recipes.conditions import NotConfigured
from lockdoctor.core.locks.recipes.declaration import add_unleased_variants, parse_built_in_recipe
from lockdoctor.core.locks.recipes.lock_recipe import LockRecipe
from lockdoctor.core.locks.recipes.product import ProductKey

_PRODUCTS_FILE = "products.toml"
BUILT_IN_FILES = (_PRODUCTS_FILE, "clients.toml")
"""The files of built-in recipes, in the order in which they are tried."""

_OTHER_BYTE = b"?"
"""A stand-in for the first byte of any value that is neither empty nor a JSON object."""

_FIRST_BYTES = (b"", b"{", _OTHER_BYTE)

PADDED_MUTEX = "mutex-padded"
"""The recipe for mutex keys that end in a lease ID with leading zeros."""

_PADDED_KEYS = re.compile(rb"(?P<directory>.*)/[0*][0-9a-f*]*", re.DOTALL)
"""Matches a name, prefix or pattern whose last segment could match a zero-padded lease ID."""


class RecipeRegistry(Struct, frozen=True, dict=True):
    """User-defined recipes, then the built-in ones. The first that matches a key wins."""

    user_defined: tuple[LockRecipe, ...]
    built_in: tuple[LockRecipe, ...]
    """The built-in recipes. The last one is a catch-all that matches every key."""

    def match_key(self, key: LockKey) -> tuple[LockRecipe, bytes]:
        """Return the first recipe that matches a key, and the name of the key's lock."""
        first_byte = key.value[:1]
        if key.value_size and first_byte != b"{":
            first_byte = _OTHER_BYTE
        for recipe in self._candidates[key.has_lease, first_byte].for_key(key.key):
            name = recipe.lock_name(key)
            if name is not None:
                return recipe, name
        raise AssertionError("the last recipe takes every key")

    def may_match_unleased(self, key: bytes) -> bool:
        """Return whether a key with this name and no lease could be more than plain data."""
        return any(
            recipe.match.regex_without_lease.fullmatch(key)
            for recipe in self._unleased_candidates.for_key(key)
        )

    def definition_of(self, recipe: Recipe) -> LockRecipe:
        """Return the definition of a recipe, or the single-key catch-all if it no longer exists."""
        return self._by_recipe.get(recipe, self.built_in[-1])

    def recipe_for_released(self, recipe: Recipe, name: bytes) -> LockRecipe:
        """
        Return the recipe of a lock whose keys are gone, using the lock's name to choose.

        Several recipes can share one name in output, yet differ in kind.
        """
        default = self.definition_of(recipe)
        key = default.example_key(name)
        candidates = self._by_output_name.get(recipe, ())
        return next(
            (candidate for candidate in candidates if candidate.match.regex.fullmatch(key)), default
        )

    def product_key(self, lock: Lock, key: LockKey | None = None) -> ProductKey | None:
        """
        Describe a key's role in the product that wrote it, or return None if that is unknown.

        Args:
            lock: The lock, election, registration or data. Its keys may be gone.
            key: One of its current or former keys. Defaults to the holder.
        """
        recipe = self.recipe_for_lock(lock)
        return recipe.product_key(lock.name, key or lock.holder) if recipe else None

    def recipe_for_lock(self, lock: Lock) -> LockRecipe | None:
        """Return the recipe that matched a lock, or None if the lock now has a different kind."""
        recipe = self._by_name.get(lock.layout)
        return recipe if recipe and recipe.kind is lock.kind else None

    def find_election(self, product: str, key: bytes) -> LockRecipe | None:
        """Return the product's election recipe whose pattern matches this key, or None."""
        for recipe in self.in_order:
            is_of_product = recipe.product_info and recipe.product_info.product == product
            if is_of_product and recipe.kind is Kind.ELECTION and recipe.match.split(key):
                return recipe
        return None

    def by_name(self, name: str) -> LockRecipe:
        """Return the recipe with this unique name."""
        return self._by_name[name]

    def with_user_recipes(self, own: tuple[LockRecipe, ...]) -> RecipeRegistry:
        """Return a registry with these user-defined recipes."""
        return RecipeRegistry(own, self.built_in) if own else self

    def with_configured_names(self, names: Iterable[bytes]) -> RecipeRegistry:
        """
        Return a registry that does not group zero-padded mutex keys that the config names.

        The zero-padded mutex recipe groups keys such as /job/0694d7... into one mutex named /job. A
        config table for /job/* was written for the individual keys, and does not match /job. If the
        keys were grouped, that table would no longer protect the holder.

        Args:
            names: The names, prefixes and patterns of the config file's tables.
        """
        directories = [match["directory"] for match in map(_PADDED_KEYS.fullmatch, names) if match]
        if not directories:
            return self
        padded = self.by_name(PADDED_MUTEX)
        condition = NotConfigured(PatternSet(directories))
        narrowed = replace(padded, conditions=(*padded.conditions, condition))
        built_in = (narrowed if recipe is padded else recipe for recipe in self.built_in)
        return RecipeRegistry(self.user_defined, tuple(built_in))

    @cached_property
    def in_order(self) -> tuple[LockRecipe, ...]:
        """Return all recipes in the order in which they are tried."""
        return self.user_defined + self.built_in

    @cached_property
    def neighbor_recipes(self) -> tuple[LockRecipe, ...]:
        """Return the recipes that match only next to a key of another recipe."""
        return tuple(recipe for recipe in self.in_order if recipe.beside)

    def neighbor_recipes_for(self, key: LockKey, matched: LockRecipe) -> tuple[LockRecipe, ...]:
        """Return the recipes that could replace `matched`, if the right neighbor exists."""
        if matched.kind is Kind.UNKNOWN:
            return self.neighbor_recipes
        # A registration that has lost its lease may have been matched as its product's data.
        is_unleased_data = matched.kind is Kind.DATA and not key.has_lease
        is_built_in = matched.basis is not Basis.OWN_RECIPE
        return self.unleased_variants if is_unleased_data and is_built_in else ()

    @cached_property
    def unleased_variants(self) -> tuple[LockRecipe, ...]:
        """Return the recipes for registrations that should have a lease, but have none."""
        return tuple(recipe for recipe in self.neighbor_recipes if recipe.is_always_leased)

    @cached_property
    def anchor_names(self) -> frozenset[str]:
        """Return the names of the recipes that appear in another recipe's `beside`."""
        return frozenset(
            name
            for recipe in self.neighbor_recipes
            if recipe.beside
            for name in recipe.beside.names
        )

    @cached_property
    def names(self) -> frozenset[str]:
        """Return every recipe name in use, including the shared names that output shows."""
        return frozenset(
            name for recipe in self.in_order for name in (recipe.name, recipe.recipe.value)
        ) | {Recipe.GO_ELECTION.value}

    @cached_property
    def _candidates(self) -> dict[tuple[bool, bytes], _Candidates]:
        """Index the recipes that need no neighbor by (has a lease, first byte of the value)."""
        alone = [recipe for recipe in self.in_order if not recipe.beside]
        return {
            (has_lease, first_byte): _Candidates(
                recipe
                for recipe in alone
                if recipe.may_match(has_lease=has_lease, first_byte=first_byte)
            )
            for has_lease in (True, False)
            for first_byte in _FIRST_BYTES
        }

    @cached_property
    def _unleased_candidates(self) -> _Candidates:
        """Return the recipes whose keys a scan must keep although they have no lease."""
        return _Candidates(
            recipe
            for recipe in self.in_order[:-1]
            if recipe.kind is not Kind.DATA
            or recipe.name in self.anchor_names
            or recipe.records_leader
            if any(
                recipe.may_match(has_lease=False, first_byte=first_byte)
                for first_byte in _FIRST_BYTES
            )
        )

    @cached_property
    def _by_output_name(self) -> dict[Recipe, list[LockRecipe]]:
        """Return the recipes grouped by the name that output shows for them."""
        groups: dict[Recipe, list[LockRecipe]] = {}
        for recipe in self.in_order:
            groups.setdefault(recipe.recipe, []).append(recipe)
        return groups

    @cached_property
    def _by_name(self) -> dict[str, LockRecipe]:
        return {recipe.name: recipe for recipe in self.in_order}

    @cached_property
    def _by_recipe(self) -> dict[Recipe, LockRecipe]:
        """Return one definition per output name: the one with that same name, or else the first."""
        by_recipe = {recipe.recipe: recipe for recipe in reversed(self.in_order)}
        by_recipe |= {
            recipe.recipe: recipe for recipe in self.in_order if recipe.name == recipe.recipe.value
        }
        return by_recipe | {Recipe.GO_ELECTION: by_recipe[Recipe.GO_MUTEX]}


class _Candidates:
    """
    Recipes to try on a key, with a prefilter.

    Most recipes require a rare substring, so a single regex search rules all of those out.
    """

    def __init__(self, recipes: Iterable[LockRecipe]) -> None:
        self._all = tuple(recipes)
        self._without_literal = tuple(
            recipe for recipe in self._all if len(recipe.match.longest_literal) <= 1
        )

    @cached_property
    def _any_literal(self) -> re.Pattern[bytes]:
        """Return the prefilter, compiled lazily since most scans meet few kinds of value."""
        texts = sorted({recipe.match.longest_literal for recipe in self._all} - {b"", b"/"})
        # Group the alternatives by first byte, so most positions need only one comparison.
        branches = (
            re.escape(first) + b"(?:" + b"|".join(re.escape(text[1:]) for text in group) + b")"
            for first, group in groupby(texts, key=itemgetter(slice(1)))
        )
        return re.compile(b"|".join(branches))

    def for_key(self, key: bytes) -> tuple[LockRecipe, ...]:
        """Return the recipes that could match a key, in order."""
        return self._all if self._any_literal.search(key) else self._without_literal


@cache
def load_built_in_recipes() -> RecipeRegistry:
    """Return the registry of built-in recipes. The files are read once, on the first call."""
    directory = Path(__file__).parent  # importlib.resources is slow to import
    texts = {name: directory.joinpath(name).read_text(encoding="utf-8") for name in BUILT_IN_FILES}
    recipes = (
        replace(parse_built_in_recipe(table), is_product=name == _PRODUCTS_FILE)
        for name, text in texts.items()
        for table in add_unleased_variants(toml.decode(text)["recipe"])
    )
    return RecipeRegistry(user_defined=(), built_in=tuple(recipes))
