"""`journal restore`: show the plan, ask, and print the result."""

import os
import sys
from collections.abc import Iterator, Sequence
from functools import partial

from rich.console import RenderableType
from rich.text import Text

from lockdoctor.commands.journal.options import RestoreCommandFlags, RestoreFlags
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
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.errors import ConfigError
from lockdoctor.options.formats import OutputFormat
from lockdoctor.output.terminal.layout import indented
from lockdoctor.output.terminal.table import Column, PlainTable
from lockdoctor.remediation.bootstrap import RemediationRunner
from lockdoctor.remediation.journal_file import FileJournal, journal_path
from lockdoctor.remediation.messages import describe_unrecorded_outcome, list_restore_warnings
from lockdoctor.remediation.plan.journal_entry import Entry
from lockdoctor.remediation.plan.messages import format_failure
from lockdoctor.remediation.plan.model import ActionResult, RestorePlan
from lockdoctor.remediation.prompt import NOTHING_CHANGED, can_prompt, confirm_restore
from lockdoctor.remediation.restore import execute_restore, plan_restore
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
        [*rows, *((key, f"skip: {reason.value}") for key, reason in plan.left)]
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
        yield indented(f"{display_name(key.key)}: {reason.value}")
    if len(restored.skipped) > MAX_KEYS:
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
    if len(rows) > MAX_KEYS:
        yield Text(and_more(len(rows) - MAX_KEYS, "more key"))


def restore_entry(flags: RestoreCommandFlags) -> ExitStatus:
    """Run `journal restore`: plan, confirm and execute it, and return the exit status."""
    journal_file = FileJournal(journal_path(flags.journal, os.environ))
    is_json = flags.format == OutputFormat.JSON
    will_act = not flags.dry_run and (flags.yes or (not is_json and can_prompt()))
    if will_act:
        journal_file.require_writable()
    journal_entry = journal_file.find_by_prefix(flags.entry)
    wanted = _parse_wanted_keys(journal_entry, flags)
    config = load_config(flags)
    settings = resolve_connection_settings(flags, config, os.environ)
    warn_if_made_elsewhere("entry", journal_entry.intent.endpoints, settings)
    runner = RemediationRunner(settings, journal_file, config.registry)
    with report_interrupted_planning():
        plan = runner.run_read_only(
            lambda context: plan_restore(context, journal_entry, wanted, flags.ttl_s)
        )
    will_restore = bool(plan.keys) and will_act
    if not is_json:
        heading = render_plan_heading(flags.cluster, settings, config.shown_file)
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
        write_result(flags.format, "the result", write, render_restore_result(restored))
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
