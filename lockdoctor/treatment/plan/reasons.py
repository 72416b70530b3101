"""Why a target is not in the plan, or is refused when it is read again."""

from __future__ import annotations

import enum
from typing import TypeAlias

from msgspec import Struct

from lockdoctor.evidence.verdicts import VerdictKind
from lockdoctor.locks.leases import NoReading


class RefusalReason(Struct, frozen=True):
    """Why a target is not planned."""


class Change(RefusalReason, frozen=True):
    """How the present state differs from the plan."""


class NotJudged(RefusalReason, frozen=True):
    """It was not judged leaked."""

    verdict: VerdictKind | None
    """Its verdict; None where it has no verdict."""


class AcceptedFinding(RefusalReason, frozen=True):
    """It is accepted in lockdoctor.toml."""

    until: str
    reason: str


class HolderIsWaiting(RefusalReason, frozen=True):
    """The session that holds it waits for another lock itself."""

    behind: bytes


class KindUnknown(RefusalReason, frozen=True):
    """Neither the key's recipe nor the policy marks it as a lock's key."""

    key: bytes


class ProductKeys(RefusalReason, frozen=True):
    """Known products use keys that only a prefix selects."""

    keys: int
    first: bytes


class NotFound(RefusalReason, frozen=True):
    """No lock below the prefixes has such a key, or a key on such a lease."""

    attached: int | None
    """The number of keys on the lease; None where a key was named."""


class TooYoung(RefusalReason, frozen=True):
    """It is not proven to be held for the requested time."""

    at_least_s: float
    asked_s: float


class KeysUnseen(Change, frozen=True):
    """The keys that a revocation would delete could not be read."""

    reason: NoReading | str | None
    """An error message or another failure; None where not every key on the lease is shown."""


class TooManyKeys(RefusalReason, frozen=True):
    """The lease has more keys than may be deleted at once."""

    keys: int
    limit: int


class OutsideKeys(RefusalReason, frozen=True):
    """Keys outside the prefixes are on the lease."""

    keys: int
    first: bytes


class UnjudgedKeys(RefusalReason, frozen=True):
    """Keys without a leak verdict are on the lease: of other locks, or of no lock."""

    keys: int
    first: bytes


class NothingToRelease(RefusalReason, frozen=True):
    """The lease has no keys; only a revocation has an effect on it."""


class QueuePositionLost(RefusalReason, frozen=True):
    """The lock's queue is ordered by last write: a quarantined hold loses its place."""


class AlarmForbids(RefusalReason, frozen=True):
    """While an alarm is raised, etcd refuses the action."""

    alarm: str


class LeaseGoneAlready(Change, frozen=True):
    """The lease has ended."""


class NoSuchLease(LeaseGoneAlready, frozen=True):
    """No lease has the ID, and this run has seen none with it."""


class LeaderChangedSince(Change, frozen=True):
    """There is a new leader, which reset every lease."""

    before: int
    now: int


class TtlChanged(Change, frozen=True):
    """The lease ID was granted again."""

    before_s: int | None
    now_s: int


class KeyAdded(Change, frozen=True):
    """A key was put onto the lease."""

    key: bytes


class KeyGone(Change, frozen=True):
    """A key is gone: its client has released it, or another client has deleted it."""

    key: bytes


class KeyRecreated(Change, frozen=True):
    """The key was deleted and written again: another hold."""

    key: bytes


class KeyRewritten(Change, frozen=True):
    """The key was rewritten or put onto another lease: its client might be at work."""

    key: bytes


class HolderChanged(Change, frozen=True):
    """Another key holds the lock, or a former waiter holds it now."""

    lock: bytes
    now: bytes | None
    """The key that holds it."""


class FailureKind(enum.Enum):
    """Why an action failed where no error message says it."""

    CUT_OFF = "cut-off"
    """The run was interrupted a second time before the answer came."""
    FULL = "full"
    """etcd's database is full."""
    LEASE_NOT_READ = "lease-not-read"
    """The lease could not be read again."""
    NEW_LEASE_ENDED = "new-lease-ended"
    """The lease onto which keys were restored has ended."""
    STOPPED = "stopped"
    """The run was ended before the first write."""
    JOURNAL_NEWER = "journal-newer"
    """A newer version wrote the journal, so the actions of today cannot be counted."""


class Failure(Struct, frozen=True):
    """A failure without an error message of its own."""

    kind: FailureKind
    detail: NoReading | str = ""
    """The cause, where there is one: a message, or the name of a signal."""


FailureReason: TypeAlias = str | Failure
"""An error message of etcd, the connection or the journal; else a failure by its kind."""
