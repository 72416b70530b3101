"""`journal restore`: write deleted keys back from the journal, unless they exist again."""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Collection, Iterator, Sequence
from functools import partial

from msgspec.structs import replace
from rich.console import RenderableType
from rich.text import Text

from lockdoctor.commands.journal.options import EntryFlags, RestoreFlags
from lockdoctor.commands.journal.query import MAX_KEYS
from lockdoctor.commands.revoke.json_output import write_restore
from lockdoctor.commands.revoke.render import RESULT_STYLES
from lockdoctor.core.formatting import (
    and_more,
    count,
    display_name,
    duration,
    format_bytes,
    printable,
    safe,
)
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.actions import Action, Result, WriteOutcome
from lockdoctor.core.locks.leases import NO_LEASE, RESTORE_MARK, LeaseId, choose_lease_id
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.errors import NO_RESPONSE_ERRORS, ConfigError
from lockdoctor.options.cluster import ConnectionFlags
from lockdoctor.options.formats import FormatFlags, OutputFormat
from lockdoctor.options.run import JournalFlags
from lockdoctor.output.terminal.layout import indented
from lockdoctor.output.terminal.table import Column, PlainTable
from lockdoctor.remediation.bootstrap import RemediationRunner
from lockdoctor.remediation.context import RemediationContext, require_cluster
from lockdoctor.remediation.guarded_writer import GuardedWriter
from lockdoctor.remediation.journal_file import FileJournal, journal_path
from lockdoctor.remediation.messages import describe_unrecorded_outcome, list_restore_warnings
from lockdoctor.remediation.plan.journal_entry import Entry, Intent, Reason
from lockdoctor.remediation.plan.messages import RESTORE_SKIP_MESSAGES, format_failure
from lockdoctor.remediation.plan.model import (
    ActionResult,
    RestorePlan,
    RestoreSkipReason,
    SkippedKey,
    build_restore_plan,
)
from lockdoctor.remediation.plan.refusals import Failure, FailureKind, FailureReason
from lockdoctor.remediation.prompt import NOTHING_CHANGED, can_prompt, confirm_restore
from lockdoctor.remediation.which_cluster import render_plan_heading, warn_if_made_elsewhere
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.signals import report_interrupted_planning
from lockdoctor.runtime.terminal import write_output, write_rendered, write_result
from lockdoctor.scan.prepare import load_config, resolve_connection_settings


def render_restore_plan(plan: RestorePlan, *, will_act: bool) -> Iterator[RenderableType]:
    """Render a restore plan, with a hint on how to execute it unless `will_act` is set."""
    lease = "no lease" if plan.ttl_s is None else f"new {duration(plan.ttl_s)} lease"
    rows = [(key, f"restore ({lease})") for key in plan.keys]
    yield from _render_key_table(
        [*rows, *((key, f"skip: {RESTORE_SKIP_MESSAGES[reason]}") for key, reason in plan.left)]
    )
    if not plan.keys:
        yield Text("\nNothing to restore.", style="bold")
        return
    yield Text(f"\n{' '.join(list_restore_warnings(plan))}")
    if not will_act:
        yield Text(f"\n{NOTHING_CHANGED} To restore, run this on a terminal, or add --yes.")


def render_restore_result(restored: ActionResult[RestorePlan]) -> Iterator[RenderableType]:
    total = len(restored.target.keys)
    share = f"{total - len(restored.skipped):,} of " if restored.skipped else ""
    entry = f" (journal entry {safe(restored.entry_id)})" if restored.entry_id else ""
    style = "" if restored.is_successful else RESULT_STYLES[restored.result]
    yield Text(f"Restored {share}{count(total, 'key')}{entry}.", style=style)
    for key, reason in restored.skipped[:MAX_KEYS]:
        yield indented(f"{display_name(key.key)}: {RESTORE_SKIP_MESSAGES[reason]}")
    if restored.skipped[MAX_KEYS:]:
        yield indented(and_more(len(restored.skipped) - MAX_KEYS, "more key"))
    if restored.failure:
        yield Text(f"Error: {format_failure(restored.failure)}")
    if restored.unrecorded:
        yield Text(describe_unrecorded_outcome(restored.unrecorded), style="bold red")


def _render_key_table(rows: Sequence[tuple[LockKey, str]]) -> Iterator[RenderableType]:
    shown = rows[:MAX_KEYS]
    yield PlainTable(
        [
            Column("KEY", [display_name(key.key) for key, _ in shown]),
            Column("SIZE", [format_bytes(key.value_size) for key, _ in shown], is_numeric=True),
            Column("ACTION", [action for _, action in shown]),
        ]
    )
    if rows[MAX_KEYS:]:
        yield Text(and_more(len(rows) - MAX_KEYS, "more key"))


