"""What one run stores in the history."""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from msgspec import Struct

from lockdoctor.core.evidence.cluster_changes import Disruption, OwnershipPeriod
from lockdoctor.core.evidence.leads import SharedSession
from lockdoctor.core.evidence.processes import CreatorPlace
from lockdoctor.core.locks.leases import LeadershipProbe, LeaseId, Sample
from lockdoctor.core.locks.locks import Hold, LockId
from lockdoctor.core.locks.policy import Limits
from lockdoctor.core.locks.progress_page import Progress
from lockdoctor.core.model.cached_verdicts import CacheUpdate
from lockdoctor.core.model.hold_lengths import PastHold
from lockdoctor.core.model.prior_runs import BlockedHold, KeySightings, PriorFinding, RevisionTime
from lockdoctor.core.model.recent_runs import RunFacts, SeenHolder
from lockdoctor.core.model.verdict import Severity, VerdictKind


class HoldSeen(KeySightings, frozen=True, kw_only=True):
    """What one run saw of one key, as a holder or a waiter."""

    hold: Hold
    mod_revision: int
    """The revision of the key's last write, which attached it to its lease."""
    lease_id: LeaseId
    lock: LockId


class ForceReleasedHold(NamedTuple):
    """A hold that lockdoctor force-released, or may have."""

    hold: Hold
    lock: LockId | None
    """The lock, if it was definitely freed; None if the key was a waiter, or may still exist."""


class FindingSeen(NamedTuple):
    """A verdict of WARNING or worse, reduced to what identifies it across runs."""

    kind: VerdictKind
    lock: LockId | None
    """None if the finding is about keyless leases or a group of keys."""
    hold: Hold | None = None
    """For a finding on a lock, the hold that it is about."""
    leases: tuple[LeaseId, ...] = ()
    """The leases of a finding that is not about one lock, or else its lock's `critical_for`."""
    is_accepted: bool = False
    """Whether the finding is accepted in lockdoctor.toml."""
    at: float | None = None
    """When the finding opened, or a lost lock expired; None for the start of the run."""
    is_in_cycle: bool = False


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
    counted_at: float | None = None
    """When the keyless leases were counted for `RunRecord.sessions`."""


class RunRecord(Struct, frozen=True, kw_only=True):
    """What one run stores for later runs. All times are on that run's clock."""

    command: str
    """`scan` or `check`."""
    judged_by: str
    """Identifies the settings that affect verdicts. Findings are compared only if these match."""
    limit_flags: Limits | None = None
    """The limit flags of a `scan`, so that a suggested command can repeat them."""
    started_at: float
    ended_at: float
    cluster_id: int
    prefixes: tuple[bytes, ...]
    """The scanned prefixes. Trends only compare runs that have the same prefixes."""
    raft_term: int
    """The last term that the run saw."""
    revision_times: tuple[RevisionTime, ...]
    """The revision of each key snapshot; never empty."""
    severity: Severity
    addresses: tuple[str, ...] = ()
    """See `HistoryQuery.addresses`."""
    shared: tuple[tuple[Hold, SharedSession], ...] = ()
    """See `PriorRuns.shared`."""
    endpoint: str = ""
    """The cluster's name in lockdoctor.toml, or else the endpoint that was read."""
    probes: tuple[LeadershipProbe, ...] = ()
    holds: Sequence[HoldSeen] = ()
    """
    Every key that was read, listed once.

    Later runs also use these to identify the cluster. If a key that must still exist is missing,
    they treat the cluster as a different one.
    """
    ended: Sequence[PastHold] = ()
    """The holds that the run's watch saw end."""
    expiries_before: str | None = None
    """A token for the leader's count of expired leases before the keys were read, if known."""
    expiries_after: str | None = None
    """The same token after the keys were read. If two tokens match, no lease expired in between."""
    blocking_since: Mapping[Hold, float] = {}
    """For each hold that has blocked waiters, when it began to block them."""
    blocked_holds: Mapping[Hold, BlockedHold] = {}
    """The holds that are blocked behind a stuck lock, or were in an earlier run."""
    reported: Collection[Hold] = ()
    """The holds that have reached the point at which `check` warns."""
    once_leased: Collection[Hold] = ()
    """The keys that have no lease, although a run saw a key of that name with a lease."""
    samples: Mapping[LeaseId, Sequence[Sample]] = {}
    """Each lease's samples, in the order in which they were requested."""
    reused_leases: frozenset[LeaseId] = frozenset()
    """The pre-existing leases that the watch saw gain a key, which their samples may miss."""
    ownerships: Sequence[OwnershipPeriod] = ()
    disruptions: Sequence[Disruption] = ()
    progress: Mapping[str, Progress] = {}
    creators: Mapping[str, Sequence[CreatorPlace]] = {}
    """For each process name, the places in its code that created sessions, from its profile."""
    findings: Sequence[FindingSeen] = ()
    facts: RunFacts | None = None
    """The facts for follow-up commands; None for `check`, `serve` and single-snapshot runs."""
    holders: Sequence[tuple[LeaseId, SeenHolder]] = ()
    """The holders whose process the run identified, or found to have exited, with their leases."""
    pending: Sequence[PriorFinding] = ()
    sessions: int | None = None
    """The number of keyless leases; None if the run could not count them."""
    listed: ListedLeases | None = None
    """None if the run did not list the leases."""
    cached: CacheUpdate | None = None
    """None if the run did not use the verdict cache."""
