"""The data types for notifications: findings, their changes, alerts and messages."""

import enum
from collections.abc import Callable, Sequence

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.commands.check.digest import digest
from lockdoctor.commands.check.health import CheckResult, Health
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.formatting import safe
from lockdoctor.core.locks.locks import Hold, Lock
from lockdoctor.core.model.hold_lengths import family_pattern
from lockdoctor.core.model.notifications import Incident, Notified
from lockdoctor.core.model.verdict import (
    LONG_HOLD_VERDICTS,
    SESSION_VERDICTS,
    AlertStage,
    VerdictKind,
    is_stuck,
)
from lockdoctor.core.report.findings import Finding
from lockdoctor.core.report.user_flags import UserFlags

FAILURE_SUBJECT = digest(b"unknown")
"""The ID of the notification for a check that failed or is incomplete."""

UNKNOWN_KEYS_SUBJECT = digest(b"unjudged")
"""The ID of the note on leased keys of unknown kind. A job sends this note only once."""

UNLEASED_SUBJECT = digest(b"unleased")
"""The ID of the note on keys that are named like locks but have no lease. It is sent only once."""


def subject_of(kind: VerdictKind, lock_name: bytes | None) -> str:
    """
    Return a finding's subject: an ID that stays the same for as long as the finding lasts.

    Verdicts that can follow one another share an ID. For example, when a suspected leak is proven,
    it is reported as an escalation and not as a new finding.
    """
    if kind in LONG_HOLD_VERDICTS:
        kind = VerdictKind.LEAKED_LOCK
    elif kind in SESSION_VERDICTS:
        kind = VerdictKind.LEAKED_SESSION
    return digest(kind.value.encode(), lock_name or b"")


SESSIONS_SUBJECT = subject_of(VerdictKind.LEAKED_SESSION, None)


def incident_of(kind: VerdictKind, lock_name: bytes) -> str:
    """
    Return the ID of the incident that a finding on a lock belongs to. It is unique within a job.

    The locks of a family, such as /orders/17 and /orders/18, share an incident: the same code
    acquires them, so one bug leaks them one after another.

    Findings of a different kind, such as a long TTL, get their own incident. Otherwise the long TTL
    would keep a leak's incident open after the leak had ended.
    """
    return digest(b"stuck" if is_stuck(kind) else kind.value.encode(), family_pattern(lock_name))


class Event(enum.Enum):
    """What can happen to a finding or an incident. The value is the `event` field of a webhook."""

    OPENED = "opened"
    ESCALATED = "escalated"
    OUTLASTED = "outlasted"
    """The hold is much longer than previously reported holds. Webhooks get this as "escalated"."""
    SPREAD = "spread"
    """Another lock of the same family has the same problem."""
    CAME_BACK = "came-back"
    """The problem is back: a previous hold had it too."""
    ENDED = "ended"
    NO_LONGER_REPORTED = "no-longer-reported"
    """Checks no longer report the finding, but the problem is not known to have ended."""
    STILL_OPEN = "still-open"
    NOTE = "note"
    TEST = "test"

    @property
    def is_end(self) -> bool:
        """Whether this event closes a finding, so that no more messages about it follow."""
        return self in {Event.ENDED, Event.NO_LONGER_REPORTED}


class Notification(Struct, frozen=True, kw_only=True):
    """One item that a check reports: a finding, alarm, violated threshold, failure or note."""

    subject: str
    """An ID that stays the same from check to check. See `subject_of`."""
    incident: str
    severity: Health
    """OK marks a note, which is sent once and never resolves."""
    stage: AlertStage = AlertStage.BLOCKING
    """Ranks findings of equal severity. Alarms and violated thresholds use the default."""
    text: str
    """The one-line summary. A note can have several lines."""
    status: str = ""
    """The status word of a verdict, such as blocking."""
    lock_name: bytes | None = None
    finding: Finding | None = None
    """The finding, if the current check has a verdict for this notification; otherwise None."""
    hold: Hold | None = None
    """The hold whose end resolves the finding."""
    advice: str = ""
    """What to do about an etcd alarm."""
    source_lock: bytes | None = None
    """The lock whose waiters cause a session leak, or the name pattern of a lock pile-up."""
    is_outlier: bool = False
    """Whether the hold is much longer than the previously reported holds of its lock family."""
    lock_to_show: Lock | None = None
    """The lock for which to suggest `lockdoctor show`, in place of a verdict's usual next steps."""
    is_lasting: bool = False
    """Whether this note is never sent again, even if its cause goes away and later returns."""

    @property
    def rank(self) -> tuple[int, int]:
        """Return (severity, stage). A finding has escalated if this value has increased."""
        return self.severity.value, self.stage.value


