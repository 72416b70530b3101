"""Run `init`: scan, propose, ask, write, and print the cron line."""

import dataclasses
import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TextIO

from msgspec.structs import replace

from lockdoctor.commands.init import changes, coverage, cron_line, cron_steps, login
from lockdoctor.commands.init.config_file import DEFAULT_CONFIG, ConfigFile
from lockdoctor.commands.init.cron_line import Instruction
from lockdoctor.commands.init.draft import Draft
from lockdoctor.commands.init.family import Family
from lockdoctor.commands.init.options import InitFlags
from lockdoctor.commands.init.plan import (
    Line,
    Login,
    Selection,
    Setup,
    list_prefixes_to_test,
    plan_setup,
)
from lockdoctor.commands.init.questions import Interview, ask_about_login
from lockdoctor.commands.init.saved_limits import record_saved_limits
from lockdoctor.commands.init.scope import covers
from lockdoctor.commands.init.screen import Dialog, render_families, show, show_steps
from lockdoctor.commands.init.survey import Survey, build_survey, read_locks
from lockdoctor.commands.init.toml_text import format_beginning
from lockdoctor.config import clusters
from lockdoctor.config.connection import ConnectionValues
from lockdoctor.config.file import Config, find_config, read_config
from lockdoctor.config.user_flags import format_limit_flags
from lockdoctor.core.evidence.coverage import gap_text
from lockdoctor.core.formatting import count, safe
from lockdoctor.core.locks.policy import ConfigTable, Limits
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.unknown_keys import count_leased_keys
from lockdoctor.errors import AccessDeniedError, ClusterError, FileRefusedError
from lockdoctor.files.inputs import CONFIG, read_bytes
from lockdoctor.options.cluster import LimitFlags
from lockdoctor.output.messages.run_notes import similar_prefix_text
from lockdoctor.output.messages.undetermined import describe_unclassified
from lockdoctor.processes.server_metrics.expiry_probe import probe_expiry_count
from lockdoctor.remediation.which_cluster import find_cluster_doubt
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.signals import SignalAwareRunner
from lockdoctor.runtime.terminal import print_message
from lockdoctor.scan.bootstrap import execute_scan
from lockdoctor.scan.prepare import Run, build_scan_request, prepare_run
from lockdoctor.scan.request import ScanMode, ScanRequest

SAME_LOGIN = "The line below logs in as this run did. A read-only etcd user is enough for it."
TLS_ONLY = "The config has a TLS certificate, but no etcd user"
UNKNOWN_LOGIN = "The config has no login to test. If cron's cannot read this prefix, checks fail."
OWN_FILE = "For settings and a cron line, run init with --config and a file for this cluster."


def run_init(flags: InitFlags) -> ExitStatus:
    """Propose settings for the locks under the prefixes, and print or write them."""
    is_interactive = all(stream.isatty() for stream in (sys.stdin, sys.stdout, sys.stderr))
    may_write = flags.write or is_interactive
    out = sys.stdout if may_write else sys.stderr  # otherwise, standard output is the TOML
    file, config = _open_config(flags, may_write=may_write)
    if flags.selects_keys or cron_line.list_file_prefixes(config):
        run = prepare_run(flags, ScanMode.INIT, config)
        report = _scan(run, build_scan_request(run))
    else:
        run = prepare_run(dataclasses.replace(flags, all_keys=True), ScanMode.INIT, config)
        report = _scan_all_keys(run)
    setup = Setup(
        selection=Selection.PREFIXES if flags.selects_keys else Selection.NOTHING,
        scanned=report.prefixes,
        is_terminal=is_interactive,
        writes=flags.write,
        is_new_file=file.is_new,
        configured=cron_line.list_file_prefixes(config),
    )
    is_other = clusters.is_other_cluster(config, flags, os.environ)
    survey = build_survey(run, report, setup, is_other=is_other)
    families = survey.families
    notes = [*_list_scan_notes(run, report), *_list_file_notes(families, file, is_other=is_other)]
    is_doubted = find_cluster_doubt(run, report).refusal is not None
    # An answer would change the other cluster's alarms, and no check of this one would read it.
    is_foreign = is_other and is_doubted

    # A question gives the facts about its family, so a row would repeat them.
    asks = is_interactive and not (is_foreign and setup.prompts)
    rows = [family for family in families if not (asks and family.doubt)]
    if rows or not families:
        show(out, *render_families(rows, report, survey.history_s))
    if notes:
        show(out, *(f"\n{note}" for note in notes))
    if is_foreign and survey.answered:
        raise FileRefusedError(f"{file.path} is for another cluster. {OWN_FILE}")
    if is_foreign and setup.prompts:
        show(out, f"\n{file.name} is left as it is. {OWN_FILE}")
        return ExitStatus.NOTHING_FOUND

    dialog = Dialog(sys.stdin, sys.stderr) if is_interactive else None
    tables = [family for family in families if family.table]
    if dialog:
        interview = Interview(dialog, Draft(survey, file), partial(read_locks, run.settings))
        tables = interview.ask_for_tables()
    if is_doubted:  # with --config, its limits would let `revoke --yes` act on this cluster
        show(out, "", _update(run, survey, file, tables, dialog))
        show(out, f"\n{file.name} may be for another cluster. {OWN_FILE}")
    else:
        _set_up(run, survey, file, tables, out, dialog)
    return ExitStatus.NOTHING_FOUND


