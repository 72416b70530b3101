"""The vocabulary of a diagnosis: verdict, severity, confidence and remedy."""

import enum
from collections.abc import Sequence
from datetime import date
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import KnownKind, LockId

RESTART_COST = "which interrupts its other work"
"""Follows any advice to restart a process. The same process may be running a healthy long job."""

END_LEAKED_SESSIONS = f"Revoke the leaked sessions, or restart their process, {RESTART_COST}."

_CLOSE_SESSIONS = (
    "Find where a session is created and never closed, including after Lock times out (in Go:"
    f" NewSession without Close), and fix the code. {END_LEAKED_SESSIONS}"
)
_OTHERWISE_CLOSE = f"If not, f{_CLOSE_SESSIONS[1:]}"
_FIND_FAILING_REVOKES = (
    "Search the members' logs for failed revokes, and check their versions. Known causes: a role"
    " or token that may not revoke (etcd issues 13172 and 14616), and clock jumps on etcd 3.4"
    " (issue 12291)."
)


@enum.unique
class Advice(enum.Enum):
    """
    What an operator can do about a verdict.

    The rule that reaches a verdict also chooses the advice, because the right advice depends on the
    evidence. `remedy_text` fills in {release} for the lock's client library.
    """

    NOTHING = "No action needed."
    NOTHING_TO_DO_LEASE_ENDED = "No action needed: the lease has expired or was revoked."
    NOTHING_TO_DO_LOCK_FREED = "No action needed: the lease expired, which ended the hold."
    NOTHING_TO_DO_EXPIRES = "No action needed: the lease expires when its TTL runs out."
    NOTHING_TO_DO_UNLESS_RENEWED = (
        "etcd releases the lock when the lease expires. If the holder is still running, it needs"
        " to send keepalives, or it will continue without the lock."
    )
    NOTHING_TO_DO_FOR_ONE = "No action needed for a single session: it may be between two locks."
    NOTHING_TO_DO_YOUNG = (
        "No action needed yet: later checks will know how long it has been held. Set --max-hold"
        " to give it a limit."
    )
    KEYS_GO_WITH_LEASE = "No action needed. Revoking the lease would also delete these keys."
    FIND_PURPOSE_OF_KEY = (
        "Find out what the key is for: it may be data. The queue moves once the key is deleted."
    )
    FIND_PURPOSE_OF_BLOCKING_KEY = "Find out what the key that blocks the queue is for."
    DELETE_KEY = (
        "If the process that wrote the key has stopped, delete the key. To prevent this, write the"
        " key with a lease."
    )
    ASK_CANDIDATES = (
        "Check the candidates' logs for why none becomes leader. Do not write the key by hand."
    )
    DELETE_REGISTRATION = (
        "If the service has stopped, delete the key. To prevent this, write the key with a lease."
    )
    FIND_ELECTIONS = (
        "Check whether the holder is still running, and revoke the lease if it is not. Then find"
        " out why etcd keeps changing its leader: search the members' logs for elections and slow"
        " disks."
    )
    FREE_AND_FIX = (
        f"Free the lock, or restart its holder, {RESTART_COST}. Then fix the code: {{release}}."
    )
    REVOKE_AND_FIX = (
        "Check that the holder no longer uses the lock, then revoke the lease or let it expire."
        " Fix the code: release the lock on error paths too, and give its job a timeout."
    )
    STATE_LIMIT = (
        "Check what the holder is doing (lockdoctor help processes). If you know how long its"
        " longest job takes, set --max-hold: a longer hold is then a confirmed leak."
    )
    STATE_KIND = "Set the key's kind with --kind, or declare it in lockdoctor.toml."
    ASK_HOLDER = (
        "Check what the holder is doing (lockdoctor help processes). If it is working, its job is"
        " too slow for this queue, or too many clients want the lock."
    )
    WAIT_OR_REVOKE = (
        "Wait for the lease to expire, or revoke it once you know that the holder has stopped: it"
        " may be paused, cut off from etcd, or a client that never renews."
    )
    FIND_STALLED_WORK = (
        "Find out why the holder makes no progress: it keeps its lease alive, but its worker may"
        f" be hung or gone. If so, restart it, {RESTART_COST}. Then fix the code: tie the"
        " keepalives to the work."
    )
    STOP_OLD_HOLDER = (
        "Find the previous holder, which may still act as if it held the lock. Stop it, and check"
        " what it wrote after its lease expired. Then fix the code: stop working when the"
        " lease is lost, and guard the data with a fencing token."
    )
    KEEP_WAITERS_ALIVE = (
        "Unless the waiters were just stopped, start the keepalive before Lock or Campaign, not"
        " after it. A waiter whose lease has expired can later act as the holder without being it."
    )
    UNLOCK_THEN_KEEP_ALIVE = (
        "First check that Unlock gets the key that Lock returned, not the lock's name: with"
        " keepalives, a lock that is never released would never expire. Then, unless the waiters"
        " were just stopped, start the keepalive before Lock, not after it."
    )
    FIND_SERVICE = "Check whether the service is still running."
    FREE_OTHER_LOCK_FIRST = (
        "The holder may only be stuck behind the other lock, so check that one first. Free this"
        " lock only if it has leaked."
    )
    LET_HOLDER_FINISH = (
        "Its session recently waited. Free the lock only if its holder makes no progress."
    )
    SCAN_WHOLE_LOCK = "Scan the whole lock: use its name as the prefix."
    ALLOW_READING = "Allow this user to read the lease, then scan again."
    SCAN_AGAIN = "Scan again."
    SCAN_AGAIN_KEY_ENDS = "Scan again: etcd deletes a key together with its lease."
    SCAN_AGAIN_PAST_LIMIT = (
        "Scan again once the hold could exceed its limit, or set --window to that long."
    )
    SCAN_AGAIN_STEADY_LEADER = "Scan again once etcd has a stable leader."
    LET_RUN_END = "Scan again, and let the scan finish."
    UNLOCK_OWN_KEY = (
        "The holders neither keep their leases alive nor unlock. Check that Unlock gets the key"
        " that Lock returned, not the lock's name, and that the clients do not crash."
    )
    CLOSE_SESSIONS = _CLOSE_SESSIONS
    CLOSE_SESSIONS_UNLESS_POOLED = (
        f"Check whether a pool keeps these sessions for reuse. {_OTHERWISE_CLOSE}"
    )
    CLOSE_SESSIONS_UNLESS_SCALED_UP = (
        f"Check whether a service was scaled up, which also adds sessions. {_OTHERWISE_CLOSE}"
    )
    CLOSE_SESSIONS_UNLESS_KEPT = (
        f"Check whether the code creates these sessions once, on purpose. {_OTHERWISE_CLOSE}"
    )
    FIND_FAILING_REVOKES = _FIND_FAILING_REVOKES
    FIND_FAILING_REVOKES_AND_REVOKE = (
        f"{_FIND_FAILING_REVOKES} To release the lock now, revoke the lease as a user who may."
    )
    COMPARE_LEASE_LISTS = (
        "Compare the lease lists of all members: one has lost track of its leases (etcd issue"
        " 14019). Replace that member. Revoking does not help."
    )
    COMPARE_MEMBERS = (
        "etcd's data is inconsistent: compare the members. Delete the key once you are sure that"
        " its owner has stopped. etcd 3.5.0 to 3.5.2 are known to cause this."
    )
    RENEW_EARLIER = (
        "Send a keepalive every third of the TTL, or use a longer TTL. Look for pauses in the"
        " client and for a slow network to etcd."
    )
    SHORTEN_TTL = "Use a shorter TTL, and send a keepalive every third of it."
    FIT_TTL_TO_JOB = "Use a TTL that just covers the longest job, or raise max_ttl."
    KEEP_ONE_LEASE = (
        "Fix the client: grant one lease and keep it alive, or revoke the old one after each write."
    )
    RESIGN = (
        f"Restart the process that has both keys (--local finds it), {RESTART_COST}. Then fix the"
        " code: call Resign, or close the session, when Campaign fails or the work ends."
    )
    NEVER_LOCK_ABOVE = (
        f"Restart the process, {RESTART_COST}. Then fix the code: Go's Mutex waits for every older"
        " key under its name, so never lock a parent of a name that you hold."
    )
    CHECK_EACH_HOLDER = (
        "Check what each holder is doing, and free the locks that have leaked. If it is a deadlock,"
        " end one holder's session, and scan again. Then fix the code: acquire locks in the same"
        " order everywhere, or give each Lock a timeout and release the held locks when it expires."
    )
    RELEASE_EACH_LOCK = (
        "Fix the code that acquires a lock with a new name and never releases it. If these locks"
        " are long jobs or held by design, set their kind or max_hold in lockdoctor.toml."
    )
    REGISTER_ONCE = (
        "Find the code that registers again without revoking its previous lease, then restart the"
        f" service, {RESTART_COST}. Do not revoke the leases by hand: one of them is its live"
        " registration."
    )


