"""`check --changes`: print only what changed since the last output, so that cron rarely mails."""

from __future__ import annotations

import contextlib
import io
import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from functools import partial

from msgspec import Struct, field
from msgspec.structs import replace

from lockdoctor.check.changes_mail import format_mail
from lockdoctor.check.health import AnyCheckResult, CheckOutcome, CheckResult, ClusterChecks, Health
from lockdoctor.check.notify_findings import UNKNOWN_SUBJECT, collect_notifications
from lockdoctor.check.notify_record import ClaimedChanges
from lockdoctor.check.notify_state import (
    Change,
    CurrentNotifications,
    Message,
    Notification,
    as_long_hold,
    digest,
    plan_changes,
)
from lockdoctor.check.options import CheckFlags, CheckFormat
from lockdoctor.config.file import NOTIFY_REPEAT_S, Config
from lockdoctor.errors import ConfigError, HistoryError, LockdoctorError
from lockdoctor.formatting import safe
from lockdoctor.history.location import resolve_scan_history
from lockdoctor.history_location import HistoryLocation
from lockdoctor.interfaces import History
from lockdoctor.model.notifications import StoredNotification
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.terminal import write_output
from lockdoctor.scan.bootstrap import opened_history

CLAIM_S = 30.0
"""How long other checks leave a change to this one. Printing takes far less."""

NO_RECORD = "There is no usable history, so every check that is not OK prints this."

_SELECTING_VARIABLES = ("LOCKDOCTOR_CONFIG", "ETCDCTL_ENDPOINTS", "ETCDCTL_DISCOVERY_SRV")


class ChangePrinter(Struct, frozen=True, kw_only=True):
    """Prints the findings that changed since its last output, as recorded in the history."""

    job: str
    """Identifies the command line, so that each cron job has its own record."""
    history: HistoryLocation | None
    repeat_s: float = NOTIFY_REPEAT_S
    page_url: str | None = None
    warnings: io.StringIO = field(default_factory=io.StringIO)
    """The config file's warnings, and what the run wrote to standard error in `hold_warnings`."""

    def with_config(self, config: Config) -> ChangePrinter:
        """Return the printer with the file's settings. Those without an effect become warnings."""
        self.warnings.writelines(f"{safe(warning)}\n" for warning in config.warnings)
        return replace(self, repeat_s=config.notify_repeat_s, page_url=config.page_url)

    @contextlib.contextmanager
    def hold_warnings(self) -> Iterator[None]:
        """Collect standard error, which cron mails too, so that each warning is printed once."""
        if sys.stderr.isatty():
            yield
            return
        try:
            with contextlib.redirect_stderr(self.warnings):
                yield
        finally:  # what came too late for `print_changes`, such as its own failure
            with contextlib.suppress(OSError):
                sys.stderr.write(self.warnings.getvalue())

    def print_changes(self, check: CheckOutcome, cluster: str, at: float) -> bool:
        """
        Print the changes of each cluster, and return whether there were any.

        Raises:
            BrokenPipeError, OutputError: As for `write_output`. The next check prints them again.
        """
        # The job's own entry is not keyed by the cluster's name, which a broken check may not know.
        entries = [("", cluster, check, self._job_notifications(check))]
        if isinstance(check, ClusterChecks):
            entries += [
                (name, name, result, _cluster_notifications(result))
                for name, result in check.worst_first
            ]
        has_printed = False

        def print_mail(
            name: str,
            result: CheckOutcome,
            changes: Sequence[Change],
            still_open: Sequence[StoredNotification] = (),
            note: str = "",
        ) -> None:
            nonlocal has_printed
            message = Message(
                cluster=name, changes=changes, at=at, repeat_s=self.repeat_s, page_url=self.page_url
            )
            report = result.report if isinstance(result, CheckResult) else None
            _write("\n" * has_printed + format_mail(message, still_open, report, note))
            has_printed = True

        with opened_history(self.history, SystemClock()) as history:
            for key, name, result, current in entries:
                claimed = self._claim(history, key, current, at)
                if claimed is None:
                    changes, _ = plan_changes((), current, at=at, repeat_s=0.0, until=at)
                    if any(change.severity is not Health.OK for change in changes):
                        print_mail(name, result, changes, note=NO_RECORD)
                elif claimed.changes:
                    still_open = _still_open(claimed, current)
                    # If they cannot be recorded as printed, the next check prints them again.
                    with contextlib.suppress(HistoryError):
                        claimed.send_with(
                            partial(print_mail, name, result, claimed.changes, still_open)
                        )
        return has_printed

    def _claim(
        self, history: History | None, key: str, current: CurrentNotifications, at: float
    ) -> ClaimedChanges | None:
        """Claim the changes that are due; None if there is no usable history."""
        if history is None:
            return None
        try:
            return ClaimedChanges(
                history,
                digest(self.job.encode(), key.encode()),
                current,
                at=at,
                repeat_s=self.repeat_s,
                until=at + CLAIM_S,
                is_for_people=True,
            )
        except HistoryError:
            return None

    def _job_notifications(self, check: CheckOutcome) -> CurrentNotifications:
        """Return the notifications of the run itself: its only cluster's, or else its errors."""
        if isinstance(check, ClusterChecks):
            errors = [
                Notification(subject=UNKNOWN_SUBJECT, severity=Health.UNKNOWN, text=safe(problem))
                for problem in check.problems
            ]
            current = CurrentNotifications(
                notifications=tuple(errors), subjects=frozenset({UNKNOWN_SUBJECT})
            )
        else:
            current = _cluster_notifications(check)
        text = self.warnings.getvalue().strip()
        self.warnings.seek(0)
        self.warnings.truncate()
        if not text:
            return current
        warnings = Notification(subject=digest(safe(text).encode()), severity=Health.OK, text=text)
        return replace(current, notifications=(*current.notifications, warnings))


