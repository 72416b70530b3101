"""Run `revoke`: scan, plan, confirm, execute and verify."""

import asyncio
import contextlib
import dataclasses
import math
import os
import sys
from collections.abc import Iterable
from functools import partial
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace
from rich.console import RenderableType

from lockdoctor.commands.revoke.access import may_read, require_writable_key
from lockdoctor.commands.revoke.early_refusal import is_refusal_certain, may_refuse_early
from lockdoctor.commands.revoke.json_output import (
    write_plan_file,
    write_remediation,
    write_undo_result,
)
from lockdoctor.commands.revoke.next_commands import RevokeSuggestions
from lockdoctor.commands.revoke.options import RevokeFlags
from lockdoctor.commands.revoke.render import (
    is_summed_up,
    render_handovers,
    render_revoke_plan,
    render_revoke_summary,
    render_target_result,
    render_undo_result,
    render_verification,
)
from lockdoctor.commands.revoke.selection import (
    build_revoke_scan_request,
    build_selection,
    validate_flags,
)
from lockdoctor.config.user_flags import build_user_flags, format_limit_flags
from lockdoctor.core.evidence.coverage import Part, reason_text
from lockdoctor.core.formatting import display_name, duration
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.actions import Result
from lockdoctor.core.locks.grouping import QueueId, build_released_lock
from lockdoctor.core.locks.locks import Kind, LockId
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.history_rows import StoredScan
from lockdoctor.core.report.notes import UnmatchedTable
from lockdoctor.core.report.report import Report
from lockdoctor.core.write_policy.keyless import SPARED_BY_MEMORY
from lockdoctor.errors import (
    AccessDeniedError,
    ClusterError,
    ConfigError,
    NotFoundError,
    OutputError,
)
from lockdoctor.etcd.connection.errors import ScopeDeniedError
from lockdoctor.files.history_location import HistoryLocation
from lockdoctor.files.inputs import PLAN as PLAN_FILE
from lockdoctor.files.inputs import read_text
from lockdoctor.files.safe_writes import PLAN, check_output_path, write_file
from lockdoctor.options.formats import OutputFormat
from lockdoctor.output.messages.run_notes import note_text, similar_prefix_text
from lockdoctor.remediation.bootstrap import RemediationRunner
from lockdoctor.remediation.context import RemediationContext, require_write_access
from lockdoctor.remediation.executor import ExecutionOptions, execute_plan
from lockdoctor.remediation.history_update import ReleaseRecorder
from lockdoctor.remediation.journal_file import FileJournal, journal_path
from lockdoctor.remediation.not_found import explain_not_found, look_up_name_records
from lockdoctor.remediation.plan.journal_entry import Entry
from lockdoctor.remediation.plan.lock_prefixes import find_neighbors
from lockdoctor.remediation.plan.messages import RESULT_MESSAGES, format_target_name
from lockdoctor.remediation.plan.model import (
    ActionResult,
    ApprovedHold,
    RemediationReport,
    RevokePlan,
    Selection,
    Target,
)
from lockdoctor.remediation.plan.serialization import parse_plan
from lockdoctor.remediation.planner import plan_revocation
from lockdoctor.remediation.prompt import NOTHING_CHANGED, can_prompt, confirm_plan
from lockdoctor.remediation.undo import undo_quarantine
from lockdoctor.remediation.verify import HandoverWatch, list_released_holds, verify_released_locks
from lockdoctor.remediation.which_cluster import (
    find_cluster_doubt,
    render_plan_heading,
    warn_if_made_elsewhere,
)
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.signals import report_interrupted_planning
from lockdoctor.runtime.terminal import print_message, write_output, write_rendered, write_result
from lockdoctor.scan.bootstrap import execute_scan
from lockdoctor.scan.last_scan import find_last_scan, repeat_last_scan
from lockdoctor.scan.prepare import Run, load_config, prepare_run
from lockdoctor.scan.request import ScanMode, ScanRequest

PLAN_FILE_MODE = 0o600
"""A saved plan is readable only by its owner, because key names may be sensitive."""

CONFIRM_ON_TERMINAL = "To confirm, run `revoke` on a terminal"


