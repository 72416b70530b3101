"""Checks the ending and the length of every hold that the history has recorded."""

import math
from collections.abc import Iterator
from pathlib import Path

from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.model.hold_lengths import PastHold
from lockdoctor.core.model.prior_runs import ClockAnchor
from lockdoctor.history.reader import open_reader
from tests.simulation.truth import End, KeyLife, Truth

NEAR_S = 0.55
"""Timing tolerance: the simulated watch polls for events twice a second."""


def read_past_holds(history: Path, cluster_id: int, now: float) -> list[PastHold]:
    """Return the recorded holds of a cluster; none if no run was stored."""
    if not history.exists():
        return []
    with open_reader(history, ClockAnchor(wall_at=now, boot_id="judge", steady_at=now)) as reader:
        return [
            past for record in reader.hold_records(cluster_id).values() for past in record.holds
        ]


def judge_past_hold(past: PastHold, truth: Truth) -> Iterator[tuple[str, bool]]:
    """Yield the name of each statement in a recorded hold, and whether it is true."""
    # A rebuilt cluster can have the same key at the same revision again.
    lives = [life for life in truth.lives if (life.key, life.create_revision) == past.hold]
    yield f"stored ending: {past.ending.value}", any(_ended_so(past, truth, life) for life in lives)
    yield "stored length", any(_lasted_so(past, life) for life in lives)


def _ended_so(past: PastHold, truth: Truth, life: KeyLife) -> bool:
    if past.ending is Ending.RELEASED:
        return was_released(truth, life)
    if past.ending is Ending.EXPIRED:
        return ended_when_due(truth, life)
    return past.ending is Ending.UNKNOWN and life.ended_at < math.inf


def was_released(truth: Truth, life: KeyLife) -> bool:
    """Return whether a client ended a hold. A lease that corruption has lost looks revoked."""
    lease = truth.leases.get(life.leases[-1][1])
    return life.end in {End.DELETED, End.REVOKED} or (lease is not None and lease.end is End.LOST)


def outlasted_lease(truth: Truth, life: KeyLife) -> bool:
    """Return whether an ended key's lease expired first, even if etcd failed to revoke it."""
    lease = truth.leases.get(life.leases[-1][1])
    return life.end is End.RAN_OUT or (lease is not None and lease.deadline < life.ended_at)


def ended_when_due(truth: Truth, life: KeyLife) -> bool:
    """Return whether a key expired, or appears to because a keepalive followed the last sample."""
    lease = truth.leases.get(life.leases[-1][1])
    if lease is None:
        return False
    late_s = (life.ended_at - at - lease.ttl_s for at in (lease.granted_at, *lease.renewals))
    return outlasted_lease(truth, life) or any(-1.0 < delay_s < 5.0 for delay_s in late_s)


def _lasted_so(past: PastHold, life: KeyLife) -> bool:
    began_at = life.held_from if life.queue else life.created_at
    length_s = life.ended_at - began_at
    at_most_s = math.inf if past.at_most_s is None else past.at_most_s
    return past.at_least_s - NEAR_S <= length_s <= at_most_s + NEAR_S
