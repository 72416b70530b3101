"""
What earlier runs against the same cluster saw, as the history returns it.

All times are on the current run's clock. If an earlier run was on the same machine and since the
same boot, its times are converted through the steady clock. Setting the wall clock forward
therefore cannot make a hold look older.
"""

import math
from bisect import bisect_left
from collections.abc import Collection, Mapping, Sequence
from enum import Enum
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.evidence.cluster_changes import Disruption, OwnershipPeriod
from lockdoctor.core.evidence.leads import SharedSession
from lockdoctor.core.locks.leases import LeadershipProbe, LeaseId, Sample
from lockdoctor.core.locks.locks import Hold, LockId, LockKey
from lockdoctor.core.model.hold_lengths import HoldRecord
from lockdoctor.core.model.notifications import SavedLimit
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
    """The run's endpoints, which distinguish clusters that have the same ID."""
    revision: int
    """The current revision, read linearizably. If it has decreased, a snapshot was restored."""
    raft_term: int
    """The current raft term. If it has decreased, a snapshot was restored."""
    prefixes: Sequence[bytes]
    judged_by: str
    """Identifies the settings that affect verdicts. Findings are compared only if these match."""
    is_monitor: bool = False
    """Whether to continue the command's last run, even if the limits were edited since."""
    keys: Sequence[LockKey]
    """The keys that exist now."""
    lease_ids: Sequence[LeaseId] = ()
    """The leases whose earlier samples should be loaded."""
    other_lease_ids: Collection[LeaseId] = ()
    """The cluster's other leases, if the run has listed them."""
    wants_recent: bool = False
    """Whether to load `PriorRuns.recent`. `check` and `serve` never use it."""
    uses_verdict_cache: bool = False


class RevisionTime(Struct, frozen=True, kw_only=True):
    """
    The cluster's revision at a known time.

    etcd stores no timestamps, but two of these bound the time of every revision between them. The
    revision must come from a linearizable read, because a lagging member reports an old one.
    """

    asked_at: float
    answered_at: float
    revision: int


class KeySightings(Struct, frozen=True, kw_only=True):
    """When earlier runs saw one key, as a holder or a waiter."""

    first_answered_at: float
    """When the first snapshot that contained the key was received. The key existed by then."""
    last_asked_at: float
    """When the last snapshot that contained the key was requested. The key still existed then."""
    held_first_answered_at: float | None
    """When the first snapshot with the key as holder was received; None if it has only waited."""
    waited_until_at: float = -math.inf
    """The latest time at which the key is known not to have held the lock yet, if any."""


def merge_sightings[H: KeySightings](hold: H, other: KeySightings) -> H:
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
    """The leases of a finding that is not about one lock, or else its lock's `critical_for`."""
    pile_up: int = 0
    """For a pending session leak, the setting under which it was reported."""
    since_at: float
    runs: int
    """The number of consecutive runs that reported the finding, including the last run."""
    last_cycle_run: int = 0
    """The last of those runs, counted from 1, that found the lock in a cycle; 0 if none did."""
    ended_at: float | None = None
    """For a finding in `PriorRuns.pending`, when a run found that its hold had ended."""


class ResolvedFinding(PriorFinding, frozen=True, kw_only=True):
    """An earlier finding that is over, because its hold or all of its leases have ended."""

    is_fixed: bool = False
    """Whether later holds were released, and nothing suggests that the problem has come back."""
    releases: int = 0
    """How many later holds of the lock's family were seen released."""
    force_released_at: float | None = None


class LeaseListDiff(Struct, frozen=True, kw_only=True):
    """
    How one run's list of leases differed from the lists before it.

    A lease that was in any earlier list is not new, whether or not it had keys then.
    """

    at: float
    """When the run began. Any lease missing from its list was granted after this time."""
    new: frozenset[LeaseId]
    """The queried leases that were in no earlier list."""
    ended: int
    """How many sessions left the list. A lease counts only if it was ever renewed while keyless."""
    is_comparable: bool
    """Whether the run used the same prefixes and limits as the current run."""


class KeylessCount(NamedTuple):
    """How many keyless leases the cluster had at one time, kept alive or not."""

    at: float
    leases: int


class WaitKind(Enum):
    """The kind of wait that earns a hold its grace period. The history stores the values."""

    STUCK_HOLD = "stuck-hold"
    """A wait behind a stuck hold, or a writer's wait for readers."""
    MOVING_QUEUE = "moving-queue"
    """A long wait that no single hold caused. It does not use up the period after a leak."""
    ENDED_IN_RUN = "ended-in-run"
    """A wait that only a run in progress saw. Any later wait counts as the hold's first."""


class BlockedHold(NamedTuple):
    """The state of a hold whose holder was seen waiting for another lock."""

    kind: WaitKind
    blocker_revision: int = 0
    """The create revision of the newest hold that it waited for; 0 if no single hold blocked it."""
    unblocked_at: float | None = None
    """When a run first saw it without that wait, which began its grace period."""