class _RevokeRun(Struct, frozen=True, kw_only=True):
    """One invocation of `revoke`: its prepared run and its journal."""

    setup: Run[RevokeFlags]
    journal: FileJournal

    @property
    def flags(self) -> RevokeFlags:
        return self.setup.flags

    @property
    def runner(self) -> RemediationRunner:
        return RemediationRunner(self.setup.settings, self.journal, self.setup.policy.recipes)

    @property
    def commands(self) -> RevokeSuggestions:
        """Return the builder of follow-up commands, which repeats this run's flags."""
        repeated = build_user_flags(self.flags, self.setup.settings, os.environ, "journal")
        return RevokeSuggestions(
            self.flags, replace(repeated, limits=format_limit_flags(self.flags))
        )

    @property
    def has_login(self) -> bool:
        """Return whether etcd may know this run as a user. A certificate's CN can be one."""
        settings = self.setup.settings
        return bool(settings.user or settings.token or settings.cert)

    @property
    def is_json(self) -> bool:
        return self.flags.format == OutputFormat.JSON

    @property
    def will_prompt(self) -> bool:
        is_terminal = sys.stdout.isatty() and can_prompt()
        return self.flags.is_interactive and is_terminal and not self.flags.dry_run

    @property
    def executes_without_prompt(self) -> bool:
        """Return whether this run will execute the plan without a prompt, because of --yes."""
        return self.flags.yes and not self.flags.dry_run


def run_revoke(flags: RevokeFlags) -> int:
    """Run `revoke`: make or load a plan and execute it, or undo one. Return the exit status."""
    config = load_config(flags)
    selection = build_selection(flags, may_prompt=flags.is_interactive)
    validate_flags(selection, flags)
    journal = FileJournal(journal_path(flags.journal, os.environ))
    run = _RevokeRun(setup=prepare_run(flags, ScanMode.REVOKE, config), journal=journal)
    if flags.plan is not None:
        check_output_path(flags.plan, PLAN)
    # Fail now, rather than after the scan and the prompt, if the journal cannot be written.
    if run.will_prompt or run.executes_without_prompt or flags.undo is not None:
        journal.require_writable()
    if flags.undo is not None:
        return _run_undo(run, journal.find_by_prefix(flags.undo))
    if flags.from_plan is not None:
        plan = _load_plan(flags.from_plan)
        warn_if_made_elsewhere("plan", plan.endpoints, run.setup.settings)
        return _confirm_and_execute(run, plan)
    with report_interrupted_planning():
        # Only an interactive command falls back on the last scan's prefixes. What a script revokes
        # must not depend on what somebody else scanned last.
        if flags.is_interactive and not (
            flags.selects_keys or selection.is_named or flags.sessions
        ):
            run = replace(run, setup=repeat_last_scan(run.setup) or run.setup)
        try:
            plan = _scan_and_plan(run, selection)
        except AccessDeniedError as error:
            if error.grant and run.flags is not flags:  # the last scan may be another team's
                raise ScopeDeniedError(error.problem, grant=error.grant) from error
            raise
    return _confirm_and_execute(run, plan, has_implied_prefixes=run.flags is not flags)


def _scan_and_plan(run: _RevokeRun, selection: Selection) -> RevokePlan:
    """
    Scan the cluster, and build a plan from the report.

    Raises:
        NotFoundError: A name or a prefix is probably mistyped.
    """
    setup = run.setup
    request = build_revoke_scan_request(setup, selection)
    _refuse_read_only_login(run, request)
    # with only --sessions, there are no keys to store
    if not (request.subjects or request.prefixes):
        flags = dataclasses.replace(setup.flags, history=None, no_history=True)
        setup = dataclasses.replace(setup, flags=flags)
    try:
        early = _scan_if_refusal_is_certain(setup, selection, request)
        report = early or _scan(setup, request)
        doubt = find_cluster_doubt(run.setup, report)  # uses the history even if this scan did not
        selection = replace(selection, is_unsampled=early is not None, doubt=doubt)
        if not (run.flags.selects_keys or selection.is_named):  # the config's prefixes were used
            selection = replace(selection, neighbors=find_neighbors(report, setup.config.tables))
        plan = run.runner.run_read_only(
            lambda context: plan_revocation(context, report, selection, setup.policy)
        )
    except NotFoundError as error:
        raise NotFoundError(_explain_not_found(run, error, setup.history)) from error
    for note in report.notes:
        if isinstance(note, UnmatchedTable) or note in setup.config.warnings:
            print_message(note_text(note))
    if plan.targets or plan.offered:
        return plan
    if report.similar_prefixes:
        raise NotFoundError(" ".join(map(similar_prefix_text, report.similar_prefixes)))
    for gap in report.coverage_gaps if selection.sessions and not report.sessions else ():
        if gap.what is Part.LEASE_LIST:
            why = reason_text(gap.why).rstrip(".")
            raise AccessDeniedError(
                f"--sessions needs the list of leases: {why}. {NOTHING_CHANGED}"
            )
    return plan


