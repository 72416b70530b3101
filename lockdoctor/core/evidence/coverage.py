"""Coverage gaps: what a run could not read and why, and the step at which it ended."""

from __future__ import annotations

import enum
import re
from collections.abc import Mapping
from typing import TypeAlias

from msgspec import Struct

from lockdoctor.core.formatting import safe
from lockdoctor.core.locks.leases import NoSampleReason


class Part(enum.Enum):
    """A part of etcd's data or of the history that a run can fail to cover."""

    LEASE_LIST = enum.auto()
    KEYLESS_LEASES = enum.auto()
    """The leases without keys, which a run must sample in order to count sessions."""
    LEASES = enum.auto()
    KEYS = enum.auto()
    KEYS_WITHOUT_LEASE = enum.auto()
    KEYS_AT_END = enum.auto()
    PROGRESS = enum.auto()
    """The keys and URLs that show whether holders are making progress."""
    QUEUE_CHANGES = enum.auto()
    EARLIER_WAITERS = enum.auto()
    EARLIER_KEYS = enum.auto()
    """The old revisions that a plan searches for other keys of a holder's lease."""
    HOLDER_WAITS = enum.auto()
    HISTORY = enum.auto()
    """What earlier runs stored."""
    OTHER_SOURCES = enum.auto()
    OWN_RUN = enum.auto()
    """This run's own record in the history."""


class ProcessPart(Struct, frozen=True):
    """The goroutines of one process."""

    name: str


class MetricsPart(Struct, frozen=True):
    """The metrics page of one etcd member."""

    address: str


class SourcePart(Struct, frozen=True):
    """A whole additional data source, by its name."""

    name: str


AnyPart: TypeAlias = Part | ProcessPart | MetricsPart | SourcePart


class CoverageGapReason(enum.Enum):
    """Why a part was skipped, in the cases that have no error message."""

    IGNORED = enum.auto()
    """lockdoctor.toml sets kind = "ignore"."""
    DATA_BESIDE_LOCKS = enum.auto()
    LOOKS_LIKE_DATA = enum.auto()
    NOT_READ_AGAIN = enum.auto()
    NOT_REQUESTED = enum.auto()
    NOT_ALL_READ = enum.auto()
    """The run ended before all leases were sampled, or is still sampling."""
    COMPACTED = enum.auto()
    """etcd compacted revisions that the watch had not delivered yet."""
    WATCH_FELL_BEHIND = enum.auto()
    TOO_SLOW = enum.auto()
    TOO_MANY_LOCKS = enum.auto()
    LATER_TURN = enum.auto()
    WAITS_HIDDEN = enum.auto()


class CoverageGap(Struct, frozen=True, kw_only=True):
    """A part that was not scanned, and why. It never counts as healthy."""

    what: AnyPart
    count: int | None
    """How many keys or leases are affected; None if that is unknown."""
    why: CoverageGapReason | NoSampleReason | str
    """The reason. If it is a string, it is an error message, which may quote a server."""
    is_failure: bool = False
    """Whether a failure caused the gap. If so, `check` cannot rule out findings in this part."""


KEYS_NOT_READ_AGAIN = CoverageGap(
    what=Part.KEYS_AT_END, count=None, why=CoverageGapReason.NOT_READ_AGAIN, is_failure=True
)


class Stage(enum.Enum):
    """The current step of a run, named in the report if the run ends early."""

    CONNECT = enum.auto()
    READ_KEYS = enum.auto()
    CHOOSE_LEASES = enum.auto()
    LIST_LEASES = enum.auto()
    READ_HISTORY = enum.auto()
    COUNT_KEYS = enum.auto()
    """Counting the keys under similar prefixes, because the given prefix has no keys."""
    READ_LEASES = enum.auto()
    CONFIRM_TERM = enum.auto()
    WAIT_FOR_LIMIT = enum.auto()
    """Waiting for a release, or for a hold to exceed its configured limit."""
    READ_KEYS_AGAIN = enum.auto()
    READ_OLD_REVISIONS = enum.auto()
    """Reading old revisions for previous holders and waiters."""


