"""
Entries of the journal: an intent before each action, an outcome after it.

The intent is on disk before the request is sent to etcd. An action without an outcome may or may
not have happened, so its result is UNKNOWN, and nothing treats it as done or as not done.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from typing import NewType, Protocol, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.locks.actions import Action, Result
from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.locks import LockKey

EntryId = NewType("EntryId", str)
"""The ID of one entry, which its intent and its outcome share."""

MAX_VALUE_BYTES = 1 << 20
"""
The maximum bytes of a value; longer values are cut. etcd itself takes requests of 1.5 MiB, and no
lock needs a kilobyte.
"""

MAX_ENTRY_BYTES = 16 << 20
"""The maximum bytes of all values of one entry; later ones are cut."""


class Actor(Struct, frozen=True, kw_only=True):
    """The user, host and process that did it."""

    user: str
    host: str
    pid: int


class Reason(Struct, frozen=True, kw_only=True):
    """The verdict at that time, in words that stay readable when verdicts change."""

    verdict: str
    """A slug; empty where a person named the target without a verdict."""
    confidence: str
    evidence: tuple[str, ...]
    """Sentences."""


_NAMES = {
    "entry_id": "entry",
    "lease_id": "lease",
    "new_lease_id": "new_lease",
    "locks": "locks_base64",
    "treated_under": "treated_under_base64",
    "deleted": "deleted_base64",
}
"""The fields with another name in the file. No name in the file ever changes."""


class Intent(Struct, frozen=True, kw_only=True, tag="intent", tag_field="line", rename=_NAMES):
    """An action that is about to be done."""

    entry_id: EntryId
    at: float
    """POSIX seconds."""
    who: Actor
    action: Action
    why: Reason
    cluster_id: int
    lease_id: LeaseId
    """The lease of the keys, or the keyless one; NO_LEASE where they have no lease."""
    granted_ttl_s: int | None
    locks: tuple[bytes, ...]
    """The names of the locks that are touched."""
    keys: tuple[LockKey, ...]
    """
    All keys that may be deleted or put, as they were read right before, with their whole values.
    """
    new_lease_id: LeaseId | None = None
    """The lease that the keys are put onto, by a quarantine or a restore."""
    new_ttl_s: int | None = None
    of: EntryId | None = None
    """The entry that is undone or restored."""
    treated_under: bytes | None = None
    """The prefix of the policy rule that allowed it unattended; None where a person asked."""


class Outcome(Struct, frozen=True, kw_only=True, tag="outcome", tag_field="line", rename=_NAMES):
    """The result of an intent."""

    entry_id: EntryId
    at: float
    """POSIX seconds."""
    result: Result
    detail: str
    """A sentence: what was done, what had changed, or etcd's message."""
    took_s: float
    """Seconds from the first request to the last answer."""
    deleted: tuple[bytes, ...] | None = None
    """The keys that were certainly deleted, where the result does not show it; else None."""


Line: TypeAlias = Intent | Outcome
"""One line of the journal, which is written at once."""


class Entry(Struct, frozen=True):
    """An intent and its outcome, if it has one."""

    intent: Intent
    outcome: Outcome | None

    @property
    def result(self) -> Result:
        """Return the result of the action; UNKNOWN without an outcome."""
        return self.outcome.result if self.outcome else Result.UNKNOWN

    @property
    def perhaps_deleted(self) -> tuple[LockKey, ...]:
        """Return the keys that it has deleted, or might have: the input of a restore."""
        if self.intent.action in {Action.UNDO, Action.RESTORE}:
            return ()
        if self.outcome is not None and self.outcome.deleted is not None:
            deleted = frozenset(self.outcome.deleted)
            return tuple(key for key in self.intent.keys if key.key in deleted)
        is_possible = self.result in {Result.DONE, Result.PARTLY, Result.UNKNOWN}
        return self.intent.keys if is_possible else ()


def entries(lines: Iterable[Line], limit: int | None = None) -> tuple[Entry, ...]:
    """
    Join intents to their outcomes, in the order of the intents; keep only the last `limit`.

    Of several outcomes the last one counts, because a later read can settle what an earlier one
    could not. Outcomes without an intent are left out.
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


def cut(line: Line) -> Line:
    """Cut the values of a line to the journal's limits; is_cut finds the cut ones."""
    return replace(line, keys=kept(line.keys)) if isinstance(line, Intent) else line


def is_cut(key: LockKey) -> bool:
    """Return whether only a key's first bytes are stored, so it cannot be restored."""
    return len(key.value) < key.value_size


def kept(keys: Iterable[LockKey]) -> tuple[LockKey, ...]:
    """Cut values of keys to the journal's limits."""
    left, short = MAX_ENTRY_BYTES, []
    for key in keys:
        value = key.value[: min(MAX_VALUE_BYTES, left)]
        left -= len(value)
        short.append(replace(key, value=value))
    return tuple(short)


class Journal(Protocol):
    """
    The record of lockdoctor's actions on clusters; it only grows.

    Every method raises JournalError, with a sentence for the person on call.
    """

    notes: list[str]
    """One sentence for each unreadable part; entries() and find() fill it."""
    newer: int
    """Number of lines of a newer, unreadable format; entries() and find() count them."""

    def new_entry_id(self) -> EntryId:
        """Return a new ID that is unique in this journal and in all others."""

    def write(self, line: Line) -> None:
        """
        Write an intent or an outcome, durable against a crash of the machine.

        Write the intent before the action on etcd. Values are cut to the length that
        kept() allows.
        """

    def entries(self) -> tuple[Entry, ...]:
        """Return all entries, the oldest first."""

    def find(self, entry_id: EntryId) -> Entry | None:
        """Return one entry; None if it does not exist."""
