"""Guarded, journaled writes to etcd, and reading back those whose outcome is unclear."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import batched

from msgspec.structs import replace

from lockdoctor.core.interfaces import MAX_KEYS_PER_WRITE
from lockdoctor.core.locks.actions import Result, WriteOutcome, WriteResult
from lockdoctor.core.locks.leases import LeaseId, LeaseSample
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.write_policy.reasons import Drift
from lockdoctor.errors import NO_RESPONSE_ERRORS, ClusterError, JournalError, WrongClusterError
from lockdoctor.remediation.context import RemediationContext, read_keys, read_lease
from lockdoctor.remediation.messages import describe_action_result
from lockdoctor.remediation.plan.drift import find_key_changes
from lockdoctor.remediation.plan.journal_entry import Intent, OutcomeLine
from lockdoctor.remediation.plan.model import ActionResult, AnyTarget, Target
from lockdoctor.remediation.plan.refusals import (
    Failure,
    FailureKind,
    FailureReason,
    LeaseGoneAlready,
)

READ_BACK_INTERVAL_S = 0.5


type Write = Callable[[Sequence[LockKey]], Awaitable[WriteResult]]
"""Sends one guarded transaction for a batch of keys."""

type IsApplied = Callable[[LockKey, LockKey | None], bool | None]
"""
Tells whether a write was applied, given a key as planned and as it is now (None if deleted).

