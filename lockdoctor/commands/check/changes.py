"""
`check --changes`: print only what changed since the last output.

Cron mails whatever a job prints, so a check prints nothing unless an alert is due.
"""

import contextlib
import io
import os
import shlex
import socket
import sys
from collections.abc import Iterator, Sequence

from msgspec import Struct, field
from msgspec.structs import replace

from lockdoctor.commands.check.digest import digest
from lockdoctor.commands.check.health import CheckOutcome, ClusterChecks, Health
from lockdoctor.commands.check.job import Job
from lockdoctor.commands.check.notify.deduplication import (
    Claim,
    RecordStore,
    Topic,
    build_message,
    list_topics,
)
from lockdoctor.commands.check.notify.findings import Audience
from lockdoctor.commands.check.notify.messages import format_mail
from lockdoctor.commands.check.notify.model import Alert, Message, make_note
from lockdoctor.commands.check.notify.state_machine import plan_alerts, rank_alert
from lockdoctor.commands.check.options import CheckFlags, CheckFormat
from lockdoctor.core.formatting import safe
from lockdoctor.core.model.notifications import AlertRecord
from lockdoctor.errors import ConfigError, HistoryError
from lockdoctor.files.history_location import DatabaseAddress, HistoryLocation
from lockdoctor.history.location import is_in_home
from lockdoctor.runtime.program import PROGRAM, find_program
from lockdoctor.runtime.terminal import write_output

CLAIM_S = 30.0
"""
How long a check reserves the alerts that it is about to print.

This keeps an overlapping check from printing them too. Printing takes far less time than this.
"""

NO_RECORD = "This cannot be recorded, so every check that is not OK prints it."

_READERS = Audience(is_people=True)


class ChangePrinter(Struct, frozen=True, kw_only=True):
    """Prints the incidents that changed since its last output."""

    is_terminal: bool = False
    """
    Whether stdout is a terminal.

    Runs on a terminal keep their own record of what was printed. Otherwise, trying the cron line by
    hand would mark an alert as sent, and cron would never mail it.
    """
    program: str = PROGRAM
    """
    The command that starts lockdoctor in suggested commands, usually its full path.

    Root may paste a command from a mail, and the cron user's pipx directory is not in root's PATH.
    """
    warnings: io.StringIO = field(default_factory=io.StringIO)
    """Warnings to print: the config file's, and any stderr output that `hold_warnings` captured."""

    def add_warnings(self, warnings: Sequence[str]) -> None:
        """Queue warnings for `print_changes`, which prints them once instead of on every check."""
        self.warnings.writelines(f"{safe(warning)}\n" for warning in warnings)

    @contextlib.contextmanager
    def hold_warnings(self) -> Iterator[None]:
        """
        Capture stderr during the block, so that `print_changes` can print each warning only once.

        Cron mails stderr too, so a repeated warning would otherwise cause a mail from every check.
        """
        if sys.stderr.isatty():
            yield
            return
        try:
            with contextlib.redirect_stderr(self.warnings):
                yield
        # Pass on anything written after `print_changes` read the buffer, such as its own error.
        finally:
            with contextlib.suppress(OSError):
                sys.stderr.write(self.warnings.getvalue())

    def print_changes(self, job: Job, check: CheckOutcome, cluster: str, at: float) -> bool:
        """
        Print the changes of each cluster, and return whether there were any.

        Raises:
            BrokenPipeError, OutputError: Stdout cannot be written. The next check prints the
                changes again.
        """
        topics = list(list_topics(job, check, cluster, "", _READERS, at))
        is_single = not isinstance(check, ClusterChecks)
        # Attach the warnings to the cluster's topic. With --all-clusters, the warnings belong to no
        # single cluster, so attach them to the command line's topic, which is first in the list.
        index = -1 if is_single else 0
        topics[index] = self._with_warnings(topics[index])
        if self.is_terminal:
            topics = [
                replace(
                    topic,
                    scope=digest(b"terminal", topic.scope.encode()),
                    old_scope="",
                    pointer_scope="",
                )
                for topic in topics
            ]
        with RecordStore(job) as store:
            claims, messages, remark = [], [], ""
            for topic in topics:
                try:
                    claims.append(Claim(store, job, topic, at + CLAIM_S))
                    messages.append(claims[-1].message)
                except HistoryError as error:  # runs once per cluster
                    messages.append(_build_unrecorded_message(job, topic))
                    remark = f"{NO_RECORD} {safe(str(error))}"
            messages = [_join(*messages)] if is_single else messages
            due = [message for message in messages if message.alerts]
            due.sort(key=lambda message: rank_alert(message.alerts[0]))
            notified: list[Alert] = []
            try:
                access = _describe_access(job.history)
                texts = [format_mail(message, remark, self.program, access) for message in due]
                if texts:
                    mail = "\n\n".join(f"{text.title}\n{text.body}".rstrip("\n") for text in texts)
                    write_output("the result", lambda out: out.write(f"{mail}\n"))
                notified = [alert for text in texts for alert in text.included]
            finally:
                for claim in claims:
                    # If the alerts cannot be recorded as sent, the next check prints them again.
                    with contextlib.suppress(HistoryError):
                        claim.release(notified)
        return bool(due)

    def _with_warnings(self, topic: Topic) -> Topic:
        text = self.warnings.getvalue().strip()
        self.warnings.seek(0)
        self.warnings.truncate()
        if not text:
            return topic
        notifications = [*topic.seen.notifications, make_note(text)]
        return replace(topic, seen=replace(topic.seen, notifications=notifications))


def build_change_printer(flags: CheckFlags) -> ChangePrinter:
    """
    Build the printer for --changes.

    Raises:
        ConfigError: --format asks for other output.
    """
    if flags.format != CheckFormat.NAGIOS:
        name = CheckFormat(flags.format).value
        raise ConfigError(
            f"--changes prints its own text. Replace --format {name} with --output {name}=FILE."
        )
    return ChangePrinter(is_terminal=sys.stdout.isatty(), program=shlex.join(find_program()))


def _describe_access(history: HistoryLocation | None) -> str:
    """Say who can use the history; "" if it is in the home of the user who set up the check."""
    if isinstance(history, DatabaseAddress):
        if history.has_password and os.environ.get("LOCKDOCTOR_HISTORY"):
            return "Run these commands with the same LOCKDOCTOR_HISTORY as the check."
        return "Run these commands from an account that can log in to the history's database."
    if history is None or is_in_home(history):
        return ""
    try:
        owner = history.owner()
    except KeyError, OSError:  # a container's user has no name, or the file was not created
        return ""
    accounts = "root" if owner == "root" else f"root or {owner}"
    host = socket.gethostname()
    return f"Run these as {accounts} on {host}, so that they reuse what the check has seen."


def _build_unrecorded_message(job: Job, topic: Topic) -> Message:
    """
    Build the message to print when the record of sent alerts is unavailable.

    Without the record, every finding counts as new. Notes alone, such as config warnings, produce
    no alerts. Otherwise every check of a healthy cluster would send a mail.
    """
    plan = plan_alerts(AlertRecord(), topic.seen, job.repeat_s)
    is_ok = all(alert.lead.severity is Health.OK for alert in plan.alerts)
    return build_message(job, topic, plan._replace(alerts=[]) if is_ok else plan)


def _join(*messages: Message) -> Message:
    """
    Merge the alerts of several messages into the last one.

    A check of one cluster has two messages: one for errors of the command line, such as a broken
    config file, and then one for the cluster.
    """
    alerts = sorted((alert for message in messages for alert in message.alerts), key=rank_alert)
    return replace(messages[-1], alerts=alerts)
