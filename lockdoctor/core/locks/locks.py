"""Locks as etcd stores them: their keys, holder, waiters, recipe and kind."""

import enum
from collections.abc import Iterable, Mapping
from typing import ClassVar, NamedTuple

from msgspec import Struct
from msgspec.structs import force_setattr

from lockdoctor.core.locks.leases import NO_LEASE, LeaseId


class Recipe:
    """
    The name of a recipe: how a client library stores a lock as keys.

    The config file can add names. Names are interned, so they can be compared with `is`.
    """

    __slots__ = ("value",)

    value: str
    """The name as it appears in JSON, in the history and on screen."""

    _known: ClassVar[dict[str, Recipe]] = {}

    GO_MUTEX: ClassVar[Recipe]
    """Go's concurrency.Mutex, etcdctl lock and all clients of etcd's lock service."""
    GO_ELECTION: ClassVar[Recipe]
    """Go's concurrency.Election: the same keys, each with a candidate as its value."""
    RW_MUTEX: ClassVar[Recipe]
    """Go's RWMutex: held by any number of readers, or by one writer."""
    VITESS: ClassVar[Recipe]
    """Vitess locks: a directory of keys that end in their lease ID, in decimal."""
    PYTHON_ETCD3: ClassVar[Recipe]
    """python-etcd3's Lock: one key whose value is a 16-byte uuid1. Waiters write no key."""
    SINGLE_KEY: ClassVar[Recipe]
    """A lock that is one leased key, as written by etcd3gw, OpenStack tooz or Node's etcd3."""
    LEASED_KEY: ClassVar[Recipe]
    """A leased key that matches no lock recipe. It could be a lock or a registration."""
    UNLEASED_KEY: ClassVar[Recipe]
    """A key without a lease that matches no lock recipe."""

    def __new__(cls, value: str) -> Recipe:  # noqa: PYI034 - one object for each name
        """Return the interned instance for this name, creating it on first use."""
        if value not in cls._known:
            recipe = super().__new__(cls)
            recipe.value = value
            cls._known[value] = recipe
        return cls._known[value]

    def __repr__(self) -> str:
        return f"Recipe({self.value!r})"


Recipe.GO_MUTEX = Recipe("mutex")
Recipe.GO_ELECTION = Recipe("election")
Recipe.RW_MUTEX = Recipe("rw-mutex")
Recipe.VITESS = Recipe("vitess")
Recipe.PYTHON_ETCD3 = Recipe("python-etcd3")
Recipe.SINGLE_KEY = Recipe("single-key")
Recipe.LEASED_KEY = Recipe("leased-key")
Recipe.UNLEASED_KEY = Recipe("key-without-lease")


class Kind(enum.Enum):
    """
    What a key is used for, according to its recipe or the policy.

    The kind determines which behavior is normal: a lock should be released, but a leader key need
    not be.
    """

    LOCK = "lock"
    """Held for a job, then released."""
    ELECTION = "election"
    """Held for as long as its process lives, by design."""
    REGISTRATION = "registration"
    """Announces a service instance, and is kept for as long as that instance lives, by design."""
    DATA = "data"
    """Data of a known product. Clients do not compete for it."""
    IGNORE = "ignore"
    """Skipped, because the configuration says so."""
    UNKNOWN = "unknown"
    """Neither a recipe nor the configuration gives a kind: no verdict, and no remediation."""

    # Enum's __hash__ is slow Python code, and a report hashes the kind of every lock.
    __hash__ = object.__hash__


class Basis(enum.Enum):
    """How a key's kind was determined. This caps the confidence of its verdict."""

    POLICY = "policy"
    """Configured with --kind, a [[lock]] or a [[prefix]]."""
    OWN_RECIPE = "own-recipe"
    """Configured with a [[recipe]]."""
    LAYOUT = "layout"
    """Proven by the key's layout: no other use of etcd writes such keys."""
    LIKELY = "likely"
    """The layout usually indicates this kind, but has other uses too."""
    NAME = "name"
    """Only the key's name suggests a lock. Deleting the key requires a user's confirmation."""
    SHORT_HOLDS = "turns"
    """Only short holds, of this key or of similar keys, suggest a lock. Treated like NAME."""
    UNKNOWN = "unknown"
    """The kind is unknown, so the key gets no verdict."""

    @property
    def is_likely(self) -> bool:
        """Return whether the kind is probable but not certain. JSON calls this `likely`."""
        return self is Basis.LIKELY or self.is_hint

    @property
    def is_hint(self) -> bool:
        """Return whether only the key's name or behavior suggests a lock, so it may be data."""
        return self is Basis.NAME or self is Basis.SHORT_HOLDS

    @property
    def json_name(self) -> str:
        """Return the value of the JSON field `kind_basis`."""
        return Basis.LIKELY.value if self.is_likely else self.value

    @property
    def is_certain(self) -> bool:
        """Return whether the kind is configured or proven, and so does not cap confidence."""
        return self in {Basis.POLICY, Basis.OWN_RECIPE, Basis.LAYOUT}


