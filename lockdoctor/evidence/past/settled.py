"""
Settled locks: those whose verdict cannot change before a known moment.

A check does not look up their leases again until then. The keys that it reads show that the leases
exist, and a lease that exists after its earlier end was renewed.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from msgspec import Struct

from lockdoctor.evidence.verdicts import VerdictKind
from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.locks import Kind, LockKey


class SettledState(NamedTuple):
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


SettledLock = tuple[LockKey, SettledState]


class StoredSettled(Struct, frozen=True, kw_only=True):
    """What earlier checks, judged by the same limits, stored for the present one."""

    turn: int = 0
    """The number of these checks."""
    locks: Sequence[SettledLock] = ()
    """Those whose key has not been written since."""
    gone: Sequence[bytes] = ()
    """The keys of the others."""
    in_use: frozenset[LeaseId] = frozenset()
    """The leases of the cluster on which the last look-up found keys outside the prefixes."""
    lost: Sequence[bytes] = ()
    """The names of the locks that an earlier run saw lost."""


class SettledRecord(Struct, frozen=True, kw_only=True):
    """What a check stores for the next ones."""

    turn: int
    """As it was read: a concurrent check may have stored its own since."""
    kept: Sequence[SettledLock] = ()
    """The locks that the check left out."""
    dropped: Sequence[bytes] = ()
    """The keys of the locks that were settled until this check."""
    added: Mapping[bytes, SettledLock] = {}
    """The examined locks that are settled now, by their keys."""
