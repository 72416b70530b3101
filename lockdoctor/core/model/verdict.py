"""The vocabulary of a diagnosis: verdict, severity, confidence and remedy."""

from __future__ import annotations

import enum
from collections.abc import Sequence
from datetime import date
from typing import NamedTuple, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import KnownKind, LockId

E = TypeVar("E", bound=Evidence)


class Advice(enum.Enum):
    """What an operator can do about a verdict. The text is in output/messages/remedies.py."""

    NOTHING = enum.auto()
    NOTHING_TO_DO_LEASE_ENDED = enum.auto()
    NOTHING_TO_DO_LOCK_FREED = enum.auto()
    NOTHING_TO_DO_EXPIRES = enum.auto()
    NOTHING_TO_DO_UNLESS_RENEWED = enum.auto()
    NOTHING_TO_DO_FOR_ONE = enum.auto()
    NOTHING_TO_DO_YOUNG = enum.auto()
    KEYS_GO_WITH_LEASE = enum.auto()
    FIND_PURPOSE_OF_KEY = enum.auto()
    FIND_PURPOSE_OF_BLOCKING_KEY = enum.auto()
    DELETE_KEY = enum.auto()
    ASK_CANDIDATES = enum.auto()
    DELETE_REGISTRATION = enum.auto()
    FIND_ELECTIONS = enum.auto()
    FREE_AND_FIX = enum.auto()
    STATE_LIMIT = enum.auto()
    STATE_KIND = enum.auto()
    ASK_HOLDER = enum.auto()
    WAIT_OR_REVOKE = enum.auto()
    FIND_STALLED_WORK = enum.auto()
    STOP_OLD_HOLDER = enum.auto()
    KEEP_WAITERS_ALIVE = enum.auto()
    FIND_SERVICE = enum.auto()
    FREE_OTHER_LOCK_FIRST = enum.auto()
    SCAN_WHOLE_LOCK = enum.auto()
    ALLOW_READING = enum.auto()
    SCAN_AGAIN = enum.auto()
    SCAN_AGAIN_KEY_ENDS = enum.auto()
    SCAN_AGAIN_PAST_LIMIT = enum.auto()
    SCAN_AGAIN_STEADY_LEADER = enum.auto()
    LET_RUN_END = enum.auto()
    UNLOCK_OWN_KEY = enum.auto()
    CLOSE_SESSIONS = enum.auto()
    CLOSE_SESSIONS_UNLESS_POOLED = enum.auto()
    CLOSE_SESSIONS_UNLESS_SCALED_UP = enum.auto()
    CLOSE_SESSIONS_UNLESS_KEPT = enum.auto()
    FIND_FAILING_REVOKES = enum.auto()
    FIND_FAILING_REVOKES_AND_REVOKE = enum.auto()
    COMPARE_LEASE_LISTS = enum.auto()
    COMPARE_MEMBERS = enum.auto()
    RENEW_EARLIER = enum.auto()
    SHORTEN_TTL = enum.auto()
    KEEP_ONE_LEASE = enum.auto()
    RESIGN = enum.auto()
    NEVER_LOCK_ABOVE = enum.auto()
    END_NAMED_SESSION = enum.auto()
    END_SESSIONS_ONE_BY_ONE = enum.auto()
    RELEASE_EACH_LOCK = enum.auto()
    REGISTER_ONCE = enum.auto()


MAX_WINDOW_S = 900
"""The longest scan window that is worth waiting for at a terminal."""


class WatchLonger(NamedTuple):
    """The remedy for a scan that was too short to see a keepalive: scan for longer."""

    window_s: int
    """A window that would be long enough."""


Remedy = Advice | WatchLonger


