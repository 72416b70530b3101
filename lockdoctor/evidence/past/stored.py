"""What the history stores, as 'history show' and 'history export' write it."""

from __future__ import annotations

from msgspec import Struct

from lockdoctor.evidence.verdicts import Severity
from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.locks import Hold


class StoredRun(Struct, frozen=True, kw_only=True):
    """A run in the history."""

    number: int
    cluster_id: int
    lineage: int
    """Rises when a cluster was set back, by a restored snapshot for example."""
    command: str
    prefixes: tuple[bytes, ...]
    started_at: float
    ended_at: float
    revision: int
    raft_term: int
    severity: Severity
    holds: int
    findings: int
    sessions: int | None


class StoredHold(Struct, frozen=True, kw_only=True):
    """A hold in the history."""

    cluster_id: int
    lineage: int
    hold: Hold
    lease_id: LeaseId
    lock_name: bytes
    recipe: str
    first_answered_at: float
    last_asked_at: float
    held_first_answered_at: float | None
    runs: int
    """The number of runs that saw it."""


class StoredUsualHold(Struct, frozen=True, kw_only=True):
    """How long the earlier holds of one lock lasted."""

    cluster_id: int
    lineage: int
    lock_name: bytes
    recipe: str
    holds: int
    at_least_s: float
    """Each of them lasted at least this long ..."""
    at_most_s: float
    """... and at most this long."""


class StoredLease(Struct, frozen=True, kw_only=True):
    """Successive readings of one lease under one raft term, folded into their ends."""

    cluster_id: int
    lineage: int
    lease_id: LeaseId
    granted_ttl_s: int | None
    """None where the lease was gone."""
    raft_term: int
    first_answered_at: float
    last_answered_at: float
    last_remaining_ttl_s: int | None
    readings: int


class StoredFinding(Struct, frozen=True, kw_only=True):
    """A finding in the history, for as long as successive runs had it."""

    cluster_id: int
    lineage: int
    verdict: str
    """A slug; another version of lockdoctor might have more of them."""
    lock_name: bytes | None
    recipe: str | None
    since_at: float
    last_at: float
    runs: int


class StoredOpener(Struct, frozen=True, kw_only=True):
    """Code of a process that left sessions open, by the last profile of the process."""

    process: str
    function: str
    place: str
    """The file and the line; empty where it is unknown."""
    sessions: int
    seen_at: float


class Stored(Struct, frozen=True, kw_only=True):
    """Everything in the history under one name, key or lease."""

    holds: tuple[StoredHold, ...] = ()
    """Of each cluster in the order of their create revisions."""
    usual: tuple[StoredUsualHold, ...] = ()
    """Of each cluster."""
    leases: tuple[StoredLease, ...] = ()
    """Of each lease in order."""
    findings: tuple[StoredFinding, ...] = ()
    """In order."""