def _refuse_read_only_login(run: _RevokeRun, request: ScanRequest) -> None:
    """Fail before the sampling, if etcd would deny whatever the user then confirms."""
    # etcd lets any user revoke a keyless lease.
    if run.has_login and run.will_prompt and not request.scans_sessions:
        run.runner.run_read_only(partial(require_writable_key, request))


def _scan_if_refusal_is_certain(
    run: Run[RevokeFlags], selection: Selection, request: ScanRequest
) -> Report | None:
    """Take one sample. Return its report if `revoke` is already certain to refuse."""
    if not request.subjects or not may_refuse_early(run.flags, selection, request.policy):
        return None
    report = _scan(run, replace(request, window_s=0.0, may_follow_up=True))
    return report if is_refusal_certain(report, request.policy) else None


def _scan(run: Run[RevokeFlags], request: ScanRequest) -> Report:
    """
    Run the scan for a plan, and return its report only if the scan was complete.

    Raises:
        ClusterError: The scan ended early.
        KeyboardInterrupt: A signal arrived during the scan.
    """
    scanned = execute_scan(run, request)
    if scanned.by_signal:
        raise KeyboardInterrupt
    if scanned.report.interrupted:
        raise ClusterError(f"The scan ended early: {scanned.report.interrupted}. {NOTHING_CHANGED}")
    return scanned.report


def _explain_not_found(
    run: _RevokeRun, error: NotFoundError, history: HistoryLocation | None
) -> str:
    """Return the error message for a target that matches no lock, key or lease."""
    target = error.name or b""
    if error.is_prefix and target:
        suggestion = run.commands.select_prefix(target.rstrip(b"/") + b"/")
        return (
            f"{display_name(target)} is a prefix, not a lock. To"
            f" select locks under it: `{suggestion}`"
        )
    cluster_id = run.setup.settings.identity.cluster_id
    records = look_up_name_records(
        target, cluster_id, history, run.journal, run.setup.history_addresses
    )
    return explain_not_found(error, records, run.setup.user_flags, is_revoke_target=True)


def _confirm_and_execute(
    run: _RevokeRun, plan: RevokePlan, *, has_implied_prefixes: bool = False
) -> int:
    """
    Print or save a plan, execute the confirmed targets, and return the exit status.

    Args:
        has_implied_prefixes: The prefixes came from the last scan, not from the command line.
    """
    flags = run.flags
    if flags.plan is not None:
        write_file(flags.plan, PLAN, partial(write_plan_file, plan), mode=PLAN_FILE_MODE)
    if not run.is_json:
        _print_plan(run, plan)
    offered = plan.offered
    if run.will_prompt and (plan.targets or offered):
        run.runner.run_read_only(partial(require_write_access, plan))
        plan = confirm_plan(plan, sys.stdin, sys.stderr, run.commands.end_session)
        if not plan.targets:
            return ExitStatus.FINDINGS
    if plan.targets and (run.will_prompt or run.executes_without_prompt):
        return run.runner.run_writes(
            partial(_execute_and_verify, run, plan, offered), partial(_finish_output, run)
        )
    if run.is_json:
        write_output("the plan", partial(write_remediation, plan, None))
    elif flags.plan is not None and plan.targets:
        print_message(f"Plan saved. To execute it: `{run.commands.execute_saved_plan(flags.plan)}`")
    elif flags.plan is not None:
        print_message("The saved plan is empty.")
    elif plan.targets or plan.offered:
        print_message(_explain_not_executed(run, plan, has_implied_prefixes=has_implied_prefixes))
    # A refusal is a failure only if the command was meant to write. A dry run still exits with 0.
    is_refused = any(not refusal.is_gone for refusal in plan.refused)
    return (
        ExitStatus.FINDINGS
        if (run.will_prompt or run.executes_without_prompt) and is_refused
        else ExitStatus.NOTHING_FOUND
    )


def _print_plan(run: _RevokeRun, plan: RevokePlan) -> None:
    parts = list(render_revoke_plan(plan, run.commands, will_prompt=run.will_prompt))
    heading = render_plan_heading(
        run.flags.cluster, run.setup.settings, run.setup.config.shown_file
    )
    if not parts:  # the first question brings its own blank line
        heading.rstrip()
    write_rendered([heading, *parts], "the plan")


