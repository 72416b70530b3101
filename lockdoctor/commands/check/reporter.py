"""Deliver a check's result to stdout, files, notifications and the ping service."""

import contextlib
import enum
import os
import re
import shutil
import sys
import traceback
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TextIO

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.commands.check.health import CheckOutcome, FailedCheck, Health
from lockdoctor.commands.check.nagios import write_nagios
from lockdoctor.commands.check.options import CheckFlags, CheckFormat, ReportFlags
from lockdoctor.commands.check.summary import status_line
from lockdoctor.errors import ConfigError, FileRefusedError, OutputError
from lockdoctor.files import safe_writes as files
from lockdoctor.files.safe_writes import check_output_path, write_file
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.exit_status import ExitStatus, error_message, is_expected_error
from lockdoctor.runtime.signals import FinishingReport, ignoring_second_signal
from lockdoctor.runtime.terminal import (
    discard_stdout,
    print_message,
    should_use_color,
    write_output,
)
lazy from lockdoctor.commands.check.changes import ChangePrinter
lazy from lockdoctor.commands.check.job import (
    Job,
    add_clusters,  # only with alerts
    build_job,
)
lazy from lockdoctor.commands.check.json_output import write_check_json  # loads rich
lazy from lockdoctor.commands.check.notify.notifier import (
    Notifier,
    build_notifier,  # loads an HTTP client
)
lazy from lockdoctor.commands.check.ping import Ping  # loads an HTTP client
lazy from lockdoctor.commands.check.prometheus import (
    RESERVED_LABELS,  # loads an HTTP server
    write_prometheus,  # loads an HTTP server
)
lazy from lockdoctor.commands.check.render import write_check  # loads rich
lazy from lockdoctor.config.file import Config

DEFAULT_WIDTH = 120
"""The table width if the output is not a terminal."""

_FILE_KINDS = {
    CheckFormat.NAGIOS: files.STATUS,
    CheckFormat.TABLE: files.STATUS,  # it begins with the status line
    CheckFormat.JSON: files.DOCUMENT,
    CheckFormat.PROMETHEUS: files.TEXTFILE,
}
"""The file type that each format writes. An existing file must already be of that type."""


_LABEL_NAME = re.compile(r"[a-zA-Z_][a-zA-Z0-9_]*")
"""Matches a valid label name. Source: the Prometheus data model."""


class _Printing(enum.Enum):
    """Whether the result was printed to stdout."""

    NOT_DUE = enum.auto()
    PRINTED = enum.auto()
    FAILED = enum.auto()


