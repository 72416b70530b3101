"""`LockRecipe`: how one client library or product lays out a lock as keys."""

import enum
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property

from lockdoctor.core.locks.leases import NO_LEASE
from lockdoctor.core.locks.locks import Basis, Kind, KnownKind, LockKey, Recipe, Renewal
from lockdoctor.core.locks.recipes.conditions import (
    Beside,
    Condition,
    HasLease,
    JsonFields,
    JsonLease,
    ValueBegins,
    ValueForm,
    ValueIs,
)
from lockdoctor.core.locks.recipes.pattern import LEASE, LOCK, KeyPattern
from lockdoctor.core.locks.recipes.product import ProductInfo, ProductKey
from lockdoctor.core.locks.recipes.values import uuid1_written_at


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
    """
    Whether other programs use this layout for other purposes. If so, its kind is configurable.
    """
    is_always_leased: bool = False
    """
    Whether the product always attaches these keys to a lease. If so, an unleased key is stale.
    """
    records_leader: bool = False
    """Whether this is a data key whose value names a leader. Scans keep it for the cluster map."""
    new_lease_under: bytes | None = None
    """Under this prefix, the client grants a new lease just before it creates each key."""
    source: str = ""
    """Where the layout is defined, usually in the client's source code."""
    product_info: ProductInfo | None = None
    """The keys' role in their product. None for a library that many programs use."""
    is_product: bool = False
    """Whether only one product writes these keys, and not any program that uses a framework."""

    @cached_property
    def _name_ends_at_lease(self) -> bool:
        """Return whether the lock's name is whatever precedes {lease}."""
        return self.has_queue and self.match.placeholder(LOCK) is None

    @cached_property
    def has_queue(self) -> bool:
        """Return whether waiters write keys too, and so form a visible queue."""
        return self.holder is not HolderRule.ONLY_KEY

    def may_match(self, *, has_lease: bool, first_byte: bytes) -> bool:
        """Return whether a key might match, given only its lease and its value's first byte."""
        return all(_may_meet(condition, has_lease, first_byte) for condition in self.conditions)

    @cached_property
    def queue_suffix(self) -> bytes:
        """Return the bytes that follow the lock's name in every key of its queue, such as "/"."""
        if not self.has_queue:
            return b""
        if self._name_ends_at_lease:
            return b"/"
        names = [part if isinstance(part, str) else part.name for part in self.match.parts]
        after = self.match.parts[names.index(LOCK) + 1]
        return after.encode() if isinstance(after, str) else b""

    def lock_name(self, key: LockKey) -> bytes | None:
        """Return the name of the key's lock, or None if the key does not match this recipe."""
        match = self.match.regex.fullmatch(key.key)
        if match is None:
            return None
        for condition in self.conditions:
            if not condition.is_met(key, match):
                return None
        if self._name_ends_at_lease:
            return key.key[: match.start(LEASE) - 1]  # without the slash before the lease ID
        if not self.has_queue:
            return key.key
        return key.key[: match.end(LOCK)]

    def directory_of(self, key: bytes) -> bytes | None:
        """Return the prefix that a key shares with its neighbors, or None if it does not match."""
        directory = self.match.directory_of(key)
        # If the first placeholder ends the key, as in `masterleases/{address}`, then `directory` is
        # the whole key, which no neighbor shares. Use the parent directory instead.
        return key.rpartition(b"/")[0] if self.is_always_leased and directory == key else directory

    def queue_prefix(self, name: bytes) -> bytes:
        """Return the prefix that covers every key in a lock's queue."""
        return name + self.queue_suffix

    def queue_revision(self, key: LockKey) -> int:
        """Return the revision that determines a key's place in the queue. The lowest goes first."""
        return key.mod_revision if self.is_ordered_by_mod_revision else key.create_revision

    @cached_property
    def is_ordered_by_mod_revision(self) -> bool:
        """Return whether the queue is ordered by mod revision rather than create revision."""
        return self.holder in {HolderRule.LOWEST_MOD_REVISION, HolderRule.READERS_OR_WRITER}

    @cached_property
    def is_certain_without_lease(self) -> bool:
        """Return whether the kind is certain even if no key of the queue has a lease."""
        is_user_defined = self.basis is Basis.OWN_RECIPE
        return is_user_defined or not self.has_queue or HasLease(wanted=False) in self.conditions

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
        if self.product_info is None:
            return None
        match = self.match.split(key.key) if key else None
        if key is None or match is None:
            key = LockKey(self.example_key(lock), 0, 0, 0, NO_LEASE)
            match = self.match.split(key.key)
        return self.product_info.describe(match, key) if match else None

    def example_key(self, lock: bytes) -> bytes:
        """Make up a key name for a lock whose keys are gone, so that the pattern can be matched."""
        return self.queue_prefix(lock) + b"0" if self.has_queue else lock

    def select_holders(self, queue: Iterable[LockKey]) -> list[LockKey]:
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

    def has_new_lease(self, key: LockKey) -> bool:
        """Return whether the client granted a new lease just before it created this key."""
        prefix = self.new_lease_under
        return prefix is not None and key.version == 1 and key.key.startswith(prefix)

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
