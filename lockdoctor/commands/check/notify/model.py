"""The vocabulary of alerts: a finding, what can happen to it, and the message that tells it."""

from __future__ import annotations

import enum
from collections.abc import Callable, Sequence

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.commands.check.digest import digest
from lockdoctor.commands.check.health import CheckResult, Health
from lockdoctor.commands.check.metrics import LONG_HOLD_VERDICTS
from lockdoctor.commands.check.program import PROGRAM
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.formatting import safe
from lockdoctor.core.locks.locks import Hold, Lock
from lockdoctor.core.model.hold_lengths import family_pattern
from lockdoctor.core.model.notifications import Incident, Told
from lockdoctor.core.model.verdict import SESSION_VERDICTS, STUCK_VERDICTS, AlertStage, VerdictKind
from lockdoctor.core.report.findings import Finding
from lockdoctor.core.report.user_flags import UserFlags

FAILURE_SUBJECT = digest(b"unknown")
"""The subject of a check that failed or is incomplete."""

UNJUDGED_SUBJECT = digest(b"unjudged")
"""The subject of the note on leased keys of unknown kind, which a job sends only once."""

UNLEASED_SUBJECT = digest(b"unleased")
"""The same for the note on keys that have a lock's name but no lease."""


def subject_of(kind: VerdictKind, lock_name: bytes | None) -> str:
    """
    Return the ID of a finding, which stays the same for as long as the finding lasts.

    Verdicts that can follow one another share an ID. So when a suspected leak is proven, it is
    reported as an escalation and not as a new finding.
    """
    if kind in LONG_HOLD_VERDICTS:
        kind = VerdictKind.LEAKED_LOCK
    elif kind in SESSION_VERDICTS:
        kind = VerdictKind.LEAKED_SESSION
    return digest(kind.value.encode(), lock_name or b"")


SESSIONS_SUBJECT = subject_of(VerdictKind.LEAKED_SESSION, None)


def is_stuck(kind: VerdictKind) -> bool:
    """Return whether a verdict says that a lock is not being released."""
    return kind in STUCK_VERDICTS or kind in LONG_HOLD_VERDICTS


def incident_of(kind: VerdictKind, lock_name: bytes) -> str:
    """
    Return the ID of the incident that a finding on a lock belongs to, within its job.

    The locks of a family are acquired by the same code, so one bug leaks them one after another. A
    long TTL is another matter, and must not keep the incident of a leak open.
    """
    return digest(b"stuck" if is_stuck(kind) else kind.value.encode(), family_pattern(lock_name))


class Event(enum.Enum):
    """What can happen to a finding, or to an incident. Webhooks get the value."""

    OPENED = "opened"
    ESCALATED = "escalated"
    OUTLASTED = "outlasted"
    """The hold is far longer than the reported ones before it. Webhooks get it as escalated."""
    SPREAD = "spread"
    """A further lock of the family has the problem."""
    CAME_BACK = "came-back"
    """An earlier hold had the same problem."""
    ENDED = "ended"
    NO_LONGER_REPORTED = "no-longer-reported"
    """It is no finding anymore, although it is not known to have ended."""
    STILL_OPEN = "still-open"
    NOTE = "note"
    TEST = "test"

    @property
    def is_end(self) -> bool:
        """Whether it is the last thing that is told of a finding."""
        return self in {Event.ENDED, Event.NO_LONGER_REPORTED}