MAX_WINDOW_S = 900
"""The longest scan window that is worth waiting for at a terminal."""


class WatchLonger(NamedTuple):
    """The remedy for a scan that was too short to see a keepalive: scan for longer."""

    window_s: int
    """A window that would be long enough."""


type Remedy = Advice | WatchLonger


class UndeterminedReason(enum.Enum):
    """Why the evidence is insufficient. The verdict's remedy says how to get more."""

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
    """The hold is not about to expire, and is not proven to be over or under its limit."""
    NOT_OLD = "not-old"
    """In checks only: the hold is kept alive, not proven to be old, and has no configured limit."""
    FEW_RENEWALS = "few-renewals"
    """Too few keepalives have been proven since the hold was first seen."""
    NEW_LEADER = "new-leader"
    """The raft term increased, so a new etcd leader may have caused the TTL increase."""
    TERM_UNCONFIRMED = "term-unconfirmed"
    """The TTL increased, but nothing confirmed that etcd kept its leader."""
    NO_RENEWAL_SEEN = "no-renewal-seen"
    """The scan ended before the lease's next keepalive was due to be visible."""

    # Enum.__hash__ is slow Python code, and would be called for every lock in a report.
    __hash__ = object.__hash__


class AlertStage(enum.IntEnum):
    """
    How serious a finding has become, for notifications.

    Reaching a later stage escalates the finding, even if its severity stays the same. The history
    stores these numbers.
    """

    NEVER = -1
    """The verdict is never a finding."""
    SUSPECT = 0
    """The finding does not block any waiters."""
    BLOCKING = 1
    LEAKED = 2


