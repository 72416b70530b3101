"""
What earlier runs against the same cluster saw, as the history returns it.

All times are on the current run's clock. For runs since the same boot of the same machine, the
history converts them through the steady clock, so a step of the wall clock adds no age.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.evidence.cluster_changes import Disruption, OwnershipPeriod
from lockdoctor.core.evidence.leads import SharedSession
from lockdoctor.core.locks.leases import LeadershipProbe, LeaseId, Sample
from lockdoctor.core.locks.locks import Hold, LockId, LockKey
from lockdoctor.core.model.hold_lengths import HoldRecord
from lockdoctor.core.model.recent_runs import NO_FOLLOW_UP, FollowUp, RecentRun, SeenHolder
from lockdoctor.core.model.verdict import VerdictKind

LOSS_REPORTED_FOR_S = 3600.0
"""How long a lost lock counts toward an alert."""


class ClockAnchor(Struct, frozen=True, kw_only=True):
    """One instant on two clocks, which lets the history convert times between runs."""

    wall_at: float
    """The time on the run's own clock, as a Unix timestamp."""
    boot_id: str | None
    """The ID of the machine's current boot; None if it is not available."""
    steady_at: float
    """The time on the steady clock, which cannot be set and is shared by all runs of one boot."""


class HistoryQuery(Struct, frozen=True, kw_only=True):
    """What a run asks the history for. The response covers only these keys and leases."""

    cluster_id: int
    addresses: Collection[str] = ()
    """The endpoints of the run, which tell apart clusters with the same ID."""
    revision: int
    """From a linearizable read. If it is below the last stored one, a snapshot was restored."""
    raft_term: int
    """A term below the last stored one also means a restore."""
    prefixes: Sequence[bytes]
    judged_by: str
    """The settings that verdicts depend on. Findings are compared only if they are equal."""
    keys: Sequence[LockKey]
    """The keys that exist now."""
    lease_ids: Sequence[LeaseId] = ()
    """The leases whose earlier samples are wanted."""
    other_lease_ids: Collection[LeaseId] = ()
    """The cluster's other leases, if the run has listed them."""
    wants_recent: bool = False
    """Whether to load the facts of recent runs, which no alerting run uses."""
    uses_verdict_cache: bool = False


class RevisionTime(Struct, frozen=True, kw_only=True):
    """
    The cluster's revision at a known time. Together, these date the revisions in between.

    It must come from a linearizable read: a lagging member's status reports an old revision.
    """

    asked_at: float
    answered_at: float
    revision: int


class KeySightings(Struct, frozen=True, kw_only=True):
    """When earlier runs saw one key, as a holder or a waiter."""

    first_answered_at: float
    """The response time of the first snapshot with the key. It existed by then."""
    last_asked_at: float
    """The request time of the last snapshot with the key. It still existed then."""
    held_first_answered_at: float | None
    """
    The response time of the first snapshot in which it was the holder; None if it only waited.
    """
    waited_until_at: float = -math.inf
    """For a holder: a time at which its hold had not begun yet, if a run saw that."""


HoldT = TypeVar("HoldT", bound=KeySightings)


def merge_sightings(hold: HoldT, other: KeySightings) -> HoldT:
    """Return `hold` with its first and last sightings extended to cover those of `other`."""
    held_at = [hold.held_first_answered_at, other.held_first_answered_at]
    return replace(
        hold,
        first_answered_at=min(hold.first_answered_at, other.first_answered_at),
        last_asked_at=max(hold.last_asked_at, other.last_asked_at),
        waited_until_at=max(hold.waited_until_at, other.waited_until_at),
        held_first_answered_at=min((at for at in held_at if at is not None), default=None),
    )


class PriorFinding(Struct, frozen=True, kw_only=True):
    """A finding of the last run that used the same limits, and how long it has persisted."""

    kind: VerdictKind
    lock: LockId | None
    hold: Hold | None = None
    """For a finding on a lock, the hold that it was about; None if that was not stored."""
    leases: tuple[LeaseId, ...] = ()
    """For a finding that is not about one lock, the leases that it named."""
    since_at: float
    runs: int
    """The number of consecutive runs that had it, including the last one."""
    ended_at: float | None = None
    """For a pending finding, when a run found that its hold had ended."""


class ResolvedFinding(PriorFinding, frozen=True, kw_only=True):
    """An earlier finding whose hold has ended, or all of whose leases."""

    is_fixed: bool = False
    """Later holds were released, and nothing suggests that the problem has come back."""
    releases: int = 0
    """How many later holds of the lock's family were seen released."""
    force_released_at: float | None = None


class LeaseListDiff(Struct, frozen=True, kw_only=True):
    """
    How one run's list of leases differed from the lists before it.

    A lease that was in any earlier list is not new, whether or not it had keys then.
    """

    at: float
    """When the run began. A lease that it did not list was granted later."""
    new: frozenset[LeaseId]
    """The queried leases that were in no earlier list."""
    ended: int
    """How many sessions disappeared from the list. Only those once renewed while keyless count."""
    is_comparable: bool
    """The run used the same prefixes and limits as the current one."""


