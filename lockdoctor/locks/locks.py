"""Locks as keys in etcd: their holder, their waiters, and their recipe."""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping
from typing import ClassVar, NamedTuple

from msgspec import Struct
from msgspec.structs import force_setattr

from lockdoctor.locks.leases import NO_LEASE, LeaseId


class Recipe:
    """
    The name of a recipe: how a client library stores a lock as keys.

    The config file can add names. Names are interned, so they can be compared with `is`.
    """

    __slots__ = ("value",)

    value: str
    """As it appears in JSON, in the history and on screen."""

    _known: ClassVar[dict[str, Recipe]] = {}

    GO_MUTEX: ClassVar[Recipe]
    """Go's concurrency.Mutex, etcdctl lock and all clients of etcd's lock service."""
    GO_ELECTION: ClassVar[Recipe]
    """Go's concurrency.Election: the same keys, each with a candidate as its value."""
    RW_MUTEX: ClassVar[Recipe]
    """Go's RWMutex: many readers hold at once, a writer alone."""
    VITESS: ClassVar[Recipe]
    """Vitess's locks: a folder of keys that end in their lease, in decimal."""
    PATRONI: ClassVar[Recipe]
    """Patroni's leader key, beside its member keys."""
    PYTHON_ETCD3: ClassVar[Recipe]
    """python-etcd3's Lock: one key, a 16-byte uuid1 as its value; waiters leave no key."""
    SINGLE_KEY: ClassVar[Recipe]
    """One key with a lease that etcd3gw, OpenStack tooz or node's etcd3 writes as a lock."""
    REGISTRATION: ClassVar[Recipe]
    """A service's own entry of an unambiguous format: go-zero, Milvus, Kubernetes ..."""
    LEASED_KEY: ClassVar[Recipe]
    """A key with a lease that matches no lock recipe: perhaps a lock, perhaps a registration."""
    UNLEASED_KEY: ClassVar[Recipe]
    """A key without a lease that matches no lock recipe."""

    def __new__(cls, value: str) -> Recipe:  # noqa: PYI034 - one object for each name
        """Return the one object of this name."""
        if value not in cls._known:
            new = super().__new__(cls)
            new.value = value
            cls._known[value] = new
        return cls._known[value]

    def __repr__(self) -> str:
        """Return the name as a test shows it."""
        return f"Recipe({self.value!r})"


Recipe.GO_MUTEX = Recipe("mutex")
Recipe.GO_ELECTION = Recipe("election")
Recipe.RW_MUTEX = Recipe("rw-mutex")
Recipe.VITESS = Recipe("vitess")
Recipe.PATRONI = Recipe("patroni")
Recipe.PYTHON_ETCD3 = Recipe("python-etcd3")
Recipe.SINGLE_KEY = Recipe("single-key")
Recipe.REGISTRATION = Recipe("registration")
Recipe.LEASED_KEY = Recipe("leased-key")
Recipe.UNLEASED_KEY = Recipe("key-without-lease")


class Kind(enum.Enum):
    """What a key is for, by its recipe or the policy; it decides what is normal."""

    LOCK = "lock"
    """Held for a job, then released."""
    ELECTION = "election"
    """Held as long as its process lives, by design."""
    REGISTRATION = "registration"
    """A service's own entry, kept as long as the service lives, by design."""
    DATA = "data"
    """Data of a known product, which no client competes for."""
    IGNORE = "ignore"
    """Skipped, by config."""
    UNKNOWN = "unknown"
    """No recipe or config gives the kind, so it gets no verdict and is never acted on."""


class Basis(enum.Enum):
    """How the kind of a key is known; a verdict is never more confident."""

    POLICY = "policy"
    """Configured with --kind, a [[lock]] or a [[prefix]]."""
    OWN_RECIPE = "own-recipe"
    """Configured with a [[recipe]]."""
    LAYOUT = "layout"
    """Proven: no other use of etcd writes such keys."""
    LIKELY = "likely"
    """The layout usually means this, but has other uses."""
    UNKNOWN = "unknown"
    """The key gets no verdict."""

    @property
    def is_certain(self) -> bool:
        """Return whether the kind is configured or proven, and so does not cap confidence."""
        return self in {Basis.POLICY, Basis.OWN_RECIPE, Basis.LAYOUT}


class Renewal(enum.Enum):
    """When a client renews the lease of its key, by design."""

    USUAL = "usually"
    """After a third of the TTL, or a little later."""
    RARE = "rarely"
    """After hours: a scan sees no renewal."""
    NEVER = "never"
    """The lock is meant to expire with its lease."""


class KnownKind(NamedTuple):
    """What a key is for, and how that is known."""

    kind: Kind
    basis: Basis

    @property
    def may_be_planned(self) -> bool:
        """Return whether `revoke` and --treat may act on a confirmed leak of it by default."""
        return self.kind is Kind.LOCK and self.basis.is_certain


CONTENDED_FOR = (Kind.LOCK, Kind.ELECTION)
"""The kinds with one holder at a time, where a key that never expires blocks everyone."""