async def plan_restore(
    context: RemediationContext, entry: Entry, wanted: Collection[bytes], ttl_s: int | None
) -> RestorePlan:
    """
    Check which of an entry's deleted keys can be restored. This only reads from etcd.

    Args:
        wanted: Restore only these keys; if empty, restore all of them.
        ttl_s: The TTL of the new lease for the keys; None for no lease.
    """
    await require_cluster(context, entry.intent)
    keys = [key.key for key in entry.possibly_deleted_keys if not wanted or key.key in wanted]
    existing = {key for key in keys if await context.key_writer.key(key) is not None}
    return build_restore_plan(entry, existing, wanted, ttl_s)


async def execute_restore(
    context: RemediationContext, plan: RestorePlan, stop: StopRequest
) -> ActionResult[RestorePlan]:
    """
    Write the planned keys back in order, skipping any that exist again by then.

    A requested stop takes effect after the current key. If the restore fails, the new lease simply
    expires.

    Raises:
        JournalError: The intent could not be written, so no key was restored.
        ClusterError: etcd could not be read or did not grant the lease, so no key was restored.
        WrongClusterError: The cluster is not the entry's, so no key was restored.
    """
    await require_cluster(context, plan.entry.intent)
    new_lease = NO_LEASE
    if plan.ttl_s is not None:
        new_lease = choose_lease_id(RESTORE_MARK, plan.entry.intent.lease_id, context.clock.now())
    action = _RestoreAction(context, plan, new_lease)
    result = await action.writer.run_journaled(
        _build_intent(context, plan, new_lease),
        lambda: action.run(stop),
    )
    if action.grant_error:  # raised only now that the entry has its outcome
        raise action.grant_error
    return result


class _RestoreAction:
    """The state of one restore while its keys are being written."""

    def __init__(self, context: RemediationContext, plan: RestorePlan, lease_id: LeaseId) -> None:
        self.writer = GuardedWriter(context, plan)
        self._key_writer = context.key_writer
        self._keys = plan.keys
        self._lease_id, self._ttl_s = lease_id, plan.ttl_s
        self.grant_error: Exception | None = None
        self._skipped: list[SkippedKey] = []
        self._failure: FailureReason | None = None

    async def run(self, stop: StopRequest) -> ActionResult[RestorePlan]:
        """Write the keys back in order. Skip those that exist, and stop at any other failure."""
        try:
            if self._ttl_s is not None:
                await self._key_writer.grant(self._ttl_s, self._lease_id)
        except NO_RESPONSE_ERRORS as error:
            self.grant_error, self._failure = error, str(error)
        except asyncio.CancelledError:  # a second signal
            self._failure = Failure(FailureKind.CUT_OFF)
        for index, key in enumerate(self._keys):
            if stop.reason or self._failure:
                self._skipped += [
                    SkippedKey(remaining, RestoreSkipReason.NOT_REACHED)
                    for remaining in self._keys[index:]
                ]
                break
            try:
                skip_reason = await self._restore_key(key)
            except asyncio.CancelledError:  # a second signal; the write may have been sent
                self._failure = Failure(FailureKind.CUT_OFF)
                skip_reason = RestoreSkipReason.UNCLEAR
            if skip_reason is not None:
                self._skipped.append(SkippedKey(key, skip_reason))
        result = self.writer.build_result(self._overall_result(), failure=self._failure)
        return replace(result, skipped=tuple(self._skipped))

    def _overall_result(self) -> Result:
        if any(skipped.why is RestoreSkipReason.UNCLEAR for skipped in self._skipped):
            return Result.UNKNOWN
        if not self._skipped:
            return Result.DONE
        if len(self._skipped) < len(self._keys):
            return Result.PARTLY
        return Result.FAILED if self._failure else Result.REFUSED

    async def _restore_key(self, key: LockKey) -> RestoreSkipReason | None:
        """
        Create one key, and return None if that worked, or else why it did not.

        An error that should stop the whole restore is also stored in `self._failure`.
        """
        try:
            write_result = self.writer.record_timing(
                await self._key_writer.create([key], self._lease_id)
            )
        except NO_RESPONSE_ERRORS as error:
            self._failure = str(error)
            return RestoreSkipReason.REFUSED
        if write_result.outcome is WriteOutcome.DONE:
            return None
        if write_result.outcome is WriteOutcome.UNMET:
            return RestoreSkipReason.EXISTS
        if not write_result.outcome.needs_verification:  # the only outcome left is NO_LEASE
            self._failure = Failure(FailureKind.NEW_LEASE_ENDED)
            return RestoreSkipReason.REFUSED
        unconfirmed = await self.writer.read_back(write_result, partial(self._is_restored, key))
        if unconfirmed is None:
            return None
        self._failure = unconfirmed.failure
        is_unknown = unconfirmed.result is Result.UNKNOWN
        return RestoreSkipReason.UNCLEAR if is_unknown else RestoreSkipReason.REFUSED

    async def _is_restored(self, key: LockKey) -> bool:
        """Return whether the key exists with the value and the lease that this restore wrote."""
        current = await self._key_writer.key(key.key)
        if current is None:
            return False
        return current.value == key.value and current.lease_id == self._lease_id