class KeylessCount(NamedTuple):
    """How many keyless leases the cluster had at one time, kept alive or not."""

    at: float
    leases: int


class PriorRuns(Struct, frozen=True, kw_only=True):
    """Everything that earlier runs saw. All fields are empty if there was no earlier run."""

    runs: int = 0
    """The number of earlier runs over the same prefixes of the same cluster."""
    is_address_reused: bool = False
    """Whether an earlier run reached another cluster ID at this address."""
    is_address_shared: bool = False
    """Whether two clusters with one ID take turns at the address, so that no earlier run counts."""
    turn: int = 0
    """The number of earlier runs like this one. Unlike `runs`, it includes the deleted ones."""
    revision_times: tuple[RevisionTime, ...] = ()
    """The stored revisions just before and after each queried key's creation, sorted."""
    latest_revision_times: tuple[RevisionTime, ...] = ()
    """The most recently stored revisions, unsorted."""
    holds: Mapping[Hold, KeySightings] = {}
    samples: Mapping[LeaseId, tuple[Sample, ...]] = {}
    """Each lease's samples, oldest first. Intermediate ones that prove nothing more are omitted."""
    findings: tuple[PriorFinding, ...] = ()
    """The findings of the last run with the same prefixes and limits."""
    similar_prefixes: Mapping[bytes, bytes] = {}
    """For a prefix under which no run has seen a key, one that had keys and is almost the same."""
    emptied_prefixes: frozenset[bytes] = frozenset()
    """The prefixes that are empty now, but under which an earlier run saw keys."""
    pending: tuple[PriorFinding, ...] = ()
    """
    What that run handed on, because it matters only if it recurs, or does not: recent losses,
    expiring waiters, and findings that have ended but are not known to be fixed.
    """
    losses: tuple[PriorFinding, ...] = ()
    """The locks that runs with any prefixes and limits saw lost in the last LOSS_REPORTED_FOR_S."""
    listings: tuple[LeaseListDiff, ...] = ()
    """One entry per run, ending with the current one; empty if no earlier run listed leases."""
    keyless_counts: tuple[KeylessCount, ...] = ()
    """The last count of each recent run, oldest first."""
    records: Mapping[LockId, HoldRecord] = {}
    """The previous holds, for each lock whose family has had one."""
    forced: frozenset[Hold] = frozenset()
    """The holds in those records that lockdoctor force-released. A quarantined one still exists."""
    blocking_since: Mapping[Hold, float] = {}
    """For each current hold that has blocked waiters, when that was first seen."""
    queued_since: Mapping[Hold, Mapping[LeaseId, float]] = {}
    """For those holds, when a run first saw each session behind it that still has some key."""
    flagged: frozenset[Hold] = frozenset()
    """The current holds that any earlier run showed as leaked, suspect or blocking."""
    reported: frozenset[Hold] = frozenset()
    """The current holds that have reached the point at which `check` warns."""
    once_leased: frozenset[Hold] = frozenset()
    """The current keys that have no lease, although a run saw one on a key of that name."""
    force_released_at: Mapping[LockId, float] = {}
    """When lockdoctor last force-released each lock, as a Unix timestamp."""
    ownerships: tuple[OwnershipPeriod, ...] = ()
    """The periods of leaders and registrations that are still open, or ended in the last day."""
    disruptions: tuple[Disruption, ...] = ()
    """The disruptions of the last day, including one that this run is the first to detect."""
    recent: tuple[RecentRun, ...] = ()
    """The sampling runs of the last ten minutes, newest first, if they were asked for."""
    follow_up: FollowUp = NO_FOLLOW_UP
    """What of that still holds. The run adds this once it has its own first samples."""
    shared: Mapping[Hold, SharedSession] = {}
    """The holds whose session a run with --source showed to be shared."""
    seen_holders: Mapping[LeaseId, SeenHolder] = {}
    """The process that an earlier run found behind each current hold, by the hold's lease."""
    probes: tuple[LeadershipProbe, ...] = ()
    """The last response for each raft term and leader. These confirm the earlier samples."""
    keyless_since: Mapping[LeaseId, float] = {}
    """
    For each lease that was keyless in its last sample, the response time of the first sample in
    that keyless streak. The stored samples themselves do not include keys.
    """
    progress_unchanged_since: Mapping[tuple[str, str], float] = {}
    """
    For each progress page and its latest content, when that content was first returned, counting
    only consecutive responses.
    """

    def revision_times_around(
        self, revision: int
    ) -> tuple[Sequence[RevisionTime], Sequence[RevisionTime]]:
        """Return the last two RevisionTimes before a revision, and the first one at or after it."""
        index = bisect_left(
            self.revision_times, revision, key=lambda revision_time: revision_time.revision
        )
        return self.revision_times[max(0, index - 2) : index], self.revision_times[
            index : index + 1
        ]

    def held_since(self, holder: LockKey | None, default: float) -> float:
        """Return when a run first saw a key hold its lock, or `default` if none did."""
        hold = self.holds.get(holder.hold) if holder else None
        held_at = hold.held_first_answered_at if hold else None
        return default if held_at is None else held_at


NO_PRIOR_RUNS = PriorRuns()
