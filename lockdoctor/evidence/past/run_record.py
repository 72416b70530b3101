"""What one run stores in the history."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec import Struct

from lockdoctor.evidence.changes import EtcdBreak, Tenure
from lockdoctor.evidence.past.past import PastHold, RevisionMark
from lockdoctor.evidence.past.settled import SettledRecord
from lockdoctor.evidence.past.usual_holds import WholeHolds
from lockdoctor.evidence.processes import OpenerPlace
from lockdoctor.evidence.verdicts import Severity, VerdictKind
from lockdoctor.locks.leases import LeadershipProbe, LeaseId, Reading
from lockdoctor.locks.locks import Hold, LockId
from lockdoctor.locks.pages import PageReading


class HoldSeen(PastHold, frozen=True, kw_only=True):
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
    marks: tuple[RevisionMark, ...]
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
    readings: Mapping[LeaseId, Sequence[Reading]] = {}
    """Of each lease in the order in which they were asked."""
    tenures: Sequence[Tenure] = ()
    breaks: Sequence[EtcdBreak] = ()
    pages: Iterable[PageReading] = ()
    openers: Mapping[str, Sequence[OpenerPlace]] = {}
    """Of each process whose profile shows who opened its sessions, by its name."""
    findings: Sequence[FindingSeen] = ()
    sessions: int | None = None
    """Renewed leases without keys; None where the run could not count them."""
    listed: ListedLeases | None = None
    """None where the run had no list."""
    settled: SettledRecord | None = None
    """None where the run examined every lock."""
