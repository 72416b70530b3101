"""The results of a treatment: targets, queues behind them, and returned leaks."""

from __future__ import annotations

from typing import Generic, TypeAlias, TypeVar

from msgspec import Struct

from lockdoctor.locks.actions import Result
from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.locks import Recipe
from lockdoctor.treatment.plan.plan import RevokePlan, Target
from lockdoctor.treatment.plan.reasons import Change, Failure, FailureKind, FailureReason
from lockdoctor.treatment.plan.restore_plan import RestorePlan, SkippedKey
from lockdoctor.treatment.record.entry import Entry, EntryId

AnyTarget: TypeAlias = Target | Entry | RestorePlan

TargetT_co = TypeVar("TargetT_co", bound=AnyTarget, covariant=True)

SUCCESSFUL = frozenset({Result.DONE, Result.ALREADY_GONE})


class QueueState(Struct, frozen=True, kw_only=True):
    """The holder of a lock after the former holder was treated."""

    lock: bytes
    recipe: Recipe
    holder: bytes | None
    """None where the lock has neither holder nor waiter."""
    lease_id: LeaseId
    was_waiting: bool
    """Whether it is the key that the plan named as the next."""


class ActionResult(Struct, Generic[TargetT_co], frozen=True, kw_only=True):
    """The result of one action: on a target, or to undo or restore a journal entry."""

    target: TargetT_co
    """The target; the entry of the quarantine to undo; the plan of the restore."""
    result: Result
    entry_id: EntryId | None = None
    """The ID of its journal entry; None where no action was attempted."""
    changed: tuple[Change, ...] = ()
    """The differences from the plan that prevented the action or the rest of it."""
    failure: FailureReason | None = None
    was_looked_up: bool = False
    """No answer came; a reading afterwards showed the result."""
    took_s: float = 0.0
    """Seconds from the first write to the answer of the last."""
    queues: tuple[QueueState, ...] = ()
    undo_until: float | None = None
    """POSIX seconds: a quarantine lasts at least until then."""
    skipped: tuple[SkippedKey, ...] = ()
    """The keys of a restore that are not proven to be back."""
    unrecorded: str | None = None
    """Why this could not be written into the journal, which has only the intent."""

    @property
    def is_fine(self) -> bool:
        """Return whether the planned state is reached."""
        return self.result in SUCCESSFUL

    @property
    def met_full_etcd(self) -> bool:
        """Return whether etcd refused the action because its database is full."""
        return isinstance(self.failure, Failure) and self.failure.kind is FailureKind.FULL

    @property
    def is_complete(self) -> bool:
        """Return whether the planned state is reached, and the journal says so."""
        return self.is_fine and not self.unrecorded


class Reacquired(Struct, frozen=True, kw_only=True):
    """Another key that took a freed lock, keeps it and is renewed."""

    lock: bytes
    recipe: Recipe
    key: bytes
    lease_id: LeaseId
    was_waiting: bool
    """It was in the queue when the lock was freed: its client might simply be at work."""
    renewals: int
    """The fewest renewals that are proven."""
    held_s: float
    """How long it was seen to hold, in seconds."""


class TreatmentReport(Struct, frozen=True, kw_only=True):
    """The results of one run, and the targets that it did not reach."""

    plan: RevokePlan
    treated: tuple[ActionResult[Target], ...]
    """In order; shorter than the plan's targets where it was stopped."""
    stopped: FailureReason | None = None
    """Why it ended early."""
    watched_s: float | None = None
    """How long it was watched whether the leaks come back, in seconds; None if not requested."""
    relapses: tuple[Reacquired, ...] = ()

    @property
    def is_fine(self) -> bool:
        """Return whether all selected targets are done, and no leak came back."""
        came_back = any(not relapse.was_waiting for relapse in self.relapses)
        refused = any(not refusal.is_gone for refusal in self.plan.refused)
        done = len(self.treated) == len(self.plan.targets)
        return (
            done
            and not (self.stopped or refused or came_back)
            and all(each.is_complete for each in self.treated)
        )