PART_NAMES = {
    Part.LEASE_LIST: "lease list",
    Part.KEYLESS_LEASES: "keyless leases",
    Part.LEASES: "leases",
    Part.KEYS: "keys",
    Part.KEYS_WITHOUT_LEASE: "keys without a lease",
    Part.KEYS_AT_END: "keys at the end of the run",
    Part.PROGRESS: "holder progress",
    Part.QUEUE_CHANGES: "queue changes",
    Part.EARLIER_KEYS: "old revisions that may show a shared session",
    Part.EARLIER_WAITERS: "queues for waiters that gave up since the last check",
    Part.HOLDER_WAITS: "leases that may be waiting for another lock",
    Part.HISTORY: "history of earlier runs",
    Part.OTHER_SOURCES: "other sources",
    Part.OWN_RUN: "this run in the history",
}

REASON_TEXTS: Mapping[CoverageGapReason | NoSampleReason, str] = {
    NoSampleReason.DENIED: "denied",
    NoSampleReason.TIMED_OUT: "timed out",
    NoSampleReason.KEYS_HIDDEN: "this etcd user may not see which keys are attached",
    NoSampleReason.RUN_ENDED: "the scan ended first",
    NoSampleReason.NOT_FOLLOWED: "the key was attached to it during the scan",
    NoSampleReason.NO_TTL: "the member that answered was not the leader",
    CoverageGapReason.IGNORED: 'kind = "ignore" in lockdoctor.toml',
    CoverageGapReason.DATA_BESIDE_LOCKS: "data of a recognized product",
    CoverageGapReason.LOOKS_LIKE_DATA: (
        "they match no lock recipe and look like data. If one is a lock, name it: lockdoctor show"
        " --kind lock KEY"
    ),
    CoverageGapReason.NOT_READ_AGAIN: "the second read did not finish",
    CoverageGapReason.NOT_REQUESTED: "--no-sessions was given",
    CoverageGapReason.NOT_ALL_READ: "not all leases were sampled",
    CoverageGapReason.COMPACTED: "etcd compacted revisions that the watch had not delivered",
    CoverageGapReason.WATCH_FELL_BEHIND: "the watch fell behind",
    CoverageGapReason.TOO_SLOW: "etcd answered too slowly",
    CoverageGapReason.TOO_MANY_LOCKS: "only the worst findings were searched",
    CoverageGapReason.LATER_TURN: "later checks search them in turn",
    CoverageGapReason.WAITS_HIDDEN: "this etcd user may not read the keys that would show it",
}

STAGE_NAMES = {
    Stage.CONNECT: "connecting to etcd",
    Stage.READ_KEYS: "reading the keys",
    Stage.CHOOSE_LEASES: "choosing the leases",
    Stage.LIST_LEASES: "listing the leases",
    Stage.READ_HISTORY: "reading the history",
    Stage.COUNT_KEYS: "looking for similar prefixes",
    Stage.READ_LEASES: "sampling the leases",
    Stage.CONFIRM_TERM: "confirming the raft term",
    Stage.WAIT_FOR_LIMIT: "waiting for a release",
    Stage.READ_KEYS_AGAIN: "reading the keys again",
    Stage.READ_OLD_REVISIONS: "reading old revisions",
}


def part_text(part: AnyPart) -> str:
    """Return the display name of a part that was not scanned."""
    match part:
        case ProcessPart(name):
            return f"process {safe(name)}"
        case MetricsPart(address):
            return f"metrics of {safe(address)}"
        case SourcePart(name):
            return safe(name)
    return PART_NAMES[part]


def reason_text(reason: CoverageGapReason | NoSampleReason | str) -> str:
    """Return the text that says why a part was not scanned, or a lease not sampled."""
    return safe(reason) if isinstance(reason, str) else REASON_TEXTS[reason]


def gap_text(gap: CoverageGap) -> str:
    """Describe a coverage gap in one line: what was not scanned, and why."""
    return f"{format_counted_part(gap)}: {reason_text(gap.why)}"


def format_counted_part(gap: CoverageGap) -> str:
    """Return the name of a gap's part, preceded by its count if that is known."""
    text = part_text(gap.what)
    if gap.count is None:
        return text
    if gap.count == 1:
        text = re.sub(r"^(key|lease|queue)s\b", r"\1", text)
    return f"{gap.count:,} {text}"
