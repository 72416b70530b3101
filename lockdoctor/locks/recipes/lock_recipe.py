"""A recipe: how one client library or product stores a lock as keys."""

from __future__ import annotations

import enum
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any, NamedTuple

from msgspec import Struct

from lockdoctor.locks.leases import NO_LEASE
from lockdoctor.locks.locks import Basis, Kind, KnownKind, LockKey, Recipe, Renewal
from lockdoctor.locks.recipes.pattern import (
    LEASE,
    LOCK,
    ROOT,
    Beside,
    Condition,
    HasLease,
    JsonFields,
    JsonLease,
    KeyPattern,
    ValueBegins,
    ValueForm,
    ValueIs,
)
from lockdoctor.locks.recipes.values import json_members, uuid1_written_at

_VALUE = "value"
_NAME = re.compile(r"\{([^{}]*)\}")


class ProductKey(NamedTuple):
    """The role of one key in the product that wrote it."""

    product: str
    """Its name, such as Patroni."""
    root: bytes
    """Its prefix, such as /service. The same name under two roots is two instances."""
    instance: bytes
    """The name that its users gave it, such as shop-db; empty where a root has one instance."""
    role: str
    """A noun that can be counted: leader, member, API server."""
    owner: bytes
    """Who wrote the key, such as pg2; empty where neither its name nor its value shows it."""
    loss: str
    """What it means if the key is gone, in one sentence; empty where it means little."""
    leader: bytes = b""
    """For a candidate: the leader key of its election."""
    is_paused: bool = False
    """Whether this key says that automatic failover is turned off."""
    leader_command: str = ""
    """The product's command that names its leader."""


class TemplateError(ValueError):
    """A template names what a key does not have; the message is one sentence."""


class Template(Struct, frozen=True):
    """
    Text with parts of a key, such as `{namespace}/{component}`.

    A name is that of a placeholder of the recipe's pattern. `{value}` is the whole value, and
    `{value.Address}` a field of a JSON value: a text, a number or a list of them.
    """

    parts: tuple[str, ...]
    """Text and names in turns; text comes first and last."""

    def fill(self, match: re.Match[bytes], key: LockKey) -> bytes:
        """Return the text for one key, or nothing if the key lacks one of the parts."""
        names = self.parts[1::2]
        values = [_part(name, match, key) for name in names]
        if not all(value or name == ROOT for name, value in zip(names, values, strict=True)):
            return b""
        texts = [text.encode() for text in self.parts[::2]]
        return texts[0] + b"".join(map(bytes.__add__, values, texts[1:]))


class InProduct(Struct, frozen=True):
    """What a recipe declares about the product that writes its keys."""

    product: str
    role: str
    instance: Template
    owner: Template
    leader: Template
    paused: Template
    loss: str = ""
    loss_if_paused: str = ""
    leader_command: str = ""

    def describe(self, match: re.Match[bytes], key: LockKey) -> ProductKey:
        """Return the role of one key; `match` has the parts of its name."""
        root, instance = match.groupdict().get(ROOT) or b"", self.instance.fill(match, key)
        parent, _, directory = root.rpartition(b"/")
        if instance.isdigit() and parent:
            # A number alone names nothing. With Citus, Patroni writes /service/shop-db/0/leader.
            root, instance = parent, directory + b"/" + instance
        return ProductKey(
            product=self.product,
            root=root,
            instance=instance,
            role=self.role,
            owner=self.owner.fill(match, key),
            loss=self.loss,
            leader=self.leader.fill(match, key),
            is_paused=self.paused.fill(match, key) == b"true",
            leader_command=self.leader_command,
        )


def parse_template(text: str, placeholders: list[str]) -> Template:
    """
    Return the template in a text.

    Raises:
        TemplateError: It names neither the value nor a placeholder of the pattern.
    """
    parts = tuple(_NAME.split(text))
    for name in parts[1::2]:
        if name not in placeholders and name.partition(".")[0] != _VALUE:
            known = ", ".join(f"{{{part}}}" for part in (*placeholders, _VALUE))
            raise TemplateError(f"{{{name}}} is not in the match. Use one of {known}")
    if any(brace in text for text in parts[::2] for brace in "{}"):
        raise TemplateError("unmatched brace. Write {name} for a part of the key")
    return Template(parts)