def _explain_not_executed(run: _RevokeRun, plan: RevokePlan, *, has_implied_prefixes: bool) -> str:
    """Return the message that says why a plan was not executed, and how to execute it."""
    text = NOTHING_CHANGED
    targets = (*plan.targets, *plan.offered)
    is_blocked = any(
        hold.may_be_blocked_worker for target in targets for hold in target.approved_holds
    )
    # No flag lets a script choose as the prompt would, delete a companion key alone, or end a
    # session because it is dropped.
    needs_person = any(
        target.question or target.is_dropped or (target.needs_how_in_script and target.others)
        for target in targets
    )
    # A script would also ignore most of what spares a session here.
    is_spared = not plan.spared_sessions.keys().isdisjoint(SPARED_BY_MEMORY.values())
    may_suggest_yes = not (is_blocked or needs_person or is_spared)
    if run.flags.dry_run:
        text = f"Dry run. {text}"
        if may_suggest_yes and _needs_how_in_script(plan):
            text += " To do the same with --yes, add --how release."
    if plan.offered and all(target.expires_by for target in plan.offered):
        return f"{text} To be asked about a holder that is not kept alive, use a terminal."
    if run.flags.dry_run and not plan.offered:
        return text
    # With --yes, a lock's name can free even a worker that is blocked, or is in its grace period.
    if not may_suggest_yes:
        return f"{text} {CONFIRM_ON_TERMINAL}."
    if plan.offered and build_selection(run.flags).is_named:
        return f"{text} {_explain_how_to_confirm(plan)}"
    if plan.offered:
        return f"{text} Unconfirmed leaks need a terminal; --yes skips them unless you select them."
    prefix = " and --prefix" if has_implied_prefixes else ""
    yes = _format_yes_flags(plan)
    return f"{text} To execute the plan, run this on a terminal, or add {yes}{prefix}."


def _explain_how_to_confirm(plan: RevokePlan) -> str:
    """Explain how to free named locks that are not confirmed leaks, and so need confirmation."""
    holds = [hold for target in plan.offered for hold in target.approved_holds]
    if plan.targets or not all(target.has_selector for target in plan.offered):
        return f"{CONFIRM_ON_TERMINAL}."
    statuses = sorted({f"--verdict {hold.status}" for hold in holds})
    return f"{CONFIRM_ON_TERMINAL}, or add {' '.join(statuses)} {_format_yes_flags(plan)}."


def _format_yes_flags(plan: RevokePlan) -> str:
    """Return the flags that execute exactly this plan without a prompt."""
    return "--how release --yes" if _needs_how_in_script(plan) else "--yes"


def _needs_how_in_script(plan: RevokePlan) -> bool:
    return any(target.needs_how_in_script for target in (*plan.targets, *plan.offered))


async def _execute_and_verify(
    run: _RevokeRun,
    plan: RevokePlan,
    offered: Iterable[Target],
    context: RemediationContext,
    stop: StopRequest,
) -> RemediationReport:
    """Execute a plan and verify it, printing each result as soon as it is known."""
    flags, commands = run.flags, run.commands
    options = _build_execution_options(run, plan)
    results: list[ActionResult[Target]] = []
    will_watch = run.will_prompt and flags.verify_s is None
    recorder = ReleaseRecorder(run.setup, plan.cluster_id, is_confirmed=run.will_prompt)

    def on_result(result: ActionResult[Target]) -> None:
        results.append(result)
        if not is_summed_up(result, plan, has_prompted=run.will_prompt):
            _print(run, render_target_result(result, plan, commands, will_watch=will_watch))
        # Report each result on stderr as well. The JSON document is printed only at the end, and
        # not at all after a second Ctrl-C.
        if run.is_json and len(plan.targets) > 1:
            progress = f"{len(results)} of {len(plan.targets)}"
            print_message(
                f"{progress}: {format_target_name(result.target)}: {RESULT_MESSAGES[result.result]}"
            )
        recorder.add(result)

    if flags.yes:
        _print(run, [""])
    report = await execute_plan(context, plan, options, stop, on_result)
    recorder.flush()
    if will_watch:
        await _watch_handovers(run, report, context, stop)
    last_scan = await _find_repeatable_scan(run, plan, context)
    unmonitored = _list_unmonitored_locks(run, report, offered) if run.will_prompt else []
    _print(
        run,
        render_revoke_summary(
            report, commands, last_scan, unmonitored, has_prompted=run.will_prompt
        ),
    )
    if flags.verify_s is None or stop.reason:
        return report
    if list_released_holds(report.results):
        verifying = f"Verifying for {duration(flags.verify_s)}..."
        if run.is_json:  # stdout is reserved for the JSON, and a silent wait looks like a hang
            print_message(verifying)
        _print(run, [f"\n{verifying}"])
    else:
        _print(run, ["\nNothing to verify: no lock has been freed."])
    try:
        verified = await verify_released_locks(
            context, replace(report, stopped=None), flags.verify_s, stop
        )
    except asyncio.CancelledError:  # a second signal; the actions must still be reported
        return report
    _print(run, render_verification(verified))
    return replace(verified, stopped=report.stopped or verified.stopped)