def build_change_printer(flags: CheckFlags) -> ChangePrinter:
    """
    Build the printer for --changes. It needs neither a valid config nor a connection.

    Raises:
        ConfigError: --format asks for other output.
    """
    if flags.format != CheckFormat.NAGIOS:
        name = CheckFormat(flags.format).value
        raise ConfigError(
            f"--changes prints its own text. Replace --format {name} with --output {name}=FILE."
        )
    try:
        history = resolve_scan_history(flags, os.environ)
    except LockdoctorError:  # the check meets the same error, and reports it
        history = None
    return ChangePrinter(
        job=identify_job(flags, os.environ, is_terminal=sys.stdout.isatty()), history=history
    )


def identify_job(flags: CheckFlags, environ: Mapping[str, str], *, is_terminal: bool) -> str:
    """
    Return an ID for what a command line checks, from the words that select the cluster and keys.

    Limits are left out, so that changing one announces nothing twice. A terminal has its own ID, so
    that trying the cron line by hand does not use up a mail.
    """
    words = (
        *("changes", "terminal" * is_terminal),
        *(flags.config, flags.cluster, flags.endpoints, flags.discovery_srv),
        *(environ.get(name) for name in _SELECTING_VARIABLES),
        *("all clusters" * flags.all_clusters, "all keys" * flags.all_keys),
        *sorted((*flags.text_prefixes, *flags.prefix_hex)),
    )
    return digest(*(os.fsencode(word or "") for word in words))


def _cluster_notifications(check: AnyCheckResult) -> CurrentNotifications:
    """Return a cluster's findings and errors, and what --treat changed. A restart is no finding."""
    current = collect_notifications(check, with_unknown=True, with_events=False)
    if not (isinstance(check, CheckResult) and check.remediation):
        return current
    from lockdoctor.remediation.messages import describe_unattended, summarize_unattended  # noqa: PLC0415  # only with --treat

    if not any(summarize_unattended(check.remediation)):
        return current
    text = "\n".join(describe_unattended(check.remediation))
    treated = Notification(subject=digest(text.encode()), severity=Health.OK, text=text)
    return replace(current, notifications=(*current.notifications, treated))


def _still_open(claimed: ClaimedChanges, current: CurrentNotifications) -> list[StoredNotification]:
    """Return the findings that were announced earlier and have not changed, in today's words."""
    changed = {change.notification.subject for change in claimed.changes}
    texts = {
        notification.subject: notification.text
        for notification in map(as_long_hold, current.notifications)
        if notification.severity is not Health.OK
    }
    return [
        replace(row, text=texts[row.subject])
        for row in claimed.rows
        if row.subject in texts and row.subject not in changed
    ]


def _write(text: str) -> None:
    """Write to standard output, escaping what its encoding lacks."""
    encoding = getattr(sys.stdout, "encoding", None) or "utf-8"
    escaped = text.encode(encoding, "backslashreplace").decode(encoding)
    write_output("the result", lambda out: out.write(escaped))