def make_note(text: str, subject: str = "", *, is_lasting: bool = False) -> Notification:
    """Return a note: a notification that is sent once. Without a `subject`, its text is its ID."""
    subject = subject or digest(safe(text).encode())
    return Notification(
        subject=subject, incident=subject, severity=Health.OK, text=text, is_lasting=is_lasting
    )


LOWEST_RANK = Health.WARNING.value, AlertStage.SUSPECT.value


class FindingOutcome(Struct, frozen=True, kw_only=True):
    """What happened to a finding that an earlier check reported and the current check does not."""

    event: Event
    """ENDED, NO_LONGER_REPORTED, or STILL_OPEN (the problem remains, but has no verdict now)."""
    reason: str = ""
    """
    Why the finding is missing although the problem may not have ended.

    A message prints this after the lock's name, as in "/my-lock/ is within its new limit of 90m".
    """
    hold_end: str = ""
    """How the finding's hold ended, such as "expired after 38m+"; empty if no hold ended."""
    lock_state: str = ""
    """A sentence on the lock's current state, such as whether it has a new holder."""
    ending: Ending | None = None
    is_superseded: bool = False
    """Whether another finding on the same lock has replaced this one."""


class Change(Struct, frozen=True, kw_only=True):
    """What has happened to one finding since the last message about it."""

    event: Event
    notification: Notification
    since_at: float
    """When a check first saw the finding, as a POSIX timestamp."""
    notified: Notified | None = None
    outcome: FindingOutcome | None = None
    """
    What happened to the finding, if the current check no longer reports it.

    For CAME_BACK, this instead describes the end of the hold that the previous message reported.
    """

    @property
    def is_new_outlier(self) -> bool:
        """Return whether the hold is unusually long, and no earlier message has reported that."""
        was_notified = (
            self.notified
            and self.notified.was_outlier
            and self.notified.hold == self.notification.hold
        )
        return self.notification.is_outlier and not was_notified

    @property
    def severity(self) -> Health:
        """Return the current severity, which is OK once the finding is gone."""
        return Health.OK if self.event.is_end else self.notification.severity


class Alert(Struct, frozen=True, kw_only=True):
    """One entry of a message: an incident or a note. For webhooks and Alertmanager, one finding."""

    event: Event
    changes: Sequence[Change]
    """
    The incident's open findings, changed ones first. For a closed incident, its ended findings.
    """
    incident: Incident | None = None
    """
    The incident's state to store once this alert is sent.

    None for notes, and for webhooks and Alertmanager, which do not use incidents.
    """

    @property
    def lead(self) -> Change:
        """Return the change that the headline is about."""
        return self.changes[0]


class Message(Struct, frozen=True, kw_only=True):
    """The alerts of one cluster that are due for a destination."""

    cluster: str
    alerts: Sequence[Alert]
    """The alerts to send, most important first. A message without any is not sent."""
    still_open: Sequence[Alert] = ()
    """Open incidents that need no alert now. The message mentions each in one line."""
    check: CheckResult | None = None
    """The check's result, for evidence and next steps; None if the check failed."""
    at: float
    """When the message was created, as a POSIX timestamp."""
    repeat_s: float
    page_url: str | None

    @property
    def changes(self) -> list[Change]:
        """Return the changes of all alerts."""
        return [change for alert in self.alerts for change in alert.changes]

    def with_flags(self, select: Callable[[UserFlags], UserFlags]) -> Message:
        """Return a copy whose suggested commands use the flags that `select` returns."""
        if self.check is None:
            return self
        report = replace(self.check.report, user_flags=select(self.check.report.user_flags))
        return replace(self, check=replace(self.check, report=report))