class PriorRuns(Struct, frozen=True, kw_only=True):
    """Everything that earlier runs saw. The defaults describe a run without a history."""

    runs: int = 0
    """The number of earlier runs over the same prefixes of the same cluster."""
    is_history_empty: bool = False
    """Whether the history contains no run at all, of any cluster or prefix."""
    is_address_reused: bool = False
    """Whether an earlier run reached another cluster ID at this address."""
    is_address_shared: bool = False
    """
    Whether this address alternates between two clusters that have the same ID.

    If so, no earlier runs are loaded, because they may be from the other cluster.
    """
    turn: int = 0
    """
    The number of earlier runs with the same prefixes and limits, used to rotate through locks.

    Unlike `runs`, it does not decrease when old runs are deleted.
    """
    revision_times: tuple[RevisionTime, ...] = ()
    """The stored revisions just before and after each queried key's creation, sorted."""
    latest_revision_times: tuple[RevisionTime, ...] = ()
    """The most recently stored revisions, unsorted."""
    holds: Mapping[Hold, KeySightings] = {}
    samples: Mapping[LeaseId, tuple[Sample, ...]] = {}
    """Each lease's samples, oldest first. Samples that add no evidence are omitted."""
    findings: tuple[PriorFinding, ...] = ()
    """The findings of the last run with the same prefixes and limits."""
    last_findings: tuple[PriorFinding, ...] = ()
    """The same, but a monitor's are those of its last run, whatever the limits were."""
    similar_prefixes: Mapping[bytes, bytes] = {}
    """Maps an empty prefix that looks like a typo to a similar prefix where runs saw keys."""
    emptied_prefixes: frozenset[bytes] = frozenset()
    """The prefixes that are empty now, but under which an earlier run saw keys."""
    compared_at: float | None = None
    """When the last run that used the same limits ended; None if there is none."""
    pending: tuple[PriorFinding, ...] = ()
    """
    What the run of `last_findings` passed on for later runs to keep tracking.

    There are four sorts:

    - Recently lost locks, and queues with expiring waiters. These matter only if they recur.
    - Findings that have ended, but are not yet known to be fixed.
    - A `blocked-queue` without a hold: when a run of any command last saw a waiter of the lock.
    - A `leaked-session` on a lock: the sessions of a reported leak that gave up on it.
    """
    losses: tuple[PriorFinding, ...] = ()
    """The locks that any run saw lost in the last LOSS_REPORTED_FOR_S, whatever its settings."""
    listings: tuple[LeaseListDiff, ...] = ()
    """One entry per run, ending with the current one; empty if no earlier run listed leases."""
    keyless_counts: tuple[KeylessCount, ...] = ()
    """The last count of keyless leases from each recent run, oldest first."""
    records: Mapping[LockId, HoldRecord] = {}
    """The previous holds of each lock's family, for the families that have any."""
    forced: frozenset[Hold] = frozenset()
    """The holds in `records` that were force-released. A quarantined hold's key may still exist."""
    blocking_since: Mapping[Hold, float] = {}
    """For each current hold that has blocked waiters, when that was first seen."""
    queued_since: Mapping[Hold, Mapping[LeaseId, float]] = {}
    """
    For each hold in `blocking_since`, when a run first saw each session queued behind it.

    Only sessions that still have a key, on any lock, are included.
    """
    gave_up_on: Mapping[LeaseId, bytes] = {}
    """The lock of each other such session. Its key is gone and the hold is not, so it gave up."""
    blocked_holds: Mapping[Hold, BlockedHold] = {}
    """The holds that a run saw blocked behind a stuck lock. Some may have ended since."""
    flagged: frozenset[Hold] = frozenset()
    """The current holds that any earlier run showed as leaked, suspect or blocking."""
    reported: frozenset[Hold] = frozenset()
    """The current holds that have reached the point at which `check` warns."""
    critical_for: Mapping[Hold, tuple[LeaseId, ...]] = {}
    """For each hold that one of `last_findings` escalated, its `LockReport.critical_for`."""
    once_leased: frozenset[Hold] = frozenset()
    """The current keys that have no lease, although a run saw a key of that name with a lease."""
    saved_limits: frozenset[SavedLimit] = frozenset()
    """The limits that `init` saved during a hold. Some of those holds may have ended since."""
    force_released_at: Mapping[LockId, float] = {}
    """When lockdoctor last force-released each lock, as a Unix timestamp."""
    ownerships: tuple[OwnershipPeriod, ...] = ()
    """The periods of leaders and registrations that are still open, or ended in the last day."""
    disruptions: tuple[Disruption, ...] = ()
    """The disruptions of the last day, including one that this run is the first to detect."""
    recent: tuple[RecentRun, ...] = ()
    """The sampling runs of the last ten minutes, newest first; loaded only for `wants_recent`."""
    follow_up: FollowUp = NO_FOLLOW_UP
    """The evidence from `recent` that is still valid. Set after this run's first samples."""
    shared: Mapping[Hold, SharedSession] = {}
    """The holds whose session is shared, according to an earlier run."""
    seen_holders: Mapping[LeaseId, SeenHolder] = {}
    """The process that an earlier run identified as each current holder, by lease."""
    probes: tuple[LeadershipProbe, ...] = ()
    """The last response for each raft term and leader, to confirm the terms of stored samples."""
    keyless_since: Mapping[LeaseId, float] = {}
    """
    For each lease whose last sample was keyless, the time since which it has been keyless.

    This is stored separately because the stored samples do not include keys.
    """
    progress_unchanged_since: Mapping[tuple[str, str], float] = {}
    """
    When each progress page or prefix began to show its content, by (source, `Progress.content`).

    The time starts over whenever the content changes.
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