_IS_STATUS = "is {status}"
"""The default headline. It suits a self-explanatory status, or a verdict not about one lock."""


class VerdictKind(enum.Enum):
    """
    What lockdoctor can conclude, worst first. docs/verdicts.md describes each kind.

    Each member is declared as (public name, status, headline, stage). The public name is its value.
    """

    _value_: str
    status: str
    """The word in the STATUS column. `verdict_status` refines it for suspects and healthy keys."""
    headline: str
    """The text after the lock's name in a finding's first sentence, such as "has no leader"."""
    stage: AlertStage
    """The stage in notifications. `Verdict.stage` raises it if a suspect has blocked waiters."""

    # Enum.__hash__ is slow Python code: it took 2% of a scan in `make bench`.
    __hash__ = object.__hash__

    def __new__(cls, value: str, status: str, headline: str, stage: AlertStage) -> VerdictKind:  # noqa: PYI034 - an enum has no subclasses
        """Create a member. There are no defaults, so a missing field fails at import time."""
        kind = object.__new__(cls)
        kind._value_, kind.status, kind.headline, kind.stage = value, status, headline, stage
        return kind

    DEADLOCK = ("deadlock", "deadlock", _IS_STATUS, AlertStage.BLOCKING)
    LEAKED_LOCK = ("leaked-lock", "leaked", _IS_STATUS, AlertStage.LEAKED)
    ETERNAL_LOCK = ("eternal-lock", "no-lease", "never expires", AlertStage.BLOCKING)
    STALLED_HOLDER = ("stalled-holder", "stalled", "has a stalled holder", AlertStage.BLOCKING)
    RESET_BY_ELECTIONS = (
        "reset-by-elections",
        "reset-by-elections",
        "is kept alive only by etcd leader changes",
        AlertStage.BLOCKING,
    )
    OVERDUE = ("overdue", "overdue", "is held on an expired lease", AlertStage.BLOCKING)
    DANGLING = ("dangling", "dangling", "has a dangling key", AlertStage.BLOCKING)
    SUSPECTED_LEAK = ("suspected-leak", "suspect", _IS_STATUS, AlertStage.SUSPECT)
    SELF_DEADLOCK = (
        "self-deadlock",
        "self-deadlock",
        "is deadlocked on itself",
        AlertStage.BLOCKING,
    )
    SESSION_PILE_UP = ("session-pile-up", "session-pile-up", _IS_STATUS, AlertStage.BLOCKING)
    LOCK_PILE_UP = ("lock-pile-up", "lock-pile-up", _IS_STATUS, AlertStage.BLOCKING)
    NO_LEADER = ("no-leader", "no-leader", "has no leader", AlertStage.BLOCKING)
    LOST_LOCK = ("lost-lock", "lost", "was lost by its holder", AlertStage.BLOCKING)
    EXPIRING_WAITERS = (
        "expiring-waiters",
        "expiring-waiters",
        "has waiters that are not kept alive",
        AlertStage.BLOCKING,
    )
    LEAKED_SESSION = ("leaked-session", "leaked-session", _IS_STATUS, AlertStage.BLOCKING)
    GHOST_LEASE = ("ghost-lease", "ghost-lease", _IS_STATUS, AlertStage.BLOCKING)
    ETERNAL_REGISTRATION = (
        "eternal-registration",
        "no-lease",
        "never expires",
        AlertStage.BLOCKING,
    )
    DUPLICATE_REGISTRATION = (
        "duplicate-registration",
        "duplicate-registration",
        _IS_STATUS,
        AlertStage.BLOCKING,
    )
    BLOCKED_QUEUE = ("blocked-queue", "blocking", _IS_STATUS, AlertStage.BLOCKING)
    LATE_RENEWAL = (
        "late-renewal",
        "late-renewal",
        "is close to expiring between keepalives",
        AlertStage.SUSPECT,
    )
    LONG_TTL = ("long-ttl", "long-ttl", "has a long TTL", AlertStage.SUSPECT)
    EXPIRING = ("expiring", "expiring", _IS_STATUS, AlertStage.NEVER)
    SHARED_LEASE = ("shared-lease", "shared-lease", _IS_STATUS, AlertStage.NEVER)
    IDLE_SESSION = ("idle-session", "idle-session", _IS_STATUS, AlertStage.NEVER)
    UNDETERMINED = ("undetermined", "unknown", _IS_STATUS, AlertStage.NEVER)
    HEALTHY = ("healthy", "ok", _IS_STATUS, AlertStage.NEVER)


