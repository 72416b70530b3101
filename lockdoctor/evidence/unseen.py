"""The parts that a run could not read, and the step at which it ended, as data."""

from __future__ import annotations

import enum
from typing import TypeAlias

from msgspec import Struct

from lockdoctor.locks.leases import NoReading


class Part(enum.Enum):
    """A part of etcd or of the history."""

    LEASE_LIST = enum.auto()
    KEYLESS_LEASES = enum.auto()
    """A run needs their list to count sessions."""
    LEASES = enum.auto()
    KEYS = enum.auto()
    KEYS_WITHOUT_LEASE = enum.auto()
    KEYS_AT_END = enum.auto()
    PROGRESS = enum.auto()
    """The keys in which the work of holders shows."""
    QUEUE_CHANGES = enum.auto()
    HISTORY = enum.auto()
    """What earlier runs stored."""
    OTHER_SOURCES = enum.auto()
    OWN_RUN = enum.auto()
    """This run, in the history."""


class ProcessPart(Struct, frozen=True):
    """The goroutines of one process."""

    name: str


class MetricsPart(Struct, frozen=True):
    """The metrics page of one etcd member."""

    address: str


class SourcePart(Struct, frozen=True):
    """All of an additional source, by its name."""

    name: str


AnyPart: TypeAlias = Part | ProcessPart | MetricsPart | SourcePart


class UnseenReason(enum.Enum):
    """Why a part was not read or not judged, where no error says it."""

    IGNORED = enum.auto()
    """lockdoctor.toml says so."""
    DATA_BESIDE_LOCKS = enum.auto()
    LOOKS_LIKE_DATA = enum.auto()
    NOT_READ_AGAIN = enum.auto()
    NOT_REQUESTED = enum.auto()
    NOT_ALL_READ = enum.auto()
    """The run ended before that, or it goes on."""
    COMPACTED = enum.auto()
    """etcd has deleted the revisions that the watch had not delivered yet."""
    WATCH_FELL_BEHIND = enum.auto()


class Unseen(Struct, frozen=True, kw_only=True):
    """A part that could not be examined, and why; it never counts as healthy."""

    what: AnyPart
    count: int | None
    """The number of them, where it is certain."""
    why: UnseenReason | NoReading | str
    """Text is an error's message, which can quote a server."""
    is_failure: bool = False
    """It is a failure, so that a check cannot rule out findings there."""


class Stage(enum.Enum):
    """The current step of a run; evidence/unseen_words has the words."""

    CONNECT = enum.auto()
    READ_KEYS = enum.auto()
    CHOOSE_LEASES = enum.auto()
    LIST_LEASES = enum.auto()
    READ_HISTORY = enum.auto()
    COUNT_KEYS = enum.auto()
    """The keys of prefixes that are similar to one without keys."""
    READ_LEASES = enum.auto()
    CONFIRM_TERM = enum.auto()
    WAIT_FOR_LIMIT = enum.auto()
    """A renewed hold will exceed its stated limit within the window."""
    READ_KEYS_AGAIN = enum.auto()
    READ_PAST = enum.auto()
    """Who held the locks before, at old revisions."""
