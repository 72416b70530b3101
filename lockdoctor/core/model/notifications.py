"""
What a job has told one destination, so that nothing is sent twice or left out.

All times are Unix timestamps on the wall clock, which hosts share.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeAlias

from msgspec import Struct

from lockdoctor.core.locks.locks import Hold


class Told(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What the messages so far have said about a finding."""

    at: float
    severity: int
    """The worst one told, so that a finding that flaps escalates only once."""
    stage: int | None
    """The stage that went with it; None if a `StoredNotification` is all there is."""
    last_severity: int
    hold: Hold | None = None
    was_outlier: bool = False
    """That hold was told to be unusually long."""

    @property
    def rank(self) -> tuple[int, int]:
        """Return the key by which findings escalate."""
        return self.severity, self.stage or 0


class TrackedFinding(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A finding, from the first check that has it until its end is told."""

    subject: str
    incident: str
    lock_name: bytes | None = None
    text: str
    """The finding in one line, as last seen."""
    status: str = ""
    """The status word of a verdict."""
    since_at: float
    cluster_id: int | None = None
    """None for a failure of the check, and if a `StoredNotification` is all there is."""
    hold: Hold | None = None
    """The hold whose end resolves the finding; None if it is not about one."""
    held_s: float = 0.0
    members: frozenset[int] | None = None
    """
    What can keep it open after the finding is gone; None in a record of 0.6.0.

    These are a session leak's lease IDs, or the create revisions of a pile-up's keys or of a hold's
    waiters.
    """
    settings: dict[str, str] = {}
    """The settings that it was last seen with, by the name that the user writes."""
    source: str = ""
    """For a session leak or a pile-up, the incident of the locks that cause it."""
    host: str = ""
    """For a failure in a shared history, the host that last had it."""
    missing_since_at: float | None = None
    """Since when complete checks have not had it."""
    told: Told | None = None
    attempted_severity: int = 0
    """Its severity in a message that may or may not have arrived; 0 if there is none."""

    @property
    def may_be_known(self) -> bool:
        """Return whether a message about it may have arrived, so that its end is owed."""
        return self.told is not None or self.attempted_severity > 0


class Incident(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The findings of one lock family, of which people have been told."""

    id: str
    since_at: float
    told_at: float
    rank: tuple[int, int]
    """The worst severity and stage in the last message."""
    worst_at: float
    """When a check last had a finding of that rank."""
    urgent_count: int = 0
    """How many locks were worse than suspect in the last message."""
    further_messages: int = 0
    """How many messages were about further locks."""
    outlier_messages: int = 0
    """How many messages since the last reminder were about an unusually long hold."""
    returns: int = 0
    """How often in a row it came back on another lock, soon after it had resolved."""
    named: tuple[bytes, ...] = ()
    """The last few locks that messages named."""
    ended_count: int = 0
    """How many of its findings ended while others remained."""
    closed_at: float | None = None


class TrackedNote(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Something that is told once and never resolves, such as a write by --treat."""

    subject: str
    text: str
    seen_at: float
    is_told: bool = False
    is_lasting: bool = False
    """It is not told again, even after checks have long been without it."""


class FollowedKey(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A leased key of unknown kind, as a check last saw it."""

    name: bytes
    create_revision: int
    held_s: float = 0.0
    seen_at: float
    rank: int
    """Its place, from 1, among the new keys of its first check: fewest neighbors first."""
    handovers: int = 0
    """How many times in a row a check found a new hold after a short one."""


class AlertRecord(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Everything that one job remembers about one destination."""

    findings: tuple[TrackedFinding, ...] = ()
    incidents: tuple[Incident, ...] = ()
    """Empty for a program, which is told of each finding."""
    notes: tuple[TrackedNote, ...] = ()
    followed_keys: tuple[FollowedKey, ...] = ()
    revision: int = 0
    checked_at: float = 0.0
    """The cluster's revision in the latest check, and that check's time."""
    claimed_until: float = 0.0
    """Until this time, another run is sending a message."""
    has_read_alarms: bool = False
    """Some check of this job could read etcd's alarms, so losing them is worth a note."""
    kept_under: str = ""
    """Set only in a job's pointer: the scope of the record that the job last used."""


UpdateAlertRecord: TypeAlias = Callable[[AlertRecord | None], AlertRecord]
"""Takes the stored record, if there is one, and returns its replacement."""


class StoredNotification(Struct, frozen=True, kw_only=True):
    """A finding as lockdoctor 0.5.0 and earlier store it. A job's first record takes these over."""

    subject: str
    lock_name: bytes | None
    text: str
    severity: int
    """The worst one sent; 0 for a note."""
    since_at: float
    sent_at: float | None
    claimed_until: float