class CheckReporter(Struct, frozen=True, kw_only=True):
    """Delivers a check's result to every output that the flags ask for."""

    stdout_format: str
    """The output format for stdout."""
    files: tuple[tuple[str, Path], ...] = ()
    """The (format, path) of each output file."""
    # Quoted, or defining the struct would evaluate them, and so load the lazy imports.
    ping: "Ping | None" = None  # noqa: UP037
    job: "Job | None" = None  # noqa: UP037
    """Identifies the record of sent alerts. Set only with --changes or --notify."""
    notifier: "Notifier | None" = None  # noqa: UP037
    changes: "ChangePrinter | None" = None  # noqa: UP037
    """The printer for --changes. If it is set, `stdout_format` is not used."""
    is_quiet: bool = False
    cluster: str = ""
    """The `cluster` label of every metric: the cluster's name, or else its endpoints."""
    labels: Mapping[str, str] = {}
    """Extra labels for every metric, from --label. They can override `cluster`."""

    @property
    def lists_locks(self) -> bool:
        """Return whether any output lists every lock, as JSON and the table do."""
        formats = {self.stdout_format, *(output_format for output_format, _ in self.files)}
        return bool(set(map(CheckFormat, formats)) - {CheckFormat.NAGIOS, CheckFormat.PROMETHEUS})

    def with_alerts(self, flags: CheckFlags) -> CheckReporter:
        """Return a copy with the job and the notifier. Neither needs the config file."""
        notifier = _load_notifier(flags)
        return replace(self, job=self.job or (notifier and load_job(flags)), notifier=notifier)

    def with_config(self, flags: CheckFlags, config: Config) -> CheckReporter:
        """
        Return a copy whose job knows the clusters and settings of the config file.

        From then on, a failure is recorded for its cluster instead of for the command line.
        """
        if self.job is None:
            return self
        if self.changes:
            self.changes.add_warnings(config.warnings)
        return replace(self, job=add_clusters(self.job, flags, config, os.environ))

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Wrap a whole run: send the start ping and, with --changes, capture stderr."""
        if self.ping:
            self.ping.start()
        with self.changes.hold_warnings() if self.changes else contextlib.nullcontext():
            yield

    def report(self, check: CheckOutcome, *, by_signal: bool = False) -> int:
        """
        Deliver the result to every output, and return the exit status.

        An output that fails does not stop the others; its error is added to the result. Stdout and
        the ping come last, so that they include those errors.
        """
        with ignoring_second_signal(had_first=by_signal):
            if self.notifier and self.job:
                try:
                    for problem in self.notifier.send(self.job, check, self.cluster):
                        check = check.with_problem(problem)
                except KeyboardInterrupt:  # the next check sends the rest
                    by_signal = True
            with FinishingReport():
                return self._deliver(check, by_signal=by_signal)

    def _deliver(self, check: CheckOutcome, *, by_signal: bool) -> int:
        for output_format, path in self.files:
            check = self._write_to_file(output_format, path, check)
        check, printing = self._write_to_stdout(check)
        status = ExitStatus.INTERRUPTED if by_signal else check.health.value
        # If the WARNING is delivered by mail or by a notification, ping the monitoring service with
        # OK. A warning can stay open for weeks. If the service showed a failure all that time,
        # nobody would notice when the checks stopped running.
        #
        # This does not hide a failed notification, which makes the status UNKNOWN.
        is_sent = self.notifier or (self.changes and printing is not _Printing.FAILED)
        pinged = Health.OK.value if is_sent and status == Health.WARNING.value else status
        ping_error = self.ping.end(pinged, status_line(check)) if self.ping else None
        # Report a failed ping only if there is other output. By itself, the error would make cron
        # send a mail.
        if ping_error and printing is not _Printing.NOT_DUE:
            print_message(ping_error)
        return status

    def _write_to_file(self, output_format: str, path: Path, check: CheckOutcome) -> CheckOutcome:
        """Write the result to a file. Return the result, plus an error if the write fails."""
        try:
            kind = _FILE_KINDS[CheckFormat(output_format)]
            write_file(path, kind, partial(self._write, output_format, check))
        except Exception as error:  # noqa: BLE001  # the other outputs must still be written
            return check.with_problem(error_text(error))
        return check

    def _write(self, output_format: str, check: CheckOutcome, out: TextIO) -> None:
        """Write a result in the given format. The slower formatters are imported on demand."""
        if output_format == CheckFormat.NAGIOS:
            write_nagios(check, out)
        elif output_format == CheckFormat.PROMETHEUS:
            write_prometheus(check, out, {"cluster": self.cluster, **self.labels})
        elif output_format == CheckFormat.JSON:
            write_check_json(check, out)
        else:
            width = (
                shutil.get_terminal_size((DEFAULT_WIDTH, 24)).columns
                if out is sys.stdout
                else DEFAULT_WIDTH
            )
            write_check(check, out, width=width, color=should_use_color(out))

    def _write_to_stdout(self, check: CheckOutcome) -> tuple[CheckOutcome, _Printing]:
        """
        Print the result, unless --quiet or --changes suppresses it.

        Return the result and whether it was printed. If the write failed, the error is added to the
        result.
        """
        try:
            if self.changes and self.job:
                now = SystemClock().now()
                has_printed = self.changes.print_changes(self.job, check, self.cluster, now)
                return check, _Printing.PRINTED if has_printed else _Printing.NOT_DUE
            if self.is_quiet and check.health is Health.OK:
                return check, _Printing.NOT_DUE
            write_output("the result", partial(self._write, self.stdout_format, check))
        except BrokenPipeError:  # a reader that quit early is no reason to change the status
            discard_stdout()
        except OutputError as error:
            discard_stdout()
            print_message(str(error))
            check = check.with_problem(str(error))
        else:
            return check, _Printing.PRINTED
        return check, _Printing.FAILED


def build_reporter(flags: ReportFlags) -> CheckReporter:
    """Build the reporter for the output flags. The caller adds the cluster and the notifier."""
    files = [_parse_output(text) for text in flags.output]
    if flags.textfile:
        files.append(_validate_output(CheckFormat.PROMETHEUS, flags.textfile))
    return CheckReporter(
        stdout_format=flags.format,
        files=tuple(files),
        ping=_create_ping(flags.ping_url) if flags.ping_url is not None else None,
        is_quiet=flags.quiet,
        labels=dict(map(_parse_label, flags.label)),
    )


def load_job(flags: CheckFlags) -> Job:
    """Return the job of a command line. The import is deferred, as most checks need no job."""
    return build_job(flags, os.environ)


def _load_notifier(flags: CheckFlags) -> Notifier | None:
    """Return the notifier, or None if no URL is set. The slow import happens only with a URL."""
    if not (flags.notify or os.environ.get("LOCKDOCTOR_NOTIFY")):
        return None
    return build_notifier(flags)


def guess_reporter(argv: Sequence[str]) -> CheckReporter:
    """Build a reporter from an invalid command line, so that monitoring still gets the error."""
    ping = None
    files: list[tuple[str, Path]] = []
    output_format: str = CheckFormat.NAGIOS
    cluster, labels = "", dict[str, str]()
    for flag, value in _option_pairs(argv):
        # Any of these options may be the invalid one.
        with contextlib.suppress(ValueError, ConfigError, FileRefusedError):
            if flag in {"--format", "-o"}:
                output_format = CheckFormat(value)
            elif flag == "--output":
                files.append(_parse_output(value))
            elif flag == "--textfile":
                files.append(_validate_output(CheckFormat.PROMETHEUS, Path(value)))
            elif flag == "--ping-url":
                ping = _create_ping(value)
            elif flag == "--label":
                labels.update([_parse_label(value)])
            elif flag == "--cluster":
                cluster = value
    return CheckReporter(
        stdout_format=output_format, files=tuple(files), ping=ping, cluster=cluster, labels=labels
    )


def report_failure(argv: Sequence[str], error: Exception) -> int:
    """Report an error that kept the check from starting, and return the exit status."""
    failed = FailedCheck(at=SystemClock().now(), took_s=0.0, reason=error_text(error))
    return guess_reporter(argv).report(failed)


def error_text(error: Exception) -> str:
    """Describe an error for the status line. Print a traceback if it is a bug, or in debug mode."""
    if os.environ.get("LOCKDOCTOR_DEBUG") or not is_expected_error(error):
        traceback.print_exception(type(error), error, error.__traceback__)
    return error_message(error)


def _parse_output(text: str) -> tuple[str, Path]:
    """Parse the FORMAT=FILE value of --output."""
    output_format, has_value, path = text.partition("=")
    valid_formats = [member.value for member in CheckFormat]
    if not has_value or not path or output_format not in valid_formats:
        choices = ", ".join(valid_formats)
        raise ConfigError(f"--output {text} is invalid. Write FORMAT=FILE, with one of {choices}.")
    return _validate_output(output_format, Path(path))


def _validate_output(output_format: str, path: Path) -> tuple[str, Path]:
    """
    Return (format, path), after refusing an existing file that lockdoctor did not write.

    Other errors, such as missing permissions, do not stop the check. They are reported when the
    file is written.
    """
    with contextlib.suppress(OutputError, OSError):
        if path.exists():
            check_output_path(path, _FILE_KINDS[CheckFormat(output_format)])
    return output_format, path


def _parse_label(text: str) -> tuple[str, str]:
    """Parse the NAME=VALUE value of --label."""
    name, has_value, value = text.partition("=")
    if not has_value or not _LABEL_NAME.fullmatch(name) or name.startswith("__"):
        raise ConfigError(f"--label {text} is invalid. Write NAME=VALUE, as in dc=ams1.")
    if name in RESERVED_LABELS:
        raise ConfigError(f"--label {text}: this label is reserved. Use another name.")
    return name, value


def _create_ping(url: str) -> Ping:
    try:
        return Ping(url)
    except ValueError as error:
        raise ConfigError(f"--ping-url {error}. Use the URL that the service shows.") from error


def _option_pairs(argv: Sequence[str]) -> Iterator[tuple[str, str]]:
    """
    Yield (option, value) for any spelling: --format json, --format=json, -o json, -ojson.

    Every word is treated as a possible option, so the caller must ignore unknown ones.
    """
    for word, following in zip(argv, [*argv[1:], ""], strict=True):
        if word.startswith("-o") and word != "-o":
            yield "-o", word[2:]
            continue
        flag, is_joined, value = word.partition("=")
        yield (flag, value) if is_joined else (word, following)