async def _find_repeatable_scan(
    run: _RevokeRun, plan: RevokePlan, context: RemediationContext
) -> StoredScan | None:
    """Return the last scan, unless it covered keys that this login may not read."""
    scan = find_last_scan(run.setup, plan.cluster_id)
    if scan and run.has_login and not await may_read(context.cluster, scan.prefixes):
        return None
    return scan


def _build_execution_options(run: _RevokeRun, plan: RevokePlan) -> ExecutionOptions:
    options = ExecutionOptions(continue_on_error=run.flags.continue_on_error)
    if run.flags.pause_s is not None:
        return replace(options, pause_s=run.flags.pause_s)
    # A keyless lease frees no waiter, so etcd needs no time to settle after it.
    is_keyless = not any(target.approved_holds for target in plan.targets)
    return replace(options, pause_s=0.0) if run.will_prompt and is_keyless else options


async def _watch_handovers(
    run: _RevokeRun, report: RemediationReport, context: RemediationContext, stop: StopRequest
) -> None:
    """Print whether the waiters that acquired the freed locks keep them. That is no failure."""
    watch = HandoverWatch(report.results)
    # After a second signal, the advice about the old holders must still be printed.
    with contextlib.suppress(asyncio.CancelledError):
        await watch.run(context, stop)
    _print(run, render_handovers(watch.handovers, report.plan, stop.reason or watch.failure))


def _list_unmonitored_locks(
    run: _RevokeRun, report: RemediationReport, offered: Iterable[Target]
) -> list[ApprovedHold]:
    """Return the freed holds and then the skipped ones, unless the config already covers them."""
    configured = run.setup.config.build_policy({})
    freed = [result.target for result in report.results if result.result is Result.DONE]
    # A skipped lock may be a long job. Unless `init` asks about it, a leak's warning covers it.
    # But a skipped key may also be a registration, which --kind would declare a lock.
    has_kind_flag = "kind" in run.setup.policy.overrides
    targets = [*freed, *offered] if freed and not has_kind_flag else freed
    holds = (hold for target in targets for hold in target.approved_holds)
    return [hold for hold in holds if hold.is_holder and not _is_monitored(hold.lock, configured)]


def _is_monitored(lock: LockId, configured: Policy) -> bool:
    """Return whether the config gives a lock a limit, or a warning that checks will act on."""
    warning_s = configured.settings_for(lock.name).limits.get("suspect_after_s", math.inf)
    # Checks skip a key of unknown kind whatever its warning, so `init` must still declare it.
    is_checked = build_released_lock(QueueId(*lock), configured).kind is not Kind.UNKNOWN
    return configured.has_limit(lock.name) or (math.isfinite(warning_s) and is_checked)


def _print(run: _RevokeRun, parts: Iterable[RenderableType]) -> None:
    """Print part of the result, unless the format is JSON. A closed pipe must not stop the plan."""
    if not run.is_json and (lines := list(parts)):
        # _finish_output raises the error again, once the plan has been executed.
        with contextlib.suppress(BrokenPipeError, OutputError):
            write_rendered(lines, "the result")


def _finish_output(run: _RevokeRun, report: RemediationReport) -> bool:
    """Write the JSON document, if requested, and return whether everything was done."""
    write = partial(write_remediation, report.plan, report) if run.is_json else lambda _: None
    write_output("the result", write)
    return report.is_successful


def _run_undo(run: _RevokeRun, entry: Entry) -> int:
    warn_if_made_elsewhere("entry", entry.intent.endpoints, run.setup.settings)

    def print_result(undone: ActionResult[Entry]) -> bool:
        write = partial(write_undo_result, undone)
        write_result(run.flags.format, "the result", write, render_undo_result(undone))
        return undone.is_complete

    return run.runner.run_writes(
        lambda context, stop: undo_quarantine(context, entry, stop), print_result
    )


def _load_plan(path: Path) -> RevokePlan:
    try:
        return parse_plan(read_text(path, PLAN_FILE))
    except ValueError as error:
        raise ConfigError(f"Cannot use the plan {path}: {error}. Make a new plan.") from error