def _build_intent(context: RemediationContext, plan: RestorePlan, new_lease: LeaseId) -> Intent:
    original = plan.entry.intent
    return Intent(
        entry_id=context.journal.new_entry_id(),
        at=context.clock.now(),
        who=context.actor,
        action=Action.RESTORE,
        why=Reason(verdict="", confidence="", evidence=()),
        cluster_id=original.cluster_id,
        endpoints=context.endpoints,
        lease_id=original.lease_id,
        granted_ttl_s=original.granted_ttl_s,
        locks=original.locks,
        keys=plan.keys,
        new_lease_id=new_lease or None,
        new_ttl_s=plan.ttl_s,
        of=original.entry_id,
    )


def restore_entry(
    entry: EntryFlags,
    flags: RestoreFlags,
    form: FormatFlags,
    journal: JournalFlags,
    connection: ConnectionFlags,
) -> ExitStatus:
    """Run `journal restore`: plan, confirm and execute it, and return the exit status."""
    journal_file = FileJournal(journal_path(journal.journal, os.environ))
    is_json = form.format == OutputFormat.JSON
    will_act = not flags.dry_run and (flags.yes or (not is_json and can_prompt()))
    if will_act:
        journal_file.require_writable()
    journal_entry = journal_file.find_by_prefix(entry.entry)
    wanted = _parse_wanted_keys(journal_entry, flags)
    config = load_config(connection)
    settings = resolve_connection_settings(connection, config, os.environ)
    warn_if_made_elsewhere("entry", journal_entry.intent.endpoints, settings)
    runner = RemediationRunner(settings, journal_file, config.registry)
    with report_interrupted_planning():
        plan = runner.run_read_only(
            lambda context: plan_restore(context, journal_entry, wanted, flags.ttl_s)
        )
    will_restore = bool(plan.keys) and will_act
    if not is_json:
        heading = render_plan_heading(connection.cluster, settings, config.shown_file)
        write_rendered([heading, *render_restore_plan(plan, will_act=will_restore)], "the plan")
    elif not will_restore:
        write_output("the plan", lambda out: write_restore(plan, None, out))
    if not will_restore:
        has_skipped_keys = plan.left and flags.yes and not flags.dry_run
        return ExitStatus.FINDINGS if has_skipped_keys else ExitStatus.NOTHING_FOUND
    if not flags.yes and not confirm_restore(plan.keys, sys.stdin, sys.stderr):
        return ExitStatus.FINDINGS

    def print_result(restored: ActionResult[RestorePlan]) -> bool:
        write = partial(write_restore, plan, restored)
        write_result(form.format, "the result", write, render_restore_result(restored))
        return restored.is_complete and not plan.left

    return runner.run_writes(
        lambda context, stop: execute_restore(context, plan, stop), print_result
    )


def _parse_wanted_keys(entry: Entry, flags: RestoreFlags) -> frozenset[bytes]:
    """
    Return the keys named with --only; an empty set means all of the entry's keys.

    Raises:
        ConfigError: The entry deleted no keys, or did not delete one of the named keys.
    """
    deleted = {key.key for key in entry.possibly_deleted_keys}
    if not deleted:
        raise ConfigError(
            f"Nothing to restore: entry {entry.intent.entry_id} deleted no key"
            f" ({entry.intent.action.value}, {entry.result.value})."
        )
    wanted = frozenset(map(os.fsencode, flags.only))
    for key in wanted - deleted:
        raise ConfigError(
            f"Entry {entry.intent.entry_id} did not delete {printable(key)}."
            " `lockdoctor journal show` lists an entry's keys."
        )
    return wanted
