"""
The record of what a job has sent to one destination, so that nothing is repeated or missed.

All times are Unix timestamps on the wall clock, because several hosts may share a record.
"""

from collections.abc import Callable

from msgspec import Struct

from lockdoctor.core.locks.locks import Hold


class Notified(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What the notifications sent so far have said about a finding."""

    at: float
    severity: int
    """The worst severity sent so far, so that a flapping finding escalates only once."""
    stage: int | None
    """The `AlertStage` sent with that severity; None if 1.x took it over from 0.5.0."""
    last_severity: int
    hold: Hold | None = None
    was_outlier: bool = False
    """Whether a notification has already described `hold` as unusually long."""

    @property
    def rank(self) -> tuple[int, int]:
        """The severity and stage. A finding escalates when it reaches a higher rank."""
        return self.severity, self.stage or 0


class TrackedFinding(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A finding, tracked from the first check that reports it until its resolution is sent."""

    subject: str
    incident: str
    lock_name: bytes | None = None
    text: str
    """The finding in one line, as last seen."""
    status: str = ""
    """The status word of a verdict."""
    since_at: float
    cluster_id: int | None = None
    """None if the finding is a failed check, or if 1.x took it over from 0.5.0."""
    hold: Hold | None = None
    """The hold whose end resolves the finding; None if the finding is not about a hold."""
    held_s: float = 0.0
    cycle_holds: tuple[Hold, ...] = ()
    """For a cycle of waits, all its holds. The end of any one breaks it."""
    members: frozenset[int] | None = None
    """
    The leases or keys that can keep this entry open after checks stop reporting the finding.

    For a session leak, these are its lease IDs. For a pile-up, they are the create revisions of its
    keys, and for a hold, those of its waiters. None in a record that 0.6.0 wrote.
    """
    settings: dict[str, str] = {}
    """The settings in effect when the finding was last seen, keyed by their user-facing names."""
    source: str = ""
    """For a session leak or a pile-up, the incident of the locks that cause it."""
    host: str = ""
    """For a failed check in a shared history, the host on which it last failed."""
    missing_since_at: float | None = None
    """The time since which complete checks have stopped reporting it; None while they still do."""
    told: Notified | None = None
    attempted_severity: int = 0
    """The severity in a notification whose delivery is unconfirmed; 0 if there is none."""

    @property
    def may_be_known(self) -> bool:
        """Whether a notification may have been delivered. If so, a resolution must be sent too."""
        return self.told is not None or self.attempted_severity > 0


class Incident(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The findings of one lock family, grouped so that people are notified of them together."""

    id: str
    since_at: float
    told_at: float
    reminds_from: float | None = None
    """
    The time from which the next reminder is counted; None if that is `told_at`.

    An overdue message sets it, so that it does not postpone the reminder that a pile waits for.
    """
    rank: tuple[int, int]
    """The worst severity and stage in the last message."""
    worst_at: float
    """When a check last reported a finding with that severity and stage."""
    urgent_count: int = 0
    """How many locks were worse than suspect in the last message."""
    lock_count: int = 0
    """The most locks in one message since the last reminder; 0 in a record that 0.14.0 wrote."""
    further_messages: int = 0
    """How many messages announced more locks of the family that were worse than suspect."""
    suspect_messages: int = 0
    """How many messages announced more locks of the family that were only suspect."""
    cycle_messages: int = 0
    """How many messages announced more cycles of waits in the family."""
    outlier_messages: int = 0
    """How many messages since the last reminder were about an unusually long hold."""
    returns: int = 0
    """How many times in a row the incident reopened on another lock soon after it was resolved."""
    named: tuple[bytes, ...] = ()
    """The last few locks that were named in messages."""
    ended_count: int = 0
    """How many of the incident's findings ended while others were still open."""
    ended_names: tuple[bytes, ...] = ()
    """The last few locks of those findings that a message had reported, latest first."""
    closed_at: float | None = None


class TrackedNote(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A one-time notification that is never resolved, such as a write by --treat."""

    subject: str
    text: str
    seen_at: float
    is_told: bool = False
    is_lasting: bool = False
    """Whether to never send the note again, even if it reappears after a long absence."""


class FollowedKey(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A leased key of unknown kind, as a check last saw it."""

    name: bytes
    create_revision: int
    held_s: float = 0.0
    seen_at: float
    rank: int
    """
    The key's position, from 1, among the new keys of the check that first saw it.

    Keys with the fewest neighbors come first.
    """
    handovers: int = 0
    """How many times in a row a check found the key re-created after it was held only briefly."""


class ConfirmedRevoke(Struct, frozen=True, kw_only=True):
    """A hold that `revoke` freed after a person confirmed that at its prompt."""

    lock_name: bytes
    hold: Hold
    at: float


def confirmed_revokes_scope(cluster_id: int) -> str:
    """
    Return the scope of the record that lists a cluster's confirmed revokes, for all jobs to read.

    Two clusters can have the same ID. At worst, a revoke in one causes a few mails about the other.
    """
    return f"revokes {cluster_id:x}"


class SavedLimit(Struct, frozen=True):
    """A `max_hold` that `init` saved for a lock by name, and the hold that it was saved during."""

    hold: Hold
    lease_id: int
    """Tells this hold from one with the same key and revision on a cluster with the same ID."""
    max_hold_s: float


def saved_limits_scope(cluster_id: int) -> str:
    """Return the scope of the record that lists the limits that `init` saved for a cluster."""
    return f"limits {cluster_id:x}"


class AlertRecord(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The notification state of one job for one destination."""

    findings: tuple[TrackedFinding, ...] = ()
    incidents: tuple[Incident, ...] = ()
    """Empty if the destination is a program, which is notified of each finding separately."""
    notes: tuple[TrackedNote, ...] = ()
    followed_keys: tuple[FollowedKey, ...] = ()
    revision: int = 0
    checked_at: float = 0.0
    """The time of the latest check. `revision` is the cluster's revision in that check."""
    claimed_until: float = 0.0
    """A run has claimed the record until this time, while it sends a message."""
    has_read_alarms: bool = False
    """Whether this job could ever read etcd's alarms. If so, losing that access causes a note."""
    kept_under: str = ""
    """
    The scope of the record that the job last used. Set only in a job's pointer record.

    A record's scope depends on the endpoints. The pointer lets the job find its record again after
    they are edited.
    """
    confirmed_revokes: tuple[ConfirmedRevoke, ...] = ()
    """The latest ones, oldest first. Set only in the record at `confirmed_revokes_scope`."""
    saved_limits: tuple[SavedLimit, ...] = ()
    """The latest ones, oldest first. Set only in the record at `saved_limits_scope`."""


type UpdateAlertRecord = Callable[[AlertRecord | None], AlertRecord]
"""Takes the stored record, if there is one, and returns its replacement."""


class StoredNotification(Struct, frozen=True, kw_only=True):
    """A finding as stored by 0.5.0 and earlier. A job's first check converts it."""

    subject: str
    lock_name: bytes | None
    text: str
    severity: int
    """The worst severity sent so far; 0 for a note."""
    since_at: float
    sent_at: float | None
    claimed_until: float
