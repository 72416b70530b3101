"""The rows that `history show` and `history export` print. Field names are JSON keys."""

from msgspec import Struct

from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.locks.policy import Limits
from lockdoctor.core.model.verdict import Severity


class StoredRun(Struct, frozen=True, kw_only=True):
    """A run in the history."""

    number: int
    cluster_id: int
    lineage: int
    """The cluster's generation. It increases when the state is rolled back, as by a restore."""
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


class StoredScan(Struct, frozen=True, kw_only=True):
    """The settings of a stored `scan`, which are needed to repeat it."""

    prefixes: tuple[bytes, ...]
    limit_flags: Limits
    """The scan's limit flags; empty if it had none, or if a version before 0.5.0 stored it."""
    judged_by: str
    ended_at: float


class StoredSightings(Struct, frozen=True, kw_only=True):
    """A row of `history show`: when runs saw one key, as a holder or a waiter."""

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
    """The number of runs that saw the key."""
    ending: Ending | None = None
    """
    How the hold ended.

    None if the key still exists, only ever waited, or was dropped from its family's record.
    """


class StoredUsualHold(Struct, frozen=True, kw_only=True):
    """How long the previous holds of a lock, or of its family, lasted."""

    cluster_id: int
    lineage: int
    lock_name: bytes
    recipe: str
    holds: int
    at_least_s: float
    """Every hold lasted at least this long."""
    at_most_s: float
    """No hold lasted longer than this."""
    ending: Ending = Ending.UNKNOWN


class StoredLease(Struct, frozen=True, kw_only=True):
    """Consecutive samples of one lease in one raft term, reduced to the first and the last."""

    cluster_id: int
    lineage: int
    lease_id: LeaseId
    granted_ttl_s: int | None
    """The lease's granted TTL; None if the lease was gone."""
    raft_term: int
    first_answered_at: float
    last_answered_at: float
    last_remaining_ttl_s: int | None
    readings: int


class StoredFinding(Struct, frozen=True, kw_only=True):
    """A stored finding. One row covers all the consecutive runs that reported it."""

    cluster_id: int
    lineage: int
    verdict: str
    """The verdict's name. Not an enum, because another version may have stored other verdicts."""
    lock_name: bytes | None
    recipe: str | None
    since_at: float
    last_at: float
    runs: int


class StoredCreator(Struct, frozen=True, kw_only=True):
    """A place in a process's code that left sessions open, according to its latest profile."""

    process: str
    function: str
    place: str
    """The file and line; empty if unknown."""
    sessions: int
    seen_at: float


class Stored(Struct, frozen=True, kw_only=True):
    """Everything in the history about one lock name, key or lease."""

    holds: tuple[StoredSightings, ...] = ()
    """The matching keys, sorted by create revision within each cluster."""
    usual: tuple[StoredUsualHold, ...] = ()
    """The usual hold lengths, for each cluster."""
    leases: tuple[StoredLease, ...] = ()
    """The samples of each lease, oldest first."""
    findings: tuple[StoredFinding, ...] = ()
    """The findings, oldest first."""
