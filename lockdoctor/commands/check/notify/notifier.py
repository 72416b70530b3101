"""Send a check's notifications, and record them in the history so that each is sent once."""

import os
import threading
import time
from collections.abc import Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.commands.check.digest import digest
from lockdoctor.commands.check.health import CheckOutcome
from lockdoctor.commands.check.job import Job
from lockdoctor.commands.check.notify.deduplication import Claim, RecordStore, Topic, list_topics
from lockdoctor.commands.check.notify.delivery import Destination, parse_destination
from lockdoctor.commands.check.notify.model import Alert, Change, Event, Message, make_note
from lockdoctor.commands.check.options import CheckFlags
from lockdoctor.config.file import Config
from lockdoctor.errors import ConfigError, HistoryError, LockdoctorError, NotSentError
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.terminal import write_output
from lockdoctor.scan.prepare import load_config

MIN_SEND_TIME_S = 15.0
"""The minimum time allowed for notifications, even if the check used up its timeout."""

MAX_MESSAGES = 10
"""The limit on messages per run to one destination. The next run sends the rest."""

POLL_INTERVAL_S = 0.02
"""How often to check for a signal while waiting for the sender threads."""
SENT = "sent"


class Notifier(Struct, frozen=True, kw_only=True):
    """Sends the findings that changed since the last message, as recorded in the history."""

    destinations: Sequence[Destination]
    with_unknown: bool
    """Whether to notify when a cluster cannot be scanned (--notify-unknown)."""
    deadline: float
    """When the check's --timeout expires, on the time.monotonic() clock."""

    def send(self, job: Job, check: CheckOutcome, cluster: str) -> Sequence[str]:
        """
        Notify all destinations in parallel, and return an error message for each that failed.

        Args:
            cluster: Without --all-clusters, the cluster's name or endpoints.

        Raises:
            KeyboardInterrupt: A signal arrived. The next check sends the rest.
        """
        deadline = max(self.deadline, time.monotonic() + MIN_SEND_TIME_S)
        # Every destination starts as "timed out", and its thread overwrites that value when it
        # finishes. The value remains only if the thread hangs.
        failures: dict[str, str | None] = {target.id: "timed out" for target in self.destinations}

        def send_to(target: Destination) -> None:
            try:
                self._send_all(target, job, check, cluster, deadline)
                failures[target.id] = None
            except LockdoctorError as error:
                failures[target.id] = str(error).rstrip(".")
            except Exception as error:  # noqa: BLE001  # its message might contain the URL
                failures[target.id] = type(error).__name__

        threads = [
            threading.Thread(target=send_to, args=(target,), daemon=True)
            for target in self.destinations
        ]
        for thread in threads:
            thread.start()
        while any(thread.is_alive() for thread in threads) and time.monotonic() < deadline + 1:
            time.sleep(POLL_INTERVAL_S)
        return [
            f"cannot notify {target.name}: {why} (the next check retries)"
            for target in self.destinations
            if (why := failures[target.id])
        ]

    def _send_all(
        self, target: Destination, job: Job, check: CheckOutcome, cluster: str, deadline: float
    ) -> None:
        """Send one destination a message for each cluster that has changes."""
        audience = replace(target.audience, wants_failures=self.with_unknown)
        sent_count = 0
        with RecordStore(job) as store:
            for topic in list_topics(job, check, cluster, target.id, audience, SystemClock().now()):
                # The limit does not apply to Alertmanager, which would resolve any alert that is
                # not resent.
                if not audience.wants_repeats and sent_count == MAX_MESSAGES:
                    break
                sent_count += _send_changes(target, job, topic, store, deadline)


def _send_changes(
    target: Destination, job: Job, topic: Topic, store: RecordStore, deadline: float
) -> bool:
    """Send one message for a topic if any of its alerts are due; return whether one was sent."""
    until = SystemClock().now() + max(0.0, deadline - time.monotonic()) + MIN_SEND_TIME_S
    try:
        claim = Claim(store, job, topic, until)
    except HistoryError:
        if topic.seen.notifications:
            raise
        # There is nothing to report now, except perhaps a RESOLVED, which the next check can send.
        return False
    notified: Sequence[Alert] = ()
    try:
        if claim.message.alerts:
            notified = target.send(claim.message, deadline)
    finally:
        claim.release(notified)
    return bool(notified)


def build_notifier(flags: CheckFlags) -> Notifier | None:
    """Build the notifier for --notify or LOCKDOCTOR_NOTIFY; None if neither names a URL."""
    urls = _notify_urls(flags, os.environ)
    if not urls:
        return None
    if flags.no_history:
        raise ConfigError(
            "--notify needs the history to record what was sent. Remove --no-history."
        )
    return Notifier(
        destinations=tuple(map(parse_destination, urls)),
        with_unknown=flags.notify_unknown,
        deadline=time.monotonic() + flags.timeout_s,
    )


def send_test_notifications(flags: CheckFlags) -> int:
    """Run --notify-test: send each destination a test message, and return the exit status."""
    config = load_config(flags)
    urls = _notify_urls(flags, os.environ)
    if not urls:
        raise ConfigError("--notify-test needs a destination. Add --notify URL.")
    message = build_test_message(flags.cluster or "test", config, SystemClock().now())
    outcomes = [
        (target.name, _try_send(target, message)) for target in map(parse_destination, urls)
    ]
    lines = [f"{name}: {outcome}\n" for name, outcome in outcomes]
    write_output("the result", lambda out: out.writelines(lines))
    all_sent = all(outcome == SENT for _, outcome in outcomes)
    return ExitStatus.NOTHING_FOUND if all_sent else ExitStatus.NOT_EXAMINED


def build_test_message(cluster: str, config: Config, at: float) -> Message:
    """Return the message that --notify-test sends."""
    note = make_note("lockdoctor notifications work", digest(b"test"))
    change = Change(event=Event.TEST, notification=note, since_at=at)
    return Message(
        cluster=cluster,
        alerts=(Alert(event=Event.TEST, changes=(change,)),),
        at=at,
        repeat_s=config.notify_repeat_s,
        page_url=config.page_url,
    )


def _try_send(target: Destination, message: Message) -> str:
    """Send a message once, and return "sent" or the reason why it was not."""
    try:
        target.send(message, time.monotonic() + MIN_SEND_TIME_S)
    except NotSentError as error:
        return f"not sent: {error}"
    return SENT


def _notify_urls(flags: CheckFlags, environ: Mapping[str, str]) -> list[str]:
    """Return the distinct URLs from --notify or, without that flag, from LOCKDOCTOR_NOTIFY."""
    return list(dict.fromkeys(flags.notify or environ.get("LOCKDOCTOR_NOTIFY", "").split()))