def _set_up(
    run: Run[InitFlags],
    survey: Survey,
    file: ConfigFile,
    tables: list[Family],
    out: TextIO,
    dialog: Dialog | None,
) -> None:
    """Write the tables and the prefixes that they need, and print the steps for cron."""
    declared = [family for family in tables if family.doubt or family is survey.answered]
    freed = [family for family in survey.families if family.freed and survey.setup.prompts]
    needed = coverage.find_lock_prefixes(declared, freed, survey.policy, survey.report)
    logins = login.read_logins(run)
    setup = replace(
        survey.setup,
        lock_prefixes=tuple(needed),
        has_answers=bool(declared),
        has_other_login=logins.differ,
        has_only_certificate=login.identify(logins.in_file).keys() == {"cert"},
    )
    access = login.probe_access(run, logins, list_prefixes_to_test(setup))
    setup = replace(setup, denied=frozenset(access.denied))
    plan = plan_setup(setup)
    if needed and survey.checks:  # a first setup has no checks yet, and gets its cron line below
        show(out, "", *coverage.describe_last_checks(needed, survey.checks))
    if failure := TLS_ONLY if plan.is_certificate_for_tls else access.failure:
        show(out, f"\nCannot test whether cron may read these keys. {safe(failure)}.")
    if dialog and plan.asks_about_login:
        setup = replace(setup, is_login_for_cron=ask_about_login(dialog, logins))
        plan = plan_setup(setup)

    connection, secret_steps = _prepare_connection(logins, plan.login, is_new=file.is_new)
    if file.is_new:
        in_file = login.without_user(connection) if plan.login is Login.LINE_ONLY else connection
        # Even the default history is named, so that root finds it when it runs a mail's command.
        history = run.history.absolute() if isinstance(run.history, Path) else run.history
        file = replace(file, beginning=format_beginning(in_file, history, plan.initial))
    offered = {prefix: needed[prefix] for prefix in plan.offered}
    # Enter alone chooses the pattern of a warning, so even --write is no consent to its prefix.
    asks = setup.prompts or any(coverage.is_warning_pattern(f.new_table) for f in declared)
    added = _offer_prefixes(run, survey, offered, out, dialog if asks else None)
    file = replace(file, added_prefixes=tuple(added))
    show(out, "", _update(run, survey, file, tables, dialog))

    may_have_changed = (setup.writes or setup.is_terminal) and file.path.is_file()
    config = read_config(file.path) if may_have_changed else run.whole_config
    config = replace(config, file=file.path if file.path.is_file() or file.path.is_fifo() else None)
    # The user may have declined a prefix or the whole change, so the line is planned again.
    setup = replace(setup, saved=cron_line.list_file_prefixes(config))
    flags, cluster = run.flags, clusters.select_cluster(config, run.flags, os.environ)
    if setup.has_answers and all(map(cluster.build_policy({}).specific_kind_of, setup.scanned)):
        flags = dataclasses.replace(flags, **Limits(kind=None))  # the file now has each key's kind
    flags = _choose_line_limits(flags, setup, out, is_answer=survey.answered is not None)
    policy = cluster.build_policy(flags.limits())
    if warnings := list(coverage.list_silent_leaks(survey.families, tables, policy)):
        show(out, "", *warnings)
    run = dataclasses.replace(run, flags=flags, whole_config=config)
    show_steps(out, list(_list_cron_steps(run, setup, access, connection, secret_steps)))