def _part(name: str, match: re.Match[bytes], key: LockKey) -> bytes:
    if name in match.re.groupindex:
        return match[name]
    _, *fields = name.split(".")
    if not fields:
        return key.value if len(key.value) == key.value_size else b""
    value: Any = json_members(key)
    for field in fields:
        value = value.get(field) if isinstance(value, Mapping) else None
    if isinstance(value, list):
        value = ", ".join(map(str, value))
    elif isinstance(value, bool):
        value = str(value).lower()
    return str(value).encode(errors="backslashreplace") if isinstance(value, str | int) else b""


class HolderRule(enum.Enum):
    """Which key of a queue holds the lock."""

    LOWEST_CREATE_REVISION = "lowest-create-revision"
    LOWEST_MOD_REVISION = "lowest-mod-revision"
    """The key that was written first; a later write loses the place."""
    READERS_OR_WRITER = "readers-or-writer"
    """By the last write: a writer alone, or all readers before the first writer."""
    ONLY_KEY = "only-key"
    """The lock is one key; waiters have no key."""


@dataclass(frozen=True, eq=False, kw_only=True)
class LockRecipe:
    """One recipe, as a file declares it: a pattern, conditions, and who holds."""

    name: str
    """Unique; `recipe` is what outputs show."""
    recipe: Recipe
    match: KeyPattern
    kind: Kind
    basis: Basis = Basis.LAYOUT
    """How certain the kind is where a key is of this recipe."""
    holder: HolderRule = HolderRule.ONLY_KEY
    conditions: tuple[Condition, ...] = ()
    beside: Beside | None = None
    renewal: Renewal = Renewal.USUAL
    has_several_uses: bool = False
    """Other programs use this layout for another purpose, so a configured kind overrides it."""
    records_leader: bool = False
    """A data key that names a leader in its value, so a scan keeps it."""
    source: str = ""
    """Where the layout is defined."""
    in_product: InProduct | None = None
    """What such a key is in its product; None for a library that many programs use."""

    @cached_property
    def _after_name(self) -> str:
        """Return the placeholder that a lock's name ends before; "" if it ends with `{lock}`."""
        return LEASE if self.can_wait and self.match.placeholder(LOCK) is None else ""

    @cached_property
    def can_wait(self) -> bool:
        """Return whether waiters have keys, too."""
        return self.holder is not HolderRule.ONLY_KEY

    def may_take(self, *, has_lease: bool, begins: bytes) -> bool:
        """Return whether a key might match, judging by its lease and its value's first byte."""
        return all(_may_hold(condition, has_lease, begins) for condition in self.conditions)

    @cached_property
    def queue_ending(self) -> bytes:
        """Return what the keys of a queue have in common after the name of their lock."""
        if not self.can_wait:
            return b""
        parts = list(self.match.parts)
        names = [part if isinstance(part, str) else part.name for part in parts]
        if self._after_name:
            return b"/"
        after = parts[names.index(LOCK) + 1]
        return after.encode() if isinstance(after, str) else b""

    def lock_name(self, key: LockKey) -> bytes | None:
        """Return the name of the key's lock, or None if the key is not of this recipe."""
        match = self.match.regex.fullmatch(key.key)
        if match is None:
            return None
        for condition in self.conditions:
            if not condition.holds(key, match):
                return None
        if self._after_name:
            return key.key[: match.start(self._after_name) - 1]
        if not self.can_wait:
            return key.key
        return key.key[: match.end(LOCK)]

    def may_be_unleased(self, key: bytes) -> bool:
        """Return whether a key without a lease can be of this recipe, whatever its value."""
        return self.match.regex_without_lease.fullmatch(key) is not None

    def failed(self, key: LockKey) -> Iterator[Condition]:
        """Yield the conditions that the key does not meet, where its name matches."""
        match = self.match.split(key.key)
        if match is not None:
            yield from (
                condition for condition in self.conditions if not condition.holds(key, match)
            )

    def folder(self, key: bytes) -> bytes | None:
        """Return the beginning that a key shares with its neighbors."""
        return self.match.folder(key)

    def queue_prefix(self, name: bytes) -> bytes:
        """Return the prefix of the keys of the whole queue."""
        return name + self.queue_ending

    def order(self, key: LockKey) -> int:
        """Return the number by which the queue is ordered, the oldest first."""
        return key.mod_revision if self.is_by_write else key.create_revision

    @cached_property
    def is_by_write(self) -> bool:
        """Return whether the queue is ordered by the last write of each key."""
        return self.holder in {HolderRule.LOWEST_MOD_REVISION, HolderRule.READERS_OR_WRITER}

    @cached_property
    def proves_without_lease(self) -> bool:
        """Return whether the kind is certain even if no key of the queue has a lease."""
        is_stated = self.basis is Basis.OWN_RECIPE
        return is_stated or not self.can_wait or HasLease(wanted=False) in self.conditions

    @cached_property
    def has_fixed_kind(self) -> bool:
        """
        Return whether a configured kind cannot override this recipe.

        A lock can always be redeclared: only its users know whether it is really a leader.
        """
        is_other = self.kind not in {Kind.LOCK, Kind.UNKNOWN}
        return is_other and self.basis is not Basis.OWN_RECIPE and not self.has_several_uses

    @cached_property
    def known_kind(self) -> KnownKind:
        """Return the kind of a key of this recipe."""
        return KnownKind(self.kind, self.basis)

    def product_key(self, lock: bytes, key: LockKey | None) -> ProductKey | None:
        """Return what a key is in its product; by the lock's name alone if it is gone."""
        if self.in_product is None:
            return None
        match = self.match.split(key.key) if key else None
        if key is None or match is None:
            key = LockKey(self.name_of_a_key(lock), 0, 0, 0, NO_LEASE)
            match = self.match.split(key.key)
        return self.in_product.describe(match, key) if match else None

    def name_of_a_key(self, lock: bytes) -> bytes:
        """Return a name that a key of a lock can have."""
        return self.queue_prefix(lock) + b"0" if self.can_wait else lock

    def holding(self, queue: Iterable[LockKey]) -> list[LockKey]:
        """Return the keys that hold the lock, of an ordered queue with at least one key."""
        if self.holder is not HolderRule.READERS_OR_WRITER:
            return [next(iter(queue))]
        holding: list[LockKey] = []
        for key in queue:
            if self._part(key, "mode") == b"write":
                return holding or [key]
            holding.append(key)
        return holding

    def written_at(self, key: LockKey) -> float | None:
        """
        Return when the attempt began, in POSIX seconds of the client's clock, or None.

        Some recipes write this time into the key as `{time:ns}`, some into the value.
        """
        if self._has_time:
            time = self._part(key, "time")
            return int(time) / 1e9 if time else None
        return uuid1_written_at(key.value)

    @cached_property
    def _has_time(self) -> bool:
        return self.match.placeholder("time") is not None

    def _part(self, key: LockKey, name: str) -> bytes | None:
        match = self.match.split(key.key)
        return match[name] if match else None


def _may_hold(condition: Condition, has_lease: bool, begins: bytes) -> bool:  # noqa: FBT001 - two facts on a key
    match condition:
        case HasLease(wanted):
            return has_lease is wanted
        case ValueIs(ValueForm.EMPTY):
            return not begins
        case ValueIs(ValueForm.JSON) | JsonFields():
            return begins == b"{"
        case JsonLease():
            return has_lease and begins == b"{"
        case ValueIs() | ValueBegins():
            return bool(begins)
        case _:
            return True