class Notification(Struct, frozen=True, kw_only=True):
    """A finding, etcd alarm, violated threshold, failure or note of one check."""

    subject: str
    """An ID that stays the same from check to check. See `subject_of`."""
    incident: str
    severity: Health
    """OK marks a note, which is sent once and never resolves."""
    stage: AlertStage = AlertStage.BLOCKING
    """A finding has its verdict's stage. The default is for alarms and violated thresholds."""
    text: str
    """The one-line summary. A note can have several lines."""
    status: str = ""
    """The status word of a verdict, such as blocking."""
    lock_name: bytes | None = None
    finding: Finding | None = None
    """None unless it is a verdict that this check has."""
    hold: Hold | None = None
    """The hold whose end resolves the finding."""
    advice: str = ""
    """What to do about an etcd alarm."""
    source_lock: bytes | None = None
    """The lock whose waiters cause a session leak, or the family that piles up."""
    is_outlier: bool = False
    """The hold has lasted far longer than its family's earlier reported holds."""
    lock_to_show: Lock | None = None
    """The lock to inspect next, where no verdict has steps that fit the text."""
    is_lasting: bool = False
    """For a note: see `TrackedNote.is_lasting`."""

    @property
    def rank(self) -> tuple[int, int]:
        """Return the key by which findings escalate."""
        return self.severity.value, self.stage.value


def make_note(text: str, subject: str = "", *, is_lasting: bool = False) -> Notification:
    """Return a note, which is told once. By default its text identifies it."""
    subject = subject or digest(safe(text).encode())
    return Notification(
        subject=subject, incident=subject, severity=Health.OK, text=text, is_lasting=is_lasting
    )


LOWEST_RANK = Health.WARNING.value, AlertStage.SUSPECT.value


class Outcome(Struct, frozen=True, kw_only=True):
    """What became of a finding that a check does not have anymore."""

    event: Event
    """An end, or STILL_OPEN if what it reported is still there."""
    reason: str = ""
    """Why it has not ended, to follow its name: "is within its new limit of 90m"."""
    hold_end: str = ""
    """How its hold ended, if it had one: "was released after 38m+"."""
    lock_state: str = ""
    """A sentence on who has the lock since."""
    ending: Ending | None = None
    is_superseded: bool = False
    """Another finding on the same lock has taken its place."""


class Change(Struct, frozen=True, kw_only=True):
    """What has happened to one finding since the last message about it."""

    event: Event
    notification: Notification
    since_at: float
    """When a check first saw the finding, as a POSIX timestamp."""
    told: Told | None = None
    outcome: Outcome | None = None
    """For a missing finding. For one that came back, how the hold in the last message ended."""

    @property
    def is_new_outlier(self) -> bool:
        """Return whether the hold is unusually long, and no message has said so."""
        was_told = self.told and self.told.was_outlier and self.told.hold == self.notification.hold
        return self.notification.is_outlier and not was_told

    @property
    def severity(self) -> Health:
        """Return the current severity, which is OK once the finding is gone."""
        return Health.OK if self.event.is_end else self.notification.severity


class Alert(Struct, frozen=True, kw_only=True):
    """What a message says about one incident or note. For a program, about one finding."""

    event: Event
    changes: Sequence[Change]
    """The incident's open findings, news first; or those that have ended, latest first."""
    incident: Incident | None = None
    """What is to be recorded once people are told; None for a note, and for a program."""

    @property
    def lead(self) -> Change:
        """Return the change that the headline is about."""
        return self.changes[0]


class Message(Struct, frozen=True, kw_only=True):
    """The alerts of one cluster that are due for a destination."""

    cluster: str
    alerts: Sequence[Alert]
    """The most important first; never empty."""
    still_open: Sequence[Alert] = ()
    """The incidents that are not due, but worth a line."""
    check: CheckResult | None = None
    """Provides evidence and next steps; None if the check failed."""
    at: float
    """When the message was created, as a POSIX timestamp."""
    repeat_s: float
    page_url: str | None
    program: str = PROGRAM
    """How its commands start lockdoctor, as shell words."""

    @property
    def changes(self) -> list[Change]:
        """Return the changes of all alerts."""
        return [change for alert in self.alerts for change in alert.changes]

    def with_flags(self, select: Callable[[UserFlags], UserFlags]) -> Message:
        """Return the message with the flags that its reader's commands need."""
        if self.check is None:
            return self
        report = replace(self.check.report, user_flags=select(self.check.report.user_flags))
        return replace(self, check=replace(self.check, report=report))