Returns None if the answer cannot be known, because the key's client has changed the key since.
"""


class GuardedWriter[T: AnyTarget]:
    """
    Performs and journals the writes of one action, tracking the keys written and time taken.

    A write is guarded by the keys' revisions and lease, and is never sent twice. If its outcome is
    unclear, the keys are read back instead.
    """

    def __init__(self, context: RemediationContext, target: T) -> None:
        self.context = context
        self.target: T = target
        self.written_keys: list[bytes] = []
        """The keys that are known to have been written or deleted."""
        self._was_read_back = False
        self._first_asked_at: float | None = None
        self._last_answered_at = 0.0

    def record_timing(self, write_result: WriteResult) -> WriteResult:
        """Record when a write was sent and answered, and return its result unchanged."""
        if self._first_asked_at is None:
            self._first_asked_at = write_result.asked_at
        self._last_answered_at = write_result.answered_at
        return write_result

    def build_result(
        self,
        result: Result,
        changed: tuple[Drift, ...] = (),
        failure: FailureReason | None = None,
    ) -> ActionResult[T]:
        """Build the action's result, with the timing of the writes so far."""
        if self.written_keys and result in {Result.FAILED, Result.REFUSED}:
            result = Result.PARTLY  # either would claim that nothing was changed
        began_at = self._first_asked_at
        took_s = 0.0 if began_at is None else max(0.0, self._last_answered_at - began_at)
        return ActionResult(
            target=self.target,
            result=result,
            changed=changed,
            failure=failure,
            was_looked_up=self._was_read_back,
            took_s=took_s,
        )

    async def write_guarded(
        self, write: Write, keys: Sequence[LockKey], is_applied: IsApplied
    ) -> ActionResult[T]:
        """
        Apply a guarded write to all keys in batches, and stop at the first batch that fails.

        Args:
            is_applied: Decides from a re-read key whether a write with an unclear outcome went
                through.
        """
        for batch in batched(keys, MAX_KEYS_PER_WRITE, strict=False):
            try:
                write_result = self.record_timing(await write(batch))
            except NO_RESPONSE_ERRORS as error:  # the write was certainly not applied
                return self.build_result(Result.FAILED, failure=str(error))
            if write_result.outcome.needs_verification:
                failure = await self.read_back(
                    write_result, partial(self._is_batch_applied, batch, is_applied)
                )
                if failure:
                    return failure
            elif write_result.outcome is not WriteOutcome.DONE:
                return await self._explain_unapplied_write(batch, is_last=batch[-1] is keys[-1])
            self.written_keys += [key.key for key in batch]
        return self.build_result(Result.DONE)

    async def read_back(
        self, write_result: WriteResult, is_applied: Callable[[], Awaitable[bool | None]]
    ) -> ActionResult[T] | None:
        """
        Read etcd to learn the outcome of a write that got an error or no response.

        If there was no response, etcd may still apply the write later. So this polls until the
        write shows up or the timeout expires, and the result is then UNKNOWN.

        Args:
            is_applied: Reads whether the write was applied; returns None if that cannot be known.

        Returns:
            None if the write was applied, and otherwise the action's result.
        """
        clock = self.context.clock
        self._was_read_back = True
        give_up_at = clock.now() + self.context.read_back_timeout_s
        while True:
            try:
                applied = await is_applied()
                if applied:
                    self._last_answered_at = clock.now()
                    return None
                # etcd responded with an error, so it will not apply the write later. One successful
                # read is final.
                if write_result.outcome is not WriteOutcome.UNCLEAR:
                    if applied is None:
                        break
                    return self._build_rejected_result(write_result)
            except ClusterError:  # possibly an election; retry until the timeout
                pass
            except WrongClusterError:  # no further response can be trusted
                break
            if clock.now() >= give_up_at:
                break
            await clock.sleep(READ_BACK_INTERVAL_S)
        return self.build_result(Result.UNKNOWN, failure=write_result.error_message)

    async def revoke_if_unused(self, granted: LeaseId, result: Result) -> None:
        """Revoke a lease that this action granted and put no key on. Failing that, it expires."""
        if self.written_keys or result is Result.UNKNOWN:
            return
        with suppress(*NO_RESPONSE_ERRORS, asyncio.CancelledError):
            # If a proxy sent the write twice, the second was refused and the key is on the lease.
            lease = await read_lease(self.context.cluster, granted)
            if isinstance(lease, LeaseSample) and lease.attached_keys == ():
                await self.context.key_writer.revoke(granted)

    async def run_cancelable(self, step: Awaitable[ActionResult[T]]) -> ActionResult[T]:
        """Await a step that writes; if a second signal cancels it, return an UNKNOWN result."""
        try:
            return await step
        except asyncio.CancelledError:
            return self.build_result(Result.UNKNOWN, failure=Failure(FailureKind.CUT_OFF))
        except NO_RESPONSE_ERRORS as error:  # a read or a grant failed, or a write was not applied
            return self.build_result(Result.FAILED, failure=str(error))

    async def run_journaled(
        self, intent: Intent, act: Callable[[], Awaitable[ActionResult[T]]]
    ) -> ActionResult[T]:
        """
        Write the intent to the journal, run the action, and write its outcome.

        If the outcome cannot be written, the result's `unrecorded` says why.

        Raises:
            JournalError: The intent could not be written, so the action was not run.
        """
        context = self.context
        context.journal.write(intent)
        result = replace(await act(), entry_id=intent.entry_id)
        is_partial = result.result is Result.PARTLY and isinstance(self.target, Target)
        outcome = OutcomeLine(
            entry_id=intent.entry_id,
            at=context.clock.now(),
            result=result.result,
            detail=describe_action_result(result),
            took_s=result.took_s,
            deleted=tuple(self.written_keys) if is_partial else None,
        )
        try:
            context.journal.write(outcome)
        except JournalError as error:
            return replace(result, unrecorded=str(error))
        return result

    def _build_rejected_result(self, write_result: WriteResult) -> ActionResult[T]:
        """Build the result of a write that etcd rejected with an error and did not apply."""
        failure: FailureReason = write_result.error_message
        if write_result.outcome is WriteOutcome.FULL:
            failure = Failure(FailureKind.FULL, write_result.error_message)
        return self.build_result(Result.FAILED, failure=failure)

    async def _explain_unapplied_write(
        self, batch: Sequence[LockKey], *, is_last: bool
    ) -> ActionResult[T]:
        """Re-read a batch whose guard failed or whose lease is gone, and report what changed."""
        try:
            current = await read_keys(self.context.key_writer, (key.key for key in batch))
        except NO_RESPONSE_ERRORS as error:
            return self.build_result(Result.REFUSED, failure=str(error))
        if not current and not self.written_keys and is_last:
            return self.build_result(Result.ALREADY_GONE)
        # If no key changed, the guard passed, so the write must have failed because the lease is
        # gone.
        changed = tuple(
            change for key in batch for change in find_key_changes(key, current.get(key.key))
        )
        return self.build_result(Result.REFUSED, changed or (LeaseGoneAlready(),))

    async def _is_batch_applied(
        self, batch: Sequence[LockKey], is_applied: IsApplied
    ) -> bool | None:
        """Re-read a batch; return whether its write was applied, or None if undecidable."""
        current = await read_keys(self.context.key_writer, (key.key for key in batch))
        answers = {is_applied(key, current.get(key.key)) for key in batch}
        # A transaction changes all of its keys or none, so one unchanged key proves it did not run.
        if False in answers:
            return False
        return None if None in answers else True


def is_hold_gone(planned: LockKey, current: LockKey | None) -> bool:
    """Return whether a planned key was deleted, even if it has since been created again."""
    return current is None or current.create_revision != planned.create_revision


def make_moved_check(lease_id: LeaseId) -> IsApplied:

    def is_applied(planned: LockKey, current: LockKey | None) -> bool | None:
        if current is not None and current.lease_id == lease_id:
            return True
        # If the client changed or deleted the key, there is no telling whether the move was applied
        # first.
        return None if [*find_key_changes(planned, current)] else False

    return is_applied
