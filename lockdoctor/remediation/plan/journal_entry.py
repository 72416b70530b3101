"""
Journal entries: an intent is written before each action, and an outcome after it.

The intent is on disk before the request is sent to etcd. An action without an outcome may or may
not have happened. Its result is UNKNOWN, and code must not assume either case.
"""

from collections import OrderedDict
from collections.abc import Iterable
from typing import NewType, Protocol

from msgspec import Struct

from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import LockKey

EntryId = NewType("EntryId", str)
"""The ID of a journal entry, shared by its intent and its outcome."""


class Actor(Struct, frozen=True, kw_only=True):
    """The user, host and process that performed an action."""

    user: str
    host: str
    pid: int


class Reason(Struct, frozen=True, kw_only=True):
    """The verdict behind an action, as plain strings that survive changes to the verdicts."""

    verdict: str
    """The verdict's name, such as "leaked-lock"; empty if the target had no verdict."""
    confidence: str
    evidence: tuple[str, ...]
    """The verdict's evidence, as sentences."""


_STORED_NAMES = {
    "entry_id": "entry",
    "lease_id": "lease",
    "new_lease_id": "new_lease",
    "locks": "locks_base64",
    "treated_under": "treated_under_base64",
    "deleted": "deleted_base64",
}
"""Maps field names to their JSON keys in the journal, where they differ. The keys never change."""


class Intent(
    Struct, frozen=True, kw_only=True, tag="intent", tag_field="line", rename=_STORED_NAMES
):
    """The journal line that is written before an action, with what is needed to reverse it."""

    entry_id: EntryId
    at: float
    """When the intent was written, as a Unix timestamp."""
    who: Actor
    action: Action
    why: Reason
    cluster_id: int
    lease_id: LeaseId
    """The lease that is acted on; NO_LEASE if the keys have no lease."""
    granted_ttl_s: int | None
    locks: tuple[bytes, ...]
    """The names of the affected locks."""
    keys: tuple[LockKey, ...]
    """Every key that the action may delete or write, with its value from just before the action."""
    new_lease_id: LeaseId | None = None
    """The lease that a quarantine, undo or restore attaches the keys to."""
    new_ttl_s: int | None = None
    of: EntryId | None = None
    """For an undo or a restore, the entry that it reverses."""
    treated_under: bytes | None = None
    """The prefix of the [[prefix]] rule that let `check --treat` act; None if a user asked."""
    endpoints: tuple[str, ...] = ()
    """
    The endpoints that were written to. Empty in old entries.

    They are recorded because different clusters can have the same ID.
    """


class OutcomeLine(
    Struct, frozen=True, kw_only=True, tag="outcome", tag_field="line", rename=_STORED_NAMES
):
    """The journal line that is written after an action, with its result."""

    entry_id: EntryId
    at: float
    """When the outcome was written, as a Unix timestamp."""
    result: Result
    detail: str
    """What was done, what had changed, or etcd's error message, as text for the user."""
    took_s: float
    """The time from the first request to the last response."""
    deleted: tuple[bytes, ...] | None = None
    """For a partial result, the keys that are known to have been deleted; otherwise None."""


type Line = Intent | OutcomeLine
"""One line of the journal. Each line is written separately."""


class Entry(Struct, frozen=True):
    """One action in the journal: its intent, and its outcome if one was recorded."""

    intent: Intent
    outcome: OutcomeLine | None

    @property
    def result(self) -> Result:
        """Return the action's result, or UNKNOWN if no outcome was recorded."""
        return self.outcome.result if self.outcome else Result.UNKNOWN

    @property
    def possibly_deleted_keys(self) -> tuple[LockKey, ...]:
        """Return the keys that this action deleted or may have deleted, for `journal restore`."""
        if self.intent.action in {Action.UNDO, Action.RESTORE}:
            return ()
        if self.outcome is not None and self.outcome.deleted is not None:
            deleted = frozenset(self.outcome.deleted)
            return tuple(key for key in self.intent.keys if key.key in deleted)
        return self.intent.keys if self.result.may_have_written else ()


def join_entries(lines: Iterable[Line], limit: int | None = None) -> tuple[Entry, ...]:
    """
    Pair intents with their outcomes, and return the last `limit` entries in intent order.

    If an entry has several outcomes, the last one wins, because a later read may have determined
    what an earlier one could not. Outcomes without an intent are dropped.
    """
    joined: OrderedDict[EntryId, Entry] = OrderedDict()
    for line in lines:
        if isinstance(line, Intent):
            joined[line.entry_id] = Entry(line, None)
            if limit is not None and len(joined) > limit:
                joined.popitem(last=False)
        elif line.entry_id in joined:
            joined[line.entry_id] = Entry(joined[line.entry_id].intent, line)
    return tuple(joined.values())


def is_value_truncated(key: LockKey) -> bool:
    """Return whether a key cannot be restored, because a release before 2.0 cut its value."""
    return len(key.value) < key.value_size


class Journal(Protocol):
    """
    The append-only record of lockdoctor's writes to etcd.

    Methods that access the journal raise JournalError, with a message for the user, if they fail.
    """

    newer: int
    """The number of unreadable lines from a newer lockdoctor. Set by entries()."""

    def new_entry_id(self) -> EntryId:
        """Return a new entry ID that is unique across all journals."""

    def write(self, line: Line) -> None:
        """
        Append an intent or an outcome durably, so that it survives a crash of the machine.

        Callers must write the intent before they change etcd.
        """

    def entries(self) -> tuple[Entry, ...]:
        """Return all entries, oldest first."""