class Seniority(enum.Enum):
    """
    The position of a hand-made lock's key among keys that differ from it only by a random ID.

    Those keys may be separate locks, or they may be the queue of a single lock.
    """

    NONE = enum.auto()
    OLDEST = enum.auto()
    LATER = enum.auto()
    """
    An older key exists, so this key may be a waiter.

    If this key is deleted, its client could enter the critical section while the holder is still in
    it.
    """


class Renewal(enum.Enum):
    """How often a recipe's clients are designed to renew their leases."""

    USUAL = "usually"
    """Every third of the TTL, or slightly later."""
    RARE = "rarely"
    """Hours apart, so a scan will not see a renewal."""
    NEVER = "never"
    """The lock is meant to expire with its lease."""


class KnownKind(NamedTuple):
    """A key's kind, together with how it was determined."""

    kind: Kind
    basis: Basis

    @property
    def is_guessed_lock(self) -> bool:
        """Return whether the key only looks like a lock: by its name, behavior or layout."""
        return self.kind is Kind.LOCK and self.basis.is_likely


CONTENDED_KINDS = (Kind.LOCK, Kind.ELECTION)
"""The kinds of key that clients compete for. If such a key never expires, it blocks everyone."""


class LockKey(
    Struct,
    frozen=True,
    gc=False,
    rename={"key": "key_base64", "lease_id": "lease", "value": "value_base64"},
):
    """An etcd key with its metadata. The journal stores these fields, so their names are fixed."""

    key: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease_id: LeaseId
    value: bytes = b""
    """The value, possibly truncated: no recipe needs more than its start."""
    value_size: int = 0
    """The size of the complete value, in bytes."""

    @property
    def has_lease(self) -> bool:
        """Return whether the key is attached to a lease. Without one, it never expires."""
        return self.lease_id != NO_LEASE

    @property
    def hold(self) -> Hold:
        """Return the identity of this key's current hold, which changes when it is recreated."""
        return Hold(self.key, self.create_revision)


class Hold(NamedTuple):
    """
    One lifetime of a lock key, from its creation to its deletion.

    The key alone is not enough: a session that unlocks and locks again reuses its key and lease,
    but gets a new create revision.
    """

    key: bytes
    create_revision: int


class KeySnapshot(Struct, frozen=True, kw_only=True):
    """The keys under one prefix at one revision, sorted by key."""

    asked_at: float
    answered_at: float
    revision: int
    raft_term: int
    keys: tuple[LockKey, ...]
    dropped_count: int = 0
    """The number of keys that were read but dropped from `keys`, because they need no analysis."""
    plain_counts: Mapping[bytes, int] = {}
    """How many of the dropped keys are plain data, by top-level directory."""


class LockId(NamedTuple):
    """The identity of one lock in a cluster."""

    name: bytes
    recipe: Recipe