class UndeterminedReason(enum.Enum):
    """Why the evidence is insufficient. The verdict's remedy says what would settle it."""

    KIND_UNKNOWN = "kind-unknown"
    """Neither a recipe nor the policy gives the kind of the key."""
    QUEUE_CUT = "queue-cut"
    """The scanned prefix may not cover all keys of the queue."""
    NO_LEASE = "no-lease"
    """The key has no lease, which is not in itself a problem for its kind."""
    READ_DENIED = "read-denied"
    READ_TIMED_OUT = "read-timed-out"
    READ_FAILED = "read-failed"
    """The TimeToLive request failed with another error."""
    RUN_ENDED = "run-ended"
    """The run was interrupted before the lease was sampled."""
    NOT_FOLLOWED = "not-followed"
    """The key got its current lease during the run, after the leases to sample were chosen."""
    NO_TTL = "no-ttl"
    """The responding member was not the leader, so it reported no usable TTL."""
    LEASE_GONE = "lease-gone"
    """The lease is gone, but its key still existed in the last snapshot."""
    BLOCKED_BY_OTHER_KIND = "blocked-by-other-kind"
    """The key that blocks the queue is kept alive, but is not known to be a lock."""
    LIMIT_NOT_PASSED = "limit-not-passed"
    """The hold is kept alive, and not proven to be over or under its configured limit."""
    NOT_OLD = "not-old"
    """In checks only: the hold is kept alive, not proven to be old, and has no configured limit."""
    FEW_RENEWALS = "few-renewals"
    """Too few keepalives have been proven since the hold was first seen."""
    NEW_LEADER = "new-leader"
    """The raft term increased, so a new etcd leader may have caused the TTL increase."""
    TERM_UNCONFIRMED = "term-unconfirmed"
    """The TTL increased, but nothing confirmed that etcd kept its leader."""
    NO_RENEWAL_SEEN = "no-renewal-seen"
    """The scan ended before a keepalive could be expected to show."""


class VerdictKind(enum.Enum):
    """What lockdoctor can conclude, worst first. docs/verdicts.md describes each kind."""

    __hash__ = object.__hash__  # Enum's own is Python code: 2% of a scan in `make bench`

    DEADLOCK = "deadlock"
    LEAKED_LOCK = "leaked-lock"
    ETERNAL_LOCK = "eternal-lock"
    STALLED_HOLDER = "stalled-holder"
    RESET_BY_ELECTIONS = "reset-by-elections"
    OVERDUE = "overdue"
    DANGLING = "dangling"
    SUSPECTED_LEAK = "suspected-leak"
    SELF_DEADLOCK = "self-deadlock"
    SESSION_PILE_UP = "session-pile-up"
    LOCK_PILE_UP = "lock-pile-up"
    NO_LEADER = "no-leader"
    LOST_LOCK = "lost-lock"
    EXPIRING_WAITERS = "expiring-waiters"
    LEAKED_SESSION = "leaked-session"
    GHOST_LEASE = "ghost-lease"
    ETERNAL_REGISTRATION = "eternal-registration"
    DUPLICATE_REGISTRATION = "duplicate-registration"
    BLOCKED_QUEUE = "blocked-queue"
    LATE_RENEWAL = "late-renewal"
    LONG_TTL = "long-ttl"
    EXPIRING = "expiring"
    SHARED_LEASE = "shared-lease"
    IDLE_SESSION = "idle-session"
    UNDETERMINED = "undetermined"
    HEALTHY = "healthy"


HARMLESS_VERDICTS = frozenset(
    {
        VerdictKind.EXPIRING,
        VerdictKind.SHARED_LEASE,
        VerdictKind.IDLE_SESSION,
        VerdictKind.UNDETERMINED,
        VerdictKind.HEALTHY,
    }
)
"""The verdicts that are never a finding."""

LOCK_LEAKS = frozenset({VerdictKind.LEAKED_LOCK, VerdictKind.SUSPECTED_LEAK})
"""The verdicts that a lock is leaked, or may be."""

FLAGGING_VERDICTS = LOCK_LEAKS | {VerdictKind.BLOCKED_QUEUE}
"""The verdicts that flag a hold as a possible leak."""

DEADLOCK_VERDICTS = frozenset({VerdictKind.DEADLOCK, VerdictKind.SELF_DEADLOCK})
"""The verdicts that a client waits for a lock that it can never get."""

