"""Factories and helpers for history tests, with defaults for every field."""

from collections.abc import Iterable
from typing import Any

from lockdoctor.core.interfaces import History
from lockdoctor.core.locks.leases import LeadershipProbe, LeaseId, Sample
from lockdoctor.core.locks.locks import Hold, LockId, LockKey, Recipe
from lockdoctor.core.model.prior_runs import ClockAnchor, HistoryQuery, PriorRuns, RevisionTime
from lockdoctor.core.model.run_record import HoldSeen, RunRecord
from lockdoctor.core.model.verdict import Severity
from lockdoctor.files.history_location import HistoryLocation
from lockdoctor.history.sqlite_store import open_history
from tests.support.factories.reports import HOLDER, NOON

CLUSTER = 0xCDF818194E3A8C32
PREFIX = b"/my-lock/"
ORDERS = LockId(b"/my-lock/orders", Recipe.GO_MUTEX)
HOLD = Hold(b"/my-lock/orders/32698f1c0a1b2c3d", 10)
BOOT = "46e32284-aea7-4160-a82f-e91ce855ded5"
REWRITTEN = 10**6
"""The mod revision of a key that may have moved to another lease since it was created."""
SINCE_BOOT_S = 5000.0
"""The monotonic clock's value at `NOON`."""


def a_clock(at: float = NOON, *, boot_id: str | None = BOOT, stepped_s: float = 0.0) -> ClockAnchor:
    """Build a clock anchor at `at`, with the wall clock stepped by `stepped_s` since boot."""
    return ClockAnchor(wall_at=at, boot_id=boot_id, steady_at=at - NOON + SINCE_BOOT_S - stepped_s)


def a_revision_time(at: float = NOON, revision: int = 100) -> RevisionTime:
    return RevisionTime(asked_at=at, answered_at=at + 0.01, revision=revision)


def a_hold_seen(
    at: float = NOON,
    hold: Hold = HOLD,
    *,
    lock: LockId = ORDERS,
    lease_id: int = HOLDER,
    is_holder: bool = True,
) -> HoldSeen:
    return HoldSeen(
        hold=hold,
        mod_revision=hold.create_revision,
        lease_id=LeaseId(lease_id),
        lock=lock,
        first_answered_at=at + 0.01,
        last_asked_at=at,
        held_first_answered_at=at + 0.01 if is_holder else None,
    )


def a_run(at: float = NOON, **fields: Any) -> RunRecord:
    """Build the record of a one-second check that started at `at` and saw `HOLD`."""
    return RunRecord(
        **{
            "command": "check",
            "judged_by": "check",
            "started_at": at,
            "ended_at": at + 1.0,
            "cluster_id": CLUSTER,
            "prefixes": (PREFIX,),
            "raft_term": 2,
            "revision_times": (a_revision_time(at),),
            "severity": Severity.OK,
            "probes": (LeadershipProbe(at + 0.9, 2, 7),),
            "holds": (a_hold_seen(at),),
            **fields,
        }
    )


def by_lease(*samples: Sample) -> dict[LeaseId, list[Sample]]:
    leases: dict[LeaseId, list[Sample]] = {}
    for sample in samples:
        leases.setdefault(sample.lease_id, []).append(sample)
    return leases


def stored(path: HistoryLocation, run: RunRecord, clock: ClockAnchor | None = None) -> None:
    """Record a run through its own connection, as a separate process would."""
    with open_history(path, clock or a_clock(run.started_at)) as history:
        history.record(run)


def load_prior_runs_at(
    path: HistoryLocation, clock: ClockAnchor | float, **asked: Any
) -> PriorRuns:
    """Return the prior runs that a run starting at `clock` would load."""
    anchor = clock if isinstance(clock, ClockAnchor) else a_clock(clock)
    with open_history(path, anchor) as history:
        return query_prior_runs(history, **asked)


def a_hold_key(hold: Hold, lease_id: int = HOLDER, **fields: Any) -> LockKey:
    """Build a hold's key as it was when created."""
    key, revision = hold
    written = {"create_revision": revision, "mod_revision": revision, "version": 1, **fields}
    return LockKey(key=key, lease_id=LeaseId(lease_id), **written)


def query_prior_runs(history: History, holds: Iterable[Hold] = (HOLD,), **asked: Any) -> PriorRuns:
    query = HistoryQuery(
        **{
            "cluster_id": CLUSTER,
            "revision": 100,
            "raft_term": 2,
            "prefixes": (PREFIX,),
            "keys": [a_hold_key(hold, mod_revision=REWRITTEN) for hold in holds],
            "lease_ids": (HOLDER,),
            "judged_by": "check",
            **asked,
        }
    )
    return history.load_prior_runs(query)