HARMLESS_VERDICTS = frozenset(kind for kind in VerdictKind if kind.stage is AlertStage.NEVER)
"""The verdicts that are never a finding."""

LOCK_LEAKS = frozenset({VerdictKind.LEAKED_LOCK, VerdictKind.SUSPECTED_LEAK})
"""The verdicts for a lock that is leaked, or may be."""

FLAGGING_VERDICTS = LOCK_LEAKS | {VerdictKind.BLOCKED_QUEUE}
"""The verdicts that flag a hold as a possible leak."""

DEADLOCK_VERDICTS = frozenset({VerdictKind.DEADLOCK, VerdictKind.SELF_DEADLOCK})
"""The verdicts for a client that is waiting for a lock that it can never acquire."""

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
"""The verdicts for a lock that is not being released. Later releases show that it is fixed."""

LONG_HOLD_VERDICTS = LOCK_LEAKS | {
    VerdictKind.ETERNAL_LOCK,
    VerdictKind.RESET_BY_ELECTIONS,
    VerdictKind.STALLED_HOLDER,
}
"""The verdicts for a lock that has been held too long."""


def is_stuck(kind: VerdictKind) -> bool:
    """Return whether a verdict says that a lock is not being released."""
    return kind in STUCK_VERDICTS or kind in LONG_HOLD_VERDICTS


