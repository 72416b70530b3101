"""Decide to which locks a kind applies that an operator has stated."""

from __future__ import annotations

from collections.abc import Set as AbstractSet
from typing import NamedTuple, Protocol

from msgspec.structs import replace

from lockdoctor.locks.locks import CONTENDED_FOR, Basis, Kind, Lock
from lockdoctor.locks.recipes.registry import RecipeBook


class Neighbor(NamedTuple):
    """A key of a recipe that shows the kind of others beside it."""

    recipe: str
    folder: bytes
    """The beginning of the key, which they share."""


class Stated(Protocol):
    """What an operator has stated on keys; a Policy is this."""

    @property
    def recipes(self) -> RecipeBook:
        """Return the recipes."""

    @property
    def flag_kind(self) -> Kind | None:
        """Return the kind of every key by a flag; it precedes a recipe of one's own."""

    @property
    def states_kinds(self) -> bool:
        """Return whether a kind is stated for any key."""

    def kind_of(self, name: bytes) -> Kind | None:
        """Return what a lock of this name is for; None if no kind is stated."""

    def names_key(self, key: bytes) -> bool:
        """Return whether the kind is stated for this one key, by its whole name."""

    def is_stated_by_flag(self, name: bytes) -> bool:
        """Return whether only a flag, which is for all keys of a run, states this kind."""

    @property
    def neighbors(self) -> AbstractSet[Neighbor]:
        """Return the neighbors that are known to exist, wherever the keys were read."""


def with_stated_kind(lock: Lock, stated: Stated, *, is_data: bool = False) -> Lock:
    """
    Return the lock with the kind that the operator stated.

    A flag precedes a recipe of one's own, which precedes a [[prefix]]. The data of a known product
    can only be ignored.
    """
    is_own = lock.basis is Basis.OWN_RECIPE
    kind = stated.flag_kind if is_own else stated.kind_of(lock.name)
    if kind is None or (kind is lock.kind and lock.basis.is_certain):
        return lock
    if kind is not Kind.IGNORE and (is_data or _keeps_kind(lock, kind, stated)):
        return lock
    return replace(lock, kind=kind, basis=Basis.POLICY)


def _keeps_kind(lock: Lock, kind: Kind, stated: Stated) -> bool:
    """
    Return whether a stated kind does not apply to a lock.

    A verdict ends with the command that deletes the key. So a known product's leader or
    registration is never one; a key without a lease that has a value, which is likely data, only if
    that key is named; and a flag, which is for all keys, makes no lock of what a recipe knows. A
    registration can be stated of any other key: no command acts on it by its verdict.
    """
    if lock.has_fixed_kind:
        return True
    keys = lock.contenders
    if any(map(stated.names_key, (lock.name, *(key.key for key in keys)))):
        return False
    if lock.kind in {Kind.UNKNOWN, Kind.DATA}:
        are_data = bool(keys) and not any(key.has_lease or not key.value_size for key in keys)
        return are_data and kind in CONTENDED_FOR
    is_known = lock.kind is not Kind.LOCK
    return is_known and kind is Kind.LOCK and stated.is_stated_by_flag(lock.name)