STUCK_VERDICTS = frozenset(
    {
        VerdictKind.DEADLOCK,
        VerdictKind.LEAKED_LOCK,
        VerdictKind.ETERNAL_LOCK,
        VerdictKind.STALLED_HOLDER,
        VerdictKind.SUSPECTED_LEAK,
        VerdictKind.SELF_DEADLOCK,
        VerdictKind.BLOCKED_QUEUE,
    }
)
"""The verdicts that a client does not release a lock. Later releases can show a fix."""

SESSION_VERDICTS = frozenset(
    {
        VerdictKind.LEAKED_SESSION,
        VerdictKind.SESSION_PILE_UP,
        VerdictKind.GHOST_LEASE,
        VerdictKind.IDLE_SESSION,
    }
)
"""The verdicts on keyless leases, which belong to no lock and no prefix."""

GROUP_VERDICTS = frozenset({VerdictKind.LOCK_PILE_UP, VerdictKind.DUPLICATE_REGISTRATION})
"""The verdicts on a group of keys. They name no lock; their `key` is the group's oldest."""


class Severity(enum.IntEnum):
    """How urgent a verdict is. A finding is WARNING or worse."""

    OK = 0
    WARNING = 1
    CRITICAL = 2


class Confidence(enum.Enum):
    """How strongly the evidence supports a verdict, most certain first."""

    PROVEN = "proven"
    LIKELY = "likely"
    POSSIBLE = "possible"
    UNDETERMINED = "undetermined"

    def cap_by_kind(self, known: KnownKind) -> Confidence:
        """
        Lower PROVEN to LIKELY if the key's kind is itself only likely.

        An unknown kind lowers nothing, because no verdict on such a key depends on its kind.
        """
        is_too_sure = self is Confidence.PROVEN and known.basis.is_likely
        return Confidence.LIKELY if is_too_sure else self


class Accepted(Struct, frozen=True):
    """The operator's acceptance of a finding until a date, and the reason for it."""

    until: date
    """The last day on which it is valid, in UTC."""
    reason: str


class Verdict(Struct, frozen=True, kw_only=True):
    """A conclusion about a lock, a lease or a group of them, with its evidence."""

    kind: VerdictKind
    severity: Severity
    confidence: Confidence
    lock: LockId | None = None
    """None if the verdict is about keyless leases or a group of keys."""
    key: bytes | None = None
    """The key that the verdict is about, usually the holder's or the oldest waiter's."""
    leases: tuple[LeaseId, ...]
    """The leases that the verdict is about; empty if the key has no lease."""
    reason: Evidence | UndeterminedReason
    """
    The piece of `evidence` that decided the verdict, or why there was too little. Messages read
    this, and take only details from the rest. Whoever changes `kind` must set it too.
    """
    evidence: tuple[Evidence, ...]
    """Never empty, so that every output format can show why."""
    remedy: Remedy
    """What an operator can do next."""
    accepted: Accepted | None = None
    """Set if the operator has accepted the verdict, which is then not a finding."""
    has_blocked: bool = False
    """The hold has blocked a waiter, in this run or before it; set for suspected leaks only."""

    @property
    def undetermined_reason(self) -> UndeterminedReason | None:
        """Why the verdict is undetermined; None for every other kind."""
        return self.reason if isinstance(self.reason, UndeterminedReason) else None

    @property
    def is_finding(self) -> bool:
        """Whether the verdict is WARNING or worse, and not accepted."""
        return self.severity >= Severity.WARNING and self.accepted is None

    def with_evidence(self, *evidence: Evidence) -> Verdict:
        """Return a copy of the verdict with more evidence appended."""
        return replace(self, evidence=(*self.evidence, *evidence))


def first_evidence(verdicts: Sequence[Verdict], kind: type[E]) -> E | None:
    """Return the first evidence of a type in any of the verdicts: a detail, not their reason."""
    facts = (fact for verdict in verdicts for fact in verdict.evidence)
    return next((fact for fact in facts if isinstance(fact, kind)), None)
