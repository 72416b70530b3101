"""Run `show`: sample one lock or lease, and print the details."""

import dataclasses
import os
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from lockdoctor.commands.show.explain_kind import run_explain_kind
from lockdoctor.commands.show.options import ShowFlags
from lockdoctor.core.locks.lease_typos import complete_lease_id
from lockdoctor.core.locks.leases import LeaseId, try_parse_lease_id
from lockdoctor.core.report.notes import EarlierKey
from lockdoctor.core.report.report import Report
from lockdoctor.errors import ConfigError, HistoryError, NotFoundError
from lockdoctor.files.safe_writes import HTML, SVG, check_output_path, write_file
from lockdoctor.history.reader import open_reader
from lockdoctor.output.json.report import write_document
from lockdoctor.output.svg import WIDTH, render_svg
from lockdoctor.output.terminal.show import show_parts
from lockdoctor.remediation.journal_file import FileJournal, journal_path
from lockdoctor.remediation.not_found import explain_not_found, look_up_name_records
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.exit_status import ExitStatus, show_exit_status
from lockdoctor.runtime.signals import FinishingReport
from lockdoctor.runtime.terminal import print_message, terminal_width, write_result
from lockdoctor.scan.bootstrap import RunResult, execute_scan, write_html
from lockdoctor.scan.prepare import Run, load_config, prepare_run
from lockdoctor.scan.request import ScanMode, ScanRequest, Subject


def _scan_subject(run: Run[ShowFlags], name: bytes) -> tuple[bytes, RunResult]:
    """Scan what a name stands for, and return its whole name with the result."""
    run = dataclasses.replace(run, policy=replace(run.policy, named_locks=frozenset({name})))
    request = ScanRequest(
        subjects=(Subject(name=name, lease_id=try_parse_lease_id(os.fsdecode(name))),),
        policy=run.policy,
        window_s=run.flags.window_s,
        mode=run.mode,
        addresses=run.history_addresses,
        full_window=run.flags.window is not None,
        may_follow_up=run.may_follow_up,
    )
    try:
        return name, execute_scan(run, request)
    except NotFoundError as error:
        cluster_id = run.settings.identity.cluster_id
        journal = FileJournal(journal_path(None, os.environ))
        records = look_up_name_records(name, cluster_id, run.history, journal, request.addresses)
        whole_name = records.whole_name
        lease = complete_lease_id(os.fsdecode(name), map(LeaseId, error.similar_leases))
        # A lock that is free now may have a name such as 1042, which also ends a lease ID.
        if lease and not (whole_name or records.as_lock):
            whole_name = lease.encode()
        if records.as_lock and not (whole_name or error.is_prefix or error.similar == name + b"/"):
            # The lock is free, which is the best answer to `revoke`'s "Check the result".
            return name, execute_scan(run, replace(request, subjects=()))
        if whole_name is None or error.is_prefix or not name:
            raise NotFoundError(explain_not_found(error, records, run.user_flags)) from error
    return _scan_subject(run, whole_name)


def _add_earlier_keys(report: Report, run: Run[ShowFlags]) -> Report:
    """Note the last key that a run saw on each keyless lease, which hints at its program."""
    if not report.sessions or run.history is None:
        return report
    notes = []
    # The scan has already reported a history that cannot be read.
    with suppress(HistoryError), open_reader(run.history, SystemClock().read_anchor()) as reader:
        for session in report.sessions:
            stored = reader.find_records(b"", session.trace.lease_id).holds
            keys = [
                seen
                for seen in stored
                if seen.cluster_id == report.cluster.cluster_id
                if seen.lease_id == session.trace.lease_id
            ]
            if last := max(keys, key=lambda seen: seen.last_asked_at, default=None):
                notes.append(EarlierKey(last.hold.key, last.last_asked_at))
    return replace(report, notes=(*report.notes, *notes))


def run_show(flags: ShowFlags) -> ExitStatus:
    config = load_config(flags)
    name = os.fsencode(flags.subject)  # the exact bytes of the command line
    output_files = [
        (kind, path) for kind, path in ((HTML, flags.html), (SVG, flags.svg)) if path is not None
    ]
    for kind, path in output_files:
        check_output_path(path, kind)
    if flags.explain_kind and not name:
        raise ConfigError("--explain-kind needs the name of a key.")
    if flags.explain_kind and output_files:
        raise ConfigError("--explain-kind cannot be combined with --html or --svg.")
    run = prepare_run(flags, ScanMode.SHOW, config)
    if flags.explain_kind:
        names = frozenset({name})
        named_policy = replace(run.policy, named_locks=names, named_keys=names)
        return run_explain_kind(run.settings, name, named_policy, flags.format)
    name, scanned = _scan_subject(run, name)
    report = _add_earlier_keys(scanned.report, run)
    try:
        with FinishingReport():
            parts = show_parts(report, terminal_width(), name, details=flags.details)
            write_result(flags.format, "the report", partial(write_document, report), parts)
    finally:  # write the files even if stdout is a closed pipe
        if flags.html:
            write_html(report, flags.html, name)
        if flags.svg:
            image = render_svg(show_parts(report, WIDTH, name, details=flags.details))
            write_file(flags.svg, SVG, lambda out: out.write(image))
            print_message(f"Wrote {flags.svg}")
    return show_exit_status(report, by_signal=scanned.by_signal)
