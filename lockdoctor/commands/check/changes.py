"""`check --changes`: print only what changed since the last output, so that cron rarely mails."""

from __future__ import annotations

import contextlib
import io
import shlex
import sys
from collections.abc import Iterator, Sequence

from msgspec import Struct, field
from msgspec.structs import replace

from lockdoctor.commands.check.digest import digest
from lockdoctor.commands.check.health import CheckOutcome, ClusterChecks, Health
from lockdoctor.commands.check.job import Job
from lockdoctor.commands.check.nagios import write_escaped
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
from lockdoctor.commands.check.program import PROGRAM, find_program
from lockdoctor.core.formatting import safe
from lockdoctor.core.model.notifications import AlertRecord
from lockdoctor.errors import ConfigError, HistoryError
from lockdoctor.runtime.terminal import write_output

CLAIM_S = 30.0
"""How long other checks leave a change to this one. Printing takes far less."""

NO_RECORD = "This cannot be recorded, so every check that is not OK prints it."

_READERS = Audience(is_people=True)


class ChangePrinter(Struct, frozen=True, kw_only=True):
    """Prints the incidents that changed since its last output."""

    is_terminal: bool = False
    """A terminal has its own record, so that trying the cron line does not use up a mail."""
    program: str = PROGRAM
    """How the printed commands start lockdoctor. Root's PATH lacks a user's pipx directory."""
    warnings: io.StringIO = field(default_factory=io.StringIO)
    """The config file's warnings, and what the run wrote to standard error in `hold_warnings`."""

    def add_warnings(self, warnings: Sequence[str]) -> None:
        """Have some warnings printed once."""
        self.warnings.writelines(f"{safe(warning)}\n" for warning in warnings)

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

    def print_changes(self, job: Job, check: CheckOutcome, cluster: str, at: float) -> bool:
        """
        Print the changes of each cluster, and return whether there were any.

        Raises:
            BrokenPipeError, OutputError: As for `write_output`. The next check prints them again.
        """
        topics = list(list_topics(job, check, cluster, "", _READERS, at))
        is_single = not isinstance(check, ClusterChecks)
        index = -1 if is_single else 0  # the only cluster, or else the command line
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
                except HistoryError as error:  # noqa: PERF203  # one per cluster
                    messages.append(_build_unrecorded_message(job, topic))
                    remark = f"{NO_RECORD} {safe(str(error))}"
            messages = [_join(*messages)] if is_single else messages
            due = [message for message in messages if message.alerts]
            due.sort(key=lambda message: rank_alert(message.alerts[0]))
            told: list[Alert] = []
            try:
                texts = [
                    format_mail(replace(message, program=self.program), remark) for message in due
                ]
                if texts:
                    mail = "\n\n".join(f"{text.title}\n{text.body}".rstrip("\n") for text in texts)
                    write_output("the result", lambda out: write_escaped(f"{mail}\n", out))
                told = [alert for text in texts for alert in text.told]
            finally:
                for claim in claims:
                    # If they cannot be recorded as printed, the next check prints them again.
                    with contextlib.suppress(HistoryError):
                        claim.release(told)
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


def _build_unrecorded_message(job: Job, topic: Topic) -> Message:
    """Return everything that a check has to say, unless that is only warnings."""
    plan = plan_alerts(AlertRecord(), topic.seen, job.repeat_s)
    is_ok = all(alert.lead.severity is Health.OK for alert in plan.alerts)
    return build_message(job, topic, plan._replace(alerts=[]) if is_ok else plan)


def _join(*messages: Message) -> Message:
    """Join the command line's message with that of its only cluster, which comes last."""
    alerts = sorted((alert for message in messages for alert in message.alerts), key=rank_alert)
    return replace(messages[-1], alerts=alerts)
