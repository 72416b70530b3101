"""The `scan` and `list` commands: run a scan, and write its report in the requested format."""

import hashlib
from functools import partial

from msgspec.structs import replace

from lockdoctor.core.formatting import brief_name, count
from lockdoctor.core.report.report import Report
from lockdoctor.errors import ConfigError
from lockdoctor.files.safe_writes import HTML, check_output_path
from lockdoctor.options.formats import OutputFormat
from lockdoctor.options.run import ListFlags, ScanFlags
from lockdoctor.runtime.exit_status import ExitStatus, scan_exit_status
from lockdoctor.runtime.signals import FinishingReport
from lockdoctor.runtime.terminal import (
    write_output,
    write_rendered,
)
from lockdoctor.scan.bootstrap import execute_scan, write_html
from lockdoctor.scan.prepare import Run, build_scan_request, load_config, prepare_interactive_run
from lockdoctor.scan.request import ScanMode, ScanRequest
lazy from lockdoctor.output.csv import write_report
lazy from lockdoctor.output.json.report import write_document  # not needed by a check
lazy from lockdoctor.output.terminal import summary  # loads rich


def run_scan(flags: ScanFlags) -> ExitStatus:
    """Run a scan, print its report, and return the exit status."""
    _check_format(flags)
    config = load_config(flags)
    if flags.html:
        check_output_path(flags.html, HTML)  # fail before the scan if the page cannot be written
    run = prepare_interactive_run(flags, ScanMode.SCAN, config, "Scanning")
    result = execute_scan(run, _build_request(run, flags))
    report = _note_configured_scope(result.report, run.flags)
    try:
        with FinishingReport():
            _print_report(report, flags)
    finally:  # a closed pipe must not cost the user the HTML page
        if flags.html:
            write_html(report, flags.html)
    return scan_exit_status(result.report, by_signal=result.by_signal)


def run_list(flags: ListFlags) -> ExitStatus:
    """Print the table of locks or leases, from a single sample of each lease."""
    _check_format(flags)
    run = prepare_interactive_run(flags, ScanMode.LIST, load_config(flags), "Listing")
    request = build_scan_request(run)
    # Keyless leases appear only in the table of leases (--leases), so skip them otherwise.
    request = replace(request, scans_sessions=request.scans_sessions and flags.leases)
    result = execute_scan(run, request)
    with FinishingReport():
        _print_report(result.report, flags)
    if result.by_signal:
        return ExitStatus.INTERRUPTED
    # If a similar prefix was found, the user's prefix is empty and probably mistyped.
    is_partial = result.report.interrupted is not None or result.report.similar_prefixes
    return ExitStatus.NOT_EXAMINED if is_partial else ExitStatus.NOTHING_FOUND


def _build_request(run: Run[ScanFlags], flags: ScanFlags) -> ScanRequest:
    return replace(
        build_scan_request(run),
        # Evidence from a process, log or capture can point to a single session, so with those
        # sources every session needs a verdict. etcd's metrics, which are read by default, cannot
        # point to a session. `is_sampling=False` leaves them out.
        decides_all_sessions=flags.has_sources(is_sampling=False),
        options=_digest_options(run.flags),
        views=_list_views(flags),
    )


def _note_configured_scope(report: Report, flags: ScanFlags) -> Report:
    """Add a note if the config file chose the prefixes, since a bare `scan` otherwise reads all."""
    # A scan of / has its own note, which counts the keys that it skipped.
    if flags.selects_keys or flags.format != OutputFormat.TABLE or report.prefixes == (b"/",):
        return report
    first, *others = report.prefixes
    scope = count(len(report.prefixes), "prefix", "prefixes") if others else brief_name(first)
    note = f"The config limits this scan to {scope}. --all-keys scans the rest."
    return replace(report, notes=(*report.notes, note))


def _digest_options(flags: ScanFlags) -> frozenset[str]:
    """
    Return a digest of each limit and process source flag, for the history.

    The values themselves are not stored, because a URL may contain a password.
    """
    sources = ("local", "pid", "pprof", "pprof_file", "source", "pcap", "etcd_log")
    given = {name: getattr(flags, name) for name in sources if getattr(flags, name)}
    texts = (f"{name}={value!a}" for name, value in {**flags.limits(), **given}.items())
    # Four hex digits are enough to tell a few commands apart, but too few to verify a guessed
    # password.
    return frozenset(hashlib.sha256(text.encode()).hexdigest()[:4] for text in texts)


def _list_views(flags: ScanFlags) -> frozenset[str]:
    """Return the flags in use that add output to the table. JSON and CSV always list everything."""
    if flags.format != OutputFormat.TABLE:
        return frozenset()
    names = ("shows_all", "details", "leases", "html")
    return frozenset(name for name in names if getattr(flags, name))


def _check_format(flags: ListFlags | ScanFlags) -> None:
    if flags.leases and flags.format != OutputFormat.TABLE:
        raise ConfigError("--leases selects a table. Use it without --format.")


def _print_report(report: Report, flags: ListFlags | ScanFlags) -> None:
    """Print the report to stdout as JSON, CSV, or the terminal view of `scan` or `list`."""
    if flags.format == OutputFormat.JSON:
        write_output("the report", partial(write_document, report))
    elif flags.format == OutputFormat.CSV:
        write_output("the report", partial(write_report, report))
    else:
        details = isinstance(flags, ScanFlags) and flags.details
        view = summary.View(shows_all=flags.shows_all, leases=flags.leases, details=details)
        render_parts = summary.scan_parts if isinstance(flags, ScanFlags) else summary.list_parts
        write_rendered(render_parts(report, view), "the report")
