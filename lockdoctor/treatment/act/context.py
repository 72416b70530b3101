"""What every treatment works with, and how it reads its targets."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence

from msgspec import Struct

from lockdoctor.errors import WrongClusterError
from lockdoctor.locks.leases import (
    NO_LEASE,
    FailedReading,
    LeaseId,
    LeaseNotFound,
    LeaseReading,
    Reading,
)
from lockdoctor.locks.locks import KeySnapshot, Lock, LockId, LockKey
from lockdoctor.locks.policy import Policy
from lockdoctor.locks.recipes.grouping import locks
from lockdoctor.locks.recipes.registry import RecipeBook
from lockdoctor.ports import Clock, Cluster
from lockdoctor.ports.writer import KeyWriter
from lockdoctor.treatment.plan.plan import Target
from lockdoctor.treatment.plan.preconditions import CurrentState
from lockdoctor.treatment.plan.results import ActionResult, AnyTarget
from lockdoctor.treatment.record.entry import Actor, Entry
from lockdoctor.treatment.record.port import Journal

LOOK_UP_S = 15.0
"""
The maximum time, in seconds, to look up a write without an answer. etcd gives up after seven
seconds, and an election might come in between. Source: ReqTimeout in etcd's
server/config/config.go.
"""

BATCH_SIZE = 32
"""The maximum number of keys read at once."""


class TreatmentContext(Struct, frozen=True, kw_only=True):
    """The cluster, clock, journal, recipes and options that a treatment needs."""

    cluster: Cluster
    key_writer: KeyWriter
    journal: Journal
    clock: Clock
    outcome_text: Callable[[ActionResult[AnyTarget]], str]
    """Returns the sentence for the outcome of an action, for the journal."""
    who: Actor
    recipes: RecipeBook
    """Those by which the locks were found: they tell where a queue is, and who holds."""
    look_up_s: float = LOOK_UP_S
    """The maximum time to look up a write without an answer, in seconds."""


async def require_cluster(cluster: Cluster, wanted: int, whose: str) -> None:
    """
    Raise an error unless this is the cluster that a treatment is planned for.

    Args:
        whose: What is for that cluster, such as "the plan".

    Raises:
        ClusterError: etcd could not be read.
        WrongClusterError: It is another cluster.
    """
    status = await cluster.status()
    if status.cluster_id != wanted:
        raise WrongClusterError.between(status.endpoint, status.cluster_id, wanted, whose)


async def require_cluster_of(cluster: Cluster, entry: Entry) -> None:
    """Raise an error, as require_cluster does, unless it is the entry's cluster."""
    intent = entry.intent
    await require_cluster(cluster, intent.cluster_id, f"entry {intent.entry_id} of the journal")


async def reread(context: TreatmentContext, target: Target) -> CurrentState:
    """Read a target again: its lease, its keys, and last the queues of its holds."""
    lease = await read_lease(context.cluster, target.lease_id)
    keys = await read_keys(context.key_writer, (key.key for key in target.affected_keys))
    queues = [await read_queue(context, approved.lock) for approved in target.approved_holds]
    terms = [snapshot.raft_term for snapshot, _ in queues]
    if isinstance(lease, LeaseReading | LeaseNotFound):
        terms.append(lease.raft_term)
    return CurrentState(
        raft_term=max(terms, default=None),
        lease=lease,
        keys=keys,
        locks=[lock for _, found in queues for lock in found],
    )


async def read_lease(cluster: Cluster, lease_id: LeaseId) -> Reading | FailedReading | None:
    """Look up one lease with its keys; return None for NO_LEASE."""
    if lease_id == NO_LEASE:
        return None
    answers = [each async for each in cluster.read_leases([lease_id], with_keys=True)]
    return answers[0]


async def read_keys(key_writer: KeyWriter, names: Iterable[bytes]) -> dict[bytes, LockKey]:
    """Read keys with their whole values; those that do not exist are left out."""
    found: list[LockKey | None] = []
    left = list(dict.fromkeys(names))
    for start in range(0, len(left), BATCH_SIZE):
        batch = left[start : start + BATCH_SIZE]
        found += await asyncio.gather(*(key_writer.key(name) for name in batch))
    return {key.key: key for key in found if key is not None}


async def read_queue(context: TreatmentContext, lock: LockId) -> tuple[KeySnapshot, Sequence[Lock]]:
    """Read the keys among which those of a lock are, and the locks that they form."""
    prefix = context.recipes.of(lock.recipe).queue_prefix(lock.name)
    snapshot = await context.cluster.keys(prefix)
    return snapshot, locks(snapshot.keys, prefix, Policy(recipes=context.recipes))
