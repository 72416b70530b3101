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

# Settled locks: those whose verdict cannot change before a known moment.
#
# A check does not look up their leases again until then. The keys that it reads show that the
# leases exist, and a lease that exists after its earlier end was renewed.


class CachedVerdict(NamedTuple):
    """What the last look-up of a lock's lease has shown."""

    kind: Kind
    verdict: VerdictKind
    held_since: float
    """The hold is proven to exist since this moment."""
    not_before: float
    """It did not exist before this moment; minus infinity where that is not known."""
    until: float
    """The verdict cannot change before this moment; infinity if age does not matter."""
    ends_by: float
    """The lease ends by then, if no client renews it and no new leader resets it."""
    raft_term: int


CachedLock = tuple[LockKey, CachedVerdict]


class StoredCache(Struct, frozen=True, kw_only=True):
    """What earlier checks, judged by the same limits, stored for the present one."""

    turn: int = 0
    """The number of these checks."""
    locks: Sequence[CachedLock] = ()
    """Those whose key has not been written since."""
    gone: Sequence[bytes] = ()
    """The keys of the others."""
    in_use: frozenset[LeaseId] = frozenset()
    """The leases of the cluster on which the last look-up found keys outside the prefixes."""
    lost: Sequence[bytes] = ()
    """The names of the locks that an earlier run saw lost."""


class CacheUpdate(Struct, frozen=True, kw_only=True):
    """What a check stores for the next ones."""

    turn: int
    """As it was read: a concurrent check may have stored its own since."""
    kept: Sequence[CachedLock] = ()
    """The locks that the check left out."""
    dropped: Sequence[bytes] = ()
    """The keys of the locks that were settled until this check."""
    added: Mapping[bytes, CachedLock] = {}
    """The examined locks that are settled now, by their keys."""


# What one run stores in the history.


class HoldSeen(PriorHold, frozen=True, kw_only=True):
    """All that one run saw of one hold."""

    hold: Hold
    mod_revision: int
    """The last write, which gave the key its lease."""
    lease_id: LeaseId
    lock: LockId


class HoldEnd(NamedTuple):
    """The end of a hold that had begun before the run."""

    hold: Hold
    seen_at: float
    is_released: bool | None
    """
    False where its lease expired, or where lockdoctor freed the lock; None where that is not known.
    """


class FreedHold(NamedTuple):
    """A hold that lockdoctor has freed, or might have."""

    hold: Hold
    lock: LockId | None
    """The lock that it certainly freed; None where it only waited, or might exist on."""


class FindingSeen(NamedTuple):
    """A verdict of WARNING or worse."""

    kind: VerdictKind
    lock: LockId | None
    """None where it is on leases without keys."""
    hold: Hold | None = None
    """Of a finding on a lock, the hold that it is about."""
    leases: tuple[LeaseId, ...] = ()
    """Of a finding on leases without keys, those that it names."""
    is_accepted: bool = False
    """lockdoctor.toml accepts it."""
    at: float | None = None
    """When it happened, where the run saw that."""


class ListedLeases(Struct, frozen=True, kw_only=True):
    """The cluster's leases in one list of the run."""

    lease_ids: Collection[LeaseId]
    """All of them, with and without keys."""
    sessions: Sequence[LeaseId]
    """Those that were seen renewed and without keys."""
    in_use: Sequence[LeaseId] = ()
    """Those on which a look-up found keys, but none below the prefixes."""
    not_in_use: Sequence[LeaseId] = ()
    """Those that were looked up otherwise."""


class RunRecord(Struct, frozen=True, kw_only=True):
    """What one run stores for later runs; every moment is on its own clock."""

    command: str
    """`scan` or `check`."""
    judged_by: str
    """What the verdicts depend on besides etcd: only runs with the same value are compared."""
    started_at: float
    ended_at: float
    cluster_id: int
    prefixes: tuple[bytes, ...]
    """Trends compare runs over the same prefixes only."""
    raft_term: int
    """The last that the run saw."""
    marks: tuple[RevisionTime, ...]
    """At least one."""
    severity: Severity
    endpoint: str = ""
    """The cluster's name in lockdoctor.toml, else the member that was read from."""
    probes: tuple[LeadershipProbe, ...] = ()
    holds: Sequence[HoldSeen] = ()
    """
    Every key that was read, once. If a later run finds no key that must exist, it takes the
    cluster for another one.
    """
    whole_holds: Mapping[LockId, WholeHolds] = {}
    """Of each lock, the holds that began and ended while the run watched it."""
    ends: Sequence[HoldEnd] = ()
    """Of the holds that had begun before, those that ended while the run watched them."""
    kept_out: Mapping[Hold, float] = {}
    """Of each hold that has kept others out, since when."""
    samples: Mapping[LeaseId, Sequence[Sample]] = {}
    """Of each lease in the order in which they were asked."""
    ownerships: Sequence[OwnershipPeriod] = ()
    disruptions: Sequence[Disruption] = ()
    pages: Iterable[PageSample] = ()
    openers: Mapping[str, Sequence[OpenerPlace]] = {}
    """Of each process whose profile shows who opened its sessions, by its name."""
    findings: Sequence[FindingSeen] = ()
    sessions: int | None = None
    """Renewed leases without keys; None where the run could not count them."""
    listed: ListedLeases | None = None
    """None where the run had no list."""
    cached: CacheUpdate | None = None
    """None where the run examined every lock."""


# What earlier runs reported to one destination, so that no message is sent twice.


class StoredNotification(Struct, frozen=True, kw_only=True):
    """A finding that is reported to a destination; its times are POSIX seconds."""

    subject: str
    """A digest of what the finding is about."""
    lock_name: bytes | None
    """None for a finding that is not about one lock."""
    text: str
    """The finding in a few words, for the message that it has ended."""
    severity: int
    """The last one that was sent, or is to be sent."""
    since_at: float
    """When a run first had the finding."""
    sent_at: float | None
    """When the last message about it was sent; None before the first one."""
    claimed_until: float
    """Until then, the run that stored this sends its message; 0 where no run does."""


UpdateNotifications: TypeAlias = Callable[
    [tuple[StoredNotification, ...]], Iterable[StoredNotification]
]
"""Takes the notices of one destination and cluster, and returns those to store instead."""