def _open_config(flags: InitFlags, *, may_write: bool) -> tuple[ConfigFile, Config]:
    """Read the config file, if any. One that cannot be changed is refused before the scan."""
    path = find_config(flags.config, os.environ) or DEFAULT_CONFIG
    file = ConfigFile(path=path, content=read_bytes(path, CONFIG) if path.is_file() else b"")
    config = read_config(path if path.exists() else None)
    if may_write:
        file.require_changeable()
    return replace(file, cluster=clusters.find_table_scope(config, flags, os.environ)), config


def _scan_all_keys(run: Run[InitFlags]) -> Report:
    """Scan every key, or those under / if the etcd user may read no more than that."""
    request = build_scan_request(run)
    try:
        return _scan(run, request)
    except AccessDeniedError as denied:
        try:
            report = _scan(run, replace(request, prefixes=(b"/",)))
        except AccessDeniedError:
            raise denied from None
        print_message(f"Only the keys under / are covered. {denied}")
        return report


def _scan(run: Run[InitFlags], request: ScanRequest) -> Report:
    """
    Scan the prefixes, and return the report.

    Raises:
        ClusterError: The scan is incomplete. A lock that it missed could be a leader.
    """
    result = execute_scan(run, request)
    report = result.report
    if result.by_signal:
        raise KeyboardInterrupt
    if report.similar_prefixes:
        raise ClusterError(similar_prefix_text(report.similar_prefixes[0]))
    failures = (f"could not scan {gap_text(gap)}" for gap in report.coverage_gaps if gap.is_failure)
    if why := report.interrupted or next(failures, None):
        raise ClusterError(
            f"The scan is incomplete, so nothing is proposed: {why.rstrip('.')}. Run init again."
        )
    return report


def _list_scan_notes(run: Run[InitFlags], report: Report) -> Iterator[str]:
    """Yield what checks will not see."""
    unasked = (lock for lock in report.lock_groups if lock.lock.name not in report.prefixes)
    if counts := count_leased_keys(unasked):
        skipped = describe_unclassified(counts)
        yield f"Checks skip {skipped}. If one is a lock, run init for that key."
    if run.flags.reads_metrics():
        probe = probe_expiry_count(run.flags.metrics, run.settings)
        if fault := SignalAwareRunner().run(probe):
            yield fault.explain()


def _list_file_notes(families: list[Family], file: ConfigFile, *, is_other: bool) -> Iterator[str]:
    """Yield to which clusters new tables will apply, if that is not obvious."""
    if not any(family.doubt or family.table for family in families):
        return
    if file.cluster is not None:
        which = safe(file.cluster) or "runs against none of its [clusters.NAME]"
        yield f"{file.name} has several clusters, so new tables apply only to {which}."
    if is_other:
        yield (
            f"The [connection] in {file.name} has other endpoints than this run, and new tables"
            " apply there too. If it is another cluster, first add a [clusters.NAME] for this one."
        )


def _prepare_connection(
    logins: login.Logins, whose: Login, *, is_new: bool
) -> tuple[ConnectionValues, list[Instruction]]:
    """Return the connection for checks, and how to save its secrets."""
    connection = logins.for_cron if whose is Login.CONFIG else logins.own
    if whose is Login.CONFIG and logins.in_file.keys() & {"password_file", "auth_token_file"}:
        return connection, []  # that file may be visible only to cron's account
    if is_new:  # the limits of a file without an address would confirm leaks on every cluster
        connection = clusters.with_address(connection)
    return cron_line.replace_secrets(connection, os.environ)


def _offer_prefixes(
    run: Run[InitFlags],
    survey: Survey,
    missing: Mapping[bytes, Sequence[ConfigTable]],
    out: TextIO,
    dialog: Dialog | None,
) -> Iterator[bytes]:
    """
    Yield the prefixes to add to the file: those that the user confirms.

    Without a dialog, a prefix is added unless it would expose other leased keys to `revoke --yes`.

    Args:
        missing: Each prefix, with the tables that need it.
    """
    own, in_file = login.read_logins(run)
    for prefix, tables in missing.items():
        subject = tables[0].prefix
        if coverage.hides_settings(prefix, survey.policy):
            show(out, f"\n{coverage.describe_gap(subject)}")
            continue
        try:
            locks = read_locks(run.settings, prefix, run.policy)
        except ClusterError as error:
            show(out, f"\n{coverage.describe_gap(subject)} {safe(str(error))}")
            continue
        show(out, *coverage.describe_prefix(prefix, subject, locks))
        if survey.checks and login.identify(own) and not login.identify(in_file):
            show(out, UNKNOWN_LOGIN)
        if dialog is None and coverage.covers_other_leased_key(tables, locks):
            show(out, "It is not added, because those keys may be locks. Omit --write to confirm.")
        elif dialog is None or dialog.confirm("Add this prefix?"):
            yield prefix


