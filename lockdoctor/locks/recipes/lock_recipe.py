"""`LockRecipe`: how one client library or product lays out a lock as keys."""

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
_TEMPLATE_PLACEHOLDER = re.compile(r"\{([^{}]*)\}")


class ProductKey(NamedTuple):
    """The role that a key plays in the product that wrote it."""

    product: str
    """The product's name, such as Patroni."""
    root: bytes
    """The product's prefix, such as /service. The same name under two roots is two instances."""
    instance: bytes
    """The name that users gave the instance, such as shop-db. Empty if a root has only one."""
    role: str
    """A countable noun, such as leader, member or API server."""
    owner: bytes
    """Who wrote the key, such as pg2. Empty if neither its name nor its value says."""
    loss: str
    """One sentence on what it means if the key disappears. Empty if that matters little."""
    leader: bytes = b""
    """For a candidate's key, the leader key of its election."""
    is_paused: bool = False
    """Whether this key says that automatic failover is turned off."""
    leader_command: str = ""
    """The product's own command for finding its leader."""


class TemplateError(ValueError):
    """A template is invalid. The message is one sentence."""


class Template(Struct, frozen=True):
    """
    Text with placeholders that are filled in from a key, such as `{namespace}/{component}`.

    A placeholder refers to one in the recipe's pattern. In addition, `{value}` is the whole value,
    and `{value.Address}` is a field of a JSON value: a string, a number or a list of those.
    """

    parts: tuple[str, ...]
    """Literal text and placeholder names, alternating. Literal text comes first and last."""

    def fill(self, match: re.Match[bytes], key: LockKey) -> bytes:
        """Fill in the template from a key. Return b"" if any placeholder but {root} is empty."""
        names = self.parts[1::2]
        values = [_resolve_placeholder(name, match, key) for name in names]
        if not all(value or name == ROOT for name, value in zip(names, values, strict=True)):
            return b""
        texts = [text.encode() for text in self.parts[::2]]
        return texts[0] + b"".join(map(bytes.__add__, values, texts[1:]))


class InProduct(Struct, frozen=True):
    """The fields of a recipe that describe its product, with the templates not yet filled in."""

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
        """Describe a key's role in the product. `match` is the key matched against the pattern."""
        root, instance = match.groupdict().get(ROOT) or b"", self.instance.fill(match, key)
        parent, _, directory = root.rpartition(b"/")
        if instance.isdigit() and parent:
            # A bare number is not a useful name, so include its directory. With Citus, Patroni
            # writes /service/shop-db/0/leader.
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
    Parse a template that may refer to the value and to the pattern's `placeholders`.

    Raises:
        TemplateError: It refers to anything else, or has an unmatched brace.
    """
    parts = tuple(_TEMPLATE_PLACEHOLDER.split(text))
    for name in parts[1::2]:
        if name not in placeholders and name.partition(".")[0] != _VALUE:
            known = ", ".join(f"{{{part}}}" for part in (*placeholders, _VALUE))
            raise TemplateError(f"{{{name}}} is not in the match. Use one of {known}")
    if any(brace in text for text in parts[::2] for brace in "{}"):
        raise TemplateError("unmatched brace. Write {name} for a part of the key")
    return Template(parts)


def _resolve_placeholder(name: str, match: re.Match[bytes], key: LockKey) -> bytes:
    """Look up a placeholder in the key's name or value. Return b"" if it is missing."""
    if name in match.re.groupindex:
        return match[name]
    _, *fields = name.split(".")
    if not fields:
        # A truncated value would be misleading, so treat it as missing.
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
    """The least recently written key. Rewriting a key moves it to the back of the queue."""
    READERS_OR_WRITER = "readers-or-writer"
    """In mod revision order: one writer, or all the readers ahead of the first writer."""
    ONLY_KEY = "only-key"
    """The lock is a single key, and waiters write no keys."""


