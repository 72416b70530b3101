"""Maps a command's report or error to its exit status and error message."""

import enum
from typing import Any, cast

import typer

from lockdoctor.errors import ConfigError, FileRefusedError, LockdoctorError
lazy from lockdoctor.core.report.report import Report

_UsageError = cast("type[Any]", typer.BadParameter.__base__)
"""click's UsageError, which typer does not export."""


class ExitStatus(enum.IntEnum):
    """The exit statuses of every command except `check`, which exits with a Health value."""

    NOTHING_FOUND = 0
    FINDINGS = 1
    """Findings, or an action that partly failed."""
    BAD_USAGE = 2
    """The command line, the environment or lockdoctor.toml is invalid."""
    NOT_EXAMINED = 3
    """etcd or a file was unreadable, the target does not exist, or there was an internal error."""
    INTERRUPTED = 130
    """Ctrl-C, SIGTERM or SIGHUP, as in shells: 128 + SIGINT."""
    BROKEN_PIPE = 141
    """The reader closed the output pipe, as in shells: 128 + SIGPIPE."""


def scan_exit_status(report: Report, *, by_signal: bool) -> ExitStatus:
    """
    Return the exit status of a scan.

    A scan without findings still fails if every lock is undetermined, or if the prefix looks
    mistyped.
    """
    status = show_exit_status(report, by_signal=by_signal)
    is_inconclusive = report.is_all_undetermined or report.similar_prefixes
    return ExitStatus.NOT_EXAMINED if is_inconclusive and not status else status


def show_exit_status(report: Report, *, by_signal: bool) -> ExitStatus:
    """
    Return the exit status of a report on an existing lock or lease.

    A run that stopped early never exits 0. Its findings still count, unless a signal stopped it.

    Args:
        by_signal: Whether a signal stopped the run.
    """
    if by_signal:
        return ExitStatus.INTERRUPTED
    if report.findings or report.cluster.alarms:
        return ExitStatus.FINDINGS
    is_cut_short = any(gap.is_failure and gap.is_of_source for gap in report.coverage_gaps)
    is_whole = report.interrupted is None and not is_cut_short
    return ExitStatus.NOTHING_FOUND if is_whole else ExitStatus.NOT_EXAMINED


def error_exit_status(error: Exception) -> ExitStatus:
    """Return the exit status for a command that raised an error. `check` uses UNKNOWN instead."""
    if isinstance(error, (_UsageError, ConfigError, FileRefusedError)):
        return ExitStatus.BAD_USAGE
    return ExitStatus.NOT_EXAMINED


def error_message(error: Exception) -> str:
    """Return the message to show the user for an error, including what to do next."""
    if isinstance(error, _UsageError):
        command = error.ctx.command_path if error.ctx else "lockdoctor"
        text = error.format_message().rstrip(".")
        if getattr(error, "option_name", None) == "--undo":
            return f"{text}: the ID of a quarantine. `lockdoctor journal` lists them."
        return f"{text}{'' if text.endswith('?') else '.'} See `{command} --help`."
    if isinstance(error, LockdoctorError):
        return str(error)
    return (
        f"Internal error: {type(error).__name__}: {error}. Please report it."
        " `--debug` shows the traceback."
    )


def is_expected_error(error: Exception) -> bool:
    """Return whether an error is a usage error or one of lockdoctor's own, rather than a bug."""
    return isinstance(error, (_UsageError, LockdoctorError))