def _update(
    run: Run[InitFlags],
    survey: Survey,
    file: ConfigFile,
    tables: list[Family],
    dialog: Dialog | None,
) -> str:
    """Write or print the tables, and any unasked questions as comments. Return the outcome."""
    families, writes = survey.families, run.flags.write
    comments, hint = [], ""
    if not dialog and (doubts := sum(bool(family.doubt) for family in families)):
        comments = changes.comment_out_doubts(families, file, survey.policy)
        hint = f" On a terminal, init asks about {count(doubts, 'family', 'families')}."
    if dialog and dialog.has_ended:  # even with --write: the answers so far may be incomplete
        return changes.describe_unsaved(tables)
    if not (tables or comments or file.beginning or file.added_prefixes):
        return f"Nothing to add to {file.name}.{hint}"
    if not (writes or dialog):
        return changes.print_change(file, tables, comments) + hint
    if not (outcome := changes.write_change(file, tables, comments, None if writes else dialog)):
        return changes.describe_unsaved(tables)
    record_saved_limits(run.history, survey.report.cluster.cluster_id, tables)
    return outcome + hint


def _choose_line_limits(
    flags: InitFlags, setup: Setup, out: TextIO, *, is_answer: bool
) -> InitFlags:
    """Return the flags for the cron line. A limit that was meant for some locks stays with them."""
    # The `init` that `revoke` suggests repeats its flags, which were about the freed locks alone.
    is_about_freed = setup.is_terminal and setup.selection is Selection.FREED_LOCKS
    if is_answer or (is_about_freed and setup.has_answers):
        flags = dataclasses.replace(flags, **Limits(kind=None, max_hold_s=None))
    is_whole_setup = setup.selection is Selection.NOTHING and not setup.wider
    is_same_scope = covers(setup.scanned, plan_setup(setup).line_prefixes)
    if (is_whole_setup or is_same_scope) and not is_about_freed:
        return flags
    if unsaved := format_limit_flags(flags):
        show(
            out,
            f"\nNot saved: {' '.join(unsaved)}. With --write, init saves --max-hold and --kind for"
            " one lock that is held or in the history.",
        )
    return dataclasses.replace(flags, **dataclasses.asdict(LimitFlags()))


def _list_cron_steps(
    run: Run[InitFlags],
    setup: Setup,
    access: login.Access,
    connection: ConnectionValues,
    secret_steps: list[Instruction],
) -> Iterator[Instruction]:
    """
    Yield the cron line or how to change the existing one, and then the grants that cron lacks.

    Args:
        run: Has the config file as `init` has left it.
    """
    plan, flags, config = plan_setup(setup), run.flags, run.whole_config
    if config.file:
        # A new file names the password's file, so the checks that read it need that too.
        if plan.line is Line.EXISTING and setup.is_new_file and plan.login is Login.THIS_RUN:
            yield from secret_steps
        yield from cron_steps.list_existing_line_steps(setup, plan, config.file, run.user_flags)
    if plan.line in {Line.WHOLE, Line.NEW_LOCKS}:
        has_file, is_running = config.file is not None, cron_steps.is_line_running(setup, plan)
        if not is_running:
            yield from cron_steps.list_line_caveats(setup, plan, has_file=has_file)
        if setup.has_freed_locks and plan.login is not Login.CONFIG and secret_steps:
            yield Instruction(SAME_LOGIN)
        yield from secret_steps
        is_extra = plan.line is Line.NEW_LOCKS
        if is_extra:
            flags = dataclasses.replace(flags, no_sessions=True)
        *line_steps, alerts_step = cron_line.list_cron_instructions(
            flags,
            config,
            connection,
            run.history,
            plan.line_prefixes,
            os.environ,
            is_extra=is_extra,
            is_running=is_running,
        )
        yield from line_steps
        if cron_steps.may_extend_line(setup, plan, has_file=has_file):
            yield Instruction(cron_steps.EXTEND_LINE)
        yield alerts_step
    yield from cron_steps.list_grant_steps(plan, access, run.user_flags)
