"""Coverage gaps: what a run could not read and why, and the step at which it ended."""

import enum
import re

from msgspec import Struct

from lockdoctor.core.formatting import brief_name, safe
from lockdoctor.core.locks.leases import NoSampleReason

MAX_NAMED_LOCKS = 10


@enum.unique
class Part(enum.Enum):
    """A part of etcd's data or of the history that a run can fail to cover."""

    LEASE_LIST = "lease list"
    KEYLESS_LEASES = "keyless leases"
    """The leases without keys, which a run must sample in order to count sessions."""
    LEASES = "leases"
    KEYS = "keys"
    KEYS_WITHOUT_LEASE = "keys without a lease"
    KEYS_AT_END = "keys at the end of the run"
    PROGRESS = "holder progress"
    """The keys and URLs that show whether holders are making progress."""
    QUEUE_CHANGES = "queue changes"
    EARLIER_WAITERS = "queues for waiters that gave up since the last check"
    """The old revisions that a plan searches for other keys of a holder's lease."""
    HOLDER_WAITS = "leases that may be waiting for another lock"
    LEASE_USE = "writes outside the prefixes, so a session that locks there may look idle"
    HISTORY = "history of earlier runs"
    """What earlier runs stored."""
    OTHER_SOURCES = "other sources"
    OWN_RUN = "this run in the history"
    """This run's own record in the history."""


class ProcessPart(Struct, frozen=True):
    """The goroutines of one process."""

    name: str


class GoPart(Struct, frozen=True):
    """The sessions and goroutines in the memory of a Go process that was found."""

    name: str


class MetricsPart(Struct, frozen=True):
    """The metrics page of one etcd member."""

    address: str


class SourcePart(Struct, frozen=True):
    """A whole additional data source, by its name."""

    name: str


type AnyPart = Part | ProcessPart | GoPart | MetricsPart | SourcePart


@enum.unique
class CoverageGapReason(enum.Enum):
    """Why a part was skipped, in the cases that have no error message."""

    IGNORED = 'kind = "ignore" in lockdoctor.toml'
    """lockdoctor.toml sets kind = "ignore"."""
    DATA_BESIDE_LOCKS = "data of a recognized product"
    LOOKS_LIKE_DATA = (
        "they match no lock recipe and look like data. If one is a lock, name it: lockdoctor show"
        " --kind lock KEY"
    )
    NOT_READ_AGAIN = "the second read did not finish"
    NOT_REQUESTED = "--no-sessions was given"
    NOT_ALL_READ = "not all leases were sampled"
    """The run ended before all leases were sampled, or is still sampling."""
    COMPACTED = "etcd compacted revisions that the watch had not delivered"
    """etcd compacted revisions that the watch had not delivered yet."""
    WATCH_FELL_BEHIND = "the watch fell behind"
    LOGIN_THROUGH_PROXY = (
        "a watch with a login through grpc-proxy can overload etcd. Connect to etcd directly"
    )
    TOO_MANY_WRITES = "the watch of all keys stopped at 20 MB"
    KEYS_HIDDEN = "this etcd user may not read all keys"
    NO_WINDOW = "--window 0 opens no watch"
    LATER_TURN = "later checks search them in turn"
    WAITS_HIDDEN = "this etcd user may not read the keys that would show it"


class Privilege(enum.Enum):
    """What it takes to read other users' processes. The value follows "Search"."""

    ROOT = "as root"
    PTRACE = "with CAP_SYS_PTRACE"
    """The root of a container lacks this capability by default."""


class CoverageGap(Struct, frozen=True, kw_only=True):
    """A part that was not scanned, and why. It never counts as healthy."""

    what: AnyPart
    count: int | None
    """How many keys or leases are affected; None if that is unknown."""
    why: CoverageGapReason | NoSampleReason | str
    """The reason. If it is a string, it is an error message, which may quote a server."""
    is_failure: bool = False
    """Whether a failure caused the gap. If so, `check` cannot rule out findings in this part."""
    needs: Privilege | None = None
    """What this run lacks to inspect some local processes."""
    locks: tuple[bytes, ...] = ()
    """For HOLDER_WAITS, the locks whose holders could not be checked."""

    @property
    def is_of_source(self) -> bool:
        """Whether it is about a process, capture or log, rather than etcd."""
        return isinstance(self.what, ProcessPart | GoPart | SourcePart)


KEYS_NOT_READ_AGAIN = CoverageGap(
    what=Part.KEYS_AT_END, count=None, why=CoverageGapReason.NOT_READ_AGAIN, is_failure=True
)


@enum.unique
class Stage(enum.Enum):
    """The current step of a run, named in the report if the run ends early."""

    CONNECT = "connecting to etcd"
    READ_KEYS = "reading the keys"
    CHOOSE_LEASES = "choosing the leases"
    LIST_LEASES = "listing the leases"
    READ_HISTORY = "reading the history"
    COUNT_KEYS = "looking for similar prefixes"
    """Counting the keys under similar prefixes, because the given prefix has no keys."""
    READ_LEASES = "sampling the leases"
    CONFIRM_TERM = "confirming the raft term"
    WAIT_FOR_LIMIT = "waiting for a release"
    """Waiting for a release, or for a hold to exceed its configured limit."""
    READ_KEYS_AGAIN = "reading the keys again"
    READ_OLD_REVISIONS = "reading old revisions"
    """Reading old revisions for previous holders and waiters."""
    READ_PROCESSES = "reading local processes"
    STORE_RUN = "storing the run"
    """The report is complete. Only the history and the closing of connections remain."""


NO_SAMPLE_TEXTS = {
    NoSampleReason.DENIED: "denied",
    NoSampleReason.TIMED_OUT: "timed out",
    NoSampleReason.KEYS_HIDDEN: "this etcd user may not see which keys are attached",
    NoSampleReason.RUN_ENDED: "the scan ended first",
    NoSampleReason.NOT_FOLLOWED: "the key was attached to it during the scan",
    NoSampleReason.NO_TTL: "the member that answered was not the leader",
}


def part_text(part: AnyPart) -> str:
    """Return the display name of a part that was not scanned."""
    match part:
        case ProcessPart(name):
            return f"process {safe(name)}"
        case GoPart(name):
            return f"the sessions and goroutines of {safe(name)}"
        case MetricsPart(address):
            return f"metrics of {safe(address)}"
        case SourcePart(name):
            return safe(name)
    return part.value


def reason_text(reason: CoverageGapReason | NoSampleReason | str) -> str:
    """Return the text that says why a part was not scanned, or a lease not sampled."""
    if isinstance(reason, NoSampleReason):
        return NO_SAMPLE_TEXTS[reason]
    return safe(reason) if isinstance(reason, str) else reason.value


def gap_text(gap: CoverageGap) -> str:
    """Describe a coverage gap in one line: what was not scanned, and why."""
    names = ", ".join(map(brief_name, gap.locks[:MAX_NAMED_LOCKS]))
    if more := len(gap.locks[MAX_NAMED_LOCKS:]):
        names += f" and {more:,} more"
    which = f" (holding {names})" if names else ""
    return f"{format_counted_part(gap)}{which}: {reason_text(gap.why)}"


def format_counted_part(gap: CoverageGap) -> str:
    """Return the name of a gap's part, preceded by its count if that is known."""
    text = part_text(gap.what)
    if gap.count is None:
        return text
    if gap.count == 1:
        text = re.sub(r"^(key|lease|queue)s\b", r"\1", text)
    return f"{gap.count:,} {text}"
