"""Reports the changes of a check's findings to people, each one once."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Iterable, Mapping, Sequence

from msgspec import Struct

from lockdoctor.check.clusters import Checked, ClusterChecks
from lockdoctor.check.health import AnyCheckResult
from lockdoctor.check.notify.destinations import Destination, destination
from lockdoctor.check.notify.incidents import plan_by_incident
from lockdoctor.check.notify.notice_words import a_test, current_notices
from lockdoctor.check.notify.notices import Change, Message, digest, plan, settle
from lockdoctor.check.options import CheckFlags
from lockdoctor.errors import ConfigError, HistoryError, LockdoctorError, NotSentError
from lockdoctor.evidence.past.notices import StoredNotice
from lockdoctor.files.paths import HistoryPlace
from lockdoctor.history.settings import history_path
from lockdoctor.ports import History
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.config.file import Config, find_config, read_config
from lockdoctor.runtime.exit_codes import ExitStatus
from lockdoctor.runtime.signals import Interruptions
from lockdoctor.runtime.terminal import write_output
from lockdoctor.scan.run import opened_history

MIN_S = 15.0
"""Seconds for the messages at least, also after a check that used up its own time."""

MAX_MESSAGES = 10
"""Maximum messages of one run to one destination; the next run sends the others."""

POLL_S = 0.02
SENT = "sent"


class Notifier(Struct, frozen=True, kw_only=True):
    """Sends what has changed since the last message; the history has what was sent."""

    destinations: Sequence[Destination]
    history: HistoryPlace
    cluster: str
    """The name of the cluster, where only one is checked."""
    with_unknown: bool
    repeat_s: float
    page_url: str | None
    until: float
    """The moment of time.monotonic() at which the check's own time ends."""

    def send(self, checked: Checked) -> Sequence[str]:
        """
        Send the changes to each destination, and return what failed.

        Raises:
            KeyboardInterrupt: A signal arrived; the next check sends what is left.
        """
        if isinstance(checked, ClusterChecks):
            checks = checked.worst_first
        else:
            checks = ((self.cluster, checked),)
        until = max(self.until, time.monotonic() + MIN_S)
        failures: dict[str, str | None] = {to.id: "no answer in time" for to in self.destinations}

        def send_to(to: Destination) -> None:
            try:
                self._send_all(to, checks, until)
                failures[to.id] = None
            except LockdoctorError as failed:
                failures[to.id] = str(failed).rstrip(".")
            except Exception as error:  # noqa: BLE001  # its text might have the URL
                failures[to.id] = type(error).__name__

        threads = [
            threading.Thread(target=send_to, args=(to,), daemon=True) for to in self.destinations
        ]
        with Interruptions() as signals:  # `timeout` sends two, and the check is to be reported
            for thread in threads:
                thread.start()
            while any(thread.is_alive() for thread in threads) and time.monotonic() < until + 1:
                if signals.received:
                    raise KeyboardInterrupt
                time.sleep(POLL_S)
        return [
            f"not sent to {to.name}: {why}, the next check tries again"
            for to in self.destinations
            if (why := failures[to.id])
        ]

    def _send_all(
        self, to: Destination, checks: Iterable[tuple[str, AnyCheckResult]], until: float
    ) -> None:
        messages = 0
        with opened_history(self.history, SystemClock()) as history:
            assert history is not None  # noqa: S101  # there is a path
            for cluster, checked in checks:
                if not to.forgets and messages == MAX_MESSAGES:
                    break
                messages += self._send_changes(to, cluster, checked, history, until)

    def _send_changes(
        self, to: Destination, cluster: str, checked: AnyCheckResult, history: History, until: float
    ) -> bool:
        """Send one message if anything has changed, and return whether it was needed."""
        scope, at = digest(to.id.encode(), cluster.encode()), SystemClock().now()
        current = current_notices(checked, with_unknown=self.with_unknown)
        repeat_s = 0.0 if to.forgets else self.repeat_s
        claimed_until = at + max(0.0, until - time.monotonic()) + MIN_S
        changes: list[Change] = []

        planned = plan_by_incident if to.is_for_people else plan

        def claim(stored: Sequence[StoredNotice]) -> list[StoredNotice]:
            changes[:], rows = planned(
                stored, current, at=at, repeat_s=repeat_s, until=claimed_until
            )
            return rows

        try:
            history.update_notices(scope, claim)
        except HistoryError:
            if current.notices:
                raise
            return False  # nothing is left unsaid but an end, which the next check reports
        if not changes:
            return False
        sent_at = None
        try:
            to.send(
                Message(
                    cluster=cluster,
                    changes=changes,
                    at=at,
                    repeat_s=self.repeat_s,
                    page_url=self.page_url,
                ),
                until,
            )
            sent_at = at
        finally:
            history.update_notices(
                scope, lambda rows: settle(rows, changes, until=claimed_until, sent_at=sent_at)
            )
        return True


def notifier(flags: CheckFlags, file: Config, cluster: str = "") -> Notifier | None:
    """Return what reports the check's findings; None if no destination is given."""
    urls = _urls(flags, os.environ)
    if not urls:
        return None
    history = history_path(flags, os.environ)
    if history is None:
        raise ConfigError(
            "--notify needs the history, which has what was sent. Remove --no-history."
        )
    return Notifier(
        destinations=tuple(map(destination, urls)),
        history=history,
        cluster=cluster,
        with_unknown=flags.notify_unknown,
        repeat_s=file.notify_repeat_s,
        page_url=file.page_url,
        until=time.monotonic() + flags.timeout_s,
    )


def send_tests(flags: CheckFlags) -> int:
    """Send a test message to each destination, and return the exit status."""
    file = read_config(find_config(flags.config, os.environ))
    urls = _urls(flags, os.environ)
    if not urls:
        raise ConfigError("--notify-test needs a destination. Add --notify URL.")
    at = SystemClock().now()
    message = Message(
        cluster=flags.cluster or "test",
        changes=(a_test(at),),
        at=at,
        repeat_s=file.notify_repeat_s,
        page_url=file.page_url,
    )
    outcomes = [(to.name, _outcome(to, message)) for to in map(destination, urls)]
    lines = [f"{name}: {outcome}\n" for name, outcome in outcomes]
    write_output("the result", lambda out: out.writelines(lines))
    all_sent = all(outcome == SENT for _, outcome in outcomes)
    return ExitStatus.NOTHING_FOUND if all_sent else ExitStatus.NOT_EXAMINED


def _outcome(to: Destination, message: Message) -> str:
    try:
        to.send(message, time.monotonic() + MIN_S)
    except NotSentError as failed:
        return f"not sent: {failed}"
    return SENT


def _urls(flags: CheckFlags, environ: Mapping[str, str]) -> list[str]:
    """Return the URLs without repetitions: of the flags, else of LOCKDOCTOR_NOTIFY."""
    return list(dict.fromkeys(flags.notify or environ.get("LOCKDOCTOR_NOTIFY", "").split()))
