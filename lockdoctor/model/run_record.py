"""What one run stores in the history."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import NamedTuple, TypeAlias

from msgspec import Struct

from lockdoctor.evidence.cluster_changes import Disruption, OwnershipPeriod
from lockdoctor.evidence.processes import OpenerPlace
from lockdoctor.locks.leases import LeadershipProbe, LeaseId, Sample
from lockdoctor.locks.locks import Hold, Kind, LockId, LockKey
from lockdoctor.locks.policy import PageSample
from lockdoctor.model.prior_runs import PriorHold, RevisionTime, WholeHolds
from lockdoctor.model.verdict import Severity, VerdictKind


class CachedVerdict(NamedTuple):
    """
    A lock's verdict from an earlier check, which cannot change before a known time.

    Until then, checks do not sample the lease. The key shows that the lease still exists, and a
    lease that outlives its last known expiry must have been renewed.
    """

    kind: Kind
    verdict: VerdictKind
    held_since: float
    """The hold is proven to have begun by this time."""
    not_before: float
    """The hold did not begin before this time; minus infinity if that is unknown."""
    until: float
    """The verdict cannot change before this time; infinity if age does not matter."""
    ends_by: float
    """The lease expires by this time, unless a client renews it or a new etcd leader resets it."""
    raft_term: int


CachedLock = tuple[LockKey, CachedVerdict]


class StoredCache(Struct, frozen=True, kw_only=True):
    """The verdict cache, as earlier checks with the same limits left it."""

    turn: int = 0
    """The number of checks that have updated the cache."""
    locks: Sequence[CachedLock] = ()
    """The cached locks whose key has not been written since."""
    gone: Sequence[bytes] = ()
    """The keys of the cached locks that were rewritten or deleted since."""
    in_use: frozenset[LeaseId] = frozenset()
    """The cluster's leases that had keys outside the prefixes when last sampled."""
    lost: Sequence[bytes] = ()
    """The names of the locks that an earlier run saw lost."""


class CacheUpdate(Struct, frozen=True, kw_only=True):
    """The changes that one check makes to the verdict cache."""

    turn: int
    """The `turn` of the cache when it was read, to detect an update by a concurrent check."""
    kept: Sequence[CachedLock] = ()
    """The locks that the check skipped, and that stay cached."""
    dropped: Sequence[bytes] = ()
    """The keys of the locks whose cache entries are no longer valid."""
    added: Mapping[bytes, CachedLock] = {}
    """The analyzed locks that can be cached now, by their holder's key."""


class HoldSeen(PriorHold, frozen=True, kw_only=True):
    """What one run saw of one key, as a holder or a waiter."""

    hold: Hold
    mod_revision: int
    """The revision of the key's last write, which attached it to its lease."""
    lease_id: LeaseId
    lock: LockId


class HoldEnd(NamedTuple):
    """The end of a hold that began before the run."""

    hold: Hold
    seen_at: float
    is_released: bool | None
    """False if the lease expired or lockdoctor force-released the lock; None if unknown."""


class FreedHold(NamedTuple):
    """A hold that lockdoctor force-released, or may have."""

    hold: Hold
    lock: LockId | None
    """The lock that was certainly released; None if the key only waited, or may still exist."""


class FindingSeen(NamedTuple):
    """A verdict of WARNING or worse, reduced to what identifies it across runs."""

    kind: VerdictKind
    lock: LockId | None
    """None if the finding is about keyless leases or a group of keys."""
    hold: Hold | None = None
    """For a finding on a lock, the hold that it is about."""
    leases: tuple[LeaseId, ...] = ()
    """For a finding that is not about one lock, the leases that it names."""
    is_accepted: bool = False
    """The finding is accepted in lockdoctor.toml."""
    at: float | None = None
    """For a lost lock, when the run saw the hold expire."""


class ListedLeases(Struct, frozen=True, kw_only=True):
    """The cluster's leases, as one run listed and classified them."""

    lease_ids: Collection[LeaseId]
    """All leases, with or without keys."""
    sessions: Sequence[LeaseId]
    """The leases that were keyless and kept alive."""
    in_use: Sequence[LeaseId] = ()
    """The leases that had keys, but none under the prefixes."""
    not_in_use: Sequence[LeaseId] = ()
    """All other leases that were sampled."""


class RunRecord(Struct, frozen=True, kw_only=True):
    """What one run stores for later runs. All times are on that run's clock."""

    command: str
    """`scan` or `check`."""
    judged_by: str
    """The settings that verdicts depend on. Findings are compared only if they are equal."""
    started_at: float
    ended_at: float
    cluster_id: int
    prefixes: tuple[bytes, ...]
    """Trends compare runs over the same prefixes only."""
    raft_term: int
    """The last term that the run saw."""
    marks: tuple[RevisionTime, ...]
    """The revision of each key snapshot; never empty."""
    severity: Severity
    endpoint: str = ""
    """The cluster's name in lockdoctor.toml, or else the endpoint that was read."""
    probes: tuple[LeadershipProbe, ...] = ()
    holds: Sequence[HoldSeen] = ()
    """
    Every key that was read, once each. If a later run misses a key that must still exist, it treats
    the cluster as a different one.
    """
    whole_holds: Mapping[LockId, WholeHolds] = {}
    """For each lock, the holds that both began and ended during the run."""
    ends: Sequence[HoldEnd] = ()
    """The holds that began before the run and ended during it."""
    kept_out: Mapping[Hold, float] = {}
    """For each hold that has blocked waiters, when it first did."""
    samples: Mapping[LeaseId, Sequence[Sample]] = {}
    """Each lease's samples, in the order in which they were requested."""
    ownerships: Sequence[OwnershipPeriod] = ()
    disruptions: Sequence[Disruption] = ()
    pages: Iterable[PageSample] = ()
    openers: Mapping[str, Sequence[OpenerPlace]] = {}
    """By process name: where its sessions were created, if its profile shows that."""
    findings: Sequence[FindingSeen] = ()
    sessions: int | None = None
    """The number of keyless leases that are kept alive; None if the run could not count them."""
    listed: ListedLeases | None = None
    """None if the run did not list the leases."""
    cached: CacheUpdate | None = None
    """None if the run did not use the verdict cache."""


class StoredNotification(Struct, frozen=True, kw_only=True):
    """
    A finding that is being reported to a destination, stored so that it is not sent twice.

    All times are Unix timestamps.
    """

    subject: str
    """A digest of what the finding is about."""
    lock_name: bytes | None
    """None for a finding that is not about one lock."""
    text: str
    """A short description of the finding, for the notification that it is resolved."""
    severity: int
    """The last severity that was sent, or is about to be."""
    since_at: float
    """When a run first had the finding."""
    sent_at: float | None
    """When the last notification about it was sent; None before the first."""
    claimed_until: float
    """Until this time, only the run that stored this row may send it; 0 if it is unclaimed."""


UpdateNotifications: TypeAlias = Callable[
    [tuple[StoredNotification, ...]], Iterable[StoredNotification]
]
"""Takes the stored notifications of one destination and cluster, and returns their replacement."""
