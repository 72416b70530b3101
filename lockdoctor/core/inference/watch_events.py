"""The events that a watch on a prefix delivers."""

from msgspec import Struct

from lockdoctor.core.evidence.coverage import CoverageGapReason
from lockdoctor.core.locks.locks import LockKey


class KeyPut(Struct, frozen=True, kw_only=True):
    """A key was written."""

    seen_at: float
    key: LockKey

    @property
    def revision(self) -> int:
        """The revision of the write."""
        return self.key.mod_revision


class KeyDeleted(Struct, frozen=True, kw_only=True):
    """A key was deleted, by a client or along with its lease. A watch cannot tell which."""

    seen_at: float
    key: bytes
    revision: int


class WatchGap(Struct, frozen=True, kw_only=True):
    """The watch missed some events before `seen_at`."""

    seen_at: float
    why: CoverageGapReason | str
    """The reason for the gap: a known cause, or the text of an error."""


class WatchProgress(Struct, frozen=True, kw_only=True):
    """All events up to this revision have been delivered."""

    seen_at: float
    revision: int


type WatchEvent = KeyPut | KeyDeleted | WatchGap | WatchProgress