SESSION_LEAKS = frozenset({VerdictKind.LEAKED_SESSION, VerdictKind.SESSION_PILE_UP})
"""The verdicts for session leaks. They also get evidence on the process that owns the sessions."""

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

    __hash__ = object.__hash__  # Enum's own is Python code, and runs for each lock of a report

    def cap_by_kind(self, known: KnownKind) -> Confidence:
        """
        Lower PROVEN to LIKELY if the key's kind is a guess, such as a lock recognized by its name.

        The confidence stays the same if the kind is unknown, because no verdict on such a key
        depends on its kind.
        """
        is_too_sure = self is Confidence.PROVEN and known.basis.is_likely
        return Confidence.LIKELY if is_too_sure else self


class Accepted(Struct, frozen=True):
    """The operator's acceptance of a finding until a date, and the reason for it."""

    until: date
    """The last day on which the acceptance is valid, in UTC."""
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
    The piece of `evidence` that decided the verdict, or why there was too little evidence.

    Messages are built from this, and use the other evidence only for details. Code that changes
    `kind` must update this too.
    """
    evidence: tuple[Evidence, ...]
    """The supporting facts. Never empty, so that every output format can explain the verdict."""
    remedy: Remedy
    """What an operator can do next."""
    accepted: Accepted | None = None
    """Set if the operator has accepted the verdict, which is then not a finding."""
    has_blocked: bool = False
    """Whether the hold has blocked a waiter, in this run or earlier; only for suspected leaks."""
    has_few_keepalives: bool = False
    """
    Whether too few keepalives were seen to show that the lease is orphaned.

    The verdict is then based only on the hold's limit, or on the short holds of similar keys. Set
    for leaks only.
    """

    @property
    def undetermined_reason(self) -> UndeterminedReason | None:
        """Why the verdict is undetermined; None for every other kind."""
        return self.reason if isinstance(self.reason, UndeterminedReason) else None

    @property
    def is_finding(self) -> bool:
        """Whether the verdict is WARNING or worse, and not accepted."""
        return self.severity >= Severity.WARNING and self.accepted is None

    @property
    def stage(self) -> AlertStage:
        """How serious the finding has become, for notifications."""
        is_blocking = self.kind is VerdictKind.SUSPECTED_LEAK and self.has_blocked
        return AlertStage.BLOCKING if is_blocking else self.kind.stage

    def with_evidence(self, *evidence: Evidence) -> Verdict:
        """Return a copy of the verdict with more evidence appended."""
        return replace(self, evidence=(*self.evidence, *evidence))


def first_evidence[E: Evidence](verdicts: Sequence[Verdict], kind: type[E]) -> E | None:
    """
    Return the first evidence of the given type in any of the verdicts, or None.

    Use this for details only. To find out what decided a verdict, read `Verdict.reason`.
    """
    for verdict in verdicts:
        for fact in verdict.evidence:
            # No kind of evidence has subclasses, and `isinstance` is slow for msgspec's structs.
            # Avoiding it saves 0.6% of `python -m tests.benchmarks.jobs renewed`.
            if type(fact) is kind:
                return fact
    return None