class Lock(Struct, frozen=True, kw_only=True, gc=False):
    """One lock with its holder and waiters, at one revision."""

    name: bytes
    recipe: Recipe
    kind: Kind
    holder: LockKey | None
    """The key that holds the lock under its recipe. It may be unrelated: see `foreign_holder`."""
    sharers: tuple[LockKey, ...] = ()
    """Other keys that hold the lock along with the holder (RWMutex readers), oldest first."""
    waiters: tuple[LockKey, ...] = ()
    """The waiting keys, in the order in which they will acquire the lock."""
    foreign_holder: bool = False
    """
    Whether the holder is an unrelated key under the lock's name, rather than part of its queue.

    Go's Mutex waits for every older key under its name, whoever wrote it. Source: getOwner in
    etcd's client/v3/concurrency/mutex.go.
    """
    foreign_kind: Kind = Kind.UNKNOWN
    """The kind of the foreign holder. Even a registration blocks the queue."""
    basis: Basis = Basis.LAYOUT
    """How the kind was determined. Always UNKNOWN if the kind is unknown."""
    foreign_basis: Basis = Basis.UNKNOWN
    """How the foreign holder's kind was determined."""
    has_fixed_kind: bool = False
    """
    Whether this is a known product's leader, registration or data, whose kind is not configurable.
    """
    renewal: Renewal = Renewal.USUAL
    """How often this recipe's clients renew their leases."""
    layout: str = ""
    """The unique name of the `LockRecipe` that matched. Several layouts can share one `recipe`."""
    has_queue: bool = True
    """
    Whether waiters write keys too, according to the `LockRecipe`. If not, the lock is one key.

    Code that has only the key and the lock's name, such as a saved plan, uses `is_queue_key`.
    """
    queue_is_whole: bool = True
    """False if part of the queue may lie outside the scanned prefix, so the holder is uncertain."""
    seniority: Seniority = Seniority.NONE

    def __post_init__(self) -> None:
        """Keep `basis` consistent with an unknown kind."""
        if self.kind is Kind.UNKNOWN:
            force_setattr(self, "basis", Basis.UNKNOWN)

    @property
    def id(self) -> LockId:
        """Return the lock's identity across snapshots."""
        return LockId(self.name, self.recipe)

    @property
    def owners(self) -> tuple[LockKey, ...]:
        """Return all keys that hold the lock: the holder and any sharers."""
        return ((self.holder,) if self.holder else ()) + self.sharers

    @property
    def keys(self) -> tuple[LockKey, ...]:
        """Return the holder, sharers and waiters, in queue order."""
        return ((self.holder,) if self.holder else ()) + self.sharers + self.waiters

    @property
    def contenders(self) -> tuple[LockKey, ...]:
        """Return the lock's own keys in queue order, excluding a foreign holder."""
        return self.keys[1:] if self.foreign_holder else self.keys

    @property
    def hides_waiters(self) -> bool:
        """Return whether clients may be waiting invisibly, without a key in the queue."""
        # Vitess's TryLock lists the queue and, if the queue is not empty, gives up without writing
        # a key. Vitess's named locks and elections have no TryLock.
        # Source: go/vt/topo/etcd2topo/lock.go.
        has_keyless_callers = self.layout == Recipe.VITESS.value
        return has_keyless_callers or (not self.has_queue and self.kind is not Kind.REGISTRATION)

    @property
    def known_kind(self) -> KnownKind:
        """Return the lock's kind, and how it was determined."""
        return KnownKind(self.kind, self.basis)

    @property
    def effective_kind(self) -> KnownKind:
        """Return the foreign holder's kind if that is uncertain, and otherwise the lock's own."""
        if self.foreign_holder and not self.foreign_basis.is_certain:
            return KnownKind(self.foreign_kind, self.foreign_basis)
        return self.known_kind

    @property
    def kind_is_configured(self) -> bool:
        """Return whether the kind comes from a flag or the policy, rather than from the recipe."""
        return self.basis is Basis.POLICY

    def kind_of(self, key: LockKey) -> KnownKind:
        """Return the kind of one of the lock's keys, which differs only for a foreign holder."""
        if self._is_foreign(key):
            return KnownKind(self.foreign_kind, self.foreign_basis)
        return self.known_kind

    def may_be_data(self, key: LockKey) -> bool:
        """Return whether one of the lock's keys could be application data, judging by its kind."""
        kind = self.kind_of(key).kind
        return kind in {Kind.UNKNOWN, Kind.DATA} or (
            self._is_foreign(key) and kind not in CONTENDED_KINDS
        )

    def _is_foreign(self, key: LockKey) -> bool:
        return self.foreign_holder and key is self.holder


def is_queue_key(key: bytes, lock_name: bytes) -> bool:
    """Return whether a key is part of a queue. A single-key lock has the same name as its key."""
    return key != lock_name


WHOLE_CLUSTER_PREFIXES = frozenset({b"", b"/"})
"""The prefixes that users pass to scan a whole cluster."""


def outermost_prefixes(prefixes: Iterable[bytes]) -> tuple[bytes, ...]:
    """Return the prefixes in their original order, without duplicates or nested prefixes."""
    candidates = list(prefixes)

    def is_inside_another(prefix: bytes) -> bool:
        return any(prefix != other and prefix.startswith(other) for other in candidates)

    return tuple(dict.fromkeys(prefix for prefix in candidates if not is_inside_another(prefix)))