@dataclass(frozen=True, eq=False, kw_only=True)
class LockRecipe:
    """A parsed [[recipe]] table: a key pattern, further conditions, and who holds the lock."""

    name: str
    """The unique name. Output shows `recipe` instead, which several recipes can share."""
    recipe: Recipe
    match: KeyPattern
    kind: Kind
    basis: Basis = Basis.LAYOUT
    """How certain the kind is for a key that matches."""
    holder: HolderRule = HolderRule.ONLY_KEY
    conditions: tuple[Condition, ...] = ()
    beside: Beside | None = None
    renewal: Renewal = Renewal.USUAL
    has_several_uses: bool = False
    """Other programs use this layout for another purpose, so a configured kind overrides it."""
    records_leader: bool = False
    """A data key that names a leader in its value, so a scan keeps it."""
    source: str = ""
    """Where the layout is defined, usually in the client's source code."""
    in_product: InProduct | None = None
    """The keys' role in their product. None for a library that many programs use."""

    @cached_property
    def _placeholder_after_name(self) -> str:
        """Return "lease" if the lock's name is whatever precedes {lease}, and otherwise ""."""
        return LEASE if self.can_wait and self.match.placeholder(LOCK) is None else ""

    @cached_property
    def can_wait(self) -> bool:
        """Return whether waiters write keys too, and so form a visible queue."""
        return self.holder is not HolderRule.ONLY_KEY

    def may_take(self, *, has_lease: bool, first_byte: bytes) -> bool:
        """Return whether a key might match, given only its lease and its value's first byte."""
        return all(_may_meet(condition, has_lease, first_byte) for condition in self.conditions)

    @cached_property
    def queue_ending(self) -> bytes:
        """Return the bytes that follow the lock's name in every key of its queue, such as "/"."""
        if not self.can_wait:
            return b""
        parts = list(self.match.parts)
        names = [part if isinstance(part, str) else part.name for part in parts]
        if self._placeholder_after_name:
            return b"/"
        after = parts[names.index(LOCK) + 1]
        return after.encode() if isinstance(after, str) else b""

    def lock_name(self, key: LockKey) -> bytes | None:
        """Return the name of the key's lock, or None if the key does not match this recipe."""
        match = self.match.regex.fullmatch(key.key)
        if match is None:
            return None
        for condition in self.conditions:
            if not condition.holds(key, match):
                return None
        if self._placeholder_after_name:
            # Drop the lease ID and the slash before it.
            return key.key[: match.start(self._placeholder_after_name) - 1]
        if not self.can_wait:
            return key.key
        return key.key[: match.end(LOCK)]

    def may_be_unleased(self, key: bytes) -> bool:
        """Return whether a key without a lease could match this recipe, judging by its name."""
        return self.match.regex_without_lease.fullmatch(key) is not None

    def failed(self, key: LockKey) -> Iterator[Condition]:
        """Yield the conditions that a key fails. Yield nothing if its name does not match."""
        match = self.match.split(key.key)
        if match is not None:
            yield from (
                condition for condition in self.conditions if not condition.holds(key, match)
            )

    def folder(self, key: bytes) -> bytes | None:
        """Return the prefix that a key shares with its neighbors, or None if it does not match."""
        return self.match.folder(key)

    def queue_prefix(self, name: bytes) -> bytes:
        """Return the prefix that covers every key in a lock's queue."""
        return name + self.queue_ending

    def order(self, key: LockKey) -> int:
        """Return the revision that determines a key's place in the queue. The lowest goes first."""
        return key.mod_revision if self.is_by_write else key.create_revision

    @cached_property
    def is_by_write(self) -> bool:
        """Return whether the queue is ordered by mod revision rather than create revision."""
        return self.holder in {HolderRule.LOWEST_MOD_REVISION, HolderRule.READERS_OR_WRITER}

    @cached_property
    def proves_without_lease(self) -> bool:
        """Return whether the kind is certain even if no key of the queue has a lease."""
        is_user_defined = self.basis is Basis.OWN_RECIPE
        return is_user_defined or not self.can_wait or HasLease(wanted=False) in self.conditions

    @cached_property
    def has_fixed_kind(self) -> bool:
        """
        Return whether a configured kind cannot override this recipe's kind.

        A lock can always be reconfigured: only its users know whether it is really a leader.
        """
        is_not_lock = self.kind not in {Kind.LOCK, Kind.UNKNOWN}
        return is_not_lock and self.basis is not Basis.OWN_RECIPE and not self.has_several_uses

    @cached_property
    def known_kind(self) -> KnownKind:
        """Return the kind and basis of a key that matches this recipe."""
        return KnownKind(self.kind, self.basis)

    def product_key(self, lock: bytes, key: LockKey | None) -> ProductKey | None:
        """Describe a key's role in its product, using only the lock's name if the key is gone."""
        if self.in_product is None:
            return None
        match = self.match.split(key.key) if key else None
        if key is None or match is None:
            key = LockKey(self.name_of_a_key(lock), 0, 0, 0, NO_LEASE)
            match = self.match.split(key.key)
        return self.in_product.describe(match, key) if match else None

    def name_of_a_key(self, lock: bytes) -> bytes:
        """Make up a key name for a lock, to match the pattern against when its keys are gone."""
        return self.queue_prefix(lock) + b"0" if self.can_wait else lock

    def holding(self, queue: Iterable[LockKey]) -> list[LockKey]:
        """Return the keys that hold the lock, given a non-empty queue in order."""
        if self.holder is not HolderRule.READERS_OR_WRITER:
            return [next(iter(queue))]
        readers: list[LockKey] = []
        for key in queue:
            if self._key_part(key, "mode") == b"write":
                # A writer holds the lock only if no reader is ahead of it.
                return readers or [key]
            readers.append(key)
        return readers

    def written_at(self, key: LockKey) -> float | None:
        """
        Return when the client began acquiring the lock, in Unix time on its own clock, or None.

        Some recipes write that time into the key as `{time:ns}`, others into the value as a uuid1.
        """
        if self._has_time:
            time = self._key_part(key, "time")
            return int(time) / 1e9 if time else None
        return uuid1_written_at(key.value)

    @cached_property
    def _has_time(self) -> bool:
        return self.match.placeholder("time") is not None

    def _key_part(self, key: LockKey, name: str) -> bytes | None:
        """Return the part of a key that matches the named placeholder."""
        match = self.match.split(key.key)
        return match[name] if match else None


def _may_meet(condition: Condition, has_lease: bool, first_byte: bytes) -> bool:  # noqa: FBT001 - data, not a mode switch
    """Return whether a key could meet a condition, given its lease and its value's first byte."""
    match condition:
        case HasLease(wanted):
            return has_lease is wanted
        case ValueIs(ValueForm.EMPTY):
            return not first_byte
        case ValueIs(ValueForm.JSON) | JsonFields():
            return first_byte == b"{"
        case JsonLease():
            return has_lease and first_byte == b"{"
        case ValueIs() | ValueBegins():
            return bool(first_byte)
        case _:
            return True
