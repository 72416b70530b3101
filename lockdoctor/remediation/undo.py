"""`revoke --undo`: move quarantined keys back to their original lease."""

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.core.locks.leases import NO_LEASE
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.write_policy.reasons import Drift
from lockdoctor.errors import JournalError
from lockdoctor.remediation.context import RemediationContext, read_keys, require_cluster
from lockdoctor.remediation.guarded_writer import GuardedWriter, make_moved_check
from lockdoctor.remediation.plan.drift import find_key_changes
from lockdoctor.remediation.plan.journal_entry import Entry
from lockdoctor.remediation.plan.model import ActionResult
from lockdoctor.remediation.plan.refusals import Failure, FailureKind, KeyGone, KeyRewritten


async def undo_quarantine(
    context: RemediationContext, entry: Entry, stop: StopRequest
) -> ActionResult[Entry]:
    """
    Move quarantined keys back to their original lease, skipping any that have changed since.

    Keys that are already back are not written again. This makes it possible to complete a partial
    undo, or to undo a partial quarantine. A changed key does not prevent the others from being
    moved back.

    A requested stop takes effect only before the first write.

    Raises:
        JournalError: The entry is not a quarantine, or the intent could not be written.
        ClusterError: etcd could not be read.
        WrongClusterError: The entry is for a different cluster, or a different one responded.
    """
    if entry.intent.action is not Action.QUARANTINE:
        raise JournalError(
            f"Entry {entry.intent.entry_id} is not a quarantine, so it cannot be undone."
            " `lockdoctor journal restore` puts deleted keys back."
        )
    await require_cluster(context, entry.intent)
    current_keys = await read_keys(context.key_writer, (key.key for key in entry.intent.keys))
    changed = tuple(_find_changes_since_quarantine(entry, current_keys))
    holds = {key.hold for key in entry.intent.keys}
    quarantine_lease = entry.intent.new_lease_id
    quarantined = tuple(
        key
        for key in current_keys.values()
        if key.hold in holds and key.lease_id == quarantine_lease
    )
    if not quarantined:
        result = Result.REFUSED if changed else Result.ALREADY_GONE
        return ActionResult(target=entry, result=result, changed=changed)
    if stop.reason:
        failure = Failure(FailureKind.STOPPED, stop.reason)
        return ActionResult(target=entry, result=Result.FAILED, changed=changed, failure=failure)
    return await _move_keys_back(context, entry, quarantined, changed)


def _find_changes_since_quarantine(
    entry: Entry, current_keys: Mapping[bytes, LockKey]
) -> Iterator[Drift]:
    """Yield a change for each key that is neither still quarantined nor back on its old lease."""
    for original in entry.intent.keys:
        current = current_keys.get(original.key)
        if current is None or current.create_revision != original.create_revision:
            yield from find_key_changes(original, current)
        elif current.lease_id not in {entry.intent.new_lease_id, original.lease_id}:
            yield KeyRewritten(original.key)


async def _move_keys_back(
    context: RemediationContext,
    entry: Entry,
    keys: tuple[LockKey, ...],
    changed: tuple[Drift, ...],
) -> ActionResult[Entry]:
    """
    Journal an undo, and move the quarantined keys back to their original lease.

    Args:
        changed: The changes to the entry's other keys, which make the undo only partial.
    """
    original_lease, quarantine_lease = entry.intent.lease_id, entry.intent.new_lease_id
    intent = replace(
        context.build_reversal(entry.intent, Action.UNDO, keys),
        lease_id=quarantine_lease or NO_LEASE,
        granted_ttl_s=entry.intent.new_ttl_s,
        new_lease_id=original_lease,
        new_ttl_s=entry.intent.granted_ttl_s,
    )
    writer = GuardedWriter(context, entry)

    async def put_back() -> ActionResult[Entry]:
        result = await writer.run_cancelable(
            writer.write_guarded(
                lambda batch: context.key_writer.move(batch, original_lease),
                keys,
                make_moved_check(original_lease),
            )
        )
        # ALREADY_GONE is a success for a revoke, but here it means that the keys are lost.
        if result.result is Result.ALREADY_GONE:
            gone = tuple(KeyGone(key.key) for key in keys)
            result = replace(result, result=Result.REFUSED, changed=gone)
        if result.result is Result.DONE and changed:
            result = replace(result, result=Result.PARTLY)
        return replace(result, changed=(*changed, *result.changed))

    return await writer.run_journaled(intent, put_back)
