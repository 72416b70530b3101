"""The entries of the verdict cache, which lets a check skip locks that cannot have changed."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from msgspec import Struct

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Kind, LockKey
from lockdoctor.core.model.verdict import VerdictKind


class CachedVerdict(NamedTuple):
    """
    A lock's verdict from an earlier check, which cannot change before a known time.

    Until then, checks do not sample the lease. They can rely on two facts instead. If the key still
    exists, its lease exists too. And a lease that outlives its last known expiry must have been
    renewed.
    """

    kind: Kind
    verdict: VerdictKind
    held_since: float
    """The hold is proven to have begun by this time."""
    not_before: float
    """The hold did not begin before this time; minus infinity if that is unknown."""
    valid_until: float
    """The verdict cannot change before this time; infinity if age does not matter."""
    expires_by: float
    """The lease expires by this time, unless a client renews it or a new etcd leader resets it."""
    raft_term: int


type CachedLock = tuple[LockKey, CachedVerdict]


class StoredCache(Struct, frozen=True, kw_only=True):
    """The verdict cache as stored by earlier checks with the same limits."""

    turn: int = 0
    """The number of checks that have updated the cache."""
    locks: Sequence[CachedLock] = ()
    """The cached locks whose key is unchanged since they were cached."""
    stale_keys: Sequence[bytes] = ()
    """The keys that were rewritten or deleted after their lock was cached."""
    in_use: frozenset[LeaseId] = frozenset()
    """The cluster's leases that had keys outside the prefixes when last sampled."""
    lost: Sequence[bytes] = ()
    """The names of the locks that were lost to a lease expiry, as seen by an earlier run."""


class CacheUpdate(Struct, frozen=True, kw_only=True):
    """The changes that one check makes to the verdict cache."""

    turn: int
    """The `StoredCache.turn` that this check read, to detect an update by a concurrent check."""
    skipped: Sequence[CachedLock] = ()
    """The locks that the check skipped, and that stay cached."""
    dropped: Sequence[bytes] = ()
    """The keys of the locks whose cache entries are no longer valid."""
    added: Mapping[bytes, CachedLock] = {}
    """The analyzed locks that can be cached now, by their holder's key."""