class LockKey(
    Struct,
    frozen=True,
    gc=False,
    rename={"key": "key_base64", "lease_id": "lease", "value": "value_base64"},
):
    """One key of the scanned range; the journal stores it by these names."""

    key: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease_id: LeaseId
    value: bytes = b""
    """The start of the value; no recipe needs more."""
    value_size: int = 0
    """Bytes in the whole value."""

    @property
    def has_lease(self) -> bool:
        """Return whether the key has a lease, without which etcd never deletes it."""
        return self.lease_id != NO_LEASE

    @property
    def hold(self) -> Hold:
        """Return this hold of the key: a client that locks again writes the key again."""
        return Hold(self.key, self.create_revision)


class Hold(NamedTuple):
    """
    One key in a queue, from its creation to its deletion.

    A session that unlocks and locks again reuses its key and lease, with a new create revision.
    """

    key: bytes
    create_revision: int


class KeySnapshot(Struct, frozen=True, kw_only=True):
    """All keys of one prefix at one revision, in the order of the keys."""

    asked_at: float
    answered_at: float
    revision: int
    raft_term: int
    keys: tuple[LockKey, ...]
    left_out: int = 0
    """The number of keys that were read and need not be examined."""
    plain: Mapping[bytes, int] = {}
    """How many of these are plain data, by top folder."""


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
    """The key that owns the lock under its recipe; it can be a key of another lock (see below)."""
    sharers: tuple[LockKey, ...] = ()
    """
    The keys that hold it together with the holder, where the recipe allows it; the next oldest
    first.
    """
    waiters: tuple[LockKey, ...] = ()
    """In the order in which they get the lock."""
    foreign_holder: bool = False
    """
    The holder is not part of the queue, but an unrelated key under the lock's name.

    Go's Mutex waits for every older key under its name, whoever wrote it.
    Source: getOwner in etcd's client/v3/concurrency/mutex.go.
    """
    foreign_kind: Kind = Kind.UNKNOWN
    """What that foreign key is for: even a registration blocks the queue."""
    basis: Basis = Basis.LAYOUT
    """How the kind is known; UNKNOWN where the kind is."""
    foreign_basis: Basis = Basis.UNKNOWN
    """How the kind of that foreign key is known."""
    has_fixed_kind: bool = False
    """It is a known product's leader, registration or data, which config cannot override."""
    renewal: Renewal = Renewal.USUAL
    """When clients of its recipe renew their leases."""
    layout: str = ""
    """The unique name of the recipe that matched; several recipes share one `recipe`."""
    queue_is_whole: bool = True
    """False where the scanned range might miss keys of the queue: the holder is uncertain."""

    def __post_init__(self) -> None:
        """Give an unknown kind no basis."""
        if self.kind is Kind.UNKNOWN:
            force_setattr(self, "basis", Basis.UNKNOWN)

    @property
    def id(self) -> LockId:
        """Return the lock's identity across snapshots."""
        return LockId(self.name, self.recipe)

    @property
    def owners(self) -> tuple[LockKey, ...]:
        """Return the holder and those that hold the lock together with it."""
        return ((self.holder,) if self.holder else ()) + self.sharers

    @property
    def keys(self) -> tuple[LockKey, ...]:
        """Return holder, sharers and waiters, in the order of the queue."""
        return ((self.holder,) if self.holder else ()) + self.sharers + self.waiters

    @property
    def contenders(self) -> tuple[LockKey, ...]:
        """Return the keys of its own queue: all but a foreign holder."""
        return self.keys[1:] if self.foreign_holder else self.keys

    @property
    def known_kind(self) -> KnownKind:
        """Return what the lock is for, and how that is known."""
        return KnownKind(self.kind, self.basis)

    @property
    def effective_kind(self) -> KnownKind:
        """Return the less certain of the lock's kind and its foreign holder's."""
        if self.foreign_holder and not self.foreign_basis.is_certain:
            return KnownKind(self.foreign_kind, self.foreign_basis)
        return self.known_kind

    @property
    def kind_is_configured(self) -> bool:
        """Return whether a flag or the policy gave the kind, against the keys' own recipe."""
        return self.basis is Basis.POLICY

    def kind_of(self, key: LockKey) -> KnownKind:
        """Return what one of its keys is for, and how that is known."""
        if self._is_foreign(key):
            return KnownKind(self.foreign_kind, self.foreign_basis)
        return self.known_kind

    def may_be_data(self, key: LockKey) -> bool:
        """Return whether a key might be data, by its recipe and by the policy."""
        kind = self.kind_of(key).kind
        return kind in {Kind.UNKNOWN, Kind.DATA} or (
            self._is_foreign(key) and kind not in CONTENDED_FOR
        )

    def _is_foreign(self, key: LockKey) -> bool:
        return self.foreign_holder and key is self.holder


WHOLE_CLUSTER = frozenset({b"", b"/"})
"""The prefixes with which people ask for a whole cluster."""


def outermost(prefixes: Iterable[bytes]) -> tuple[bytes, ...]:
    """Return the prefixes in order, without duplicates and those nested in another."""
    candidates = list(prefixes)

    def is_inside_another(prefix: bytes) -> bool:
        return any(prefix != other and prefix.startswith(other) for other in candidates)

    return tuple(dict.fromkeys(prefix for prefix in candidates if not is_inside_another(prefix)))
