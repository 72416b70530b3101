"""What can be done to etcd, how it can end, and the alarms that prevent it."""

from __future__ import annotations

import enum
from collections.abc import Iterable
from typing import NamedTuple

from msgspec import Struct


class Action(enum.Enum):
    """The action of one journal entry."""

    REVOKE = "revoke"
    """The approved holds are deleted, then the lease is revoked with all its remaining keys."""
    RELEASE = "release"
    """The hold is deleted; its session lives on."""
    QUARANTINE = "quarantine"
    """The key is put onto a short lease of lockdoctor's own."""
    UNDO = "undo"
    """A key in quarantine is put back onto its old lease."""
    RESTORE = "restore"
    """Keys that an earlier entry deleted are put back."""


class Result(enum.Enum):
    """The result of an action."""

    DONE = "done"
    PARTLY = "partly"
    """Partly done; the outcome names the keys that were deleted."""
    ALREADY_GONE = "already-gone"
    """Another client was faster; no key or lease was left to act on."""
    REFUSED = "refused"
    """The target had changed since the plan; no write was done."""
    FAILED = "failed"
    """It failed, and a reading afterwards proved that no write was done."""
    UNKNOWN = "unknown"
    """The result is unknown: there is no outcome, or no reading could find it."""


class WriteOutcome(enum.Enum):
    """The outcome of one write."""

    DONE = "done"
    UNMET = "unmet"
    """Its guard no longer holds; no write was done."""
    NO_LEASE = "no-lease"
    """Its lease does not exist; no write was done."""
    ERROR = "error"
    """etcd answered with an error: the write was done or not, and will not be done later."""
    FULL = "full"
    """As ERROR: etcd's database is full. etcd notices that before a write, or after it."""
    UNCLEAR = "unclear"
    """There is no answer, or no usable one: the write was done or not, or might still be done."""

    @property
    def must_be_read(self) -> bool:
        """Return whether only a reading of etcd shows if the write was done."""
        return self in {WriteOutcome.ERROR, WriteOutcome.FULL, WriteOutcome.UNCLEAR}


class WriteResult(Struct, frozen=True, kw_only=True):
    """One write, with the moments around it."""

    effect: WriteOutcome
    asked_at: float
    answered_at: float
    why: str = ""
    """The message of etcd or of the connection where only a reading shows the effect."""


NOSPACE = "NOSPACE"
"""The database has reached its quota: etcd refuses each write that makes it larger."""

CORRUPT = "CORRUPT"
"""The members disagree about the data: etcd refuses every write."""

KNOWN_ALARMS = (CORRUPT, NOSPACE)
"""The worst first. Source: AlarmType in etcd's api/etcdserverpb/rpc.proto."""


class ClusterAlarm(NamedTuple):
    """An alarm of the cluster, and the member that raised it."""

    name: str
    """NOSPACE, CORRUPT, or the name that a newer etcd gives it."""
    member_id: int
    """0 where etcd's answer does not name the member."""


def is_raised(name: str, alarms: Iterable[ClusterAlarm] | None) -> bool:
    """Return whether an alarm of this name is raised; False if alarms were not read."""
    return any(alarm.name == name for alarm in alarms or ())


def worst_first(alarms: Iterable[ClusterAlarm]) -> tuple[ClusterAlarm, ...]:
    """Return alarms in order: CORRUPT, NOSPACE, then others by name and member."""
    names = {name: rank for rank, name in enumerate(KNOWN_ALARMS)}
    return tuple(sorted(set(alarms), key=lambda each: (names.get(each.name, len(names)), *each)))
